//! The replay test of the repair, from the page "Testing".

use lockruntime::testing::Replay;

use super::bank::Bank;
use super::code::{Receipt, pay};
use super::{EUR, USD, user};

#[tokio::test]
async fn the_repair_passes_its_replay_test_with_the_old_results() {
    let bank = Bank::default();
    let (owner, stranger) = (user(1), user(2));
    let (dollars, euros) = (USD, EUR);
    let receipt = Receipt {
        number: 1,
        amount: dollars,
        email: Some(owner.email.clone()),
        coupon: None,
    };
    // Begin testing.md
    let locks = lockruntime::LockManager::memory();
    // On the page: let replay = Replay::new("tests/replays/pay.txt").returning(receipt);
    let replay = Replay::new("pages/replays/repaired.txt").returning(receipt);
    let replay = replay.allow_empty("/coupon");
    let request = async |user, amount| pay(&locks, &bank, user, 42, amount, None).await;
    replay.check(async || request(&owner, dollars).await).await;
    replay
        .refuses(async || request(&stranger, dollars).await)
        .await;
    replay.refuses(async || request(&owner, euros).await).await;
    // End testing.md
    assert!(bank.bookings().is_empty());
}
