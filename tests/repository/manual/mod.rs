//! The tests of the manual, and the Markdown parsing that they share.

mod audit_path;
mod doc_comments;
mod pages;
mod proofs;
mod runbook;

use std::fs;
use std::path::PathBuf;

use pulldown_cmark::{BrokenLink, Event, Options, Parser, Tag, TagEnd};

use crate::in_crate;

const SHARED: &str = include_str!("../../../lockruntime/src/docs/links.md");

fn read(path: &str) -> String {
    fs::read_to_string(in_crate(path)).unwrap_or_default()
}

fn code_spans(text: &str) -> impl Iterator<Item = &str> {
    text.split('`').skip(1).step_by(2)
}

/// Returns the cells of each row, from all tables whose first column has this heading.
fn table_rows<'a>(page: &'a str, heading: &str) -> Vec<Vec<&'a str>> {
    page.split("\n\n")
        .filter(|block| block.starts_with(&format!("| {heading} |")))
        .flat_map(|table| table.lines().skip(2))
        .map(|row| row.trim_matches('|').split('|').map(str::trim).collect())
        .collect()
}

fn files_in(path: PathBuf, extension: &str) -> Vec<PathBuf> {
    match fs::read_dir(&path) {
        Ok(_) if path.ends_with("target") => Vec::new(),
        Ok(entries) => entries
            .flat_map(|entry| files_in(entry.unwrap().path(), extension))
            .collect(),
        Err(_) => Vec::from_iter((path.extension() == Some(extension.as_ref())).then_some(path)),
    }
}

/// The pages in rustdoc, each with its path there.
fn rustdoc_pages() -> Vec<(String, PathBuf)> {
    let source = include_str!("../../../lockruntime/src/guide.rs");
    let (_, list) = source.split_once("\npages! {").unwrap();
    let guide = list.lines().filter_map(|line| {
        let (name, rest) = line.trim().split_once(": \"")?;
        Some((format!("guide::{name}"), rest.split('"').next()?))
    });
    let others = [
        ("guide", "README"),
        ("distributed_lock", "attribute"),
        ("testing", "testing"),
        ("transaction", "transaction_module"),
        ("within", "within_module"),
    ];
    let all = guide.chain(others.map(|(path, file)| (path.to_owned(), file)));
    all.map(|(path, file)| (path, in_crate(&format!("src/docs/{file}.md"))))
        .collect()
}

/// Where the links and pictures of a text lead, in their order. A label without a definition leads to itself, in brackets.
fn links(text: &str) -> Vec<String> {
    let undefined =
        |link: BrokenLink<'_>| Some((format!("[{}]", link.reference).into(), "".into()));
    let options = Options::ENABLE_TABLES | Options::ENABLE_TASKLISTS;
    let mut links = Vec::new();
    for event in Parser::new_with_broken_link_callback(text, options, Some(undefined)) {
        if let Event::Start(Tag::Link { dest_url, .. } | Tag::Image { dest_url, .. }) = event {
            links.push(dest_url.into_string());
        }
    }
    links
}

/// The anchors of the headings, which GitHub and rustdoc form in the same way.
fn anchors(text: &str) -> Vec<String> {
    let (mut anchors, mut words) = (Vec::new(), String::new());
    for event in Parser::new(text) {
        if let Event::Text(text) | Event::Code(text) = &event {
            words.push_str(text);
        } else if let Event::Start(Tag::Heading { .. }) = event {
            words.clear();
        } else if let Event::End(TagEnd::Heading(_)) = event {
            words.retain(|it| it.is_alphanumeric() || " -_".contains(it));
            anchors.push(words.to_lowercase().replace(' ', "-"));
        }
    }
    anchors
}

fn split(link: &str) -> (&str, &str) {
    link.split_once('#').unwrap_or((link, ""))
}
