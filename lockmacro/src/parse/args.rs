//! Parses `key = "boleto:<id>", lease = "30s", …` into [`Args`]. Goes on after a mistake, to report all at once.

use proc_macro2::{Span, TokenStream, TokenTree};
use syn::ext::IdentExt;
use syn::parse::{ParseStream, Parser};
use syn::{Error, Expr, Ident, Lit, LitStr, Path, Token};

use crate::parse::allow::{self, Check};
use crate::parse::argument::Argument;
use crate::parse::computed::Computed;
use crate::parse::duration::Use;
use crate::parse::extras::{self, Extra};
use crate::parse::ignore;
use crate::parse::value::{self, Access, Fingerprint, Length, Mode};
use crate::parse::words::{self, Word};

/// The arguments of the attribute.
#[derive(Default)]
pub(crate) struct Args {
    /// Empty if the argument is missing, or wrong and already reported.
    pub(crate) keys: Vec<LitStr>,
    pub(crate) lease: Option<Length>,
    pub(crate) mode: Mode,
    pub(crate) wait: Option<Length>,
    pub(crate) max_hold: Option<Length>,
    pub(crate) min_hold: Option<Length>,
    /// For how long the function's value is stored.
    pub(crate) once: Option<Length>,
    /// Also `None` for `fingerprint = false`.
    pub(crate) fingerprint: Option<Fingerprint>,
    /// Whether the attribute has `fingerprint = false`.
    pub(crate) has_fingerprint_off: bool,
    /// The parts of `fingerprint_extra`. `None` if it is missing, or wrong and reported.
    pub(crate) extras: Option<Vec<Extra>>,
    /// The arguments that a retry may change. `None` if it is missing, or wrong and reported.
    pub(crate) ignored: Option<Vec<Ident>>,
    /// Computed values for the placeholders.
    pub(crate) with: Computed,
    /// Whether it is normal that the lock is held, and waited for, without end.
    pub(crate) endless: Option<bool>,
    /// The call returns an error after an interrupted attempt.
    pub(crate) refuses_if_interrupted: bool,
    /// Without `once`: whether the call is refused while its key has a mark.
    pub(crate) refuses_at_mark: Option<bool>,
    /// The name under which results are stored, if it isn't the function's.
    pub(crate) result_name: Option<LitStr>,
    /// The caller's transaction.
    pub(crate) within: Option<Expr>,
    /// The variable for the transaction's connection.
    pub(crate) transaction: Option<Ident>,
    pub(crate) pool: Option<Expr>,
    /// An expression of type `u32`.
    pub(crate) max_waiters: Option<Expr>,
    /// How many calls can hold the lock at the same time, an expression of type `u32`.
    pub(crate) permits: Option<Expr>,
    pub(crate) access: Option<Access>,
    pub(crate) watchdog: Option<bool>,
    pub(crate) reentrant: Option<bool>,
    /// The function runs on if its lock is lost.
    pub(crate) continues_if_lost: bool,
    /// The call doesn't wait for the release.
    pub(crate) in_background: bool,
    pub(crate) manager: Option<Expr>,
    pub(crate) when: Option<Expr>,
    /// Converts a `LockError` to the return type.
    pub(crate) or_else: Option<Expr>,
    /// The variable for the held lock.
    pub(crate) guard: Option<Ident>,
    /// The checks that are turned off.
    pub(crate) allowed: Vec<Check>,
    /// The path of the crate `lockruntime`.
    pub(crate) runtime: Option<Path>,
    /// `with` has a mistake, so placeholders can't be checked.
    pub(crate) keys_are_unknown: bool,
    /// The arguments that were given, by their right names.
    given: Vec<(Argument, Span)>,
    /// The arguments as they were written.
    pub(crate) tokens: TokenStream,
}

