//! `ls` and `show` hide no holder and no obstacle, and no key looks like another.

use lockruntime::cli::SUCCESS;
use tests::lockctl::lockctl;
use tests::masters::Masters;
use tests::{RedisServer, timing, wire};

use crate::on_each_backend;

#[tokio::test]
async fn a_shared_lock_has_the_age_of_its_oldest_holder() {
    on_each_backend(async |url, locks| {
        let take = || locks.lock("report:7").permits(3).acquire();
        let first = take().await.unwrap();
        let since = locks
            .snapshot("report:7")
            .await
            .unwrap()
            .held
            .unwrap()
            .since();
        timing::pass(std::time::Duration::from_secs(1)).await;
        let _second = take().await.unwrap();
        let json = lockctl(url, &["ls", "--json"]).json();
        let lock = &json["locks"][0];
        assert_eq!(lock["held"]["since"], since);
        assert!(lock["held"]["ageMs"].as_u64() >= Some(1_000), "{lock}");
        assert_eq!(lock["shared"]["holders"], 2);
        let table = lockctl(url, &["ls"]).out;
        assert!(!table.contains(" ms"), "{table}");

        first.release().await.unwrap();
        let json = lockctl(url, &["ls", "--json"]).json();
        assert_ne!(json["locks"][0]["held"]["since"], since);
    })
    .await;
}

#[tokio::test]
async fn ls_and_show_say_why_a_foreign_value_blocks_its_key() {
    let single = RedisServer::start();
    let masters = Masters::start(3);
    let record = wire::record("taken");
    let queue = wire::queue("taken");
    for (url, locks, servers) in [
        (
            single.url(),
            single.manager(),
            std::slice::from_ref(&single),
        ),
        (masters.url(), masters.manager(), &masters.servers[..]),
    ] {
        tests::calls::connect(&locks).await;
        for command in [
            &["SET", &record, "theirs"][..],
            &["SET", &record, "theirs", "EX", "3600"],
            &["SET", &record, ""],
            &["SET", &record, "", "EX", "3600"],
            &["RPUSH", &record, "theirs"],
            &["SET", &queue, "theirs"],
        ] {
            for server in servers {
                server.raw().run::<()>(&["DEL", &record, &queue]);
                server.raw().run::<()>(command);
            }
            let call = locks.lock("taken").try_acquire().await;
            assert!(call.is_err(), "{command:?}");
            for words in [&["ls"][..], &["show", "taken"]] {
                let output = lockctl(&url, words);
                assert_eq!(output.code, SUCCESS, "{command:?}: {output:?}");
                assert!(!output.out.contains("WRONGTYPE"), "{output:?}");
                for part in ["broken: ", "calls can't get this lock"] {
                    assert!(output.out.contains(part), "{command:?}: {output:?}");
                }
            }
        }
    }
}

#[tokio::test]
async fn a_foreign_value_on_one_master_does_not_hide_the_holder() {
    let masters = Masters::start(3);
    let locks = masters.manager();
    masters.connect(&locks).await;
    for (index, server) in masters.servers.iter().enumerate() {
        let key = format!("taken:{index}");
        server
            .raw()
            .run::<()>(&["SET", &wire::record(&key), "theirs"]);
        let free = lockctl(&masters.url(), &["ls", &key]).out;
        assert!(free.contains("broken: on 1 of the masters"), "{free}");
        let _guard = locks.lock(lockruntime::raw(&key)).acquire().await.unwrap();
        let json = lockctl(&masters.url(), &["ls", &key, "--json"]).json();
        assert_eq!(json["locks"][0]["state"], "held");
    }
}

#[tokio::test]
async fn keys_that_could_look_alike_are_quoted() {
    on_each_backend(async |url, locks| {
        let keys = [
            ("a", "a"),
            ("a ", "'a '"),
            (" a", "' a'"),
            ("a\u{a0}", r"$'a\xc2\xa0'"),
            ("a\u{200b}", r"$'a\xe2\x80\x8b'"),
            ("a (b) 😀\u{200b}", r"$'a (b) 😀\xe2\x80\x8b'"),
            ("a\u{202e}", r"$'a\xe2\x80\xae'"),
        ];
        for (key, label) in keys {
            let guard = locks.lock(key).acquire().await.unwrap();
            let listed = lockctl(url, &["ls"]).out;
            assert!(listed.contains(&format!("\n{label}  ")), "{listed}");
            let shown = lockctl(url, &["show", key]).out;
            assert!(shown.starts_with(&format!("{label}  held")), "{shown}");
            guard.release().await.unwrap();
        }
    })
    .await;
}

#[tokio::test]
async fn ls_finds_a_lock_by_a_value_without_its_escapes() {
    on_each_backend(async |url, locks| {
        let take = async |id| {
            let key = lockruntime::key!("payout:<id>");
            locks.lock(&key).acquire().await.unwrap()
        };
        let _guards = [take("urn:bank:55").await, take("urn-bank-55").await];
        for pattern in ["*urn:bank:55", "payout:urn:bank:55", "payout:urn%3A*"] {
            let json = lockctl(url, &["ls", pattern, "--json"]).json();
            assert_eq!(json["locks"].as_array().unwrap().len(), 1, "{json}");
            assert_eq!(json["locks"][0]["values"][1], "urn:bank:55");
        }
        let nothing = lockctl(url, &["ls", "urn:bank:55"]).out;
        assert!(nothing.contains("ls '*urn:bank:55*'"), "{nothing}");
    })
    .await;
}
