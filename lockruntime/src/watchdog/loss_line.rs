//! The line on stderr for a loss that the exit finds.
//!
//! `std::io::stderr` has a lock, which another thread may hold for good, and blocks on a full pipe.
//! So this writes to the file descriptor, and only if that has room.

#![expect(
    unsafe_code,
    reason = "the standard library can't write without its lock"
)]

const STDERR: libc::c_int = 2;

/// It is short enough for a single write to a pipe.
const LINE: &str = "lockruntime: lock lost: a release during the exit found its lock gone, so \
    another holder may have run at the same time\n";

#[cfg_attr(
    all(windows, target_pointer_width = "64"),
    expect(clippy::cast_possible_truncation, reason = "the line is short")
)]
pub(super) fn write() {
    if has_room() {
        // SAFETY: The pointer and the length are those of a constant.
        let _written = unsafe { libc::write(STDERR, LINE.as_ptr().cast(), LINE.len() as _) };
    }
}

/// Also `false` for a pipe without a reader, where a write could raise `SIGPIPE`.
#[cfg(unix)]
fn has_room() -> bool {
    let mut stderr = libc::pollfd {
        fd: STDERR,
        events: libc::POLLOUT,
        revents: 0,
    };
    // SAFETY: The pointer is valid for the one entry, and a timeout of 0 never waits.
    let ready = unsafe { libc::poll(&raw mut stderr, 1, 0) };
    ready == 1 && stderr.revents == libc::POLLOUT
}

/// Windows can't poll a pipe, so only a console gets the line.
#[cfg(not(unix))]
fn has_room() -> bool {
    std::io::IsTerminal::is_terminal(&std::io::stderr())
}
