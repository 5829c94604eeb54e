//! Parses the values of the arguments. Errors say what to write instead.

use syn::{Error, Expr, ExprLit, Ident, Lit, LitStr, Path};

use crate::parse::argument::Argument;
use crate::parse::duration::{self, Use};
use crate::parse::spelling::nearest;
use crate::parse::words::{self, MODES, Word};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Mode {
    #[default]
    Queue,
    Reject,
    /// Don't run if the lock is held.
    Skip,
}

/// The values of `access`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Access {
    Read,
    Write,
}

/// A duration, or an expression that returns one.
pub(crate) enum Length {
    Millis(u64),
    Computed(Box<Expr>),
}

impl Length {
    pub(crate) fn computed(&self) -> Option<&Expr> {
        match self {
            Self::Computed(expression) => Some(expression),
            Self::Millis(_) => None,
        }
    }

    /// Only `"forever"` counts, because the macro can't evaluate an expression.
    pub(crate) fn is_forever(&self) -> bool {
        matches!(self, Self::Millis(duration::FOREVER))
    }
}

/// A value from a `macro_rules` fragment is in an invisible group.
pub(crate) fn without_group(value: Expr) -> Expr {
    match value {
        Expr::Group(group) => without_group(*group.expr),
        other => other,
    }
}

fn string(value: &Expr) -> Option<&LitStr> {
    match value {
        Expr::Lit(ExprLit {
            lit: Lit::Str(text),
            ..
        }) => Some(text),
        _ => None,
    }
}

/// One key, or a list of them.
pub(crate) fn keys(value: &Expr) -> Result<Vec<LitStr>, Error> {
    let Expr::Array(list) = value else {
        return Ok(vec![key(value)?]);
    };
    let mut keys: Vec<LitStr> = Vec::new();
    for element in &list.elems {
        let key = key(&without_group(element.clone()))?;
        if keys.iter().any(|known| known.value() == key.value()) {
            let message = format!("{:?} is in the list twice; remove one", key.value());
            return Err(Error::new(key.span(), message));
        }
        keys.push(key);
    }
    if keys.is_empty() {
        let message =
            "the list of keys is empty; write `key = [\"account:<from>\", \"account:<to>\"]`";
        return Err(Error::new_spanned(value, message));
    }
    Ok(keys)
}

fn key(value: &Expr) -> Result<LitStr, Error> {
    let message = match value {
        Expr::Lit(_) => "the key must be a string: `key = \"boleto:<id>\"`",
        _ => {
            "the key must be a string literal whose placeholders name arguments: `key = \
             \"boleto:<id>\"`. To compute a value, add `with(id = order.id())`. For keys built at \
             run time, use `LockManager::lock` for one key, or `LockManager::lock_all` for a \
             collection"
        }
    };
    string(value)
        .cloned()
        .ok_or_else(|| Error::new_spanned(value, message))
}

/// What else makes two requests the same.
pub(crate) enum Fingerprint {
    /// A template like the key.
    Template(LitStr),
    /// An expression whose type has `Serialize`.
    Value(Box<Expr>),
}

/// `None` for `false`.
pub(crate) fn fingerprint(value: Expr) -> Result<Option<Fingerprint>, Error> {
    let message = "the fingerprint must be a template, `fingerprint = \"<amount>:<payee>\"`, or a \
                   value that implements `Serialize`, `fingerprint = (amount, &payee)`";
    match (string(&value), &value) {
        (Some(template), _) => Ok(Some(Fingerprint::Template(template.clone()))),
        (
            None,
            Expr::Lit(syn::ExprLit {
                lit: Lit::Bool(flag),
                ..
            }),
        ) if !flag.value => Ok(None),
        (None, Expr::Lit(_)) => Err(Error::new_spanned(value, message)),
        (
            None,
            Expr::Array(syn::ExprArray { elems, .. }) | Expr::Tuple(syn::ExprTuple { elems, .. }),
        ) if elems
            .iter()
            .any(|part| string(part).is_some_and(|text| text.value().contains(['<', '{']))) =>
        {
            Err(Error::new_spanned(value, message))
        }
        (None, _) => Ok(Some(Fingerprint::Value(Box::new(value)))),
    }
}

pub(crate) fn length(value: Expr, purpose: Use) -> Result<Length, Error> {
    if let Some(text) = string(&value) {
        return duration::parse(&text.value(), purpose)
            .map(Length::Millis)
            .map_err(|message| Error::new(text.span(), message));
    }
    let (name, example) = (purpose.name(), purpose.example());
    let number = match &value {
        Expr::Lit(literal) => Some(literal),
        Expr::Unary(unary) if matches!(unary.op, syn::UnOp::Neg(_)) => match &*unary.expr {
            Expr::Lit(literal) => Some(literal),
            _ => None,
        },
        _ => None,
    };
    match number {
        Some(ExprLit {
            lit: Lit::Int(number),
            ..
        }) if !matches!(value, Expr::Unary(_)) => Err(Error::new_spanned(
            &value,
            format!(
                "`{name}` must be a string with a unit: `{name} = \"{}s\"`",
                number.base10_digits()
            ),
        )),
        Some(_) => Err(Error::new_spanned(
            &value,
            format!(
                "`{name}` must be a string with a number and a unit, `{name} = \"{example}\"`, or \
                 an expression of type `Duration`"
            ),
        )),
        None => Ok(Length::Computed(Box::new(value))),
    }
}

