//! Finds the arguments that a retry could change unnoticed, because the key of `once` lacks them.
//!
//! The macro only sees names, so it can't tell a bank's client from an order. An argument counts if
//! its type or name shows that it is data, or if the key reads a field of it.

use proc_macro2::{Ident, TokenStream, TokenTree};
use quote::ToTokens;
use syn::ext::IdentExt;
use syn::{FnArg, Pat, Type};

use crate::decide::mistake::Mistake;
use crate::decide::variables::{SCALARS, find_wrapped, is_id};
use crate::parse::allow::Check;
use crate::parse::args::Args;
use crate::parse::argument::Argument;
use crate::parse::pattern;
use crate::parse::signature::{Function, ungrouped};
use crate::parse::spelling::listed;
use crate::tokens::mentions;

/// Numbers, texts, ids and raw bodies, besides `SCALARS` and the types whose names end in `Id`.
const VALUES: [&str; 9] = [
    "f32",
    "f64",
    "char",
    "Decimal",
    "BigDecimal",
    "BigInt",
    "Ulid",
    "Bytes",
    "Value",
];

/// Names of arguments, also with `_id`, for which a shared result shows one person another's data.
const OWNERS: [&str; 3] = ["user", "tenant", "customer"];

/// Values that change between retries. Only whole names count, because a suggestion that lacks an
/// amount gives wrong results, while one with a trace id only refuses retries.
const VOLATILE: [&str; 12] = [
    "attempt",
    "attempts",
    "correlation_id",
    "delivery_count",
    "redeliveries",
    "redelivery_count",
    "request_id",
    "retries",
    "retry_count",
    "span_id",
    "trace_id",
    "traceparent",
];

/// Types that usually lack `Serialize`, but dereference to a value that has it.
const POINTERS: [&str; 6] = ["Arc", "Bytes", "Extension", "Path", "Rc", "ReqData"];

/// Methods that return the whole value in another form.
const CONVERSIONS: [&str; 4] = ["as_ref()", "as_str()", "clone()", "to_string()"];

/// What a type shows about its value, from the least to the most data.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Content {
    /// The service's own state, which is the same for every request.
    State,
    Unknown,
    /// A number, a text or an id.
    Value,
    /// A request's body or parameters, which may also have fields that change with each retry.
    Fields,
}

/// A variable with data that the key doesn't cover.
struct Missing {
    name: String,
    content: Content,
    is_pointer: bool,
}

/// `placeholders` are those of the key and the fingerprint, such as `order.id`.
pub(super) fn check(args: &Args, function: &Function, placeholders: &[String]) -> Option<Mistake> {
    let once = args.span(Argument::Once)?;
    if args.has(Argument::Fingerprint) && args.fingerprint.is_none() {
        return None;
    }
    let uses = collect_uses(args, placeholders);
    let mut missing = Vec::new();
    for input in &function.signature.inputs {
        if let FnArg::Typed(typed) = input {
            find_missing(&typed.pat, &typed.ty, Content::Unknown, &uses, &mut missing);
        }
    }
    if args.fingerprint.is_none() {
        return (!missing.is_empty()).then(|| Mistake::new(once, &describe(&missing)));
    }
    // A fingerprint may leave values out on purpose, such as a trace id, but hardly the user.
    let Missing { name: owner, .. } = missing.iter().find(|it| {
        it.content == Content::Value && OWNERS.contains(&it.name.trim_end_matches("_id"))
    })?;
    let message = format!(
        "`{owner}` is in neither the key nor the fingerprint, so a call for another `{owner}` would \
         get the first one's result. Add it to the key if each has its own ids, or else to the \
         fingerprint"
    );
    let exception = "they may all see that result";
    Some(Mistake::with_unsafe_edit(
        exception,
        Check::SharedResult,
        once,
        &message,
    ))
}

fn describe(missing: &[Missing]) -> String {
    let names: Vec<&str> = missing.iter().map(|it| it.name.as_str()).collect();
    let parts: Vec<String> = missing
        .iter()
        .filter(|it| !VOLATILE.contains(&it.name.as_str()))
        .map(|it| match it.content {
            Content::Value if it.is_pointer => format!("&*{}", it.name),
            Content::Value => format!("&{}", it.name),
            _ => format!("&{}.…", it.name),
        })
        .collect();
    let edit = match &*parts {
        [] => "(…)".to_owned(),
        [value] if !value.ends_with('…') => value.clone(),
        parts => format!("({})", parts.join(", ")),
    };
    format!(
        "`once` needs a `fingerprint`, because the key doesn't cover {}: a call for another amount \
         or from another user would get the first call's result, without running. List the values \
         and fields that every retry repeats, as in `fingerprint = {edit}`, and leave out what \
         changes between retries, such as a trace id or a redelivery's count. If nothing is left, \
         write `fingerprint = false`. A value that tells two payments apart, such as a tenant, \
         belongs in the key instead; in a running service, see `lockruntime::guide::key_changes`",
        listed(&names, "and")
    )
}

