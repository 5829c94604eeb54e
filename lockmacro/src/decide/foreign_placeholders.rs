//! Finds literal text in a key that seems to mean an argument, such as Spring's `boleto:#id`.
//!
//! All values then share one lock, and with `once` one result. The key itself must stay as it is,
//! because running services hold it. A wrong error costs more than a missed one, so the more a
//! spelling looks like ordinary text, the more evidence it needs from the function's signature.
//!
//! A suggested key is only ever a respelling: it keeps all other text, and each placeholder comes
//! from a name or position in the key. A translation or a guess could compile without one of the
//! values, and `once` would then give one tenant another's result.

use crate::decide::key::{Key, KeyPart};
use crate::decide::mistake::Mistake;
use crate::decide::variables::{Variable, Variables, is_id};
use crate::parse::allow::Check;
use crate::parse::spelling::to_snake_case;
use crate::parse::template;

/// Stands for a value that we can't name. No placeholder can have this name.
const UNKNOWN: &str = "…";

/// The advice for a key that has no respelling.
const HOW_TO_WRITE: &str = "write every value that it needs as a placeholder, such as `<id>` or \
    `<req.id>`, with a `:` between them, and compute any expression in `with(…)`";

/// What other tools write before and after a name, and whether that is unmistakable. The key is
/// already parsed here, so `{` was written as `{{`.
const SPELLINGS: [(&str, &str, bool); 12] = [
    ("${ ", " }", true),
    ("${", "}", true),
    ("#{", "}", true),
    ("{ ", " }", true),
    ("%(", ")s", true),
    ("%(", ")d", true),
    ("$(", ")", false),
    ("{", "}", false),
    ("[", "]", false),
    ("#", "", false),
    ("$", "", false),
    (":", "", false),
];

/// The argument that a template belongs to.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    Key,
    Fingerprint,
}

/// Checks a template of the attribute.
pub(super) fn check(key: &Key, role: Role, variables: &Variables) -> Option<Mistake> {
    let message = Correction::find(key, role, variables)?.describe();
    Some(Mistake::with_unsafe_edit(
        "you mean the text",
        Check::LiteralText,
        key.literal.span(),
        &message,
    ))
}

/// `key!` can't see variables, so this only finds unmistakable spellings.
pub(crate) fn check_macro(key: &Key) -> Option<Mistake> {
    check(key, Role::Key, &Variables::hidden())
}

/// The placeholders that the key's author seems to have meant.
pub(super) fn list_meant(key: &Key, variables: &Variables) -> Vec<String> {
    let values = Correction::find(key, Role::Key, variables).map(|it| it.values);
    values.into_iter().flatten().map(|(_, name)| name).collect()
}

/// The key as it should be written, if it has mistakes and a respelling corrects them.
pub(super) fn correct(key: &Key, variables: &Variables) -> Option<String> {
    Correction::find(key, Role::Key, variables)?.respell()
}

/// A key, as its author seems to have meant it.
struct Correction<'a> {
    key: &'a Key,
    role: Role,
    variables: &'a Variables,
    /// The name of each placeholder, after the text before it.
    values: Vec<(String, String)>,
    /// The text after the last placeholder.
    text: String,
    /// The literal text that was replaced, quoted for the message.
    mistakes: Vec<String>,
}

impl<'a> Correction<'a> {
    fn find(key: &'a Key, role: Role, variables: &'a Variables) -> Option<Self> {
        let mut correction = Self {
            key,
            role,
            variables,
            values: Vec::new(),
            text: String::new(),
            mistakes: Vec::new(),
        };
        for part in &key.parts {
            match part {
                KeyPart::Text(text) => correction.read_text(text),
                KeyPart::Value(value) => correction.read_placeholder(&value.name),
            }
        }
        correction.replace_bare_names();
        (!correction.mistakes.is_empty()).then_some(correction)
    }

    fn push_value(&mut self, name: String) {
        self.values.push((std::mem::take(&mut self.text), name));
    }

