//! Generates the new function: it fills the key, boxes the user's code, and runs the box under the lock.
//!
//! Generated code has mixed-site hygiene and unusual names, and only uses the runtime's `__private` module. So the user's names and
//! traits can't change its meaning, and it causes no lints. The user's code keeps its tokens, braces and spans.

pub(crate) mod call;
pub(crate) mod lending;
pub(crate) mod output;
pub(crate) mod parameter;
pub(crate) mod response;
pub(crate) mod web_feature;
pub(crate) mod within;

use proc_macro2::{Ident, Span, TokenStream};
use quote::{ToTokens, quote_spanned};
use syn::spanned::Spanned;
use syn::{Expr, ReturnType};

use crate::generate::output::erased;
use crate::generate::response::OpaqueResponse;
use crate::generate::within::Within;
use crate::parse::args::Args;
use crate::parse::boxed::regrouped;
use crate::parse::signature::{Body, Function};
use crate::parse::value::Mode;

pub(crate) fn locked_function(
    function: &Function,
    body: &Body,
    args: &Args,
    call: &TokenStream,
    moved: &TokenStream,
    within: Option<&Within>,
) -> TokenStream {
    let mixed = Span::mixed_site();
    let block = function
        .boxed
        .as_ref()
        .map_or(&body.block, |boxed| &boxed.block);
    let runtime = args.runtime.as_ref().map_or_else(
        || quote_spanned!(mixed=> ::lockruntime),
        ToTokens::to_token_stream,
    );
    let never = function.never_returns();
    let mut output = erased(function.output());
    let at_output = output.span().resolved_at(mixed);
    if never {
        // `!` isn't allowed as a type argument on stable Rust
        output = quote_spanned!(at_output=> __lockruntime_private::Infallible);
    }
    // This unreachable return makes the compiler check `?`, early returns and the last expression against the output's type. The user's
    // block is the arm of a match, because an arm drops the temporaries of its last expression before the arguments in every edition.
    let edge = if output.to_string().ends_with("Infallible") {
        // From Rust 1.100 on, this type is `!`, and returning it draws "unreachable expression". So
        // the compiler only learns the type after the `return`.
        quote_spanned! {at_output=>
            match __lockruntime_private::None {
                __lockruntime_private::Some(__lockruntime_never) => return __lockruntime_never,
                __lockruntime_none => { let _ = [__lockruntime_none, __lockruntime_private::None::<#output>]; }
            }
        }
    } else {
        quote_spanned! {at_output=>
            if let __lockruntime_private::Some(__lockruntime_never) = __lockruntime_private::None::<#output> {
                return __lockruntime_never;
            }
        }
    };
    let guard = args
        .guard
        .as_ref()
        .map(|guard| bind_guard(guard, args.when.is_some()));
    let capture = within.is_none().then(|| quote_spanned!(mixed=> move));
    let inner = quote_spanned! {mixed=>
        async #capture {
            #edge
            #moved
            #guard
            match () { () => #block }
        }
    };
    let once = args.once.is_some();
    let response = OpaqueResponse::read(&function.signature).filter(|_| once);
    let inner = if once {
        let inner = response
            .as_ref()
            .map(|response| response.body(&inner))
            .unwrap_or(inner);
        let inner = quote_spanned!(mixed=> __lockruntime_private::complete(__lockruntime_format, __lockruntime_kind, #inner));
        match args.transaction.is_some() || within.is_some() {
            true => inner,
            false => {
                quote_spanned!(mixed=> __lockruntime_private::stored(__lockruntime_result, __lockruntime_format, #inner))
            }
        }
    } else {
        inner
    };
    let transaction = match within {
        Some(within) => Some(within.call(&inner, args, function, &output)),
        None => {
            (args.transaction.as_ref()).map(|name| run_in_transaction(args, name, &output, &inner))
        }
    };
    let boxed = quote_spanned!(mixed=> __lockruntime_private::Box::pin(#inner));
    // actix-web's `HttpResponse` is a future too
    let yields_future = once.then(|| quote_spanned!(mixed=> , clippy::async_yields_async));
    let body_lints = once.then(|| quote_spanned!(mixed=> #[allow(clippy::async_yields_async)]));
    let named = |name: &str, span| {
        let name = if args.in_background {
            format!("{name}_in_background")
        } else {
            name.to_owned()
        };
        Ident::new(&name, span)
    };
    let run = if let Some(or_else) = &args.or_else {
        // The expression is evaluated before the arguments move, so a closure can copy them. Other expressions go through the trait
        // `OrElse`, for a better compiler error.
        let at_expression = or_else.span().resolved_at(mixed);
        let or_else = match or_else {
            Expr::Closure(closure) if never => {
                let mut closure = closure.clone();
                closure.output = ReturnType::Default;
                closure.to_token_stream()
            }
            Expr::Closure(_) | Expr::Block(_) => or_else.to_token_stream(),
            _ if never => quote_spanned! {at_expression=>
                move |__lockruntime_error| #or_else(__lockruntime_error)
            },
            _ => quote_spanned! {at_expression=>
                move |__lockruntime_error| __lockruntime_private::OrElse::<#output>::refuse(#or_else, __lockruntime_error)
            },
        };
        let or_else = match &response {
            Some(response) => response.or_else(or_else),
            None => or_else,
        };
        let run_or = named(if once { "run_once" } else { "run_or" }, at_expression);
        let format = once.then(|| quote_spanned!(mixed=> __lockruntime_format,));
        let run = match &transaction {
            Some(transaction) => quote_spanned! {at_expression=>
                __lockruntime_private::transact_or::<#output, _, _>(#or_else, #transaction).await
            },
            None => quote_spanned! {at_expression=>
                __lockruntime_private::#run_or::<#output, _, _>(#or_else, __lockruntime_call, #format #boxed).await
            },
        };
        if never {
            quote_spanned!(at_expression=> match #run {})
        } else {
            quote_spanned!(at_expression=> #[allow(clippy::implicit_return #yields_future)] #run)
        }
    } else if let (true, false, Some(call)) =
        (function.returns_opaque_response(), once, &transaction)
    {
        let outcome = quote_spanned!(mixed=> #call.await);
        let outcome = web_feature::add_check(function, &outcome).unwrap_or(outcome);
        quote_spanned!(mixed=> #[allow(clippy::implicit_return)] #outcome)
    } else if function.returns_opaque_response() && !once {
        let run_opaque = named("run_opaque", mixed);
        let outcome = quote_spanned!(mixed=> __lockruntime_private::#run_opaque(__lockruntime_call, __lockruntime_body).await);
        let outcome = web_feature::add_check(function, &outcome).unwrap_or(outcome);
        quote_spanned! {mixed=>
            let __lockruntime_body = #boxed;
            #[allow(clippy::implicit_return)]
            #outcome
        }
    } else {
        let refused = match args.mode {
            Mode::Queue | Mode::Reject => {
                quote_spanned!(at_output=> <#output as __lockruntime_private::FromLockError>::from_lock_error)
            }
            Mode::Skip => {
                quote_spanned!(at_output=> <#output as __lockruntime_private::FromSkipped>::from_skipped)
            }
        };
        let run = named(if once { "run_once" } else { "run" }, mixed);
        let arguments = if once {
            quote_spanned!(mixed=> __lockruntime_private::refusal(#refused), __lockruntime_call, __lockruntime_format, __lockruntime_body)
        } else {
            quote_spanned!(mixed=> __lockruntime_call, __lockruntime_body, #refused)
        };
        match &transaction {
            Some(transaction) => quote_spanned! {mixed=>
                #[allow(clippy::implicit_return #yields_future)]
                __lockruntime_private::transact_or(__lockruntime_private::refusal(#refused), #transaction).await
            },
            None => quote_spanned! {mixed=>
                #body_lints
                let __lockruntime_body = #boxed;
                #[allow(clippy::implicit_return)]
                __lockruntime_private::#run(#arguments).await
            },
        }
    };
    let format = once.then(|| {
        let format = quote_spanned!(at_output=> <#output as __lockruntime_private::OnceOutput<_>>::format());
        let framework = response.as_ref().map(OpaqueResponse::prepared);
        quote_spanned! {mixed=>
            let (__lockruntime_format, __lockruntime_kind) = #format;
            let __lockruntime_call = __lockruntime_private::Call::storing(__lockruntime_call, __lockruntime_format);
            let __lockruntime_result = __lockruntime_private::Call::result(&__lockruntime_call);
            #framework
        }
    });
    let content = quote_spanned! {mixed=>
        use #runtime::__private as __lockruntime_private;
        #call
        #format
        #run
    };
    let statements = match &function.boxed {
        Some(boxed) => boxed.around(content),
        None => content,
    };
    let mut inside = body.attributes.clone();
    inside.extend(statements);
    let mut tokens = TokenStream::new();
    for attribute in &function.attributes {
        attribute.to_tokens(&mut tokens);
    }
    function.visibility.to_tokens(&mut tokens);
    function.signature.to_tokens(&mut tokens);
    regrouped(&body.block, inside).to_tokens(&mut tokens);
    tokens
}

/// The future of a call with `transaction`. Its output is a `Result` of the function's output and a `LockError`.
fn run_in_transaction(
    args: &Args,
    connection: &Ident,
    output: &TokenStream,
    body: &TokenStream,
) -> TokenStream {
    let mixed = Span::mixed_site();
    let plan = if args.once.is_some() {
        quote_spanned!(mixed=> Once(__lockruntime_result, __lockruntime_format))
    } else {
        quote_spanned!(output.span().resolved_at(mixed)=> Plain(<#output as __lockruntime_private::TransactionOutput>::commits))
    };
    let in_background = args.in_background;
    quote_spanned! {mixed=>
        __lockruntime_private::transact(__lockruntime_call, __lockruntime_database, __lockruntime_private::Plan::#plan, #in_background, async move |#connection| #body.await)
    }
}

/// The variable for the held lock. With `when` it is an `Option`.
fn bind_guard(guard: &Ident, conditional: bool) -> TokenStream {
    let mixed = Span::mixed_site();
    if conditional {
        quote_spanned!(mixed=> let #guard = __lockruntime_private::held_lock_when(__lockruntime_when);)
    } else {
        quote_spanned!(mixed=> let #guard = __lockruntime_private::held_lock();)
    }
}
