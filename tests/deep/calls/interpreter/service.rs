//! Runs the steps of a service's life: its handlers, and its shutdown.

use std::sync::Arc;

use lockruntime::web::RunToEnd;
use tokio::time::sleep;
use tower::{Layer, Service, service_fn};

use super::{Done, OnDrop, Work, World, ms};
use crate::history::{At, Handler, NEVER, Place, Shutdown};
use crate::program::Step;
use crate::recorder::note;

impl World {
    pub(super) async fn run_handler(
        self: &Arc<Self>,
        steps: Vec<Step>,
        is_layer: bool,
        place: Place,
    ) -> Done {
        let index = note(|history, _| {
            history.handlers.push(Handler {
                place,
                dropped: NEVER,
            });
            history.handlers.len() - 1
        });
        let inside = Place {
            handler: Some(index),
            ..place
        };
        // The library moves a dropped handler into a task, which the run has to wait for.
        let work = self.supervise(self.run_steps(steps, inside));
        let handler = async move {
            let note_drop = OnDrop(move || {
                if !std::thread::panicking() {
                    note(|history, now| history.handlers[index].dropped = now);
                }
            });
            let done = work.await;
            std::mem::forget(note_drop);
            done
        };
        let locks = self.manager(place);
        if is_layer {
            let layer = RunToEnd::new(locks.clone());
            let response: Work = layer
                .layer(service_fn(std::convert::identity))
                .call(handler);
            response.await
        } else {
            locks.run_to_end(handler).await
        }
    }

    pub(super) async fn shut_down(&self, budget: u64, place: Place) {
        note_shutdown(|shutdown, now| {
            shutdown.manager = place.manager;
            shutdown.budget = budget;
            shutdown.requested = now;
            shutdown.drained = now;
        });
        self.manager(place).shutdown(ms(budget)).await;
        note_shutdown(|shutdown, now| shutdown.returned = now);
    }

    pub(super) async fn serve(&self, request: Work, signal: u64, budget: u64, place: Place) {
        let signal = async {
            sleep(ms(signal)).await;
            note_shutdown(|shutdown, now| {
                shutdown.manager = place.manager;
                shutdown.budget = budget;
                shutdown.has_server = true;
                shutdown.requested = now;
            });
        };
        // Like axum, this server runs its request in a task, and waits for it after `stop`.
        let server = |stop| async move {
            drop(tokio::join!(self.spawn(request), stop));
            note_shutdown(|shutdown, now| shutdown.drained = now);
            Done::Ok(())
        };
        self.manager(place)
            .serve(signal, ms(budget), server)
            .await
            .unwrap();
        note_shutdown(|shutdown, now| shutdown.returned = now);
    }
}

fn note_shutdown(write: impl FnOnce(&mut Shutdown, At)) {
    note(|history, now| write(history.shutdown.get_or_insert_default(), now));
}