    /// `#{id}` and `${id}` are filled in, but their first character stays in the key.
    fn read_placeholder(&mut self, name: &str) {
        if let Some(sigil @ ('#' | '$')) = self.text.chars().next_back()
            && let written = format!("{sigil}{{{name}}}")
            && self.key.literal.value().contains(&written)
            // In `issue#{id}`, the `#` is an ordinary separator.
            && !self.text.strip_suffix('#').is_some_and(ends_in_word)
        {
            self.text.pop();
            self.mistakes.push(format!("the `{sigil}` of `{written}`"));
        }
        self.push_value(name.to_owned());
    }

    fn read_text(&mut self, mut text: &str) {
        while let Some(first) = text.chars().next() {
            let found = self
                .match_name(text)
                .or_else(|| self.match_position(text))
                .or_else(|| self.match_printf(text));
            if let Some((name, rest)) = found {
                let written = text.strip_suffix(rest).unwrap_or(text);
                self.mistakes.push(format!("`{}`", escape(written)));
                self.push_value(name);
                text = rest;
            } else {
                self.text.push(first);
                text = &text[first.len_utf8()..];
            }
        }
    }

    /// Matches one of the `SPELLINGS`. Like the other matchers, it returns the placeholder to
    /// write, and the rest of the text.
    fn match_name<'t>(&self, text: &'t str) -> Option<(String, &'t str)> {
        SPELLINGS.iter().find_map(|&(open, close, is_certain)| {
            let (word, rest) = split_word(text.strip_prefix(open)?)?;
            let variable = self.variables.find(word);
            let (fields, rest) = split_fields(rest, variable);
            let rest = rest.strip_prefix(close)?;
            let is_start = self.text.is_empty() && self.values.is_empty();
            // Only a route has `:id`. Anywhere else, the `:` is a separator.
            if open == ":" && !is_start && !self.text.ends_with('/') {
                return None;
            }
            let Some(variable) = variable else {
                // A key that is copied from another program can keep that one's name for the ID.
                let lacks_id = close.is_empty()
                    && is_id(&to_snake_case(&format!("{word}{fields}")))
                    && self.key.values().next().is_none()
                    && !self.variables.positions.is_empty()
                    && self.match_position(text).is_none();
                let is_certain = is_certain || lacks_id || open == "#" && self.is_concatenation();
                let root = if self.variables.are_hidden {
                    word
                } else {
                    UNKNOWN
                };
                return is_certain.then(|| (join_path(root, fields), rest));
            };
            let is_plausible = match open {
                // This may be a hash tag or a label, as in `{{cache}}:<id>`.
                "{" | "[" if is_start || self.key.values().next().is_some() => {
                    variable.is_value || !fields.is_empty()
                }
                _ => variable.name != "self" || !fields.is_empty(),
            };
            let path = join_path(&variable.name, fields);
            (is_certain || is_plausible && !self.is_used(&path)).then_some((path, rest))
        })
    }

    /// Matches Spring's `#p0`, `#a0` and `#root.args[0]`, and the `$1` of SQL and shells.
    fn match_position<'t>(&self, text: &'t str) -> Option<(String, &'t str)> {
        let (open, close) = [("#root.args[", "]"), ("#p", ""), ("#a", ""), ("$", "")]
            .into_iter()
            .find(|(open, _)| text.starts_with(open))?;
        let (number, rest) = split_while(text.strip_prefix(open)?, char::is_alphanumeric);
        let rest = rest.strip_prefix(close)?;
        let position = number.parse::<usize>().ok()?;
        if open == "$" {
            return self.match_numbered(position, rest);
        }
        let variable = self.variables.at(position);
        let (fields, rest) = split_fields(rest, variable);
        let path = match variable {
            Some(it) if it.is_value || !fields.is_empty() => join_path(&it.name, fields),
            _ => UNKNOWN.to_owned(),
        };
        let exists = position < self.variables.positions.len();
        let is_used = self.is_used(&path) || variable.is_some_and(|it| self.is_used(&it.name));
        (!close.is_empty() || exists && !is_used).then_some((path, rest))
    }

    /// Matches the number of `$1`, which only counts the parameters if all before it are values.
    fn match_numbered<'t>(&self, number: usize, rest: &'t str) -> Option<(String, &'t str)> {
        let decimals = rest.strip_prefix(['.', ',']).unwrap_or_default();
        let is_price = ends_in_word(&self.text) || decimals.starts_with(char::is_numeric);
        if is_price || !(1..=self.variables.positions.len()).contains(&number) {
            return None;
        }
        let is_value = |position| self.variables.at(position).is_some_and(|it| it.is_value);
        if (0..number).all(is_value) {
            let name = &self.variables.at(number - 1)?.name;
            return (!self.is_used(name)).then(|| (name.clone(), rest));
        }
        let lacks_value = self.find_unused().any(|it| it.is_value);
        lacks_value.then(|| (UNKNOWN.to_owned(), rest))
    }

    /// Matches `%s`, `%d`, `%05d` or Go's `%v`, but not `%d0`, `100%s`, `%%s` or `%Y-%m-%d`.
    fn match_printf<'t>(&self, text: &'t str) -> Option<(String, &'t str)> {
        let (word, rest) = split_while(text.strip_prefix('%')?, char::is_alphanumeric);
        let is_conversion = match word.as_bytes() {
            [b's' | b'v'] | [b'0', b'1'..=b'9', b'd'] => true,
            [b'd'] => !self.key.literal.value().contains("%m"),
            _ => false,
        };
        let is_percentage = self.text.ends_with(|c: char| c.is_numeric() || c == '%');
        (is_conversion && !is_percentage).then(|| (UNKNOWN.to_owned(), rest))
    }

    /// Replaces the `id` of `boleto:id`. A word before a placeholder is its label, as in
    /// `user:id:<n>`, so only the text after the last one counts.
    fn replace_bare_names(&mut self) {
        let text = std::mem::take(&mut self.text);
        let segments: Vec<&str> = text.split(':').collect();
        let is_constant = self.values.is_empty();
        let ends_in_id = segments.last().is_some_and(|it| is_id(it));
        for (index, segment) in segments.iter().enumerate() {
            if index > 0 {
                self.text.push(':');
            }
            let mut following = segments.iter().skip(index);
            let is_end = is_constant && following.all(|it| self.match_bare(it).is_some());
            let is_mistake = |(path, variable): &(String, &Variable)| match index {
                0 if !is_constant => false,
                _ if self.role == Role::Fingerprint => is_constant || variable.is_value,
                // The first word is the key's own label, unless it is the whole key.
                0 => segments.len() == 1 && is_id(path),
                // `user:<id>:session_id` can be the lock for setting that value.
                _ if is_id(path) => is_constant || path.rsplit('.').next() == Some("id"),
                // So can `settings:theme`, but a function with `once` would only ever set one.
                _ => is_end && (variable.is_computed || self.variables.has_once || ends_in_id),
            };
            match self.match_bare(segment).filter(is_mistake) {
                Some((path, _)) => {
                    self.mistakes.push(format!("`{segment}`"));
                    self.push_value(path);
                }
                None => self.text.push_str(segment),
            }
        }
    }

    fn match_bare(&self, segment: &str) -> Option<(String, &'a Variable)> {
        let (word, rest) = split_word(segment)?;
        let variable = self.variables.find(word)?;
        let (fields, rest) = split_fields(rest, Some(variable));
        let path = join_path(&variable.name, fields);
        let is_value = match self.role {
            Role::Fingerprint => true,
            Role::Key if fields.is_empty() => variable.is_value,
            // `app.toml` is a file, also beside a parameter `app`.
            Role::Key => is_id(&path) || variable.name == "self",
        };
        let is_replaced = self.values.iter().any(|(_, name)| *name == path);
        let is_open = !is_replaced && !self.is_used(&path);
        (rest.is_empty() && is_value && is_open).then_some((path, variable))
    }

    /// Whether the key is an expression of Spring, such as `'boleto:' + #id`.
    fn is_concatenation(&self) -> bool {
        let packed = self.key.literal.value().replace(' ', "");
        ["'+#", "'.concat(#"].iter().any(|it| packed.contains(it))
            || packed.starts_with('#') && packed.contains("+'")
    }

    fn find_unused(&self) -> impl Iterator<Item = &'a Variable> {
        let all = self.variables.all.iter();
        all.filter(|variable| !self.is_used(&variable.name))
    }

    /// Whether a real placeholder has this value, or a part of it.
    fn is_used(&self, path: &str) -> bool {
        self.key.values().any(|value| {
            let name = value.name.replace("r#", "");
            name == path || name.starts_with(&format!("{path}."))
        })
    }

    /// The template with our placeholders, as a Rust literal, if it needs no other change.
    fn respell(&self) -> Option<String> {
        let mut template = String::new();
        for (text, name) in &self.values {
            template += &format!("{text}<{name}>");
        }
        template += &self.text;
        let mut texts = self.values.iter().map(|(text, _)| text);
        let is_literal = texts.all(|text| is_plain(text)) && is_plain(&self.text);
        // The parser rejects `UNKNOWN`, and two placeholders without a `:` between them.
        (is_literal && template::parse(&template).is_ok()).then(|| format!("{template:?}"))
    }

    fn describe(&self) -> String {
        let mut mistakes: Vec<&str> = Vec::new();
        for mistake in &self.mistakes {
            if !mistakes.contains(&mistake.as_str()) {
                mistakes.push(mistake);
            }
        }
        let mistakes = mistakes.join(" and ");
        let advice = match self.respell() {
            Some(literal) => format!("write `{literal}`"),
            None => HOW_TO_WRITE.to_owned(),
        };
        let only_has_sigils = self.values.len() == self.key.values().count();
        let what = match self.role {
            Role::Key => "key",
            Role::Fingerprint => "fingerprint",
        };
        let harm = if only_has_sigils {
            " (to keep it, write the placeholder with `<>`)"
        } else {
            ", which is the same in every call"
        };
        format!("this {what} keeps {mistakes} as literal text{harm}; {advice}")
    }
}

