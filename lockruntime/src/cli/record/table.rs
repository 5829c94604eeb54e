//! Finds the header and the separator of a CSV file, and reads the rows below it.
//!
//! The `csv` crate accepts any input. So this file refuses what would lose a row or shift a column
//! in silence: a quote that isn't closed, a row with another number of cells than the header, and
//! what joining or sorting files leaves, which is data above the header or a different second one.

use csv::{ByteRecord, Reader, ReaderBuilder};

use super::cells;

const SEPARATORS: [u8; 3] = *b",;\t";

/// A file whose header has all the columns that are needed.
pub(super) struct Table<'a> {
    text: &'a [u8],
    columns: &'a [&'a str],
    header: Header,
}

struct Header {
    offset: usize,
    separator: u8,
    cells: ByteRecord,
    /// The place of each column that is needed.
    places: Vec<usize>,
}

impl<'a> Table<'a> {
    /// Finds the first row that has all `columns`, with any separator.
    pub(super) fn find(text: &'a [u8], columns: &'a [&'a str]) -> Result<Self, String> {
        let headers = SEPARATORS.map(|separator| find_header(text, separator, columns));
        let headers = headers.into_iter().flatten();
        let first = headers.min_by_key(|it| (it.offset, usize::MAX - it.cells.len()));
        let header = first.ok_or_else(|| explain_missing_header(text, columns))?;
        let table = Self {
            text,
            columns,
            header,
        };
        for column in columns {
            let names = table.header.cells.iter();
            if names.filter(|name| cells::is_name(name, column)).count() > 1 {
                return Err(format!(
                    "line {}: two columns are called {column}; rename the one that you don't mean",
                    table.header_line()
                ));
            }
        }
        Ok(table)
    }

    pub(super) fn header_line(&self) -> usize {
        self.line_at(self.header.offset)
    }

    /// The line as an editor counts it. The `csv` crate's count ignores a lone carriage return.
    pub(super) fn line_at(&self, offset: usize) -> usize {
        let before = self.text.get(..offset).unwrap_or(self.text);
        let breaks = before.iter().filter(|byte| is_line_break(**byte)).count();
        1 + breaks - before.windows(2).filter(|pair| pair == b"\r\n").count()
    }

    /// Calls `read` with each row's offset and its cells of the needed columns, in their order.
    /// Returns how many rows it has skipped as a title.
    pub(super) fn for_each_row(
        &self,
        mut read: impl FnMut(usize, &[&[u8]]) -> Result<(), String>,
    ) -> Result<usize, String> {
        let header = &self.header;
        let mut records = Records::new(self.text, header.separator);
        let mut title_rows = 0;
        let mut titles = Vec::new();
        while let Some((offset, raw)) = records.advance() {
            let row = &records.current;
            let on_line = |why: String| format!("line {}: {why}", self.line_at(offset));
            // Rows above the header count too, because a quote there can hide the first header.
            check_quotes(row, raw).map_err(on_line)?;
            if offset == header.offset || is_blank(row) || self.is_repeated_header(row) {
                continue;
            }
            if offset < header.offset {
                title_rows += 1;
                titles.push((offset, row.clone()));
                continue;
            }
            for (offset, title) in titles.drain(..) {
                self.check_title(offset, &title, row)?;
            }
            self.check_not_a_header(row).map_err(on_line)?;
            self.check_width(row, raw).map_err(on_line)?;
            let cells: Vec<_> = header.places.iter().filter_map(|at| row.get(*at)).collect();
            read(offset, &cells).map_err(on_line)?;
        }
        Ok(title_rows)
    }

    /// Refuses a row above the header that has the form of the first row below it.
    fn check_title(
        &self,
        offset: usize,
        title: &ByteRecord,
        first: &ByteRecord,
    ) -> Result<(), String> {
        let mut pairs = title.iter().zip(first);
        if title.len() == first.len()
            && first.as_slice().iter().any(u8::is_ascii_digit)
            && pairs.all(|(one, other)| cells::are_alike(one, other))
            && !self.has_gap_above_header()
        {
            return Err(format!(
                "line {}: this looks like a row, but the header is only on line {}, as after \
                 sorting or joining files. Move the header to the top, or delete this line",
                self.line_at(offset),
                self.header_line()
            ));
        }
        Ok(())
    }

    /// Whether an empty line sets the header apart from what is above it.
    fn has_gap_above_header(&self) -> bool {
        let above = self.text.get(..self.header.offset).unwrap_or_default();
        let above = above.strip_suffix(b"\n").unwrap_or(above);
        let above = above.strip_suffix(b"\r").unwrap_or(above);
        let mut line = above.iter().rev().take_while(|byte| !is_line_break(**byte));
        line.all(|byte| *byte == b' ' || *byte == self.header.separator)
    }

    fn check_not_a_header(&self, row: &ByteRecord) -> Result<(), String> {
        let has_name = |column: &&str| row.iter().any(|cell| cells::is_name(cell, column));
        // Another cell with a digit shows a row of data, in which `ID` may be a country.
        let may_be_name = |cell: &[u8]| {
            let mut names = self.header.cells.iter();
            !cell.iter().any(u8::is_ascii_digit) || names.any(|name| is_same_name(cell, name))
        };
        if self.columns.iter().all(has_name) && row.iter().all(may_be_name) {
            return Err(format!(
                "this is a second header, whose columns differ from those on line {}; record each \
                 file on its own",
                self.header_line()
            ));
        }
        Ok(())
    }

    /// Files that were joined have the header again.
    fn is_repeated_header(&self, row: &ByteRecord) -> bool {
        let names = &self.header.cells;
        let mut pairs = row.iter().zip(names);
        row.len() == names.len() && pairs.all(|(cell, name)| is_same_name(cell, name))
    }

    fn check_width(&self, row: &ByteRecord, raw: &[u8]) -> Result<(), String> {
        let expected = self.header.cells.len();
        if row.len() != expected {
            return Err(format!(
                "the header on line {} and this row differ in their number of cells ({expected} and {}). Put a cell \
                 that contains the separator in double quotes, and delete lines that aren't rows",
                self.header_line(),
                row.len()
            ));
        }
        // A header with one column doesn't show the separator, so a row may only quote one.
        let mut unquoted = raw
            .trim_ascii()
            .split(|byte| *byte == b'"')
            .step_by(2)
            .flatten();
        if expected == 1 && unquoted.any(|byte| SEPARATORS.contains(byte)) {
            return Err(format!(
                "the header on line {} has one column, but this row has a semicolon or a tab. Name \
                 all columns in the header, or put the cell in double quotes",
                self.header_line()
            ));
        }
        Ok(())
    }
}

/// The records of a text, with their places in it.
struct Records<'a> {
    text: &'a [u8],
    reader: Reader<&'a [u8]>,
    current: ByteRecord,
}

