//! The job, the consumer and the leaders of the guide, as several processes. Each fault hits the
//! middle of the first piece of work, and [`assert_promises`] then checks what the page promises.

use std::time::{Duration, UNIX_EPOCH};

use tests::lookups::Lookups;
use tests::timing;

use crate::fleet::{Fleet, Instance, wait_until};

/// The job's period in a page's seconds, as in `pages/guide/services/background.rs`.
const PERIOD: u32 = 50;

fn fleet(recipe: &'static str, host: &'static str) -> Fleet {
    let mut fleet = Fleet::new(host, timing::lease() / 10);
    fleet.recipe = recipe;
    fleet
}

/// Returns the instance that is paused in its work, and two that compete for the same work.
async fn start_work(fleet: &Fleet) -> (Instance, [Instance; 2]) {
    fleet.set("pause");
    fleet.set("queue/a.original");
    // Otherwise the work's timeouts would already run while the other processes are starting.
    fleet.set("gate");
    let (first, second, third) = tokio::join!(fleet.start(), fleet.start(), fleet.start());
    fleet.clear("gate");
    fleet.wait_for(1, "start").await;
    fleet.set("queue/a.duplicate");
    if fleet.recipe == "consumer" {
        fleet.wait_for(2, "deliver").await;
    }
    let mut instances = [first, second, third];
    instances.sort_by_key(|instance| fleet.count_of(instance, "start"));
    let [others @ .., working] = instances;
    (working, others)
}

async fn duplicates_do_not_repeat_the_work(fleet: Fleet) {
    let (working, _others) = start_work(&fleet).await;
    fleet.clear("pause");
    assert_promises(&fleet).await;
    assert!(fleet.count_of(&working, "effect") > 0);
}

async fn a_deploy_lets_the_work_finish(fleet: Fleet) {
    let (mut working, _others) = start_work(&fleet).await;
    fleet.signal(&mut working).await;
    fleet.wait_for(1, "shutdown").await;
    fleet.clear("pause");
    working.wait_for_clean_exit().await;
    assert_eq!(fleet.count_of(&working, "start"), 1);
    assert_eq!(fleet.count_of(&working, "effect"), 1);
    assert_eq!(
        fleet.count_of(&working, "acknowledge"),
        fleet.count_of(&working, "deliver")
    );
    assert_promises(&fleet).await;
}

async fn a_deploy_of_the_waiting_instances_starts_nothing(fleet: Fleet) {
    let (_working, mut others) = start_work(&fleet).await;
    for instance in &mut others {
        instance.process.terminate();
    }
    for instance in &mut others {
        instance.wait_for_clean_exit().await;
        assert_eq!(fleet.count_of(instance, "start"), 0);
    }
    fleet.clear("pause");
    assert_promises(&fleet).await;
}

async fn another_instance_takes_over_after_a_kill(fleet: Fleet) {
    let (mut working, _others) = start_work(&fleet).await;
    working.process.kill();
    fleet.clear("pause");
    assert_promises(&fleet).await;
}

async fn the_work_goes_on_after_as_many_panics_as_instances(fleet: Fleet) {
    let _instances = start_work(&fleet).await;
    // Without this flag, an attempt between two panics could succeed and end the work.
    fleet.set("fail");
    fleet.clear("pause");
    for _ in 0..3 {
        fleet.set("panic");
        wait_until("it panics", || !fleet.path("panic").exists()).await;
    }
    fleet.clear("fail");
    assert_promises(&fleet).await;
}

async fn work_that_hangs_is_cancelled_and_logged(fleet: Fleet) {
    fleet.set("short_limits");
    let _instances = start_work(&fleet).await;
    fleet.set("hang");
    fleet.clear("pause");
    assert_promises(&fleet).await;
    assert!(fleet.read("log").contains(" failed"));
}

async fn an_outage_only_delays_the_work(fleet: Fleet) {
    let _instances = start_work(&fleet).await;
    fleet.proxy.refuse();
    // This outlasts the lease, so the running work is cancelled.
    timing::pass(fleet.second * 12).await;
    fleet.proxy.heal();
    fleet.clear("pause");
    assert_promises(&fleet).await;
    assert_eq!(fleet.count("reject"), 0);
}

async fn assert_promises(fleet: &Fleet) {
    match fleet.recipe {
        "job" => {
            fleet.wait_for(1, "effect 1").await;
            assert_eq!(effects(fleet), ["0", "1"]);
        }
        "consumer" => {
            fleet.wait_for(2, "acknowledge a").await;
            fleet.set("queue/b.original");
            fleet.wait_for(1, "acknowledge b").await;
            assert_eq!(effects(fleet), ["a", "b"]);
            let journal = fleet.read("journal");
            assert!(journal.find("effect a") < journal.find("acknowledge a"));
        }
        _ => {
            fleet.wait_for(fleet.count("effect") + 3, "effect").await;
            assert!(effects(fleet).is_sorted(), "a former leader has worked");
        }
    }
    assert_eq!(fleet.count("overlap"), 0);
}