impl Args {
    pub(crate) fn parse(attribute: TokenStream, errors: &mut Vec<Error>) -> Self {
        let mut args = Self {
            tokens: attribute.clone(),
            ..Self::default()
        };
        let parsed = (|input: ParseStream<'_>| {
            while !input.is_empty() {
                if let Err(error) = args.parse_argument(input) {
                    errors.push(error);
                    skip_to_comma(input);
                }
                separator(input, errors);
            }
            Ok(())
        })
        .parse2(attribute);
        errors.extend(parsed.err());
        args
    }

    /// Whether the argument was given, also by a wrong name that we recognise.
    pub(crate) fn has(&self, name: Argument) -> bool {
        self.given.iter().any(|(given, _)| *given == name)
    }

    /// The expressions that are evaluated at each call. They can name the function's parameters.
    pub(crate) fn computed(&self) -> Vec<&Expr> {
        let mut all = Vec::new();
        for (argument, _) in &self.given {
            match argument {
                Argument::With => all.extend(self.with.expressions()),
                Argument::Fingerprint => all.extend(self.fingerprint_value()),
                Argument::FingerprintExtra => all.extend(self.extra_values()),
                Argument::Lease => all.extend(self.lease.as_ref().and_then(Length::computed)),
                Argument::Wait => all.extend(self.wait.as_ref().and_then(Length::computed)),
                Argument::MaxHold => all.extend(self.max_hold.as_ref().and_then(Length::computed)),
                Argument::MinHold => all.extend(self.min_hold.as_ref().and_then(Length::computed)),
                Argument::Once => all.extend(self.once.as_ref().and_then(Length::computed)),
                Argument::Manager => all.extend(&self.manager),
                Argument::Pool => all.extend(&self.pool),
                Argument::Within => all.extend(&self.within),
                Argument::When => all.extend(&self.when),
                Argument::OrElse => all.extend(&self.or_else),
                Argument::MaxWaiters => all.extend(&self.max_waiters),
                Argument::Permits => all.extend(&self.permits),
                Argument::Key
                | Argument::Mode
                | Argument::Ignore
                | Argument::OnInterrupted
                | Argument::OnMark
                | Argument::ResultName
                | Argument::Transaction
                | Argument::Access
                | Argument::Watchdog
                | Argument::OnLost
                | Argument::Reentrant
                | Argument::Endless
                | Argument::Release
                | Argument::Guard
                | Argument::Allow
                | Argument::Crate => {}
            }
        }
        all
    }

    /// The fingerprint, if it is an expression.
    pub(crate) fn fingerprint_value(&self) -> Option<&Expr> {
        match self.fingerprint.as_ref()? {
            Fingerprint::Value(expression) => Some(expression),
            Fingerprint::Template(_) => None,
        }
    }

    /// The expressions whose values go into the fingerprint.
    pub(crate) fn fingerprint_expressions(&self) -> Vec<&Expr> {
        let value = self.fingerprint_value().into_iter();
        value.chain(self.extra_values()).collect()
    }

    fn extra_values(&self) -> impl Iterator<Item = &Expr> {
        self.extras.iter().flatten().map(|extra| &extra.value)
    }

    fn parse_argument(&mut self, input: ParseStream<'_>) -> Result<(), Error> {
        if !input.peek(Ident::peek_any) {
            return Err(self.nameless(input));
        }
        let name = Ident::parse_any(input)?;
        let known = self.known(&name)?;
        let wrong = |what: &str| Error::new(name.span(), format!("{what}: `{}`", known.example()));
        let value = || parse_value(input, known).map_err(|what| wrong(&what));
        match known {
            Argument::With => {
                self.keys_are_unknown = true;
                if !input.peek(syn::token::Paren) {
                    return Err(wrong("`with` takes its values in parentheses"));
                }
                // from a copy, so that a mistake inside is reported once
                let values: proc_macro2::Group = input.parse()?;
                self.with = Computed::parse.parse2(values.stream())?;
                self.keys_are_unknown = false;
            }
            Argument::Allow if input.peek(syn::token::Paren) => self.allowed = allow::parse(input)?,
            Argument::Allow => return Err(wrong("`allow` takes its checks in parentheses")),
            Argument::Ignore if input.peek(syn::token::Paren) => {
                self.ignored = Some(ignore::parse(input)?);
            }
            Argument::Ignore => return Err(wrong("`ignore` takes its names in parentheses")),
            Argument::FingerprintExtra if input.peek(syn::token::Paren) => {
                self.extras = Some(extras::parse(input)?);
            }
            Argument::FingerprintExtra => {
                return Err(wrong("`fingerprint_extra` takes its values in parentheses"));
            }
            Argument::Key => self.keys = value::keys(&value()?)?,
            Argument::Lease => self.lease = Some(value::length(value()?, Use::Lease)?),
            Argument::Wait => self.wait = Some(value::length(value()?, Use::Wait)?),
            Argument::MaxHold => self.max_hold = Some(value::length(value()?, Use::MaxHold)?),
            Argument::MinHold => self.min_hold = Some(value::length(value()?, Use::MinHold)?),
            Argument::Once => self.once = Some(value::length(value()?, Use::Once)?),
            Argument::Fingerprint => {
                self.fingerprint = value::fingerprint(value()?)?;
                self.has_fingerprint_off = self.fingerprint.is_none();
            }
            Argument::OnInterrupted => {
                self.refuses_if_interrupted = value::refuses(known, &value()?)?
            }
            Argument::OnMark => self.refuses_at_mark = Some(value::refuses(known, &value()?)?),
            Argument::ResultName => self.result_name = Some(value::result_name(&value()?)?),
            Argument::Within => self.within = Some(value::within(value()?)?),
            Argument::Transaction => self.transaction = Some(value::transaction(&value()?)?),
            Argument::Pool => self.pool = Some(value::pool(value()?)?),
            Argument::MaxWaiters => self.max_waiters = Some(value::count(known, value()?)?),
            Argument::Permits => self.permits = Some(value::permits(value()?)?),
            Argument::Access => self.access = Some(value::access(&value()?)?),
            Argument::Watchdog => self.watchdog = Some(value::switch(known, &value()?)?),
            Argument::Reentrant => self.reentrant = Some(value::switch(known, &value()?)?),
            Argument::Endless => self.endless = Some(value::switch(known, &value()?)?),
            Argument::OnLost => self.continues_if_lost = value::on_lost(&value()?)?,
            Argument::Release => self.in_background = value::release(&value()?)?,
            Argument::Mode => self.mode = value::mode(&value()?)?,
            Argument::Manager => self.manager = Some(value::manager(value()?)?),
            Argument::When => self.when = Some(value::when(value()?)?),
            Argument::OrElse => self.or_else = Some(value::or_else(value()?)?),
            Argument::Guard => self.guard = Some(value::guard(&value()?)?),
            Argument::Crate => self.runtime = Some(value::runtime(value()?)?),
        }
        Ok(())
    }

    /// The error for an argument that doesn't begin with a name.
    fn nameless(&mut self, input: ParseStream<'_>) -> Error {
        if input.peek(Lit) {
            // most likely the key, so don't report a missing key as well
            self.given.push((Argument::Key, input.span()));
            return input
                .error("arguments must be named; for the key, write `key = \"boleto:<id>\"`");
        }
        input.error("expected an argument such as `key = \"boleto:<id>\"`")
    }

    /// The argument with this name, if it wasn't given before.
    fn known(&mut self, name: &Ident) -> Result<Argument, Error> {
        let word = name.unraw().to_string();
        let message = match words::argument(&word) {
            Word::Right(known) if self.has(known) => {
                format!("`{known}` is specified twice; remove one")
            }
            Word::Right(known) => {
                self.given.push((known, name.span()));
                return Ok(known);
            }
            Word::Meant(known, message) => {
                self.given.push((known, name.span()));
                message
            }
            Word::Wrong(message) => message,
        };
        Err(Error::new(name.span(), message))
    }

    pub(crate) fn span(&self, name: Argument) -> Option<Span> {
        let given = self.given.iter().find(|(given, _)| *given == name);
        given.map(|(_, span)| *span)
    }
}

