//! Other processes that acquire locks, with the instructions to them and their reports. The program is `bin/holder.rs`.

use std::io::{BufRead, BufReader, Write};
use std::process::{ChildStdin, Command, Stdio};
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::register::Register;
use crate::{Child, RedisServer, timing};

/// How a process is set up.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Setup {
    /// The lock manager's URL, which may lead through a proxy.
    pub url: String,
    /// The register's URL.
    pub register: String,
    /// The manager's lease.
    pub lease: Duration,
    /// The manager's heartbeat.
    pub heartbeat: Duration,
    /// The manager's presence.
    pub presence: Duration,
}

impl Setup {
    /// The tests' usual timings.
    #[must_use]
    pub fn new(server: &RedisServer, register: &Register) -> Self {
        Self::at(server.url(), register)
    }

    /// The same for locks at this URL.
    #[must_use]
    pub fn at(url: String, register: &Register) -> Self {
        Self {
            url,
            register: register.url(),
            lease: timing::lease(),
            heartbeat: timing::heartbeat(),
            presence: timing::presence(),
        }
    }

    /// With a manager's default timings.
    #[must_use]
    pub fn with_defaults(mut self) -> Self {
        (self.lease, self.heartbeat, self.presence) = timing::DEFAULTS;
        self
    }

    /// With another lease.
    #[must_use]
    pub fn lease(mut self, lease: Duration) -> Self {
        self.lease = lease;
        self
    }

    /// With another presence.
    #[must_use]
    pub fn presence(mut self, presence: Duration) -> Self {
        self.presence = presence;
        self
    }

    /// Reaches the server through a proxy.
    #[must_use]
    pub fn through(mut self, server: &RedisServer, address: &str) -> Self {
        self.url = server.url_at(address);
        self
    }
}

/// How the lock is acquired.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Api {
    /// A function with the attribute, in queue mode.
    Queue,
    /// A function with the attribute, in reject mode.
    Reject,
    /// A guard.
    Guard,
    /// A call with this `min_hold`.
    AtLeast(Duration),
    /// A function with the attribute and this number of permits.
    Permits(u32),
    /// A function with the attribute and `access = "read"`.
    Read,
    /// A function with the attribute and `access = "write"`.
    Write,
    /// The function runs without a lock.
    Unlocked,
}

/// What the function does between its first and its last event.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Body {
    /// Waits.
    For(Duration),
    /// Records again and again that it still runs, until [`Instruction::Finish`].
    UntilFinish,
    /// Waits for this time at one await. It records nothing meanwhile, and reports at once when it continues.
    Quiet(Duration),
    /// Reads the balance, waits 1 to 5 ms, writes back one more.
    Payment,
}

/// One call of a locked function.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Call {
    /// The call's name in instructions and reports.
    pub name: String,
    /// The boleto; the key is `boleto:<id>`.
    pub id: String,
    /// How the lock is acquired.
    pub api: Api,
    /// What the function does.
    pub body: Body,
}

/// A job that every process starts at each tick of its own clock, but only one should run.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Schedule {
    /// The boleto; the key is `boleto:<id>`.
    pub id: String,
    /// How far the process's clock is ahead of the machine's.
    pub ahead: Duration,
    /// The machine's time of the first tick, since 1970.
    pub first: Duration,
    /// The time between two ticks.
    pub every: Duration,
    /// How many ticks.
    pub ticks: u32,
    /// The `min_hold` of the job.
    pub least: Duration,
}

/// An instruction to a process.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Instruction {
    /// Connect to the backend.
    Connect,
    /// Start a call.
    Call(Call),
    /// End the function of this call.
    Finish(String),
    /// Drop the future of this call.
    Cancel(String),
    /// Start tasks that pay boletos, spread over the boletos `0` to `boletos - 1`.
    Pay {
        /// How many tasks.
        tasks: u64,
        /// How many payments each of them makes, one after the other.
        payments: u64,
        /// How many boletos there are.
        boletos: u64,
        /// How the lock is acquired.
        api: Api,
    },
    /// Pay each of these boletos several times, at random moments, as clients do that repeat their requests.
    Charge {
        /// How many boletos there are.
        boletos: u64,
        /// How many requests there are for each.
        requests: u64,
        /// Whether the function has `once`.
        once: bool,
        /// Whether the bank gets a key that is the same for all requests for one boleto.
        keyed: bool,
    },
    /// Start a job again and again, by this process's own clock.
    Schedule(Schedule),
    /// Shut the manager down and end.
    Quit,
}

/// A report of a process.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Report {
    /// The process accepts instructions.
    Ready,
    /// The manager has connected.
    Connected,
    /// A function began.
    Entered {
        /// The call's name.
        name: String,
        /// The owner token of its lock.
        owner: String,
        /// The fencing token of its lock.
        token: u64,
    },
    /// A [`Body::Quiet`] has reached its await, and does nothing more in this poll.
    Waits {
        /// The call's name.
        name: String,
    },
    /// A [`Body::Quiet`] continued after its await.
    WentOn {
        /// The call's name.
        name: String,
    },
    /// A call returned.
    Returned {
        /// The call's name.
        name: String,
        /// Empty, or the error: its variant's name, a colon, its text.
        error: String,
    },
    /// The last tick of a schedule is over.
    Ticked {
        /// The ticks at which this process's job ran.
        ran: Vec<u32>,
    },
    /// All requests have a response.
    Charged {
        /// The number of the receipt in each response, by boleto.
        receipts: Vec<Vec<u64>>,
    },
    /// One of many payments or requests is over. Only silence has a time limit, so a slow machine fails no test.
    Progress,
    /// All payments are made.
    Paid {
        /// The errors among them.
        errors: Vec<String>,
    },
}

