//! Parses a key's template as the attribute does, whose own parser is in the macro's crate.

use crate::key::{Filling, LockKey};

/// A template with at least one placeholder.
pub(super) struct Template {
    /// Each placeholder's column, with the text before it.
    placeholders: Vec<(String, String)>,
    end: String,
}

impl Template {
    pub(super) fn parse(template: &str) -> Result<Self, String> {
        refuse_surroundings(template)?;
        let mut placeholders: Vec<(String, String)> = Vec::new();
        let mut text = String::new();
        let mut chars = template.chars();
        while let Some(c) = chars.next() {
            let rest = chars.as_str();
            if !"<>{}".contains(c) {
                text.push(c);
            } else if rest.starts_with(c) {
                text.push(c);
                chars.next();
            } else {
                let (column, behind) = split_placeholder(c, rest)?;
                if let Some((_, previous)) = placeholders.last()
                    && !text.contains(':')
                {
                    return Err(format!(
                        "the template needs a : between <{previous}> and <{column}>, as in the \
                         attribute"
                    ));
                }
                placeholders.push((std::mem::take(&mut text), column));
                chars = behind.chars();
            }
        }
        if placeholders.is_empty() {
            return Err(
                "the template has no placeholder, so all rows would have one key. Paste \
                        it from the attribute, in single quotes: 'boleto:<id>'"
                    .to_owned(),
            );
        }
        Ok(Self {
            placeholders,
            end: text,
        })
    }

    /// The column of each placeholder.
    pub(super) fn columns(&self) -> impl Iterator<Item = &str> {
        self.placeholders.iter().map(|(_, column)| column.as_str())
    }

    /// Builds the key from one value for each of the [`columns`](Self::columns).
    pub(super) fn fill(&self, values: &[&str], key_limit: usize) -> Result<LockKey, String> {
        let mut key = Filling::default();
        for ((text, column), value) in self.placeholders.iter().zip(values) {
            key.text(text);
            key.value(column, value);
        }
        key.text(&self.end);
        key.finish(key_limit).map_err(|error| error.to_string())
    }
}

/// Refuses what is easily pasted along with a template, and would become part of every key.
fn refuse_surroundings(template: &str) -> Result<(), String> {
    let is_quote = |c| "\"'`\u{2018}\u{2019}\u{201c}\u{201d}".contains(c);
    let is_argument = template.split_once('=').is_some_and(|(name, value)| {
        name.trim() == "key" && value.trim_start().starts_with(['"', '['])
    });
    let is_list = template
        .strip_prefix('[')
        .is_some_and(|rest| rest.trim_start().starts_with('"'));
    if is_argument || is_list || template.starts_with(is_quote) || template.trim() != template {
        return Err(
            "the template has quotes, brackets, spaces or `key =` around it; give only the text \
                    between the attribute's quotes: 'boleto:<id>'"
                .to_owned(),
        );
    }
    if template.starts_with("lib_lock:") || template.starts_with("lib_mutex_queue:") {
        return Err(
            "the template starts with the backend's prefix; give it as the attribute has \
                    it, without app and env: 'boleto:<id>'"
                .to_owned(),
        );
    }
    Ok(())
}

/// Returns the column of the placeholder that `bracket` opens, and the text behind it.
fn split_placeholder(bracket: char, rest: &str) -> Result<(String, &str), String> {
    let close = match bracket {
        '<' => Some('>'),
        '{' => Some('}'),
        _ => None,
    };
    let parts = close.and_then(|close| rest.split_once(close));
    let Some((name, behind)) = parts.filter(|(name, _)| !name.contains(['<', '>', '{', '}']))
    else {
        return Err(format!(
            "the template has an unmatched {bracket}; write a placeholder as <id> or {{id}}, and \
             {bracket}{bracket} for a literal {bracket}"
        ));
    };
    if name.trim().is_empty() {
        return Err("the template has an empty placeholder; name its column: <id>".to_owned());
    }
    let steps = name.trim().split('.');
    let steps: Vec<_> = steps
        .map(|step| step.strip_prefix("r#").unwrap_or(step))
        .collect();
    Ok((steps.join("."), behind))
}
