//! Parses `allow(…)`, which turns off checks that have an honest exception.

use std::fmt;

use syn::parse::{ParseStream, Parser};
use syn::punctuated::Punctuated;
use syn::{Error, Ident, Token};

use crate::parse::spelling::listed;

/// A check that `allow` can turn off.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Check {
    EffectInHelper,
    EffectOfCaller,
    ExpiringMark,
    LiteralText,
    LowerFirst,
    OnceBelow,
    ReleaseBeforeCommit,
    ResultBeforeCommit,
    StackedKeys,
    UnusedTransaction,
}

impl Check {
    const ALL: [Self; 10] = [
        Self::EffectInHelper,
        Self::EffectOfCaller,
        Self::ExpiringMark,
        Self::LiteralText,
        Self::LowerFirst,
        Self::OnceBelow,
        Self::ReleaseBeforeCommit,
        Self::ResultBeforeCommit,
        Self::StackedKeys,
        Self::UnusedTransaction,
    ];

    fn name(self) -> &'static str {
        match self {
            Self::EffectInHelper => "effect_in_helper",
            Self::EffectOfCaller => "effect_of_caller",
            Self::ExpiringMark => "expiring_mark",
            Self::LiteralText => "literal_text",
            Self::LowerFirst => "lower_first",
            Self::OnceBelow => "once_below",
            Self::ReleaseBeforeCommit => "release_before_commit",
            Self::ResultBeforeCommit => "result_before_commit",
            Self::StackedKeys => "stacked_keys",
            Self::UnusedTransaction => "unused_transaction",
        }
    }
}

/// The argument that turns this check off, quoted for a message.
impl fmt::Display for Check {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "`allow({})`", self.name())
    }
}

/// Parses the parentheses after `allow`.
pub(crate) fn parse(input: ParseStream<'_>) -> Result<Vec<Check>, Error> {
    let group: proc_macro2::Group = input.parse()?;
    let wrong = |at| {
        let names = listed(&Check::ALL.map(Check::name), "or");
        Error::new(at, format!("`allow` takes the name of a check: {names}"))
    };
    let names = Punctuated::<Ident, Token![,]>::parse_terminated
        .parse2(group.stream())
        .map_err(|error| wrong(error.span()))?;
    let find = |name: &Ident| {
        let check = Check::ALL.into_iter().find(|check| name == check.name());
        check.ok_or_else(|| wrong(name.span()))
    };
    names.iter().map(find).collect()
}
