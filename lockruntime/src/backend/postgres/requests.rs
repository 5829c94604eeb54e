//! The requests of the contract as calls of the schema's functions, and their replies.

use std::sync::Arc;
use std::time::Duration;

use super::failure::Failure;
use super::pool::{Pool, Wait};
use super::queue::Kind;
use super::value::{Id, Row, Value, id, odd};
use super::{caller, listener};
use crate::backend::{
    AcquireReply, AcquireRequest, Acquired, AttemptEnd, Handoff, HeartbeatReply, HeartbeatRequest,
    ReleaseRequest, Released, RenewRequest, Renewed, WithdrawRequest, Withdrawn,
};
use crate::error::{BackendError, BackendErrorKind};
use crate::options::Mode;
use crate::schema::uncached::uncached;
use crate::token::FencingToken;

pub(super) async fn acquire(pool: &Pool, request: &AcquireRequest) -> AcquireReply {
    let validity = request.patience.validity(request.valid);
    if let Err(error) = pool.ready_within(validity).await {
        return AcquireReply::new(Err(error), 0);
    }
    let id = id(&request.record);
    let latest = pool.server_time_after(request.patience.validity(request.valid));
    let values = vec![
        Value::bytes(&*request.record),
        Value::text(request.ticket),
        Value::number(latest),
        Value::Bool(request.mode == Mode::Queue),
        Value::sharing(request.sharing),
        Value::time(request.lease),
        Value::time(request.presence_timeout),
        Value::number(request.max_waiters.map(u64::from)),
        Value::Bool(request.once),
        Value::number(request.waited_as),
        Value::time(request.mark),
        Value::text(listener::channel(&request.channel)),
        Value::bytes(caller::write(&request.holder)),
        Value::Bytes(request.label.header.clone()),
        Value::date(request.label.started),
    ];
    let last = latest.div_ceil(1_000);
    let wait = Wait::patient(request.valid, request.patience);
    let row = match pool.request(Kind::Acquire, id, values, wait).await {
        Ok(row) => row,
        Err(failure) => {
            return AcquireReply::new(Err(failure.error), if failure.in_doubt { last } else { 0 });
        }
    };
    let outcome = acquired(pool, id, request.lease, &row).await;
    let is_unread =
        (outcome.as_ref()).is_err_and(|error| error.kind() == BackendErrorKind::Protocol);
    let mut reply = AcquireReply::new(outcome, if is_unread { last } else { 0 });
    reply.interrupted = row.get("interrupted").unwrap_or(true);
    let header: Option<&[u8]> = row.get("found_header").unwrap_or_default();
    reply.header = header.map(Arc::from);
    reply
}

async fn acquired(
    pool: &Pool,
    id: Id,
    lease: Duration,
    row: &Row,
) -> Result<Acquired, BackendError> {
    Ok(match row.get("outcome")? {
        "held" => {
            (pool.grants).note(row.get("server")?, row.get("is_synchronous")?);
            Acquired::Held {
                token: FencingToken::new(row.number("num")?),
                lease,
            }
        }
        "queued" => Acquired::Queued {
            number: row.number("num")?,
            rank: row.number("rank")?,
            left: row.left("remaining")?.unwrap_or_default(),
        },
        "busy" => Acquired::Busy {
            left: row.left("remaining")?,
            waiting: row.optional("rank")?,
        },
        "differs" => Acquired::SharingDiffers {
            present: row.sharing("num")?,
        },
        "done" => Acquired::Done {
            result: match row.get::<Option<&[u8]>>("stored")? {
                Some(result) => result.into(),
                None => large_result(pool, id, row.number("num")?).await?,
            },
        },
        "late" => {
            let message = "the request reached the server after its deadline, and had no effect; \
                           if this keeps happening, check the server's load, the network, and \
                           whether a pooler is out of connections";
            return Err(pool.error(BackendErrorKind::Timeout, message));
        }
        _ => return Err(odd("outcome")),
    })
}

async fn large_result(pool: &Pool, id: Id, bytes: u64) -> Result<Arc<[u8]>, BackendError> {
    let sql = concat!(
        "SELECT result FROM lockruntime.results WHERE id = $1 AND ",
        uncached!()
    );
    let Some(row) = pool.fetch(sql, vec![Value::bytes(id)], bytes).await?.pop() else {
        return Err(pool.error(
            BackendErrorKind::NotReady,
            "the stored result was deleted while it was being read; retry the call",
        ));
    };
    Ok(row.get::<&[u8]>("result")?.into())
}

