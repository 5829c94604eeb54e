//! Tables and colours.

use std::io::{self, Write};

use crate::backend::{CheckState, Holder};
use crate::deceptive::{escape_deceptive, is_deceptive};

/// The widest column of `watch` on a terminal.
pub(super) const WIDEST: usize = 32;

/// The colour of a cell.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Tone {
    #[default]
    Plain,
    Faint,
    Good,
    Warning,
    Bad,
}

impl Tone {
    fn code(self) -> &'static str {
        match self {
            Self::Plain => "",
            Self::Faint => "\x1b[2m",
            Self::Good => "\x1b[32m",
            Self::Warning => "\x1b[33m",
            Self::Bad => "\x1b[31m",
        }
    }
}

/// One cell of a table.
pub(super) struct Cell {
    text: String,
    tone: Tone,
}

impl Cell {
    /// Shortens the text to this width by removing its middle.
    pub(super) fn within(mut self, width: usize) -> Self {
        let length = self.text.chars().count();
        if length > width {
            let half = width / 2;
            let begin: String = self.text.chars().take(half).collect();
            let end: String = self.text.chars().skip(length + 1 + half - width).collect();
            self.text = format!("{begin}…{end}");
        }
        self
    }
}

pub(super) fn cell(text: impl Into<String>) -> Cell {
    toned(text, Tone::Plain)
}

pub(super) fn toned(text: impl Into<String>, tone: Tone) -> Cell {
    let text = clean(&text.into());
    Cell { text, tone }
}

/// Replaces characters that could control the terminal. Records can contain any text.
pub(super) fn clean(text: &str) -> String {
    text.replace(is_deceptive, "\u{fffd}")
}

/// Hides the user and password of a URL that was typed in the place of another argument.
pub(super) fn hide_login(text: &str) -> String {
    let parts = text.split_once("://").and_then(|(scheme, rest)| {
        let (_, behind) = rest.rsplit_once('@')?;
        Some(format!("{scheme}://<login>@{behind}"))
    });
    parts.unwrap_or_else(|| text.to_owned())
}

/// JSON in which those characters are escaped.
pub(super) fn json(value: &serde_json::Value) -> String {
    escape_deceptive(&value.to_string()).into_owned()
}

/// Writes rows in aligned columns. The last cell of a row doesn't widen its column.
pub(super) fn table(
    out: &mut dyn Write,
    colored: bool,
    head: &[&str],
    rows: &[Vec<Cell>],
) -> io::Result<()> {
    let width_of = |index: usize| {
        let closed = rows.iter().filter(|row| index + 1 < row.len());
        let cells = closed.filter_map(|row| row.get(index));
        let widths = cells.map(|cell| cell.text.chars().count());
        let title = head.get(index).map_or(0, |title| title.chars().count());
        widths.max().unwrap_or(0).max(title)
    };
    let columns = rows.iter().map(Vec::len).max().unwrap_or(0).max(head.len());
    let widths: Vec<usize> = (0..columns).map(width_of).collect();
    let head: Vec<Cell> = head
        .iter()
        .map(|title| toned(*title, Tone::Faint))
        .collect();
    let head = Some(&head).filter(|head| !head.is_empty());
    for row in head.into_iter().chain(rows) {
        let mut line = String::new();
        for (Cell { text, tone }, width) in row.iter().zip(&widths) {
            let pad = width.saturating_sub(text.chars().count());
            line.push_str(&painted(text, *tone, colored));
            // with two spaces between columns; those after the last one are trimmed
            line.extend(std::iter::repeat_n(' ', pad + 2));
        }
        writeln!(out, "{}", line.trim_end())?;
    }
    Ok(())
}

pub(super) fn painted(text: &str, tone: Tone, colored: bool) -> String {
    match tone.code() {
        code if colored && !code.is_empty() => format!("{code}{text}\x1b[0m"),
        _ => text.to_owned(),
    }
}

/// The state of a check, as a word.
pub(super) fn state(state: CheckState) -> Cell {
    match state {
        CheckState::Good => toned("ok", Tone::Good),
        CheckState::Warning => toned("warn", Tone::Warning),
        CheckState::Bad => toned("bad", Tone::Bad),
        CheckState::Unknown => toned("?", Tone::Warning),
    }
}

/// The columns for host, process and function.
pub(super) fn caller(holder: &Holder) -> [Cell; 3] {
    [&*holder.host_name, &process(holder), function(holder)].map(cell)
}

/// The process of a holder or waiter.
pub(super) fn process(holder: &Holder) -> String {
    let name = if holder.process_name.is_empty() {
        "?"
    } else {
        &holder.process_name
    };
    format!("{name} ({})", holder.process_id)
}

/// The function of a holder or waiter.
pub(super) fn function(holder: &Holder) -> &str {
    match &*holder.name_of {
        "" => "-",
        name => name,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_line_up_and_records_steer_no_terminal() {
        let mut out = Vec::new();
        let rows = [
            vec![cell("a"), cell("b")],
            vec![cell("é\x1b[2Jé"), toned("c\u{202e}", Tone::Bad)],
            vec![cell("a sentence about the row")],
        ];
        table(&mut out, false, &["KEY", "X"], &rows).unwrap();
        let text = String::from_utf8(out).unwrap();
        assert_eq!(
            text,
            "KEY     X\na       b\né\u{fffd}[2Jé  c\u{fffd}\na sentence about the row\n"
        );
    }

    #[test]
    fn what_is_too_wide_loses_its_middle() {
        let within = |text: &str, width| cell(text).within(width).text;
        assert_eq!(within("boleto:42", 9), "boleto:42");
        assert_eq!(within("boleto:42", 8), "bole…:42");
        assert_eq!(within("boleto:42", 7), "bol…:42");
    }
}
