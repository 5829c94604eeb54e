//! All records of one run, from its folder.
//!
//! | file | line |
//! |---|---|
//! | `run.txt` | `seed 7`, and so on: the run's settings, and when its parts began |
//! | `plan.txt` | the planned faults, for people |
//! | `faults.txt` | `<from> <to> <kind> <worker or ->`: the faults that happened |
//! | `worker-<worker>.<generation>.txt` | a [`journal`](super::journal) |
//! | `payments-<worker>.<generation>.txt` | a book of [`payments`] |
//! | `arrivals.txt` | `<time> <key> <ticket>`, in the order in which they joined the queue or got the lock |
//! | `stalls.txt` | `<from> <to>`: when a server replied slowly |
//! | `starved.txt` | `<from> <to>`: when a thread waited for a processor |
//! | `skipped.txt` | `<kind>`: a planned fault that isn't possible on this machine |
//! | `deaths.txt` | `<time> <process id>`: workers that were killed |
//! | `grants.txt` | `<time> <key> <process id> <ticket> <arrivals so far>`: waiting tickets that got the lock |
//! | `store.txt` | the log of the store with fencing, see [`Register::store_log`](crate::register::Register::store_log) |
//! | `outcome.txt` | problems at the end of the run |

use std::collections::{BTreeMap, HashMap};
use std::path::Path;

use super::journal::{CallOptions, Entry, What};
use super::payments;
use super::plan::Kind;
use super::topology::Topology;

/// The settings of a run, and when its parts began.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Run {
    /// The kind of servers.
    pub topology: Topology,
    /// The plan's seed.
    pub seed: u64,
    /// The selected kinds of faults. Empty means all.
    pub only: Vec<Kind>,
    /// The length, in seconds, of the part in which calls are made.
    pub seconds: u64,
    /// How many worker processes.
    pub workers: usize,
    /// Whether functions ran under locks. In the control run they don't.
    pub locked: bool,
    /// Whether the leases were far longer than the faults, which were all [mild](super::plan::MILD).
    pub mild: bool,
    /// The waiters' heartbeat, in nanoseconds.
    pub heartbeat: u64,
    /// How long a call may take on a busy machine, in nanoseconds.
    pub moment: u64,
    /// The first call.
    pub start: u64,
    /// The end of the faults.
    pub healed: u64,
    /// The end of new calls.
    pub stopped: u64,
}

/// A fault that happened.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fault {
    /// When it began.
    pub from: u64,
    /// When it was over.
    pub to: u64,
    /// The kind of fault.
    pub kind: Kind,
    /// The worker that it affected; `None` for the server.
    pub worker: Option<usize>,
}

impl Fault {
    /// Whether any part of it was between these times.
    #[must_use]
    pub fn touches(&self, from: u64, to: u64) -> bool {
        self.from <= to && from <= self.to
    }

    /// Whether it concerned this worker. A rotation concerns nobody, so a call or a lock that is lost to one is a broken promise.
    #[must_use]
    pub fn concerns(&self, worker: usize) -> bool {
        self.kind != Kind::PasswordRotated && self.worker.is_none_or(|of| of == worker)
    }
}

/// A pause of a process.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stall {
    /// The worker; `None` for the server, or the process with the proxies.
    pub worker: Option<usize>,
    /// When the process last ran before the pause.
    pub from: u64,
    /// When it ran again.
    pub to: u64,
}

impl Stall {
    /// Whether any part of it was between these times.
    #[must_use]
    pub fn touches(&self, from: u64, to: u64) -> bool {
        self.from <= to && from <= self.to
    }
}

/// One call of a locked function.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Call {
    /// The call's unique name.
    pub id: String,
    /// Its process.
    pub worker: usize,
    /// The lock that it requested.
    pub options: CallOptions,
    /// When the call began.
    pub want: u64,
    /// Its function, if that ran.
    pub body: Option<Body>,
    /// When and how the call ended. `None` if its process died first.
    pub left: Option<(u64, String)>,
}

/// A function that ran.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Body {
    /// Its fencing token.
    pub token: u64,
    /// Its owner token, which is its ticket.
    pub owner: String,
    /// When its first poll began.
    pub begin: u64,
    /// When its last poll began.
    pub last_poll: u64,
    /// When its last poll before its deadline began, or else its first poll.
    pub timely_poll: u64,
    /// When its last poll ended, as far as known.
    pub last_sign: u64,
    /// When the last poll ended in which its thread didn't run, or 0.
    pub stood_until: u64,
    /// Whether it ran to its end. Otherwise it was dropped or killed.
    pub ended: bool,
    /// When it was dropped before its end, or 0.
    pub dropped: u64,
    /// Polls that began after the deadline: when, and the `late` and `lead` of [`What::Poll`].
    pub late: Vec<(u64, u64, u64)>,
}