/// A process that acquires locks on command. Killed on drop.
#[derive(Debug)]
pub struct Holder {
    child: Child,
    instructions: ChildStdin,
    reports: Receiver<Report>,
    /// Reports that arrived while the test waited for another one.
    unread: Vec<Report>,
}

impl Holder {
    /// Starts the program at `program` (`env!("CARGO_BIN_EXE_holder")`), and waits until it accepts instructions.
    #[must_use]
    pub fn start(program: &str, setup: &Setup) -> Self {
        let mut command = Command::new(program);
        command.arg(serde_json::to_string(setup).expect("plain data"));
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = Child::start(command).unwrap_or_else(|error| panic!("{program}: {error}"));
        let instructions = child.pipes().stdin.take().expect("it is piped");
        let lines = BufReader::new(child.pipes().stdout.take().expect("it is piped")).lines();
        let (sender, reports) = channel();
        std::thread::spawn(move || {
            for line in lines.map_while(Result::ok) {
                let report =
                    serde_json::from_str(&line).unwrap_or_else(|error| panic!("{line}: {error}"));
                if sender.send(report).is_err() {
                    return;
                }
            }
        });
        let mut holder = Self {
            child,
            instructions,
            reports,
            unread: Vec::new(),
        };
        holder.wait_for("it takes instructions", |report| {
            (*report == Report::Ready).then_some(())
        });
        holder
    }

    /// Sends an instruction.
    pub fn send(&mut self, instruction: &Instruction) {
        let line = serde_json::to_string(instruction).expect("plain data");
        writeln!(self.instructions, "{line}").expect("the process reads its instructions");
    }

    /// Waits until the manager has connected. On PostgreSQL, that includes its listener.
    pub fn connect(&mut self) {
        self.send(&Instruction::Connect);
        self.wait_for("it connects", |report| {
            (*report == Report::Connected).then_some(())
        });
    }

    /// Starts a call.
    pub fn call(&mut self, name: &str, id: &str, api: Api, body: Body) {
        self.send(&Instruction::Call(Call {
            name: name.to_owned(),
            id: id.to_owned(),
            api,
            body,
        }));
    }

    /// Ends the function of a call.
    pub fn finish(&mut self, name: &str) {
        self.send(&Instruction::Finish(name.to_owned()));
    }

    /// Waits until the function of a call begins. Returns owner token and fencing token.
    pub fn entered(&mut self, call: &str) -> (String, u64) {
        self.wait_for(&format!("{call} enters"), |report| {
            let Report::Entered { name, owner, token } = report else {
                return None;
            };
            (name == call).then(|| (owner.clone(), *token))
        })
    }

    /// Waits until a [`Body::Quiet`] has reached its await.
    pub fn waits(&mut self, call: &str) {
        self.wait_for(&format!("{call} waits"), |report| {
            let Report::Waits { name } = report else {
                return None;
            };
            (name == call).then_some(())
        });
    }

    /// Waits until a call returns. Returns its error, or an empty string.
    pub fn returned(&mut self, call: &str) -> String {
        self.wait_for(&format!("{call} returns"), |report| {
            let Report::Returned { name, error } = report else {
                return None;
            };
            (name == call).then(|| error.clone())
        })
    }

    /// Waits until all payments are made. Returns their errors.
    pub fn paid(&mut self) -> Vec<String> {
        self.wait_for("all is paid", |report| {
            let Report::Paid { errors } = report else {
                return None;
            };
            Some(errors.clone())
        })
    }

    /// Waits until all requests have a response. Returns the numbers of the receipts, by boleto.
    pub fn charged(&mut self) -> Vec<Vec<u64>> {
        self.wait_for("all requests have a response", |report| {
            let Report::Charged { receipts } = report else {
                return None;
            };
            Some(receipts.clone())
        })
    }

    /// Waits until a schedule is over. Returns the ticks at which the job ran in this process.
    pub fn ticked(&mut self) -> Vec<u32> {
        self.wait_for("the last tick is over", |report| {
            let Report::Ticked { ran } = report else {
                return None;
            };
            Some(ran.clone())
        })
    }

    /// Whether the process has reported that the function of a call began.
    pub fn has_entered(&mut self, call: &str) -> bool {
        self.unread.extend(self.reports.try_iter());
        self.unread
            .iter()
            .any(|report| matches!(report, Report::Entered { name, .. } if name == call))
    }

    /// Whether the process has reported that a [`Body::Quiet`] continued.
    pub fn went_on(&mut self, call: &str) -> bool {
        self.unread.extend(self.reports.try_iter());
        self.unread
            .iter()
            .any(|report| matches!(report, Report::WentOn { name } if name == call))
    }

    /// The process itself.
    pub fn process(&mut self) -> &mut Child {
        &mut self.child
    }

    /// Ends the process, and waits for that.
    pub fn quit(mut self) {
        self.send(&Instruction::Quit);
        let status = self.child.wait();
        assert!(status.success(), "the holder ended with {status}");
    }

    fn wait_for<T>(&mut self, what: &str, mut pick: impl FnMut(&Report) -> Option<T>) -> T {
        for (index, report) in self.unread.iter().enumerate() {
            if let Some(picked) = pick(report) {
                self.unread.remove(index);
                return picked;
            }
        }
        loop {
            match self.reports.recv_timeout(timing::timeout()) {
                Ok(Report::Progress) => {}
                Ok(report) => match pick(&report) {
                    Some(picked) => return picked,
                    None => self.unread.push(report),
                },
                Err(RecvTimeoutError::Timeout) => panic!(
                    "not within {:?}: {what}; reported: {:?}",
                    timing::timeout(),
                    self.unread
                ),
                Err(RecvTimeoutError::Disconnected) => panic!("the process ended before: {what}"),
            }
        }
    }
}
