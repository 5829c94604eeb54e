//! Starts and signals the processes of a test, which keep their files in one folder.

use std::fs::{self, File};
use std::path::PathBuf;
use std::process::Stdio;
use std::sync::atomic::{AtomicU32, Ordering};

use tokio::net::UnixStream;
use tokio::process::{Child, Command};

use crate::service::until;

pub struct Folder(PathBuf);

impl Folder {
    pub fn create() -> Self {
        static COUNT: AtomicU32 = AtomicU32::new(0);
        let number = COUNT.fetch_add(1, Ordering::Relaxed);
        let path = std::env::temp_dir().join(format!("recipe-{}-{number}", std::process::id()));
        fs::create_dir(&path).unwrap();
        File::create(path.join("log")).unwrap();
        Self(path)
    }

    /// A server that is started again under its name still has its data.
    pub async fn start_redis(&self, name: &str) -> Child {
        let socket = format!("{name}.sock");
        let redis = Command::new("redis-server")
            .args(["--port", "0", "--save", "", "--unixsocket", &socket])
            .args(["--appendonly", "yes", "--appendfsync", "always"])
            .args(["--appendfilename", name])
            .current_dir(&self.0)
            .stdout(Stdio::null())
            .kill_on_drop(true)
            .spawn()
            .expect("redis-server is installed");
        until("Redis listens", async || {
            UnixStream::connect(self.0.join(&socket)).await.is_ok()
        })
        .await;
        redis
    }

    pub fn redis_url(&self, name: &str) -> String {
        format!("redis+unix://{}/{name}.sock", self.0.display())
    }

    /// All processes append to one log, so its lines are in the order of their events.
    pub fn open_log(&self) -> File {
        File::options()
            .append(true)
            .open(self.0.join("log"))
            .unwrap()
    }

    pub fn log(&self) -> String {
        fs::read_to_string(self.0.join("log")).unwrap()
    }
}

impl Drop for Folder {
    fn drop(&mut self) {
        // The harness only shows this if the test has failed.
        println!("{}", self.log());
        fs::remove_dir_all(&self.0).ok();
    }
}

pub async fn terminate(process: &Child) {
    send_signal(process, "TERM").await;
}

pub async fn send_signal(process: &Child, name: &str) {
    let command = format!("kill -{name} {}", process.id().unwrap());
    let status = Command::new("sh").args(["-c", &command]).status().await;
    assert!(status.unwrap().success());
}