/// One access to the store with fencing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoreAccess {
    /// The value's key.
    pub key: String,
    /// The token of the access.
    pub token: u64,
    /// The call that made it.
    pub call: String,
    /// Whether it was a write, and not a read.
    pub write: bool,
    /// Whether the store accepted it.
    pub accepted: bool,
    /// The value that was written or read.
    pub value: u64,
}

/// All records of one run.
#[derive(Clone, Debug, Default)]
pub struct Evidence {
    /// Its settings.
    pub run: Run,
    /// Its faults, sorted by start.
    pub faults: Vec<Fault>,
    /// Its stalls.
    pub stalls: Vec<Stall>,
    /// The times in which some thread waited for a processor. They excuse less than stalls, because nothing stood still throughout.
    pub starved: Vec<Stall>,
    /// All calls, sorted by start.
    pub calls: Vec<Call>,
    /// Key and ticket in the order of arrival, and when.
    pub arrivals: Vec<(u64, String, String)>,
    /// Planned faults that aren't possible on this machine.
    pub skipped: Vec<Kind>,
    /// Processes that were killed, and when.
    pub deaths: Vec<(u64, u32)>,
    /// When waiting tickets got the lock, with the key and the process id.
    pub grants: Vec<(u64, String, u32)>,
    /// For each of those tickets, how many arrivals the server had recorded before its grant.
    pub arrivals_before_grant: Vec<(String, usize)>,
    /// The store's log.
    pub store: Vec<StoreAccess>,
    /// Problems at the end: leftover keys, processes that didn't end.
    pub outcome: Vec<String>,
    /// What happened to each boleto that was paid with `once`.
    pub payments: BTreeMap<u64, Vec<payments::Entry>>,
}

impl Evidence {
    /// Reads a folder.
    ///
    /// # Errors
    /// The file or line that can't be read.
    pub fn read(folder: &Path) -> Result<Self, String> {
        let mut evidence = Self {
            run: Run::parse(&text(folder, "run.txt")?)
                .ok_or_else(|| "run.txt: not as a run writes it".to_owned())?,
            faults: lines(folder, "faults.txt", fault)?,
            stalls: lines(folder, "stalls.txt", stall)?,
            starved: lines(folder, "starved.txt", stall)?,
            arrivals: lines(folder, "arrivals.txt", arrival)?,
            skipped: lines(folder, "skipped.txt", Kind::named)?,
            deaths: lines(folder, "deaths.txt", death)?,
            grants: lines(folder, "grants.txt", grant)?,
            arrivals_before_grant: lines(folder, "grants.txt", arrivals_before_grant)?,
            store: lines(folder, "store.txt", access)?,
            outcome: lines(folder, "outcome.txt", |line| Some(line.to_owned()))?,
            ..Self::default()
        };
        evidence.faults.sort_by_key(|fault| fault.from);
        let files =
            std::fs::read_dir(folder).map_err(|error| format!("{}: {error}", folder.display()))?;
        for (number, file) in files.flatten().enumerate() {
            let name = file.file_name().to_string_lossy().into_owned();
            if name.starts_with("payments-") {
                payments::read(&text(folder, &name)?, number, &mut evidence.payments)?;
            }
            let Some(process) = name
                .strip_prefix("worker-")
                .and_then(|rest| rest.strip_suffix(".txt"))
            else {
                continue;
            };
            let worker = process
                .split('.')
                .next()
                .and_then(|worker| worker.parse().ok())
                .ok_or_else(|| format!("{name}: the name has no worker's number"))?;
            evidence.read_journal(process, worker, &text(folder, &name)?)?;
        }
        evidence.calls.sort_by_key(|call| call.want);
        Ok(evidence)
    }

    /// Adds the journal of a process.
    fn read_journal(&mut self, process: &str, worker: usize, text: &str) -> Result<(), String> {
        let mut calls: HashMap<String, Call> = HashMap::new();
        // the last line may be incomplete if the process was killed
        let whole = text
            .rfind('\n')
            .map_or("", |end| text.get(..end).unwrap_or(""));
        for line in whole.lines() {
            let wrong = || format!("worker-{process}.txt: not a line of a journal here: {line}");
            let Entry {
                at,
                call: name,
                what,
            } = Entry::parse(line).ok_or_else(wrong)?;
            if let What::Stall { from } = what {
                self.stalls.push(Stall {
                    worker: Some(worker),
                    from,
                    to: at,
                });
                continue;
            }
            let id = format!("{process}/{name}");
            if let What::Want(options) = what {
                let call = Call {
                    id,
                    worker,
                    options,
                    want: at,
                    body: None,
                    left: None,
                };
                calls.insert(name, call);
                continue;
            }
            calls
                .get_mut(&name)
                .ok_or_else(wrong)?
                .note(at, what)
                .ok_or_else(wrong)?;
        }
        self.calls.extend(calls.into_values());
        Ok(())
    }
}

