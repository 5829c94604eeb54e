//! Neither a caller's distance nor one wrong clock keeps it from a quorum's lock.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use lockruntime::LockManager;
use tests::masters::Masters;
use tests::server::{Raw, Settings};
use tests::wire::Verb;
use tests::{timing, wire};

/// Before each vote of the far caller, a near one has just used the key: `next` makes its token
/// from the master's clock and its counter. Returns the lead of the far caller's token.
async fn overtake_each_vote(first: Duration, next: fn(u64, u64) -> u64) -> Duration {
    const KEY: &str = "boleto:far";
    let masters = Masters::start(3);
    for proxy in masters.proxies.iter() {
        proxy.delay(Duration::from_millis(50));
    }
    let far = masters.fragile_manager();
    masters.connect(&far).await;
    masters.manager().lock(KEY).run(async || {}).await.unwrap();
    let raws: Arc<Vec<Raw>> = Arc::new(masters.servers.iter().map(|it| it.raw()).collect());
    let read_clock = |raw: &Raw| u64::try_from(raw.time().as_micros()).unwrap();
    let mut counters = raws.iter().flat_map(|raw| raw.keys(&format!("*{KEY}*:n")));
    let name = counters.next().unwrap();
    let start = read_clock(&raws[0]) + u64::try_from(first.as_micros()).unwrap();
    let greatest = Arc::new(Mutex::new(start));
    for (master, proxy) in masters.proxies.iter().enumerate() {
        let (raws, name, greatest) = (Arc::clone(&raws), name.clone(), Arc::clone(&greatest));
        proxy.swallow_requests(move |request| {
            if Verb::of(request) == Some(Verb::Acquire) && request.has(&wire::record(KEY)) {
                let raw = &raws[master];
                let mut greatest = greatest.lock().unwrap();
                *greatest = next(read_clock(raw), *greatest);
                raw.run::<()>(&["SET", &name, &greatest.to_string()]);
            }
            false
        });
    }
    let guard = far.lock(KEY).wait(timing::timeout()).acquire().await;
    let token = guard.unwrap().fencing_token().get();
    assert!(token > start);
    Duration::from_micros(token.saturating_sub(read_clock(&raws[0])))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_far_caller_leads_its_token_by_at_most_a_second() {
    let near_token = |clock: u64, counter: u64| (clock - 20_000).max(counter + 1);
    let lead = overtake_each_vote(Duration::ZERO, near_token).await;
    assert!(lead <= Duration::from_secs(1), "{lead:?}");
}

/// A process that once only reached a master with a wrong clock can leave such a counter.
#[tokio::test(flavor = "multi_thread")]
async fn a_far_caller_catches_up_with_a_counter_that_is_ahead_of_the_clocks() {
    overtake_each_vote(Duration::from_secs(600), |_, counter| counter + 3).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn of_two_clocks_the_wrong_one_chooses_no_token_and_no_place() {
    const KEY: &str = "boleto:two-clocks";
    let masters = Masters::with((0..3).map(|_| Settings::default().own_clock()));
    let holder = masters.manager();
    masters.connect(&holder).await;
    masters.servers[0].set_clock_ahead(Duration::from_secs(30));
    masters.proxies[2].refuse();
    let new: LockManager = masters.fragile_manager();
    let raw = masters.servers[1].raw();
    let is_right =
        |micros: u64| Duration::from_micros(micros) < raw.time() + Duration::from_secs(2);

    let guard = new.lock("boleto:two-clocks:free").acquire().await.unwrap();
    assert!(is_right(guard.fencing_token().get()));
    let _held = holder.lock(KEY).acquire().await.unwrap();
    let is_queued = || raw.has(&wire::queue(KEY));
    tokio::select! {
        ended = new.lock(KEY).acquire() => panic!("{ended:?}"),
        _ = timing::until("it waits", timing::timeout(), is_queued) => {
            let first: Vec<(String, u64)> =
                raw.run(&["ZRANGE", &wire::queue(KEY), "0", "0", "WITHSCORES"]);
            assert!(first.iter().all(|(_, arrival)| is_right(*arrival)), "{first:?}");
        }
    }
}
