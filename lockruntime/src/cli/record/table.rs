//! Finds the header and the separator of a CSV file, and reads the rows below it.
//!
//! The `csv` crate accepts any input. So this file refuses what would lose a row or shift a column
//! in silence: a stray quote, a row with another number of cells, and what joining or sorting files
//! leaves, which is data above the header or a different second one.

use std::io::{Chain, Read};

use csv::{Reader, ReaderBuilder, StringRecord};

use super::cells::{self, Cell};

const SEPARATORS: [char; 3] = [',', ';', '\t'];
const LINE_BREAKS: [char; 2] = ['\n', '\r'];

/// A file whose header has all the columns that are needed.
pub(super) struct Table<'a> {
    text: &'a str,
    columns: &'a [&'a str],
    header: HeaderRow,
}

struct HeaderRow {
    offset: usize,
    separator: char,
    names: StringRecord,
    /// The place of each column that is needed.
    places: Vec<usize>,
}

impl<'a> Table<'a> {
    /// Finds the first row that has all `columns`, with any separator.
    pub(super) fn find(text: &'a str, columns: &'a [&'a str]) -> Result<Self, String> {
        let header = find_header(text, columns);
        let header = header.ok_or_else(|| explain_missing_header(text, columns))?;
        for column in columns {
            let names = header.names.iter();
            if names.filter(|name| cells::is_name(name, column)).count() > 1 {
                return Err(format!(
                    "line {}: two columns are called {column}; rename the one that you don't mean",
                    line_at(text, header.offset)
                ));
            }
        }
        Ok(Self {
            text,
            columns,
            header,
        })
    }

    pub(super) fn header_line(&self) -> usize {
        self.line_at(self.header.offset)
    }

    pub(super) fn line_at(&self, offset: usize) -> usize {
        line_at(self.text, offset)
    }

    /// Calls `read` with each row's offset and its cells of the needed columns, in their order.
    /// Returns how many rows it has skipped as a title.
    pub(super) fn for_each_row(
        &self,
        mut read: impl FnMut(usize, &[Cell<'_>]) -> Result<(), String>,
    ) -> Result<usize, String> {
        let header = &self.header;
        let is_aligned = header.names.iter().any(|name| name != name.trim());
        let mut records = Records::new(self.text, header.separator);
        let mut title_rows = 0;
        // The number of filled cells in the fullest row above the header, and its offset.
        let mut fullest_title = None;
        let mut first_width = None;
        while let Some((offset, raw)) = records.advance() {
            let row = &records.current;
            let on_line = |why: String| format!("line {}: {why}", self.line_at(offset));
            if raw.contains('\0') {
                let why = format!(
                    "this row has a NUL byte, so it is damaged, or {}",
                    cells::OTHER_ENCODING
                );
                return Err(on_line(why));
            }
            // Rows above the header count too, because a quote there can hide the first header.
            self.check_quotes(row, raw).map_err(on_line)?;
            let is_excel_hint = offset == 0 && raw.starts_with("sep=");
            if row.iter().all(is_blank) || is_excel_hint {
                continue;
            }
            if offset < header.offset {
                title_rows += 1;
                let filled = count_filled(row);
                if fullest_title.is_none_or(|(most, _)| filled > most) {
                    fullest_title = Some((filled, offset));
                }
                continue;
            }
            // A row with nothing but its id would make every title ambiguous.
            if let Some((most, title)) = fullest_title
                && let filled = count_filled(row)
                && most >= filled
                && (filled > 1 || offset == header.offset)
            {
                return Err(self.explain_full_title(title));
            }
            if self.is_header(row).map_err(on_line)? {
                continue;
            }
            let width = *first_width.get_or_insert(row.len());
            self.check_width(row, raw, width).map_err(on_line)?;
            let cell_at = |place: &usize| Cell {
                text: row.get(*place).unwrap_or_default(),
                row: raw,
                is_aligned,
            };
            let cells: Vec<_> = header.places.iter().map(cell_at).collect();
            read(offset, &cells).map_err(on_line)?;
        }
        Ok(title_rows)
    }

    fn explain_full_title(&self, offset: usize) -> String {
        format!(
            "line {}: this is as full as a row of the table, but the header is only on line {}, as \
             after sorting or joining files. Move the header to the top, or delete this line if it \
             is a title",
            self.line_at(offset),
            self.header_line()
        )
    }

    /// Files that were joined have the header again. Any other row with its names is refused.
    fn is_header(&self, row: &StringRecord) -> Result<bool, String> {
        let has_name = |column: &&str| row.iter().any(|cell| cells::is_name(cell, column));
        if !self.columns.iter().all(has_name) {
            return Ok(false);
        }
        let names = &self.header.names;
        let is_same = |(cell, name)| cells::is_name(cell, cells::trim(cells::unwrap(name)));
        if count_filled(row) == count_filled(names) && row.iter().zip(names).all(is_same) {
            return Ok(true);
        }
        Err(format!(
            "this looks like a second header, whose columns differ from those on line {}. If \
             files were joined, record each on its own. If this is a payment, rename the column \
             and its placeholder. If the earlier line is a title, delete that",
            self.header_line()
        ))
    }

    /// Some banks end only the header, or only the rows, with a separator. So a row may differ from
    /// the header by an empty last cell, if it is as wide as the first row.
    fn check_width(&self, row: &StringRecord, raw: &str, first_width: usize) -> Result<(), String> {
        let names = &self.header.names;
        let has_one_more = |longer: &StringRecord, shorter: &StringRecord| {
            longer.len() == shorter.len() + 1 && longer.iter().next_back().is_some_and(is_blank)
        };
        let fits = row.len() == names.len() || has_one_more(row, names) || has_one_more(names, row);
        if !fits || row.len() != first_width {
            if row.iter().any(cells::has_space_before_quote) {
                return Err(format!("a cell {}", cells::SPACE_BEFORE_QUOTE));
            }
            let (other, expected) = if fits {
                ("the first row below the header", first_width)
            } else {
                ("the header", names.len())
            };
            return Err(format!(
                "{other} on line {} and this row differ in their number of cells ({expected} and \
                 {}). Put a cell that contains the separator in double quotes. {}",
                self.header_line(),
                row.len(),
                cells::KEEP_PAYMENTS
            ));
        }
        // A header with one column doesn't show the separator, so a row may only quote one.
        let is_separator = |c| SEPARATORS.contains(&c) && c != self.header.separator;
        let mut unquoted = raw.trim_ascii().split('"').step_by(2);
        if names.len() == 1 && unquoted.any(|part| part.contains(is_separator)) {
            return Err(format!(
                "the header on line {} has one column, but this row has a semicolon or a tab. Name \
                 all columns in the header, or put the cell in double quotes",
                self.header_line()
            ));
        }
        Ok(())
    }

    /// A stray quote makes the following rows a part of its cell. So a cell may only span lines if
    /// it is properly quoted, and those lines aren't rows themselves.
    fn check_quotes(&self, row: &StringRecord, raw: &str) -> Result<(), String> {
        if !raw.contains('"') || !row.as_slice().contains(LINE_BREAKS) {
            return Ok(());
        }
        let mut rest = raw;
        for cell in row.iter().filter(|cell| cell.contains(LINE_BREAKS)) {
            let quoted = format!("\"{}\"", cell.replace('"', "\"\""));
            (_, rest) = rest.split_once(&quoted).ok_or(
                "a double quote opens a cell and isn't closed, which would hide the following \
                 rows; remove it, or close it",
            )?;
        }
        let header = &self.header;
        let place = header.places.first().copied().unwrap_or_default();
        let classify = |id: &str| {
            let has_digit = id.contains(|c: char| c.is_ascii_digit());
            (has_digit, id.trim().contains(' '), is_blank(id))
        };
        let own_id = row.get(place).map(classify);
        let is_row = |line: &&str| {
            let cells = line.split(header.separator);
            cells.clone().count() >= row.len() && cells.clone().nth(place).map(classify) == own_id
        };
        if row.len() > 1 && raw.split(LINE_BREAKS).filter(is_row).count() > 1 {
            return Err(
                "a double quote opens a cell that has other rows in it, up to the next quote. \
                 Export the file with quoting, or remove these quotes; if it is one text, remove \
                 its line breaks"
                    .to_owned(),
            );
        }
        Ok(())
    }
}

/// The records of a text, with their places in it.
struct Records<'a> {
    text: &'a str,
    reader: Reader<Chain<&'a [u8], &'a [u8]>>,
    current: StringRecord,
}

impl<'a> Records<'a> {
    fn new(text: &'a str, separator: char) -> Self {
        let mut builder = ReaderBuilder::new();
        builder
            .delimiter(separator as u8)
            .has_headers(false)
            .flexible(true);
        // This puts a line break into a cell that was cut off inside its quotes, which is refused.
        let input = text.as_bytes().chain(&b"\n"[..]);
        Self {
            text,
            reader: builder.from_reader(input),
            current: StringRecord::new(),
        }
    }

    /// Reads the next record, and returns its offset and its text.
    fn advance(&mut self) -> Option<(usize, &'a str)> {
        let start = self.position();
        let read = self.reader.read_record(&mut self.current);
        if !read.expect("a flexible reader of text in memory never fails") {
            return None;
        }
        let end = self.position();
        let raw = self.text.get(start..end)?.trim_start_matches(LINE_BREAKS);
        Some((end - raw.len(), raw))
    }

    fn position(&self) -> usize {
        let position = usize::try_from(self.reader.position().byte());
        position.unwrap_or(usize::MAX).min(self.text.len())
    }
}

/// The line as an editor counts it. The `csv` crate's count ignores a lone carriage return.
fn line_at(text: &str, offset: usize) -> usize {
    let before = text.get(..offset).unwrap_or(text);
    1 + before.matches(LINE_BREAKS).count() - before.matches("\r\n").count()
}

/// If several separators give the same row, the one that gives it more cells wins.
fn find_header(text: &str, columns: &[&str]) -> Option<HeaderRow> {
    let mut best: Option<HeaderRow> = None;
    for separator in SEPARATORS {
        let mut records = Records::new(text, separator);
        while let Some((offset, _)) = records.advance() {
            let names = &records.current;
            let is_beaten = |best: &HeaderRow| {
                offset > best.offset || (offset == best.offset && names.len() <= best.names.len())
            };
            if best.as_ref().is_some_and(is_beaten) {
                break;
            }
            let find = |column: &&str| names.iter().position(|name| cells::is_name(name, column));
            if let Some(places) = columns.iter().map(find).collect() {
                best = Some(HeaderRow {
                    offset,
                    separator,
                    names: records.current,
                    places,
                });
                break;
            }
        }
    }
    best
}

/// This quotes nothing from the file, whose first row may have values.
fn explain_missing_header(text: &str, columns: &[&str]) -> String {
    if text.trim_ascii().is_empty() {
        return "it is empty; check the export that made it".to_owned();
    }
    if text.contains('\0') {
        return "it is a workbook, an archive, or text in an unknown encoding; save it as CSV in \
                UTF-8"
            .to_owned();
    }
    let is_missing = |column: &&str| find_header(text, &[column]).is_none();
    let missing: Vec<_> = columns.iter().copied().filter(is_missing).collect();
    let what = if missing.is_empty() {
        format!("no row has all of the columns {}", columns.join(", "))
    } else {
        format!("no column is called {}", missing.join(" or "))
    };
    if let Some(offset) = text.find(char::REPLACEMENT_CHARACTER)
        && missing.iter().any(|column| !column.is_ascii())
    {
        let line = line_at(text, offset);
        return format!(
            "line {line}: {what}, and the text {}",
            cells::OTHER_ENCODING
        );
    }
    format!(
        "{what}. The file needs a header that names each placeholder, and the column of --value, \
         separated by commas, semicolons or tabs. You can also rename a placeholder, which \
         doesn't change the keys"
    )
}

fn is_blank(cell: &str) -> bool {
    cells::trim(cell).is_empty()
}

fn count_filled(row: &StringRecord) -> usize {
    row.iter().filter(|cell| !is_blank(cell)).count()
}