/// Parses `= value`.
fn parse_value(input: ParseStream<'_>, name: Argument) -> Result<Expr, String> {
    let has_equals = !input.peek(Token![==]) && input.parse::<Token![=]>().is_ok();
    if !has_equals || input.is_empty() || input.peek(Token![,]) {
        return Err(format!("`{name}` needs a value"));
    }
    let value = input.parse().map(value::without_group);
    value.map_err(|_unreadable| format!("failed to parse the value of `{name}`; write"))
}

fn separator(input: ParseStream<'_>, errors: &mut Vec<Error>) {
    if input.is_empty() || input.parse::<Token![,]>().is_ok() {
        return;
    }
    errors.push(input.error("expected `,` between two arguments"));
    if !input.peek(Ident::peek_any) {
        skip_to_comma(input);
        // the comma belongs to the error that was just reported
        drop(input.parse::<Token![,]>());
    }
}

fn skip_to_comma(input: ParseStream<'_>) {
    while !input.is_empty() && !input.peek(Token![,]) {
        drop(input.parse::<TokenTree>());
    }
}

#[cfg(test)]
mod tests {
    use quote::ToTokens;

    use super::*;

    fn read(attribute: &str) -> (Args, Vec<String>) {
        let mut errors = Vec::new();
        let args = Args::parse(attribute.parse().unwrap(), &mut errors);
        crate::decide::combinations::check(&args, &mut errors);
        (args, errors.iter().map(ToString::to_string).collect())
    }