/// A variable that the key reads, and what follows its name, such as `id` for `order.id`.
struct Use {
    variable: String,
    field: Option<String>,
}

fn collect_uses(args: &Args, placeholders: &[String]) -> Vec<Use> {
    let mut uses = Vec::new();
    for placeholder in placeholders {
        let path = placeholder.replace("r#", "");
        let mut parts = path.split('.').filter(|it| !CONVERSIONS.contains(it));
        let variable = parts.next().unwrap_or_default().to_owned();
        // A computed value hides the argument of that name, and its expression is read below.
        if !args.with.names().any(|name| name.unraw() == variable) {
            let field = parts.next().map(str::to_owned);
            uses.push(Use { variable, field });
        }
    }
    for expression in args.with.expressions().chain(args.fingerprint_value()) {
        collect_from_tokens(expression.to_token_stream(), &mut uses);
    }
    uses
}

fn collect_from_tokens(tokens: TokenStream, uses: &mut Vec<Use>) {
    let tokens: Vec<TokenTree> = tokens.into_iter().collect();
    let is_dot = |token: &TokenTree| matches!(token, TokenTree::Punct(it) if it.as_char() == '.');
    for (index, token) in tokens.iter().enumerate() {
        let (before, rest) = tokens.split_at(index);
        match (token, rest) {
            (TokenTree::Group(group), _) => collect_from_tokens(group.stream(), uses),
            // This is a field of something else.
            _ if before.last().is_some_and(is_dot) => {}
            (TokenTree::Ident(name), [_, dot, field, ..])
                if is_dot(dot) && !CONVERSIONS.contains(&&*format!("{field}()")) =>
            {
                let variable = name.unraw().to_string();
                let field = Some(field.to_string());
                uses.push(Use { variable, field });
            }
            // A name, or those in the text of a `format!`.
            _ => uses.extend(names_in(token).into_iter().map(|variable| Use {
                variable,
                field: None,
            })),
        }
    }
}

fn names_in(token: &TokenTree) -> Vec<String> {
    let names = std::cell::RefCell::new(Vec::new());
    mentions(token.clone().into(), &|word: &Ident| {
        names.borrow_mut().push(word.unraw().to_string());
        false
    });
    names.into_inner()
}

/// Adds the variables of a pattern that hold data which the key doesn't cover. `outer` is what the
/// wrapper around the pattern shows.
fn find_missing(
    pattern: &Pat,
    ty: &Type,
    outer: Content,
    uses: &[Use],
    missing: &mut Vec<Missing>,
) {
    let content = match classify(ty) {
        Content::State => return,
        Content::Unknown => outer,
        content => content,
    };
    match (pattern, ungrouped(ty), find_wrapped(ty)) {
        (Pat::TupleStruct(wrapper), _, Some(inner)) if wrapper.elems.len() == 1 => {
            for pattern in &wrapper.elems {
                find_missing(pattern, inner, content, uses, missing);
            }
        }
        (Pat::Tuple(tuple), Type::Tuple(types), _) if tuple.elems.len() == types.elems.len() => {
            for (pattern, ty) in tuple.elems.iter().zip(&types.elems) {
                find_missing(pattern, ty, outer, uses, missing);
            }
        }
        _ => {
            let names = pattern::names(pattern);
            let is_read = |name: &Ident| uses.iter().any(|it| name.unraw() == it.variable);
            let has_fields = content == Content::Fields || names.iter().any(is_read);
            for name in names.iter().filter(|name| !pattern::is_like_a_path(name)) {
                let content = match content {
                    Content::Value => Content::Value,
                    _ if is_id(&name.unraw().to_string()) => Content::Value,
                    // The pattern has already taken a field out of its struct.
                    _ if has_fields && matches!(pattern, Pat::Struct(_)) && !is_read(name) => {
                        Content::Value
                    }
                    _ if has_fields => Content::Fields,
                    _ => continue,
                };
                // Another lock's attribute has named a `_` like this.
                let is_unnamed = name.to_string().starts_with("__lockruntime");
                if !is_unnamed && !is_covered(name, content, ty, uses) {
                    missing.push(Missing {
                        name: name.to_string(),
                        content,
                        is_pointer: matches!(pattern, Pat::Ident(_)) && is_pointer(ty),
                    });
                }
            }
        }
    }
}

