//! Rolling restarts of two instances under steady traffic.

use std::cell::{Cell, RefCell};
use std::collections::HashSet;

use examples::Call;
use futures_util::future::join_all;
use tests::timing;

use crate::fleet::{Fleet, status};

const ACCOUNTS: usize = 4;

#[tokio::test]
#[ignore = "belongs to the long run"]
async fn twenty_restarts_fail_no_request_that_entered_before_a_signal() {
    for host in ["axum", "actix"] {
        let fleet = Fleet::new(host, timing::millis(1_000));
        let mut instances = [fleet.start().await, fleet.start().await];
        let addresses = instances
            .each_ref()
            .map(|instance| Cell::new(instance.address));
        let served = RefCell::new(HashSet::new());
        let is_over = Cell::new(false);
        let client = async |client: usize| {
            for number in (client..).step_by(8).take_while(|_| !is_over.get()) {
                let [from, to] = [(); 2].map(|()| rand::random_range(0..ACCOUNTS));
                let body = format!("transfer {from} {to} 5 {number}");
                if let Ok(call) = Call::post(addresses[client % 2].get(), "/", &body).await
                    && status(call).await == Some(200)
                {
                    served.borrow_mut().insert(body);
                }
                timing::pass(timing::tick()).await;
            }
        };
        let restarts = async {
            for turn in [0, 1].repeat(10) {
                fleet.wait_for(fleet.count("enter") + 50, "enter").await;
                instances[turn].process.terminate();
                instances[turn].wait_for_clean_exit().await;
                instances[turn] = fleet.start().await;
                addresses[turn].set(instances[turn].address);
            }
            is_over.set(true);
        };
        tokio::join!(join_all((0..8).map(client)), restarts);

        let served = served.into_inner();
        for (_, body) in fleet.events("enter") {
            assert!(served.contains(&body), "{host}: {body}");
        }
        fleet.assert_no_transfer_was_cut_off();
        assert_eq!(fleet.count("end credit"), served.len());
        let balance = |account| {
            fleet
                .read(&format!("balance-{account}"))
                .parse::<i64>()
                .unwrap()
        };
        assert_eq!((0..ACCOUNTS).map(balance).sum::<i64>(), 0);
        eprintln!("{host}: {} transfers", served.len());
    }
}
