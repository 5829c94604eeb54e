//! One client's connection through the proxy.

use std::collections::VecDeque;
use std::io;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

use super::resp::{first_message, first_word};
use super::rewrite::replace;
use super::rules::{Armed, Close, Flow, Rules, TrapTarget};
use super::{Request, postgres};

const HOST: &[u8] = b"127.0.0.1";

pub(crate) type Traps = Arc<Mutex<Vec<Armed>>>;

/// The state of the rules when a connection was accepted.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RulesAtAccept {
    pub(crate) cuts: u64,
    pub(crate) forgotten: u64,
}

/// Carries bytes both ways until one side ends or the rules cut it.
pub(crate) async fn carry(
    mut client: TcpStream,
    server: &str,
    rules: watch::Receiver<Rules>,
    at_accept: RulesAtAccept,
    traps: Traps,
) {
    let cut = {
        let mut rules = rules.clone();
        async move {
            match rules.wait_for(|rules| rules.cuts > at_accept.cuts).await {
                Ok(rules) => rules.close,
                Err(_) => Close::Fin,
            }
        }
    };
    let close = {
        let transfer = transfer(&mut client, server, &rules, at_accept, &traps);
        // first, so that nothing is forwarded that the client sends after the cut
        tokio::select! {
            biased;
            close = cut => close,
            close = transfer => close,
        }
    };
    if close == Close::Reset {
        // errors here mean that the client is gone already
        drop(client.set_zero_linger());
    }
}

async fn transfer(
    client: &mut TcpStream,
    server: &str,
    rules: &watch::Receiver<Rules>,
    at_accept: RulesAtAccept,
    traps: &Traps,
) -> Close {
    // a black hole gives no reply: neither side notices the other until the network heals, and then it is too late
    {
        let mut rules = rules.clone();
        let black =
            |rules: &Rules| rules.to_server == Flow::Swallow && rules.to_client == Flow::Swallow;
        if black(&rules.borrow_and_update()) {
            drop(rules.wait_for(|rules| !black(rules)).await);
            return Close::Reset;
        }
    }
    let Ok(mut server) = TcpStream::connect(server).await else {
        return Close::Reset;
    };
    drop((client.set_nodelay(true), server.set_nodelay(true)));
    let (from_client, to_client) = client.split();
    let (from_server, to_server) = server.split();
    let waiting = Mutex::new(Waiting::default());
    let up = Pump::new(from_client, to_server, rules.clone(), at_accept, |rules| {
        rules.to_server
    });
    let protocol = Arc::clone(&up.protocol);
    let mut down = Pump::new(from_server, to_client, rules.clone(), at_accept, |rules| {
        rules.to_client
    });
    (down.from_client, down.protocol) = (false, Arc::clone(&protocol));
    let is_postgres = || protocol.get() == Some(&Protocol::Postgres);
    tokio::select! {
        end = up.run(|message, _| waiting.lock().unwrap_or_else(PoisonError::into_inner).request(message, is_postgres(), traps)) => end,
        end = down.run(|message, rules| waiting.lock().unwrap_or_else(PoisonError::into_inner).reply(message, is_postgres(), rules)) => end,
    }
    .unwrap_or(Close::Reset)
}

/// What the client speaks.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Protocol {
    Redis,
    Postgres,
    /// PostgreSQL's, with TLS.
    Unreadable,
}

