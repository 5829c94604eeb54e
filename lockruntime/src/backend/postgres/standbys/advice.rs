//! Says why payments wait, and what to do. The advice must also work under a cluster manager, which
//! recreates a slot that you drop, and may promote any of its members.

use super::look::{Look, Receiver};
use super::rule::{Obstacle, is_default_name};
use crate::schema::sqlstate::identifier;

/// Says who is awaited, and what to do.
pub(in crate::backend::postgres) fn describe(obstacle: Obstacle<'_>, look: &Look) -> String {
    let (Obstacle::Hidden(standby) | Obstacle::Behind(standby) | Obstacle::Away(standby)) =
        obstacle;
    let label = standby.label();
    let problem = match obstacle {
        Obstacle::Hidden(_) => describe_hidden(label, look),
        Obstacle::Behind(_) if standby.flushed > Some(look.position) => format!(
            "the standby {label} has diverged from this primary, so it can't receive the latest \
             writes. Rewind or rebuild it"
        ),
        Obstacle::Behind(_) => format!(
            "the standby {label} lacks the latest writes, so a failover could lose them. Check its \
             link and its disk"
        ),
        Obstacle::Away(_) => describe_away(standby, look),
    };
    // Standbys often share a default name, which would then exempt all of them.
    let namesakes = look.receivers.iter().filter(|it| it.name == standby.name);
    let has_own_name = namesakes.count() == 1 && !is_default_name(label);
    let exemption = if standby.keeps_slot || has_own_name {
        format!("add {label}")
    } else {
        "give it an application_name of its own, and add that".to_owned()
    };
    format!(
        "{problem}. Only if it is a backup tool, or a replica that no failover can promote, \
         {exemption} to LOCK_NEVER_PROMOTED: if it is ever promoted, retries can pay twice"
    )
}

/// A standby that can't follow stays connected, but leaves its slot unused.
fn describe_hidden(label: &str, look: &Look) -> String {
    let (cause, repair) = if look.receivers.iter().any(|it| it.process.is_none()) {
        (
            "is connected but streams from no slot, as when it can't follow this primary after a \
             failover",
            "Then read that standby's log, and rewind or rebuild it if it has diverged",
        )
    } else {
        (
            "uses no replication slot",
            "You can also give it a slot, or list only standbys in synchronous_standby_names",
        )
    };
    format!(
        "the standby {label} {cause}, and this role can't see how far it is. {}. {repair}",
        advise_grant(look)
    )
}

pub(in crate::backend::postgres) fn advise_grant(look: &Look) -> String {
    format!("Run GRANT pg_read_all_stats TO {}", identifier(&look.role))
}

fn describe_away(slot: &Receiver, look: &Look) -> String {
    let label = slot.label();
    let (state, end) = if slot.predates_promotion {
        (
            "hasn't followed this server since its promotion",
            "30 s after this process first missed it",
        )
    } else {
        ("is away", describe_end_of_absence(look))
    };
    let new_process = if look.dates_slots {
        "A new process may wait again"
    } else {
        "Each new process waits again"
    };
    format!(
        "the standby of the replication slot {label} {state}, so a failover could lose the latest \
         writes. Payments go on without it {end}. Check that it hasn't been promoted, and then \
         start or repair it. If it is gone for good and no cluster manager such as Patroni would \
         recreate its slot, which restarts the wait, run SELECT \
         pg_drop_replication_slot('{label}'). {new_process}, so to get `lockctl record` or `copy` \
         through, add {label} to LOCK_NEVER_PROMOTED for that command alone, and run it again \
         after a failover"
    )
}

/// When an unused slot stops pausing payments on this server.
pub(in crate::backend::postgres) fn describe_end_of_absence(look: &Look) -> &'static str {
    if look.dates_slots {
        "five minutes after it was last connected, or after the process first missed it"
    } else {
        "five minutes after the process first missed it"
    }
}

/// `refusal` is the error with which the rival's host now answers a login.
pub(super) fn describe_rival(address: &str, is_stranger: bool, refusal: Option<&str>) -> String {
    let problem = if is_stranger {
        format!(
            "a standby is away, and {address} is the primary of another cluster, which other \
             processes with this URL may use. Remove the wrong host from the URL"
        )
    } else {
        format!(
            "{address} is a primary too, so one of the two has been replaced, and will lose its \
             latest writes. Ask your cluster manager which one is the leader, and stop PostgreSQL \
             on the other"
        )
    };
    let doubt = refusal.map_or_else(String::new, |error| {
        format!(". That was its last answer, and it holds while that host refuses logins ({error})")
    });
    format!(
        "{problem}{doubt}. Don't drop a slot or set LOCK_NEVER_PROMOTED, because retries could then \
         pay twice"
    )
}
