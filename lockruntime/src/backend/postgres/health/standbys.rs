//! Whom calls with `"refuse"` wait for, and who will pause them.

use std::time::Duration;

use super::{Verdict, problem};
use crate::backend::postgres::pool::Pool;
use crate::backend::postgres::standbys::look::{Look, Receiver};
use crate::backend::postgres::standbys::rule::{self, Obstacle};
use crate::backend::postgres::standbys::{NeverPromoted, Standbys, advice, rivals};
use crate::error::BackendError;
use crate::os::clock;

/// A standby that lags by more counts as a problem.
const LONGEST_LAG: Duration = Duration::from_secs(2);

/// Looks again until the standbys have reached the first look's position, as a payment does.
pub(super) async fn await_standbys(
    pool: &Pool,
    standbys: &Standbys,
) -> Result<(Look, u64), BackendError> {
    let exempt = &standbys.never_promoted;
    let give_up = clock::now() + LONGEST_LAG;
    let mut look = standbys.looker.look(pool).await?;
    let target = look.position;
    while !rule::is_synchronous(&look, exempt)
        && let Some(Obstacle::Behind(_)) = rule::find_obstacle(&look, exempt, target)
        && clock::now() < give_up
    {
        clock::sleep(LONGEST_LAG / 40).await;
        look = standbys.looker.look(pool).await?;
    }
    Ok((look, target))
}

/// It has no earlier looks, so it judges as a process that has just started.
pub(super) async fn check(
    pool: &Pool,
    look: &Look,
    exempt: &NeverPromoted,
    target: u64,
) -> Verdict {
    if !pool.connector().has_one_host()
        && rule::find_latest_absence(look, exempt).is_some()
        && let Some(cause) = rivals::find_rival(pool.connector(), look.server).await
    {
        return problem(format!("calls with \"refuse\" are paused, because {cause}"));
    }
    judge(look, exempt, target)
}

