//! Parses `ignore(…)`, the arguments that may differ between a call and its retry.

use syn::ext::IdentExt;
use syn::parse::{ParseStream, Parser};
use syn::{Error, Ident, Token};

/// Parses the parentheses after `ignore`.
pub(crate) fn parse(input: ParseStream<'_>) -> Result<Vec<Ident>, Error> {
    let group: proc_macro2::Group = input.parse()?;
    // `self` is a keyword.
    let names = |input: ParseStream<'_>| input.parse_terminated(Ident::parse_any, Token![,]);
    let names = names.parse2(group.stream()).map_err(|error| {
        let message = "`ignore` takes the names of whole arguments: `ignore(bank)`";
        Error::new(error.span(), message)
    })?;
    Ok(names.into_iter().collect())
}
