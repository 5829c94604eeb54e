//! Blocking reads that survive a signal.

use std::io::{self, ErrorKind, Read};

/// Resumes a read that a signal has interrupted.
///
/// Linux never restarts a read from a socket that has a timeout, and a suite gets a `SIGCHLD`
/// whenever one of its servers exits. `read_exact` and `read_until` resume by themselves, so only
/// a plain `read` needs this.
#[derive(Debug)]
pub struct Resuming<R>(pub R);

impl<R: Read> Read for Resuming<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            match self.0.read(buffer) {
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                outcome => return outcome,
            }
        }
    }
}
