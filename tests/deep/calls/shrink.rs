//! Removes from a failing program whatever the failure doesn't need.

use crate::program::{Action, Form, Handle, Lock, Mode, Step, USUAL_LEASE};

/// Returns the smallest program for which `find_failure` finds one, and that failure. We keep the
/// failure instead of running the program again, because it may not repeat.
pub(crate) fn shrink<F>(
    mut smallest: (Step, F),
    find_failure: impl Fn(&Step) -> Option<F>,
) -> (Step, F) {
    let try_program = |program| find_failure(&program).map(|failure| (program, failure));
    while let Some(smaller) = simplify(&smallest.0).into_iter().find_map(try_program) {
        smallest = smaller;
    }
    smallest
}

/// Returns each tree that is simpler by one change.
fn simplify(step: &Step) -> Vec<Step> {
    let mut simpler = Vec::new();
    for (index, child) in step.children.iter().enumerate() {
        let mut replacements = vec![Vec::new()];
        if !step.action.is_concurrent() && !child.children.is_empty() {
            replacements.push(child.children.clone());
        }
        replacements.extend(simplify(child).into_iter().map(|child| vec![child]));
        for replacement in replacements {
            let mut step = step.clone();
            step.children.splice(index..=index, replacement);
            simpler.push(step);
        }
    }
    for action in simplify_action(&step.action) {
        if action != step.action {
            simpler.push(Step {
                action,
                ..step.clone()
            });
        }
    }
    simpler
}

fn simplify_action(action: &Action) -> Vec<Action> {
    if let Action::Call(lock) = action {
        simplify_lock(lock).map(Action::Call).collect()
    } else if let Action::Task { manager, at } = *action {
        vec![
            Action::Task { manager, at: 0 },
            Action::Task { manager: 0, at },
        ]
    } else if let Action::Spawn { scope, .. } = *action {
        let then = Handle::Await;
        vec![Action::Spawn { scope, then }]
    } else {
        Vec::new()
    }
}

fn simplify_lock(lock: &Lock) -> impl Iterator<Item = Lock> {
    let edits: [fn(&mut Lock); _] = [
        |lock| lock.form = Form::Run,
        |lock| lock.keys.truncate(1),
        |lock| lock.keys = lock.keys.split_off(lock.keys.len() - 1),
        |lock| lock.mode = Mode::Queue,
        |lock| lock.wait = None,
        |lock| lock.lease = USUAL_LEASE,
        |lock| lock.max_hold = None,
        |lock| lock.min_hold = None,
        |lock| lock.once = None,
        |lock| lock.refuses = false,
        |lock| lock.is_unrenewed = false,
        |lock| lock.is_shared = false,
        |lock| lock.in_background = false,
        |lock| lock.continues = false,
    ];
    edits.into_iter().filter_map(|edit| {
        let mut lock = lock.clone();
        edit(&mut lock);
        lock.is_valid().then_some(lock)
    })
}
