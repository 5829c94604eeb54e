//! Drives the programs `kit/bin/exits` and `kit/bin/script.rs`.

use std::io::{BufRead, BufReader, Lines, Read, Write};
use std::process::{ChildStdout, Command, Stdio};

use tests::{Child, timing};

pub(crate) struct Program {
    pub(crate) process: Child,
    lines: Lines<BufReader<ChildStdout>>,
}

/// What a program has left behind.
#[derive(Debug)]
pub(crate) struct Ended {
    pub(crate) code: Option<i32>,
    pub(crate) lines: Vec<String>,
    pub(crate) stderr: String,
}

impl Program {
    pub(crate) fn start(mut command: Command) -> Self {
        command.stdin(Stdio::piped());
        command.stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut process = Child::start(command).unwrap();
        let lines = BufReader::new(process.pipes().stdout.take().unwrap()).lines();
        Self { process, lines }
    }

    /// Returns when the program holds its locks.
    pub(crate) fn await_ready(mut self) -> Self {
        match self.lines.next() {
            Some(line) => assert_eq!(line.unwrap(), "ready"),
            None => panic!("{:?}", self.await_exit()),
        }
        self
    }

    pub(crate) fn read_line(&mut self) -> Option<String> {
        self.lines.next().map(Result::unwrap)
    }

    /// Returns when the program has printed a line, or has exited.
    pub(crate) fn skip_line(&mut self) {
        drop(self.lines.next());
    }

    pub(crate) fn send(&mut self, line: &str) {
        writeln!(self.process.pipes().stdin.as_ref().unwrap(), "{line}").unwrap();
    }

    pub(crate) fn await_exit(mut self) -> Ended {
        timing::block_until("the program exits", timing::timeout(), || {
            !self.process.runs()
        });
        let mut stderr = String::new();
        let mut pipe = self.process.pipes().stderr.take().unwrap();
        pipe.read_to_string(&mut stderr).unwrap();
        Ended {
            code: self.process.wait().code(),
            lines: self.lines.map(Result::unwrap).collect(),
            stderr,
        }
    }
}
