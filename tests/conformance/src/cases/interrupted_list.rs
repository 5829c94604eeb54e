//! Which keys `list_interrupted` returns.

use std::time::Duration;

use lockruntime::backend::{AcquireRequest, AttemptEnd, InterruptedKey, Listing};

use super::Scene;
use super::mark_labels::{labelled, second};
use super::mark_requests::{attempt, end, expired, succeed};
use crate::process::{BRIEF, Process, changed};
use crate::scene::APP;
use crate::timing::{self, LONG};

impl Scene {
    fn prefix(&self) -> String {
        format!("lib_lock:{APP}:{}:", self.environment)
    }

    async fn interrupted(&self, process: &Process, pattern: &str) -> Vec<InterruptedKey> {
        let listing = Listing::new(&self.prefix(), pattern);
        // As in `Scene::ask`, a server may miss the short timeout of an operator's request.
        let complete = async {
            loop {
                match process.backend.list_interrupted(listing.clone()).await {
                    Ok(list) if list.gaps.is_empty() => return list.keys,
                    Err(error) if !error.kind().is_transient() => panic!("{error}"),
                    Ok(_) | Err(_) => timing::pass(timing::TICK).await,
                }
            }
        };
        timing::soon("the list has no gaps", complete).await
    }

    async fn interrupted_keys(&self, process: &Process, pattern: &str) -> Vec<String> {
        let entries = self.interrupted(process, pattern).await;
        entries.into_iter().map(|entry| entry.key).collect()
    }

    async fn is_listed(&self, process: &Process) -> bool {
        let keys = self.interrupted_keys(process, "*").await;
        assert!(keys.is_empty() || keys == [&*self.key], "{keys:?}");
        !keys.is_empty()
    }
}

async fn interrupt(process: &Process, ticket: &AcquireRequest) {
    process.holds(ticket).await;
    end(process, ticket, AttemptEnd::Interrupted).await;
}

async fn forget(process: &Process, ticket: &AcquireRequest) {
    process.backend.result(&ticket.record, true).await.unwrap();
}

pub async fn a_marked_key_is_listed_once_with_the_ttl_of_its_last_mark(scene: Scene) {
    let process = scene.process();
    let hour = Duration::from_secs(3_600);
    for ttl in [hour, hour * 24, hour * 2] {
        let ticket = changed(&attempt(&process), |request| request.mark = Some(ttl));
        interrupt(&process, &ticket).await;
    }
    for _ in 0..2 {
        let entries = scene.interrupted(&process, "*").await;
        let [entry] = &entries[..] else {
            panic!("{entries:?}")
        };
        assert_eq!(entry.key, scene.key);
        assert!(entry.remaining > hour * 23 && entry.remaining <= hour * 24);
    }
    forget(&process, &attempt(&process)).await;
    assert!(!scene.is_listed(&process).await);
    scene.end(0).await;
}

pub async fn a_key_is_not_listed_while_an_attempt_runs(scene: Scene) {
    let process = scene.process();
    let first = attempt(&process);
    process.holds(&first).await;
    assert!(!scene.is_listed(&process).await, "the first attempt runs");
    end(&process, &first, AttemptEnd::Interrupted).await;
    assert!(scene.is_listed(&process).await);

    let retry = attempt(&process);
    process.holds(&retry).await;
    assert!(!scene.is_listed(&process).await, "a retry runs");
    end(&process, &retry, AttemptEnd::Failed).await;
    assert!(scene.is_listed(&process).await, "the retry has failed");

    let last = attempt(&process);
    process.holds(&last).await;
    end(&process, &last, AttemptEnd::Succeeded).await;
    assert!(!scene.is_listed(&process).await);
    scene.end(0).await;
}

pub async fn a_holder_without_a_running_attempt_does_not_hide_a_mark(scene: Scene) {
    let process = scene.process();
    let kept = attempt(&process);
    process.holds(&kept).await;
    let release = process.release_with(&kept, |release| {
        release.attempt = Some(AttemptEnd::Interrupted);
        release.keep = Some(LONG);
    });
    _ = release.await;
    assert!(scene.is_listed(&process).await, "during `min_hold`");
    _ = process.release(&kept).await;

    let plain = process.ticket();
    process.holds(&plain).await;
    assert!(scene.is_listed(&process).await, "a call without `once`");
    _ = process.release(&plain).await;
    forget(&process, &kept).await;
    scene.end(0).await;
}

