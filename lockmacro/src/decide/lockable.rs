//! Checks that the function can be locked, and says what to write if it can't.

use quote::ToTokens;
use syn::{Error, ReturnType, Signature, Type};

use crate::decide::kind::Refusal;
use crate::parse::signature::{Body, Function};
use crate::tokens::mentions;

/// Adds an error for each reason why it can't be locked. `needs_result` says that a stored
/// result or a commit depends on whether the function fails.
pub(crate) fn check(
    function: &Function,
    refusal: Refusal<'_>,
    needs_result: bool,
    errors: &mut Vec<Error>,
) {
    let name = &function.signature.ident;
    // First, because `#[async_trait]` has removed the `async` of a trait's declaration.
    if function.body.is_none() {
        // A default body is no fix, because an implementation that overrides it has no lock.
        let message = format!(
            "`{name}` has no body to lock here; put the attribute on each of its implementations"
        );
        errors.push(Error::new(name.span(), message));
    } else if let Some(constness) = function.signature.constness {
        errors.push(Error::new(
            constness.span,
            format!("a const function can't wait for a lock; write `async fn {name}`"),
        ));
    } else if function.signature.asyncness.is_none() && function.boxed.is_none() {
        errors.push(not_async(
            &function.signature,
            function.body.as_ref(),
            needs_result,
        ));
    } else if function.never_returns() {
        errors.extend(no_room_in_never(function, refusal));
    } else {
        errors.extend(no_room_for_a_refusal(
            &function.signature,
            refusal,
            needs_result,
        ));
    }
}

fn not_async(signature: &Signature, body: Option<&Body>, needs_result: bool) -> Error {
    let name = &signature.ident;
    // this is what `#[tokio::main]` and similar attributes generate
    if body.is_some_and(|body| mentions(body.block.stream(), &|word| word == "block_on")) {
        return Error::new(
            signature.fn_token.span,
            "an attribute above this one, such as `#[tokio::main]` or `#[tokio::test]`, has \
             removed the `async`; put `#[distributed_lock]` above it",
        );
    }
    if let ReturnType::Type(_, ty) = &signature.output
        && mentions(ty.to_token_stream(), &|word| {
            ["Future", "BoxFuture", "LocalBoxFuture", "IntoFuture"]
                .iter()
                .any(|future| word == future)
        })
    {
        let message = format!(
            "the lock would be released when `{name}` returns this future, before its work \
             begins; write an `async fn {name}` that returns the future's output"
        );
        return Error::new_spanned(ty, message);
    }
    let blocking = if needs_result {
        "`blocking_run` can lock synchronous code, but without `once` or a transaction"
    } else {
        "If no async code calls it, you can instead remove the attribute, and wrap the body in \
         `locks.lock(&lockruntime::key!(\"…\")).blocking_run(|| …)?`, where `locks` is your \
         `LockManager`. Keep each option, such as `wait` or `on_mark`, as a method there"
    };
    Error::new(
        signature.fn_token.span,
        format!("only an async function can wait for a lock; write `async fn {name}`. {blocking}"),
    )
}

fn no_room_in_never(function: &Function, refusal: Refusal<'_>) -> Option<Error> {
    let (what, value) = match refusal {
        Refusal::Skipped => ("a skipped call", "Option<!>"),
        Refusal::Converted => ("a `LockError`", "!"),
        Refusal::OrElse(_) | Refusal::Wrapped => return None,
    };
    let message = format!(
        "a function that never returns can't report {what}; write `-> Result<{value}, E>` where \
         `E: From<lockruntime::LockError>`, or add an `or_else` that never returns either"
    );
    Some(Error::new_spanned(function.output(), message))
}