fn split_while(text: &str, predicate: impl Fn(char) -> bool) -> (&str, &str) {
    text.split_at(text.find(|c| !predicate(c)).unwrap_or(text.len()))
}

fn is_in_word(c: char) -> bool {
    c.is_alphanumeric() || c == '_'
}

/// Whether text can only be meant literally. Any other punctuation, or a route's `/:`, may belong
/// to an expression or to a placeholder that we haven't recognized.
fn is_plain(text: &str) -> bool {
    text.chars().all(|c| is_in_word(c) || ":-./".contains(c)) && !text.contains("/:")
}

fn ends_in_word(text: &str) -> bool {
    text.ends_with(char::is_alphanumeric)
}

/// Splits off a name, without its `r#`. The `_` of `$tenant_$id` separates two names.
fn split_word(text: &str) -> Option<(&str, &str)> {
    let text = text.strip_prefix("r#").unwrap_or(text);
    let (mut word, rest) = split_while(text, is_in_word);
    if rest.starts_with(['#', '$']) {
        word = word.trim_end_matches('_');
    }
    let is_name = word.starts_with(|c: char| !c.is_numeric());
    is_name.then(|| text.split_at(word.len()))
}

/// Splits off the fields, calls and indices that follow a name.
fn split_fields<'t>(text: &'t str, variable: Option<&Variable>) -> (&'t str, &'t str) {
    let mut rest = text;
    loop {
        let field = rest.strip_prefix("?.").or(rest.strip_prefix('.'));
        rest = if let Some(field) = field.filter(|it| it.starts_with(is_in_word)) {
            split_while(field.strip_prefix("r#").unwrap_or(field), is_in_word).1
        } else if let Some((_, after)) = rest.split_once([')', ']'])
            && rest.starts_with(['(', '['])
        {
            after
        } else {
            break;
        };
    }
    let (fields, rest) = text.split_at(text.len() - rest.len());
    // A number or a text has no fields, so the `.json` of `$id.json` is literal.
    if variable.is_some_and(|it| it.is_scalar) && !fields.contains('(') {
        return ("", text);
    }
    (fields, rest)
}

