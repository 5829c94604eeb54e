//! Runs the attribute's three stages in order.

use proc_macro2::TokenStream;
use syn::Error;

use crate::parse::args::Args;
use crate::parse::signature::Function;
use crate::{decide, generate};

/// Returns the locked function, or the unchanged item if none can be generated. Either comes with
/// one error for each mistake.
pub(crate) fn expand(attribute: TokenStream, mut item: TokenStream) -> TokenStream {
    let mut errors = Vec::new();
    let args = Args::parse(attribute, &mut errors);
    let function = Function::read(item.clone());
    decide::combinations::check(&args, &mut errors);
    match function {
        Ok(function) => {
            if let Some(plan) = decide::plan(&args, &function, &mut errors) {
                return generate::locked_function(function, &plan);
            }
        }
        Err(error) => errors.push(error),
    }
    if let Some(cause) = decide::other_macros::explain_errors(&args, &item) {
        errors = vec![cause];
    }
    item.extend(errors.iter().map(Error::to_compile_error));
    item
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

    #[test]
    fn the_front_page_shows_the_real_expansion() {
        let page = include_str!("lib.rs").replace("//!", "");
        let blocks: Vec<_> = page
            .split("```")
            .filter_map(|part| part.strip_prefix("text"))
            .collect();
        let (attribute, item) = blocks[0].split_once(")]").unwrap();
        let (_, arguments) = attribute.split_once("#[distributed_lock(").unwrap();
        let real = expanded(arguments, item).replace("__lockruntime_", "");
        let shown = blocks[1].parse::<TokenStream>().unwrap().to_string();
        assert_eq!(packed(&real), packed(&shown));
        assert_eq!(real.matches("await").count(), 2, "the body's and ours");
    }

    #[test]
    fn the_runtime_learns_of_on_interrupted_only_if_it_is_stated() {
        let item = "async fn pay() -> R {}";
        let stated = expanded(r#"key = "a", once = "1h", on_interrupted = "run""#, item);
        assert!(packed(&stated).contains("OnInterrupted::Run"), "{stated}");
        let unstated = expanded(r#"key = "a", once = "1h""#, item);
        assert!(unstated.contains("Call :: once") && !unstated.contains("OnInterrupted"));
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
             min_hold = \"1s\", max_waiters = 3, permits = n, watchdog = false, on_lost = \"continue\", reentrant = true, release = \"background\", \
             on_mark = \"refuse\", allow(literal_text)",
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
                "OnMark",
                "Refuse",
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
                "on_mark",
                "permits",
                "reentrant",
                "u32",
                "unreachable",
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
