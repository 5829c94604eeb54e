//! The file of a replay test. Each form is a paragraph of `name: content` lines.
//!
//! Editors and git change line endings, add a byte order mark, and strip blanks. So no content starts
//! or ends with a blank: the key is quoted, and the spaces before a `null` are written as `Some`.

use std::collections::BTreeMap;
use std::fs::{self, OpenOptions};
use std::io::{self, Write};
use std::path::Path;
use std::time::Duration;

use serde::de::IgnoredAny;
use serde_json::Value;

use super::places;
use crate::call::once::probe::Place;
use crate::stored::{FOREVER, RecordedHeader};

const INTRODUCTION: &str = "\
# What `once` has stored for one sample call, oldest first. Commit this file.
# Only delete a paragraph when no retry can ask for a result of that form any more.
";
/// Stands for a missing name or fingerprint.
const NONE: &str = "(none)";
const OF_TYPE: &str = " of type ";
/// The author adds this line to a form in the backend, once `transaction` may read its results.
pub(super) const MOVED: &str = "moved to: transaction";
const PLACES: [(Place, &str); 3] = [
    (Place::Backend, "backend"),
    (Place::Database, "database"),
    (Place::Both, "backend and database"),
];

/// How one version has stored the sample's result.
pub(super) struct Form {
    pub(super) key: String,
    pub(super) place: Place,
    /// Whether the form has the line [`MOVED`].
    pub(super) has_moved: bool,
    /// `None` if the file doesn't say, so that any TTL passes.
    pub(super) ttl: Option<Duration>,
    /// The value had no set with a random order, so a list can't have been one.
    pub(super) has_fixed_order: bool,
    pub(super) header: RecordedHeader,
    /// The fingerprint and its extras, for people.
    pub(super) request: String,
    pub(super) extras: String,
    pub(super) value: String,
    /// The author has accepted that `value` is now read as this.
    pub(super) reads_as: Option<String>,
}

impl Form {
    /// Whether a check of this form also protects results of the `other`.
    pub(super) fn covers(&self, other: &Self) -> bool {
        self.key == other.key
            && self.place == other.place
            && self.ttl.is_none_or(|ttl| Some(ttl) >= other.ttl)
            && self.header == other.header
            && places::has_all_places(&self.value, &other.value)
    }

    fn format(&self) -> String {
        let or_none = |text: &str| if text.is_empty() { NONE } else { text }.to_owned();
        let mut function = or_none(&self.header.name);
        if self.header.of_type != 0 {
            function += &format!("{OF_TYPE}{:08x}", self.header.of_type);
        }
        let place = PLACES.iter().find(|(place, _)| *place == self.place);
        let order = if self.has_fixed_order { "fixed" } else { "any" };
        let lines = [
            ("key", Value::from(self.key.as_str()).to_string()),
            ("function", function),
            ("stored in", place.map_or("", |(_, name)| name).to_owned()),
            ("ttl", self.ttl.map_or_else(|| NONE.to_owned(), format_ttl)),
            ("request", self.request.clone()),
            ("extras", self.extras.clone()),
            ("fingerprint", or_none(&self.header.fingerprint)),
            ("order", order.to_owned()),
            ("value", format_json(&self.value)),
        ];
        lines
            .map(|(name, content)| format!("{name}: {content}\n"))
            .concat()
    }

    /// Most lines are required, because a missing fingerprint would fit every call.
    fn parse(mut lines: BTreeMap<&str, &str>) -> Result<Self, String> {
        let reads_as = lines.remove("reads as").map(parse_json);
        let ttl = lines
            .remove("ttl")
            .filter(|ttl| *ttl != NONE)
            .map(parse_ttl);
        let order = lines.remove("order");
        let moved_to = lines.remove("moved to");
        let mut take = |name: &str| lines.remove(name).ok_or(format!("has no line `{name}`"));
        let invalid = |name: &str| format!("has an invalid `{name}`");
        let unless_none = |text: &str| if text == NONE { "" } else { text }.to_owned();

        if moved_to.is_some_and(|place| place != "transaction") {
            return Err(invalid("moved to"));
        }
        let function = take("function")?;
        let (name, of_type) = function.split_once(OF_TYPE).unwrap_or((function, "0"));
        let place = take("stored in")?;
        let place = PLACES.iter().find(|(_, name)| *name == place);
        let form = Self {
            key: serde_json::from_str(take("key")?).map_err(|_cause| invalid("key"))?,
            place: place.ok_or_else(|| invalid("stored in"))?.0,
            has_moved: moved_to.is_some(),
            has_fixed_order: match order {
                Some("fixed") => true,
                Some("any") | None => false,
                Some(_) => return Err(invalid("order")),
            },
            ttl: ttl
                .map(|ttl| ttl.ok_or_else(|| invalid("ttl")))
                .transpose()?,
            header: RecordedHeader {
                name: unless_none(name),
                of_type: u32::from_str_radix(of_type, 16).map_err(|_cause| invalid("function"))?,
                fingerprint: unless_none(take("fingerprint")?),
            },
            request: take("request")?.to_owned(),
            extras: take("extras")?.to_owned(),
            value: parse_json(take("value")?).ok_or_else(|| invalid("value"))?,
            reads_as: reads_as
                .map(|json| json.ok_or_else(|| invalid("reads as")))
                .transpose()?,
        };
        match lines.into_keys().next() {
            Some(unknown) => Err(format!("has the unknown line `{unknown}`")),
            None => Ok(form),
        }
    }
}

pub(super) fn format_reads_as(json: &str) -> String {
    format!("reads as: {}", format_json(json))
}

