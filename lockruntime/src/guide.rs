//! The manual. Read these three pages first, and look the others up when you need them.
//!
//! 1. [`payments`]: how not to pay twice.
//! 2. [`within`]: exactly-once writes in your own PostgreSQL transaction.
//! 3. [`idempotency`]: retried HTTP requests, and the order of layers.
//!
//! | Topic | Pages |
//! |---|---|
//! | Jobs, consumers and leaders | [`background`] |
//! | Reference | [`choosing`], [`settings`], [`once`], [`transaction`], [`patterns`] |
//! | Safety | [`guarantees`], [`failures`], [`fencing`], [`cancellation`], [`edge_cases`] |
//! | Backends | [`redis`], [`failover`], [`quorum`], [`managed`], [`postgres`] |
//! | Operations | [`shutdown`], [`operating`], [`errors`], [`database`], [`wire`] |
//! | Evaluating this crate | [`comparison`], [`review`] |
//!
//! To test your own code, see the `testing` module, behind the feature of that name.

// A page links to another page or to an item by a label. The page's own definitions of these labels lead to files, for those who
// read it in the repository. Rustdoc takes those of `links.md`, because they come first.
macro_rules! pages {
    ($($name:ident: $file:literal $(if $($feature:literal)&&+)?,)*) => {
        $(
            // the examples of some pages only compile with a feature
            #[cfg(any(not(doctest), all($($(feature = $feature),+)?)))]
            #[doc = concat!(include_str!("docs/links.md"), "\n", include_str!(concat!("docs/", $file, ".md")))]
            pub mod $name {}
        )*

        #[cfg(test)]
        const PAGES: &[(&str, &str)] = &[$((stringify!($name), $file)),*];
    };
}

pages! {
    payments: "guide/payments" if "axum",
    idempotency: "guide/idempotency" if "axum" && "sqlx-0_9",
    background: "guide/background",
    choosing: "guide/choosing",
    settings: "settings",
    guarantees: "guarantees",
    failures: "failures",
    once: "guide/once",
    within: "guide/within" if "axum" && "sqlx-0_9",
    transaction: "guide/transaction" if "sqlx-0_9",
    edge_cases: "edge_cases",
    database: "database",
    fencing: "guide/fencing" if "sqlx-0_9",
    cancellation: "guide/cancellation",
    redis: "backends/redis" if "redis",
    failover: "backends/failover",
    quorum: "backends/quorum",
    managed: "guide/managed",
    postgres: "backends/postgres",
    patterns: "patterns",
    shutdown: "guide/shutdown" if "axum",
    operating: "operating",
    errors: "errors",
    wire: "wire",
    review: "review",
    comparison: "comparison",
}

// Released programs and their docs may link to these names.
macro_rules! moved {
    ($($name:ident: $note:literal,)*) => {$(
        #[doc(hidden)]
        #[deprecated(since = "0.1.4", note = $note)]
        pub mod $name {}
    )*};
}