/// What happens to a message.
enum Action {
    Forward,
    Drop,
    /// Another message is forwarded instead.
    Replace(&'static [u8]),
    /// The message is dropped, and the connection ends.
    End(Close),
}

/// Requests without a reply, in order, each with what happens to its reply.
#[derive(Default)]
struct Waiting {
    replies: VecDeque<Option<(watch::Sender<bool>, Option<Close>)>>,
    resp3: bool,
    statements: postgres::Statements,
}

impl Waiting {
    fn request(&mut self, message: &[u8], is_postgres: bool, traps: &Traps) -> Action {
        let request = match is_postgres.then(|| self.statements.find(message)) {
            None => Request::parse(message),
            Some(Some(statement)) => Request::sql(statement),
            Some(None) => return Action::Forward,
        };
        if request.is("HELLO") {
            self.resp3 = request.has("3");
        }
        let caught = {
            let mut traps = traps.lock().unwrap_or_else(PoisonError::into_inner);
            traps.iter_mut().find_map(|trap| {
                let catches = trap.is_set() && (trap.matches)(&request);
                catches.then(|| (trap.takes, trap.then, trap.sprung.clone()))
            })
        };
        match caught {
            Some((TrapTarget::Request, then, sprung)) => {
                sprung.send_replace(true);
                then.map_or(Action::Drop, Action::End)
            }
            Some((TrapTarget::Name, _, sprung)) => {
                sprung.send_replace(true);
                self.replies.push_back(None);
                Action::Replace(b"*1\r\n$7\r\nREFUSED\r\n")
            }
            Some((TrapTarget::Reply, then, sprung)) => {
                self.replies.push_back(Some((sprung, then)));
                Action::Forward
            }
            None => {
                // over RESP3 a subscription is confirmed by a push, not by a reply
                let subscribes = [
                    "SUBSCRIBE",
                    "SSUBSCRIBE",
                    "PSUBSCRIBE",
                    "UNSUBSCRIBE",
                    "SUNSUBSCRIBE",
                    "PUNSUBSCRIBE",
                ];
                if !(self.resp3 && subscribes.iter().any(|name| request.is(name))) {
                    self.replies.push_back(None);
                }
                Action::Forward
            }
        }
    }

    fn reply(&mut self, message: &[u8], is_postgres: bool, rules: &Rules) -> Action {
        if is_postgres && !postgres::ends_a_reply(message) {
            let is_lost = rules.drop_messages && postgres::is_handoff(message);
            return if is_lost {
                Action::Drop
            } else {
                Action::Forward
            };
        }
        let push = message.first() == Some(&b'>');
        let word = if !is_postgres && (push || !self.resp3) {
            first_word(message)
        } else {
            Vec::new()
        };
        if push || [&b"message"[..], b"smessage", b"pmessage"].contains(&&*word) {
            let delivery = word.ends_with(b"message");
            return if delivery && rules.drop_messages {
                Action::Drop
            } else {
                Action::Forward
            };
        }
        match self.replies.pop_front().flatten() {
            Some((sprung, then)) => {
                sprung.send_replace(true);
                then.map_or(Action::Drop, Action::End)
            }
            None => Action::Forward,
        }
    }
}

/// One direction.
struct Pump<'a> {
    reader: ReadHalf<'a>,
    writer: WriteHalf<'a>,
    rules: watch::Receiver<Rules>,
    at_accept: RulesAtAccept,
    flow: fn(&Rules) -> Flow,
    /// An incomplete message.
    part: Vec<u8>,
    /// Messages under way, each with its time of arrival.
    travelling: VecDeque<(Instant, Vec<u8>)>,
    /// The bytes aren't the Redis protocol, so they are forwarded unchanged.
    opaque: bool,
    /// Carries what the client sends.
    from_client: bool,
    /// Shared by both directions, and known after the client's first bytes.
    protocol: Arc<OnceLock<Protocol>>,
}

impl<'a> Pump<'a> {
    fn new(
        reader: ReadHalf<'a>,
        writer: WriteHalf<'a>,
        rules: watch::Receiver<Rules>,
        at_accept: RulesAtAccept,
        flow: fn(&Rules) -> Flow,
    ) -> Self {
        Self {
            reader,
            writer,
            rules,
            at_accept,
            flow,
            part: Vec::new(),
            travelling: VecDeque::new(),
            opaque: false,
            from_client: true,
            protocol: Arc::default(),
        }
    }