pub(super) async fn heartbeat(
    pool: &Pool,
    request: &HeartbeatRequest,
) -> Result<HeartbeatReply, BackendError> {
    let values = vec![
        Value::text(request.process),
        Value::time(request.presence_timeout),
    ];
    let wait = Wait::new(request.timeout);
    let row = pool
        .request(Kind::Heartbeat, id(&request.record), values, wait)
        .await?;
    let left = row.left("remaining")?.unwrap_or_default();
    Ok(HeartbeatReply::new(
        row.optional("head")?,
        left,
        row.get("more")?,
    ))
}

/// Renews one lease. After a timeout, also reports the reply if it still arrives.
pub(super) async fn renew(
    pool: &Pool,
    request: &RenewRequest,
    report: impl Fn(Result<Renewed, BackendError>),
) {
    let values = vec![
        Value::text(request.ticket),
        Value::number(request.token.get()),
        Value::time(request.lease),
    ];
    let read = |row: Result<Row, Failure>| {
        Ok(if row?.get("renewed")? {
            Renewed::Renewed
        } else {
            Renewed::Lost
        })
    };
    let wait = Wait::new(request.timeout);
    let mut pending = match pool
        .start(Kind::Renew, id(&request.record), values, wait)
        .await
    {
        Ok(pending) => pending,
        Err(failure) => return report(Err(failure.error)),
    };
    report(read(pending.row().await));
    // One that is still in the queue is dropped, because the manager repeats it.
    if pending.is_at_server() {
        pending.wait_longer(request.lease);
        if let Ok(renewed) = read(pending.row().await) {
            report(Ok(renewed));
        }
    }
}

pub(super) async fn release(
    pool: &Pool,
    request: &ReleaseRequest,
) -> Result<Released, BackendError> {
    let result = request.result.as_ref();
    let values = vec![
        Value::text(request.ticket),
        Value::Bool(false),
        Value::Bool(request.sharing.is_alone()),
        Value::time(request.keep),
        ending(request.attempt),
        Value::Bytes(result.map(|result| Arc::clone(&result.text))),
        Value::time(result.map(|result| result.keep)),
        Value::Bytes(request.label.header.clone()),
        Value::date(request.label.started),
    ];
    let wait = Wait::patient(request.timeout, request.patience);
    released(
        &pool
            .request(Kind::Release, id(&request.record), values, wait)
            .await?,
    )
}

pub(super) async fn withdraw(
    pool: &Pool,
    request: &WithdrawRequest,
) -> Result<Withdrawn, BackendError> {
    let values = vec![
        Value::text(request.ticket),
        Value::Bool(true),
        Value::Bool(request.sharing.is_alone()),
        Value::Int(None),
        ending(request.unmark.then_some(AttemptEnd::Failed)),
        Value::Bytes(None),
        Value::Int(None),
        Value::Bytes(None),
        Value::Int(None),
    ];
    let wait = Wait::patient(request.timeout, request.patience);
    let row = pool
        .request(Kind::Release, id(&request.record), values, wait)
        .await?;
    Ok(Withdrawn::new(released(&row)?, row.number("now")? / 1_000))
}

fn ending(attempt: Option<AttemptEnd>) -> Value {
    let word = attempt.map(|attempt| match attempt {
        AttemptEnd::Succeeded => "succeeded",
        AttemptEnd::Failed => "failed",
        AttemptEnd::Interrupted => "interrupted",
    });
    Value::Text(word.map(str::to_owned))
}

fn released(row: &Row) -> Result<Released, BackendError> {
    Ok(match row.get("outcome")? {
        "free" => Released::Free,
        "handed off" => Released::HandedOff,
        "here" => Released::HandedOffHere(Handoff::new(
            row.ticket("next_ticket")?,
            row.number("next_number")?,
            FencingToken::new(row.number("next_token")?),
        )),
        "kept" => Released::Kept,
        "not held" => Released::NotHeld,
        _ => return Err(odd("outcome")),
    })
}
