//! Follows the steps for two masters in `recovery.md` in their order, with clients that retry at once.

use tests::RedisServer;
use tests::wire::{APP, ENVIRONMENT};

use super::recovery::{
    self, Bank, COPY, FINISHED, HUNG, Harm, Incident, LAST, RECORD, RESOLVE, START, STOP, pay,
    postpone,
};
use super::{Site, builder};

const PAGE: &str = include_str!("../../../lockruntime/src/docs/recovery.md");

fn read_steps() -> Vec<&'static str> {
    recovery::read_steps(recovery::TWO_MASTERS)
}

/// Returns the pattern that follows these words on the page, with the tests' `app` and `env`.
fn read_pattern(words: &str) -> String {
    let (_, rest) = PAGE.split_once(words).unwrap();
    let pattern = rest.split('"').nth(1).unwrap();
    pattern.replace("$APP", APP).replace("$ENV", ENVIRONMENT)
}

fn list_channels(server: &RedisServer) -> Vec<String> {
    let pattern = read_pattern("PUBSUB CHANNELS");
    server.raw().run(&["PUBSUB", "CHANNELS", &pattern])
}

fn list_keys(server: &RedisServer) -> Vec<String> {
    server.raw().keys(&read_pattern("--scan --pattern"))
}

async fn recover(steps: Vec<&str>) -> Vec<Harm> {
    let mut incident = Incident::with_two_masters().await;
    for step in steps {
        let dropped = incident.source.as_ref().unwrap();
        match step {
            "Pause deploys and scaling" | "Choose the server that you keep" => {}
            "Inspect both servers" => {
                assert_eq!(list_channels(&incident.kept).len(), 1);
                assert!(!list_channels(dropped).is_empty());
            }
            "If nobody has used `NEW`, correct the name" => {
                assert!(!list_keys(dropped).is_empty());
            }
            "Remove the second master" => incident.site.replicate(dropped, 2),
            _ => incident.follow(step).await,
        }
    }
    incident.finish().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_pages_order_pays_nothing_twice() {
    assert_eq!(recover(read_steps()).await, []);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn copying_before_the_stop_fails_the_check_and_misses_the_last_payment() {
    let harms = recover(postpone(read_steps(), STOP, COPY)).await;
    assert_eq!(harms, [Harm::CheckFailed, Harm::PaidTwice(LAST)]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn recording_before_copying_hides_the_real_receipt() {
    let harms = recover(postpone(read_steps(), COPY, RECORD)).await;
    assert_eq!(harms, [Harm::LostReceipt(FINISHED)]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn starting_before_resolving_a_copied_mark_repeats_a_payment_without_refuse() {
    let harms = recover(postpone(read_steps(), RESOLVE, START)).await;
    assert_eq!(harms, [Harm::PaidTwice(HUNG)]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_inspection_ignores_another_service_and_finds_a_manager_without_a_channel() {
    let site = Site::new();
    let server = site.start(2);
    let url = format!("redis://{}?app=shipping&env={ENVIRONMENT}", site.address());
    let stranger = builder(&url).build().unwrap();
    pay(&stranger, &Bank::default(), FINISHED).await.unwrap();
    assert_eq!(list_channels(&server), [""; 0]);
    assert_eq!(list_keys(&server), [""; 0]);

    let url = format!("{}&subscribe=no", site.url("redis"));
    let ours = builder(&url).build().unwrap();
    ours.lock("plain").run(async || {}).await.unwrap();
    assert_eq!(list_channels(&server), [""; 0]);
    assert_eq!(list_keys(&server).len(), 1);
}
