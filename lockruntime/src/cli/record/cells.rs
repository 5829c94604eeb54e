//! Reads single cells, and recognizes what spreadsheets do to an id.
//!
//! Each error continues a sentence about its cell, and none quotes a value.

use crate::cli::resolve::{InvalidValue, to_stored_json};
use crate::key::is_deceptive;

/// What spreadsheets and exports write in place of an id that they don't have.
const MISSING_IDS: [&str; 8] = [
    "#N/A", "#REF!", "#VALUE!", "#NAME?", "#NUM!", "NaN", "NULL", "\\N",
];
/// A spreadsheet keeps this many digits of a number, and writes zeros for the rest.
const EXACT_DIGITS: usize = 15;

/// Removes the spaces and invisible characters around a cell.
pub(super) fn trim(cell: &str) -> &str {
    let trimmed = cell.trim_matches(|c: char| c.is_whitespace() || is_deceptive(c));
    // After a space or a joined file's byte order mark, CSV takes quotes as part of the cell.
    let is_padded = !cell.starts_with('"');
    let inner = trimmed
        .strip_prefix('"')
        .and_then(|it| it.strip_suffix('"'));
    match inner {
        Some(inner) if is_padded && !inner.contains('"') => inner.trim(),
        Some(_) | None => trimmed,
    }
}

/// Whether a cell has this name, in any case.
pub(super) fn is_name(cell: &[u8], name: &str) -> bool {
    let lower = |text| str::chars(text).flat_map(char::to_lowercase);
    str::from_utf8(cell).is_ok_and(|cell| lower(trim(cell)).eq(lower(name)))
}

/// Whether a cell could be in the same column as `known`: both are numbers, codes, texts with a
/// digit, or texts without one. An empty `known` says nothing.
pub(super) fn are_alike(cell: &[u8], known: &[u8]) -> bool {
    let classify = |cell: &[u8]| {
        let has_digit = cell.iter().any(u8::is_ascii_digit);
        let is_number = cell.iter().all(u8::is_ascii_digit);
        (has_digit, is_number, has_digit && cell.contains(&b' '))
    };
    let known = known.trim_ascii();
    known.is_empty() || classify(cell.trim_ascii()) == classify(known)
}

/// Reads the value of a placeholder.
pub(super) fn read_id(cell: &[u8]) -> Result<&str, String> {
    let id = trim(read_text(cell)?);
    if id.is_empty() {
        return Err("is empty; fill it in, or delete the row".to_owned());
    }
    if id.contains(['\n', '\r']) {
        return Err("has a line break; give each id its own row".to_owned());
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
    let is_overflow = id.len() > 2 && id.bytes().all(|byte| byte == b'#');
    if MISSING_IDS.contains(&id) || is_overflow {
        return Err(format!(
            "has {id} instead of an id; fill it in, or delete the row"
        ));
    }
    let is_marked_as_text = id.strip_prefix('\'').is_some_and(is_digits);
    if is_marked_as_text || id.starts_with("=\"") {
        return Err(format!(
            "has {id}, which is how a spreadsheet marks text; leave only the id itself"
        ));
    }
    Ok(id)
}

/// Reads JSON, and returns the bytes to store.
pub(super) fn read_value(cell: &[u8]) -> Result<Vec<u8>, String> {
    let json = read_text(cell)?.trim();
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

fn read_text(cell: &[u8]) -> Result<&str, String> {
    let text = str::from_utf8(cell).ok();
    let intact = text.filter(|text| !text.contains(char::REPLACEMENT_CHARACTER));
    intact.ok_or_else(|| "isn't valid UTF-8; export the file again in that encoding".to_owned())
}

fn is_digits(text: &str) -> bool {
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

/// Whether a spreadsheet may have made this from another number, as with `42.00`, `1,234` or
/// `1234567890123450000`. A real id can look like that too, so it is no error.
pub(super) fn may_be_reformatted(id: &str) -> bool {
    if is_digits(id) {
        let lost = id.get(EXACT_DIGITS..).unwrap_or_default();
        return lost.len() > 2 && lost.bytes().all(|byte| byte == b'0');
    }
    let separators = ['.', ',', ' ', '\u{a0}', '\u{202f}', '\''];
    id.split(separators).all(is_digits)
}
