//! The table of jobs.

use std::time::Duration;

use serde_json::json;
use tests::{RedisServer, timing};
use tokio::task::JoinSet;

use super::layout::PHONE;
use super::rows::{filter, list_texts};
use super::{connect, open_lockctl};

const FAILING: &str = "job:<img src=x> it's";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Chromium; ./tests/run --rest runs it"]
async fn jobs_are_listed_with_failures_first_and_with_the_age_of_that_list() {
    let mut server = RedisServer::start();
    let locks = connect(&server.url()).await;
    let mut jobs = JoinSet::new();
    for (key, outcome) in [("job:1", Ok(())), (FAILING, Err("a secret"))] {
        let job = locks.every(key, Duration::from_hours(24 * 30)).attempts(1);
        jobs.spawn(job.run(move |_| async move { outcome }));
        timing::until_async("the run has ended", async || {
            let status = locks.job_status(key).await.unwrap();
            status.is_some_and(|status| status.ended.is_some())
        })
        .await;
    }
    let (_lockctl, mut page) = open_lockctl(&server.url());
    page.until_text("#jobstate", "2, read ");
    assert_eq!(
        list_texts(&mut page, ".job button"),
        json!([FAILING, "job:1"])
    );
    assert_eq!(
        list_texts(&mut page, ".job .bad"),
        json!(["failed, gave up"])
    );
    assert_eq!(list_texts(&mut page, ".job .good"), json!(["succeeded"]));
    assert!(page.text(".job").contains("1 of 1"));
    assert!(page.text("header").contains("1 job needs attention"));
    assert_eq!(page.evaluate("document.images.length"), 0);

    page.click(".job button");
    assert_eq!(
        page.text("#jobs code"),
        r"lockctl --app tests --env kit jobs run 'job:<img src=x> it'\''s'"
    );
    assert!(page.text("#jobs .times").contains("Ended 2"));
    for width in [1_280, 980, PHONE] {
        page.resize(width);
        let fits = "[...document.querySelectorAll('html, #jobs .scrolls')]
            .every(box => box.scrollWidth <= box.clientWidth)";
        assert_eq!(page.evaluate(fits), true, "at {width} px");
    }
    filter(&mut page, "job:1");
    assert_eq!(list_texts(&mut page, ".job button"), json!(["job:1"]));

    server.kill();
    page.until_text("#jobstate", "can't be read");
    page.until_text("#jobrows.old", "succeeded");
    page.until("/^2, read ([5-9]|\\d\\d) s ago/.test($('jobstate').innerText)");
}
