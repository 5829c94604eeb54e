//! Late and repeated requests for a lock with several holders.

use lockruntime::Sharing;
use lockruntime::backend::{Released, Renewed};

use super::Scene;
use crate::process::{BRIEF, changed};
use crate::timing::LONG;

pub async fn repeated_requests_take_and_free_one_permit(scene: Scene) {
    let process = scene.process();
    let [first, second, third, fourth] =
        [(); 4].map(|()| process.ticket_with(|request| request.sharing = Sharing::Permits(2)));
    let token = process.holds(&first).await;
    assert_eq!(process.holds(&first).await, token);
    assert!(process.holds(&second).await > token);
    process.waits(&third).await;
    process.waits(&fourth).await;
    assert_ne!(process.release(&first).await, Released::NotHeld);
    assert_eq!(process.release(&first).await, Released::NotHeld);
    assert_eq!(process.withdraw(&first).await, Released::NotHeld);
    assert_eq!(process.renew(&first, token).await, Renewed::Lost);
    process.holds(&third).await;
    assert_eq!(process.waits(&fourth).await.1, 0);
    for ticket in [&fourth, &third, &second] {
        _ = process.withdraw(ticket).await;
    }
    scene.end(0).await;
}

pub async fn a_reader_whose_lease_is_over_stays_out(scene: Scene) {
    let process = scene.process();
    let [stays, ends] =
        [(); 2].map(|()| process.ticket_with(|request| request.sharing = Sharing::Read));
    let token = process.holds(&stays).await;
    let old = process
        .holds(&changed(&ends, |request| request.lease = BRIEF))
        .await;
    let shorter = changed(&stays, |request| request.lease = BRIEF);
    assert_eq!(process.renew(&shorter, token).await, Renewed::Renewed);
    assert_eq!(process.holds(&shorter).await, token);
    scene
        .until("one lease ends", |snapshot| {
            snapshot.other_holders.is_empty()
        })
        .await;
    assert_eq!(process.renew(&ends, old).await, Renewed::Lost);
    assert_eq!(process.renew(&stays, old).await, Renewed::Lost);
    assert_eq!(process.release(&ends).await, Released::NotHeld);
    scene.assert_holder(&stays, token).await;
    assert!(scene.held().await.left > LONG / 2);
    _ = process.release(&stays).await;
    scene.end(0).await;
}
