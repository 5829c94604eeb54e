//! Reads single cells, and recognizes what spreadsheets do to an id.
//!
//! Each error continues a sentence about its cell, and none quotes a value.

use crate::cli::resolve::{InvalidValue, to_stored_json};
use crate::deceptive::is_deceptive;

/// A spreadsheet keeps this many digits of a number, and writes zeros for the rest.
const EXACT_DIGITS: usize = 15;

pub(super) const SPACE_BEFORE_QUOTE: &str = "has a space before its opening quote, which makes the \
    quotes a part of the cell; remove the spaces after the separators";
pub(super) const OTHER_ENCODING: &str =
    "is in another encoding than UTF-8; export the whole file again in that one";
pub(super) const KEEP_PAYMENTS: &str =
    "Only leave out a row that is no payment, such as a total, because its retry would pay again";

/// What exports write for a missing value.
const MISSING: [&str; 7] = ["", "NULL", "\\N", "NaN", "None", "#N/A", "#N/D"];

/// A cell that is used.
pub(super) struct Cell<'a> {
    pub(super) text: &'a str,
    /// The whole row, as the file has it.
    pub(super) row: &'a str,
    /// The header has spaces around its names, so the file lines up its columns with them.
    pub(super) is_aligned: bool,
}

/// Removes the spaces and invisible characters around a cell.
pub(super) fn trim(cell: &str) -> &str {
    cell.trim_matches(|c: char| c.is_whitespace() || is_deceptive(c))
}

/// Like [`trim`], and removes the quotes that CSV takes as text after a space or a byte order mark.
pub(super) fn unwrap(cell: &str) -> &str {
    let trimmed = trim(cell);
    let inner = trimmed
        .strip_prefix('"')
        .and_then(|it| it.strip_suffix('"'));
    match inner {
        Some(inner) if !cell.starts_with('"') && !inner.contains('"') => inner,
        Some(_) | None => trimmed,
    }
}

/// Whether a cell has this name, in any case.
pub(super) fn is_name(cell: &str, name: &str) -> bool {
    let lower = |text| str::chars(text).flat_map(char::to_lowercase);
    // This runs for every cell of the file, and few of them have the name's first character.
    let initial = name.bytes().next().filter(u8::is_ascii);
    let may_match = initial.is_none_or(|it| {
        let bytes = cell.as_bytes();
        bytes.contains(&it.to_ascii_lowercase()) || bytes.contains(&it.to_ascii_uppercase())
    });
    may_match && lower(trim(unwrap(cell))).eq(lower(name))
}

pub(super) fn has_space_before_quote(cell: &str) -> bool {
    cell.starts_with(char::is_whitespace) && cell.trim_start().starts_with('"')
}

/// Reads the value of a placeholder.
pub(super) fn read_id<'a>(cell: &Cell<'a>) -> Result<&'a str, String> {
    let id = unwrap(check_encoding(cell.text)?);
    if MISSING.contains(&trim(id)) {
        return Err(format!("has no id; fill it in. {KEEP_PAYMENTS}"));
    }
    if cell.text.contains(char::is_control) {
        return Err(
            "has a line break, a tab or another control character; leave only the id".to_owned(),
        );
    }
    if id != trim(id) || (id != cell.text && may_own_its_spaces(id, cell)) {
        return Err(
            "has spaces around it, which may be a part of your service's id; remove them if they \
             aren't, because `record` can't store a key that has them"
                .to_owned(),
        );
    }
    if is_scientific(id) {
        return Err(format!(
            "has {id}, because a spreadsheet has rounded the id; export the file again, and don't \
             save it from a spreadsheet unless that column is text"
        ));
    }
    // Rust's `Display` writes a whole float without a fraction, so this isn't the service's id.
    if id
        .strip_suffix(".0")
        .or(id.strip_suffix(",0"))
        .is_some_and(is_digits)
    {
        return Err(format!(
            "has {id}, because the export has taken the id for a float; export it as text"
        ));
    }
    if id.starts_with('\'') || id.starts_with("=\"") {
        return Err(format!(
            "has {id}, which is how a spreadsheet marks text; leave only the id itself"
        ));
    }
    Ok(id)
}

/// Spaces are only layout if they are outside of quotes, and around a number or in aligned columns.
fn may_own_its_spaces(id: &str, cell: &Cell<'_>) -> bool {
    let is_layout = cell.is_aligned || is_digits(id);
    let has_spaces = cell.text.trim() != cell.text && id == trim(cell.text);
    has_spaces && (!is_layout || cell.row.contains(&format!("\"{}\"", cell.text)))
}

/// Reads JSON, and returns the bytes to store.
pub(super) fn read_value(cell: &str) -> Result<Vec<u8>, String> {
    if has_space_before_quote(cell) {
        return Err(SPACE_BEFORE_QUOTE.to_owned());
    }
    let json = check_encoding(cell)?.trim();
    if json.is_empty() {
        return Err("is empty; fill it in, or record such rows without --value".to_owned());
    }
    if is_scientific(json) && json.contains("E+") {
        return Err("is a number that a spreadsheet has rounded; export the file again".to_owned());
    }
    to_stored_json(json).map_err(|invalid| match invalid {
        InvalidValue::NotJson(error) => format!(
            "isn't JSON ({error} of the cell). In CSV, put JSON in double quotes and double its \
             own, as in \"{{\"\"receipt\"\":7}}\", or \"\"\"r-7\"\"\" for a string"
        ),
        InvalidValue::TooLarge { size, limit } => format!(
            "has {size} bytes, and the limit is {limit}; shorten it, or record that row without \
             --value"
        ),
    })
}

fn check_encoding(cell: &str) -> Result<&str, String> {
    if cell.contains(char::REPLACEMENT_CHARACTER) {
        return Err(format!("is cut off, or {OTHER_ENCODING}"));
    }
    Ok(cell)
}

pub(super) fn is_digits(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit())
}

/// Whether this is a number such as `2.37909E+46`. A hexadecimal id, such as `12e46`, has neither
/// a decimal point nor a plus sign.
fn is_scientific(text: &str) -> bool {
    let Some((mantissa, exponent)) = text.split_once(['E', 'e']) else {
        return false;
    };
    let mantissa = mantissa.strip_prefix('-').unwrap_or(mantissa);
    let is_decimal = (mantissa.split_once(['.', ',']))
        .is_some_and(|(whole, fraction)| is_digits(whole) && is_digits(fraction));
    match exponent.strip_prefix('+') {
        Some(digits) => is_digits(digits) && (is_decimal || is_digits(mantissa)),
        None => is_decimal && is_digits(exponent.strip_prefix('-').unwrap_or(exponent)),
    }
}

/// The digits of a long number that a spreadsheet would replace with zeros.
pub(super) fn find_inexact_digits(id: &str) -> Option<&str> {
    id.get(EXACT_DIGITS..)
        .filter(|rest| !rest.is_empty() && is_digits(id))
}

/// Whether a spreadsheet may have made this from another number, as with `42.00`, `1,234` or
/// `1234567890123450000`. A real id can look like that too, so it is no error.
pub(super) fn may_be_reformatted(id: &str) -> bool {
    if is_digits(id) {
        let lost = find_inexact_digits(id).unwrap_or_default();
        return lost.len() > 2 && lost.bytes().all(|byte| byte == b'0');
    }
    let separators = ['.', ',', ' ', '\u{a0}', '\u{202f}', '\''];
    id.split(separators).all(is_digits)
}
