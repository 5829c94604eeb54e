//! Warns if two functions have the same key template, but don't exclude each other: one has
//! `within` and the other a plain lock, or their managers have different names. Also warns if one
//! leaves marks that the other ignores.
//!
//! There is one entry for each key of each attribute, however many managers call it.

use std::panic::Location;
use std::ptr;
use std::sync::OnceLock;
use std::sync::atomic::{Ordering, fence};

use crate::telemetry;

/// Where a function's lock is.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum LockKind {
    /// Only in the manager's storage.
    Plain,
    /// Only in the caller's transaction.
    Within,
    /// In both.
    Transaction,
}

/// What a function has to do with the marks on its key.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Marks {
    /// It has `once` and `on_interrupted`.
    Leaves,
    /// It holds the key alone, with neither `once` nor `on_mark`.
    Ignores,
    Unconcerned,
}

/// An annotated function. Methods of different types can share a path, and functions from one
/// `macro_rules` call share a location.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Site {
    pub(super) path: &'static str,
    pub(super) location: &'static Location<'static>,
}

/// One key of one function.
struct Usage {
    site: Site,
    template: &'static str,
    kind: LockKind,
    marks: Marks,
    /// The key prefix, made of `app` and `env`, of the manager that this function used first.
    prefix: Box<str>,
    /// A second prefix, if the function has used a manager with other names. Two are enough to
    /// find a mismatch, because no other function's prefix can equal both.
    other_prefix: OnceLock<Box<str>>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Mismatch {
    Kinds,
    /// This function ignores marks. Each such function needs its own edit, and so its own warning.
    Marks(Site),
    Names,
}

/// Spread by line number, so that a call doesn't search through all functions of the program.
static USAGES: [List<Usage>; 61] = [const { List::new() }; 61];
static WARNED: List<(Mismatch, &str)> = List::new();

/// Notes a call whose manager has this key prefix. Each mismatch warns once per template.
pub(super) fn note(
    site: Site,
    template: &'static str,
    kind: LockKind,
    marks: impl Fn() -> Marks,
    prefix: &str,
) {
    // without that feature, a warning goes nowhere
    if !cfg!(feature = "tracing") {
        return;
    }
    let Some(usages) = USAGES.get(site.location.line() as usize % USAGES.len()) else {
        return;
    };
    // Addresses are faster to compare. If the compiler copies a constant, that only adds an entry.
    let (usage, mut is_new) = usages.find_or_push(
        |usage| {
            ptr::eq(usage.site.location, site.location)
                && ptr::eq(usage.site.path, site.path)
                && ptr::eq(usage.template, template)
                && usage.kind == kind
        },
        || Usage {
            site,
            template,
            kind,
            marks: marks(),
            prefix: prefix.into(),
            other_prefix: OnceLock::new(),
        },
    );
    if *usage.prefix != *prefix {
        usage.other_prefix.get_or_init(|| {
            is_new = true;
            prefix.into()
        });
    }
    if is_new {
        warn_of_mismatches(usage, prefix);
    }
}

#[cold]
fn warn_of_mismatches(usage: &Usage, prefix: &str) {
    // Of two first calls at once, at least one must see the other's entry.
    fence(Ordering::SeqCst);
    let template = usage.template;
    let own_shape = shape(template);
    let warn_once = |mismatch, advice: String| {
        let (_, is_first) = WARNED.find_or_push(
            |(warned, template)| *warned == mismatch && shape(template) == own_shape,
            || (mismatch, template),
        );
        if is_first {
            telemetry::advise(&advice);
        }
    };
    let usages = USAGES.iter().flat_map(List::iter);
    for other in usages.filter(|other| shape(other.template) == own_shape) {
        let kinds = [usage.kind, other.kind];
        let mut prefixes = std::iter::once(&other.prefix).chain(other.other_prefix.get());
        if kinds.contains(&LockKind::Plain) && kinds.contains(&LockKind::Within) {
            let advice = format!(
                "the key {template:?} is used by one function with `within` and by another with a \
                 plain lock. They don't exclude each other or share results; use `within` or \
                 `transaction` in every function with this key"
            );
            warn_once(Mismatch::Kinds, advice);
        } else if other.site != usage.site
            && let Some(other_prefix) = prefixes.find(|other| ***other != *prefix)
        {
            let advice = format!(
                "the key {template:?} is used under different `app` and `env` names: by `{}` \
                 under {prefix:?}, and by `{}` under {other_prefix:?}. These calls don't exclude \
                 each other. If they change the same data, give both functions the same \
                 `manager`. Note that a function with `once` won't find its stored results under \
                 new names",
                usage.site.path, other.site.path
            );
            warn_once(Mismatch::Names, advice);
        } else if let Some((once, plain)) = find_ignored_marks(usage, other) {
            let advice = format!(
                "`{}` shares the key {:?} with `{}`, and runs even while nobody knows whether an \
                 interrupted attempt of that function has done its work. Add \
                 `on_mark = \"refuse\"` to its attribute if it cancels or frees something, or \
                 `on_mark = \"run\"` if it is right whatever that outcome is",
                plain.site.path, plain.template, once.site.path
            );
            warn_once(Mismatch::Marks(plain.site), advice);
        }
    }
}

/// Returns the function that leaves marks, and then the one that ignores them.
fn find_ignored_marks<'a>(one: &'a Usage, other: &'a Usage) -> Option<(&'a Usage, &'a Usage)> {
    match (one.marks, other.marks) {
        (Marks::Leaves, Marks::Ignores) => Some((one, other)),
        (Marks::Ignores, Marks::Leaves) => Some((other, one)),
        _ => None,
    }
}

/// A list that only grows. It has no mutex, because a fork could leave one locked.
struct List<T>(OnceLock<Box<(T, Self)>>);

impl<T> List<T> {
    const fn new() -> Self {
        Self(OnceLock::new())
    }

    fn iter(&self) -> impl Iterator<Item = &T> {
        std::iter::successors(self.0.get(), |node| node.1.0.get()).map(|node| &node.0)
    }

    /// Returns the item, and whether this call has added it.
    fn find_or_push(&self, matches: impl Fn(&T) -> bool, new: impl Fn() -> T) -> (&T, bool) {
        let mut list = self;
        let mut is_new = false;
        loop {
            let (item, rest) = &**list.0.get_or_init(|| {
                is_new = true;
                Box::new((new(), Self::new()))
            });
            if is_new || matches(item) {
                return (item, is_new);
            }
            list = rest;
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
