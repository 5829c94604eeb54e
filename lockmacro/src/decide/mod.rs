//! The second stage: checks that the arguments fit each other and the function, and plans the call.

mod cfg;
pub(crate) mod combinations;
mod commits;
mod endless;
mod executors;
pub(crate) mod foreign_placeholders;
mod interruptions;
pub(crate) mod key;
pub(crate) mod kind;
mod lockable;
mod mistake;
pub(crate) mod other_macros;
mod reads;
mod request_data;
mod spawns;
mod stacked_keys;
pub(crate) mod suspects;
mod validate;
mod variables;

use proc_macro2::Ident;
use quote::quote;
use syn::Error;

use self::foreign_placeholders::Role;
use self::key::{Key, Names, values};
use self::kind::{Kind, Refusal};
use self::request_data::Placeholders;
use self::suspects::Suspect;
use self::variables::Variables;
use crate::parse::args::Args;
use crate::parse::signature::Function;
use crate::parse::value::Fingerprint;
use crate::tokens::mentions;

/// A call that can be generated.
pub(crate) struct Plan<'a> {
    pub(crate) kind: Kind<'a>,
    pub(crate) args: &'a Args,
    /// The keys, and then the fingerprint if it is a template.
    pub(crate) keys: Vec<Key>,
    /// The argument `endless`, or else what the return type implies.
    pub(crate) endless: Option<bool>,
    /// The return type logs each error, so the runtime needn't warn of it too.
    pub(crate) has_own_log: bool,
    /// Code that could cost money. The function is generated all the same, so that the body finds
    /// its `guard` and `transaction`, and the compiler reports its other errors too.
    pub(crate) mistakes: Vec<Error>,
    /// The parameters that the compiler must check for a transaction.
    pub(crate) suspects: Vec<Suspect>,
}

/// Adds an error for everything that is wrong, and only returns a plan if it can be generated.
pub(crate) fn plan<'a>(
    args: &'a Args,
    function: &Function,
    errors: &mut Vec<Error>,
) -> Option<Plan<'a>> {
    let kind = Kind::of(args, function);
    let variables = Variables::read(args, function);
    let keys = validate_and_resolve(args, function, kind, &variables, errors);
    let mut suspects = Vec::new();
    let mut mistakes = check_body(args, function, &mut suspects);
    if let Some(keys) = &keys {
        mistakes.extend(check_templates(args, function, keys, &variables));
    }
    let (Some(keys), true) = (keys, errors.is_empty()) else {
        errors.extend(mistakes);
        return None;
    };
    function.body.as_ref()?;
    let holds_lock_error = matches!(kind.refusal, Refusal::Converted | Refusal::Skipped);
    let is_endless = syn::parse2(function.output())
        .is_ok_and(|output| endless::is_endless(&output, holds_lock_error));
    Some(Plan {
        kind,
        args,
        keys,
        endless: args.endless.or(is_endless.then_some(true)),
        has_own_log: matches!(kind.refusal, Refusal::Skipped) && function.returns_unit_or_option(),
        mistakes,
        suspects,
    })
}

fn validate_and_resolve(
    args: &Args,
    function: &Function,
    kind: Kind<'_>,
    variables: &Variables,
    errors: &mut Vec<Error>,
) -> Option<Vec<Key>> {
    errors.extend(other_macros::check_return_type(args, function));
    validate::signature_and_key(args, function, kind.refusal, errors)?;
    if let Some(expression) = args.within.as_ref().filter(|_| errors.is_empty()) {
        errors.extend(validate::within(expression, function));
    }
    validate::guard_and_transaction(args, function, errors);
    let names = collect_names(args, function);
    validate::once(args, function, &names, errors)?;
    resolve_keys(args, &names, variables, errors)
}

/// The mistakes that show without a valid key.
fn check_body(args: &Args, function: &Function, suspects: &mut Vec<Suspect>) -> Vec<Error> {
    let Some(body) = &function.body else {
        return Vec::new();
    };
    let body = body.block.stream();
    let effect = interruptions::find_effect(body.clone());
    let below: Vec<Args> = locks_below(function).collect();
    let own = [
        interruptions::check(args, &body),
        interruptions::check_ttl(args),
        other_macros::check_permissions(args, function),
    ];
    let own = own.into_iter().flatten();
    let mut errors: Vec<Error> = own.filter_map(|it| it.report(&args.allowed)).collect();
    let has_effect = effect.is_some();
    let uncovered = commits::check(args, &below, function, body, has_effect);
    // Otherwise one mistake would get two errors.
    if uncovered.is_empty() {
        *suspects = suspects::list(args, &below, function, has_effect);
    }
    errors.extend(uncovered);
    // A mistake of two attributes can be allowed in either.
    let stack = below.iter().chain([args]);
    let allowed: Vec<_> = stack.flat_map(|it| it.allowed.clone()).collect();
    errors.extend(stacked_keys::check(args, &below).and_then(|it| it.report(&allowed)));
    errors
}

