//! Generates the new function: it fills the key, boxes the user's code, and runs the box under the lock.
//!
//! Generated code has mixed-site hygiene and unusual names, and only uses the runtime's `__private` module. So the user's names and
//! traits can't change its meaning, and it causes no lints. The user's code keeps its tokens, braces and spans.

use proc_macro2::{Ident, Literal, Span, TokenStream};
use quote::{ToTokens, quote_spanned};
use syn::spanned::Spanned;
use syn::{Error, Expr, FnArg, Pat, ReturnType};

use crate::args::Args;
use crate::boxed::{regrouped, with_uses};
use crate::key::{Key, KeyPart, Names, Value};
use crate::output::erased;
use crate::parameter::{Parameters, mentions, quiet};
use crate::response::OpaqueResponse;
use crate::signature::{Body, ErrorReturn, Function};
use crate::value::{Access, Fingerprint, Length, Mode};
use crate::within::Within;
use crate::{warnings, words};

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
    let error_return = match (&args.or_else, args.mode) {
        (Some(_), _) => ErrorReturn::OrElse,
        (None, Mode::Skip) => ErrorReturn::Skipped,
        (None, Mode::Queue | Mode::Reject) => ErrorReturn::Refused,
    };
    if args.within.is_some() && function.never_returns() {
        let message = "with `within`, the caller commits after the call, so the function must return; write `-> Result<T, E>`";
        errors.push(Error::new_spanned(&function.signature.output, message));
        return None;
    }
    function.check(error_return, errors);
    if args.keys.is_empty() || args.keys_are_unknown {
        if !args.has("key") {
            errors.push(Error::new(
                Span::call_site(),
                format!(
                    "the lock needs a key: `key = \"{}\"`. Functions that change the same data \
                     need the same key, such as \"account:<id>\"; with `once`, the key must \
                     identify the user and the request",
                    suggestion(&function)
                ),
            ));
        }
        return None;
    }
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
    errors.extend(hiding("guard", args.guard.as_ref(), &parameters));
    errors.extend(hiding(
        "transaction",
        args.transaction.as_ref(),
        &parameters,
    ));
    if let Some(name) = args.transaction.as_ref().filter(|_| errors.is_empty()) {
        if function.returns_opaque_response() || function.never_returns() {
            // an `Err` behind `impl IntoResponse` would become a response, and commit
            let message = "`transaction` requires the function to return a `Result<T, E>`: `Ok` \
                commits, and `Err` rolls back";
            errors.push(Error::new_spanned(&function.signature.output, message));
        } else if !cfg!(feature = "transaction") {
            let message = "`transaction` needs a driver; in Cargo.toml, add lockruntime's feature `sqlx-0_9`, `sqlx-0_8` or \
                           `deadpool-postgres-0_15`, or the crate `lockruntime-diesel-async`";
            errors.push(Error::new(name.span(), message));
        }
    }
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
    if args.once.is_some() && function.never_returns() {
        let message = "`once` requires the function to return a `Result<T, E>`, whose `T` is \
                       stored; this return type has no value to store";
        errors.push(Error::new_spanned(&function.signature.output, message));
        return None;
    }
    if let Some(Fingerprint::Value(value)) = &args.fingerprint
        && !mentions(value.to_token_stream(), &|word| {
            readable.bound.contains(word)
        })
    {
        let message = "this fingerprint doesn't use any argument, so it would be the same for \
                       every request; write one template, `fingerprint = \"<amount>:<payee>\"`, \
                       or values, `fingerprint = (amount, &payee)`";
        errors.push(Error::new_spanned(value, message));
    }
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
    let call = call(&args, &keys, &parameters, &function.signature.ident);
    let mut body = function.body.take()?;
    body.attributes.extend(warnings);
    Some(quote(
        &function,
        &body,
        &args,
        &call,
        &moved,
        within.as_ref(),
    ))
}

/// The error for the name of a guard or a transaction that is also an argument's.
fn hiding(what: &str, variable: Option<&Ident>, parameters: &Parameters) -> Option<Error> {
    let (variable, example) = (variable?, words::example(what));
    let hidden = parameters.bound.iter().any(|name| name == variable);
    hidden.then(|| {
        Error::new(
            variable.span(),
            format!(
                "`{what} = {variable}` shadows the function's argument `{variable}`; choose \
                 another name, as in `{example}`"
            ),
        )
    })
}

/// A key to suggest: the function's name and its first argument.
fn suggestion(function: &Function) -> String {
    let name = &function.signature.ident;
    let argument = function
        .signature
        .inputs
        .iter()
        .find_map(|input| match input {
            FnArg::Typed(typed) => match &*typed.pat {
                Pat::Ident(argument) => Some(&argument.ident),
                _ => None,
            },
            FnArg::Receiver(_) => None,
        });
    argument.map_or_else(
        || name.to_string(),
        |argument| format!("{name}:<{argument}>"),
    )
}

