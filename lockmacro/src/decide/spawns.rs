//! Finds the code of a function that may run in a spawned task.
//!
//! A future or a closure can reach a spawn through any variable or wrapper, so each one counts as
//! spawned if the function spawns anything outside it. The async block that `#[instrument]` or
//! `#[async_trait]` puts around the whole body has every spawn inside it, and so doesn't count.

use proc_macro2::{Delimiter, TokenStream, TokenTree};

use crate::parse::closure;
use crate::tokens::{is_punct, is_word, regrouped};

/// Drops the code that may be spawned, because a task's effects belong to no function.
pub(super) fn without_spawned(body: TokenStream) -> TokenStream {
    let body: Vec<TokenTree> = body.into_iter().collect();
    match count_spawns(&body) {
        0 => body.into_iter().collect(),
        spawns => drop_deferred(&body, spawns),
    }
}

/// Drops each async block, closure and inner function that has fewer than all `spawns`.
fn drop_deferred(tokens: &[TokenTree], spawns: usize) -> TokenStream {
    let mut kept = TokenStream::new();
    let mut index = 0;
    while let Some((before, rest @ [token, ..])) = tokens.split_at_checked(index) {
        if let Some(deferred) = find_deferred(before, rest)
            && count_spawns(deferred) < spawns
        {
            index += deferred.len();
            continue;
        }
        kept.extend([match token {
            TokenTree::Group(group) => {
                let inside = Vec::from_iter(group.stream());
                regrouped(group, drop_deferred(&inside, spawns)).into()
            }
            token => token.clone(),
        }]);
        index += 1;
    }
    kept
}

/// The async block, closure or inner function that starts `rest`.
fn find_deferred<'a>(before: &[TokenTree], rest: &'a [TokenTree]) -> Option<&'a [TokenTree]> {
    let is_block = |token: &TokenTree| match token {
        // A `$body:block` of `macro_rules` has invisible delimiters.
        TokenTree::Group(group) => matches!(group.delimiter(), Delimiter::Brace | Delimiter::None),
        _ => false,
    };
    let length = match rest {
        [first, block, ..] if is_word(first, "async") && is_block(block) => 2,
        [first, _move, block, ..] if is_word(first, "async") && is_block(block) => 3,
        [first, TokenTree::Ident(_), ..] if is_word(first, "fn") => {
            rest.iter().position(is_block)? + 1
        }
        _ => closure::read(before, rest)?.1,
    };
    rest.get(..length)
}

/// Counts names such as `spawn` and `spawn_blocking`, and actix-web's `web::block`.
fn count_spawns(tokens: &[TokenTree]) -> usize {
    let count = |(index, token): (usize, &TokenTree)| match token {
        TokenTree::Group(group) => count_spawns(&Vec::from_iter(group.stream())),
        TokenTree::Ident(name) if name == "block" => usize::from(match tokens.get(index + 1) {
            Some(TokenTree::Group(next)) => next.delimiter() == Delimiter::Parenthesis,
            Some(next) => is_punct(next, ':'),
            None => false,
        }),
        TokenTree::Ident(name) => usize::from(name.to_string().split('_').any(|it| it == "spawn")),
        TokenTree::Punct(_) | TokenTree::Literal(_) => 0,
    };
    tokens.iter().enumerate().map(count).sum()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::decide::interruptions::find_effect;

    fn counts(body: &str) -> bool {
        let body = body.replace("EFFECT", "start_effect()");
        find_effect(without_spawned(body.parse().unwrap())).is_some()
    }

    #[test]
    fn an_effect_in_a_block_or_closure_does_not_count_beside_a_spawn() {
        for body in [
            "let task = async { EFFECT; }; spawn(task.in_current_span())",
            "let mut task = async move { EFFECT; }; set.spawn(task)",
            "spawn(TENANT.scope(1, async { EFFECT; }))",
            "spawn(locks.scope(async { EFFECT; }))",
            "spawn(async { EFFECT; spawn(audit()); })",
            "async { EFFECT; }.await; spawn(audit());",
            "[async { EFFECT; }].map(tokio::spawn)",
            "pool.spawn_pinned(|| async { EFFECT; })",
            "spawn_blocking(move || charge::<A, B>(EFFECT))",
            "let work = |a, b| -> Result<A, B> { EFFECT; }; web::block(work)",
            "let work = async |id| { EFFECT; }; spawn::<_>(work(1))",
            "async fn work() { EFFECT; } spawn(work())",
            "let instrumented = async move { spawn(async { EFFECT; }) };",
        ] {
            assert!(!counts(body), "{body}");
        }
    }

    #[test]
    fn an_effect_counts_if_nothing_around_it_can_be_spawned() {
        for body in [
            "let task = async { charge() }; EFFECT; spawn(task)",
            "timeout(limit, async { EFFECT; }).await",
            "let block = 1; if block { retry(|| EFFECT) }",
            "Box::pin(async move { async move { EFFECT; spawn(audit()); }.await })",
            "if a || b? || c | d { EFFECT; } spawn(audit());",
            "match a { A | B => EFFECT, C | D => spawn(audit()) }",
            "join(a.map(|it| it.id), EFFECT); spawn(audit());",
        ] {
            assert!(counts(body), "{body}");
        }
    }
}