pub(crate) fn mode(value: &Expr) -> Result<Mode, Error> {
    if let Some(text) = string(value) {
        return match words::mode(&text.value()) {
            Word::Right("reject") => Ok(Mode::Reject),
            Word::Right("skip") => Ok(Mode::Skip),
            Word::Right(_) => Ok(Mode::Queue),
            Word::Meant(_, message) | Word::Wrong(message) => Err(Error::new(text.span(), message)),
        };
    }
    // `mode = reject`, `mode = Mode::Reject`
    let meant = match value {
        Expr::Path(path) => path
            .path
            .segments
            .last()
            .and_then(|last| nearest(&last.ident.to_string(), MODES)),
        _ => None,
    };
    let message = match meant {
        Some(mode) => format!("the mode must be a string: `mode = \"{mode}\"`"),
        None => format!("the mode must be a string: {}", words::modes()),
    };
    Err(Error::new_spanned(value, message))
}

pub(crate) fn manager(value: Expr) -> Result<Expr, Error> {
    expression(value, |_| false, &|quoted| match quoted {
        Some(text) => format!("`manager` must be an expression without quotes: `manager = {text}`"),
        None => {
            "`manager` must be an expression that evaluates to a `LockManager`, such as `manager \
             = self.locks`"
                .to_owned()
        }
    })
}

pub(crate) fn pool(value: Expr) -> Result<Expr, Error> {
    expression(value, |_| false, &|quoted| match quoted {
        Some(text) if !text.contains("://") => {
            format!("`pool` must be an expression without quotes: `pool = {text}`")
        }
        _ => "`pool` must be an expression that evaluates to a connection pool, such as `pool = \
              self.db`"
            .to_owned(),
    })
}

pub(crate) fn within(value: Expr) -> Result<Expr, Error> {
    expression(value, |_| false, &|quoted| match quoted {
        Some(text) => format!("`within` must be an expression without quotes: `within = {text}`"),
        None => "`within` must be an expression that evaluates to your open transaction, such as \
                 `within = tx`"
            .to_owned(),
    })
}

pub(crate) fn when(value: Expr) -> Result<Expr, Error> {
    expression(
        value,
        |literal| matches!(literal, Lit::Bool(_)),
        &|quoted| match quoted {
            Some(text) => format!("`when` must be an expression without quotes: `when = {text}`"),
            None => {
                "`when` must be a bool expression that decides whether to lock: `when = !dry_run`"
                    .to_owned()
            }
        },
    )
}

pub(crate) fn or_else(value: Expr) -> Result<Expr, Error> {
    expression(value, |_| false, &|quoted| match quoted {
        Some(text) => format!("`or_else` must be an expression without quotes: `or_else = {text}`"),
        None => "`or_else` must be a path or a closure that converts a `LockError` to the \
                 function's return type: `or_else = busy`"
            .to_owned(),
    })
}

/// Accepts every expression except literals of a wrong type.
fn expression(
    value: Expr,
    fits: fn(&Lit) -> bool,
    message: &dyn Fn(Option<String>) -> String,
) -> Result<Expr, Error> {
    match &value {
        Expr::Lit(literal) if !fits(&literal.lit) => {
            let quoted = string(&value)
                .map(LitStr::value)
                .filter(|text| syn::parse_str::<Expr>(text).is_ok());
            Err(Error::new_spanned(&value, message(quoted)))
        }
        _ => Ok(value),
    }
}

pub(crate) fn guard(value: &Expr) -> Result<Ident, Error> {
    variable(value, "guard", "the lock", "lock")
}

pub(crate) fn transaction(value: &Expr) -> Result<Ident, Error> {
    variable(value, "transaction", "the connection", "tx")
}

/// The name of the variable that `argument` creates for `what`.
fn variable(value: &Expr, argument: &str, what: &str, example: &str) -> Result<Ident, Error> {
    if let Expr::Path(path) = value
        && let Some(name) = path.path.get_ident()
        && !["self", "Self", "super", "crate"]
            .iter()
            .any(|word| name == word)
    {
        return Ok(name.clone());
    }
    let quoted = string(value).map(LitStr::value);
    let message = match quoted.filter(|text| syn::parse_str::<Ident>(text).is_ok()) {
        Some(name) => format!("`{argument}` must be a name without quotes: `{argument} = {name}`"),
        None => format!(
            "`{argument}` must be a variable name for {what} inside the function: `{argument} = \
             {example}`"
        ),
    };
    Err(Error::new_spanned(value, message))
}