pub(super) fn format_ttl(ttl: Duration) -> String {
    if ttl == FOREVER {
        "forever".to_owned()
    } else {
        humantime::format_duration(ttl).to_string()
    }
}

fn parse_ttl(content: &str) -> Option<Duration> {
    if content == "forever" {
        Some(FOREVER)
    } else {
        humantime::parse_duration(content).ok()
    }
}

fn format_json(json: &str) -> String {
    let value = json.trim_start_matches(' ');
    // A `RawValue` can have line breaks between its tokens.
    "Some ".repeat(json.len() - value.len()) + &value.replace(['\r', '\n'], " ")
}

fn parse_json(content: &str) -> Option<String> {
    let value = content.trim_start_matches("Some ");
    serde_json::from_str::<IgnoredAny>(value).ok()?;
    Some(" ".repeat((content.len() - value.len()) / "Some ".len()) + value)
}

/// A file as it was read. A missing one has no forms.
pub(super) struct Recording {
    text: String,
    /// Each with the number of its first line.
    pub(super) forms: Vec<(usize, Form)>,
}

impl Recording {
    pub(super) fn read(path: &Path) -> Result<Self, String> {
        let text = match fs::read_to_string(path) {
            Ok(text) => text,
            Err(error) if error.kind() == io::ErrorKind::NotFound => String::new(),
            Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                return Err("the file isn't UTF-8; save it in that encoding".to_owned());
            }
            Err(error) => return Err(format!("failed to read the file: {error}")),
        };
        let forms = parse_forms(&text).map_err(|cause| {
            format!(
                "{cause}; restore the file from version control. After a merge conflict, keep the \
                 lines of both sides"
            )
        })?;
        Ok(Self { text, forms })
    }

    /// Leaves the earlier forms as they are, so that recording can't make a failing test pass.
    pub(super) fn append(&self, path: &Path, form: &Form) -> Result<(), String> {
        let start = match self.text.chars().last() {
            None => INTRODUCTION,
            Some('\n') => "",
            Some(_) => "\n",
        };
        let mut addition = format!("{start}\n{}", form.format());
        if self.text.contains("\r\n") {
            addition = addition.replace('\n', "\r\n");
        }
        let write = || {
            path.parent().map_or(Ok(()), fs::create_dir_all)?;
            let mut file = OpenOptions::new().create(true).append(true).open(path)?;
            file.write_all(addition.as_bytes())
        };
        write().map_err(|error| format!("failed to write the file: {error}"))
    }
}

/// The lines of one form, or of several that a merge has joined.
///
/// If two branches append a form, git writes the lines that both have only once. So a line that is
/// there once belongs to all forms, and one that is repeated has a content for each.
struct Paragraph<'a> {
    /// For each form, the number of its first own line.
    starts: Vec<usize>,
    lines: BTreeMap<&'a str, Vec<&'a str>>,
    /// By the index of the `value` above it.
    reads_as: BTreeMap<usize, &'a str>,
}

impl<'a> Paragraph<'a> {
    fn count_values(&self) -> usize {
        self.lines.get("value").map_or(0, Vec::len)
    }

    /// Returns `false` if the line can't belong here.
    fn add(&mut self, number: usize, name: &'a str, content: &'a str) -> bool {
        if name == "reads as" {
            let value = self.count_values().saturating_sub(1);
            return self.reads_as.insert(value, content).is_none();
        }
        let contents = self.lines.entry(name).or_default();
        contents.push(content);
        if contents.len() > self.starts.len() {
            self.starts.push(number);
        }
        true
    }

    fn parse_form(&self, index: usize) -> Result<Form, String> {
        let mut lines = BTreeMap::new();
        for (name, contents) in &self.lines {
            let content = match contents[..] {
                [shared] => Some(shared),
                _ if contents.len() == self.starts.len() => contents.get(index).copied(),
                _ => None,
            };
            let content = content.ok_or(format!("has too few or too many lines `{name}`"))?;
            lines.insert(*name, content);
        }
        let value = if self.count_values() > 1 { index } else { 0 };
        lines.extend(self.reads_as.get(&value).map(|json| ("reads as", *json)));
        Form::parse(lines)
    }
}

fn parse_forms(text: &str) -> Result<Vec<(usize, Form)>, String> {
    let text = text.replace("\r\n", "\n").replace('\r', "\n");
    let mut paragraphs: Vec<Paragraph<'_>> = Vec::new();
    for (number, line) in (1..).zip(text.trim_start_matches('\u{FEFF}').lines()) {
        let line = line.trim();
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        let unexpected = || format!("line {number} is unexpected: {line}");
        let (name, content) = match line {
            // A variant can be renamed to "". No other line may be empty, because an empty
            // fingerprint would fit every call.
            "request:" => ("request", ""),
            _ => line.split_once(": ").ok_or_else(unexpected)?,
        };
        if name == "key" && paragraphs.last().is_none_or(|it| it.count_values() > 0) {
            paragraphs.push(Paragraph {
                starts: Vec::new(),
                lines: BTreeMap::new(),
                reads_as: BTreeMap::new(),
            });
        }
        let paragraph = paragraphs.last_mut().ok_or_else(unexpected)?;
        if !paragraph.add(number, name, content.trim_start()) {
            return Err(unexpected());
        }
    }
    let mut forms = Vec::new();
    for paragraph in &paragraphs {
        for (index, number) in paragraph.starts.iter().enumerate() {
            let form = paragraph.parse_form(index);
            let form = form.map_err(|cause| format!("the result in line {number} {cause}"))?;
            forms.push((*number, form));
        }
    }
    Ok(forms)
}