fn effects(fleet: &Fleet) -> Vec<String> {
    fleet
        .events("effect")
        .into_iter()
        .map(|(_, name)| name)
        .collect()
}

macro_rules! recipes {
    ($($recipe:ident)*) => {$(
        mod $recipe {
            recipes! { @$recipe
                duplicates_do_not_repeat_the_work
                a_deploy_lets_the_work_finish
                a_deploy_of_the_waiting_instances_starts_nothing
                another_instance_takes_over_after_a_kill
                the_work_goes_on_after_as_many_panics_as_instances
                work_that_hangs_is_cancelled_and_logged
                an_outage_only_delays_the_work
            }

            #[tokio::test]
            async fn a_deploy_lets_the_work_finish_beside_an_idle_server() {
                let fleets = ["axum", "actix"].map(|host| super::fleet(stringify!($recipe), host));
                let [axum, actix] = fleets.map(super::a_deploy_lets_the_work_finish);
                tokio::join!(axum, actix);
            }
        }
    )*};
    (@$recipe:ident $($case:ident)*) => {
        $(
            #[tokio::test]
            async fn $case() {
                super::$case(super::fleet(stringify!($recipe), "worker")).await;
            }
        )*

        mod on_postgres {$(
            #[tokio::test]
            #[ignore = "belongs to the long run"]
            async fn $case() {
                let mut fleet = crate::recipes::fleet(stringify!($recipe), "worker");
                fleet.keep_locks_in_postgres();
                crate::recipes::$case(fleet).await;
            }
        )*}
    };
}

recipes!(job consumer leader term);

/// Waits until the job's clock shows this many of a page's seconds.
async fn wait_for_clock(fleet: &Fleet, seconds: u32) {
    let due = fleet.epoch + fleet.second * seconds;
    timing::pass(due.saturating_sub(UNIX_EPOCH.elapsed().unwrap())).await;
}

#[tokio::test]
async fn a_new_job_runs_in_the_middle_of_a_period_and_makes_up_no_earlier_one() {
    let mut fleet = fleet("job", "worker");
    fleet.epoch -= fleet.second * (3 * PERIOD + PERIOD / 2);
    let _instance = fleet.start().await;
    fleet.wait_for(2, "effect").await;
    assert_eq!(effects(&fleet), ["3", "4"]);
}

#[tokio::test]
async fn a_finished_period_stays_finished_if_the_backend_loses_its_data() {
    let fleet = fleet("job", "worker");
    let _instance = fleet.start().await;
    // A result that is still on its way would be stored after the loss.
    let locks = fleet.manager();
    let period = fleet.epoch.as_millis() / (fleet.second * PERIOD).as_millis();
    let key = format!("job:report:{period}");
    let is_stored = async || locks.result_ttl(&key).await.unwrap().is_some();
    timing::until_async("the result is stored", is_stored).await;
    fleet.redis.raw().run::<()>(&["FLUSHALL"]);
    fleet.wait_for(1, "effect 1").await;
    assert_eq!(fleet.count("effect 0"), 1);
}

#[tokio::test]
#[ignore = "belongs to the long run"]
async fn a_job_that_keeps_failing_is_retried_until_its_period_ends() {
    let fleet = fleet("job", "worker");
    fleet.set("fail");
    let _instance = fleet.start().await;
    fleet.wait_for(1, "start 1").await;
    fleet.clear("fail");
    fleet.wait_for(1, "effect").await;
    assert!((2..=10).contains(&fleet.count("start 0")));
    assert_eq!(effects(&fleet), ["1"]);
}

#[tokio::test]
#[ignore = "belongs to the long run"]
async fn clocks_that_differ_by_most_of_a_period_repeat_no_run() {
    let mut fleet = fleet("job", "worker");
    // The test moves a clock by lowering the job's offset, which must not fall below zero.
    let period = (fleet.second * PERIOD).as_millis();
    let wait = (2 * period - 1 - fleet.epoch.as_millis() % period) % period;
    fleet.epoch += Duration::from_millis(wait.try_into().unwrap());
    wait_for_clock(&fleet, 0).await;
    let _slow = fleet.start().await;
    fleet.wait_for(1, "effect 0").await;
    fleet.epoch -= fleet.second * (PERIOD * 9 / 10);
    let fast = fleet.start().await;
    wait_for_clock(&fleet, 3 * PERIOD).await;
    fleet.wait_for(1, "effect 3").await;
    assert_eq!(effects(&fleet), ["0", "1", "2", "3"]);
    assert_eq!(fleet.count_of(&fast, "effect"), 3);
}

#[tokio::test]
#[ignore = "belongs to the long run"]
async fn deploys_that_come_faster_than_the_period_lose_no_run() {
    let fleet = fleet("job", "worker");
    for deploy in 1..=10 {
        let mut instance = fleet.start().await;
        wait_for_clock(&fleet, deploy * PERIOD * 8 / 10 - 5).await;
        instance.process.terminate();
        instance.wait_for_clean_exit().await;
    }
    assert_eq!(effects(&fleet), ["0", "1", "2", "3", "4", "5", "6", "7"]);
}
