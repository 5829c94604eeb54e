//! `run_term` and `campaign` as three processes, on Redis and on PostgreSQL. Their program is
//! `pages/guide/services/elections.rs`, and their lease is ten of its seconds.

use std::collections::BTreeMap;
use std::time::Duration;

use tests::fault::Flow;
use tests::timing;

use crate::fleet::{Fleet, Instance, wait_until};

/// What the samples of one fencing token prove.
struct Term {
    process: u32,
    started_by: u64,
    lasted_until: u64,
}

/// In the order of their fencing tokens.
fn read_terms(fleet: &Fleet) -> Vec<Term> {
    let mut terms = BTreeMap::new();
    for (process, sample) in fleet.events("leads") {
        let numbers: Vec<u64> = sample.split(' ').map(|it| it.parse().unwrap()).collect();
        let [token, before, after] = numbers.try_into().unwrap();
        let term = terms.entry(token).or_insert(Term {
            process,
            started_by: after,
            lasted_until: before,
        });
        assert_eq!(term.process, process, "two processes have one token");
        term.lasted_until = before;
    }
    terms.into_values().collect()
}

fn assert_terms_follow_each_other(fleet: &Fleet, count: usize) {
    let terms = read_terms(fleet);
    assert_eq!(terms.len(), count);
    let is_in_order = |one: &Term, next: &Term| one.lasted_until <= next.started_by;
    assert!(terms.is_sorted_by(is_in_order), "two terms overlap");
}

async fn start_three(fleet: &Fleet) -> Vec<Instance> {
    let instances = <[_; 3]>::from(tokio::join!(fleet.start(), fleet.start(), fleet.start()));
    wait_for_followers(fleet, 2).await;
    instances.into()
}

async fn wait_for_followers(fleet: &Fleet, count: usize) {
    let locks = fleet.manager();
    let are_queued = async || {
        let snapshot = locks.snapshot("leader:watched").await;
        snapshot.is_ok_and(|snapshot| snapshot.waiting.len() == count)
    };
    timing::until_async("the followers are queued", are_queued).await;
}

/// Waits for the term with this number, from 1, and takes its instance out of the list.
async fn take_leader(fleet: &Fleet, number: usize, instances: &mut Vec<Instance>) -> Instance {
    wait_until("a term starts", || read_terms(fleet).len() >= number).await;
    let process = read_terms(fleet).swap_remove(number - 1).process;
    let place = instances.iter().position(|it| it.process.id() == process);
    instances.remove(place.unwrap())
}

async fn deploys_cancel_no_term(fleet: Fleet) {
    let mut instances = start_three(&fleet).await;
    for number in 1..=3 {
        let mut leader = take_leader(&fleet, number, &mut instances).await;
        leader.process.terminate();
        leader.wait_for_clean_exit().await;
        let last_words =
            fleet.count_of(&leader, "finished") + fleet.count_of(&leader, "changed false");
        assert_eq!(last_words, 1);
        instances.push(fleet.start().await);
    }
    let _leader = take_leader(&fleet, 4, &mut instances).await;
    assert_terms_follow_each_other(&fleet, 4);
    assert!(!fleet.read("log").contains("leader failed"));
}

async fn a_killed_leader_is_replaced(fleet: Fleet) {
    let mut instances = start_three(&fleet).await;
    take_leader(&fleet, 1, &mut instances).await.process.kill();
    let _next = take_leader(&fleet, 2, &mut instances).await;
    assert_terms_follow_each_other(&fleet, 2);
}

async fn a_leader_that_wakes_after_its_lease_only_follows(fleet: Fleet) {
    let mut instances = start_three(&fleet).await;
    let mut paused = take_leader(&fleet, 1, &mut instances).await;
    paused.process.stop();
    let _next = take_leader(&fleet, 2, &mut instances).await;
    paused.process.resume();
    wait_until("it notices", || fleet.read("log").contains("leader failed")).await;
    wait_for_followers(&fleet, 2).await;
    if fleet.recipe == "watched_flag" {
        fleet.wait_for_event_of(&paused, "resumed false").await;
        fleet.wait_for_event_of(&paused, "changed false").await;
    }
    assert_eq!(fleet.count("polled after the pause"), 0);
    assert_terms_follow_each_other(&fleet, 2);
}

async fn a_stall_of_3_s_changes_no_leader(mut fleet: Fleet) {
    const SECOND: Duration = Duration::from_secs(1);
    fleet.second = SECOND;
    let mut instances = start_three(&fleet).await;
    let _leader = take_leader(&fleet, 1, &mut instances).await;
    // A renewal is due every 3.3 s, so one of these stalls holds it. Together they outlast the
    // lease.
    for _ in 0..3 {
        fleet.proxy.flow(Flow::Hold, Flow::Hold);
        timing::pass(SECOND * 3).await;
        fleet.proxy.heal();
        timing::pass(SECOND * 2).await;
    }
    assert_terms_follow_each_other(&fleet, 1);
    assert_eq!(fleet.count("changed false"), 0);
    assert!(!fleet.read("log").contains("leader failed"));
}

macro_rules! elections {
    ($($module:ident: $recipe:literal, $is_on_postgres:literal;)*) => {$(
        mod $module {
            elections! { @$recipe $is_on_postgres
                deploys_cancel_no_term
                a_killed_leader_is_replaced
                a_leader_that_wakes_after_its_lease_only_follows
                a_stall_of_3_s_changes_no_leader
            }
        }
    )*};
    (@$recipe:literal $is_on_postgres:literal $($case:ident)*) => {$(
        #[tokio::test]
        async fn $case() {
            super::$case(super::fleet($recipe, $is_on_postgres)).await;
        }
    )*};
}

fn fleet(recipe: &'static str, is_on_postgres: bool) -> Fleet {
    let mut fleet = Fleet::new("worker", timing::crash_lease() / 10);
    fleet.recipe = recipe;
    if is_on_postgres {
        fleet.keep_locks_in_postgres();
    }
    fleet
}

elections! {
    term_on_redis: "watched_term", false;
    term_on_postgres: "watched_term", true;
    flag_on_redis: "watched_flag", false;
    flag_on_postgres: "watched_flag", true;
}