impl Call {
    fn note(&mut self, at: u64, what: What) -> Option<()> {
        match (what, &mut self.body) {
            (What::Begin { token, owner }, body @ None) => {
                *body = Some(Body {
                    token,
                    owner,
                    begin: at,
                    last_poll: at,
                    timely_poll: at,
                    last_sign: at,
                    stood_until: 0,
                    ended: false,
                    dropped: 0,
                    late: Vec::new(),
                });
            }
            (What::Poll { late, lead }, Some(body)) => {
                body.last_poll = body.last_poll.max(at);
                body.last_sign = body.last_sign.max(at);
                if late > 0 {
                    body.late.push((at, late, lead));
                } else {
                    body.timely_poll = at;
                }
            }
            (What::Long { .. }, Some(body)) => body.last_sign = body.last_sign.max(at),
            (What::Stood, Some(body)) => body.stood_until = at,
            (What::End, Some(body)) => {
                body.last_sign = body.last_sign.max(at);
                body.ended = true;
            }
            (What::Cut, Some(body)) => body.dropped = at,
            (What::Cut, None) => {}
            (What::Left { how }, _) => self.left = Some((at, how)),
            (
                What::Want(_)
                | What::Stall { .. }
                | What::Begin { .. }
                | What::Poll { .. }
                | What::Long { .. }
                | What::Stood
                | What::End,
                _,
            ) => {
                return None;
            }
        }
        Some(())
    }

    /// Whether the call succeeded.
    #[must_use]
    pub fn went_well(&self) -> bool {
        self.left
            .as_ref()
            .is_some_and(|(_, how)| how == "ok" || how == "early")
    }
}

impl Run {
    /// Whether it lasts ten minutes or more. Such a run has to show more, and doesn't go on if it hasn't.
    #[must_use]
    pub fn is_long(&self) -> bool {
        self.seconds >= 600
    }

    /// Whether faults of this kind were selected.
    #[must_use]
    pub fn selects(&self, kind: Kind) -> bool {
        self.only.is_empty() || self.only.contains(&kind)
    }

    /// How long waiters keep their places without a heartbeat, in nanoseconds.
    #[must_use]
    pub fn presence(&self) -> u64 {
        self.heartbeat * 4
    }

    /// The text of `run.txt`.
    #[must_use]
    pub fn text(&self) -> String {
        let Self {
            topology,
            seed,
            only,
            seconds,
            workers,
            locked,
            mild,
            heartbeat,
            moment,
            start,
            healed,
            stopped,
        } = self;
        let only: Vec<_> = only.iter().map(|kind| kind.name()).collect();
        format!(
            "topology {}\nseed {seed}\nonly {}\nseconds {seconds}\nworkers {workers}\nlocked {locked}\nheartbeat {heartbeat}\nmoment {moment}\n\
             mild {mild}\nstart {start}\nhealed {healed}\nstopped {stopped}\n",
            topology.name(),
            only.join(",")
        )
    }

    fn parse(text: &str) -> Option<Self> {
        let fields: HashMap<_, _> = text
            .lines()
            .filter_map(|line| line.split_once(' '))
            .collect();
        let number = |name| fields.get(name)?.parse::<u64>().ok();
        Some(Self {
            topology: Topology::named(fields.get("topology")?)?,
            seed: number("seed")?,
            // older runs don't have this line, and had all kinds
            only: (fields.get("only").into_iter())
                .flat_map(|names| names.split(','))
                .filter(|name| !name.is_empty())
                .map(Kind::named)
                .collect::<Option<_>>()?,
            seconds: number("seconds")?,
            workers: usize::try_from(number("workers")?).ok()?,
            locked: *fields.get("locked")? == "true",
            mild: fields.get("mild") == Some(&"true"),
            heartbeat: number("heartbeat")?,
            moment: number("moment")?,
            start: number("start")?,
            healed: number("healed")?,
            stopped: number("stopped")?,
        })
    }
}

impl Fault {
    /// A line of `faults.txt`, with its end.
    #[must_use]
    pub fn line(&self) -> String {
        let worker = self
            .worker
            .map_or_else(|| "-".to_owned(), |worker| worker.to_string());
        format!("{} {} {} {worker}\n", self.from, self.to, self.kind.name())
    }
}

