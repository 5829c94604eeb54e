//! A running `peer`.

use std::io::{BufRead, BufReader, Write};
use std::process::{ChildStdin, Command, Stdio};
use std::sync::mpsc::{Receiver, channel};

use serde_json::{Value, json};
use tests::{Child, timing};

use crate::storage::Storage;

/// Starts one of the two versions.
pub(crate) type Version = fn(&Storage) -> Peer;

/// The release as the first process, and as the second.
pub(crate) const BOTH_DIRECTIONS: [[Version; 2]; 2] =
    [[Peer::released, Peer::today], [Peer::today, Peer::released]];

pub(crate) struct Peer {
    process: Child,
    commands: ChildStdin,
    answers: Receiver<String>,
    last_command: String,
}

impl Peer {
    /// The program as it is built against today's crates.
    pub(crate) fn today(storage: &Storage) -> Self {
        Self::start(env!("CARGO_BIN_EXE_peer"), storage)
    }

    /// The program as it is built against the last release.
    pub(crate) fn released(storage: &Storage) -> Self {
        let program = std::env::var("LOCK_RELEASED_PEER");
        Self::start(&program.expect("tests/releases/run sets this"), storage)
    }

    /// Like [`today`](Self::today), on any backend, and without a database for transactions.
    pub(crate) fn today_at(url: &str) -> Self {
        Self::spawn(Command::new(env!("CARGO_BIN_EXE_peer")), url)
    }

    pub(crate) fn id(&self) -> u32 {
        self.process.id()
    }

    fn start(program: &str, storage: &Storage) -> Self {
        let mut command = Command::new(program);
        command.envs(storage.database.iter().map(|it| ("DATABASE_URL", it.url())));
        Self::spawn(command, &storage.url())
    }

    fn spawn(mut command: Command, url: &str) -> Self {
        command.env("LOCK_URL", url);
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut process = Child::start(command).expect("the program is built");
        let commands = process.pipes().stdin.take().expect("a pipe");
        let output = BufReader::new(process.pipes().stdout.take().expect("a pipe"));
        let (answer, answers) = channel();
        let mut lines = output.lines().map_while(Result::ok);
        std::thread::spawn(move || lines.try_for_each(|line| answer.send(line)));
        Self {
            process,
            commands,
            answers,
            last_command: String::new(),
        }
    }

    pub(crate) fn send(&mut self, command: &str) {
        writeln!(self.commands, "{command}").expect("the process runs");
        command.clone_into(&mut self.last_command);
    }

    pub(crate) fn answer(&self) -> Value {
        let line = self.answers.recv_timeout(timing::timeout());
        let line = line.unwrap_or_else(|error| panic!("{}: {error}", self.last_command));
        serde_json::from_str(&line).expect("JSON")
    }

    pub(crate) fn ask(&mut self, command: &str) -> Value {
        self.send(command);
        self.answer()
    }

    /// Sends a command that is answered with a fencing token.
    pub(crate) fn token(&mut self, command: &str) -> u64 {
        let answer = self.ask(command);
        let token = answer.as_u64();
        token.unwrap_or_else(|| panic!("{command}: {answer}"))
    }

    /// Ends a call that must succeed.
    pub(crate) fn release(&mut self, call: &str) {
        assert_eq!(self.ask(&format!("release {call}")), "released");
    }

    /// Retries a payment whose attempt in another process was interrupted. The payment is then made.
    pub(crate) fn assert_finds_a_mark(&mut self, api: &str, id: &str) {
        let refused = self.ask(&format!("retry {api} {id} refuse"));
        assert_eq!(refused, "interrupted", "{api} {id}");
        let ran = self.ask(&format!("retry {api} {id} run"));
        assert_eq!(ran, json!({ "ran": true, "told": true }), "{api} {id}");
    }

    /// Tries to pay for a key whose claim another process has committed without a result.
    pub(crate) fn assert_finds_a_claim(&mut self, id: &str) {
        for api in ["within", "claim", "transaction", "closure"] {
            let answer = self.ask(&format!("once {api} {id} 100"));
            let blocked = json!({ "ran": false, "value": "no result" });
            assert_eq!(answer, blocked, "{api} {id}");
        }
    }

    /// Sends a command with `once` whose function must run.
    pub(crate) fn assert_pays(&mut self, command: &str) {
        let answer = self.ask(command);
        assert_eq!(answer.get("ran"), Some(&json!(true)), "{command}: {answer}");
    }

    /// Repeats a command with `once` or an idempotency key, to which another process gave the answer `first`.
    pub(crate) fn assert_replays(&mut self, command: &str, first: &Value) {
        assert_eq!(first["ran"], true, "{command}: {first}");
        let again = self.ask(command);
        assert_eq!(again["ran"], false, "{command}: {again}");
        if command.contains(" /large ") {
            assert_eq!(again["value"]["status"], 500, "{command}: {again}");
        } else if command.starts_with("once ended ") {
            // a function that ends its own transaction blocks its key
            assert_eq!(again["value"], "no result", "{command}");
        } else {
            let [again, first] = [&again, first].map(|answer| without_cookies(&answer["value"]));
            assert_eq!(again, first, "{command}");
        }
        // a job has no fingerprint
        if !command.starts_with("once job ") {
            let other = self.ask(&format!("{command}0"));
            let refused = other["value"] == "other request" || other["value"]["status"] == 422;
            assert!(refused && other["ran"] == false, "{command}0: {other}");
        }
    }
}

/// Today's layer replays no cookies.
fn without_cookies(value: &Value) -> Value {
    let mut value = value.clone();
    if let Some(headers) = value.get_mut("headers").and_then(Value::as_array_mut) {
        headers.retain(|header| !header.to_string().contains("set-cookie:"));
    }
    value
}
