//! A bank where each charge waits for the test to finish it, and reports when it ended.

use examples::{Bank, Charge};
use tests::timing;
use tokio::sync::{mpsc, oneshot};

/// The charges that handlers began, in the order in which they began.
pub(crate) struct Visits(mpsc::UnboundedReceiver<Visit>);

/// One charge. The handler runs until the charge ends.
pub(crate) struct Visit {
    pub(crate) what: String,
    finish: oneshot::Sender<u64>,
    ended: oneshot::Receiver<()>,
}

/// Reports when the charge finishes or is dropped.
struct End(Option<oneshot::Sender<()>>);

impl Drop for End {
    fn drop(&mut self) {
        // the test may have dropped the receiver
        self.0.take().map(|ended| ended.send(()).ok());
    }
}

pub(crate) fn open() -> (Bank, Visits) {
    let (began, visits) = mpsc::unbounded_channel();
    let charge = move |what| -> Charge {
        let (finish, finished) = oneshot::channel();
        let (end, ended) = oneshot::channel();
        let visit = Visit {
            what,
            finish,
            ended,
        };
        let end = End(Some(end));
        // the receiver is gone if the test has ended
        began.send(visit).ok();
        Box::pin(async move {
            let _end = end;
            finished
                .await
                .map_err(|closed| format!("the bank is closed: {closed}"))
        })
    };
    (Bank::new(charge), Visits(visits))
}

impl Visits {
    pub(crate) async fn next(&mut self, what: &str) -> Visit {
        let visit = timing::soon(what, self.0.recv())
            .await
            .expect("the application runs");
        assert_eq!(visit.what, what);
        visit
    }

    /// Whether `next` has returned every charge that has begun.
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl Visit {
    /// Lets the charge succeed with this receipt.
    pub(crate) async fn finish(self, receipt: u64) {
        self.finish.send(receipt).expect("the handler still runs");
        timing::soon("the charge ends", self.ended)
            .await
            .expect("sent on drop");
    }
}
