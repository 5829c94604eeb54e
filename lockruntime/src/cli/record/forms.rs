//! Compares the ids of a column with each other.
//!
//! The operator only checks the first keys, so every later id must look like theirs. That stops
//! a total, a placeholder such as `#N/A`, and the `46id` that joining two files leaves.

use super::cells::find_inexact_digits;

/// Random ids of one length lack digits or letters by chance. Shorter ones could be `None`.
const SHORTEST_RANDOM_ID: usize = 6;

const DIGIT: u128 = 1 << b'0';

/// What is known about the ids of one column.
pub(super) struct Forms<'a> {
    column: &'a str,
    shown: Vec<Shown>,
    /// The offset of the first number that is too long for a spreadsheet.
    first_long: Option<usize>,
    has_exact_long: bool,
}

/// An id that the report shows.
struct Shown {
    id: String,
    offset: usize,
    form: Form,
}

/// The kinds of characters in an id, with one bit for each kind.
#[derive(Clone, Copy)]
struct Form {
    kinds: u128,
    last: u128,
    length: usize,
}

impl Form {
    fn of(id: &str) -> Self {
        let mut form = Self {
            kinds: 0,
            last: 0,
            length: id.len(),
        };
        for c in id.chars() {
            form.last = match c {
                '0'..='9' => DIGIT,
                _ if c.is_uppercase() => 1 << b'A',
                _ if c.is_alphabetic() => 1 << b'a',
                _ => 1 << u32::from(c).min(127),
            };
            form.kinds |= form.last;
        }
        form
    }

    fn is_as_long_as(self, other: Self) -> bool {
        self.length == other.length && self.length >= SHORTEST_RANDOM_ID
    }
}

impl<'a> Forms<'a> {
    pub(super) fn new(column: &'a str) -> Self {
        Self {
            column,
            shown: Vec::new(),
            first_long: None,
            has_exact_long: false,
        }
    }

    pub(super) fn add(&mut self, id: &str, offset: usize, is_shown: bool) -> Result<(), String> {
        if let Some(digits) = find_inexact_digits(id) {
            self.first_long.get_or_insert(offset);
            self.has_exact_long |= digits.bytes().any(|digit| digit != b'0');
        }
        let form = Form::of(id);
        if !is_shown && !self.is_like_shown(form) {
            return Err(self.explain(id));
        }
        if is_shown && self.shown.iter().all(|shown| shown.id != id) {
            let id = id.to_owned();
            self.shown.push(Shown { id, offset, form });
        }
        Ok(())
    }

    fn is_like_shown(&self, form: Form) -> bool {
        let mut in_any = 0;
        let mut in_all = u128::MAX;
        let mut endings = 0;
        let mut has_same_length = false;
        for shown in &self.shown {
            in_any |= shown.form.kinds;
            in_all &= shown.form.kinds;
            endings |= shown.form.last;
            has_same_length |= form.is_as_long_as(shown.form);
        }
        let has_their_parts = in_all & !form.kinds == 0 && endings & form.last != 0;
        form.kinds & !in_any == 0 && (has_same_length || has_their_parts)
    }

    /// What only the whole column shows, with the offset of its row.
    pub(super) fn find_doubt(&self) -> Option<(usize, String)> {
        let has_digit = |shown: &&Shown| shown.form.kinds & DIGIT != 0;
        let is_word = |shown: &&Shown| {
            let mut others = self.shown.iter().filter(has_digit);
            let is_unlike = others.any(|other| !shown.form.is_as_long_as(other.form));
            // A column may have nothing but an export's sign for a missing value.
            let is_missing = shown.id.starts_with(['#', '\\'])
                || ["NULL", "NaN", "None"].contains(&shown.id.as_str());
            !has_digit(shown) && (is_unlike || is_missing)
        };
        if let Some(word) = self.shown.iter().find(is_word) {
            return Some((word.offset, self.explain(&word.id)));
        }
        let offset = self.first_long.filter(|_| !self.has_exact_long)?;
        let why = format!(
            "all long ids in the column {} have only zeros after their 15th digit, as if a \
             spreadsheet had rounded them; export the file again, with that column as text. If \
             the zeros are real, move them from the ids to the template",
            self.column
        );
        Some((offset, why))
    }

    fn explain(&self, id: &str) -> String {
        format!(
            "the column {} has {id}, which is unlike the ids of the first keys. Correct or delete \
             this row; if it is an id, record ids of its form from their own file",
            self.column
        )
    }
}
