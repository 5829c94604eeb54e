//! `kill -9` of processes that share a lock. Each holder has its own lease, and its share ends with that.

use tests::history::What;
use tests::process::{Api, Body, Holder, Setup};
use tests::register::Register;
use tests::{RedisServer, tidy, timing};

use super::{HOLDER, event, until_queued};

/// Two processes hold the key, and a third one waits. One of the two is killed.  The other one has a lease that is longer than the test.
async fn one_dies(id: &str, two: Api, third: Api, survivor_ends: bool) {
    let (server, register) = (RedisServer::start(), Register::start());
    let lease = timing::crash_lease();
    let setup = Setup::new(&server, &register).lease(lease);
    let raw = server.raw();
    let start = |name: &str, api, body| {
        let lease = if name == "lives" {
            timing::long_lease()
        } else {
            lease
        };
        let mut holder = Holder::start(HOLDER, &setup.clone().lease(lease));
        holder.call(name, id, api, body);
        holder
    };
    let mut dies = start("dies", two, Body::UntilFinish);
    let (_, dead) = dies.entered("dies");
    let mut lives = start("lives", two, Body::UntilFinish);
    let (_, other) = lives.entered("lives");
    let mut waits = start("waits", third, Body::For(timing::short_body()));
    until_queued(&raw, id, 1);
    dies.process().kill();
    if survivor_ends {
        lives.finish("lives");
        assert_eq!(lives.returned("lives"), "");
    }
    let (_, token) = waits.entered("waits");
    assert_eq!(waits.returned("waits"), "");
    if !survivor_ends {
        lives.finish("lives");
        assert_eq!(lives.returned("lives"), "", "the survivor wasn't disturbed");
    }
    let events = register.events();
    let last = (events.iter()).rfind(|event| event.what == What::Ticked && event.token == dead);
    let died = last.expect("it ticked").at;
    let waited = event(&events, What::Entered, token).at - died;
    // the last renewal was at most a third of the lease before the death
    assert!(waited >= lease / 2, "entered {waited:?} after the death");
    assert!(token > dead && token > other);
    tidy::end(&server, id, lease, 0).await;
}

/// A dead holder's permit is free when its lease ends, while another permit is still held.
#[tokio::test]
async fn a_dead_holders_permit_comes_back() {
    let permit = Api::Permits(2);
    one_dies("killed-permit", permit, permit, false).await;
}

/// A writer only waits until a dead reader's lease ends, although another reader has renewed its own lease later.
#[tokio::test]
async fn a_writer_enters_when_a_dead_readers_lease_ends() {
    one_dies("killed-reader", Api::Read, Api::Write, true).await;
}

/// Readers wait until a dead writer's lease ends, and then all get the lock.
#[tokio::test]
async fn readers_enter_when_a_dead_writers_lease_ends() {
    let (server, register) = (RedisServer::start(), Register::start());
    let lease = timing::crash_lease();
    let setup = Setup::new(&server, &register).lease(lease);
    let (raw, id) = (server.raw(), "killed-writer");
    let mut writer = Holder::start(HOLDER, &setup);
    writer.call("writer", id, Api::Write, Body::UntilFinish);
    let (_, dead) = writer.entered("writer");
    let mut readers = Vec::new();
    for rank in 1..=2 {
        let mut reader = Holder::start(HOLDER, &setup);
        reader.call("reader", id, Api::Read, Body::UntilFinish);
        until_queued(&raw, id, rank);
        readers.push(reader);
    }
    writer.process().kill();
    for reader in &mut readers {
        let (_, token) = reader.entered("reader");
        assert!(token > dead);
    }
    // both readers run at the same time
    for mut reader in readers {
        reader.finish("reader");
        assert_eq!(reader.returned("reader"), "");
    }
    tidy::end(&server, id, lease, 0).await;
}

/// If a waiting writer dies, the readers behind it wait until its presence ends.
#[tokio::test]
async fn a_writer_that_dies_in_the_queue_is_passed_over() {
    let (server, register) = (RedisServer::start(), Register::start());
    let setup = Setup::new(&server, &register).lease(timing::long_lease());
    let (raw, id) = (server.raw(), "killed-queue");
    let mut reader = Holder::start(HOLDER, &setup);
    reader.call("reader", id, Api::Read, Body::UntilFinish);
    let (_, first) = reader.entered("reader");
    let mut writer = Holder::start(HOLDER, &setup);
    writer.call("writer", id, Api::Write, Body::UntilFinish);
    until_queued(&raw, id, 1);
    let mut next = Holder::start(HOLDER, &setup);
    next.call("next", id, Api::Read, Body::For(timing::short_body()));
    until_queued(&raw, id, 2);
    writer.process().kill();
    let (_, token) = next.entered("next");
    assert!(token > first);
    assert_eq!(next.returned("next"), "");
    reader.finish("reader");
    assert_eq!(reader.returned("reader"), "");
    tidy::end(&server, id, timing::lease(), 0).await;
}
