//! Follows "Redis has lost its data" in `recovery.md`, with clients that retry at once. The order
//! of the steps and their `lockctl` commands come from the page. These managers don't check for a
//! declaration, so only the order protects them, as it must for calls without `"refuse"`.

use std::future::pending;
use std::sync::{Arc, Mutex};

use lockruntime::{LockError, LockManager, distributed_lock};
use tests::lockctl::{Output, lockctl};
use tests::server::Folder;
use tests::wire::{APP, ENVIRONMENT};
use tests::{RedisServer, calls, timing, wire};
use tokio::task::JoinSet;

use super::Site;

const PAGE: &str = include_str!("../../../lockruntime/src/docs/recovery.md");
const LOST_DATA: &str = "Redis has lost its data";
pub(super) const TWO_MASTERS: &str = "The name leads to another master";
const FIND: &str = "Find the cause";
pub(super) const STOP: &str = "Stop your service";
const PREPARE: &str = "Prepare the backend";
pub(super) const COPY: &str = "Copy the results";
pub(super) const RECORD: &str = "Record what is still missing";
const CHECK: &str = "Check";
pub(super) const RESOLVE: &str = "Resolve the marks";
pub(super) const START: &str = "Let payments start";

/// This boleto is paid before the incident, but its client has missed the response.
pub(super) const FINISHED: u64 = 1;
/// This one hangs after its charge, and lacks `"refuse"`.
pub(super) const HUNG: u64 = 2;
/// This one hangs too, but has `"refuse"`. The bank only lists it after the last step.
pub(super) const UNLISTED: u64 = 3;
/// With two masters, this one is paid on the source just before the stop.
pub(super) const LAST: u64 = 4;
/// This one first arrives after the last step.
const NEW: u64 = 5;

const RECEIPT: &str = "from the payment";
/// What an operator can rebuild from the bank's list, which is less than the real receipt.
const SUBSTITUTE: &str = "from the list";

#[derive(Debug, PartialEq)]
pub(super) enum Harm {
    /// A dry run of the step "Check" has found something to write.
    CheckFailed,
    PaidTwice(u64),
    /// A retry got the substitute, although a server still had the real receipt.
    LostReceipt(u64),
}

#[derive(Default)]
pub(super) struct Bank {
    charges: Mutex<Vec<u64>>,
}

impl Bank {
    fn count(&self, id: u64) -> usize {
        let charges = self.charges.lock().unwrap();
        charges.iter().filter(|charge| **charge == id).count()
    }

    async fn charge(&self, id: u64) -> String {
        self.charges.lock().unwrap().push(id);
        if [HUNG, UNLISTED].contains(&id) && self.count(id) == 1 {
            pending::<()>().await;
        }
        RECEIPT.to_owned()
    }
}

#[distributed_lock(key = "boleto:<id>", once = "24h", on_interrupted = "run", manager = locks, ignore(bank))]
async fn pay_or_repeat(locks: &LockManager, bank: &Bank, id: u64) -> Result<String, LockError> {
    Ok(bank.charge(id).await)
}

#[distributed_lock(key = "boleto:<id>", once = "24h", on_interrupted = "refuse", manager = locks, allow(effect_in_helper, expiring_mark), ignore(bank))]
async fn pay_or_refuse(locks: &LockManager, bank: &Bank, id: u64) -> Result<String, LockError> {
    Ok(bank.charge(id).await)
}

pub(super) async fn pay(locks: &LockManager, bank: &Bank, id: u64) -> Result<String, LockError> {
    if id == HUNG {
        pay_or_repeat(locks, bank, id).await
    } else {
        pay_or_refuse(locks, bank, id).await
    }
}

/// Returns the title and the text of each step.
fn read_sections(procedure: &str) -> impl Iterator<Item = (&'static str, &'static str)> + use<> {
    let (_, rest) = PAGE.split_once(&format!("\n## {procedure}\n")).unwrap();
    let (procedure, _) = rest.split_once("\n## ").unwrap();
    procedure.split("\n### ").skip(1).map(|section| {
        let (_number, rest) = section.split_once(". ").unwrap();
        rest.split_once('\n').unwrap()
    })
}