fn fault(line: &str) -> Option<Fault> {
    let mut words = line.split(' ');
    Some(Fault {
        from: words.next()?.parse().ok()?,
        to: words.next()?.parse().ok()?,
        kind: Kind::named(words.next()?)?,
        worker: match words.next()? {
            "-" => None,
            worker => Some(worker.parse().ok()?),
        },
    })
}

fn stall(line: &str) -> Option<Stall> {
    let (from, to) = line.split_once(' ')?;
    Some(Stall {
        worker: None,
        from: from.parse().ok()?,
        to: to.parse().ok()?,
    })
}

fn death(line: &str) -> Option<(u64, u32)> {
    let (at, process) = line.split_once(' ')?;
    Some((at.parse().ok()?, process.parse().ok()?))
}

fn grant(line: &str) -> Option<(u64, String, u32)> {
    let mut words = line.split(' ');
    let at = words.next()?.parse().ok()?;
    Some((at, words.next()?.to_owned(), words.next()?.parse().ok()?))
}

fn arrivals_before_grant(line: &str) -> Option<(String, usize)> {
    let mut words = line.split(' ').skip(3);
    Some((words.next()?.to_owned(), words.next()?.parse().ok()?))
}

fn arrival(line: &str) -> Option<(u64, String, String)> {
    let mut words = line.split(' ');
    let at = words.next()?.parse().ok()?;
    Some((at, words.next()?.to_owned(), words.next()?.to_owned()))
}

fn access(line: &str) -> Option<StoreAccess> {
    let mut words = line.split(' ');
    Some(StoreAccess {
        key: words.next()?.to_owned(),
        token: words.next()?.parse().ok()?,
        call: words.next()?.to_owned(),
        write: words.next()? == "w",
        accepted: words.next()? == "1",
        value: words.next()?.parse().ok()?,
    })
}

fn text(folder: &Path, name: &str) -> Result<String, String> {
    let path = folder.join(name);
    std::fs::read_to_string(&path).map_err(|error| {
        format!(
            "{}: {error}; a run's folder has the files run.txt, faults.txt and more",
            path.display()
        )
    })
}

fn lines<T>(
    folder: &Path,
    name: &str,
    parse: impl Fn(&str) -> Option<T>,
) -> Result<Vec<T>, String> {
    text(folder, name)?
        .lines()
        .map(|line| parse(line).ok_or_else(|| format!("{name}: not a line of ours: {line}")))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_journal_becomes_calls() {
        let owner = "ab".repeat(16);
        let text = format!(
            "10 c1 want chaos:1 queue 600 600 plain\n20 c1 begin 7 {owner}\n30 c1 poll 0 1\n35 c1 long 30\n40 c1 poll 5 2\n45 c1 end\n\
             50 c1 left ok\n60 - stall 52\n70 c2 want chaos:2 reject 700 0 early\n75 c2 left Busy\n80 c3 want chaos:2 queue 700 700 pl"
        );
        let mut evidence = Evidence::default();
        evidence.read_journal("1.0", 1, &text).unwrap();
        evidence.calls.sort_by_key(|call| call.want);
        assert_eq!(
            evidence.stalls,
            [Stall {
                worker: Some(1),
                from: 52,
                to: 60
            }]
        );
        let [first, second] = &evidence.calls[..] else {
            panic!("{:?}", evidence.calls)
        };
        let body = first.body.as_ref().unwrap();
        assert_eq!((body.begin, body.last_poll, body.last_sign), (20, 40, 45));
        assert_eq!(body.late, [(40, 5, 2)]);
        assert!(body.ended && first.went_well() && second.body.is_none());
        let unknown = evidence.read_journal("1.1", 1, "10 c1 end\n").unwrap_err();
        assert!(unknown.contains("10 c1 end"), "{unknown}");
    }

    #[test]
    fn the_other_lines_come_back() {
        let run = Run {
            topology: Topology::Quorum,
            seed: 3,
            only: vec![Kind::Cut, Kind::ServerFull],
            workers: 4,
            locked: true,
            mild: true,
            ..Run::default()
        };
        assert_eq!(Run::parse(&run.text()), Some(run));
        let seen = Fault {
            from: 3,
            to: 9,
            kind: Kind::DataFlushed,
            worker: None,
        };
        assert_eq!(fault(seen.line().trim_end()), Some(seen));
        assert!(
            access("chaos:1 7 1.0/c1 w 0 3").is_some_and(|access| access.write && !access.accepted)
        );
    }
}
