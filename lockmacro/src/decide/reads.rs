//! Finds the variables and the type parameters that a key or a fingerprint reads.
//!
//! A fingerprint that only seems to read an amount gives one request the result of another. So a
//! name only counts as an expression, outside the scope of any binding with that name, or between
//! the braces of a format string. We can't know what other macros do with their tokens, or
//! whether code under `cfg` is compiled.

use proc_macro2::{Ident, TokenStream, TokenTree};
use quote::{ToTokens, quote};
use syn::ext::IdentExt;
use syn::parse::{ParseStream, Parser};
use syn::{Block, Expr, ExprPath, Lit, Macro, Pat, Stmt, Token, Type, token};

use crate::decide::cfg;
use crate::parse::computed::Computed;
use crate::parse::pattern;
use crate::parse::signature::ungrouped;
use crate::parse::value::without_group;
use crate::tokens::list_captured;

/// What a name counts as among the tokens of an unknown macro, or under `cfg`. Callers choose the
/// answer that leads to an error.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum InDoubt {
    Read,
    NotRead,
}

/// Names without `r#`.
pub(super) struct Reads {
    pub(super) variables: Vec<String>,
    /// The `C` of `C::CODE` or `C::code()`.
    pub(super) types: Vec<String>,
}

/// What the placeholders and the expressions read, also through `with`.
pub(super) fn trace(
    placeholders: &[String],
    values: &[&Expr],
    with: &Computed,
    in_doubt: InDoubt,
) -> Reads {
    let roots = placeholders.iter().filter_map(|it| it.split('.').next());
    let mut reader = Reader {
        names: roots.map(|root| root.replace("r#", "")).collect(),
        types: Vec::new(),
        bound: Vec::new(),
        in_doubt,
    };
    reader.read_all(values.iter().copied());
    let computed: Vec<_> = with.names().zip(with.expressions()).collect();
    // Backwards, because each value can read and shadow the ones before it.
    for (computed, expression) in computed.into_iter().rev() {
        if reader.names.iter().any(|name| computed.unraw() == name) {
            reader.names.retain(|name| computed.unraw() != name);
            reader.read(expression);
        }
    }
    Reads {
        variables: reader.names,
        types: reader.types,
    }
}

struct Reader {
    names: Vec<String>,
    types: Vec<String>,
    /// The expression's own variables that are in scope. They hide arguments with their names.
    bound: Vec<Ident>,
    in_doubt: InDoubt,
}

impl Reader {
    fn note(&mut self, name: &str) {
        if !self.bound.iter().any(|bound| bound.unraw() == name) {
            self.names.push(name.to_owned());
        }
    }

    /// Forgets the variables that `read` binds.
    fn in_scope(&mut self, read: impl FnOnce(&mut Self)) {
        let outer = self.bound.len();
        read(self);
        self.bound.truncate(outer);
    }

    fn bind(&mut self, pattern: &Pat) {
        self.bound.extend(pattern::names(pattern));
        if let Pat::Guard(guarded) = pattern {
            self.read(&guarded.guard);
        }
    }