fn is_covered(name: &Ident, content: Content, ty: &Type, uses: &[Use]) -> bool {
    let fields: Vec<Option<&str>> = uses
        .iter()
        .filter(|it| name.unraw() == it.variable)
        .map(|it| it.field.as_deref())
        .collect();
    if fields.contains(&None) || content == Content::Value && !fields.is_empty() {
        return true;
    }
    // The key may list every part of a tuple, such as that of actix-web's `Path<(u64, u64)>`.
    let Type::Tuple(tuple) = ungrouped(find_wrapped(ty).unwrap_or(ty)) else {
        return false;
    };
    (0..tuple.elems.len()).all(|index| fields.contains(&Some(&index.to_string())))
}

fn classify(ty: &Type) -> Content {
    let path = match ungrouped(ty) {
        // The function writes to this, so it is no part of the request.
        Type::Reference(reference) if reference.mutability.is_some() => return Content::Unknown,
        Type::Reference(reference) => return classify(&reference.elem),
        Type::Slice(list) => return classify(&list.elem),
        Type::Array(list) => return classify(&list.elem),
        Type::Tuple(tuple) if tuple.elems.iter().any(|it| classify(it) >= Content::Value) => {
            return Content::Fields;
        }
        // `impl Into<String>` or `impl AsRef<str>`
        Type::ImplTrait(ty) if is_text_bound(&ty.bounds.to_token_stream()) => {
            return Content::Value;
        }
        Type::Path(ty) => &ty.path,
        _ => return Content::Unknown,
    };
    let name = path.segments.last().map(|last| last.ident.to_string());
    let name = name.unwrap_or_default();
    match (name.as_str(), find_wrapped(ty).map(classify)) {
        ("State" | "Data" | "ThinData", Some(_)) => Content::State,
        ("Json" | "Form" | "Query", Some(_)) => Content::Fields,
        ("Path", Some(Content::Value)) => Content::Value,
        ("Path", Some(_)) => Content::Fields,
        (
            "Option" | "Result" | "Vec" | "Box" | "Arc" | "Rc" | "Cow" | "Extension" | "ReqData",
            Some(inner),
        ) => inner,
        (name, _) if name.ends_with("Pool") => Content::State,
        (name, _) if name.ends_with("Id") || name.starts_with("NonZero") => Content::Value,
        (name, _) if SCALARS.contains(&name) || VALUES.contains(&name) => Content::Value,
        _ => Content::Unknown,
    }
}

fn is_pointer(ty: &Type) -> bool {
    let Type::Path(ty) = ungrouped(ty) else {
        return false;
    };
    let last = ty.path.segments.last();
    last.is_some_and(|last| POINTERS.iter().any(|name| last.ident == name))
}

