//! When a mark expires, and answers that only apply to the mark that somebody saw.

use std::future::ready;
use std::time::{Duration, SystemTime};

use humantime::{format_rfc3339_seconds, parse_rfc3339};
use lockruntime::cli::{NOT_HELD, SUCCESS, USAGE_ERROR};
use lockruntime::testing::TestLocks;
use lockruntime::{Resolution, Resolved};
use tests::fault::Proxy;
use tests::lockctl::lockctl;
use tests::lookups::Lookups;
use tests::{RedisServer, wire};

use crate::{DAY, interrupt, interrupt_with_ttl, on_each_backend};

const SECOND: Duration = Duration::from_secs(1);

#[tokio::test]
async fn an_answer_with_expires_only_resolves_the_mark_that_was_listed() {
    on_each_backend(async |url, locks| {
        let list = || {
            let json = lockctl(url, &["ls", "--interrupted", "--json"]).json();
            json["keys"][0]["expiresAt"].as_str().unwrap().to_owned()
        };
        let resolve = |answer: &str, time: &str| {
            lockctl(url, &["--json", "resolve", "k", answer, "--expires", time])
        };
        interrupt(locks, "k").await;
        let seen = list();
        let output = resolve("--not-done", &seen);
        assert_eq!((output.code, &*output.complaints), (SUCCESS, ""), "{url}");

        // A colleague's answer has let a retry run. Its TTL stands for the time that has passed.
        interrupt_with_ttl(locks, "k", DAY + SECOND * 4).await;
        let newer = list();
        let too_late = parse_rfc3339(&newer).unwrap() + SECOND * 5;
        for time in [seen, format_rfc3339_seconds(too_late).to_string()] {
            for answer in ["--not-done", "--done=1"] {
                let output = resolve(answer, &time);
                assert_eq!(output.code, NOT_HELD, "{url}: {output:?}");
                assert_eq!(output.json()["outcome"], "otherMark");
                assert!(!output.complaints.contains(&newer), "{output:?}");
            }
        }
        assert_eq!(resolve("--not-done", &newer).code, SUCCESS, "{url}");
        assert_eq!(locks.mark_ttl("k").await.unwrap(), None);
    })
    .await;
}

#[tokio::test]
async fn no_command_clears_a_mark_without_its_expiry() {
    on_each_backend(async |url, locks| {
        interrupt(locks, "k").await;
        for (command, code, advice) in [
            (
                &["resolve", "k", "--not-done"][..],
                USAGE_ERROR,
                "--expires",
            ),
            (&["forget", "k"], NOT_HELD, "`resolve`"),
        ] {
            for format in [&[][..], &["--json"]] {
                let output = lockctl(url, &[command, format].concat());
                assert_eq!(output.code, code, "{output:?}");
                assert!(output.complaints.contains(advice), "{output:?}");
                assert!(output.complaints.ends_with(" show k\n"), "{output:?}");
                assert!(locks.mark_ttl("k").await.unwrap().is_some(), "{url}");
            }
        }
    })
    .await;
}

#[tokio::test]
async fn ls_and_show_print_the_second_at_which_a_mark_expires() {
    let server = RedisServer::start();
    interrupt(&server.manager(), "k").await;
    let marks = format!("{}:m", wire::queue("k"));
    let ends = SystemTime::now() + server.raw().left(&marks).unwrap();
    for command in [["ls", "--interrupted"], ["show", "k"]] {
        for format in [&[][..], &["--json"]] {
            let out = lockctl(&server.url(), &[&command, format].concat()).out;
            let words = out.split([' ', '"', '\n']);
            let printed = words
                .filter_map(|word| parse_rfc3339(word).ok())
                .max()
                .unwrap();
            assert!(
                (ends - SECOND * 2..ends + SECOND * 2).contains(&printed),
                "{out}"
            );
        }
    }
}

#[test]
fn a_slow_scan_does_not_shift_the_expiries() {
    let server = RedisServer::start();
    let ends = server.raw().time() + DAY;
    let fill = "for n = 1, 1500 do
                    redis.call('ZADD', 'lib_mutex_queue:{' .. ARGV[1] .. n .. '}:m', ARGV[2], 'a!')
                end";
    let score = ends.as_millis().to_string();
    server
        .raw()
        .run::<()>(&["EVAL", fill, "0", &wire::record("boleto:"), &score]);
    // The list reads 32 keys at a time, so this takes over four seconds.
    let proxy = Proxy::before(&server.address());
    proxy.delay(SECOND / 20);
    let url = server.url_at(&proxy.address());
    let json = lockctl(&url, &["ls", "--interrupted", "--json"]).json();
    let entries = json["keys"].as_array().unwrap();
    assert_eq!(entries.len(), 1_500);
    for entry in entries {
        let printed = parse_rfc3339(entry["expiresAt"].as_str().unwrap()).unwrap();
        let printed = printed.duration_since(SystemTime::UNIX_EPOCH).unwrap();
        assert!(printed.abs_diff(ends) <= SECOND * 2, "{entry}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_old_entry_resolves_its_own_mark_but_no_newer_one_of_the_same_age() {
    // The second TTL is that of a deploy that has lowered it.
    for newer_ttl in [DAY, DAY / 2] {
        let process = TestLocks::new();
        let locks = process.manager();
        let not_done = || ready(Ok::<_, ()>(Resolution::<u64>::NotDone));
        interrupt(locks, "k").await;
        let entry = locks.list_interrupted("*").await.unwrap().keys.remove(0);
        tokio::time::sleep(SECOND * 600).await;
        let first = locks.resolve(&entry, &not_done).await.unwrap();
        assert_eq!(first, Ok(Resolved::NotDone));

        interrupt_with_ttl(locks, "k", newer_ttl).await;
        tokio::time::sleep(SECOND * 600).await;
        let repeated = locks.resolve(&entry, not_done).await.unwrap();
        assert_eq!(repeated, Ok(Resolved::Busy));
        assert!(locks.mark_ttl("k").await.unwrap().is_some());
    }
}
