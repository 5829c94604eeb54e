//! Logs in with a token that expires, like those of AWS IAM, Entra ID and Google Cloud IAM. A lock is held while the tokens change.
//!
//! ```text
//! LOCK_URL='redis://127.0.0.1:6379?app=examples&env=dev' LOCK_USER=payments TOKEN_COMMAND='cat /run/secrets/token' \
//!     cargo run -p examples --example credentials
//! ```
//!
//! `TOKEN_COMMAND` prints a token, for example `gcloud auth print-access-token`. Your service would call its cloud's SDK in [`token`].
//! Here a token counts as valid for two seconds, so that you see several.

use std::error::Error;
use std::process::Command;
use std::time::{Duration, SystemTime};

use lockruntime::{Credentials, LockManager};

/// What the SDKs of all three clouds return.
struct Token {
    secret: String,
    expires: SystemTime,
}

/// It may block: the manager calls it on a thread of its own.
fn token(command: &str) -> Result<Token, Box<dyn Error>> {
    let output = Command::new("sh").args(["-c", command]).output()?;
    if !output.status.success() {
        // without the output, because this text appears in errors and logs
        return Err(format!("TOKEN_COMMAND ended with {}", output.status).into());
    }
    Ok(Token {
        secret: String::from_utf8(output.stdout)?.trim().to_owned(),
        expires: SystemTime::now() + Duration::from_secs(2),
    })
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let command = std::env::var("TOKEN_COMMAND").map_err(
        |_missing| "set TOKEN_COMMAND to a command that prints a token, and start again",
    )?;
    // AWS: the user's id. Azure: the object id of the identity. Google Cloud: none
    let user = std::env::var("LOCK_USER").unwrap_or_default();
    let locks = LockManager::builder()
        .from_env()
        .credentials(async move || {
            let token = token(&command)?;
            say("fetched a token");
            Ok::<_, Box<dyn Error>>(
                Credentials::new(&user, token.secret).valid_until(token.expires),
            )
        })
        .build()?;

    let lock = locks.lock("boleto:42").wait(Duration::from_secs(10));
    let guard = lock.acquire().await?;
    for _ in 0..3 {
        tokio::time::sleep(Duration::from_secs(1)).await;
        say(&format!("held: {}", guard.is_held()));
    }
    guard.release().await?;
    say("released");
    locks.shutdown(Duration::from_secs(2)).await;
    Ok(())
}

#[expect(clippy::print_stdout, reason = "the program shows what happens")]
fn say(line: &str) {
    println!("{line}");
}
