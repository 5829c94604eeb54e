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

use std::sync::Mutex;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::sync::{Notify, watch};

use crate::backend::postgres::connect::Connector;
use crate::backend::postgres::grants::ServerId;
use crate::error::BackendErrorKind;
use crate::os::clock::{self, Moment};
use crate::os::mutex::lock;

/// How long a host has for its answer.
const ANSWER_LIMIT: Duration = Duration::from_secs(2);
/// A look that finds an answer of this age causes the next question.
const INTERVAL: Duration = Duration::from_secs(10);
/// An answer lasts until the next one is there, so steady payments never wait for a silent host.
const TRUST: Duration = Duration::from_secs(13);
/// For how long a known rival stays one while its host is silent, or refuses logins.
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
    /// The rival's address.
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
    /// Since when its host has given no clear reply.
    doubted_since: Option<Moment>,
}

/// What the hosts have replied to one question.
enum Replies {
    Rival(String),
    /// The addresses that are stopped, are standbys, or lead to our own server.
    Harmless(Vec<String>),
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
                Some(rival) => Verdict::Rival(rival.address.clone()),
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

    /// Answers questions forever, and reports the address of each new rival.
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
                    report(&rival.address);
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

/// Asks once, as a new process would. Returns the rival's address.
pub(in crate::backend::postgres) async fn find_rival(
    connector: &Connector,
    own: ServerId,
) -> Option<String> {
    conclude(None, ask(connector, own).await, clock::now()).map(|rival| rival.address)
}

/// Asks all hosts at once. Two addresses can lead to one server, so it compares the servers' ids.
async fn ask(connector: &Connector, own: ServerId) -> Replies {
    let end = clock::now() + ANSWER_LIMIT;
    let mut replies = FuturesUnordered::new();
    for host in &connector.servers {
        replies.push(async move { (host.address(), connector.identify_primary(host).await) });
    }
    let mut harmless = Vec::new();
    while let Some(Some((address, reply))) =
        clock::within(end.since(clock::now()), replies.next()).await
    {
        match reply.map_err(|error| error.kind()) {
            Ok(server) if server != own => return Replies::Rival(address),
            Ok(_) | Err(BackendErrorKind::ReadOnly | BackendErrorKind::Unreachable) => {
                harmless.push(address);
            }
            Err(_) => {}
        }
    }
    Replies::Harmless(harmless)
}

/// Invariant 3.
fn conclude(earlier: Option<&Rival>, replies: Replies, now: Moment) -> Option<Rival> {
    match replies {
        Replies::Rival(address) => Some(Rival {
            address,
            doubted_since: None,
        }),
        Replies::Harmless(addresses) => {
            let earlier = earlier.filter(|it| !addresses.contains(&it.address))?;
            let doubted_since = earlier.doubted_since.unwrap_or(now);
            (now.since(doubted_since) < LONGEST_DOUBT).then(|| Rival {
                address: earlier.address.clone(),
                doubted_since: Some(doubted_since),
            })
        }
    }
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
    fn a_silent_host_is_no_rival_unless_it_was_one_until_a_minute_ago() {
        for (history, expected) in [
            (&[(0, "silent")][..], false),
            (&[(0, "harmless"), (10, "rival")], true),
            (&[(0, "rival"), (10, "harmless")], false),
            (&[(0, "rival"), (600, "silent"), (659, "silent")], true),
            (&[(0, "rival"), (10, "silent"), (70, "silent")], false),
            (
                &[(0, "rival"), (10, "silent"), (20, "rival"), (70, "silent")],
                true,
            ),
        ] {
            let mut rival = None;
            for (second, reply) in history {
                let replies = match *reply {
                    "rival" => Replies::Rival("b".to_owned()),
                    "harmless" => Replies::Harmless(vec!["a".to_owned(), "b".to_owned()]),
                    _ => Replies::Harmless(vec!["a".to_owned()]),
                };
                rival = conclude(rival.as_ref(), replies, at(*second));
            }
            assert_eq!(rival.is_some(), expected, "{history:?}");
        }
    }
}
