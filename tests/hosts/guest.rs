//! Drives the program `kit/bin/guest.rs`.

use std::io::{BufRead, BufReader, Lines, Write};
use std::process::{ChildStdout, Command, Stdio};

use tests::{Child, timing};

pub(crate) struct Guest {
    pub(crate) process: Child,
    answers: Lines<BufReader<ChildStdout>>,
}

impl Guest {
    pub(crate) fn start() -> Self {
        let mut command = Command::new(env!("CARGO_BIN_EXE_guest"));
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut process = Child::start(command).unwrap();
        let answers = BufReader::new(process.pipes().stdout.take().unwrap()).lines();
        Self { process, answers }
    }

    pub(crate) fn with_manager(url: &str) -> Self {
        let mut guest = Self::start();
        guest.must(&format!("build {url}"));
        guest
    }

    pub(crate) fn send(&mut self, command: &str) {
        writeln!(self.process.pipes().stdin.as_ref().unwrap(), "{command}").unwrap();
    }

    pub(crate) fn read_answer(&mut self) -> String {
        self.answers.next().expect("it doesn't panic").unwrap()
    }

    pub(crate) fn ask(&mut self, command: &str) -> String {
        self.send(command);
        self.read_answer()
    }

    #[track_caller]
    pub(crate) fn must(&mut self, command: &str) {
        assert_eq!(self.ask(command), "ok", "{command}");
    }

    /// The first calls after a fault can still report the connection that broke.
    pub(crate) fn await_error(&mut self, cause: &str) {
        timing::block_until(cause, timing::timeout(), || {
            let answer = self.ask("try");
            eprintln!("{answer}");
            answer.contains(cause)
        });
    }
}
