//! The nearest known word, and lists of words in a sentence.

/// The most similar name in `known`, if `word` may be a typing error of it: ignoring case, at most a third of its letters plus one are wrong.
pub(crate) fn nearest<'a>(word: &str, known: &[&'a str]) -> Option<&'a str> {
    let word = word.to_lowercase();
    let limit = word.chars().count() / 3 + 1;
    let mut nearest: Option<(usize, &str)> = None;
    for &candidate in known {
        let edits = distance(&word, &candidate.to_lowercase());
        let near = edits <= limit && edits < candidate.chars().count();
        if near && nearest.is_none_or(|(fewest, _)| edits < fewest) {
            nearest = Some((edits, candidate));
        }
    }
    nearest.map(|(_, candidate)| candidate)
}

/// Whether two names only differ in case, underscores, and one wrong letter or two swapped ones.
pub(crate) fn is_typo(word: &str, known: &str) -> bool {
    let word = word.to_lowercase().replace('_', "");
    let known = known.to_lowercase().replace('_', "");
    let sort = |text: &str| {
        let mut letters: Vec<char> = text.chars().collect();
        letters.sort_unstable();
        letters
    };
    let edits = distance(&word, &known);
    edits <= 1 || edits == 2 && sort(&word) == sort(&known)
}

/// How many letters must be inserted, removed or replaced to turn one word into the other.
fn distance(from: &str, to: &str) -> usize {
    let mut row: Vec<usize> = (0..=to.chars().count()).collect();
    for (line, a) in from.chars().enumerate() {
        let mut next = vec![line + 1];
        for ((b, corner), above) in to.chars().zip(&row).zip(row.iter().skip(1)) {
            let left = next.last().copied().unwrap_or_default();
            next.push((corner + usize::from(a != b)).min(above + 1).min(left + 1));
        }
        row = next;
    }
    row.last().copied().unwrap_or_default()
}

/// Only splits after a lowercase letter, so that `ID` and `User` stay different from any variable.
pub(crate) fn to_snake_case(text: &str) -> String {
    let mut snake = String::new();
    for c in text.chars() {
        if c.is_ascii_uppercase() && snake.ends_with(char::is_lowercase) {
            snake.extend(['_', c.to_ascii_lowercase()]);
        } else {
            snake.push(c);
        }
    }
    snake
}

/// `` `a`, `b` and `c` ``
pub(crate) fn listed(words: &[&str], conjunction: &str) -> String {
    match words {
        [] => String::new(),
        [only] => format!("`{only}`"),
        [first @ .., last] => format!("`{}` {conjunction} `{last}`", first.join("`, `")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KNOWN: [&str; 4] = ["key", "lease", "mode", "wait"];

    #[test]
    fn slips_find_their_word() {
        for (slip, meant) in [
            ("leese", "lease"),
            ("lesae", "lease"),
            ("Key", "key"),
            ("MODE", "mode"),
            ("wiat", "wait"),
        ] {
            assert_eq!(nearest(slip, &KNOWN), Some(meant), "{slip}");
        }
    }

    #[test]
    fn other_words_find_nothing() {
        for word in ["colour", "x", "", "retries"] {
            assert_eq!(nearest(word, &KNOWN), None, "{word}");
        }
    }

    #[test]
    fn lists_read_as_sentences() {
        assert_eq!(listed(&["a"], "and"), "`a`");
        assert_eq!(listed(&["a", "b"], "or"), "`a` or `b`");
        assert_eq!(listed(&["a", "b", "c"], "and"), "`a`, `b` and `c`");
    }
}
