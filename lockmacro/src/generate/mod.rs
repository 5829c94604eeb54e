//! The third stage: generates the new function, which fills the key (`call`), puts the user's code
//! into a future (`body`), and runs that future under the lock (`run`).
//!
//! Generated code has mixed-site hygiene and unusual names, and only uses the runtime's `__private` module. So the user's names and
//! traits can't change its meaning, and it causes no lints. The user's code keeps its tokens, braces and spans.

/// `quote!` with mixed-site hygiene.
macro_rules! mixed {
    ($($tokens:tt)*) => { quote::quote_spanned!(proc_macro2::Span::mixed_site()=> $($tokens)*) };
}

mod body;
mod call;
mod lending;
mod output;
mod parameter;
mod parameter_probe;
mod response;
mod run;
mod web_feature;
mod within;

use proc_macro2::{Ident, Span, TokenStream};
use quote::ToTokens;
use syn::spanned::Spanned;

use self::parameter::Parameters;
use self::response::OpaqueResponse;
use self::within::Within;
use crate::decide::Plan;
use crate::decide::key::values;
use crate::decide::kind::Holder;
use crate::parse::boxed::with_uses;
use crate::parse::signature::Function;
use crate::tokens::{mentions, regrouped};

/// What `body` and `run` both need.
struct Generator<'a> {
    plan: &'a Plan<'a>,
    function: &'a Function,
    /// The return type, in a form that can be a type argument.
    output: TokenStream,
    /// Makes an error point at the return type.
    at_output: Span,
    /// Set if an `impl IntoResponse` or `impl Responder` is stored.
    response: Option<OpaqueResponse>,
}

impl<'a> Generator<'a> {
    fn new(plan: &'a Plan<'a>, function: &'a Function) -> Self {
        let output = output::erased(function.output());
        let at_output = output.span().resolved_at(Span::mixed_site());
        let response =
            OpaqueResponse::read(&function.signature).filter(|_| plan.kind.stores_result);
        Self {
            plan,
            function,
            output,
            at_output,
            response,
        }
    }
}

pub(crate) fn locked_function(mut function: Function, plan: &Plan<'_>) -> TokenStream {
    let mut within = match plan.kind.holder {
        Holder::CallersTransaction(expression) => Some(Within::read(expression, &function)),
        Holder::Manager | Holder::OwnTransaction(_) => None,
    };
    let (parameters, moved) = move_parameters(&mut function, plan, within.as_mut());
    let body = function.body.as_ref().expect("a plan requires a body");
    let boxed = function.boxed.as_ref();
    let generator = Generator::new(plan, &function);

    let runtime = match &plan.args.runtime {
        Some(path) => path.to_token_stream(),
        None => mixed!(::lockruntime),
    };
    let call = call::build(plan, &parameters, &function.signature.ident);
    let format = plan.kind.stores_result.then(|| generator.bind_format());
    let future = generator.wrap_body(boxed.map_or(&body.block, |it| &it.block), &moved);
    let run = generator.run(&future, within.as_ref());
    let statements = mixed! {
        use #runtime::__private as __lockruntime_private;
        #call
        #format
        #run
    };

    let mut inside = body.attributes.clone();
    inside.extend(plan.mistakes.iter().map(syn::Error::to_compile_error));
    inside.extend(parameter_probe::build(
        &plan.suspects,
        &function.signature,
        &runtime,
    ));
    inside.extend(match boxed {
        Some(boxed) => boxed.around(statements),
        None => statements,
    });
    let attributes = &function.attributes;
    let visibility = &function.visibility;
    let signature = &function.signature;
    let block = regrouped(&body.block, inside);
    mixed!(#(#attributes)* #visibility #signature #block)
}

/// Rewrites the parameters, and returns them with the statements that move them into the body.
fn move_parameters(
    function: &mut Function,
    plan: &Plan<'_>,
    mut within: Option<&mut Within>,
) -> (Parameters, TokenStream) {
    let computed = plan.args.computed();
    let computed = mixed!(#(#computed)*);
    let in_expression = |name: &Ident| mentions(computed.clone(), &|word| word == name);
    let in_key = |name: &Ident| values(&plan.keys).any(|value| value.root == *name);
    let macros_below = function.has_macros_below();
    let parameters = match &function.boxed {
        Some(_) => Parameters::read(&function.signature),
        None => Parameters::take(&mut function.signature, |names| {
            !names.is_empty() && (macros_below || names.iter().any(in_expression))
        }),
    };
    let mut used_below = parameters.bound.clone();
    used_below.retain(|name| function.is_used_below(name));
    let used = |name: &Ident| in_expression(name) || in_key(name) || used_below.contains(name);
    let moved = match &mut within {
        Some(within) => within.moved(&parameters, &used),
        None => parameters.moved(used),
    };
    if let Some(boxed) = &mut function.boxed {
        boxed.block = with_uses(&boxed.block, &used);
        if let Some(within) = within {
            boxed.block = within.hoist(&boxed.block);
        }
    }
    (parameters, moved)
}
