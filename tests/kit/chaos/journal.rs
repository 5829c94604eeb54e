//! A worker's journal: a file to which each event is appended with one `write`.
//!
//! `<nanoseconds> <call> <event> <its fields>`; events that belong to no call have the call `-`.

use std::fs::{File, OpenOptions};
use std::io::Write;
use std::path::Path;

use super::now;

/// Who may hold a lock at the same time as a call.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Share {
    /// Nobody.
    #[default]
    Alone,
    /// Other readers.
    Readers,
    /// Up to this many callers.
    Permits(usize),
}

impl Share {
    /// How many may run at the same time.
    #[must_use]
    pub fn most(self) -> usize {
        match self {
            Self::Alone => 1,
            Self::Readers => usize::MAX,
            Self::Permits(permits) => permits,
        }
    }

    /// Whether the two may run at the same time, if there is a permit left.
    #[must_use]
    pub fn shares_with(self, other: Self) -> bool {
        self != Self::Alone && self == other
    }

    fn word(self) -> String {
        match self {
            Self::Alone => "alone".to_owned(),
            Self::Readers => "readers".to_owned(),
            Self::Permits(permits) => permits.to_string(),
        }
    }

    fn parse(word: &str) -> Option<Self> {
        match word {
            "alone" => Some(Self::Alone),
            "readers" => Some(Self::Readers),
            permits => permits.parse().ok().map(Self::Permits),
        }
    }
}

/// The request of a call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CallOptions {
    /// The lock.
    pub key: String,
    /// Whether it waits. Otherwise it is refused if somebody holds the lock.
    pub queues: bool,
    /// Its lease, in milliseconds.
    pub lease: u64,
    /// For how long it tries if the storage fails, in milliseconds: its `wait`, or else its lease.
    pub tries_for: u64,
    /// What its function does.
    pub body: String,
    /// Who may hold the lock at the same time.
    pub share: Share,
}

/// What happened.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum What {
    /// A call begins.
    Want(CallOptions),
    /// The first poll of its body begins.
    Begin {
        /// The fencing token.
        token: u64,
        /// The owner token.
        owner: String,
    },
    /// A poll of its body begins.
    Poll {
        /// How long after its deadline the poll began, in microseconds. 0 while the lock is held.
        late: u64,
        /// How many microseconds earlier the poll of its task began. The lock has read the clock in between.
        lead: u64,
    },
    /// A poll that began at `from` took long, and ends here.
    Long {
        /// When it began.
        from: u64,
    },
    /// The poll that ends here took long only because its thread didn't run.
    Stood,
    /// Its function has run to its end.
    End,
    /// Its function was dropped before its end.
    Cut,
    /// The call is over.
    Left {
        /// `ok`, `cancelled`, `panicked`, or the name of the error.
        how: String,
    },
    /// The process has hardly run since `from`.
    Stall {
        /// When the process last ran.
        from: u64,
    },
}

/// One line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// When, in nanoseconds of the boot-time clock.
    pub at: u64,
    /// Which call of this process.
    pub call: String,
    /// What happened.
    pub what: What,
}

impl Entry {
    /// The line, with its end.
    #[must_use]
    pub fn line(&self) -> String {
        let event = match &self.what {
            What::Want(options) => format!(
                "want {} {} {} {} {} {}",
                options.key,
                if options.queues { "queue" } else { "reject" },
                options.lease,
                options.tries_for,
                options.body,
                options.share.word()
            ),
            What::Begin { token, owner } => format!("begin {token} {owner}"),
            What::Poll { late, lead } => format!("poll {late} {lead}"),
            What::Long { from } => format!("long {from}"),
            What::Stood => "stood".to_owned(),
            What::End => "end".to_owned(),
            What::Cut => "cut".to_owned(),
            What::Left { how } => format!("left {how}"),
            What::Stall { from } => format!("stall {from}"),
        };
        format!("{} {} {event}\n", self.at, self.call)
    }

    /// Parses a line. `None` if it isn't an event.
    #[must_use]
    pub fn parse(line: &str) -> Option<Self> {
        let mut words = line.split(' ');
        let at = words.next()?.parse().ok()?;
        let call = words.next()?.to_owned();
        let what = match words.next()? {
            "want" => What::Want(CallOptions {
                key: words.next()?.to_owned(),
                queues: words.next()? == "queue",
                lease: words.next()?.parse().ok()?,
                tries_for: words.next()?.parse().ok()?,
                body: words.next()?.to_owned(),
                // older runs only had exclusive locks
                share: words.next().map_or(Some(Share::Alone), Share::parse)?,
            }),
            "begin" => What::Begin {
                token: words.next()?.parse().ok()?,
                owner: words.next()?.to_owned(),
            },
            "poll" => What::Poll {
                late: words.next()?.parse().ok()?,
                lead: words.next()?.parse().ok()?,
            },
            "long" => What::Long {
                from: words.next()?.parse().ok()?,
            },
            "stood" => What::Stood,
            "end" => What::End,
            "cut" => What::Cut,
            "left" => What::Left {
                how: words.next()?.to_owned(),
            },
            "stall" => What::Stall {
                from: words.next()?.parse().ok()?,
            },
            _ => return None,
        };
        words.next().is_none().then_some(Self { at, call, what })
    }
}

/// The journal of a worker.
#[derive(Debug)]
pub struct Journal(File);

impl Journal {
    /// Opens the file at `path`.
    #[must_use]
    pub fn open(path: &Path) -> Self {
        let file = OpenOptions::new().create(true).append(true).open(path);
        Self(file.unwrap_or_else(|error| panic!("{}: {error}", path.display())))
    }

    /// Writes one line, now.
    pub fn note(&self, call: &str, what: What) {
        self.note_at(now(), call, what);
    }

    /// Writes one line with an earlier time.
    pub fn note_at(&self, at: u64, call: &str, what: What) {
        let entry = Entry {
            at,
            call: call.to_owned(),
            what,
        };
        (&self.0)
            .write_all(entry.line().as_bytes())
            .expect("the journal's disk is not full");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_come_back() {
        let options = CallOptions {
            key: "chaos:1".to_owned(),
            queues: true,
            lease: 600,
            tries_for: 500,
            share: Share::Permits(2),
            body: "plain".to_owned(),
        };
        let owner = "ab".repeat(16);
        for what in [
            What::Want(options),
            What::Begin { token: 7, owner },
            What::Poll { late: 3, lead: 2 },
            What::Long { from: 5 },
            What::Stood,
            What::End,
            What::Cut,
            What::Left {
                how: "ok".to_owned(),
            },
            What::Stall { from: 9 },
        ] {
            let entry = Entry {
                at: 12,
                call: "c1".to_owned(),
                what,
            };
            assert_eq!(Entry::parse(entry.line().trim_end()), Some(entry));
        }
        assert_eq!(Entry::parse("12 c1 pol"), None);
    }
}
