//! Finds stacked attributes whose order of locks can deadlock.
//!
//! The lower one locks first, which is easy to misread. And with two keys of one kind, such as the
//! accounts of a transfer, the caller's arguments decide the order, so opposite calls deadlock. A
//! list doesn't, because the runtime sorts it.

use proc_macro2::TokenTree;
use quote::ToTokens;
use syn::LitStr;

use crate::decide::key::is_named;
use crate::decide::mistake::Mistake;
use crate::parse::allow::Check;
use crate::parse::args::Args;
use crate::parse::argument::Argument;
use crate::parse::template::{self, Field, Piece};
use crate::parse::value::{Length, Mode};

/// A key's template, without the spelling of its placeholders.
#[derive(Default, PartialEq)]
struct Shape {
    /// The template's text, with `None` for each placeholder.
    texts: Vec<Option<String>>,
    /// The variable of each placeholder, or its expression in `with`, and the fields after it.
    values: Vec<(String, Vec<Field>)>,
}

impl Shape {
    fn read(key: &LitStr, args: &Args) -> Self {
        let mut shape = Self::default();
        for piece in template::parse(&key.value()).unwrap_or_default() {
            match piece {
                Piece::Text(text) => shape.texts.push(Some(text)),
                Piece::Value(value) => {
                    let mut computed = args.with.names().zip(args.with.expressions());
                    let source = match computed.find(|(name, _)| is_named(name, &value.root)) {
                        Some((_, expression)) => expression.to_token_stream().to_string(),
                        None => value.root,
                    };
                    shape.texts.push(None);
                    shape.values.push((source, value.fields));
                }
            }
        }
        shape
    }
}

fn read_shapes(args: &Args) -> impl Iterator<Item = Shape> {
    args.keys.iter().map(|key| Shape::read(key, args))
}

/// `inner` is the upper attribute, and `outer` has those below it, which lock first.
pub(super) fn check(inner: &Args, outer: &[Args]) -> Option<Mistake> {
    let queues = inner.mode == Mode::Queue && !matches!(inner.wait, Some(Length::Millis(0)));
    if outer.is_empty() || !queues {
        return None;
    }
    check_kinds(inner, outer).or_else(|| check_reading_order(inner, outer))
}

/// A stack with `once` has only one right order, which `commits.rs` checks.
fn check_reading_order(inner: &Args, outer: &[Args]) -> Option<Mistake> {
    if inner.has(Argument::Once) {
        return None;
    }
    let lower = outer.iter().find(|args| !args.has(Argument::Once))?;
    let (held, wanted) = (lower.keys.first()?.token(), inner.keys.first()?.token());
    let message = format!(
        "the lower attribute locks first, so a call holds {held} while it waits for {wanted}, and \
         can deadlock with code that takes them in the other order. A running service keeps its \
         order, because after a swap, old and new instances would deadlock. In new code, put the \
         lock that must come first at the bottom"
    );
    Some(Mistake::unless(
        "this order is right, or already deployed",
        Check::LowerFirst,
        inner.span(Argument::Key)?,
        &message,
    ))
}

fn check_kinds(inner: &Args, outer: &[Args]) -> Option<Mistake> {
    // A call doesn't queue for a key that it already holds.
    let held: Vec<Shape> = outer.iter().flat_map(read_shapes).collect();
    let wanted: Vec<Shape> = read_shapes(inner)
        .filter(|key| !held.contains(key))
        .collect();
    let is_alike = |held: Shape| wanted.iter().any(|key| key.texts == held.texts);
    let mut stack = vec![inner];
    stack.extend(outer.iter().filter(|args| read_shapes(args).any(is_alike)));
    if stack.len() == 1 {
        return None;
    }
    let advice = advise(inner, &stack);
    let note = format!(
        "these attributes lock keys of one kind in the order of the arguments, the lower one \
         first, so two calls with opposite arguments can deadlock. {advice}"
    );
    Some(Mistake::with_unsafe_edit(
        "the caller sorts the keys",
        Check::StackedKeys,
        inner.span(Argument::Key)?,
        &note,
    ))
}

/// Only shows the list if it can replace the attributes without changing anything else.
fn advise(inner: &Args, stack: &[&Args]) -> String {
    if stack.iter().any(|args| args.has(Argument::Once)) {
        return "Lock them with a list in one attribute, and put `once` above it, with a key that \
                identifies the user and the request"
            .to_owned();
    }
    let options = collect_options(inner);
    if stack.iter().any(|args| collect_options(args) != options) {
        return "If they have the same manager, lock them with a list in one attribute. Its \
                arguments apply to every key, so keep those that protect the most"
            .to_owned();
    }
    let mut keys: Vec<String> = Vec::new();
    for key in stack.iter().flat_map(|args| &args.keys) {
        let key = key.token().to_string();
        if !keys.contains(&key) {
            keys.push(key);
        }
    }
    format!("Write one attribute with `key = [{}]`", keys.join(", "))
}