impl<'a> Records<'a> {
    fn new(text: &'a [u8], separator: u8) -> Self {
        let mut builder = ReaderBuilder::new();
        builder
            .delimiter(separator)
            .has_headers(false)
            .flexible(true);
        Self {
            text,
            reader: builder.from_reader(text),
            current: ByteRecord::new(),
        }
    }

    /// Reads the next record, and returns its offset and its text.
    fn advance(&mut self) -> Option<(usize, &'a [u8])> {
        let start = self.position();
        let read = self.reader.read_byte_record(&mut self.current);
        if !read.expect("a flexible reader of bytes in memory never fails") {
            return None;
        }
        let raw = self.text.get(start..self.position())?;
        let empty_lines = raw.iter().take_while(|byte| is_line_break(**byte)).count();
        Some((start + empty_lines, raw.get(empty_lines..)?))
    }

    fn position(&self) -> usize {
        usize::try_from(self.reader.position().byte()).unwrap_or(usize::MAX)
    }
}

fn find_header(text: &[u8], separator: u8, columns: &[&str]) -> Option<Header> {
    let mut records = Records::new(text, separator);
    while let Some((offset, _)) = records.advance() {
        let row = &records.current;
        let find = |column: &&str| row.iter().position(|name| cells::is_name(name, column));
        if let Some(places) = columns.iter().map(find).collect() {
            return Some(Header {
                offset,
                separator,
                cells: records.current,
                places,
            });
        }
    }
    None
}

/// This quotes nothing from the file, whose first row may have values.
fn explain_missing_header(text: &[u8], columns: &[&str]) -> String {
    if text.trim_ascii().is_empty() {
        return "it is empty; check the export that made it".to_owned();
    }
    if text.contains(&0) {
        return "it is a workbook, an archive, or text in an unknown encoding; save it as CSV in \
                UTF-8"
            .to_owned();
    }
    let is_missing = |column: &&str| {
        let has = |separator| find_header(text, separator, &[column]).is_some();
        !SEPARATORS.into_iter().any(has)
    };
    let missing: Vec<_> = columns.iter().copied().filter(is_missing).collect();
    let what = if missing.is_empty() {
        format!("no row has all of the columns {}", columns.join(", "))
    } else {
        format!("no column is called {}", missing.join(" or "))
    };
    format!(
        "{what}. The file needs a header that names each placeholder, and the column of --value, \
         separated by commas, semicolons or tabs. You can also rename a placeholder, which \
         doesn't change the keys"
    )
}

/// Refuses a cell that spans lines unless it is properly quoted, because a stray quote makes the
/// following rows part of its cell.
fn check_quotes(row: &ByteRecord, raw: &[u8]) -> Result<(), String> {
    let mut rest = raw;
    for cell in row
        .iter()
        .filter(|cell| cell.iter().copied().any(is_line_break))
    {
        let parts: Vec<_> = cell.split(|byte| *byte == b'"').collect();
        let quoted = [b"\"", &*parts.join(&b"\"\""[..]), b"\""].concat();
        let Some(at) = rest.windows(quoted.len()).position(|part| part == quoted) else {
            return Err(
                "a double quote opens a cell and isn't closed, which would hide the \
                        following rows; remove it, or close it"
                    .to_owned(),
            );
        };
        rest = rest.get(at + quoted.len()..).unwrap_or_default();
    }
    Ok(())
}

fn is_same_name(cell: &[u8], name: &[u8]) -> bool {
    cell == name || str::from_utf8(name).is_ok_and(|name| cells::is_name(cell, cells::trim(name)))
}

fn is_line_break(byte: u8) -> bool {
    matches!(byte, b'\n' | b'\r')
}

fn is_blank(row: &ByteRecord) -> bool {
    row.iter().all(|cell| cells::is_name(cell, ""))
}