pub(super) fn read_steps(procedure: &str) -> Vec<&'static str> {
    read_sections(procedure).map(|(title, _)| title).collect()
}

/// Returns the arguments of each `lockctl` command in this step's code blocks.
fn read_commands(procedure: &str, step: &str) -> Vec<&'static str> {
    let (_, text) = read_sections(procedure)
        .find(|(title, _)| *title == step)
        .unwrap();
    let lines = text.lines();
    lines.filter_map(|it| it.strip_prefix("lockctl ")).collect()
}

/// Moves `step` to just after `later`, which must follow it on the page.
pub(super) fn postpone(mut steps: Vec<&'static str>, step: &str, later: &str) -> Vec<&'static str> {
    let [from, to] = [step, later].map(|title| steps.iter().position(|it| *it == title).unwrap());
    assert!(from < to, "the page has \"{later}\" before \"{step}\"");
    steps[from..=to].rotate_left(1);
    steps
}

fn ends_with_line(output: &Output, start: &str) -> bool {
    let last = output.out.lines().last().unwrap_or_default();
    output.code == 0 && last.starts_with(start)
}

pub(super) struct Incident {
    procedure: &'static str,
    pub(super) site: Site,
    /// The server that the service uses afterwards.
    pub(super) kept: RedisServer,
    pub(super) source: Option<RedisServer>,
    /// Retries go to the first one, and the last one has the hung payments.
    instances: Vec<LockManager>,
    bank: Arc<Bank>,
    hung: JoinSet<Result<String, LockError>>,
    /// The boletos whose clients retry after each step.
    unanswered: Vec<u64>,
    is_backend_down: bool,
    files: Folder,
    harms: Vec<Harm>,
}

impl Incident {
    /// The name leads to a second master, where one of two instances has started and pays.
    pub(super) async fn with_two_masters() -> Self {
        Self::start(TWO_MASTERS).await
    }

    /// The only server has died with all its data, and isn't back yet.
    async fn with_dead_server() -> Self {
        let mut incident = Self::start(LOST_DATA).await;
        incident.kept.kill();
        incident.is_backend_down = true;
        incident.unanswered = vec![FINISHED, HUNG, UNLISTED];
        incident
    }

    async fn start(procedure: &'static str) -> Self {
        let site = Site::new();
        let kept = site.start(2);
        let settled = site.manager();
        calls::connect(&settled).await;
        let mut source = None;
        if procedure == TWO_MASTERS {
            source = Some(site.start(3));
            site.name.point(&[3]);
        }
        for server in source.iter().chain([&kept]) {
            server.raw().declare();
        }
        let bank = Arc::new(Bank::default());
        // A manager that still ran would store this recent result again when it reconnects.
        let exited = site.manager();
        pay(&exited, &bank, FINISHED).await.unwrap();
        exited.shutdown(timing::timeout()).await;
        let payer = site.manager();
        let mut hung = JoinSet::new();
        for id in [HUNG, UNLISTED] {
            let locks = payer.clone();
            let bank = Arc::clone(&bank);
            hung.spawn(async move { pay(&locks, &bank, id).await });
        }
        let have_charged = || bank.count(HUNG) == 1 && bank.count(UNLISTED) == 1;
        timing::until("they have charged", timing::timeout(), have_charged).await;

        let files = Folder::new("recovery");
        let charged = format!("id,receipt\n{FINISHED},\"\"\"{SUBSTITUTE}\"\"\"\n");
        std::fs::write(files.path().join("charged.csv"), charged).unwrap();
        let unknown = format!("id\n{HUNG}\n{UNLISTED}\n");
        std::fs::write(files.path().join("unknown.csv"), unknown).unwrap();
        Self {
            procedure,
            site,
            kept,
            source,
            instances: vec![settled, payer],
            bank,
            hung,
            unanswered: Vec::new(),
            is_backend_down: false,
            files,
            harms: Vec::new(),
        }
    }

    /// Runs a command of the page with the service's URL.
    fn run(&self, command: &str, more: &[&str]) -> Output {
        let source = || format!("redis://{}", self.source.as_ref().unwrap().address());
        let fill_in = |word: &str| match word.trim_matches(['\'', '"']) {
            "$DROP" => source(),
            "$SOURCE" => format!("{}?app={APP}&env={ENVIRONMENT}", source()),
            "$APP" => APP.to_owned(),
            "$ENV" => ENVIRONMENT.to_owned(),
            file @ ("charged.csv" | "unknown.csv") => {
                self.files.path().join(file).display().to_string()
            }
            other => other.to_owned(),
        };
        let words: Vec<_> = command.split(' ').map(fill_in).collect();
        let words: Vec<_> = words.iter().map(String::as_str).collect();
        match &words[..] {
            ["--url", url, words @ ..] => lockctl(url, words),
            words => lockctl(&self.site.url("redis"), &[words, more].concat()),
        }
    }

    /// Returns a step's commands, but none for `copy` if there is no source.
    fn list_commands(&self, step: &str) -> Vec<&'static str> {
        let mut commands = read_commands(self.procedure, step);
        commands.retain(|command| self.source.is_some() || !command.contains("$SOURCE"));
        commands
    }

    async fn stop(&mut self) {
        if self.source.is_some() {
            pay(&self.instances[1], &self.bank, LAST).await.unwrap();
            self.unanswered.extend([FINISHED, HUNG, UNLISTED, LAST]);
        }
        for instance in self.instances.drain(..) {
            instance.shutdown(timing::lease()).await;
        }
        let hung = std::mem::take(&mut self.hung);
        for outcome in timing::soon("the payments end", hung.join_all()).await {
            outcome.unwrap_err();
        }
        // On a busy machine, a release can outlast the shutdown.
        if let Some(source) = &self.source {
            let is_free = || source.raw().keys("lib_lock:*:boleto:*").is_empty();
            timing::until("the locks end", timing::long_wait(), is_free).await;
        }
    }

    fn check(&mut self) {
        let mut commands = [COPY, RECORD].map(|step| self.list_commands(step)).concat();
        commands.retain(|command| !command.ends_with("retire"));
        let has_passed =
            |command: &&str| ends_with_line(&self.run(command, &[]), "nothing to write");
        if !commands.iter().all(has_passed) {
            self.harms.push(Harm::CheckFailed);
        }
    }

    /// Resolves each listed mark that the bank can confirm.
    async fn resolve(&self) {
        let [locks, marks] = read_commands(self.procedure, RESOLVE).try_into().unwrap();
        let is_free = || self.run(locks, &["--json"]).json()["locks"] == serde_json::json!([]);
        timing::until("no payment is locked", timing::long_wait(), is_free).await;
        let key = format!("boleto:{HUNG}");
        let listed = self.run(marks, &["--json"]).json();
        let listed = listed["keys"].as_array().unwrap();
        if listed.iter().any(|mark| mark["key"] == key) {
            let output = self.run("resolve", &[&key, "--done", &format!("{SUBSTITUTE:?}")]);
            assert_eq!(output.code, 0, "{output:?}");
        }
    }

    /// Takes one step, after which the clients retry.
    pub(super) async fn follow(&mut self, step: &str) {
        match step {
            FIND => {}
            STOP => self.stop().await,
            PREPARE => {
                self.site.name.point(&[2]);
                if self.is_backend_down {
                    self.kept.restart();
                    self.is_backend_down = false;
                }
                for command in self.list_commands(step) {
                    let output = self.run(command, &[]);
                    assert!(command == "doctor" || output.code == 0, "{output:?}");
                }
            }
            COPY | RECORD => {
                // A payment that hangs on the source would use up the whole wait.
                let wait = if self.hung.is_empty() {
                    "--wait=35s"
                } else {
                    "--wait=0s"
                };
                for command in self.list_commands(step) {
                    let output = self.run(command, &["--write", wait]);
                    if command.ends_with("retire") {
                        assert!(ends_with_line(&output, "retired"), "{output:?}");
                        continue;
                    }
                    // Only a payment that still runs on the source keeps a command from finishing.
                    let is_too_early = !self.hung.is_empty() && output.code == 3;
                    assert!(
                        is_too_early || ends_with_line(&output, "done"),
                        "{output:?}"
                    );
                }
            }
            CHECK => self.check(),
            RESOLVE => self.resolve().await,
            START => {
                let [init] = self.list_commands(step).try_into().unwrap();
                assert!(ends_with_line(&self.run(init, &[]), "declared"));
                if let Some(source) = &self.source {
                    assert_eq!(source.raw().left(&wire::declaration()), None);
                }
                self.instances = vec![self.site.manager()];
            }
            _ => panic!("the page has a new step: {step}"),
        }
        self.let_clients_retry().await;
    }

    async fn let_clients_retry(&mut self) {
        if self.instances.is_empty() || self.is_backend_down {
            return;
        }
        for id in std::mem::take(&mut self.unanswered) {
            let had_receipt = self.source.is_some() && [FINISHED, LAST].contains(&id);
            match pay(&self.instances[0], &self.bank, id).await {
                Ok(receipt) if had_receipt && receipt != RECEIPT => {
                    self.harms.push(Harm::LostReceipt(id));
                }
                Ok(_) => {}
                Err(LockError::Interrupted { .. }) if id == UNLISTED => self.unanswered.push(id),
                Err(error) => panic!("boleto {id}: {error}"),
            }
        }
    }

    /// Checks that the service pays again, and returns what has gone wrong.
    pub(super) async fn finish(mut self) -> Vec<Harm> {
        pay(&self.instances[0], &self.bank, NEW).await.unwrap();
        assert_eq!(self.bank.count(NEW), 1);
        let twice = (FINISHED..NEW).filter(|id| self.bank.count(*id) > 1);
        self.harms.extend(twice.map(Harm::PaidTwice));
        self.harms
    }
}

