//! Escapes the characters with which a key could forge a log line, or control a terminal.

/// Whether a character can control a terminal, end a line or change the order of the text around it, or is invisible.
pub(crate) fn is_deceptive(c: char) -> bool {
    // but for U+2028 and U+2029, Unicode calls these "default ignorable"
    c.is_control()
        || matches!(c,
            '\u{ad}' | '\u{34f}' | '\u{61c}' | '\u{115f}' | '\u{1160}' | '\u{17b4}' | '\u{17b5}' | '\u{180b}'..='\u{180f}'
            | '\u{200b}'..='\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2060}'..='\u{206f}' | '\u{3164}' | '\u{fe00}'..='\u{fe0f}'
            | '\u{feff}' | '\u{ffa0}' | '\u{fff0}'..='\u{fff8}' | '\u{1bca0}'..='\u{1bca3}' | '\u{1d173}'..='\u{1d17a}'
            | '\u{e0000}'..='\u{e0fff}')
}

/// Writes such characters as JSON does, `\u202e`. Those of ASCII stay, because keys and JSON have escaped them already.
pub(crate) fn escape_deceptive(text: &str) -> std::borrow::Cow<'_, str> {
    let is_raw = |c: char| c > '~' && is_deceptive(c);
    if !text.contains(is_raw) {
        return text.into();
    }
    let escape = |c: char| {
        if is_raw(c) {
            let escape = |unit: &u16| format!("\\u{unit:04x}");
            c.encode_utf16(&mut [0; 2]).iter().map(escape).collect()
        } else {
            c.to_string()
        }
    };
    text.chars().map(escape).collect::<String>().into()
}
