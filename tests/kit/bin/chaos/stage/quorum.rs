//! Five independent masters.

use std::time::Duration;

use lockruntime::LockManager;
use tests::chaos::now;
use tests::chaos::plan::{CLOCK_FORWARD, Kind, Planned};
use tests::fault::Proxy;
use tests::server::Settings;
use tests::{RedisServer, masters, tidy, timing};

use super::{Clock, Node, Stage};

const MASTERS: usize = 5;
const MINORITY: usize = 2;
const MAJORITY: usize = 3;

pub(super) struct Quorum(Vec<Node>);

impl Quorum {
    pub(super) fn start(settings: &Settings) -> Self {
        let nodes: Vec<_> = (0..MASTERS).map(|_| Node::start(settings)).collect();
        // Use the quorum before the faults begin. If a fault interrupts the first call, the masters may not count for a minute.
        let hosts: Vec<_> = nodes.iter().map(|node| node.server.address()).collect();
        let locks = LockManager::from_url(&masters::redlock("", &hosts)).expect("the URL is valid");
        let first = locks.lock("first").wait(timing::timeout());
        first.blocking_run(|| ()).expect("there are no faults yet");
        Self(nodes)
    }

    /// Returns `count` masters, starting with a random one.
    fn some(&mut self, choice: u64, count: usize) -> Vec<&mut Node> {
        let first = usize::try_from(choice % MASTERS as u64).expect("less than five");
        (self.0.iter_mut().enumerate())
            .filter_map(|(place, node)| {
                ((place + MASTERS - first) % MASTERS < count).then_some(node)
            })
            .collect()
    }
}

impl Stage for Quorum {
    fn servers(&self) -> Box<dyn Iterator<Item = &RedisServer> + '_> {
        Box::new(self.0.iter().map(|node| &node.server))
    }

    fn url(&self, proxies: &[Proxy]) -> String {
        let hosts: Vec<_> = proxies.iter().map(Proxy::address).collect();
        masters::redlock("", &hosts)
    }

    fn watched(&self) -> Option<(&RedisServer, Clock)> {
        let node = self.0.first().expect("there are five");
        Some((&node.server, node.clock.clone()))
    }

    #[expect(clippy::wildcard_enum_match_arm, reason = "all others hit one master")]
    fn disturb(&mut self, planned: &Planned) -> (u64, u64) {
        let from = now();
        match planned.kind {
            Kind::MinorityPaused => pause(self.some(planned.choice, MINORITY), planned.length),
            Kind::MajorityPaused => pause(self.some(planned.choice, MAJORITY), planned.length),
            Kind::ServerRestarted => restart(self.some(planned.choice, 1), planned.length),
            Kind::MajorityRestarted => restart(self.some(planned.choice, MAJORITY), planned.length),
            Kind::ScriptsFlushed => self.0.iter_mut().for_each(|node| node.disturb(planned)),
            Kind::ServerClockForward => {
                for node in self.some(planned.choice, 1) {
                    node.disturb(planned);
                    // the docs require that the masters' clocks differ by less than a minute
                    timing::block(planned.length + timing::moment());
                    node.clock.step(&node.server, |ahead| ahead - CLOCK_FORWARD);
                }
            }
            _ => {
                for node in self.some(planned.choice, 1) {
                    node.disturb(planned);
                }
            }
        }
        (from, now())
    }
}

/// A restarted master would wait for longer than a run lasts, and leave it without locks to judge.
/// These have lost nothing, so their markers get the new `run_id`, which spares them that wait.
fn restart(mut nodes: Vec<&mut Node>, length: Duration) {
    let mut markers = Vec::new();
    for node in &mut nodes {
        let raw = node.server.raw();
        let key = raw.keys(&format!("*{}", tidy::MARKER)).pop();
        markers.push(key.map(|key| (raw.run::<String>(&["GET", &key]), key)));
        node.server.kill();
    }
    timing::block(length);
    for (node, marker) in nodes.into_iter().zip(markers) {
        node.server.restart();
        let Some((value, key)) = marker else { continue };
        let raw = node.server.raw();
        let info: String = raw.run(&["INFO", "server"]);
        let run_id = info.lines().find_map(|line| line.strip_prefix("run_id:"));
        let (since, _) = value.split_once(' ').expect("a marker has two words");
        let value = format!("{since} {}", run_id.expect("Redis shows it"));
        raw.run::<()>(&["SET", &key, &value, "KEEPTTL"]);
    }
}

fn pause(mut nodes: Vec<&mut Node>, length: Duration) {
    for node in &mut nodes {
        node.server.pause();
    }
    timing::block(length);
    for node in &mut nodes {
        node.server.resume();
    }
}
