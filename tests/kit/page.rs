//! Checks that the Rust blocks of a page are the same as the code that the tests run.
//!
//! A file counts as a whole, unless it has these comments:
//!
//! | comment | meaning |
//! |---|---|
//! | `// Begin background.md`, `// End background.md` | only the lines between them are from that page |
//! | `// Not on the page:` | the page lacks the next line |
//! | `// On the page: CODE` | the page has this code instead of the next line |
//!
//! The comparison ignores what rustfmt changes, `pub(crate)`, `pub(super)`, `//!` and `#![…]`. A
//! test's `seconds(3)` stands for a page's `Duration::from_secs(3)`.
//!
//! A file may import what its page doesn't, so `tests/pages` also compiles the main pages' text.

use std::fs;
use std::path::Path;

/// A page, and the code that has been collected for it. Paths start at the repository's root.
#[derive(Debug)]
#[must_use = "call `assert_same`"]
pub struct Page {
    path: String,
    blocks: Vec<Block>,
    code: Vec<Line>,
}

#[derive(Debug)]
struct Block {
    lines: Vec<Line>,
    needs_file: bool,
}

#[derive(Clone, Debug)]
struct Line {
    /// The path and the line's number.
    place: String,
    text: String,
}

/// A word or a punctuation mark.
struct Token {
    text: String,
    /// Its line, as a failure shows it.
    source: String,
}

/// Single words for the two spellings of `from_secs`, so that `seconds` can match either.
const QUALIFIED: &str = "StdTimeDurationFromSecs";
const IMPORTED: &str = "DurationFromSecs";
const SCALED: &str = "ScaledSeconds";

impl Token {
    /// Whether this token of a page agrees with that of a file. Only tests have `seconds`.
    fn matches(&self, code: &Self) -> bool {
        if code.text == SCALED {
            self.text == QUALIFIED || self.text == IMPORTED
        } else {
            self.text == code.text
        }
    }
}

impl Page {
    /// Reads a page. Each of its blocks needs a file, unless it is a doctest.
    pub fn read(path: &str) -> Self {
        let mut lines = read_lines(path).into_iter();
        let mut blocks = Vec::new();
        while let Some(fence) = lines.find(|line| line.text.starts_with("```rust")) {
            blocks.push(Block {
                lines: lines.by_ref().take_while(|it| it.text != "```").collect(),
                needs_file: fence.text.contains("ignore"),
            });
        }
        Self {
            path: path.to_owned(),
            blocks,
            code: Vec::new(),
        }
    }

    /// Reads an example that a page tells its readers to copy, as a page with one block.
    pub fn read_example(path: &str) -> Self {
        let block = Block {
            lines: read_lines(path),
            needs_file: true,
        };
        Self {
            path: path.to_owned(),
            blocks: vec![block],
            code: Vec::new(),
        }
    }

    /// Adds the blocks of another page, for a file whose code is spread over both. Comments such as
    /// `// Begin` still name the first page.
    pub fn and_page(mut self, path: &str) -> Self {
        self.blocks.extend(Self::read(path).blocks);
        self
    }

    /// Exempts the block that has these words.
    pub fn skip_block(mut self, words: &str) -> Self {
        let has_words = |block: &Block| block.lines.iter().any(|it| it.text.contains(words));
        self.blocks.retain(|block| !has_words(block));
        self
    }

    /// Adds a file's code. A block can continue in the next file.
    pub fn file(self, path: &str) -> Self {
        self.file_without(path, &[])
    }

    /// Adds an example, except for the lines that start with one of these texts.
    pub fn file_without(mut self, path: &str, starts: &[&str]) -> Self {
        let lines = read_lines(path);
        let name = self.path.rsplit('/').next().unwrap_or_default();
        let begin = format!("// Begin {name}");
        let end = format!("// End {name}");
        let mut is_inside = !lines.iter().any(|line| line.text == begin);
        let mut skips_next = false;
        for mut line in lines {
            let is_skipped = std::mem::take(&mut skips_next)
                || starts.iter().any(|start| line.text.starts_with(start));
            if line.text == begin || line.text == end {
                is_inside = line.text == begin;
            } else if !is_inside {
                continue;
            } else if line.text == "// Not on the page:" {
                skips_next = true;
            } else if let Some(code) = line.text.strip_prefix("// On the page: ") {
                skips_next = true;
                line.text = code.to_owned();
                self.code.push(line);
            } else if !is_skipped {
                self.code.push(line);
            }
        }
        self
    }

    /// Adds `count` lines of an example, from the first one that starts with this text.
    pub fn excerpt(mut self, path: &str, start: &str, count: usize) -> Self {
        let lines = read_lines(path).into_iter();
        let lines = lines.skip_while(|line| !line.text.starts_with(start));
        self.code.extend(lines.take(count));
        // A page shows a signature without the brace of its body.
        if let Some(last) = self.code.last_mut() {
            last.text = last.text.trim_end_matches('{').to_owned();
        }
        self
    }

