//! A server with its own wall clock, which tests can set. Needs Linux with glibc, and a C compiler.

use std::fs::{self, File, OpenOptions};
use std::io::Write;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use crate::timing;

// The offsets of the fields of `jump` in `clock.c`, and its size.
const STAGE: u64 = 0;
const READINGS: u64 = 8;
const LENGTH: u64 = 16;
const WORDS: [u64; 2] = [24, 280];
const PAUSE: u64 = 544;
const JUMP_SIZE: usize = 552;

/// A step back of a server's clock, at one exact reading of that clock.
#[derive(Debug)]
pub struct Jump(File);

impl Jump {
    /// Waits until the server has executed the request. Returns false if it read its clock too few times for the jump.
    pub async fn has_happened(self) -> bool {
        let is_over = || self.get(STAGE) == 0;
        timing::until("the request is executed", timing::timeout(), is_over).await;
        self.get(READINGS) <= 0
    }

    fn get(&self, field: u64) -> i64 {
        let mut bytes = [0; 8];
        let read = self.0.read_exact_at(&mut bytes, field);
        read.expect("the file has all fields");
        i64::from_ne_bytes(bytes)
    }

    fn set(&self, field: u64, bytes: &[u8]) {
        let written = self.0.write_all_at(bytes, field);
        written.expect("the server's own folder is writable");
    }
}

/// The files that set a process's clock.
#[derive(Debug)]
pub(super) struct Clock {
    library: PathBuf,
    skew: PathBuf,
    jump: PathBuf,
}

impl Clock {
    pub(super) fn new(folder: &Path) -> Self {
        let (source, library) = (folder.join("clock.c"), folder.join("clock.so"));
        let (skew, jump) = (folder.join("skew"), folder.join("jump"));
        fs::write(&jump, [0; JUMP_SIZE]).expect("the server's own folder is writable");
        fs::write(&source, include_str!("clock.c")).expect("the server's own folder is writable");
        fs::write(&skew, text(Duration::ZERO)).expect("the server's own folder is writable");
        let built = Command::new("cc")
            .args(["-shared", "-fPIC", "-O1", "-o"])
            .args([&library, &source])
            .status();
        assert!(
            built.is_ok_and(|status| status.success()),
            "a server's own clock is built with cc, the C compiler that Rust links with: install gcc"
        );
        Self {
            library,
            skew,
            jump,
        }
    }

    pub(super) fn give_to(&self, command: &mut Command) {
        command
            .env("LD_PRELOAD", &self.library)
            .env("SKEW_FILE", &self.skew)
            .env("JUMP_FILE", &self.jump);
    }

    fn open_jump(&self) -> Jump {
        let file = OpenOptions::new().read(true).write(true).open(&self.jump);
        Jump(file.expect("the server's own folder is writable"))
    }

    pub(super) fn set_pause(&self, pause: Duration) {
        let micros = u64::try_from(pause.as_micros()).expect("a length");
        self.open_jump().set(PAUSE, &micros.to_ne_bytes());
    }

    pub(super) fn plan_jump(&self, words: [&str; 2], reading: u64, length: Duration) -> Jump {
        let jump = self.open_jump();
        for (field, word) in WORDS.into_iter().zip(words) {
            jump.set(field, format!("{word}\0").as_bytes());
        }
        let length = u64::try_from(length.as_millis()).expect("a length");
        // the stage comes last, because the server then uses the other fields
        for (field, value) in [(READINGS, reading), (LENGTH, length), (STAGE, 1)] {
            jump.set(field, &value.to_ne_bytes());
        }
        jump
    }

    /// Overwrites the file in one write. If it were truncated first, the clock would be correct for a moment, and keys that are written
    /// then would expire right after.
    pub(super) fn set_ahead(&self, ahead: Duration) {
        let file = OpenOptions::new().write(true).open(&self.skew);
        file.and_then(|mut file| file.write_all(text(ahead).as_bytes()))
            .expect("the server's own folder is writable");
    }
}

/// Always has the same length.
fn text(ahead: Duration) -> String {
    format!("{:019}", ahead.as_millis())
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use std::time::Duration;

    use crate::RedisServer;
    use crate::server::Settings;

    /// Sets the clock back again and again, while keys are stored that expire after a minute.
    #[test]
    fn a_clock_that_is_set_back_ends_nothing() {
        let server = RedisServer::with(Settings::default().own_clock());
        let raw = server.raw();
        server.set_clock_ahead(Duration::from_secs(600));
        std::thread::scope(|scope| {
            let steps = scope.spawn(|| {
                for step in 1..5_000 {
                    server.set_clock_ahead(Duration::from_secs(600) - Duration::from_millis(step));
                }
            });
            while !steps.is_finished() {
                raw.run::<()>(&["SET", "boleto", "1", "PX", "60000"]);
                assert!(raw.has("boleto"));
            }
        });
    }
}
