//! Controls a child process that runs jobs: the peers' program, or another instance of this one.

use std::io::{BufRead, BufReader, Write};
use std::process::{ChildStdin, ChildStdout, Command, Stdio};
use std::time::Duration;

use tests::Child;

use crate::work::{Answer, Job};

pub(crate) struct Driver {
    child: Child,
    jobs: ChildStdin,
    answers: BufReader<ChildStdout>,
}

impl Driver {
    pub(crate) fn start(mut command: Command) -> Self {
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = Child::start(command).expect("the program was just built");
        let jobs = child.pipes().stdin.take().expect("it is piped");
        let answers = child.pipes().stdout.take().expect("it is piped");
        Self {
            child,
            jobs,
            answers: BufReader::new(answers),
        }
    }

    /// Starts another instance of this program.
    pub(crate) fn ourselves(arguments: &[&str]) -> Self {
        let program = std::env::current_exe().expect("the program has a path");
        let mut command = Command::new(program);
        command.args(arguments);
        Self::start(command)
    }

    pub(crate) fn send(&mut self, job: &Job) {
        let line = serde_json::to_string(job).expect("plain data");
        self.send_line(&line);
    }

    pub(crate) fn send_line(&mut self, line: &str) {
        writeln!(self.jobs, "{line}").expect("the process reads its jobs");
    }

    /// Waits for the next answer.
    pub(crate) fn answer(&mut self) -> Answer {
        let mut line = String::new();
        self.answers
            .read_line(&mut line)
            .expect("it writes its answers");
        serde_json::from_str(&line)
            .unwrap_or_else(|error| panic!("the process ended or printed {line:?}: {error}"))
    }

    pub(crate) fn request(&mut self, job: &Job) -> Answer {
        self.send(job);
        self.answer()
    }

    /// The CPU time that the process has used.
    pub(crate) fn busy(&self) -> Duration {
        self.child.busy()
    }
}