fn judge(look: &Look, exempt: &NeverPromoted, target: u64) -> Verdict {
    let is_synchronous = rule::is_synchronous(look, exempt);
    let is_connected = |it: &Receiver| it.process.is_some();
    let awaited = list(look, |it| is_connected(it) && exempt.counts(it, look));
    let obstacle = if is_synchronous {
        None
    } else {
        rule::find_obstacle(look, exempt, target)
    };
    let mut sentences = vec![match (obstacle, &awaited) {
        (Some(obstacle), _) => describe_stop(obstacle, look),
        (None, _) if is_synchronous => {
            "calls with \"refuse\" start at once, because commits are synchronous".to_owned()
        }
        (None, None) => "calls with \"refuse\" wait for no standby".to_owned(),
        (None, Some(awaited)) => format!(
            "calls with \"refuse\" wait for {awaited}, and pause while a standby lags or hangs"
        ),
    }];
    if let Some(Obstacle::Away(_)) = obstacle {
        sentences.push(
            "That is what a new process finds. A service that has missed this standby for long \
             enough has already stopped waiting"
                .to_owned(),
        );
    }
    let is_blind = |it: &Receiver| {
        is_connected(it) && exempt.counts(it, look) && it.slot.is_some() && !it.shows_details
    };
    let needs_grant = !is_synchronous && look.receivers.iter().any(is_blind);
    if needs_grant {
        sentences.push(format!(
            "They will fail while a standby can't follow after a failover, because this role \
             can't see the state of a standby. {}",
            advice::advise_grant(look)
        ));
    }
    let leaves_slot = |it: &Receiver| is_connected(it) && exempt.counts_slot_of(it);
    if !is_synchronous && let Some(slots) = list(look, leaves_slot) {
        sentences.push(format!(
            "They also pause while {slots} is away and no other standby is connected, until {}. \
             Add the slot of each backup or replica that no failover can promote, such as one with \
             Patroni's tag nofailover, to LOCK_NEVER_PROMOTED. That avoids pauses, and also \
             prevents a second payment, because such a replica otherwise confirms in place of a \
             standby that is away. Name no other, because retries can pay twice if it is promoted",
            advice::describe_end_of_absence(look)
        ));
    }
    if let Some(slots) = list(look, |it| !is_connected(it) && exempt.counts(it, look)) {
        sentences.push(format!(
            "Unused slots that pause them unless a standby is connected or commits are \
             synchronous: {slots}"
        ));
    }
    let is_idle = |it: &Receiver| !is_connected(it) && !exempt.counts(it, look);
    let has_expired = |it: &Receiver| it.flushed.is_some() && !exempt.exempts(it);
    if let Some(slots) = list(look, |it| is_idle(it) && has_expired(it)) {
        sentences.push(format!(
            "Unused slots that count again for five minutes after each restart: {slots}"
        ));
    }
    if let Some(slots) = list(look, |it| is_idle(it) && !has_expired(it)) {
        sentences.push(format!("Unused slots that don't count: {slots}"));
    }
    if let Some(others) = list(look, |it| is_connected(it) && !exempt.counts(it, look)) {
        sentences.push(format!("Receivers that don't count: {others}"));
    }
    // With `*`, any backup can confirm a commit, and calls then need each standby's position.
    let (_, listed) = rule::parse_synchronous_names(&look.synchronous_names);
    let needs_positions = !is_synchronous || listed.iter().any(|name| name == "*");
    let is_slotless = |it: &Receiver| {
        needs_positions && it.is_physical && it.slot.is_none() && !exempt.exempts(it)
    };
    let hidden = list(look, |it| {
        is_slotless(it) && !it.shows_details && !it.only_copies
    });
    if is_synchronous && let Some(hidden) = &hidden {
        sentences.push(format!(
            "But they will fail during each backup, because synchronous_standby_names has `*`, and \
             there is no slot for {hidden}. List your standbys there, or grant pg_read_all_stats"
        ));
    }
    if let Some(slotless) = list(look, |it| is_slotless(it) && it.shows_details) {
        sentences.push(format!(
            "Your service's role needs pg_read_all_stats too, because there is no slot for \
             {slotless}"
        ));
    }
    let naming = check_names(look, exempt);
    sentences.extend(naming.clone());
    sentences.push(format!(
        "This was judged as the role {}, with {exempt}; use your service's URL and variable",
        look.role
    ));
    let text = sentences.join(". ");
    if obstacle.is_some() || needs_grant || hidden.is_some() || naming.is_some() {
        problem(text)
    } else {
        Ok(text)
    }
}

/// A name that misses its read replica lets that replica confirm in place of a real standby.
fn check_names(look: &Look, exempt: &NeverPromoted) -> Option<String> {
    if let Some(unclear) = list(look, |it| exempt.is_unclear(it)) {
        return Some(format!(
            "LOCK_NEVER_PROMOTED has the application_name of {unclear}. Remove that name. Then \
             name only the receivers that no failover promotes: by their slot, or without one, by \
             an application_name that no standby shares"
        ));
    }
    let unmatched = exempt.list_unmatched(look).join(", ");
    let standbys = look.receivers.iter().filter(|it| exempt.counts(it, look));
    (!unmatched.is_empty() && standbys.count() > 1).then(|| {
        format!(
            "LOCK_NEVER_PROMOTED has {unmatched}, but this role sees no such slot or receiver. If \
             you meant a read replica that is connected, it still counts as a standby, and can \
             confirm in place of a real one. Give its slot, or without one, its application_name"
        )
    })
}

fn describe_stop(obstacle: Obstacle<'_>, look: &Look) -> String {
    let effect = match obstacle {
        Obstacle::Hidden(_) => "fail",
        Obstacle::Behind(_) | Obstacle::Away(_) => "are paused",
    };
    format!(
        "calls with \"refuse\" {effect}, because {}",
        advice::describe(obstacle, look)
    )
}

/// The labels of the selected receivers, if there are any.
fn list(look: &Look, is_selected: impl Fn(&Receiver) -> bool) -> Option<String> {
    let selected = look.receivers.iter().filter(|it| is_selected(it));
    let mut labels: Vec<_> = selected.map(Receiver::label).collect();
    labels.sort_unstable();
    (!labels.is_empty()).then(|| labels.join(", "))
}
