//! Generates the statements that pass a call's keys and options to the runtime.

use proc_macro2::{Ident, Literal, Span, TokenStream};
use quote::{ToTokens, quote_spanned};
use syn::Expr;
use syn::spanned::Spanned;

use crate::decide::key::{Key, KeyPart, Value, values};
use crate::generate::parameter::{Parameters, quiet};
use crate::parse::args::Args;
use crate::parse::value::{Access, Fingerprint, Length, Mode};

/// The statements that create `__lockruntime_call` from the attribute's arguments and the filled key. They only borrow the function's arguments.
pub(crate) fn build(
    args: &Args,
    keys: &[Key],
    parameters: &Parameters,
    name: &Ident,
) -> TokenStream {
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
    statements.extend(args.manager.as_ref().map(set_manager));
    statements.extend(args.when.as_ref().map(set_condition));
    statements.extend(fill_keys(args, keys));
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
        statements.extend(length.map(|length| set_duration(&Ident::new(method, mixed), length)));
    }
    for (method, count) in [
        ("max_waiters", args.max_waiters.as_ref()),
        ("permits", args.permits.as_ref()),
    ] {
        statements.extend(count.map(|count| set_count(&Ident::new(method, mixed), count)));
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
    statements.extend((args.pool.as_ref()).map(|pool| set_pool(pool, args.once.is_some())));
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
fn fill_keys(args: &Args, keys: &[Key]) -> TokenStream {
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
                KeyPart::Value(value) => fill_value(value),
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

fn set_count(method: &Ident, expression: &Expr) -> TokenStream {
    let mixed = Span::mixed_site();
    let at_expression = expression.span().resolved_at(mixed);
    let most = quote_spanned!(at_expression=> let __lockruntime_most: __lockruntime_private::u32 = #expression;);
    quote_spanned! {mixed=>
        #most
        let __lockruntime_call = __lockruntime_private::Call::#method(__lockruntime_call, __lockruntime_most);
    }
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

fn fill_value(value: &Value) -> TokenStream {
    let mixed = Span::mixed_site();
    let (quiet, name, borrowed) = (quiet(&value.root), &value.name, value.borrowed());
    quote_spanned! {mixed=>
        #quiet let __lockruntime_call = __lockruntime_private::KeyValue::fill(#borrowed, __lockruntime_call, #name);
    }
}

/// The expression is only borrowed, so it can be a field.
fn set_manager(expression: &Expr) -> TokenStream {
    // the same span context as the expression, so that an error shows all of it
    let lent = quote_spanned!(expression.span()=> &#expression);
    quote_spanned! {expression.span().resolved_at(Span::mixed_site())=>
        let __lockruntime_call = __lockruntime_private::AsManager::choose(#lent, __lockruntime_call);
    }
}

fn set_condition(expression: &Expr) -> TokenStream {
    let mixed = Span::mixed_site();
    let at_expression = expression.span().resolved_at(mixed);
    let when = quote_spanned!(at_expression=> let __lockruntime_when: __lockruntime_private::bool = #expression;);
    quote_spanned! {mixed=>
        #when
        let __lockruntime_call = __lockruntime_private::Call::when(__lockruntime_call, __lockruntime_when);
    }
}

fn set_duration(method: &Ident, length: &Length) -> TokenStream {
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

/// The expression is only borrowed, so it can be a field.
fn set_pool(expression: &Expr, once: bool) -> TokenStream {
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
