//! `release`: takes a lock from the given owner, and from nobody else. `forget`: deletes a stored result.

use super::database::Connection;
use super::render;
use super::{NOT_HELD, Outcome, SUCCESS, Screen, Stop, USAGE_ERROR, advice};
use crate::backend::Released;
use crate::key::LockKey;
use crate::manager::{Forgotten, LockManager};
use crate::report::{label, time};
use crate::stored::{self, StoredResult};
use crate::token::OwnerToken;

/// `lockctl release`.
pub(super) async fn release(
    locks: &LockManager,
    key: &str,
    owner: &str,
    screen: &mut Screen<'_>,
) -> Outcome {
    let Some(owner) = OwnerToken::parse(owner.trim()) else {
        let message = "--owner must be 32 hexadecimal digits, as printed by lockctl show";
        return Err(Stop::Failed(message.to_owned(), USAGE_ERROR));
    };
    let (held, released) = locks.evict_owner(key, owner).await?;
    let done = released != Released::NotHeld;
    if !done {
        advice::about_pasted(key, "release", &format!(" --owner {owner}"), screen)?;
    }
    if screen.json {
        let handed_off = matches!(released, Released::HandedOff | Released::HandedOffHere(_));
        let value = serde_json::json!({ "key": key, "released": done, "handedOff": handed_off });
        writeln!(screen.out, "{}", render::json(&value))?;
        return Ok(if done { SUCCESS } else { NOT_HELD });
    }
    let Some(held) = held.filter(|_| done) else {
        writeln!(
            screen.complaints,
            "lockctl: this owner no longer holds {}, so nothing was released",
            label(key)
        )?;
        return Ok(NOT_HELD);
    };
    let now = match released {
        Released::HandedOff | Released::HandedOffHere(_) => "the first waiter now holds the lock",
        Released::Free | Released::Kept | Released::NotHeld => {
            "the lock is free, or goes to the first waiter immediately"
        }
    };
    writeln!(screen.out, "released {}: {now}", label(key))?;
    let third = held.lease.unwrap_or(held.left) / 3;
    writeln!(
        screen.out,
        "if the old holder is still alive, it stops at its next renewal (within {}) or, if it \
         doesn't renew, when its lease expires (in {}). Until then two calls can run \
         concurrently, so your database should reject fencing tokens below {}",
        time(third),
        time(held.left),
        held.token.get().saturating_add(1)
    )?;
    Ok(SUCCESS)
}

/// `lockctl forget`.
pub(super) async fn forget(
    locks: &LockManager,
    key: &str,
    database: Option<&str>,
    screen: &mut Screen<'_>,
) -> Outcome {
    let stored_key = locks.stored_key_as_listed(key).await?;
    let deletion = delete(locks, key, &stored_key, database);
    let (committed, outcome) = match database {
        Some(_) => locks.run_without_holder(&stored_key, deletion).await??,
        None => deletion.await?,
    };
    let is_claim = committed.is_some_and(|it| stored::is_claim(&it.text));
    let forgotten = outcome == Forgotten::Deleted;
    let is_only_marked = outcome == Forgotten::OnlyMarked;
    if !forgotten {
        advice::about_pasted(key, "forget", &advice::database(database), screen)?;
    }
    if screen.json {
        let value = serde_json::json!({ "key": key, "forgotten": forgotten });
        writeln!(screen.out, "{}", render::json(&value))?;
    } else if forgotten {
        writeln!(
            screen.out,
            "forgot the {} of {}: the next call will run the function",
            if is_claim { "claim" } else { "result" },
            label(key)
        )?;
    } else if !is_only_marked {
        let (app, environment) = locks.system();
        writeln!(
            screen.complaints,
            "lockctl: {} has no stored result, and no mark of an interrupted attempt, under app \
             {app} and env {environment}",
            label(key)
        )?;
    }
    if is_only_marked {
        writeln!(
            screen.complaints,
            "lockctl: {} has no result, but the mark of an interrupted attempt, so nothing was \
             changed. That attempt may have done its work, so find out, and record the answer with \
             `resolve`. This prints the commands: {}",
            label(key),
            screen
                .advice
                .command("show", key, &advice::database(database))
        )?;
    } else if database.is_none() && !screen.json {
        writeln!(screen.complaints, "lockctl: {}", advice::ADD_DATABASE)?;
    }
    Ok(if forgotten { SUCCESS } else { NOT_HELD })
}

/// Returns what the database had, and what has become of the key.
async fn delete(
    locks: &LockManager,
    key: &str,
    stored_key: &LockKey,
    database: Option<&str>,
) -> Result<(Option<StoredResult>, Forgotten), Stop> {
    let mut committed = None;
    if let Some(url) = database {
        let connection = Connection::to(url)?;
        committed = connection.result(locks, key, true).await?;
        connection.close().await;
    }
    let outcome = locks.forget_in_backend(stored_key, committed.is_some());
    Ok((committed, outcome.await?))
}