/// `keys` end with the fingerprint, if that is a template.
fn check_templates(
    args: &Args,
    function: &Function,
    keys: &[Key],
    variables: &Variables,
) -> Vec<Error> {
    let mut errors = Vec::new();
    let mut placeholders = Placeholders::default();
    for (index, key) in keys.iter().enumerate() {
        let (role, names) = if index < args.keys.len() {
            (Role::Key, &mut placeholders.key)
        } else {
            (Role::Fingerprint, &mut placeholders.fingerprint)
        };
        names.extend(key.values().map(|it| it.name.clone()));
        let mistake = foreign_placeholders::check(key, role, variables);
        if let Some(error) = mistake.and_then(|it| it.report(&args.allowed)) {
            errors.push(error);
            // The corrected key has these values, so they need no fingerprint.
            names.extend(foreign_placeholders::list_meant(key, variables));
        }
    }
    errors.extend(request_data::check(args, function, &placeholders));
    errors
}

/// The other locks of the function. They are recognized by their arguments, because an import can
/// rename the attribute.
pub(crate) fn locks_below(function: &Function) -> impl Iterator<Item = Args> {
    function.macros_below().filter_map(|attribute| {
        let tokens = &attribute.meta.require_list().ok()?.tokens;
        if !mentions(tokens.clone(), &|word| word == "key") {
            return None;
        }
        let mut errors = Vec::new();
        let args = Args::parse(tokens.clone(), &mut errors);
        combinations::check(&args, &mut errors);
        errors.is_empty().then_some(args)
    })
}

/// The names that a placeholder can use.
fn collect_names(args: &Args, function: &Function) -> Names {
    let generics = &function.signature.generics;
    let mut bound = function.parameter_names();
    bound.extend(generics.const_params().map(|it| it.ident.clone()));
    bound.extend(args.with.names().cloned());
    Names {
        bound,
        types: generics.type_params().map(|it| it.ident.clone()).collect(),
        captures: false,
    }
}

fn resolve_keys(
    args: &Args,
    names: &Names,
    variables: &Variables,
    errors: &mut Vec<Error>,
) -> Option<Vec<Key>> {
    let mut templates = args.keys.clone();
    if let Some(Fingerprint::Template(template)) = &args.fingerprint {
        templates.push(template.clone());
    }
    // Collecting straight into an `Option` would hide the mistakes after the first wrong key.
    let keys: Vec<_> = templates
        .into_iter()
        .map(|literal| Key::new(literal, names, errors))
        .collect();
    let keys: Vec<_> = keys.into_iter().collect::<Option<_>>()?;
    let fingerprint = args.fingerprint_expressions();
    let unused = args.with.unused(|name: &Ident| {
        values(&keys).any(|value| value.root == *name)
            || mentions(quote!(#(#fingerprint)*), &|word| word == name)
    });
    // `key = "boleto:#id", with(id = …)` is one mistake, so it gets one error.
    // A fingerprint, or one key of a list, would read as a replacement for the whole `key`.
    let only_key = keys.first().filter(|_| args.keys.len() == 1);
    let corrected = only_key.and_then(|key| foreign_placeholders::correct(key, variables));
    let is_complete = unused.is_empty();
    errors.extend(unused.into_iter().map(|error| match &corrected {
        Some(key) => Error::new(error.span(), format!("{error}. Did you mean `{key}`?")),
        None => error,
    }));
    is_complete.then_some(keys)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn only_error(attribute: &str) -> String {
        let mut errors = Vec::new();
        let args = Args::parse(attribute.parse().unwrap(), &mut errors);
        let item = "async fn pay(cents: u64, req: R) -> Result<(), E> {}";
        let function = Function::read(item.parse().unwrap()).unwrap();
        assert!(plan(&args, &function, &mut errors).is_none());
        assert_eq!(errors.len(), 1, "{errors:?}");
        errors[0].to_string()
    }

    #[test]
    fn an_unused_value_only_suggests_a_respelling_of_the_whole_key() {
        let error = only_error(r#"key = "a:#n", with(n = req.n)"#);
        assert!(error.ends_with(r#"Did you mean `"a:<n>"`?"#), "{error}");
        for arguments in [
            r#"key = "T(Tenants).current() + ':' + #n""#,
            r#"key = "a:%s""#,
            r#"key = ["a:<req.id>", "b:#n"]"#,
            r#"key = "a:<req.id>", once = "1h", on_interrupted = "run", fingerprint = "a:#n""#,
        ] {
            let error = only_error(&format!("{arguments}, with(n = req.n)"));
            assert!(error.ends_with("write `<n>` in the key"), "{error}");
        }
    }

    #[test]
    fn a_missing_key_is_not_guessed_from_the_arguments() {
        let error = only_error("");
        assert!(error.starts_with("the lock needs a key"), "{error}");
        assert!(!error.contains("cents"), "{error}");
    }
}