/// The text of the arguments, sorted, and without the key and the default mode.
fn collect_options(args: &Args) -> Vec<String> {
    let tokens: Vec<TokenTree> = args.tokens.clone().into_iter().collect();
    let mut options: Vec<String> = tokens
        .split(|token| matches!(token, TokenTree::Punct(punct) if punct.as_char() == ','))
        .map(|option| option.iter().map(ToString::to_string).collect())
        .collect();
    options.retain(|option| {
        !option.is_empty() && !option.starts_with("key=") && option != "mode=\"queue\""
    });
    options.sort();
    options
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The attributes are separated by `/`, from the top, and each starts with its key.
    fn report(stack: &str) -> Option<String> {
        let parse = |text: &str| {
            let tokens = format!("key = {text}").replace('\'', "\"").parse().unwrap();
            let mut errors = Vec::new();
            let args = Args::parse(tokens, &mut errors);
            assert!(errors.is_empty(), "{errors:?}");
            args
        };
        let stack: Vec<_> = stack.split('/').map(parse).collect();
        check(&stack[0], &stack[1..]).map(|message| message.to_string().replace('"', "'"))
    }

    #[test]
    fn attributes_that_agree_get_their_own_keys_as_a_list() {
        for (stack, list) in [
            ("'a:<x>' / 'a:{y}'", "['a:<x>', 'a:{y}']"),
            (
                "'a:<t>:<r.0>' / 'a:<t>:<r.1>'",
                "['a:<t>:<r.0>', 'a:<t>:<r.1>']",
            ),
            ("'a:<x>' / 'b', wait = '1s' / 'a:<y>'", "['a:<x>', 'a:<y>']"),
            ("'a:<x>' / 'a:<y>' / 'a:<z>'", "['a:<x>', 'a:<y>', 'a:<z>']"),
            ("['a:<x>', 'b'] / ['b', 'a:<y>']", "['a:<x>', 'b', 'a:<y>']"),
            (
                "'a:<x>', within = tx / 'a:<y>', within = tx",
                "['a:<x>', 'a:<y>']",
            ),
            (
                "'a:<x>', wait = '1s', lease = l, / 'a:<y>', lease=l, mode = 'queue', wait = '1s'",
                "['a:<x>', 'a:<y>']",
            ),
        ] {
            let message = report(stack).unwrap();
            assert!(message.contains(&format!("`key = {list}`")), "{message}");
        }
    }

    #[test]
    fn no_list_is_shown_if_it_would_lose_an_argument_or_not_compile() {
        for stack in [
            "'a:<x>', lease = '5s' / 'a:<y>'",
            "'a:<x>' / 'a:<y>', mode = 'reject'",
            "'a:<x>', access = 'read' / 'a:<y>', access = 'write'",
            "'a:<x>', once = '1h' / 'a:<y>', once = '1h'",
            "'a:<id>', with(id = x) / 'a:<id>', with(id = y)",
        ] {
            assert!(!report(stack).unwrap().contains("key = ["), "{stack}");
        }
    }

    #[test]
    fn any_other_stack_that_queues_must_confirm_its_order() {
        for stack in [
            "'a:<x>' / 'a:{x}'",
            "'a:<x>', wait = '1s' / 'b:<y>', mode = 'reject'",
            "'a:<x>:<k>', permits = 2 / 'a:<y>'",
            "'a:<x>' / ['a:<y>', 'a:<x>']",
            "'a:<x>', within = tx / 'b:<y>', within = tx",
        ] {
            let message = report(stack).unwrap();
            assert!(message.ends_with("`allow(lower_first)`"), "{message}");
        }
    }

    #[test]
    fn a_stack_with_once_or_without_a_queue_is_accepted() {
        for stack in [
            "'a:<x>', within = tx / 'b:<y>', within = tx, once = '1h'",
            "'a:<x>', mode = 'reject' / 'a:<y>'",
            "'a:<x>', mode = 'skip' / 'a:<y>'",
            "'a:<x>', wait = '0s' / 'a:<y>'",
            "'t:<x>:<k>', once = '1h' / ['a:<x>', 'a:<y>']",
        ] {
            assert_eq!(report(stack), None, "{stack}");
        }
    }
}
