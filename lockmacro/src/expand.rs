//! Runs the attribute's steps in order: parse, validate, resolve the keys, and generate.

use proc_macro2::{Ident, TokenStream};
use quote::ToTokens;
use syn::Error;

use crate::decide::key::{Key, Names, values};
use crate::decide::{validate, warnings};
use crate::generate::parameter::{Parameters, mentions};
use crate::generate::within::Within;
use crate::generate::{self, call};
use crate::parse::args::Args;
use crate::parse::boxed::with_uses;
use crate::parse::signature::Function;
use crate::parse::value::Fingerprint;

/// Returns the locked function. If something is wrong, returns the unchanged item and one error for each mistake.
pub(crate) fn expand(attribute: TokenStream, item: TokenStream) -> TokenStream {
    let mut errors = Vec::new();
    let args = Args::parse(attribute, &mut errors);
    let locked = match Function::read(item.clone()) {
        Ok(function) => lock(args, function, &mut errors),
        Err(error) => {
            errors.push(error);
            None
        }
    };
    match locked {
        Some(locked) if errors.is_empty() => locked,
        _ => {
            let mut tokens = item;
            for error in &errors {
                tokens.extend(error.to_compile_error());
            }
            tokens
        }
    }
}

fn lock(mut args: Args, mut function: Function, errors: &mut Vec<Error>) -> Option<TokenStream> {
    validate::signature_and_key(&args, &function, errors)?;
    let mut computed = TokenStream::new();
    for expression in args.computed() {
        expression.to_tokens(&mut computed);
    }
    let in_expression = |name: &Ident| mentions(computed.clone(), &|word| word == name);
    let body = function.body.as_ref().map(|body| body.block.stream());
    let warnings = warnings::of(&args, &function, body.unwrap_or_default());
    let mut within = (args.within.as_ref()).map(|expression| Within::read(expression, &function));
    if let Some(within) = within.as_ref().filter(|_| errors.is_empty()) {
        errors.extend(within.misuse(&function));
    }
    let macros_below = function.has_macros_below();
    let parameters = match &function.boxed {
        Some(_) => Parameters::read(&function.signature),
        None => Parameters::take(&mut function.signature, |names| {
            !names.is_empty() && (macros_below || names.iter().any(in_expression))
        }),
    };
    validate::guard_and_transaction(&args, &function, &parameters, errors);
    let constants = function.signature.generics.const_params();
    let mut readable = Names::default();
    readable.bound.extend(parameters.bound.iter().cloned());
    readable
        .bound
        .extend(constants.map(|constant| constant.ident.clone()));
    readable.bound.extend(args.with.names().cloned());
    let types = function.signature.generics.type_params();
    readable
        .types
        .extend(types.map(|parameter| parameter.ident.clone()));
    args.endless = args.endless.or(function.is_endless().then_some(true));
    validate::once(&args, &function, &readable, errors)?;
    let mut keys = std::mem::take(&mut args.keys);
    if let Some(Fingerprint::Template(template)) = &args.fingerprint {
        keys.push(template.clone());
    }
    let keys: Vec<Option<Key>> = keys
        .into_iter()
        .map(|literal| Key::new(literal, &readable, errors))
        .collect();
    let keys = keys.into_iter().collect::<Option<Vec<Key>>>()?;
    let in_key = |name: &Ident| values(&keys).any(|value| value.root == *name);
    let in_fingerprint = |name: &Ident| matches!(&args.fingerprint, Some(Fingerprint::Value(value)) if mentions(value.to_token_stream(), &|word| word == name));
    errors.extend(
        args.with
            .unused(|name| in_key(name) || in_fingerprint(name)),
    );
    let mut used_below = parameters.bound.clone();
    used_below.retain(|name| function.is_used_below(name));
    let used = |name: &Ident| in_expression(name) || in_key(name) || used_below.contains(name);
    let moved = match &mut within {
        Some(within) => within.moved(&parameters, &used),
        None => parameters.moved(used),
    };
    if let Some(boxed) = &mut function.boxed {
        boxed.block = with_uses(&boxed.block, &used);
        if let Some(within) = &mut within {
            boxed.block = within.hoist(&boxed.block);
        }
    }
    let call = call::build(&args, &keys, &parameters, &function.signature.ident);
    let mut body = function.body.take()?;
    body.attributes.extend(warnings);
    Some(generate::locked_function(
        &function,
        &body,
        &args,
        &call,
        &moved,
        within.as_ref(),
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Without spaces, because their places in the text of a token stream vary.
    fn packed(tokens: &str) -> String {
        tokens.split_whitespace().collect()
    }

    fn expanded(attribute: &str, item: &str) -> String {
        expand(attribute.parse().unwrap(), item.parse().unwrap()).to_string()
    }

    /// The code for the README's example. At most 25 lines, and one call into the runtime.
    #[test]
    fn golden() {
        let golden = include_str!("golden.rs");
        let item = "async fn pay(id: u64) -> Result<Receipt, PayError> { charge(id).await }";
        let tokens = expanded(
            "key = \"boleto:<id>\", lease = \"30s\", mode = \"queue\"",
            item,
        );
        let golden_tokens = golden.parse::<TokenStream>().unwrap().to_string();
        assert_eq!(packed(&tokens), packed(&golden_tokens));
        assert!(
            golden
                .lines()
                .filter(|line| !line.starts_with("//"))
                .count()
                <= 25
        );
        assert_eq!(
            golden_tokens.matches("await").count(),
            2,
            "the body's and ours"
        );
    }

    #[test]
    fn whatever_the_mistake_the_item_stays() {
        let item = "/// docs\n#[inline] pub async fn pay(id: u64) -> Result<(), E> { half. }";
        let whole = item.parse::<TokenStream>().unwrap().to_string();
        for attribute in [
            "",
            "key",
            "key =",
            "key = 3",
            "key = \"<x>\"",
            "key = \"\"",
            "key = \"a\", lease = \"5\"",
            "key = \"a\", x = 1",
            "=, key = \"a\"",
            "key = \"a\" \"b\"",
            "key = (",
            "crate = \"a\", key = \"a\"",
            "#, key = \"a\"",
            "key = \"a\", wait = \"1s\", mode = \"reject\"",
        ] {
            // an unclosed bracket isn't a token stream
            let Ok(attribute) = attribute.parse::<TokenStream>() else {
                continue;
            };
            let tokens = expand(attribute.clone(), item.parse().unwrap()).to_string();
            let errors = tokens
                .strip_prefix(&whole)
                .unwrap_or_else(|| panic!("{attribute}: {tokens}"));
            assert_eq!(
                errors.matches("compile_error").count(),
                1,
                "{attribute}: {errors}"
            );
        }
    }

    #[test]
    fn items_that_are_no_functions_stay_too() {
        for item in [
            "struct S ;",
            "fn f () -> u8 { 1 }",
            "async fn f (&self) -> R ;",
            "async fn f () { }",
            "impl S { }",
            "",
        ] {
            let tokens = expanded("key = \"a\"", item);
            assert!(
                packed(&tokens).starts_with(&packed(item)),
                "{item}: {tokens}"
            );
            assert_eq!(
                tokens.matches("compile_error").count(),
                1,
                "{item}: {tokens}"
            );
        }
    }

    #[test]
    fn nothing_but_the_private_module_is_named() {
        let tokens = expanded(
            "key = [\"<a>:<b.c>\", \"x\"], lease = \"1s\", wait = w, mode = \"queue\", crate = rt, manager = m, when = c, guard = g, or_else = o, max_hold = \"1m\", \
             min_hold = \"1s\", max_waiters = 3, permits = n, watchdog = false, on_lost = \"continue\", reentrant = true, release = \"background\"",
            "async fn f(&self, a: A, P { b, .. }: P, _: W, w: D) -> R {}",
        );
        assert_eq!(tokens.matches("rt :: __private").count(), 1);
        for path in tokens
            .replace("\"::f\"", "")
            .split("::")
            .skip(1)
            .map(str::trim_start)
        {
            let name = path.split([' ', '(', '<', ';', ')']).next().unwrap();
            let known = [
                "__private",
                "AsManager",
                "Box",
                "Continue",
                "OnLost",
                "and",
                "Call",
                "Duration",
                "FromLockError",
                "KeyValue",
                "Mode",
                "None",
                "OrElse",
                "Queue",
                "Some",
                "bool",
                "choose",
                "concat",
                "fill",
                "from_lock_error",
                "from_millis",
                "held_lock_when",
                "implicit_return",
                "lease",
                "mode",
                "module_path",
                "new",
                "no_effect_underscore_binding",
                "pattern_type_mismatch",
                "pin",
                "refuse",
                "run_or_in_background",
                "shadow_reuse",
                "shadow_same",
                "shadow_unrelated",
                "text",
                "max_hold",
                "max_waiters",
                "min_hold",
                "on_lost",
                "permits",
                "reentrant",
                "u32",
                "wait",
                "watchdog",
                "when",
            ];
            assert!(
                known.contains(&name) || name.is_empty(),
                "{name:?} in {tokens}"
            );
        }
        assert!(!tokens.contains("unwrap") && !tokens.contains('?'));
    }
}