async fn recover_from_an_empty_restart(steps: Vec<&str>) -> Vec<Harm> {
    let mut incident = Incident::with_dead_server().await;
    for step in steps {
        incident.follow(step).await;
    }
    incident.finish().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_pages_order_pays_nothing_twice_after_an_empty_restart() {
    assert_eq!(
        recover_from_an_empty_restart(read_steps(LOST_DATA)).await,
        []
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_pages_order_brings_the_real_receipts_back_from_a_source_and_retires_it() {
    let mut incident = Incident::with_two_masters().await;
    incident.procedure = LOST_DATA;
    incident.kept.raw().run::<()>(&["FLUSHALL"]);
    for step in read_steps(LOST_DATA) {
        incident.follow(step).await;
    }
    assert_eq!(incident.finish().await, []);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_empty_server_that_returns_before_the_stop_lets_each_retry_pay() {
    let steps = postpone(read_steps(LOST_DATA), STOP, PREPARE);
    let harms = [FINISHED, HUNG, UNLISTED].map(Harm::PaidTwice);
    assert_eq!(recover_from_an_empty_restart(steps).await, harms);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn starting_before_recording_fails_the_check_and_lets_each_retry_pay() {
    let steps = postpone(read_steps(LOST_DATA), RECORD, START);
    let harms = recover_from_an_empty_restart(steps).await;
    assert_eq!(harms[0], Harm::CheckFailed);
    assert_eq!(harms[1..], [FINISHED, HUNG, UNLISTED].map(Harm::PaidTwice));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn starting_before_resolving_a_recorded_mark_repeats_a_payment_without_refuse() {
    let steps = postpone(read_steps(LOST_DATA), RESOLVE, START);
    let harms = recover_from_an_empty_restart(steps).await;
    assert_eq!(harms, [Harm::PaidTwice(HUNG)]);
}