    fn only_error(attribute: &str) -> String {
        let (_, mut errors) = read(attribute);
        assert_eq!(errors.len(), 1, "{attribute}: {errors:#?}");
        errors.remove(0)
    }

    #[test]
    fn all_arguments_are_parsed() {
        let (args, errors) = read(
            "key = \"a:<id>\", lease = \"30s\", mode = \"queue\", wait = limit::<A, B>(x), crate = ::rt, manager = &self.locks, \
             when = !dry, or_else = |error| Answer::from(error), guard = lock, max_hold = \"5m\", min_hold = least, max_waiters = 3, \
             watchdog = false, on_lost = \"continue\", reentrant = false, release = \"background\", permits = slots, \
             on_mark = \"refuse\", allow(literal_text, stacked_keys),",
        );
        assert_eq!(errors, [""; 0]);
        assert_eq!(args.computed().len(), 7);
        assert_eq!(args.keys[0].value(), "a:<id>");
        assert!(matches!(args.lease, Some(Length::Millis(30_000))));
        assert!(matches!(args.wait, Some(Length::Computed(_))));
        assert_eq!((args.watchdog, args.reentrant), (Some(false), Some(false)));
        assert!(args.continues_if_lost && args.in_background && args.max_hold.is_some());
        assert_eq!(args.allowed, [Check::LiteralText, Check::StackedKeys]);
        assert_eq!(args.refuses_at_mark, Some(true));
        assert_eq!(args.guard.unwrap(), "lock");
        assert_eq!(args.runtime.unwrap().to_token_stream().to_string(), ":: rt");
    }

    #[test]
    fn an_extra_is_a_named_expression_or_an_argument() {
        let (args, errors) =
            read("once = \"1h\", fingerprint = a, fingerprint_extra(b = of::<B, C>(c), r#type,)");
        assert_eq!(errors, [""; 0]);
        assert_eq!(args.computed().len(), 3);
        let names: Vec<_> = args.extras.iter().flatten().map(|it| &it.name).collect();
        assert_eq!(names, ["b", "type"]);
    }