/// The error for return types that clearly have no room for a `LockError`. The compiler checks all others by trait.
fn no_room_for_a_refusal(
    signature: &Signature,
    refusal: Refusal<'_>,
    needs_result: bool,
) -> Option<Error> {
    let name = &signature.ident;
    let is_converted = matches!(refusal, Refusal::Converted);
    let is_skipped = matches!(refusal, Refusal::Skipped);
    let handler = if needs_result {
        "A web handler also needs lockruntime's feature `axum` or `actix`"
    } else {
        "In a web handler, just write `-> impl IntoResponse` (with lockruntime's feature `axum`) \
         or `-> impl Responder` (with `actix`)"
    };
    let fix = format!(
        "write `-> Result<(), E>` where `E: From<lockruntime::LockError>`, or handle the error \
         with `or_else`. {handler}"
    );
    match &signature.output {
        ReturnType::Default if is_converted => Some(Error::new(
            name.span(),
            format!("`{name}` returns nothing, so it can't return a `LockError`; {fix}"),
        )),
        ReturnType::Default => None,
        ReturnType::Type(_, ty) => match &**ty {
            Type::Tuple(unit) if unit.elems.is_empty() && is_converted => Some(Error::new_spanned(
                ty,
                format!("`()` can't hold a `LockError`; {fix}"),
            )),
            Type::ImplTrait(_) if is_skipped => Some(Error::new_spanned(
                ty,
                "an `impl Trait` can't represent a skipped call; write `-> Option<impl …>`, or \
                 convert the error with `or_else`. In a web handler, write `mode = \"reject\"`",
            )),
            _ => None,
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn with_or_else_any_return_type_will_do() {
        for returns in ["", "-> ()", "-> R"] {
            let item = format!("async fn f() {returns} {{}}");
            let function = Function::read(item.parse().unwrap()).unwrap();
            let mut errors = Vec::new();
            let busy = syn::parse_quote!(busy);
            check(&function, Refusal::OrElse(&busy), false, &mut errors);
            assert!(errors.is_empty(), "{item}");
        }
    }

    #[test]
    fn blocking_run_is_only_advised_if_it_loses_no_result_or_transaction() {
        let function = Function::read("fn f() -> R {}".parse().unwrap()).unwrap();
        for needs_result in [false, true] {
            let message = not_async(&function.signature, None, needs_result).to_string();
            assert!(message.contains("blocking_run"), "{message}");
            assert_eq!(message.contains("remove the attribute"), !needs_result);
        }
    }

    #[test]
    fn each_refusal_is_one_sentence() {
        for (item, part) in [
            ("fn f() -> R {}", "write `async fn f`"),
            (
                "fn f() -> R { Runtime::new().block_on(async { g() }) }",
                "put `#[distributed_lock]` above it",
            ),
            ("const fn f() -> R {}", "a const function can't wait"),
            (
                "fn f() -> impl Future<Output = R> {}",
                "before its work begins",
            ),
            (
                "fn f() -> BoxFuture<'static, R> {}",
                "before its work begins",
            ),
            (
                "fn f() -> Pin<Box<dyn Future<Output = R>>> { Box::pin(g()) }",
                "before its work begins",
            ),
            ("async fn f() -> R;", "`f` has no body to lock here"),
            ("fn f() -> Pin<Box<dyn Future<Output = R>>>;", "no body"),
            ("async fn f() {}", "`f` returns nothing"),
            ("async fn f() -> () {}", "`()` can't hold"),
            ("async fn f() -> ! {}", "write `-> Result<!, E>`"),
            ("async fn f() -> (!) {}", "never returns"),
            ("async fn f() -> Infallible {}", "never returns"),
            (
                "fn f() -> Pin<Box<dyn Future<Output = !>>> { Box::pin(async { g() }) }",
                "never returns",
            ),
            ("struct S;", "not to a `struct`"),
            ("pub enum E {}", "not to a `enum`"),
            ("impl S { async fn f() {} }", "each method of this impl"),
            ("trait T {}", "each method of this trait"),
            ("static X: u8 = 1;", "not to a `static`"),
            ("", "only applies to async functions"),
        ] {
            let mut errors = Vec::new();
            match Function::read(item.parse().unwrap()) {
                Ok(function) => check(&function, Refusal::Converted, false, &mut errors),
                Err(error) => errors.push(error),
            }
            assert_eq!(errors.len(), 1, "{item}: {errors:?}");
            assert!(errors[0].to_string().contains(part), "{item}: {errors:?}");
        }
    }
}