fn is_text_bound(bounds: &TokenStream) -> bool {
    let bounds = bounds.to_string().replace(' ', "");
    ["Into<String>", "AsRef<str>"]
        .iter()
        .any(|text| bounds.starts_with(text))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The fingerprint that the error suggests. Other arguments follow the key's placeholders.
    fn suggest(placeholders: &str, parameters: &str) -> String {
        let (placeholders, more) = placeholders.split_once(';').unwrap_or((placeholders, ""));
        let tokens = format!("once = \"1h\", {more}").parse().unwrap();
        let args = Args::parse(tokens, &mut Vec::new());
        let item = format!("async fn f({parameters}) {{}}");
        let function = Function::read(item.parse().unwrap()).unwrap();
        let placeholders: Vec<_> = placeholders.split(' ').map(str::to_owned).collect();
        check(&args, &function, &placeholders).map_or(String::new(), |mistake| {
            let message = mistake.to_string();
            let (_, rest) = message.split_once("as in `fingerprint = ").unwrap();
            rest.split_once('`').unwrap().0.to_owned()
        })
    }

    #[test]
    fn data_that_the_key_lacks_is_named_and_no_whole_struct_is_suggested() {
        for (placeholders, parameters, expected) in [
            ("id", "id: u64, cents: u64", "&cents"),
            ("id", "user: &str, id: u64, rate: f64", "(&user, &rate)"),
            ("id", "id: u64, note: Option<&'a String>", "&note"),
            ("id", "id: u64, note: Cow<'_, str>", "&note"),
            ("id", "id: u64, note: impl Into<String>", "&note"),
            (
                "id",
                "id: u64, user: UserId, payee_id: Key",
                "(&user, &payee_id)",
            ),
            ("id", "id: u64, Extension(user): Extension<Uuid>", "&user"),
            ("id", "Path((user, id)): Path<(String, u64)>", "&user"),
            ("id", "id: u64, Json(order): Json<Order>", "(&order.…)"),
            ("id", "id: u64, form: web::Form<Order>", "(&form.…)"),
            ("id", "id: u64, page: Option<Query<Page>>", "(&page.…)"),
            ("id", "Json(Order { id, items, .. }): Json<Order>", "&items"),
            ("id", "Order { id, items }: Order", "&items"),
            (
                "id",
                "id: u64, body: Bytes, ids: &[u64], tags: Vec<String>",
                "(&*body, &ids, &tags)",
            ),
            ("id", "id: u64, user: web::Path<String>", "&*user"),
            (
                "id",
                "id: u64, token_amount: u64, retry_fee: u64, request: Value",
                "(&token_amount, &retry_fee, &request)",
            ),
            (
                "id",
                "id: u64, cents: u64, attempt: u32, trace_id: &str",
                "&cents",
            ),
            ("id", "id: u64, request_id: RequestId", "(…)"),
            ("order.id", "order: &Order", "(&order.…)"),
            ("order.id()", "order: &Order", "(&order.…)"),
            ("path.0", "path: Path<(u64, u64)>", "(&path.…)"),
            ("n; with(n = order.id)", "order: Order", "(&order.…)"),
            ("id; with(id = a.id)", "a: A, id: u64", "(&a.…, &id)"),
        ] {
            assert_eq!(suggest(placeholders, parameters), expected, "{parameters}");
        }
    }

    #[test]
    fn a_fingerprint_that_leaves_the_user_out_is_no_excuse() {
        for (fingerprint, parameters, is_mistake) in [
            ("cents", "id: u64, cents: u64, user: &str", true),
            ("cents", "id: u64, cents: u64, tenant_id: TenantId", true),
            ("(cents, &user)", "id: u64, cents: u64, user: &str", false),
            (
                "(cents, user.len())",
                "id: u64, cents: u64, user: &str",
                false,
            ),
            ("false", "id: u64, user: &str", false),
        ] {
            let tokens = format!("once = \"1h\", fingerprint = {fingerprint}");
            let args = Args::parse(tokens.parse().unwrap(), &mut Vec::new());
            let item = format!("async fn f({parameters}) {{}}");
            let function = Function::read(item.parse().unwrap()).unwrap();
            let mistake = check(&args, &function, &["id".to_owned()]);
            assert_eq!(mistake.is_some(), is_mistake, "{fingerprint}: {parameters}");
        }
    }

    #[test]
    fn state_and_what_the_key_covers_need_no_fingerprint() {
        for (placeholders, parameters) in [
            (
                "id",
                "&self, bank: &Bank, db: PgPool, id: u64, dry: bool, _: u64, log: &mut Vec<u8>",
            ),
            (
                "id",
                "State(name): State<String>, data: Data<String>, id: u64",
            ),
            ("id", "Extension(bank): Extension<Arc<Bank>>, id: u64"),
            ("app.tenant self.tenant", "&self, State(app): State<App>"),
            ("order", "Json(order): Json<Order>"),
            ("id.0 email.trim()", "id: BoletoId, email: &str"),
            ("key.as_str() r#type", "key: IdempotencyKey, r#type: u8"),
            ("path.0 path.1", "path: Path<(u64, u64)>"),
            ("path.0", "path: Path<u64>"),
            ("sku; with(sku = sku.to_uppercase())", "sku: &str"),
            ("n; with(n = hash(&order))", "order: Json<Order>"),
            ("n; with(n = format!(\"{a}-{b}\"))", "a: u8, b: u8"),
            ("id; fingerprint = false", "id: u64, trace: &str"),
            (
                "id; fingerprint = cents",
                "id: u64, cents: u64, trace: &str",
            ),
        ] {
            assert_eq!(suggest(placeholders, parameters), "", "{parameters}");
        }
    }
}