/// The placeholder for a name and its fields, if Rust can have one.
fn join_path(root: &str, fields: &str) -> String {
    let path = format!("{root}{}", to_snake_case(fields).replace("r#", ""));
    // Java's `getId()` could be a field or a method here.
    let is_java = fields.contains('(') && fields.contains(char::is_uppercase);
    if is_java || template::parse(&format!("<{path}>")).is_err() {
        return UNKNOWN.to_owned();
    }
    path
}

fn escape(text: &str) -> String {
    let doubled = |text: String, bracket: &str| text.replace(bracket, &bracket.repeat(2));
    ["<", ">", "{", "}"]
        .into_iter()
        .fold(text.to_owned(), doubled)
}

#[cfg(test)]
mod tests {
    use proc_macro2::Span;
    use syn::LitStr;

    use super::*;
    use crate::decide::collect_names;
    use crate::decide::key::Names;
    use crate::parse::args::Args;
    use crate::parse::signature::Function;

    fn resolve(template: &str, names: &Names) -> Key {
        let mut errors = Vec::new();
        let key = Key::new(LitStr::new(template, Span::call_site()), names, &mut errors);
        key.unwrap_or_else(|| panic!("{template}: {errors:?}"))
    }

    /// What `suggest` returns for an error without a suggested key.
    const NO_KEY: &str = "";