moved! {
    cluster: "see `guide::failover`",
    faq: "see `guide::comparison`",
    leader: "see `guide::background`",
    memory: "see `guide::choosing`",
    migrating: "see `guide::comparison`",
    oncall: "see `guide::operating`",
    rights: "see `guide::redis`",
    sentinel: "see `guide::failover`",
    sharing: "see `guide::patterns`",
    transactions: "see `guide::edge_cases`",
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::{Path, PathBuf};

    use pulldown_cmark::{BrokenLink, Event, Options, Parser, Tag, TagEnd};

    const SHARED: &str = include_str!("docs/links.md");

    fn in_crate(path: &str) -> PathBuf {
        Path::new(env!("CARGO_MANIFEST_DIR")).join(path)
    }

    fn markdown_in(path: PathBuf) -> Vec<PathBuf> {
        match fs::read_dir(&path) {
            Ok(_) if path.ends_with("target") => Vec::new(),
            Ok(entries) => entries
                .flat_map(|entry| markdown_in(entry.unwrap().path()))
                .collect(),
            Err(_) => Vec::from_iter((path.extension() == Some("md".as_ref())).then_some(path)),
        }
    }

    /// The pages in rustdoc, each with its path there.
    fn rustdoc_pages() -> Vec<(String, PathBuf)> {
        let guide = (super::PAGES.iter()).map(|(name, file)| (format!("guide::{name}"), *file));
        let others = [("distributed_lock", "attribute"), ("testing", "testing")];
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

    fn works_in_a_browser(page: &Path, text: &str, link: &str) -> bool {
        let (file, anchor) = split(link);
        let has_anchor = |text: &str| anchors(text).iter().any(|it| it == anchor);
        match page.with_file_name(file) {
            _ if link.starts_with("https://") => true,
            _ if file.is_empty() => has_anchor(text),
            target if anchor.is_empty() => target.exists(),
            target => fs::read_to_string(target).is_ok_and(|text| has_anchor(&text)),
        }
    }

    /// Whether this source file defines the item with this path.
    fn defines(file: &Path, path: &str) -> bool {
        let source = fs::read_to_string(file).unwrap_or_default();
        let mut names = path.trim_end_matches(['!', '(', ')']).rsplit("::");
        let (name, parent) = (names.next().unwrap(), names.next().unwrap_or(""));
        let is_member = parent.starts_with(char::is_uppercase);
        let is_definition = |line: &str| {
            let words = line.split([' ', '<', '(', ',', ':']);
            let mut words = words.filter(|word| !word.is_empty());
            let keywords = "pub async const fn struct enum trait macro_rules!";
            words.find(|word| !keywords.split(' ').any(|it| it == *word)) == Some(name)
                && line.starts_with(' ') == is_member
        };
        file.ends_with(format!("{}/mod.rs", path.replace("::", "/")))
            || (source.lines().any(is_definition) && (!is_member || source.contains(parent)))
    }

    /// Whether a link leads to the same page or item in both places. Rustdoc itself checks that the path exists.
    fn is_same(page: &Path, in_browser: &str, in_rustdoc: &str) -> bool {
        let ((file, anchor), (path, rustdoc_anchor)) = (split(in_browser), split(in_rustdoc));
        let Some(path) = path.strip_prefix("crate::") else {
            return in_browser == in_rustdoc && (file.is_empty() || file.starts_with("https://"));
        };
        let Ok(file) = page.with_file_name(file).canonicalize() else {
            return false;
        };
        match rustdoc_pages().iter().find(|(it, _)| it == path) {
            Some((_, page)) => page.canonicalize().unwrap() == file && anchor == rustdoc_anchor,
            None => defines(&file, path),
        }
    }

    /// The links of a page in rustdoc that fail there or in a browser.
    fn faulty_links(page: &Path, text: &str) -> Vec<(String, String)> {
        let both = std::iter::zip(links(text), links(&format!("{SHARED}\n{text}")));
        both.filter(|(in_browser, in_rustdoc)| {
            !works_in_a_browser(page, text, in_browser) || !is_same(page, in_browser, in_rustdoc)
        })
        .collect()
    }

    #[test]
    fn every_link_works_in_a_repository_browser() {
        let folders = "../README.md ../.github ../examples ../lockmacro ../tests .".split(' ');
        let (mut checked, mut dead) = (0, Vec::new());
        for page in folders.flat_map(|folder| markdown_in(in_crate(folder))) {
            let text = fs::read_to_string(&page).unwrap();
            for link in links(&text) {
                checked += 1;
                if !works_in_a_browser(&page, &text, &link) {
                    dead.push(format!("{}: {link}", page.display()));
                }
            }
        }
        assert!(dead.is_empty(), "{dead:#?}");
        assert!(checked > 300, "{checked}");
    }

    #[test]
    fn every_link_leads_to_the_same_place_in_rustdoc() {
        let pages = rustdoc_pages();
        for page in markdown_in(in_crate("src/docs")) {
            let is_shown = pages.iter().any(|(_, it)| *it == page);
            assert!(is_shown || page.ends_with("links.md"), "{page:?}");
            let faulty = faulty_links(&page, &fs::read_to_string(&page).unwrap());
            assert!(faulty.is_empty(), "{page:?}: {faulty:#?}");
        }
    }

    #[test]
    fn a_link_that_fails_in_either_place_is_found() {
        let page = in_crate("src/docs/errors.md");
        let good = "# It's here\n[a](#its-here) [b][once] [`LockError`]\n\n[once]: guide/once.md\n[`LockError`]: ../error/mod.rs";
        assert_eq!(links(good).len(), 3);
        assert_eq!(faulty_links(&page, good), []);
        for bad in [
            "[only in rustdoc](crate::LockError)",
            "[`LockError`], without a definition",
            "[only in a browser](guide/once.md)",
            "[no such heading](#nowhere)",
            "[no such file][once]\n\n[once]: once.md",
            "[another page][once]\n\n[once]: guide/payments.md",
            "[another heading][once#limits]\n\n[once#limits]: guide/once.md#handlers",
            "[not in links.md][new]\n\n[new]: guide/once.md",
            "[`LockError`] in another file\n\n[`LockError`]: ../lib.rs",
        ] {
            assert_eq!(faulty_links(&page, bad).len(), 1, "{bad}");
        }
    }
}
