//! JSON as it is written. A `serde_json::Value` would sort fields, drop repeated ones and round
//! large numbers, and so hide that a type has done the same.

use std::collections::HashMap;

use serde::de::IgnoredAny;

/// The same limit as `serde_json` has, which protects the stack.
const MAX_DEPTH: usize = 128;

/// A value inside a text of valid JSON.
pub(super) struct JsonText<'a> {
    /// The name of a field, or the index of an item.
    pub(super) name: String,
    pub(super) text: &'a str,
    /// The fields or items, in their written order.
    pub(super) parts: Vec<Self>,
}

impl<'a> JsonText<'a> {
    pub(super) fn parse(json: &'a [u8]) -> Option<Self> {
        Self::take(&mut std::str::from_utf8(json).ok()?, String::new(), 0)
    }

    /// Parses the first value of `rest`, and leaves what follows it.
    fn take(rest: &mut &'a str, name: String, depth: usize) -> Option<Self> {
        if depth > MAX_DEPTH {
            return None;
        }
        let start = rest.trim_start();
        let mut parts = Vec::new();
        if let Some(inside) = start.strip_prefix(['{', '[']) {
            *rest = inside.trim_start();
            while !rest.starts_with(['}', ']']) {
                let name = if start.starts_with('{') {
                    let quoted = Self::take(rest, String::new(), depth + 1)?;
                    *rest = rest.trim_start().strip_prefix(':')?;
                    serde_json::from_str(quoted.text).ok()?
                } else {
                    parts.len().to_string()
                };
                parts.push(Self::take(rest, name, depth + 1)?);
                *rest = rest.trim_start().trim_start_matches(',');
            }
            *rest = rest.get(1..)?;
        } else {
            let mut values = serde_json::Deserializer::from_str(start).into_iter::<IgnoredAny>();
            values.next()?.ok()?;
            *rest = start.get(values.byte_offset()..)?;
        }
        let text = start.strip_suffix(*rest)?;
        Some(Self { name, text, parts })
    }

    pub(super) fn is_object(&self) -> bool {
        self.text.starts_with('{')
    }

    pub(super) fn is_array(&self) -> bool {
        self.text.starts_with('[')
    }

    pub(super) fn names(&self) -> Vec<&str> {
        self.parts.iter().map(|part| part.name.as_str()).collect()
    }

    pub(super) fn parts_by_name(&self) -> HashMap<&str, &Self> {
        self.names().into_iter().zip(&self.parts).collect()
    }

    /// A text that ignores whitespace, escapes, the order of fields and the spelling of numbers, but
    /// nothing else.
    pub(super) fn normalize(&self) -> String {
        if self.text.starts_with('"') {
            let decoded = serde_json::from_str::<String>(self.text);
            return decoded.map_or_else(|_| self.text.to_owned(), |text| quote(&text));
        }
        if !self.is_object() && !self.is_array() {
            return normalize_number(self.text).unwrap_or_else(|| self.text.to_owned());
        }
        let mut parts: Vec<_> = self.parts.iter().collect();
        if self.is_object() {
            parts.sort_by_key(|part| &part.name);
        }
        self.join(parts.into_iter().map(|part| (part, part.normalize())))
    }

    /// Writes this object or array with these parts, each of which comes with its new text.
    pub(super) fn join(&'a self, parts: impl Iterator<Item = (&'a Self, String)>) -> String {
        if self.is_object() {
            let fields = parts.map(|(part, text)| format!("{}:{text}", quote(&part.name)));
            format!("{{{}}}", fields.collect::<Vec<_>>().join(","))
        } else {
            let items: Vec<_> = parts.map(|(_, text)| text).collect();
            format!("[{}]", items.join(","))
        }
    }
}

/// Writes a number as its significant digits and an exponent, without rounding it. `None` if the
/// text is no number, or its exponent is absurdly large.
fn normalize_number(text: &str) -> Option<String> {
    let unsigned = text.trim_start_matches('-');
    if !unsigned.starts_with(|first: char| first.is_ascii_digit()) {
        return None;
    }
    let (mantissa, exponent) = unsigned.split_once(['e', 'E']).unwrap_or((unsigned, "0"));
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let digits = format!("{whole}{fraction}");
    let significant = digits.trim_matches('0');
    if significant.is_empty() {
        return Some("0".to_owned());
    }
    let trailing_zeros = digits.len() - digits.trim_end_matches('0').len();
    let exponent = exponent.parse::<isize>().ok()?;
    let exponent = exponent.checked_add_unsigned(trailing_zeros)?;
    let exponent = exponent.checked_sub_unsigned(fraction.len())?;
    let sign = if text.starts_with('-') { "-" } else { "" };
    Some(format!("{sign}{significant}e{exponent}"))
}

fn quote(text: &str) -> String {
    serde_json::Value::from(text).to_string()
}