    #[test]
    fn the_advice_for_once_with_several_keys_keeps_the_result_in_the_transaction() {
        for (arguments, place, end) in [
            ("", "once = \"forever\"", "on_interrupted = \"refuse\")]`"),
            (
                "within = tx, manager = LOCKS",
                "on top",
                "within = tx)]`, with the same `manager`",
            ),
            (
                "transaction = open, pool = db",
                "an inner function",
                "within = open)]`",
            ),
        ] {
            let error = only_error(&format!("key = [\"a\", \"b\"], once = \"1h\", {arguments}"));
            assert!(error.contains(place) && error.ends_with(end), "{error}");
        }
    }

    #[test]
    fn no_arguments_are_no_error() {
        let (args, errors) = read("");
        assert!(
            errors.is_empty()
                && args.keys.is_empty()
                && !args.has(Argument::Key)
                && args.mode == Mode::Queue
        );
    }

    #[test]
    fn wrong_words_name_the_right_one() {
        for (attribute, part) in [
            ("leese = \"30s\"", "did you mean `lease`?"),
            ("Key = \"a\"", "did you mean `key`?"),
            ("timeout = \"3s\"", "use `wait` instead: `wait = \"5s\"`"),
            ("ttl = \"3s\"", "use `lease` instead"),
            ("leaseTime = 30", "use `lease` instead"),
            ("waitTime = 3", "use `wait` instead: `wait = \"5s\"`"),
            ("acquireTimeout = 3000", "use `wait` instead"),
            ("lockAtMostFor = \"PT5M\"", "use `max_hold` instead"),
            ("lockAtMostFor = \"PT5M\"", "add `mode = \"skip\"`"),
            ("lockAtLeastFor = \"PT5S\"", "use `min_hold` instead"),
            ("lockAtLeastFor = \"PT5S\"", "add `mode = \"skip\"`"),
            ("maxHold = \"5m\"", "did you mean `max_hold`?"),
            ("unless = \"#result == null\"", "doesn't store an `Err`"),
            ("resource = \"a\"", "use `key` instead"),
            (
                "colour = 3",
                "the supported arguments are `key`, `with`, `lease`, `mode`, `wait`, `max_hold`, `min_hold`, `once`, `fingerprint`, `fingerprint_extra`, `ignore`, `on_interrupted`, `on_mark`, `result_name`, `within`, `transaction`, `pool`, `max_waiters`, `permits`, `access`, `watchdog`, `on_lost`, \
                 `reentrant`, `endless`, `release`, `manager`, `or_else`, `when`, `guard`, `allow` and `crate`",
            ),
            ("fingerprint = \"<a>\"", "requires `once`"),
            (
                "fingerprint = 7, once = \"1h\"",
                "`fingerprint = \"<amount>:<payee>\"`",
            ),
            (
                "once = \"24h\", permits = 2",
                "`permits` can't be combined with `once`",
            ),
            (
                "once = \"24h\", access = \"read\"",
                "`access` can't be combined with `once`",
            ),
            (
                "once = \"24h\", on_lost = \"continue\"",
                "`on_lost` can't be combined with `once`",
            ),
            (
                "once = \"24h\", key = [\"a\", \"b\"]",
                "requires a single key",
            ),
            (
                "on_interrupted = \"refuse\"",
                "requires `once`: `once = \"forever\"`",
            ),
            (
                "every = \"2s\"",
                "`LockManager::every(key, period).until_success().run(…)`",
            ),
            (
                "fixedRate = 2000",
                "`LockManager::every(key, period).until_success().run(…)`",
            ),
            ("on_interrupted = \"run\"", "write `on_mark` instead"),
            (
                "on_mark = \"refus\"",
                "unknown `on_mark` \"refus\"; did you mean \"refuse\"?",
            ),
            ("on_mark = true", "`on_mark = \"refuse\"`"),
            ("on_marked = \"run\"", "did you mean `on_mark`?"),
            (
                "once = \"1h\", on_mark = \"run\"",
                "`on_mark` can't be combined with `once`",
            ),
            (
                "within = tx, on_mark = \"run\"",
                "`on_mark` can't be combined with `within`",
            ),
            ("result_name = \"pay\"", "requires `once`"),
            (
                "once = \"1h\", on_interrupted = \"refus\"",
                "did you mean \"refuse\"?",
            ),
            (
                "once = \"1h\", on_interrupted = true",
                "`on_interrupted = \"refuse\"`",
            ),
            ("once = \"1h\", result_name = \"a b\"", "without its module"),
            (
                "once = \"1h\", result_name = \"a::B::c\"",
                "without its module",
            ),
            ("once = \"1h\", result_name = \"\"", "without its module"),
            ("once = \"1M\"", "is ambiguous"),
            ("allow = literal_text", "`allow(literal_text)`"),
            (
                "allow(deprecated)",
                "the name of a check: `effect_in_helper`",
            ),
            ("allow(\"literal_text\")", "the name of a check"),
            ("ignore(bank)", "requires `once`"),
            ("fingerprint = false", "requires `once`"),
            ("once = \"1h\", fingerprint = true", "must be a template"),
            ("fingerprint_extra(a)", "requires `once`"),
            (
                "once = \"1h\", fingerprint_extra(a)",
                "requires a `fingerprint`",
            ),
            (
                "once = \"1h\", fingerprint = false, fingerprint_extra(a)",
                "requires a `fingerprint`",
            ),
            (
                "once = \"1h\", fingerprint = 7, fingerprint_extra(a)",
                "must be a template",
            ),
            (
                "once = \"1h\", fingerprint = a, fingerprint_extra = b",
                "in parentheses",
            ),
            (
                "once = \"1h\", fingerprint = a, fingerprint_extras(b)",
                "did you mean `fingerprint_extra`?",
            ),
            (
                "once = \"1h\", fingerprint = a, fingerprint_extra(b.c)",
                "needs a name",
            ),
            (
                "once = \"1h\", fingerprint = a, fingerprint_extra(&b)",
                "needs a name",
            ),
            (
                "once = \"1h\", fingerprint = a, fingerprint_extra(b, r#b = c)",
                "specified twice",
            ),
            ("with = id", "in parentheses"),
            ("with(id)", "a name and an expression"),
            ("with(a = 1, a = 2)", "specified twice"),
            ("once = \"90000h\"", "`once = \"forever\"`"),
            ("idempotent = \"1h\"", "use `once` instead"),
            ("permits = 0", "must be at least 1"),
            ("permits = \"3\"", "`permits = 3`"),
            ("permits = -1", "`permits = 3`"),
            ("permits = 3, access = \"read\"", "can't be combined with"),
            ("access = \"reed\"", "did you mean \"read\"?"),
            ("access = \"exclusive\"", "`access = \"write\"`"),
            ("access = read", "`access = \"read\"`"),
            ("concurrency = 3", "use `permits` instead"),
            ("guards = lock", "did you mean `guard`?"),
            ("guard = \"hold\"", "without quotes: `guard = hold`"),
            ("guard = _", "`guard = lock`"),
            ("guard = a.b", "`guard = lock`"),
            ("guard = self", "`guard = lock`"),
            ("guard = ref lock", "`guard = lock`"),
            ("manager = \"locks\"", "without quotes: `manager = locks`"),
            (
                "manager = 3",
                "an expression that evaluates to a `LockManager`",
            ),
            ("or_else = \"busy\"", "without quotes: `or_else = busy`"),
            ("or_else = 409", "a path or a closure"),
            ("when = \"!dry_run\"", "without quotes: `when = !dry_run`"),
            ("when = 1", "a bool expression"),
            ("condition = x", "use `when` instead"),
            ("on_error = x", "use `or_else` instead"),
            ("permit = 3", "did you mean `permits`?"),
            ("mode = \"Queue\"", "did you mean \"queue\"?"),
            ("mode = \"rejct\"", "did you mean \"reject\"?"),
            ("mode = \"fifo\"", "did you mean \"queue\"?"),
            (
                "mode = \"colour\"",
                "write \"queue\", \"reject\" or \"skip\"",
            ),
            ("mode = reject", "`mode = \"reject\"`"),
            ("mode = Mode::Queue", "`mode = \"queue\"`"),
            ("mode = 3", "\"queue\", \"reject\" or \"skip\""),
            ("mode = \"once\"", "did you mean \"skip\"?"),
            ("lease = 30", "`lease = \"30s\"`"),
            ("wait = -1", "a number and a unit"),
            ("lease = 1.5", "a number and a unit"),
            ("lease = true", "a number and a unit"),
            ("crate = \"my::rt\"", "`crate = my::rt`"),
            ("crate = 3", "`crate = path::to::lockruntime`"),
            ("key = 3", "`key = \"boleto:<id>\"`"),
            ("key = b\"x\"", "the key must be a string"),
            ("key = []", "the list of keys is empty"),
            ("key = [\"a\", \"b\", \"a\"]", "\"a\" is in the list twice"),
            ("key = [\"a\", 3]", "the key must be a string"),
            ("key = [\"a\", KEY]", "`LockManager::lock`"),
            ("max_hold = 5", "`max_hold = \"5s\"`"),
            ("min_hold = \"0s\"", "omit `min_hold`"),
            (
                "min_hold = \"2s\", max_hold = \"1s\"",
                "longer than `max_hold`",
            ),
            ("max_waiters = \"3\"", "`max_waiters = 100`"),
            ("max_waiters = -1", "`max_waiters = 100`"),
            (
                "max_waiters = 3, mode = \"reject\"",
                "a rejected call never queues",
            ),
            (
                "wait = \"3s\", mode = \"skip\"",
                "a skipped call never waits",
            ),
            ("watchdog = \"off\"", "`watchdog = false`"),
            ("watchdog = renews", "`watchdog = false`"),
            ("reentrant = 0", "`reentrant = false`"),
            ("on_lost = \"cancell\"", "did you mean \"cancel\"?"),
            ("on_lost = \"stop\"", "`on_lost = \"continue\"`"),
            ("on_lost = true", "`on_lost = \"continue\"`"),
            ("release = \"await\"", "`release = \"background\"`"),
            ("release = false", "`release = \"background\"`"),
            ("renew = false", "use `watchdog` instead"),
            ("key = format!(\"a:{id}\")", "`LockManager::lock`"),
            ("key = KEY", "`LockManager::lock`"),
            ("key", "`key` needs a value"),
            ("key =", "`key` needs a value"),
            ("key = , lease = \"3s\"", "`key` needs a value"),
            ("key(\"a\")", "`key` needs a value"),
            ("lease: \"3s\"", "`lease` needs a value"),
            ("\"boleto:<id>\"", "write `key = \"boleto:<id>\"`"),
            (", key = \"a\"", "expected an argument"),
            ("key = \"a\" lease = \"3s\"", "expected `,`"),
            ("key = \"a\"; lease = \"3s\"", "expected `,`"),
            ("key = \"a\", key = \"b\"", "`key` is specified twice"),
            (
                "wait = \"3s\", mode = \"reject\"",
                "`wait` can't be combined with `mode = \"reject\"`",
            ),
        ] {
            let error = only_error(attribute);
            assert!(error.contains(part), "{attribute}: {error}");
        }
    }

    #[test]
    fn each_mistake_is_reported() {
        let (_, errors) = read("key = 3, leese = \"1s\", wait = \"5\", permits = 0, mode = \"x\"");
        assert_eq!(errors.len(), 5, "{errors:#?}");
    }

    #[test]
    fn a_wrong_word_counts_as_given() {
        assert!(read("resource = \"a\"").0.has(Argument::Key));
    }
}
