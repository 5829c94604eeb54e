//! Asks the URL's hosts whether one of them is a *rival*: a primary other than the one that has
//! granted the lock.
//!
//! A standby that is away may have been promoted. If nobody stops the old primary, that one goes on
//! granting locks, and its marks are lost when it rejoins.
//!
//! 1. **A payment that goes without an absent standby needs a recent answer**, which is for its own
//!    server, and was asked for after that absence began. So a process that was idle asks again.
//! 2. **Only looks cause a question**, but the backend's own task asks it. So no look waits for a
//!    host, and a call that is dropped cancels nothing.
//! 3. **A host that doesn't answer in time is no rival**, because a standby that has died is silent
//!    too. Only a known rival stays one for a while, because a new primary is often overloaded.
//! 4. **A known rival stays one for as long as it refuses logins**, because it still runs. Any other
//!    host that refuses them is none, because a standby can run out of connections too.
//! 5. **A read-only primary is a rival if it may be our successor**, because other roles can write
//!    there. An old primary that was made read-only after a switchover is none, if its timeline
//!    proves that.

use std::sync::Mutex;
use std::time::Duration;

use futures_util::StreamExt;
use tokio::sync::{Notify, watch};

use super::advice;
use crate::backend::postgres::connect::Connector;
use crate::backend::postgres::grants::ServerId;
use crate::backend::postgres::hosts::{self, Reply};
use crate::backend::postgres::lineage::Relation;
use crate::error::BackendErrorKind;
use crate::os::clock::{self, Moment};
use crate::os::mutex::lock;

/// How long a host has for its answer.
const ANSWER_LIMIT: Duration = Duration::from_secs(2);
/// A look that finds an answer of this age causes the next question.
const INTERVAL: Duration = Duration::from_secs(10);
/// An answer lasts until the next one is there, so steady payments never wait for a silent host.
const TRUST: Duration = Duration::from_secs(13);
/// For how long a known rival stays one while its host is silent.
const LONGEST_DOUBT: Duration = Duration::from_mins(1);

/// Is there a primary other than `server`, now that a standby has been away since `since`?
#[derive(Clone, Copy)]
pub(super) struct Question {
    pub(super) server: ServerId,
    pub(super) since: Moment,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Unknown,
    NoRival,
    /// Names the rival, and says what to do.
    Rival(String),
}

struct Answer {
    server: ServerId,
    asked: Moment,
    rival: Option<Rival>,
}

#[derive(Clone)]
struct Rival {
    address: String,
    is_stranger: bool,
    /// The error with which its host has last refused a login.
    refusal: Option<String>,
    /// Since when its host has been silent.
    doubted_since: Option<Moment>,
}

impl Rival {
    fn describe(&self) -> String {
        advice::describe_rival(&self.address, self.is_stranger, self.refusal.as_deref())
    }
}

/// What one host's reply shows.
#[derive(Debug, PartialEq, Eq)]
enum Sign {
    Rival {
        is_stranger: bool,
    },
    /// It is stopped, is a standby, or leads to our own server.
    Harmless,
    /// It has answered with this error.
    Refuses(String),
    Silent,
}

#[derive(Default)]
pub(super) struct Rivals {
    question: Mutex<Option<Question>>,
    has_question: Notify,
    answer: watch::Sender<Option<Answer>>,
}

impl Rivals {
    /// Says what is known, and has the hosts asked if that is due.
    pub(super) fn judge(&self, question: Question) -> Verdict {
        if self.is_due(question) {
            *lock(&self.question) = Some(question);
            self.has_question.notify_one();
        }
        let answer = self.answer.borrow();
        match &*answer {
            Some(answer) if answer.serves(question, clock::now(), TRUST) => match &answer.rival {
                Some(rival) => Verdict::Rival(rival.describe()),
                None => Verdict::NoRival,
            },
            Some(_) | None => Verdict::Unknown,
        }
    }

    /// Like [`judge`](Self::judge), but waits for the hosts. It only stays unknown if the backend's
    /// task has stopped or stalls.
    pub(super) async fn await_verdict(&self, question: Question) -> Verdict {
        let mut answers = self.answer.subscribe();
        let known = async {
            loop {
                let verdict = self.judge(question);
                if verdict != Verdict::Unknown || answers.changed().await.is_err() {
                    return verdict;
                }
            }
        };
        // An earlier question may have to finish first.
        let verdict = clock::within(ANSWER_LIMIT * 3, known).await;
        verdict.unwrap_or(Verdict::Unknown)
    }

    fn is_due(&self, question: Question) -> bool {
        let answer = self.answer.borrow();
        !(answer.as_ref()).is_some_and(|it| it.serves(question, clock::now(), INTERVAL))
    }

    /// Answers questions forever, and reports each new rival.
    pub(super) async fn run(&self, connector: &Connector, report: impl Fn(&str)) {
        let mut known: Option<(ServerId, Rival)> = None;
        loop {
            self.has_question.notified().await;
            let question = lock(&self.question).take();
            let Some(Question { server, .. }) = question.filter(|it| self.is_due(*it)) else {
                continue;
            };
            let asked = clock::now();
            let earlier = known.take().filter(|(own, _)| *own == server);
            let earlier = earlier.map(|(_, rival)| rival);
            let rival = conclude(earlier.as_ref(), ask(connector, server).await, asked);
            if let Some(rival) = &rival {
                if earlier.is_none() {
                    report(&rival.describe());
                }
                known = Some((server, rival.clone()));
            }
            self.answer.send_replace(Some(Answer {
                server,
                asked,
                rival,
            }));
        }
    }
}

