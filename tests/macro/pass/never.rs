//! The never type under each of its spellings, as an output and in the patterns of parameters.
#![deny(irrefutable_let_patterns, unreachable_code, unreachable_patterns)]

use std::convert::Infallible;
use std::future::Future;
use std::panic::resume_unwind;

use async_trait::async_trait;
use lockruntime::{LockError, distributed_lock};
use tests::rival::{case, here, locks, refused};
use tracing::instrument;

type Answer<T> = Result<T, LockError>;
type Never = !;

fn give_up(_: LockError) -> ! {
    resume_unwind(Box::new("refused"))
}

async fn lead() -> ! {
    refused("leader").await;
    resume_unwind(Box::new("led"))
}

/// Checks that a call runs its body if the key is free, and its `or_else` if the key is busy.
fn assert_leads<F: Future<Output = !> + Send + 'static>(call: impl Fn() -> F) {
    let end = async || {
        let Err(error) = tokio::spawn(locks().scope(here().scope(call()))).await;
        *error.into_panic().downcast::<&str>().unwrap()
    };
    case(async {
        assert_eq!(end().await, "led");
        let _guard = locks().lock("leader").acquire().await.unwrap();
        assert_eq!(end().await, "refused");
    });
}

#[test]
fn never_from_a_macro_draws_no_warning() {
    macro_rules! leader {
        ($name:ident, $ret:ty, $or_else:expr) => {
            #[distributed_lock(key = "leader", mode = "reject", or_else = $or_else)]
            async fn $name() -> $ret {
                lead().await
            }
        };
    }
    leader!(function, !, give_up);
    leader!(closure, !, |error| give_up(error));
    assert_leads(function);
    assert_leads(closure);
}

#[test]
fn an_alias_of_never_draws_no_warning() {
    #[distributed_lock(key = "leader", mode = "reject", or_else = give_up)]
    async fn ours() -> Never {
        lead().await
    }
    #[distributed_lock(key = "leader", mode = "skip", or_else = |error| give_up(error))]
    async fn standard() -> Infallible {
        lead().await
    }
    assert_leads(ours);
    assert_leads(standard);
}

#[test]
#[expect(unused_parens, reason = "they are the form")]
fn never_in_parentheses_draws_no_warning() {
    #[distributed_lock(key = "leader", mode = "reject", or_else = give_up)]
    async fn locked() -> (!) {
        lead().await
    }
    assert_leads(locked);
}

#[test]
fn never_as_an_associated_type_draws_no_warning() {
    trait Job {
        type Output;
        async fn run(&self) -> Self::Output;
    }
    impl Job for u8 {
        type Output = !;
        #[distributed_lock(key = "leader", mode = "reject", or_else = give_up)]
        async fn run(&self) -> Self::Output {
            lead().await
        }
    }
    assert_leads(|| 1.run());
}

#[test]
fn never_under_async_trait_draws_no_warning() {
    #[async_trait]
    trait Job {
        async fn run(&self) -> !;
    }
    #[async_trait]
    impl Job for u8 {
        #[distributed_lock(key = "leader", mode = "reject", or_else = give_up)]
        async fn run(&self) -> ! {
            lead().await
        }
    }
    assert_leads(|| 1.run());
}

#[test]
fn never_with_other_arguments_and_attributes_draws_no_warning() {
    #[distributed_lock(key = "leader", mode = "reject", or_else = give_up, when = true, guard = lock)]
    async fn conditional() -> Never {
        assert!(lock.is_some());
        lead().await
    }
    #[distributed_lock(key = "leader", mode = "reject", release = "background", or_else = give_up)]
    #[distributed_lock(key = "second", or_else = |error| give_up(error))]
    async fn stacked() -> Never {
        lead().await
    }
    #[distributed_lock(key = "leader", mode = "reject", or_else = give_up)]
    #[instrument]
    async fn above_a_macro() -> Never {
        lead().await
    }
    assert_leads(conditional);
    assert_leads(stacked);
    assert_leads(above_a_macro);
}

#[test]
fn the_signatures_that_the_errors_advise_draw_no_warning() {
    #[distributed_lock(key = "leader", mode = "reject")]
    async fn rejected() -> Result<!, LockError> {
        loop {
            refused("leader").await;
            locks().lock("busy").try_acquire().await?.release().await?;
        }
    }
    #[distributed_lock(key = "leader", mode = "skip")]
    async fn skipped() -> Result<Option<!>, LockError> {
        lead().await
    }
    case(async {
        let _busy = locks().lock("busy").acquire().await.unwrap();
        let Err(error) = rejected().await;
        assert!(error.is_busy(), "{error}");
        let _leader = locks().lock("leader").acquire().await.unwrap();
        assert_eq!(skipped().await.unwrap(), None);
    });
}

#[test]
fn a_parameter_may_leave_out_the_variants_that_hold_never() {
    #[distributed_lock(key = "a:<id>")]
    async fn whole(Ok(id): Result<u64, !>) -> Answer<u64> {
        refused("a:1").await;
        Ok(id)
    }
    #[distributed_lock(key = "a:<id>")]
    async fn beside((id, Err(name)): (u64, Result<Never, String>)) -> Answer<String> {
        refused("a:1").await;
        Ok(name)
    }
    #[distributed_lock(
        key = "a:<id>",
        once = "1h",
        on_interrupted = "run",
        fingerprint = "<amount>"
    )]
    async fn stored(Ok(id): Result<u64, !>, Ok(amount): Result<u64, !>) -> Answer<u64> {
        refused("a:2").await;
        Ok(amount)
    }
    case(async {
        assert_eq!(whole(Ok(1)).await.unwrap(), 1);
        assert_eq!(beside((1, Err("x".to_owned()))).await.unwrap(), "x");
        assert_eq!(stored(Ok(2), Ok(7)).await.unwrap(), 7);
    });
}

#[test]
fn none_may_be_the_pattern_of_an_option_of_never() {
    #[distributed_lock(key = "a")]
    async fn whole(None: Option<!>) -> Answer<u64> {
        refused("a").await;
        Ok(1)
    }
    #[distributed_lock(key = "a:<id>", when = id > 0)]
    async fn in_an_expression((id, None): (u64, Option<!>)) -> Answer<u64> {
        refused("a:1").await;
        Ok(id)
    }
    #[distributed_lock(key = "a:<id>")]
    #[instrument(skip_all)]
    async fn above_a_macro((Ok(id), None): (Result<u64, !>, Option<!>)) -> Answer<u64> {
        refused("a:1").await;
        Ok(id)
    }
    case(async {
        assert_eq!(whole(None).await.unwrap(), 1);
        assert_eq!(in_an_expression((1, None)).await.unwrap(), 1);
        assert_eq!(above_a_macro((Ok(1), None)).await.unwrap(), 1);
    });
}