pub async fn a_dead_holders_key_is_listed_when_its_lease_has_expired(scene: Scene) {
    let process = scene.process();
    let dead = expired(&scene, &process).await;
    assert!(scene.is_listed(&process).await);
    _ = process.withdraw(&dead).await;
    scene.end(0).await;
}

pub async fn a_key_with_a_result_is_not_listed(scene: Scene) {
    let process = scene.process();
    let late = expired(&scene, &process).await;
    let retry = attempt(&process);
    process.holds(&retry).await;
    _ = succeed(&process, &late, b"pay \n1").await;
    end(&process, &retry, AttemptEnd::Interrupted).await;
    assert!(scene.read_stored_mark().await.is_some() && scene.result().await.is_some());
    assert!(!scene.is_listed(&process).await);
    forget(&process, &late).await;
    scene.end(0).await;
}

pub async fn an_expired_mark_is_not_listed(scene: Scene) {
    let process = scene.process();
    let ticket = changed(&attempt(&process), |request| request.mark = Some(BRIEF));
    interrupt(&process, &ticket).await;
    timing::until("the mark expires", async || scene.mark().await.is_none()).await;
    assert!(!scene.is_listed(&process).await);
    forget(&process, &ticket).await;
    scene.end(0).await;
}

pub async fn only_the_matching_keys_of_one_environment_are_listed_in_order(scene: Scene) {
    let process = scene.process();
    let shortened = format!("long%~{}", "0f".repeat(32));
    let keys = [
        "a", "a%3Ab", "a*c", "a[b]", "a\\b", "a_b", "aéb", &shortened, "x:m",
    ];
    let own = keys.iter().rev().map(|key| scene.prefix() + key);
    let other = format!("lib_lock:{APP}:{}-other:a", scene.environment);
    let mut tickets = Vec::new();
    for record in own.chain([other]) {
        let ticket = changed(&attempt(&process), |request| request.record = record.into());
        interrupt(&process, &ticket).await;
        tickets.push(ticket);
    }
    for (pattern, expected) in [
        ("*", &keys[..]),
        ("a", &["a"]),
        ("a%*", &["a%3Ab"]),
        ("a[b]", &["a[b]"]),
        ("a\\b", &["a\\b"]),
        ("a_b", &["a_b"]),
        ("a?b", &["a\\b", "a_b", "aéb"]),
        ("*:m", &["x:m"]),
        (&shortened, &[&*shortened]),
        ("b*", &[]),
    ] {
        let listed = scene.interrupted_keys(&process, pattern).await;
        assert_eq!(listed, expected, "{pattern}");
    }
    for ticket in &tickets {
        forget(&process, ticket).await;
    }
    scene.end(0).await;
}

pub async fn an_entry_has_the_start_of_the_newest_attempt_that_was_interrupted(scene: Scene) {
    let process = scene.process();
    let start = async || scene.interrupted(&process, "*").await.remove(0).started;
    let attempts = [
        (1, AttemptEnd::Interrupted, 1),
        // A refused call ends like this.
        (2, AttemptEnd::Failed, 1),
        (3, AttemptEnd::Interrupted, 3),
    ];
    for (started, how, listed) in attempts {
        let ticket = labelled(&process, None, started);
        process.holds(&ticket).await;
        end(&process, &ticket, how).await;
        assert_eq!(start().await, Some(second(listed)));
    }
    let dies = changed(&labelled(&process, None, 4), |it| it.lease = BRIEF);
    process.holds(&dies).await;
    scene.until_expired().await;
    assert_eq!(start().await, Some(second(4)));

    let succeeds = attempt(&process);
    process.holds(&succeeds).await;
    end(&process, &succeeds, AttemptEnd::Succeeded).await;
    scene.end(0).await;
}