fn quote(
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
        .map(|guard| guarded(guard, args.when.is_some()));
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
        None => (args.transaction.as_ref()).map(|name| transacted(args, name, &output, &inner)),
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
        quote_spanned!(mixed=> #[allow(clippy::implicit_return)] #call.await)
    } else if function.returns_opaque_response() && !once {
        let run_opaque = named("run_opaque", mixed);
        quote_spanned! {mixed=>
            let __lockruntime_body = #boxed;
            #[allow(clippy::implicit_return)]
            __lockruntime_private::#run_opaque(__lockruntime_call, __lockruntime_body).await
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
fn transacted(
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

/// The expression is only borrowed, so it can be a field.
fn pooled(expression: &Expr, once: bool) -> TokenStream {
    let mixed = Span::mixed_site();
    // the same span context as the expression, so that an error shows all of it
    let lent = quote_spanned!(expression.span()=> &#expression);
    let mut statements = quote_spanned! {expression.span().resolved_at(mixed)=>
        let __lockruntime_database = __lockruntime_private::AsDatabase::database(#lent);
    };
    if once {
        statements.extend(constant(
            "stores_in",
            &quote_spanned!(mixed=> &__lockruntime_database),
        ));
    }
    statements
}

/// The statements that create `__lockruntime_call` from the attribute's arguments and the filled key. They only borrow the function's arguments.
fn call(args: &Args, keys: &[Key], parameters: &Parameters, name: &Ident) -> TokenStream {
    let mixed = Span::mixed_site();
    let name = Literal::string(&format!("::{name}"));
    let template = keys
        .first()
        .map(|key| Literal::string(&key.literal.value()));
    let mut statements = TokenStream::new();
    for root in roots(keys)
        .into_iter()
        .filter(|root| !args.with.names().any(|name| name == *root))
    {
        statements.extend(parameters.borrowed(root));
    }
    statements.extend(quote_spanned! {mixed=>
        let __lockruntime_call = __lockruntime_private::Call::new(
            __lockruntime_private::concat!(__lockruntime_private::module_path!(), #name),
            #template,
        );
    });
    statements.extend(args.manager.as_ref().map(managed));
    statements.extend(args.when.as_ref().map(conditional));
    statements.extend(filling(args, keys));
    let mode = match args.mode {
        Mode::Queue => quote_spanned!(mixed=> Queue),
        Mode::Reject => quote_spanned!(mixed=> Reject),
        Mode::Skip => quote_spanned!(mixed=> Skip),
    };
    statements.extend(constant(
        "mode",
        &quote_spanned!(mixed=> __lockruntime_private::Mode::#mode),
    ));
    for (method, length) in args.lengths() {
        statements.extend(length.map(|length| lengthened(&Ident::new(method, mixed), length)));
    }
    for (method, count) in [
        ("max_waiters", args.max_waiters.as_ref()),
        ("permits", args.permits.as_ref()),
    ] {
        statements.extend(count.map(|count| counted(&Ident::new(method, mixed), count)));
    }
    if let Some(access) = args.access {
        let access = match access {
            Access::Read => quote_spanned!(mixed=> Read),
            Access::Write => quote_spanned!(mixed=> Write),
        };
        statements.extend(constant(
            "access",
            &quote_spanned!(mixed=> __lockruntime_private::Sharing::#access),
        ));
    }
    for (method, switch) in [
        ("watchdog", args.watchdog),
        ("reentrant", args.reentrant),
        ("endless", args.endless),
    ] {
        statements.extend(switch.map(|switch| constant(method, &switch.to_token_stream())));
    }
    if args.continues_if_lost {
        statements.extend(constant(
            "on_lost",
            &quote_spanned!(mixed=> __lockruntime_private::OnLost::Continue),
        ));
    }
    statements.extend((args.pool.as_ref()).map(|pool| pooled(pool, args.once.is_some())));
    if args.within.is_some() && args.once.is_some() {
        statements.extend(constant("stores_within", &TokenStream::new()));
    }
    if args.refuses_if_interrupted {
        let refuse = quote_spanned!(mixed=> __lockruntime_private::OnInterrupted::Refuse);
        statements.extend(constant("on_interrupted", &refuse));
    }
    if args.once.is_some() {
        // the name of a closure's type has the function's path, with the type of a method
        let closure = quote_spanned!(mixed=> __lockruntime_private::type_name_of_val(&|| {}));
        statements.extend(match &args.result_name {
            Some(name) => constant("result_name", &name.to_token_stream()),
            None => constant("function", &closure),
        });
    }
    statements
}

/// The statements that fill the keys and the fingerprint.
fn filling(args: &Args, keys: &[Key]) -> TokenStream {
    let mixed = Span::mixed_site();
    let mut statements = args.with.bindings();
    let mut computes = !statements.is_empty() || values(keys).any(Value::calls);
    for (index, key) in keys.iter().enumerate() {
        if index > 0 {
            let begin = match args.fingerprint {
                Some(_) => "fingerprint",
                None => "and",
            };
            statements.extend(constant(
                begin,
                &Literal::string(&key.literal.value()).to_token_stream(),
            ));
        }
        for part in &key.parts {
            statements.extend(match part {
                KeyPart::Text(text) => constant("text", &text.to_token_stream()),
                KeyPart::Value(value) => filled(value),
            });
        }
    }
    if let Some(Fingerprint::Value(expression)) = &args.fingerprint {
        computes = true;
        let lent = quote_spanned!(expression.span()=> &(#expression));
        statements.extend(quote_spanned! {expression.span().resolved_at(mixed)=>
            #[allow(unused_parens)]
            let __lockruntime_call = __lockruntime_private::FingerprintValue::compare(#lent, __lockruntime_call);
        });
    }
    if !computes {
        return statements;
    }
    // In a block, so that the computed values hide no argument from the function. A call without a lock doesn't compute them.
    let block =
        quote_spanned!(mixed=> { #statements #[allow(clippy::let_and_return)] __lockruntime_call });
    match args.when {
        Some(_) => {
            quote_spanned!(mixed=> let __lockruntime_call = if __lockruntime_when #block else { __lockruntime_call };)
        }
        None => quote_spanned!(mixed=> let __lockruntime_call = #block;),
    }
}

/// Sets a constant value.
fn constant(method: &str, value: &TokenStream) -> TokenStream {
    let mixed = Span::mixed_site();
    let method = Ident::new(method, mixed);
    quote_spanned! {mixed=>
        let __lockruntime_call = __lockruntime_private::Call::#method(__lockruntime_call, #value);
    }
}

fn counted(method: &Ident, expression: &Expr) -> TokenStream {
    let mixed = Span::mixed_site();
    let at_expression = expression.span().resolved_at(mixed);
    let most = quote_spanned!(at_expression=> let __lockruntime_most: __lockruntime_private::u32 = #expression;);
    quote_spanned! {mixed=>
        #most
        let __lockruntime_call = __lockruntime_private::Call::#method(__lockruntime_call, __lockruntime_most);
    }
}

fn values(keys: &[Key]) -> impl Iterator<Item = &Value> {
    keys.iter().flat_map(Key::values)
}

/// The names with which the placeholders of the keys start, without duplicates.
fn roots(keys: &[Key]) -> Vec<&Ident> {
    let mut roots: Vec<&Ident> = Vec::new();
    for value in values(keys) {
        if !roots.contains(&&value.root) {
            roots.push(&value.root);
        }
    }
    roots
}

fn filled(value: &Value) -> TokenStream {
    let mixed = Span::mixed_site();
    let (quiet, name, borrowed) = (quiet(&value.root), &value.name, value.borrowed());
    quote_spanned! {mixed=>
        #quiet let __lockruntime_call = __lockruntime_private::KeyValue::fill(#borrowed, __lockruntime_call, #name);
    }
}

/// The expression is only borrowed, so it can be a field.
fn managed(expression: &Expr) -> TokenStream {
    // the same span context as the expression, so that an error shows all of it
    let lent = quote_spanned!(expression.span()=> &#expression);
    quote_spanned! {expression.span().resolved_at(Span::mixed_site())=>
        let __lockruntime_call = __lockruntime_private::AsManager::choose(#lent, __lockruntime_call);
    }
}

fn conditional(expression: &Expr) -> TokenStream {
    let mixed = Span::mixed_site();
    let at_expression = expression.span().resolved_at(mixed);
    let when = quote_spanned!(at_expression=> let __lockruntime_when: __lockruntime_private::bool = #expression;);
    quote_spanned! {mixed=>
        #when
        let __lockruntime_call = __lockruntime_private::Call::when(__lockruntime_call, __lockruntime_when);
    }
}

/// The variable for the held lock. With `when` it is an `Option`.
fn guarded(guard: &Ident, conditional: bool) -> TokenStream {
    let mixed = Span::mixed_site();
    if conditional {
        quote_spanned!(mixed=> let #guard = __lockruntime_private::held_lock_when(__lockruntime_when);)
    } else {
        quote_spanned!(mixed=> let #guard = __lockruntime_private::held_lock();)
    }
}

fn lengthened(method: &Ident, length: &Length) -> TokenStream {
    let mixed = Span::mixed_site();
    let length = match length {
        Length::Millis(millis) => {
            quote_spanned!(mixed=> let __lockruntime_length = __lockruntime_private::Duration::from_millis(#millis);)
        }
        Length::Computed(expression) => {
            let at_expression = expression.span().resolved_at(mixed);
            quote_spanned!(at_expression=> let __lockruntime_length: __lockruntime_private::Duration = #expression;)
        }
    };
    quote_spanned! {mixed=>
        #length
        let __lockruntime_call = __lockruntime_private::Call::#method(__lockruntime_call, __lockruntime_length);
    }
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
