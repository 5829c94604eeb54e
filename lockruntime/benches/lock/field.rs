//! Runs all contenders on one server, in interleaved windows.

use std::sync::Arc;
use std::time::Duration;

use rand::seq::SliceRandom;
use tests::RedisServer;
use tokio::runtime::Runtime;

use crate::contender::{self, Contender};
use crate::driver::Driver;
use crate::peers::{DEFAULTS, Peers, TUNED};
use crate::statistics::median;
use crate::work::{self, Answer, Job, Work};

pub(crate) const FLOOR: &str = "raw commands";

pub(crate) struct Field {
    runtime: Arc<Runtime>,
    address: String,
    /// The address for this crate, which may have parameters that the peers don't know.
    own_address: String,
    here: Vec<Arc<Contender>>,
    peers: Option<Driver>,
    names: Vec<&'static str>,
}

impl Field {
    pub(crate) fn new(runtime: &Arc<Runtime>, address: &str, peers: Option<&Peers>) -> Self {
        let here = runtime.block_on(Contender::all(address, address));
        Self::of(runtime, here, [address; 2], peers.map(Peers::start))
    }

    /// The attribute and rslock on a quorum of these masters.
    pub(crate) fn on_quorum(
        runtime: &Arc<Runtime>,
        masters: &[String],
        peers: Option<&Peers>,
    ) -> Self {
        let hosts = masters.join(",");
        let own = format!("redlock://{hosts}");
        let here = vec![Contender::Attribute(contender::manager(&own))];
        let mut field = Self::of(runtime, here, [&hosts, &own], peers.map(Peers::start));
        (field.names).retain(|name| ["attribute", "rslock"].contains(name));
        field
    }

    /// All contenders use TLS, except for the raw commands.
    pub(crate) fn over_tls(
        runtime: &Arc<Runtime>,
        server: &RedisServer,
        peers: Option<&Peers>,
    ) -> Self {
        let (address, certificates) = server.tls();
        let (url, ca) = (format!("rediss://{address}"), certificates.file("ca.pem"));
        let own = format!("{url}?tls_ca={ca}");
        let here = runtime.block_on(Contender::all(&server.address(), &own));
        Self::of(
            runtime,
            here,
            [&url, &own],
            peers.map(|peers| peers.trusting(&ca)),
        )
    }

    fn of(
        runtime: &Arc<Runtime>,
        here: Vec<Contender>,
        [address, own_address]: [&str; 2],
        peers: Option<Driver>,
    ) -> Self {
        let here: Vec<_> = here.into_iter().map(Arc::new).collect();
        let mut names: Vec<_> = here.iter().map(|contender| contender.name()).collect();
        if peers.is_some() {
            names.extend(DEFAULTS.into_iter().chain(TUNED));
        }
        Self {
            runtime: Arc::clone(runtime),
            address: address.to_owned(),
            own_address: own_address.to_owned(),
            here,
            peers,
            names,
        }
    }

    /// Adds the attribute with `direct(false)`, which shows what a runtime's own connection gains.
    pub(crate) fn add_indirect(&mut self) {
        let contender = Contender::indirect(&self.own_address);
        self.names.insert(self.here.len(), contender.name());
        self.here.push(Arc::new(contender));
    }

    /// Creates a job. The contender's name is filled in later.
    pub(crate) fn job(&self, work: Work, key: &str, tasks: usize, length: Duration) -> Job {
        Job {
            who: String::new(),
            work,
            address: self.address.clone(),
            key: key.to_owned(),
            tasks,
            length,
            start: Duration::ZERO,
        }
    }

    /// Runs one window per contender in each round, in a new order each time. The first round warms up. Skips contenders that have no
    /// job.
    pub(crate) fn windows(
        &mut self,
        rounds: usize,
        job: impl Fn(&'static str) -> Option<Job>,
    ) -> Windows {
        let names = self.names.clone();
        let mut windows = Windows(
            names
                .iter()
                .filter(|name| job(name).is_some())
                .map(|name| (*name, Vec::new()))
                .collect(),
        );
        let mut turn: Vec<usize> = (0..windows.0.len()).collect();
        for round in 0..=rounds {
            turn.shuffle(&mut rand::rng());
            for index in &turn {
                let Some((name, answers)) = windows.0.get_mut(*index) else {
                    continue;
                };
                let job = job(name).expect("the contender has a job");
                let answer = self.window(name, job);
                if round > 0 {
                    answers.push(answer);
                }
            }
        }
        windows
    }

    pub(crate) fn window(&mut self, name: &'static str, mut job: Job) -> Answer {
        name.clone_into(&mut job.who);
        if let Some(contender) = self.here.iter().find(|here| here.name() == name) {
            let contender = Arc::clone(contender);
            return self.runtime.block_on(work::run(contender, &job));
        }
        let peers = self.peers.as_mut().expect("the name belongs to a peer");
        peers.request(&job)
    }
}

/// The answers of each contender, window by window.
pub(crate) struct Windows(Vec<(&'static str, Vec<Answer>)>);

impl Windows {
    pub(crate) fn names(&self) -> Vec<&'static str> {
        self.0.iter().map(|(name, _)| *name).collect()
    }

    pub(crate) fn of<T>(&self, name: &str, figure: impl Fn(&Answer) -> T) -> Vec<T> {
        let own = self.0.iter().find(|(of, _)| *of == name);
        let answers = own.map_or(&[][..], |(_, answers)| answers);
        answers.iter().map(figure).collect()
    }

    pub(crate) fn median(&self, name: &str, figure: impl Fn(&Answer) -> f64) -> f64 {
        median(self.of(name, figure))
    }
}

/// Reads the number called `name` from an answer.
pub(crate) fn number(name: &str) -> impl Fn(&Answer) -> f64 + Copy {
    move |answer| answer.numbers.get(name).copied().unwrap_or(f64::NAN)
}
