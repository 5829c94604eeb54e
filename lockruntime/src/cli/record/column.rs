//! Finds the mistakes that only a whole column of ids shows.
//!
//! Among numbers, any other text is a total, or the `46id` that joining two files leaves. Other ids,
//! such as e-mail addresses and random codes, have no form by which to judge them.

use super::cells::{KEEP_PAYMENTS, find_inexact_digits, is_digits};

/// What is known about the ids of one column.
#[derive(Default)]
pub(super) struct Column {
    numbers: usize,
    texts: usize,
    /// The first id that isn't a number, and the offset of its row.
    first_text: Option<(usize, String)>,
    /// The offset of the first number that is too long for a spreadsheet.
    first_long: Option<usize>,
    has_exact_long: bool,
}

impl Column {
    pub(super) fn add(&mut self, id: &str, offset: usize) {
        if let Some(digits) = find_inexact_digits(id) {
            self.first_long.get_or_insert(offset);
            self.has_exact_long |= digits.bytes().any(|digit| digit != b'0');
        }
        if is_digits(id.strip_prefix('-').unwrap_or(id)) {
            self.numbers += 1;
        } else {
            self.texts += 1;
            self.first_text
                .get_or_insert_with(|| (offset, id.to_owned()));
        }
    }

    /// Returns the offset of a doubtful row, and the reason.
    pub(super) fn find_doubt(&self, name: &str) -> Option<(usize, String)> {
        // In a tie, as in a file of two rows, only a text without digits is taken for a total.
        if let Some((offset, id)) = &self.first_text
            && self.numbers >= self.texts + usize::from(id.contains(char::is_numeric))
        {
            let why = format!(
                "the column {name} has {id} among numbers. Correct it or, if it is a real id, \
                 split the file: move the rows whose ids aren't numbers to a second file with the \
                 same header, and run this command for each file. {KEEP_PAYMENTS}"
            );
            return Some((*offset, why));
        }
        if self.has_exact_long {
            return None;
        }
        let why = format!(
            "all long ids in the column {name} have only zeros after their 15th digit, as if a \
             spreadsheet had rounded them; export the file again, with that column as text. If \
             the zeros are real, move them from the ids to the template"
        );
        Some((self.first_long?, why))
    }
}
