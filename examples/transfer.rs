//! Transfers between two accounts. Each transfer locks both, without deadlocks.
//!
//! ```text
//! cargo run -p examples --example transfer
//! LOCK_URL='redis://127.0.0.1:6379?app=examples&env=dev' cargo run -p examples --example transfer
//! ```
//!
//! Anna sends money to Bruno while Bruno sends money to Anna. Each transfer locks both accounts. `lock_all` always takes the keys in the
//! same order, so the two don't wait for each other forever.
//!
//! A transfer can lose its lock between its reads and its writes, so the database checks fencing tokens. The end of the example shows that.
//! With PostgreSQL, `transaction` does this for you: see the example `payments`.

use std::collections::HashMap;
use std::process::ExitCode;
use std::sync::Mutex;
use std::time::Duration;

use lockruntime::{FencingToken, HeldLock, LockError, LockManager, key};

/// A database that rejects reads and writes with an older fencing token than the last one.
#[derive(Default)]
struct Bank {
    accounts: Mutex<HashMap<&'static str, Account>>,
}

#[derive(Clone, Copy, Default)]
struct Account {
    balance: i64,
    token: i64,
}

#[derive(Debug)]
enum TransferError {
    Lock(LockError),
    TooLittle { account: &'static str, balance: i64 },
    LateWriter(&'static str),
    SameAccount,
}

impl From<LockError> for TransferError {
    fn from(error: LockError) -> Self {
        Self::Lock(error)
    }
}

impl std::fmt::Display for TransferError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Lock(error) => error.fmt(f),
            Self::TooLittle { account, balance } => write!(f, "{account} has only {balance}"),
            Self::LateWriter(account) => write!(f, "{account} was used by a later holder"),
            Self::SameAccount => f.write_str("payer and payee are the same account"),
        }
    }
}

impl std::error::Error for TransferError {}

impl Bank {
    /// Reading stores the token, so that the account refuses earlier holders from now on. Otherwise one of them could still write, and
    /// the balance that was read would be old.
    fn read(&self, name: &'static str, token: FencingToken) -> Result<i64, TransferError> {
        let mut accounts = self.accounts.lock().expect("nobody panics under it");
        let account = accounts.entry(name).or_default();
        if account.token > token.as_i64() {
            return Err(TransferError::LateWriter(name));
        }
        account.token = token.as_i64();
        Ok(account.balance)
    }

    /// One transaction: it writes all balances, or none.
    fn write(&self, writes: &[Write]) -> Result<(), TransferError> {
        let mut accounts = self.accounts.lock().expect("nobody panics under it");
        for &(name, _, token) in writes {
            if accounts.entry(name).or_default().token > token.as_i64() {
                return Err(TransferError::LateWriter(name));
            }
        }
        for &(name, balance, token) in writes {
            let token = token.as_i64();
            accounts.insert(name, Account { balance, token });
        }
        Ok(())
    }

    fn total(&self) -> i64 {
        let accounts = self.accounts.lock().expect("nobody panics under it");
        accounts.values().map(|account| account.balance).sum()
    }
}

/// An account, its new balance, and the token of its lock.
type Write = (&'static str, i64, FencingToken);

/// Reads both balances, and returns the writes of the transfer.
fn plan(
    bank: &Bank,
    lock: &HeldLock,
    [from, to]: [&'static str; 2],
    amount: i64,
) -> Result<[Write; 2], TransferError> {
    if from == to {
        return Err(TransferError::SameAccount);
    }
    // each key has its own token
    let [of_payer, of_payee] = [from, to].map(|name| {
        let lock = lock.of(&key!("account:<name>"));
        lock.expect("both accounts are locked").fencing_token()
    });
    let (payer, payee) = (bank.read(from, of_payer)?, bank.read(to, of_payee)?);
    if payer < amount {
        return Err(TransferError::TooLittle {
            account: from,
            balance: payer,
        });
    }
    Ok([
        (from, payer - amount, of_payer),
        (to, payee + amount, of_payee),
    ])
}

async fn transfer(
    locks: &LockManager,
    bank: &Bank,
    accounts: [&'static str; 2],
    amount: i64,
) -> Result<(), TransferError> {
    let keys = accounts.map(|name| key!("account:<name>"));
    let body = async || {
        let lock = lockruntime::current().expect("this function holds both locks");
        let writes = plan(bank, &lock, accounts, amount)?;
        // without the locks, another transfer would read the same balances now
        tokio::time::sleep(Duration::from_millis(2)).await;
        bank.write(&writes)
    };
    let both = locks.lock_all(&keys);
    both.wait(Duration::from_secs(10)).run(body).await?
}

/// A transfer reads, and its lock ends. The next transfer reads. Then both write. Returns what the first one gets.
async fn overlap(
    locks: &LockManager,
    bank: &Bank,
) -> Result<TransferError, Box<dyn std::error::Error>> {
    let first = locks
        .lock_all(["account:bruno", "account:anna"])
        .acquire()
        .await?;
    let late = plan(bank, &first.held_lock(), ["bruno", "anna"], 10)?;
    drop(first);
    let second = locks
        .lock_all(["account:bruno", "account:carla"])
        .acquire()
        .await?;
    let writes = plan(bank, &second.held_lock(), ["bruno", "carla"], 10)?;
    let refused = bank.write(&late).err();
    bank.write(&writes)?;
    Ok(refused.ok_or("the late write was accepted")?)
}

#[tokio::main]
#[expect(clippy::print_stderr, reason = "the program prints its error")]
async fn main() -> ExitCode {
    match run().await {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("{error:#}");
            ExitCode::FAILURE
        }
    }
}

#[expect(clippy::print_stdout, reason = "the program shows what happens")]
async fn run() -> Result<(), Box<dyn std::error::Error>> {
    let locks = if std::env::var_os("LOCK_URL").is_some_and(|url| !url.is_empty()) {
        LockManager::from_env()?
    } else {
        LockManager::memory()
    };
    let bank = Bank::default();
    let opening = locks.lock("account:anna").run(async || {
        let lock = lockruntime::current().expect("this function runs under a lock");
        bank.write(&[("anna", 100, lock.fencing_token())])
    });
    opening.await??;

    let there = async {
        for _ in 0..20 {
            transfer(&locks, &bank, ["anna", "bruno"], 5).await?;
        }
        Ok::<_, TransferError>(())
    };
    let back = async {
        for _ in 0..20 {
            match transfer(&locks, &bank, ["bruno", "anna"], 3).await {
                // Bruno may not have the money yet
                Err(TransferError::TooLittle { account, balance }) => {
                    println!("refused: {account} has only {balance}");
                }
                outcome => outcome?,
            }
        }
        Ok(())
    };
    // not `try_join!`, which would drop a running transfer when the other fails
    let (there, back) = tokio::join!(there, back);
    there.and(back)?;

    let refusal = overlap(&locks, &bank).await?;
    println!("a transfer without its lock is refused: {refusal}");

    println!("all accounts together have {}", bank.total());
    locks.shutdown(Duration::from_secs(5)).await;
    if bank.total() == 100 {
        Ok(())
    } else {
        Err("money was lost or created".into())
    }
}