    /// The key in the error, if there is one. Also checks that this key compiles.
    fn suggest_with(
        template: &str,
        role: Role,
        names: &Names,
        variables: &Variables,
    ) -> Option<String> {
        let note = Correction::find(&resolve(template, names), role, variables)?.describe();
        let Some((_, rest)) = note.split_once("; write `\"") else {
            assert!(note.contains(HOW_TO_WRITE), "{note}");
            return Some(NO_KEY.to_owned());
        };
        let (suggestion, _) = rest.split_once("\"`").unwrap();
        resolve(suggestion, names);
        Some(suggestion.to_owned())
    }

    fn suggest(template: &str, parameters: &str) -> Option<String> {
        suggest_as(Role::Key, template, parameters)
    }

    /// The attribute's other arguments follow the parameters, after a `;`.
    fn suggest_as(role: Role, template: &str, parameters: &str) -> Option<String> {
        let (parameters, args) = parameters.split_once(';').unwrap_or((parameters, ""));
        let item = format!("async fn f({parameters}) {{}}");
        let function = Function::read(item.parse().unwrap()).unwrap();
        let args = Args::parse(args.parse().unwrap(), &mut Vec::new());
        let names = collect_names(&args, &function);
        suggest_with(template, role, &names, &Variables::read(&args, &function))
    }

    fn suggest_for_macro(template: &str) -> Option<String> {
        let names = Names {
            captures: true,
            ..Names::default()
        };
        suggest_with(template, Role::Key, &names, &Variables::hidden())
    }

    #[track_caller]
    fn assert_suggestions(cases: &[(&str, &str, &str)]) {
        for &(template, parameters, expected) in cases {
            let suggestion = suggest(template, parameters);
            assert_eq!(suggestion.as_deref(), Some(expected), "{template}");
        }
    }

    #[test]
    fn every_spelling_is_found_for_every_kind_of_variable() {
        let spellings = "#id|$id|${id}|#{id}|{{id}}|{{ id }}|${{ id }}|${{id}}|#{{id}}|$(id)|[id]|\
                         %(id)s|%(id)d|id";
        for spelling in spellings.split('|') {
            for parameters in [
                "id: u64",
                "&self, mut id: BoletoId",
                "State(app): State<App>, Path(id): Path<u64>",
                "Path((id, _)): Path<(u64, u8)>",
                "Json(Order { id, .. }): Json<Order>",
                "tx: &mut Transaction<'_>, r#id: &str",
                "req: Request; with(id = req.id)",
            ] {
                assert_suggestions(&[(&format!("boleto:{spelling}"), parameters, "boleto:<id>")]);
            }
        }
    }

