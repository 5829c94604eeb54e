//! The text of a script's argument.

use redis::{Cmd, RedisWrite};

/// The text of an argument, written in parts. With `write!` this would take most of the time of a call.
#[derive(Default)]
pub(super) struct Text(pub(super) String);

impl Text {
    /// Room for a record.
    pub(super) fn long() -> Self {
        Self(String::with_capacity(512))
    }

    pub(super) fn add(&mut self, text: &str) -> &mut Self {
        self.0.push_str(text);
        self
    }

    pub(super) fn number(&mut self, number: impl itoa::Integer) -> &mut Self {
        self.add(itoa::Buffer::new().format(number))
    }

    /// Adds it to the command, and begins the next argument.
    pub(super) fn end(&mut self, command: &mut Cmd) {
        command.write_arg(self.0.as_bytes());
        self.0.clear();
    }
}
