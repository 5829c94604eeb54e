//! Runs `lockctl` in this process.

use std::ffi::OsString;

use lockruntime::cli::{Screen, run};

/// The output and exit code of `lockctl`.
#[derive(Clone, Debug)]
pub struct Output {
    /// The exit code.
    pub code: u8,
    /// Standard output.
    pub out: String,
    /// Standard error.
    pub complaints: String,
}

impl Output {
    /// Standard output as JSON.
    ///
    /// # Panics
    /// If it isn't JSON.
    #[must_use]
    pub fn json(&self) -> serde_json::Value {
        serde_json::from_str(&self.out).unwrap_or_else(|error| panic!("{error}: {self:?}"))
    }
}

/// Runs `lockctl init` for this URL, as its operator does once.
///
/// # Panics
/// If that fails.
pub fn init(url: &str) {
    let ran = lockctl(url, &["init"]);
    assert_eq!(ran.code, 0, "{ran:?}");
}

/// Runs `lockctl --url URL …` on its own thread, because it has its own runtime.
///
/// # Panics
/// If `lockctl` panics.
#[must_use]
pub fn lockctl(url: &str, words: &[&str]) -> Output {
    let line: Vec<OsString> = ["lockctl", "--url", url]
        .iter()
        .chain(words)
        .map(Into::into)
        .collect();
    let program = std::thread::spawn(move || {
        let (mut out, mut complaints) = (Vec::new(), Vec::new());
        let code = run(line, Screen::new(&mut out, &mut complaints));
        let text = |bytes| String::from_utf8(bytes).expect("it writes text");
        Output {
            code,
            out: text(out),
            complaints: text(complaints),
        }
    });
    program.join().expect("lockctl doesn't panic")
}
