//! The one compiler whose exact messages and lints the tests expect.

use std::process::Command;

/// `.github/workflows/ci.yml` installs the same version.
pub(crate) const PINNED: &str = "1.100.1";

/// Whether cargo would run that compiler.
pub(crate) fn is_pinned() -> bool {
    let rustc = std::env::var_os("RUSTC").unwrap_or_else(|| "rustc".into());
    let output = Command::new(rustc)
        .arg("--version")
        .output()
        .expect("rustc runs");
    String::from_utf8_lossy(&output.stdout)
        .split_whitespace()
        .nth(1)
        == Some(PINNED)
}