    fn read_all<'a>(&mut self, expressions: impl IntoIterator<Item = &'a Expr>) {
        for expression in expressions {
            self.read(expression);
        }
    }

    /// Whether this code counts for nothing, because it may not be compiled.
    fn skips(&self, code: &dyn ToTokens) -> bool {
        self.in_doubt == InDoubt::NotRead && cfg::has_attribute(code)
    }

    fn read(&mut self, expression: &Expr) {
        if self.skips(expression) {
            return;
        }
        if self.in_doubt == InDoubt::NotRead
            && let Some(switch) = cfg::find_switch(expression)
        {
            return self.in_scope(|reader| reader.read(switch));
        }
        match expression {
            Expr::Path(it) => {
                if let (None, Some(name)) = (&it.qself, it.path.get_ident()) {
                    self.note(&name.unraw().to_string());
                }
                // `map(T::into)` passes a method, which reads no more than `amount.into()`.
                if !name_item(it).contains(char::is_lowercase) {
                    self.types.extend(name_type(it));
                }
            }
            Expr::Call(it) => {
                self.read(&it.func);
                // `T::clone(&amount)` and `T::default()` say nothing of their type.
                if let Expr::Path(function) = &*it.func
                    && it.args.is_empty()
                    && name_item(function) != "default"
                {
                    self.types.extend(name_type(function));
                }
                self.read_all(&it.args);
            }
            Expr::Struct(it) => {
                for field in &it.fields {
                    if !self.skips(field) {
                        self.read(&field.expr);
                    }
                }
                self.read_all(it.rest.as_deref());
            }
            Expr::Macro(it) => self.read_macro(&it.mac),
            Expr::Async(it) => self.read_block(&it.block),
            Expr::Block(it) => self.read_block(&it.block),
            Expr::Loop(it) => self.read_block(&it.body),
            Expr::Unsafe(it) => self.read_block(&it.block),
            Expr::Closure(it) => self.in_scope(|reader| {
                it.inputs.iter().for_each(|input| reader.bind(input));
                reader.read(&it.body);
            }),
            Expr::ForLoop(it) => self.in_scope(|reader| {
                reader.read(&it.expr);
                reader.bind(&it.pat);
                reader.read_block(&it.body);
            }),
            Expr::If(it) => {
                self.read_conditional(&it.cond, &it.then_branch);
                self.read_all(it.else_branch.as_ref().map(|(_, other)| &**other));
            }
            Expr::While(it) => self.read_conditional(&it.cond, &it.body),
            // The `if`, `while` or match arm around it ends the scope.
            Expr::Let(it) => {
                self.read(&it.expr);
                self.bind(&it.pat);
            }
            Expr::Match(it) => {
                self.read(&it.expr);
                for arm in &it.arms {
                    if self.skips(arm)
                        || self.in_doubt == InDoubt::NotRead && cfg::has_macro(&arm.pat)
                    {
                        continue;
                    }
                    self.in_scope(|reader| {
                        reader.bind(&arm.pat);
                        reader.read(&arm.body);
                    });
                }
            }
            other => self.read_all(list_operands(other)),
        }
    }

    fn read_conditional(&mut self, condition: &Expr, block: &Block) {
        self.in_scope(|reader| {
            reader.read(condition);
            reader.read_block(block);
        });
    }

    fn read_block(&mut self, block: &Block) {
        self.in_scope(|reader| {
            for statement in &block.stmts {
                match statement {
                    // Its variable may still hide an argument.
                    Stmt::Local(local) if reader.skips(local) => reader.bind(&local.pat),
                    _ if reader.skips(statement) => {}
                    Stmt::Local(local) => {
                        if let Some(value) = &local.init {
                            reader.read(&value.expr);
                            reader.read_all(value.diverge.as_ref().map(|(_, other)| &**other));
                        }
                        if !cfg::has_attribute(local) {
                            reader.bind(&local.pat);
                        }
                    }
                    Stmt::Expr(expression, _) => reader.read(expression),
                    Stmt::Macro(statement) => reader.read_macro(&statement.mac),
                    // An item can't use the function's arguments.
                    Stmt::Item(_) => {}
                }
            }
        });
    }

    fn read_macro(&mut self, call: &Macro) {
        let tokens = &call.tokens;
        let name = call.path.segments.last().map(|last| last.ident.to_string());
        let parser = |input: ParseStream<'_>| {
            match name.as_deref().unwrap_or_default() {
                "format" | "format_args" => self.read_format(input)?,
                "write" | "writeln" => {
                    self.read(&input.parse()?);
                    input.parse::<Token![,]>()?;
                    self.read_format(input)?;
                }
                "json" => self.read_json(input)?,
                "vec" => {
                    let items: TokenStream = input.parse()?;
                    self.read(&syn::parse2(quote!([#items]))?);
                }
                "matches" => {
                    let value: Expr = input.parse()?;
                    input.parse::<Token![,]>()?;
                    let mut arm: Vec<TokenTree> =
                        input.parse::<TokenStream>()?.into_iter().collect();
                    arm.pop_if(|last| last.to_string() == ",");
                    self.read(&syn::parse2(quote!(match (#value) { #(#arm)* => () }))?);
                }
                _ => return Err(input.error("unknown macro")),
            }
            Ok(())
        };
        let is_known = parser.parse2(tokens.clone()).is_ok();
        if !is_known && self.in_doubt == InDoubt::Read {
            self.read_every_word(tokens.clone());
        }
    }

    /// A named argument, as in `format!("{cents}", cents = 1)`, replaces the captured variable.
    fn read_format(&mut self, input: ParseStream<'_>) -> syn::Result<()> {
        let text = without_group(input.parse()?);
        let mut named = Vec::new();
        while input.parse::<Option<Token![,]>>()?.is_some() && !input.is_empty() {
            if input.peek(Ident::peek_any) && input.peek2(Token![=]) && !input.peek2(Token![==]) {
                named.push(Ident::parse_any(input)?.unraw());
                input.parse::<Token![=]>()?;
            }
            self.read(&input.parse()?);
        }
        if let Expr::Lit(literal) = text
            && let Lit::Str(text) = literal.lit
        {
            for name in list_formatted(&text.value()) {
                if !named.iter().any(|it| it == name) {
                    self.note(name);
                }
            }
        }
        Ok(())
    }

    /// The keys and values of serde_json's `json!` are objects, arrays or expressions.
    fn read_json(&mut self, input: ParseStream<'_>) -> syn::Result<()> {
        while !input.is_empty() {
            if input.peek(token::Brace) || input.peek(token::Bracket) {
                let inner: proc_macro2::Group = input.parse()?;
                (|input: ParseStream<'_>| self.read_json(input)).parse2(inner.stream())?;
            } else {
                self.read(&input.parse()?);
            }
            input.parse::<Option<Token![:]>>()?;
            input.parse::<Option<Token![,]>>()?;
        }
        Ok(())
    }

    fn read_every_word(&mut self, tokens: TokenStream) {
        for token in tokens {
            match token {
                TokenTree::Ident(word) => self.note(&word.unraw().to_string()),
                TokenTree::Group(group) => self.read_every_word(group.stream()),
                TokenTree::Literal(text) => {
                    self.read_every_word(
                        list_captured(&text)
                            .iter()
                            .map(ToTokens::to_token_stream)
                            .collect(),
                    );
                }
                TokenTree::Punct(_) => {}
            }
        }
    }
}

/// The `C` of `C::CODE`, `<C>::CODE` or `<C as Currency>::CODE`. Other places of a type, as in
/// `PhantomData::<C>`, needn't put anything of it into the value.
fn name_type(expression: &ExprPath) -> Option<String> {
    let segments = &expression.path.segments;
    let first = match &expression.qself {
        Some(qself) => match ungrouped(&qself.ty) {
            Type::Path(ty) => ty.path.get_ident()?,
            _ => return None,
        },
        None if segments.len() > 1 && expression.path.leading_colon.is_none() => {
            &segments.first()?.ident
        }
        None => return None,
    };
    Some(first.unraw().to_string())
}

/// The `CODE` of `C::CODE`.
fn name_item(expression: &ExprPath) -> String {
    let last = expression.path.segments.last();
    last.map(|it| it.ident.unraw().to_string())
        .unwrap_or_default()
}

/// The parts of an expression that binds no variables.
fn list_operands(expression: &Expr) -> Vec<&Expr> {
    match expression {
        Expr::Array(it) => it.elems.iter().collect(),
        Expr::Tuple(it) => it.elems.iter().collect(),
        Expr::Call(it) => it.args.iter().chain([&*it.func]).collect(),
        Expr::MethodCall(it) => it.args.iter().chain([&*it.receiver]).collect(),
        Expr::Binary(it) => vec![&it.left, &it.right],
        Expr::Index(it) => vec![&it.expr, &it.index],
        Expr::Range(it) => it.start.iter().chain(&it.end).map(AsRef::as_ref).collect(),
        Expr::Break(it) => it.expr.as_deref().into_iter().collect(),
        Expr::Return(it) => it.expr.as_deref().into_iter().collect(),
        Expr::Assign(it) => vec![&it.right],
        Expr::Await(it) => vec![&it.base],
        Expr::Field(it) => vec![&it.base],
        Expr::Cast(it) => vec![&it.expr],
        Expr::Group(it) => vec![&it.expr],
        Expr::Paren(it) => vec![&it.expr],
        Expr::Reference(it) => vec![&it.expr],
        Expr::Repeat(it) => vec![&it.expr, &it.len],
        Expr::Try(it) => vec![&it.expr],
        Expr::Unary(it) => vec![&it.expr],
        _ => Vec::new(),
    }
}

/// What stands first between each pair of braces in a format string. `{{` is literal text.
fn list_formatted(mut text: &str) -> Vec<&str> {
    let mut names = Vec::new();
    while let Some((_, after)) = text.split_once('{') {
        if let Some(rest) = after.strip_prefix('{') {
            text = rest;
            continue;
        }
        let (inside, rest) = after.split_once('}').unwrap_or_default();
        names.extend(inside.split(':').next().map(str::trim_end));
        text = rest;
    }
    names
}
