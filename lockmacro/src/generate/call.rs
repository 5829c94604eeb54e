//! Generates the statements that pass a call's keys and options to the runtime.

use proc_macro2::{Ident, Literal, Span, TokenStream};
use quote::{ToTokens, quote_spanned};
use syn::Expr;
use syn::spanned::Spanned;

use crate::decide::Plan;
use crate::decide::key::{Key, KeyPart, Value, values};
use crate::decide::kind::Holder;
use crate::generate::parameter::{Parameters, quiet};
use crate::parse::allow::Check;
use crate::parse::args::Args;
use crate::parse::argument::Argument;
use crate::parse::extras::Extra;
use crate::parse::value::{Access, Fingerprint, Length, Mode};

/// The statements that create `__lockruntime_call` from the attribute's arguments and the filled key. They only borrow the function's arguments.
pub(crate) fn build(plan: &Plan<'_>, parameters: &Parameters, name: &Ident) -> TokenStream {
    let Plan { args, keys, .. } = plan;
    let path = function_path(name);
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
    statements.extend(mixed! {
        let __lockruntime_call = __lockruntime_private::Call::new(
            #path,
            #template,
        );
    });
    statements.extend(args.manager.as_ref().map(set_manager));
    statements.extend(args.when.as_ref().map(set_condition));
    statements.extend(fill_keys(args, keys));
    statements.extend(set_options(plan));
    statements.extend(args.pool.as_ref().map(set_pool));
    statements.extend(plan.kind.stores_result.then(|| set_result_options(plan)));
    statements
}

