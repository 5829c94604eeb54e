//! One server and its faults.

use std::collections::BTreeMap;

use tests::chaos::plan::{CLOCK_FORWARD, Kind, Planned};
use tests::server::{Raw, Settings};
use tests::{RedisServer, timing};

use super::Clock;

pub(super) struct Node {
    pub(super) server: RedisServer,
    pub(super) clock: Clock,
}

impl Node {
    pub(super) fn start(settings: &Settings) -> Self {
        let server = RedisServer::with(settings.clone().own_clock());
        Self {
            clock: Clock::of(&server),
            server,
        }
    }

    /// Causes a fault of one server.
    #[expect(
        clippy::wildcard_enum_match_arm,
        reason = "the plan has no others for a server"
    )]
    pub(super) fn disturb(&mut self, planned: &Planned) {
        let Self { server, clock } = self;
        match planned.kind {
            Kind::ServerRestarted => {
                server.kill();
                timing::block(planned.length);
                server.restart();
            }
            Kind::ServerRestartedEmpty => {
                server.kill();
                server.forget();
                timing::block(planned.length);
                server.restart();
            }
            Kind::ServerPaused => {
                server.pause();
                timing::block(planned.length);
                server.resume();
            }
            Kind::DataFlushed => server.raw().run(&["FLUSHALL"]),
            Kind::ServerClockForward => clock.step(server, |ahead| ahead + CLOCK_FORWARD),
            Kind::ServerClockBack => clock.step(server, |ahead| ahead - planned.length),
            _ => annoy(&server.raw(), planned),
        }
    }
}

/// Causes a fault with a command.
#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "the plan has no others for a server"
)]
pub(super) fn annoy(raw: &Raw, planned: &Planned) {
    match planned.kind {
        Kind::ClientsKilled => kill_clients(raw),
        Kind::SubscribersKilled => {
            raw.run::<u64>(&["CLIENT", "KILL", "TYPE", "pubsub"]);
        }
        Kind::ScriptsFlushed => raw.run(&["SCRIPT", "FLUSH"]),
        Kind::ServerFull => {
            raw.run::<()>(&["CONFIG", "SET", "maxmemory", "1"]);
            timing::block(planned.length);
            raw.run::<()>(&["CONFIG", "SET", "maxmemory", "0"]);
        }
        Kind::ClientsRefused => {
            let most: Vec<String> = raw.run(&["CONFIG", "GET", "maxclients"]);
            let most = most.last().expect("the name and the number");
            raw.run::<()>(&["CONFIG", "SET", "maxclients", "1"]);
            kill_clients(raw);
            raw.run::<u64>(&["CLIENT", "KILL", "TYPE", "pubsub"]);
            timing::block(planned.length);
            raw.run::<()>(&["CONFIG", "SET", "maxclients", most]);
        }
        Kind::ClientsPaused => {
            let length = planned.length.as_millis().to_string();
            raw.run::<()>(&["CLIENT", "PAUSE", &length, "ALL"]);
            timing::block(planned.length);
        }
        other => unreachable!("{other:?} is no fault of one server"),
    }
}

/// Kills all connections without a subscription, except for the observer's and this one.
fn kill_clients(raw: &Raw) {
    let own: u64 = raw.run(&["CLIENT", "ID"]);
    let list: String = raw.run(&["CLIENT", "LIST", "TYPE", "normal"]);
    for line in list.lines() {
        let fields: BTreeMap<_, _> = line
            .split(' ')
            .filter_map(|field| field.split_once('='))
            .collect();
        let Some(id) = fields.get("id") else { continue };
        if fields.get("cmd") != Some(&"monitor") && *id != own.to_string() {
            // the connection may have ended by itself
            drop(raw.attempt::<u64>(&["CLIENT", "KILL", "ID", id]));
        }
    }
}
