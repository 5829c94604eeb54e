//! A function with nearly every argument, each placed as the page's table says. `rows.rs` has
//! those for transactions.

use std::cell::Cell;
use std::time::Duration;

use axum::response::IntoResponse;
use lockruntime::testing::TestLocks;
use lockruntime::{LockError, distributed_lock};
use tokio::time::sleep;

use crate::changes::Version::{self, Middle, New, Old};
use crate::changes::{MINUTE, NEIGHBORS, SECOND};

#[derive(Clone, Copy)]
struct Order {
    id: &'static str,
    account: u64,
    cents: u64,
    dry_run: bool,
    takes: Duration,
}

const ORDER: Order = Order {
    id: "a1",
    account: 1,
    cents: 990,
    dry_run: false,
    takes: SECOND,
};

/// The number of charges so far, or the error's variant.
type Outcome = Result<u64, String>;

fn name_error(error: LockError) -> Outcome {
    Err(tests::calls::variant(&error))
}

#[derive(Default)]
struct Service {
    locks: TestLocks,
    charges: Cell<u64>,
}

impl Service {
    async fn call(&self, version: Version, order: Order) -> Outcome {
        match version {
            Old => self.pay_with_one_key("boleto", order).await,
            Middle => self.pay(order).await,
            New => self.pay_with_one_key("slip", order).await,
        }
    }

    #[distributed_lock(
        key = "<prefix>:<order.id>", result_name = "Service::pay", mode = "reject",
        max_hold = "5s", watchdog = false,
        once = "7d", on_interrupted = "refuse", fingerprint = order.cents, when = !order.dry_run,
        manager = self.locks.manager(), or_else = name_error,
        allow(effect_in_helper, expiring_mark)
    )]
    #[distributed_lock(
        key = "account:<order.account>", wait = "8s",
        manager = self.locks.manager(), or_else = name_error
    )]
    async fn pay_with_one_key(&self, prefix: &str, order: Order) -> Outcome {
        self.charge(order).await
    }

    #[distributed_lock(
        key = "boleto:<order.id>", mode = "reject",
        once = "7d", on_interrupted = "refuse", fingerprint = order.cents, when = !order.dry_run,
        lease = "10s", min_hold = "500ms", release = "background", endless = false,
        reentrant = false, access = "write", on_lost = "cancel", crate = lockruntime,
        manager = self.locks.manager(), or_else = name_error,
        allow(expiring_mark)
    )]
    #[distributed_lock(
        key = "account:<order.account>", wait = "8s",
        manager = self.locks.manager(), or_else = name_error
    )]
    async fn pay(&self, order: Order) -> Outcome {
        lockruntime::start_effect();
        self.pay_slip(order).await
    }

    #[distributed_lock(
        key = "slip:<id>", with(id = order.id.to_lowercase()), result_name = "Service::pay",
        wait = "8s", max_hold = "5s", watchdog = false,
        once = "7d", on_interrupted = "refuse", fingerprint = order.cents, when = !order.dry_run,
        lease = "10s", min_hold = "500ms", release = "background", endless = false,
        reentrant = false, access = "write", on_lost = "cancel", crate = lockruntime,
        manager = self.locks.manager(), or_else = name_error,
        allow(effect_in_helper, expiring_mark)
    )]
    async fn pay_slip(&self, order: Order) -> Outcome {
        self.charge(order).await
    }

    async fn charge(&self, order: Order) -> Outcome {
        if !order.dry_run {
            lockruntime::start_effect();
            self.charges.update(|count| count + 1);
        }
        sleep(order.takes).await;
        Ok(self.charges.get())
    }
}

/// Sends two orders to each pair of neighbors, and checks the second one's outcome.
async fn assert_retry(first_order: Order, retry_order: Order, expected: Outcome) {
    for case @ (first, retry) in NEIGHBORS {
        let service = Service::default();
        drop(service.call(first, first_order).await);
        sleep(SECOND).await;
        assert_eq!(service.call(retry, retry_order).await, expected, "{case:?}");
        assert_eq!(service.charges.get(), 1, "{case:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_dry_run_is_stored_under_neither_key() {
    assert_retry(
        Order {
            dry_run: true,
            ..ORDER
        },
        ORDER,
        Ok(1),
    )
    .await;
}

#[tokio::test(start_paused = true)]
async fn both_keys_compare_the_fingerprint() {
    assert_retry(ORDER, ORDER, Ok(1)).await;
    assert_retry(
        ORDER,
        Order { cents: 5, ..ORDER },
        Err("OtherRequest".into()),
    )
    .await;
}

#[tokio::test(start_paused = true)]
async fn the_inner_max_hold_marks_both_keys() {
    assert_retry(
        Order {
            takes: MINUTE,
            ..ORDER
        },
        ORDER,
        Err("Interrupted".into()),
    )
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_normalized_key_with_a_new_prefix_accepts_both_spellings() {
    let service = Service::default();
    for id in ["A1", "a1"] {
        assert_eq!(service.call(Middle, Order { id, ..ORDER }).await, Ok(1));
    }
}

#[tokio::test(start_paused = true)]
async fn a_lower_attribute_that_stays_keeps_the_order_of_locks() {
    for (first, second) in NEIGHBORS {
        let service = Service::default();
        // With latency, both calls have asked for their first lock before one asks for its second.
        service.locks.slow_down(SECOND / 10);
        let outcomes = tokio::join!(service.call(first, ORDER), service.call(second, ORDER));
        assert_eq!(outcomes, (Ok(1), Ok(1)));
    }
}

#[tokio::test(start_paused = true)]
async fn the_outer_function_rejects_a_duplicate_and_the_inner_one_waits_for_its_result() {
    for (first, expected) in [(Old, Err("Busy".into())), (New, Ok(1))] {
        let service = Service::default();
        let outcomes = tokio::join!(service.call(first, ORDER), async {
            sleep(SECOND / 2).await;
            service
                .call(
                    Middle,
                    Order {
                        account: 2,
                        ..ORDER
                    },
                )
                .await
        });
        assert_eq!(outcomes, (Ok(1), expected));
    }
}

#[tokio::test(start_paused = true)]
async fn an_outer_handler_stores_neither_an_inner_422_nor_a_503() {
    #[distributed_lock(key = "old", once = "7d", on_interrupted = "run", fingerprint = cents, max_waiters = 1)]
    async fn outer(cents: u64) -> impl IntoResponse {
        inner(cents).await
    }
    #[distributed_lock(key = "new", once = "7d", on_interrupted = "run", fingerprint = cents, wait = "8s")]
    async fn inner(cents: u64) -> impl IntoResponse {
        cents.to_string()
    }
    let process = TestLocks::new();
    let locks = process.manager();
    let call = async |cents| locks.scope(outer(cents)).await.into_response().status();
    let guard = locks.lock("new").acquire().await.unwrap();
    assert_eq!(call(990).await, 503);
    guard.release().await.unwrap();
    locks.scope(inner(990)).await;
    assert_eq!(call(5).await, 422);
    assert_eq!(call(990).await, 200);
}

#[test]
fn the_page_places_every_argument_of_the_attribute() {
    let page = include_str!("../../../../examples/recipes/new_key_with_once.md");
    let (_, section) = page.split_once("## Where each argument goes").unwrap();
    let source = include_str!("../../../../lockmacro/src/parse/argument.rs");
    let (_, list) = source.split_once("\narguments! {\n").unwrap();
    for line in list.lines().take_while(|line| *line != "}") {
        let name = line.split('"').nth(1).unwrap();
        assert!(section.contains(&format!("`{name}`")), "{name}");
    }
}
