//! Builds the peers' program on demand, and starts it.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use crate::driver::Driver;
use crate::report::say;

/// The peers with default settings.
pub(crate) const DEFAULTS: [&str; 2] = ["rslock", "async-redis-lock"];
/// The peers with a retry every millisecond, and enough retries.
pub(crate) const TUNED: [&str; 2] = ["rslock, tuned", "async-redis-lock, tuned"];

pub(crate) struct Peers(PathBuf);

impl Peers {
    /// Returns `None` if the build fails. The run then continues without the peers.
    pub(crate) fn build() -> Option<Self> {
        let folder = Path::new(env!("CARGO_MANIFEST_DIR"));
        let target = folder.join("../target/peers");
        let cargo = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
        say("building the peers, in a workspace of their own");
        let built = Command::new(cargo)
            .args(["build", "--release", "--locked", "--quiet"])
            .arg("--manifest-path")
            .arg(folder.join("benches/peers/Cargo.toml"))
            .env("CARGO_TARGET_DIR", &target)
            .stdin(Stdio::null())
            .status();
        if built.is_ok_and(|status| status.success()) {
            Some(Self(target.join("release/peers")))
        } else {
            say(
                "the peers could not be built (are their crates available?): their rows are left out",
            );
            None
        }
    }

    pub(crate) fn start(&self) -> Driver {
        Driver::start(Command::new(&self.0))
    }

    /// Like [`start`](Self::start), with the authority of this file for TLS.
    pub(crate) fn trusting(&self, ca: &str) -> Driver {
        let mut command = Command::new(&self.0);
        command.env("SSL_CERT_FILE", ca);
        Driver::start(command)
    }
}
