//! From the first lock to production.
//!
//! - [`choosing`]: how to choose lease, wait, limits, mode and storage.
//! - [`once`]: how to keep a repeated request or job from doing its work again.
//! - [`transaction`]: how to write to PostgreSQL exactly once.
//! - [`fencing`]: how your database rejects late writes.
//! - [`cancellation`]: what stops a function, what dropping its future does, and why the function must not block.
//! - [`shutdown`]: how to stop a service without leaving locks behind.
//! - [`oncall`]: what to do when something is wrong.
//! - [`leader`]: how to have one process of a service do a job all the time.
//! - [`managed`]: Redis as a managed service.
//! - [`migrating`]: coming from Redisson, ShedLock, redsync or rslock.
//! - [`faq`]: questions and objections.
//!
//! To test your own code, see the module `testing` (with the feature of that name).

#[doc = include_str!("docs/guide/choosing.md")]
pub mod choosing {}

#[doc = include_str!("docs/guide/once.md")]
pub mod once {}

#[doc = include_str!("docs/guide/transaction.md")]
pub mod transaction {}

#[doc = include_str!("docs/guide/fencing.md")]
pub mod fencing {}

#[doc = include_str!("docs/guide/cancellation.md")]
pub mod cancellation {}

#[doc = include_str!("docs/guide/shutdown.md")]
pub mod shutdown {}

#[doc = include_str!("docs/guide/oncall.md")]
pub mod oncall {}

#[doc = include_str!("docs/guide/leader.md")]
pub mod leader {}

#[doc = include_str!("docs/guide/managed.md")]
pub mod managed {}

#[doc = include_str!("docs/guide/migrating.md")]
pub mod migrating {}

#[doc = include_str!("docs/guide/faq.md")]
pub mod faq {}
