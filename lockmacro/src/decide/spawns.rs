//! Finds the tasks that a function spawns, by the names of the usual functions.

use proc_macro2::{Delimiter, Ident, TokenStream, TokenTree};

use crate::tokens::regrouped;

/// tokio's functions, and actix-web's `web::block`.
const SPAWNS: [&str; 5] = [
    "spawn",
    "spawn_blocking",
    "spawn_local",
    "spawn_on",
    "block",
];

/// Drops the code of spawned tasks, whose effects belong to no function.
pub(super) fn without_spawned(tokens: TokenStream) -> TokenStream {
    let tokens: Vec<TokenTree> = tokens.into_iter().collect();
    let mut kept = TokenStream::new();
    let mut rest = tokens.as_slice();
    while let [first, after @ ..] = rest {
        let task = find_task(first, after).filter(|task| !is_scoped(task));
        rest = after.get(task.map_or(0, <[_]>::len)..).unwrap_or_default();
        kept.extend([match first {
            TokenTree::Group(group) => regrouped(group, without_spawned(group.stream())).into(),
            token => token.clone(),
        }]);
    }
    kept
}

/// The tokens after `first` that make a task: the arguments of a spawn, or the rest of a `let`
/// whose variable is spawned later.
fn find_task<'a>(first: &TokenTree, after: &'a [TokenTree]) -> Option<&'a [TokenTree]> {
    match after {
        [arguments, ..] if spawned_by(first, arguments).is_some() => after.get(..1),
        [TokenTree::Ident(name), ..] if is_word(first, "let") && is_spawned(name, after) => after
            .split(|token| matches!(token, TokenTree::Punct(it) if it.as_char() == ';'))
            .next(),
        _ => None,
    }
}

fn spawned_by(function: &TokenTree, arguments: &TokenTree) -> Option<TokenStream> {
    let TokenTree::Group(group) = arguments else {
        return None;
    };
    let is_spawn = SPAWNS.iter().any(|name| is_word(function, name));
    (is_spawn && group.delimiter() == Delimiter::Parenthesis).then(|| group.stream())
}

fn is_spawned(name: &Ident, tokens: &[TokenTree]) -> bool {
    let mut pairs = tokens.iter().zip(tokens.iter().skip(1));
    pairs.any(|(before, token)| match (spawned_by(before, token), token) {
        (Some(task), _) => *name == task.to_string(),
        (None, TokenTree::Group(group)) => is_spawned(name, &Vec::from_iter(group.stream())),
        _ => false,
    })
}

/// A `scope` inside the task's own block comes too late to find the function that has spawned it.
fn is_scoped(task: &[TokenTree]) -> bool {
    let is_scope = |token: &TokenTree| is_word(token, "scope");
    match task {
        [TokenTree::Group(arguments)] => arguments.stream().into_iter().any(|it| is_scope(&it)),
        statement => statement.iter().any(is_scope),
    }
}

fn is_word(token: &TokenTree, word: &str) -> bool {
    matches!(token, TokenTree::Ident(ident) if ident == word)
}
