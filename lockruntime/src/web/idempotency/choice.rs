//! Makes the layer state `on_interrupted`, because no default is safe for every handler.

use crate::options::OnInterrupted;

/// The state of an [`IdempotencyKeys`](super::IdempotencyKeys) that isn't a layer yet.
#[derive(Clone, Copy, Debug)]
pub struct Unstated;

/// The state of an [`IdempotencyKeys`](super::IdempotencyKeys) that can be a layer.
#[diagnostic::on_unimplemented(
    message = "`IdempotencyKeys` needs `on_interrupted`: after a crash or a deploy, a retry could \
               repeat a handler's work, such as a payment",
    label = "this layer doesn't say what such a retry does",
    note = "if the handler must never run twice, add \
            `.on_interrupted(lockruntime::OnInterrupted::Refuse)`: after an interruption or a \
            response that isn't stored, retries get a 409 until you resolve the key",
    note = "if the handler is safe to repeat, because its writes use `within` or its charge has \
            its own `once`, add `.on_interrupted(lockruntime::OnInterrupted::Run)`"
)]
pub trait StatesOnInterrupted: Clone {}

#[diagnostic::do_not_recommend]
impl StatesOnInterrupted for OnInterrupted {}