    #[test]
    fn a_suggestion_keeps_the_fields_and_the_text_around_them() {
        assert_suggestions(&[
            ("#id", "id: u64", "<id>"),
            ("/boletos/:id/pay", "id: u64", "/boletos/<id>/pay"),
            ("a:#req.id", "req: R", "a:<req.id>"),
            ("a:${req.id}", "req: R", "a:<req.id>"),
            ("a:{{req.pair.0}}.", "req: R", "a:<req.pair.0>."),
            ("a:#self.tenant", "&self", "a:<self.tenant>"),
            ("a:#req.userId", "req: R", "a:<req.user_id>"),
            ("a:#userId", "user_id: u64", "a:<user_id>"),
            ("a:#id", "_id: u64", "a:<_id>"),
            ("a:#email.trim()", "email: &str", "a:<email.trim()>"),
            ("a:$name.json", "name: &str", "a:<name>.json"),
            ("a:#type", "r#type: T", "a:<type>"),
            ("a:#r#type.r#fn", "r#type: T", "a:<type.fn>"),
            ("número:#ação:é", "ação: A", "número:<ação>:é"),
        ]);
    }

    #[test]
    fn one_suggestion_corrects_every_mistake() {
        let both = "tenant: &str, id: u64";
        assert_suggestions(&[
            ("<tenant>:boleto:#id", both, "<tenant>:boleto:<id>"),
            ("<tenant>:boleto:id", both, "<tenant>:boleto:<id>"),
            ("${tenant}:[id]:#id", both, "<tenant>:<id>:<id>"),
            ("a:$tenant:b-$id", both, "a:<tenant>:b-<id>"),
            ("a:tenant:id", both, "a:<tenant>:<id>"),
            ("a:id:#id", both, "a:id:<id>"),
            ("a:#id:id", both, "a:<id>:id"),
            ("<req.a>:#req.b", "req: R", "<req.a>:<req.b>"),
        ]);
    }

    #[test]
    fn a_position_counts_the_parameters_after_self() {
        let both = "&self, from: u64, Path(to): Path<u64>";
        assert_suggestions(&[
            ("a:#p0:#a1", both, "a:<from>:<to>"),
            ("a:#root.args[1]", both, "a:<to>"),
            ("a:$2:$1", both, "a:<to>:<from>"),
            ("a:#p0.id", "req: R", "a:<req.id>"),
            ("a:#p0", "a: u8, p0: u8", "a:<p0>"),
        ]);
    }

