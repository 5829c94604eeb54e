//! Checks the anchors that doc comments link to, because rustdoc only checks a link's path.
//!
//! A module's page is named by its full path. An item's page is named by the item alone, because
//! links usually reach it through an import or a re-export.

use std::fs;

use super::{SHARED, anchors, files_in, in_crate, links, rustdoc_pages, split};

const CRATES: [(&str, &str); 3] = [
    ("lockruntime", "src"),
    ("lockmacro", "../lockmacro/src"),
    ("lockruntime_diesel_async", "diesel-async/src"),
];

struct Doc {
    /// The module that the links are relative to.
    module: String,
    /// The page that shows the text.
    page: String,
    text: String,
    /// Anchors such as `method.tls`. Feature-gated methods are linked this way, because rustdoc
    /// warns about a path to one whose feature is off.
    methods: Vec<String>,
}

impl Doc {
    /// Returns the possible names of the page that `path` leads to.
    fn resolve(&self, path: &str) -> Vec<String> {
        if path.is_empty() || path == "Self" {
            return vec![self.page.clone()];
        }
        let mut names: Vec<&str> = self.module.split("::").collect();
        for name in path.trim_end_matches(['!', '(', ')']).split("::") {
            match name {
                "self" => {}
                "super" => names.truncate(names.len() - 1),
                "crate" => names.truncate(1),
                "lockruntime" => names = vec![name],
                _ => names.push(name),
            }
        }
        vec![names.join("::"), names.pop().unwrap().to_owned()]
    }
}

/// Returns the documentation on a line, from a comment or a `doc` attribute.
fn doc_text(line: &str) -> Option<&str> {
    let line = line.trim_start();
    if let Some(text) = line.strip_prefix("///").or(line.strip_prefix("//!")) {
        return Some(text);
    }
    let (_, rest) = line.split_once("doc = \"")?;
    rest.split('"').next()
}

/// Returns the name of the top-level item that a line starts, or the type of its `impl`.
fn item_name(line: &str) -> Option<String> {
    if !line.starts_with(char::is_alphabetic) {
        return None;
    }
    let mut depth = 0;
    let mut line = line.to_owned();
    line.retain(|it| {
        depth += i32::from(it == '<') - i32::from(it == '>');
        depth == 0
    });
    let words: Vec<&str> = line
        .split(|it: char| !it.is_alphanumeric() && it != '_')
        .filter(|word| !["", "crate", "super"].contains(word))
        .collect();
    let keyword = "fn struct enum trait type macro_rules mod const static for impl"
        .split(' ')
        .find_map(|keyword| words.iter().position(|word| *word == keyword))?;
    words.get(keyword + 1).map(|name| (*name).to_owned())
}

/// Returns the documentation of a module, and that of each item together with its members.
fn parse(module: &str, source: &str) -> Vec<Doc> {
    let new_doc = |page, text| Doc {
        module: module.to_owned(),
        page,
        text,
        methods: Vec::new(),
    };
    let mut docs = vec![new_doc(module.to_owned(), String::new())];
    let mut next_item = String::new();
    for line in source.lines() {
        let belongs_to_next_item = line.starts_with("///") || !next_item.is_empty();
        let text = if belongs_to_next_item {
            &mut next_item
        } else {
            &mut docs.last_mut().unwrap().text
        };
        // A line of code becomes an empty line, which separates the comments of two members.
        text.push_str(doc_text(line).unwrap_or(""));
        text.push('\n');
        if let Some(name) = item_name(line) {
            docs.push(new_doc(name, std::mem::take(&mut next_item)));
        } else if line.starts_with("    pub ") {
            let method = item_name(line.trim_start()).map(|name| format!("method.{name}"));
            docs.last_mut().unwrap().methods.extend(method);
        }
    }
    docs
}

fn read_docs() -> Vec<Doc> {
    let mut docs = Vec::new();
    for (path, file) in rustdoc_pages() {
        docs.push(Doc {
            module: "lockruntime".to_owned(),
            page: format!("lockruntime::{path}"),
            text: format!("{SHARED}\n{}", fs::read_to_string(file).unwrap()),
            methods: Vec::new(),
        });
    }
    for (name, folder) in CRATES {
        let folder = in_crate(folder);
        let files = files_in(folder.clone(), "rs");
        assert!(!files.is_empty(), "{folder:?}");
        for file in files {
            let path = file.strip_prefix(&folder).unwrap().with_extension("");
            let mut module = vec![name];
            module.extend(path.iter().map(|part| part.to_str().unwrap()));
            module.retain(|part| !["lib", "mod"].contains(part));
            docs.extend(parse(
                &module.join("::"),
                &fs::read_to_string(file).unwrap(),
            ));
        }
    }
    docs
}

fn dead_anchors(docs: &[Doc]) -> Vec<String> {
    let mut dead = Vec::new();
    for doc in docs {
        for link in links(&doc.text) {
            let (path, anchor) = split(link.trim_matches(['[', '`', ']']));
            if anchor.is_empty() || path.starts_with("https://") {
                continue;
            }
            let pages = doc.resolve(path);
            let mut found = docs
                .iter()
                .filter(|target| pages.contains(&target.page))
                .flat_map(|target| [anchors(&target.text), target.methods.clone()].concat());
            if !found.any(|it| it == anchor) {
                dead.push(format!("{}: {link}", doc.module));
            }
        }
    }
    dead
}

#[test]
fn every_anchor_in_a_doc_comment_exists() {
    let dead = dead_anchors(&read_docs());
    assert!(dead.is_empty(), "{dead:#?}");
}

#[test]
fn an_anchor_is_dead_unless_the_linked_page_has_it() {
    let count_dead = |link: &str| {
        let source = [
            "//! # Inner",
            "/// # Limits",
            "pub struct Layer<T>(T);",
            "impl<T: Clone> Layer<T> {",
            "    #[cfg_attr(feature = \"axum\", doc = \"```\")]",
            "    #[cfg_attr(not(feature = \"axum\"), doc = \"```ignore\")]",
            "    /// # hidden",
            "    /// ```",
            &format!("    /// See {link}."),
            "    pub fn new() {}",
            "}",
        ];
        let mut docs = parse("lockruntime::web::layer", &source.join("\n"));
        docs.extend(parse("lockruntime::web", "//! # Outer"));
        dead_anchors(&docs).len()
    };
    assert_eq!(count_dead("[a](#method.new)"), 0);
    assert_eq!(count_dead("[a](#method.old)"), 1);
    for (link, heading) in [
        ("[a](#?)", "limits"),
        ("[a](Self#?)", "limits"),
        ("[a](crate::Layer#?)", "limits"),
        ("[`Layer#?`]", "limits"),
        ("[a](self#?)", "inner"),
        ("[a](super#?)", "outer"),
        ("[two\n    /// lines](crate::web#?)", "outer"),
        ("[a](lockruntime::web#?)", "outer"),
    ] {
        for anchor in ["limits", "inner", "outer", "hidden", "nowhere"] {
            let link = link.replace('?', anchor);
            assert_eq!(count_dead(&link), usize::from(anchor != heading), "{link}");
        }
    }
}