impl Answer {
    /// Invariant 1.
    fn serves(&self, question: Question, now: Moment, life: Duration) -> bool {
        self.server == question.server && self.asked >= question.since && now < self.asked + life
    }
}

/// Asks once, as a new process would. Returns the rival's description.
pub(in crate::backend::postgres) async fn find_rival(
    connector: &Connector,
    own: ServerId,
) -> Option<String> {
    conclude(None, ask(connector, own).await, clock::now()).map(|rival| rival.describe())
}

/// Returns each host's address and sign, up to the first rival.
async fn ask(connector: &Connector, own: ServerId) -> Vec<(String, Sign)> {
    let mut replies = hosts::ask_all(connector, ANSWER_LIMIT);
    let mut signs = Vec::new();
    while let Some((address, reply)) = replies.next().await {
        let host = reply.as_ref().ok();
        let relation = host.and_then(|it| it.compare_with(connector.home.lineage()));
        let sign = read_sign(&reply, own, relation);
        let is_rival = matches!(sign, Sign::Rival { .. });
        signs.push((address, sign));
        if is_rival {
            break;
        }
    }
    signs
}

/// Two addresses can lead to one server, so it compares the servers' ids.
fn read_sign(reply: &Reply, own: ServerId, relation: Option<Relation>) -> Sign {
    match reply {
        Ok(host) if host.is_standby || host.server == own => Sign::Harmless,
        // Invariant 5.
        Ok(host) if host.is_read_only && relation.is_some_and(|it| !it.may_be_successor()) => {
            Sign::Harmless
        }
        Ok(_) => Sign::Rival {
            is_stranger: relation == Some(Relation::OtherCluster),
        },
        Err(error) if error.kind() == BackendErrorKind::Unreachable => Sign::Harmless,
        Err(error) if error.kind() == BackendErrorKind::Timeout => Sign::Silent,
        Err(error) => Sign::Refuses(error.to_string()),
    }
}

/// Invariants 3 and 4.
fn conclude(earlier: Option<&Rival>, signs: Vec<(String, Sign)>, now: Moment) -> Option<Rival> {
    let mut remaining = None;
    for (address, sign) in signs {
        let known = earlier.filter(|it| it.address == address);
        match (sign, known) {
            (Sign::Rival { is_stranger }, _) => {
                return Some(Rival {
                    address,
                    is_stranger,
                    refusal: None,
                    doubted_since: None,
                });
            }
            (Sign::Refuses(error), Some(known)) => {
                remaining = Some(Rival {
                    refusal: Some(error),
                    doubted_since: None,
                    ..known.clone()
                });
            }
            (Sign::Silent, Some(known)) => {
                let doubted_since = known.doubted_since.unwrap_or(now);
                remaining = (now.since(doubted_since) < LONGEST_DOUBT).then(|| Rival {
                    doubted_since: Some(doubted_since),
                    ..known.clone()
                });
            }
            (Sign::Harmless, _) | (_, None) => {}
        }
    }
    remaining
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(second: u64) -> Moment {
        Moment::ZERO + Duration::from_secs(second)
    }

    #[test]
    fn an_answer_only_serves_its_server_and_earlier_absences_for_a_short_time() {
        let answer = Answer {
            server: 1,
            asked: at(100),
            rival: None,
        };
        for (server, since, now, expected) in [
            (1, 100, 112, true),
            (1, 100, 113, false),
            (1, 101, 102, false),
            (2, 100, 102, false),
        ] {
            let since = at(since);
            let found = answer.serves(Question { server, since }, at(now), TRUST);
            assert_eq!(found, expected, "{server}, {since:?}, {now}");
        }
    }

    #[test]
    fn a_known_rival_stays_one_while_it_refuses_logins_and_for_a_minute_of_silence() {
        for (history, expected) in [
            (&[(0, "silent")][..], false),
            (&[(0, "harmless"), (10, "refuses")], false),
            (&[(0, "harmless"), (10, "rival")], true),
            (&[(0, "rival"), (10, "harmless")], false),
            (&[(0, "rival"), (10, "refuses"), (9_000, "refuses")], true),
            (&[(0, "rival"), (10, "refuses"), (20, "harmless")], false),
            (&[(0, "rival"), (600, "silent"), (659, "silent")], true),
            (&[(0, "rival"), (10, "silent"), (70, "silent")], false),
            (
                &[(0, "rival"), (10, "silent"), (20, "rival"), (70, "silent")],
                true,
            ),
            (
                &[
                    (0, "rival"),
                    (10, "silent"),
                    (20, "refuses"),
                    (70, "silent"),
                ],
                true,
            ),
        ] {
            let mut rival = None;
            for (second, reply) in history {
                let sign = match *reply {
                    "rival" => Sign::Rival { is_stranger: false },
                    "harmless" => Sign::Harmless,
                    "refuses" => Sign::Refuses("too many clients".to_owned()),
                    _ => Sign::Silent,
                };
                let signs = vec![("a".to_owned(), Sign::Harmless), ("b".to_owned(), sign)];
                rival = conclude(rival.as_ref(), signs, at(*second));
            }
            assert_eq!(rival.is_some(), expected, "{history:?}");
        }
    }
}
