//! Parameters and placeholders that only resemble a transaction or a JSON value.

use std::fmt::{self, Debug, Display};
use std::ops::Deref;
use std::sync::Arc;

use lockruntime::{LockError, distributed_lock};
use tests::rival::{case, refused};

type Done = Result<(), LockError>;

#[test]
fn a_rollback_that_leaves_its_value_usable_is_no_transactions() {
    trait Deploy {
        fn rollback(&self, _version: u32) {}
    }
    struct Cluster;
    impl Deploy for Cluster {}
    struct Migrator;
    impl Migrator {
        fn rollback<T>(&mut self, _step: T) {}
    }
    struct Fleet;
    impl Fleet {
        fn rollback(self: Arc<Self>, _version: u32) {}
    }

    #[distributed_lock(key = "a")]
    async fn locked<D: Deploy + ?Sized>(
        generic: &D,
        object: Box<dyn Deploy>,
        optional: Option<&&Cluster>,
        migrator: &mut Migrator,
        fleet: &Arc<Fleet>,
    ) -> Done {
        refused("a").await;
        generic.rollback(1);
        object.rollback(1);
        optional.unwrap().rollback(1);
        migrator.rollback(1);
        Arc::clone(fleet).rollback(1);
        Ok(())
    }
    case(async {
        let (object, fleet) = (Box::new(Cluster), Arc::new(Fleet));
        let done = locked(&Cluster, object, Some(&&Cluster), &mut Migrator, &fleet).await;
        done.unwrap();
    });
}

#[test]
fn a_saga_a_consumer_and_plain_data_are_no_transactions() {
    struct Saga;
    impl Saga {
        #[distributed_lock(key = "a")]
        async fn rollback(self) -> Done {
            refused("a").await;
            Ok(())
        }
    }
    struct Consumer;
    impl Consumer {
        fn commit(self, _offset: u64) {}
    }
    #[derive(Clone, Copy)]
    struct Version;
    impl Version {
        fn rollback(self, _steps: u8) {}
    }

    #[distributed_lock(key = "b")]
    async fn locked(saga: Saga, consumer: Consumer, version: &Version) -> Done {
        consumer.commit(1);
        version.rollback(1);
        saga.rollback().await
    }
    case(async { locked(Saga, Consumer, &Version).await.unwrap() });
}

#[test]
fn unsized_empty_and_absent_parameters() {
    #[distributed_lock(key = "a")]
    async fn locked(
        _bytes: &[u8],
        _any: &(dyn Debug + Sync),
        _never: Option<!>,
        #[cfg(false)] absent: &mut Absent,
    ) -> Done {
        refused("a").await;
        Ok(())
    }
    case(async { locked(b"", &1, None).await.unwrap() });
}

#[test]
fn a_programs_own_executor() {
    trait Executor {}
    impl Executor for u8 {}

    #[distributed_lock(key = "a")]
    async fn locked<E: Executor>(_first: impl Executor, _second: &E) -> Done {
        refused("a").await;
        Ok(())
    }
    case(async { locked(1, &2).await.unwrap() });
}

#[test]
fn allow_and_permits_remove_the_probe() {
    struct Release;
    impl Release {
        fn rollback(self, _reason: &str) {}
    }

    #[distributed_lock(key = "a", allow(release_before_commit))]
    async fn allowed(release: &Release) -> Done {
        refused("a").await;
        limited(release).await
    }

    #[distributed_lock(key = "b", permits = 2)]
    async fn limited(_release: &Release) -> Done {
        Release.rollback("broken");
        Ok(())
    }
    case(async { allowed(&Release).await.unwrap() });
}

#[test]
fn a_wrapper_of_json_with_its_own_display() {
    struct Event(serde_json::Value);
    impl Deref for Event {
        type Target = serde_json::Value;

        fn deref(&self) -> &Self::Target {
            &self.0
        }
    }
    impl Display for Event {
        fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str(self.as_str().unwrap())
        }
    }

    #[distributed_lock(key = "a:<event>")]
    async fn locked(event: &Event) -> Done {
        refused("a:x").await;
        Ok(())
    }
    case(async { locked(&Event("x".into())).await.unwrap() });
}
