//! A replay test only passes for a value that a real call stores, and that a retry gets unchanged.

use std::collections::{BTreeSet, HashSet};

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::samples::sample;
use super::{IN_CI, LOCALLY, RECORDING, assert_fails, file, read_file, replay};

const NOT_STORED: &[&str] = &["reads back from JSON as another value", "`NoResult`"];

async fn check<T: Serialize + DeserializeOwned>(value: T) {
    replay(value).check(sample::<T>).await;
}

#[derive(Serialize, Deserialize)]
#[serde(untagged)]
enum Outcome {
    Pending { id: u8 },
    Paid { id: u8 },
}

#[derive(Serialize, Deserialize)]
struct Patch {
    limit: Option<Option<u8>>,
}

staged! { fn a_value_that_a_call_would_not_store_fails():
    RECORDING => {
        let patch = || Patch { limit: Some(None) };
        assert_fails(check(Outcome::Paid { id: 1 }), NOT_STORED).await;
        assert_fails(check(patch()), NOT_STORED).await;
        assert_fails(check(vec![Some(f64::NAN)]), NOT_STORED).await;
        let borrowed = &patch();
        assert_fails(replay(borrowed).check(sample::<Patch>), NOT_STORED).await;
        assert_fails(replay([patch()]).check(sample::<Vec<Patch>>), NOT_STORED).await;
        assert_fails(check("x".repeat(256 * 1_024)), &["larger than 256 KiB"]).await;
        assert!(!std::fs::exists(file()).unwrap());
    }
}

staged! { fn an_untagged_enum_that_gains_an_earlier_variant_fails():
    RECORDING => {
        #[derive(Serialize, Deserialize)]
        #[serde(untagged)]
        enum Before { Paid { id: u8 } }
        check(Before::Paid { id: 1 }).await;
    }
    LOCALLY => {
        #[derive(Serialize, Deserialize)]
        #[serde(untagged)]
        enum Distinct { Pending { since: u8 }, Paid { id: u8 } }

        assert_fails(check(Outcome::Paid { id: 1 }), NOT_STORED).await;
        check(Distinct::Paid { id: 1 }).await;
        replay(&Distinct::Paid { id: 1 }).check(sample::<Distinct>).await;
        replay(json!({ "id": 1 })).check(sample::<Distinct>).await;
    }
}

staged! { fn an_integer_that_becomes_a_float_fails():
    RECORDING => {
        for number in [7, u128::MAX] {
            check(number).await;
            assert_fails(check(7.0), &["another value", &format!("{number} at")]).await;
            std::fs::remove_file(file()).unwrap();
        }
    }
}

staged! { fn a_list_that_becomes_a_sorted_set_fails():
    RECORDING => { check((HashSet::from([1, 2, 3]), vec![3, 1, 2])).await }
    LOCALLY => {
        check((HashSet::from([1, 2, 3]), vec![3, 1, 2])).await;
        let sorted = (HashSet::from([1, 2, 3]), BTreeSet::from([3, 1, 2]));
        assert_fails(check(sorted), &[r#"3 at "/1/0" is read as 1"#]).await;
    }
}

staged! { fn a_list_that_becomes_a_hash_set_fails_until_any_order_is_accepted():
    RECORDING => { check(vec![1, 2]).await }
    IN_CI => {
        assert_fails(check(HashSet::from([1, 2])), &["a random order", "`order` to `any`"]).await;
        std::fs::write(file(), read_file().replace("order: fixed", "order: any")).unwrap();
        check(HashSet::from([1, 2])).await;
    }
}

#[derive(PartialEq, Eq, Hash, Serialize, Deserialize)]
enum Method {
    Cash,
    Pix(String),
    Card { last: u16 },
}

fn methods() -> HashSet<Method> {
    [
        Method::Cash,
        Method::Pix("a".into()),
        Method::Card { last: 1 },
    ]
    .into()
}

staged! { fn a_set_of_enums_passes_in_every_order():
    RECORDING => { check(methods()).await }
    IN_CI => {
        for _ in 0..40 {
            check(methods()).await;
        }
    }
}