    async fn run(mut self, mut judge: impl FnMut(&[u8], &Rules) -> Action) -> io::Result<Close> {
        let mut ended = false;
        let mut lost = false;
        loop {
            let rules = self.rules.borrow_and_update().clone();
            let forgotten = rules.forgotten > self.at_accept.forgotten;
            let flow = if forgotten {
                Flow::Swallow
            } else {
                (self.flow)(&rules)
            };
            if lost && flow != Flow::Swallow {
                return Ok(Close::Reset);
            }
            if ended && self.travelling.is_empty() && flow == Flow::Pass {
                self.writer.shutdown().await?;
                return Ok(Close::Fin);
            }
            let due = self.travelling.front().map(|(due, _)| *due);
            let mut chunk = [0; 16 * 1024];
            tokio::select! {
                biased;
                changed = self.rules.changed() => if changed.is_err() { return Ok(Close::Fin) },
                () = sleep_until(due.unwrap_or_else(Instant::now)), if due.is_some() && flow == Flow::Pass => {
                    if let Some((_, message)) = self.travelling.pop_front() {
                        self.writer.write_all(&message).await?;
                    }
                }
                length = self.reader.read(&mut chunk), if !ended => match length? {
                    0 => ended = true,
                    // whatever the server sends is lost
                    _ if forgotten => match rules.reminder.filter(|_| self.from_client) {
                        Some(close) => return Ok(close),
                        None => lost = true,
                    },
                    _ if flow == Flow::Swallow => lost = true,
                    length => {
                        self.part.extend(chunk.iter().take(length));
                        if let Some(end) = self.sort(&rules, &mut judge) {
                            return Ok(end);
                        }
                    }
                },
            }
            if flow == Flow::Swallow && !self.travelling.is_empty() {
                // what was under way is lost as well
                self.travelling.clear();
                lost = true;
            }
        }
    }

    /// Sends whole messages on their way.
    fn sort(
        &mut self,
        rules: &Rules,
        judge: &mut impl FnMut(&[u8], &Rules) -> Action,
    ) -> Option<Close> {
        let due = Instant::now() + rules.delay;
        let protocol = *self
            .protocol
            .get_or_init(|| match postgres::is_spoken(&self.part) {
                true if postgres::first_message(&self.part).is_err() => Protocol::Unreadable,
                true => Protocol::Postgres,
                false => Protocol::Redis,
            });
        self.opaque |= protocol == Protocol::Unreadable;
        let is_postgres = protocol == Protocol::Postgres;
        let first_message = if is_postgres {
            postgres::first_message
        } else {
            first_message
        };
        while !self.part.is_empty() && !self.opaque {
            match first_message(&self.part) {
                Ok(None) => return None,
                Ok(Some(end)) => {
                    let rest = self.part.split_off(end);
                    let mut message = std::mem::replace(&mut self.part, rest);
                    // many replies contain five digits, but they are only a port if there is also a host servers have other addresses on
                    // the client's side
                    if !self.from_client && message.windows(HOST.len()).any(|part| part == HOST) {
                        replace(&mut message, &rules.words);
                    }
                    if !self.from_client {
                        replace(&mut message, &rules.reply_words);
                    }
                    match judge(&message, rules) {
                        Action::Forward => match self.travelling.back_mut() {
                            // one request or reply consists of several messages
                            Some((at, earlier)) if is_postgres && *at == due => {
                                earlier.extend(message)
                            }
                            _ => self.travelling.push_back((due, message)),
                        },
                        Action::Drop => {}
                        Action::Replace(other) => {
                            self.travelling.push_back((due, other.to_vec()));
                        }
                        Action::End(close) => return Some(close),
                    }
                }
                Err(_) => self.opaque = true,
            }
        }
        if !self.part.is_empty() {
            self.travelling
                .push_back((due, std::mem::take(&mut self.part)));
        }
        None
    }
}
