//! Finds closures among tokens that aren't parsed otherwise.

use proc_macro2::{TokenStream, TokenTree};
use syn::ExprClosure;
use syn::parse::{ParseStream, Parser};

use crate::tokens::{is_punct, is_word};

/// The keywords after which a `|` starts a closure.
const KEYWORDS: [&str; 5] = ["async", "break", "move", "mut", "return"];

/// The closure whose first `|` starts `rest`, and the number of its tokens.
pub(crate) fn read(before: &[TokenTree], rest: &[TokenTree]) -> Option<(ExprClosure, usize)> {
    // After an operand or a pattern, it means "or".
    let may_start = match before.last() {
        None => true,
        Some(TokenTree::Punct(last)) => !matches!(last.as_char(), '?' | '|'),
        Some(last) => KEYWORDS.iter().any(|word| is_word(last, word)),
    };
    if !may_start || !is_punct(rest.first()?, '|') {
        return None;
    }
    let parser = |input: ParseStream<'_>| Ok((input.parse()?, input.parse::<TokenStream>()?));
    let (closure, after) = parser.parse2(rest.iter().cloned().collect()).ok()?;
    Some((closure, rest.len() - after.into_iter().count()))
}