/// `true` or `false`. Other expressions aren't allowed, because this must be the same for all calls.
pub(crate) fn switch(name: Argument, value: &Expr) -> Result<bool, Error> {
    if let Expr::Lit(ExprLit {
        lit: Lit::Bool(switch),
        ..
    }) = value
    {
        return Ok(switch.value);
    }
    Err(Error::new_spanned(
        value,
        format!("`{name}` must be `true` or `false`: `{name} = false`"),
    ))
}

/// Whether the function runs on if its lock is lost.
pub(crate) fn on_lost(value: &Expr) -> Result<bool, Error> {
    let text = string(value).map(LitStr::value);
    match text.as_deref() {
        Some("continue") => Ok(true),
        Some("cancel") => Ok(false),
        text => {
            let near = text.and_then(|text| Some((text, nearest(text, words::ON_LOST)?)));
            let message = match near {
                Some((text, near)) => format!("unknown `on_lost` \"{text}\"; did you mean \"{near}\"?"),
                None => "write `on_lost = \"cancel\"`, which stops the function, or `on_lost = \"continue\"`".to_owned(),
            };
            Err(Error::new_spanned(value, message))
        }
    }
}

/// Whether `on_interrupted` or `on_mark` refuses the call.
pub(crate) fn refuses(name: Argument, value: &Expr) -> Result<bool, Error> {
    let text = string(value).map(LitStr::value);
    let message = match text.as_deref() {
        Some("refuse") => return Ok(true),
        Some("run") => return Ok(false),
        text => match text.and_then(|text| Some((text, nearest(text, words::ON_INTERRUPTED)?))) {
            Some((text, near)) => format!("unknown `{name}` \"{text}\"; did you mean \"{near}\"?"),
            None => format!(
                "write `{name} = \"refuse\"`, which returns an error, or `{name} = \"run\"`"
            ),
        },
    };
    Err(Error::new_spanned(value, message))
}

pub(crate) fn result_name(value: &Expr) -> Result<LitStr, Error> {
    let is_name = |part: &str| syn::parse_str::<Ident>(part).is_ok_and(|name| name == part);
    let fits = |name: &&LitStr| name.value().splitn(2, "::").all(is_name);
    let message = "`result_name` must be the function name under which results are stored, \
                   without its module: `result_name = \"pay\"`, or for a method `result_name = \
                   \"Payment::pay\"`";
    (string(value).filter(fits).cloned()).ok_or_else(|| Error::new_spanned(value, message))
}

pub(crate) fn release(value: &Expr) -> Result<bool, Error> {
    let text = string(value).map(LitStr::value);
    if text.as_deref() == Some("background") {
        return Ok(true);
    }
    let message = "write `release = \"background\"` to return without waiting for the release, or \
                   omit `release` to wait for it";
    Err(Error::new_spanned(value, message))
}

pub(crate) fn access(value: &Expr) -> Result<Access, Error> {
    let text = string(value).map(LitStr::value);
    match text.as_deref() {
        Some("read") => Ok(Access::Read),
        Some("write") => Ok(Access::Write),
        text => {
            let near = text.and_then(|text| Some((text, nearest(text, words::ACCESS)?)));
            let message = match near {
                Some((text, near)) => {
                    format!("unknown `access` \"{text}\"; did you mean \"{near}\"?")
                }
                None => "write `access = \"read\"`, which shares the lock with other readers, or `access = \"write\"`".to_owned(),
            };
            Err(Error::new_spanned(value, message))
        }
    }
}

pub(crate) fn permits(value: Expr) -> Result<Expr, Error> {
    if let Expr::Lit(ExprLit {
        lit: Lit::Int(number),
        ..
    }) = &value
        && number.base10_parse::<u64>().is_ok_and(|number| number == 0)
    {
        let message = "`permits` must be at least 1, or no call could ever hold the lock";
        return Err(Error::new_spanned(&value, message));
    }
    count(Argument::Permits, value)
}

/// A number, or an expression of type `u32`.
pub(crate) fn count(name: Argument, value: Expr) -> Result<Expr, Error> {
    let negative = matches!(&value, Expr::Unary(unary) if matches!(unary.op, syn::UnOp::Neg(_)));
    let message = |_: Option<String>| {
        let example = name.example();
        format!("`{name}` must be a number, or an expression of type `u32`: `{example}`")
    };
    if negative {
        return Err(Error::new_spanned(&value, message(None)));
    }
    expression(value, |literal| matches!(literal, Lit::Int(_)), &message)
}

pub(crate) fn runtime(value: Expr) -> Result<Path, Error> {
    if let Expr::Path(path) = &value
        && path.qself.is_none()
        && path.attrs.is_empty()
    {
        return Ok(path.path.clone());
    }
    let message = match string(&value).map(LitStr::value) {
        Some(path) => format!("`crate` must be a path without quotes: `crate = {path}`"),
        None => {
            "`crate` must be the path to lockruntime: `crate = path::to::lockruntime`".to_owned()
        }
    };
    Err(Error::new_spanned(value, message))
}