/// Expands to a string literal, such as `"payments::pay"`.
pub(super) fn function_path(name: &Ident) -> TokenStream {
    let name = Literal::string(&format!("::{name}"));
    mixed!(__lockruntime_private::concat!(__lockruntime_private::module_path!(), #name))
}

fn set_options(plan: &Plan<'_>) -> TokenStream {
    let args = plan.args;
    let mode = match args.mode {
        Mode::Queue => mixed!(__lockruntime_private::Mode::Queue),
        Mode::Reject => mixed!(__lockruntime_private::Mode::Reject),
        Mode::Skip => mixed!(__lockruntime_private::Mode::Skip),
    };
    let access = args.access.map(|access| match access {
        Access::Read => mixed!(__lockruntime_private::Sharing::Read),
        Access::Write => mixed!(__lockruntime_private::Sharing::Write),
    });
    let on_lost = args
        .continues_if_lost
        .then(|| mixed!(__lockruntime_private::OnLost::Continue));
    let on_mark = args.refuses_at_mark.map(|refuses| {
        if refuses {
            mixed!(__lockruntime_private::OnMark::Refuse)
        } else {
            mixed!(__lockruntime_private::OnMark::Run)
        }
    });
    let options = [
        Some(set(mixed!(Call::mode), &mode)),
        plan.has_own_log.then(|| {
            mixed!(let __lockruntime_call = __lockruntime_private::Call::with_own_log(__lockruntime_call);)
        }),
        set_duration(mixed!(Call::lease), args.lease.as_ref()),
        set_duration(mixed!(Call::wait), args.wait.as_ref()),
        set_duration(mixed!(Call::max_hold), args.max_hold.as_ref()),
        set_duration(mixed!(Call::min_hold), args.min_hold.as_ref()),
        set_duration(mixed!(Call::once), args.once.as_ref()),
        set_count(mixed!(Call::max_waiters), args.max_waiters.as_ref()),
        set_count(mixed!(Call::permits), args.permits.as_ref()),
        access.map(|access| set(mixed!(Call::access), &access)),
        args.watchdog.map(|on| set(mixed!(Call::watchdog), &on)),
        args.reentrant.map(|on| set(mixed!(Call::reentrant), &on)),
        plan.endless.map(|on| set(mixed!(Call::endless), &on)),
        on_lost.map(|on_lost| set(mixed!(Call::on_lost), &on_lost)),
        on_mark.map(|on_mark| set(mixed!(Call::on_mark), &on_mark)),
    ];
    mixed!(#(#options)*)
}

fn set_result_options(plan: &Plan<'_>) -> TokenStream {
    let mut statements = match plan.kind.holder {
        Holder::Manager => TokenStream::new(),
        Holder::OwnTransaction(_) => set(mixed!(Call::stores_in), &mixed!(&__lockruntime_database)),
        Holder::CallersTransaction(_) => set(mixed!(Call::stores_within), &TokenStream::new()),
    };
    // The runtime tells a stated "run" from a `transaction` that states nothing.
    if plan.args.has(Argument::OnInterrupted) {
        let choice = if plan.args.refuses_if_interrupted {
            mixed!(__lockruntime_private::OnInterrupted::Refuse)
        } else {
            mixed!(__lockruntime_private::OnInterrupted::Run)
        };
        statements.extend(set(mixed!(Call::on_interrupted), &choice));
    }
    // The macro can't see whether a helper starts an effect before its work.
    if plan.args.refuses_if_interrupted && !plan.args.allowed.contains(&Check::EffectInHelper) {
        statements.extend(set(mixed!(Call::declares_effects), &TokenStream::new()));
    }
    // the name of a closure's type has the function's path, with the type of a method
    let closure = mixed!(__lockruntime_private::type_name_of_val(&|| {}));
    statements.extend(match &plan.args.result_name {
        Some(name) => set(mixed!(Call::result_name), name),
        None => set(mixed!(Call::function), &closure),
    });
    statements
}

/// The statements that fill the keys and the fingerprint.
fn fill_keys(args: &Args, keys: &[Key]) -> TokenStream {
    let mut statements = args.with.bindings();
    let mut computes = !statements.is_empty() || values(keys).any(Value::calls);
    for (index, key) in keys.iter().enumerate() {
        if index > 0 {
            // `once` allows one key, so a second one is its fingerprint.
            let begin = match args.fingerprint {
                Some(_) => mixed!(Call::fingerprint),
                None => mixed!(Call::and),
            };
            statements.extend(set(begin, &key.literal.value()));
        }
        for part in &key.parts {
            statements.extend(match part {
                KeyPart::Text(text) => set(mixed!(Call::text), text),
                KeyPart::Value(value) => fill_value(value, index < args.keys.len()),
            });
        }
    }
    if let Some(Fingerprint::Value(expression)) = &args.fingerprint {
        computes = true;
        let lent = quote_spanned!(expression.span()=> &(#expression));
        statements.extend(quote_spanned! {expression.span().resolved_at(Span::mixed_site())=>
            #[allow(unused_parens)]
            let __lockruntime_call = __lockruntime_private::FingerprintValue::compare(#lent, __lockruntime_call);
        });
    }
    if let Some(extras) = &args.extras {
        computes = true;
        statements.extend(add_extras(extras));
    }
    if !computes {
        return statements;
    }
    // In a block, so that the computed values hide no argument from the function. A call without a lock doesn't compute them.
    let block = mixed!({ #statements #[allow(clippy::let_and_return)] __lockruntime_call });
    match args.when {
        Some(_) => {
            mixed!(let __lockruntime_call = if __lockruntime_when #block else { __lockruntime_call };)
        }
        None => mixed!(let __lockruntime_call = #block;),
    }
}

/// The expressions are only borrowed, so they can be arguments or fields.
fn add_extras(extras: &[Extra]) -> TokenStream {
    let mut statements = mixed!(let __lockruntime_extras = __lockruntime_private::Extras::none(););
    for Extra { name, value } in extras {
        let lent = quote_spanned!(value.span()=> &(#value));
        statements.extend(quote_spanned! {value.span().resolved_at(Span::mixed_site())=>
            #[allow(unused_parens)]
            let __lockruntime_extras = __lockruntime_private::FingerprintExtra::add_to(#lent, __lockruntime_extras, #name);
        });
    }
    statements.extend(set(mixed!(Call::extras), &mixed!(&__lockruntime_extras)));
    statements
}

/// Passes a value to a method of the runtime's `Call`.
fn set(method: TokenStream, value: &dyn ToTokens) -> TokenStream {
    mixed!(let __lockruntime_call = __lockruntime_private::#method(__lockruntime_call, #value);)
}

fn set_count(method: TokenStream, expression: Option<&Expr>) -> Option<TokenStream> {
    let at_expression = expression?.span().resolved_at(Span::mixed_site());
    let mut statements = quote_spanned!(at_expression=> let __lockruntime_most: __lockruntime_private::u32 = #expression;);
    statements.extend(set(method, &mixed!(__lockruntime_most)));
    Some(statements)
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

/// A fingerprint can have a JSON value, such as a request's whole body.
fn fill_value(value: &Value, is_in_key: bool) -> TokenStream {
    let (quiet, name, borrowed) = (quiet(&value.root), &value.name, value.borrowed());
    let json_probe = if is_in_key {
        value.json_probe()
    } else {
        Literal::u8_suffixed(0)
    };
    mixed! {
        #quiet let __lockruntime_call = __lockruntime_private::KeyValue::fill(#borrowed, __lockruntime_call, #name, #json_probe);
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
    let at_expression = expression.span().resolved_at(Span::mixed_site());
    let when = quote_spanned!(at_expression=> let __lockruntime_when: __lockruntime_private::bool = #expression;);
    mixed! {
        #when
        let __lockruntime_call = __lockruntime_private::Call::when(__lockruntime_call, __lockruntime_when);
    }
}

fn set_duration(method: TokenStream, length: Option<&Length>) -> Option<TokenStream> {
    let mut statements = match length? {
        Length::Millis(millis) => {
            mixed!(let __lockruntime_length = __lockruntime_private::Duration::from_millis(#millis);)
        }
        Length::Computed(expression) => {
            let at_expression = expression.span().resolved_at(Span::mixed_site());
            quote_spanned!(at_expression=> let __lockruntime_length: __lockruntime_private::Duration = #expression;)
        }
    };
    statements.extend(set(method, &mixed!(__lockruntime_length)));
    Some(statements)
}

/// The expression is only borrowed, so it can be a field.
fn set_pool(expression: &Expr) -> TokenStream {
    // the same span context as the expression, so that an error shows all of it
    let lent = quote_spanned!(expression.span()=> &#expression);
    quote_spanned! {expression.span().resolved_at(Span::mixed_site())=>
        let __lockruntime_database = __lockruntime_private::AsDatabase::database(#lent);
    }
}