    /// Checks that the code consists of whole blocks, in any order, and that no block is missing.
    #[track_caller]
    pub fn assert_same(mut self) {
        let path = &self.path;
        let code = tokenize(&self.code);
        let mut rest = code.as_slice();
        while !rest.is_empty() {
            let blocks = self.blocks.iter_mut().map(|it| (tokenize(&it.lines), it));
            let closest = blocks.max_by_key(|(tokens, _)| rate_similarity(tokens, rest));
            let (tokens, block) = closest.expect("the page has a Rust block");
            for token in tokens {
                let found = rest.split_off_first();
                assert!(
                    found.is_some_and(|code| token.matches(code)),
                    "{path} differs from the code that is tested:\n{}\n{}",
                    token.source,
                    found.map_or("the files have no further line", |it| &it.source),
                );
            }
            block.needs_file = false;
        }
        let missing = self.blocks.iter().find(|block| block.needs_file);
        if let Some(Line { place, text }) = missing.and_then(|block| block.lines.first()) {
            panic!("no file has this block:\n{place}: {text}");
        }
    }
}

fn read_lines(path: &str) -> Vec<Line> {
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(path);
    let text = fs::read_to_string(file).unwrap_or_else(|error| panic!("{path}: {error}"));
    text.lines()
        .zip(1..)
        .filter(|(text, _)| !text.starts_with("//!") && !text.starts_with("#!["))
        .map(|(text, number)| Line {
            place: format!("{path}:{number}"),
            text: text.trim().to_owned(),
        })
        .collect()
}

/// Rates how much the code's start resembles a block, so that a failure names the right block.
fn rate_similarity(block: &[Token], code: &[Token]) -> (bool, usize) {
    let is_near = |run: &&[Token]| {
        code.windows(4)
            .take(block.len())
            .any(|it| starts_with(it, run))
    };
    let shared = block.windows(4).filter(is_near).count();
    assert!(!block.is_empty(), "the page has an empty block");
    (starts_with(code, block), 100 * shared / block.len())
}

fn starts_with(code: &[Token], block: &[Token]) -> bool {
    code.len() >= block.len() && block.iter().zip(code).all(|(it, code)| it.matches(code))
}

/// Leaves out trailing commas and the braces of closures, which rustfmt adds to a long line.
fn tokenize(lines: &[Line]) -> Vec<Token> {
    let mut tokens: Vec<Token> = Vec::new();
    let mut opens_closure = Vec::new();
    for line in lines {
        for text in split_words(&line.text) {
            if matches!(&*text, ")" | "]" | "}") {
                tokens.pop_if(|last| last.text == ",");
            }
            let is_closure_brace = match &*text {
                "{" => {
                    let follows_bar = tokens.last().is_some_and(|last| last.text == "|");
                    opens_closure.push(follows_bar);
                    follows_bar
                }
                "}" => opens_closure.pop() == Some(true),
                _ => false,
            };
            if !is_closure_brace {
                let source = format!("{}: {}", line.place, line.text);
                tokens.push(Token { text, source });
            }
        }
    }
    tokens
}

fn split_words(line: &str) -> Vec<String> {
    let line = line
        .replace("pub(crate) ", "")
        .replace("pub(super) ", "")
        .replace("std::time::Duration::from_secs", QUALIFIED)
        .replace("Duration::from_secs", IMPORTED)
        .replace("seconds(", &format!("{SCALED}("));
    let chars: Vec<char> = line.chars().collect();
    chars
        .chunk_by(|one, next| one.is_alphanumeric() && next.is_alphanumeric())
        .map(String::from_iter)
        .filter(|word| !word.trim().is_empty())
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn agree(page: &str, file: &str) -> bool {
        let [page, file] = [page, file].map(|text| {
            tokenize(&[Line {
                place: String::new(),
                text: text.to_owned(),
            }])
        });
        starts_with(&file, &page)
    }

    #[test]
    fn only_a_file_can_use_the_seconds_of_the_tests() {
        for duration in [
            "Duration::from_secs(20)",
            "std::time::Duration::from_secs(20)",
        ] {
            assert!(agree(duration, "seconds(20)"));
            assert!(!agree("seconds(20)", duration));
        }
        assert!(!agree("seconds(20)", "seconds(20)"));
    }

    #[test]
    fn a_page_cannot_shorten_a_path_that_its_file_spells_out() {
        assert!(!agree(
            "Duration::from_secs(20)",
            "std::time::Duration::from_secs(20)"
        ));
    }
}