    #[test]
    fn a_bare_word_counts_if_it_is_an_id_or_only_makes_sense_as_a_value() {
        assert_suggestions(&[
            ("boleto:id:pay", "id: Id", "boleto:<id>:pay"),
            ("boleto:req.id", "req: R", "boleto:<req.id>"),
            ("a:user_id:b", "user_id: Id", "a:<user_id>:b"),
            ("id", "id: u64", "<id>"),
            ("a:self.tenant", r#"&self; once = "1h""#, "a:<self.tenant>"),
            (
                "signup:email",
                r#"email: &str; once = "1h""#,
                "signup:<email>",
            ),
            (
                "a:n",
                r#"Path((_, n)): Path<(A, u8)>; once = "1h""#,
                "a:<n>",
            ),
            ("a:shard", "req: R; with(shard = req.shard())", "a:<shard>"),
        ]);
    }

    #[test]
    fn any_variable_counts_in_a_fingerprint_without_a_placeholder() {
        let suggest = |template| suggest_as(Role::Fingerprint, template, "cents: u64, req: R");
        assert_eq!(suggest("cents").unwrap(), "<cents>");
        assert_eq!(suggest("cents:req.payee").unwrap(), "<cents>:<req.payee>");
        assert_eq!(suggest("<req.payee>:cents").unwrap(), "<req.payee>:<cents>");
        for template in ["v2", "cents:<cents>", "<cents>:req"] {
            assert_eq!(suggest(template), None, "{template}");
        }
    }

    #[test]
    fn no_argument_is_guessed() {
        assert_suggestions(&[
            ("a:%s", "", NO_KEY),
            ("a:%s", "id: u64", NO_KEY),
            ("a:%v", "id: u64", NO_KEY),
            ("a:%05d", "id: u64", NO_KEY),
            ("<tenant>:a:%d", "tenant: &str, id: u64", NO_KEY),
            ("a:$1", "db: &Pool, id: u64", NO_KEY),
            ("a:%s", "id: u64, cents: u64", NO_KEY),
            ("a:%s", "req: R, cents: u64", NO_KEY),
            ("a:%s", "&self, cents: u64", NO_KEY),
            ("a:%s_%d", "user: u64, id: u64", NO_KEY),
            ("a:$1:$2", "db: &Pool, user: u64, id: u64", NO_KEY),
            ("a:#p0", "req: R, id: u64", NO_KEY),
            ("a:#p0.id", "Order { id, .. }: Order", NO_KEY),
            ("a:#p0", "__arg0: (u8, u8)", NO_KEY),
            ("a:#req.getId()", "req: R, id: u64", NO_KEY),
            ("a:#req?.id", "req: R", NO_KEY),
            ("a:#ids[0]:b", "ids: &[u64]", NO_KEY),
            ("'a:' + #number", "req: R", NO_KEY),
            ("a:#orderId", "id: u64", NO_KEY),
            ("a:#id", "Json(req): Json<R>", NO_KEY),
            ("a:#order.id", "req: R", NO_KEY),
            ("/a/:id", "path: Path<u64>", NO_KEY),
        ]);
    }

    #[test]
    fn a_key_that_needs_more_than_a_respelling_gets_no_suggestion() {
        for template in [
            "T(Tenants).current() + ':' + #day + ':' + #id",
            "T(Tenants).current():#id",
            "@tenants.current:#id",
            "'boleto:' + #id",
            "'boleto:'.concat(#id)",
            "#day+'-'+#id+':x'",
            "#id + 1",
            "#id ?: 'none'",
            "#all ? #day : #id",
            "#root.methodName + ':' + #id",
            "String.format('%s:%s', #day, #id)",
            "${{tenant:-main}}:#id",
            "{{}}:#id",
            "{{tenant}}:#id",
            "#tenant:#id",
            "/:tenant/a:b/:id",
            "'a:' + #{id}",
            "a:$day_$id",
            "a:#day#id",
            "a:<day>-#id",
            "/days/:day/boletos/:id",
        ] {
            assert_suggestions(&[(template, "day: u32, id: u64", NO_KEY)]);
            let for_macro = suggest_for_macro(template).unwrap_or_default();
            assert_eq!(for_macro, NO_KEY, "{template}");
        }
    }

    /// Builds keys from pieces whose meaning is known, so the right suggestion is known too.
    #[test]
    fn a_suggestion_keeps_all_other_text_and_only_has_values_that_the_key_names() {
        // Each piece has its respelling, if there is one.
        let values = [
            ("#day", Some("<day>")),
            ("${id}", Some("<id>")),
            ("{{ req.userId }}", Some("<req.user_id>")),
            ("#p1", Some("<id>")),
            ("<day>", Some("<day>")),
            ("boleto", Some("boleto")),
            ("%s", None),
            ("{{}}", None),
            ("#tenant", None),
            ("#req.getTenant()", None),
            ("T(Tenants).current()", None),
            ("${{tenant:-main}}", None),
            ("'text'", None),
        ];
        let separators = [":", ":v2-", "/a:b/", "-", " + ':' + ", " ? ", ".concat("];
        let mut suggested = 0;
        for (first, first_meant) in values {
            for (second, second_meant) in values {
                for (third, third_meant) in values {
                    for separator in separators {
                        let template = format!("{first}{separator}{second}:{third}");
                        if template::parse(&template).is_err() {
                            continue;
                        }
                        let meant = [first_meant, Some(separator), second_meant, Some(":")];
                        let meant: Option<String> =
                            meant.into_iter().chain([third_meant]).collect();
                        let meant = meant.filter(|_| !separator.contains([' ', '(']));
                        for role in [Role::Key, Role::Fingerprint] {
                            let found = suggest_as(role, &template, "day: u32, id: u64, req: R");
                            if let Some(key) = found.filter(|key| key != NO_KEY) {
                                assert_eq!(Some(key), meant, "{template}");
                                suggested += 1;
                            }
                        }
                    }
                }
            }
        }
        assert!(suggested > 500, "{suggested}");
    }

    #[test]
    fn text_that_is_rightly_literal_is_accepted() {
        for (templates, parameters) in [
            ("user:<id> user:id:<id> {{eu}}:<id>", "user: &str, id: u64"),
            ("user:<id>:email id:<email>", "id: u64, email: &str"),
            ("cache lock:cache {{cache}}:a [cache]:a", "cache: &Cache"),
            ("app:{{user}}:<id> a:[user]:<id>", "user: &User, id: u64"),
            ("cache cache:all a:cache:all a:cache-1", "cache: &str"),
            ("job:report channel:#general issue#12 a:#p1", "id: u64"),
            ("$identity #id2 #id_x [ids] a:ids a:valid $ID", "id: u64"),
            ("a%20b %d0%b0 100%success 100%s %%s %Y-%m-%d", "id: u64"),
            ("a%20d #a0b1c2 $1.50 US$1 $0 $5 # $ % [ <<id>>", "id: u64"),
            ("#<id> $<id> issue#{id} {{{id}}} {{<id>}} [<id>]", "id: u64"),
            ("<id>:id <id>:#id {{id}}:<id> <id>:#p0 $1:<id>", "id: u64"),
            ("tenant:<tenant> a:tenant:{tenant}", "tenant: &str"),
            ("#req:<req.id> #p0:<req.id> a:req.toml", "req: R"),
            ("a:type:<r#type> #type:<r#type>", "r#type: &str"),
            ("a:self #self [self] #p0 $1", "&self"),
            ("sync:full migrate:db a:$1", "full: bool, db: &Pool"),
            ("settings:theme theme next:id [id]", "theme: String"),
            ("user:<n>:session_id <n>:#id", "n: u64, session_id: &str"),
            ("cache job:report a:#general", r#"cache: &str; once = "1h""#),
            ("a:#id", ""),
        ] {
            for template in templates.split(' ') {
                assert_eq!(suggest(template, parameters), None, "{template}");
            }
        }
    }

    #[test]
    fn the_macro_only_rejects_unmistakable_spellings() {
        for template in ["a:#{id}", "a:${id}", "a:{{ id }}", "a:%(id)s"] {
            assert_eq!(suggest_for_macro(template).unwrap(), "a:<id>");
        }
        for template in ["a:%s", "a:%d", "a:#root.args[0]", "'a:' + #id"] {
            assert_eq!(suggest_for_macro(template).unwrap(), NO_KEY);
        }
        for template in "a:#id a:$id {{id}}:<n> /:id [id] a:id #p0 $1 %d0 #<id>".split(' ') {
            assert_eq!(suggest_for_macro(template), None, "{template}");
        }
    }

    #[test]
    fn no_text_causes_a_panic_or_a_suggestion_that_does_not_compile() {
        let pieces: Vec<&str> = "#|$|%s|id|é|½|_|.|:|{{|}}|<<|[|]|(|'+|r#|p0|<id>"
            .split('|')
            .collect();
        for a in &pieces {
            for b in &pieces {
                for c in &pieces {
                    let template = format!("{a}{b}{c}");
                    if template.matches("<id>").count() < 2 {
                        suggest(&template, "id: Id, é: u8");
                        suggest_for_macro(&template);
                    }
                }
            }
        }
    }
}
