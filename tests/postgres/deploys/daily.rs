//! The guide's job with its period changed to a day and nothing else, in virtual time.

use std::sync::{LazyLock, Mutex};

use lockruntime::testing::TestLocks;
use tokio::time::{Instant, sleep};

include!(concat!(env!("OUT_DIR"), "/daily_job.rs"));

const HOUR: Duration = Duration::from_secs(60 * 60);

static MIDNIGHT: LazyLock<Instant> = LazyLock::new(Instant::now);
static FINISHED: Mutex<Vec<u128>> = Mutex::new(Vec::new());

fn read_clock() -> Result<Duration, Failure> {
    Ok(MIDNIGHT.elapsed())
}

async fn write_report(period: u128) -> Result<(), Failure> {
    assert!(MIDNIGHT.elapsed().as_secs() % PERIOD.as_secs() <= 60);
    sleep(Duration::from_secs(90)).await;
    FINISHED.lock().unwrap().push(period);
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn a_period_of_a_day_gives_one_run_a_day() {
    let process = TestLocks::new();
    tokio::spawn(schedule(process.manager().clone()));
    sleep(HOUR * 25).await;
    assert_eq!(*FINISHED.lock().unwrap(), [0, 1]);
}
