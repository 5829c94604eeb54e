//! Warns if a process uses one key template both with `within` and with a plain lock. Those two don't exclude each other.

use std::sync::OnceLock;

use crate::telemetry;

/// Where a function's lock is.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum LockKind {
    /// Only in the manager's storage.
    Plain,
    /// Only in the caller's transaction.
    Within,
}

/// The templates that this process has used. It has no mutex, because a fork could leave one locked.
static USED: OnceLock<Box<Used>> = OnceLock::new();

struct Used {
    template: &'static str,
    kind: LockKind,
    next: OnceLock<Box<Self>>,
}

/// Notes a call. The first call that shows a template with both kinds warns.
pub(super) fn note(template: &'static str, kind: LockKind) {
    // without that feature, a warning goes nowhere
    if !cfg!(feature = "tracing") {
        return;
    }
    let (mut place, mut is_new) = (&USED, false);
    loop {
        let used = place.get_or_init(|| {
            is_new = true;
            let next = OnceLock::new();
            Box::new(Used {
                template,
                kind,
                next,
            })
        });
        if used.kind == kind && used.template == template {
            break;
        }
        place = &used.next;
    }
    // only the entries before the new one, so that two calls at once don't both warn
    let earlier = std::iter::successors(USED.get(), |used| used.next.get())
        .take_while(|used| used.kind != kind || used.template != template);
    if is_new {
        let same = earlier.filter(|used| shape(used.template) == shape(template));
        let kinds = Vec::from_iter(same.map(|used| used.kind));
        if !kinds.is_empty() && !kinds.contains(&kind) {
            telemetry::advise(&format!(
                "the key {template:?} is used by a function with `within`, and by one with a plain lock. The two don't exclude each other, and \
                 don't share results; give all functions of this key `within` or `transaction`"
            ));
        }
    }
}

/// The characters of the key, with `None` for each placeholder. Neither its name nor its kind of bracket matters.
fn shape(template: &str) -> Vec<Option<char>> {
    let (mut shape, mut rest) = (Vec::new(), template.chars().peekable());
    while let Some(next) = rest.next() {
        // a bracket that is doubled stands for itself
        let is_text = !"<>{}".contains(next) || rest.next_if_eq(&next).is_some();
        if !is_text {
            rest.find(|end| ">}".contains(*end));
        }
        shape.push(is_text.then_some(next));
    }
    shape
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn templates_that_give_the_same_keys_count_as_one() {
        for (one, other, is_same) in [
            ("boleto:<id>", "boleto:{id}", true),
            ("a:{x}:<y.id()>", "a:<user>:{key}", true),
            ("{{<id>}}", "{{{id}}}", true),
            ("a:<<x>>", "a:<<y>>", false),
            ("a:<<id>>", "a:{{id}}", false),
            ("a:{{id}}", "a:{id}", false),
            ("a:{id}:paid", "a:<id>", false),
        ] {
            assert_eq!(shape(one) == shape(other), is_same, "{one} {other}");
        }
    }
}
