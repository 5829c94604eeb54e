//! Writes the scripts' arguments into a command.

use redis::{Cmd, RedisWrite};

use super::connect::Connection;
use super::record;
use super::text::Text;
use crate::backend::{AcquireRequest, ReleaseRequest, WithdrawRequest};
use crate::options::Mode;
use crate::os::clock::millis_up;
use crate::token::{Digits, OwnerToken};

pub(super) fn number(number: impl itoa::Integer, command: &mut Cmd) {
    command.write_arg(itoa::Buffer::new().format(number).as_bytes());
}

pub(super) fn ticket(ticket: OwnerToken, command: &mut Cmd) {
    command.write_arg(ticket.digits(&mut Digits::new()).as_bytes());
}

/// The channel for handoff messages. Empty if this process can't subscribe.
fn channel_of<'a>(connection: &Connection, channel: &'a str) -> &'a str {
    if connection.is_subscribed() {
        channel
    } else {
        ""
    }
}

/// The arguments of an acquire request. The server may execute it until `last`, by its own clock. There are few arguments because each
/// costs the server time.
pub(super) fn acquire(
    request: &AcquireRequest,
    connection: &Connection,
    last: u64,
    command: &mut Cmd,
) {
    ticket(request.ticket, command);
    let mut text = Text::long();
    record::rest(request, &mut text);
    text.end(command);
    number(millis_up(request.lease), command);
    let mode = match request.mode {
        Mode::Queue => " queue ",
        Mode::Reject | Mode::Skip => " reject ",
    };
    // 13 digits, because the script compares it as text
    let mut digits = itoa::Buffer::new();
    let digits = digits.format(last);
    text.add(&"0000000000000"[digits.len().min(13)..]);
    text.add(digits).add(" ");
    text.number(millis_up(request.presence_timeout)).add(mode);
    if let Some(most) = request.max_waiters {
        text.number(most);
    }
    let channel = channel_of(connection, &request.channel);
    text.add(" ").add(channel).add(" ");
    request.holder.write_caller(&mut text.0);
    text.end(command);
}

pub(super) fn release(request: &ReleaseRequest, command: &mut Cmd) {
    ticket(request.ticket, command);
    if let Some(keep) = request.keep {
        number(millis_up(keep), command);
    }
}

pub(super) fn withdraw(request: &WithdrawRequest, command: &mut Cmd) {
    ticket(request.ticket, command);
    command.write_arg(request.ticket_name().as_bytes());
}
