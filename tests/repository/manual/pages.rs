//! Checks the links in Markdown files, both in a repository browser and in rustdoc.

use std::fs;
use std::path::Path;

use super::{SHARED, anchors, files_in, in_crate, links, rustdoc_pages, split};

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

/// Rustdoc copies no files, so `links.md` has each picture as a data URL. A screenshot is too large
/// for that, and becomes a transparent pixel.
fn embed_picture(file: &Path) -> Option<String> {
    let svg = match file.extension()?.to_str()? {
        "svg" => fs::read_to_string(file).ok()?,
        "png" => r#"<svg xmlns="http://www.w3.org/2000/svg" width="1" height="1"/>"#.to_owned(),
        _ => return None,
    };
    let mut url = "data:image/svg+xml,".to_owned();
    for byte in svg.bytes() {
        if byte.is_ascii_alphanumeric() || b"-./:=".contains(&byte) {
            url.push(byte.into());
        } else {
            url.push_str(&format!("%{byte:02X}"));
        }
    }
    Some(url)
}

/// Whether a link leads to the same page or item in both places. Rustdoc itself checks that the path exists.
fn is_same(page: &Path, in_browser: &str, in_rustdoc: &str) -> bool {
    if let Some(url) = embed_picture(&page.with_file_name(in_browser)) {
        assert!(
            url == in_rustdoc,
            "links.md needs this line:\n[{in_browser}]: {url}"
        );
        return true;
    }
    let ((file, anchor), (path, rustdoc_anchor)) = (split(in_browser), split(in_rustdoc));
    let Some(path) = path.strip_prefix("crate::") else {
        return in_browser == in_rustdoc && (file.is_empty() || file.starts_with("https://"));
    };
    let Ok(file) = page.with_file_name(file).canonicalize() else {
        return false;
    };
    // The crate doesn't contain the examples, so rustdoc can only say where they are.
    if in_rustdoc == "crate::guide#examples" {
        return file.starts_with(in_crate("../examples").canonicalize().unwrap());
    }
    // Nor does it contain the documents for contributors.
    if in_rustdoc == "crate::guide#for-contributors" {
        return file.starts_with(in_crate("../.github").canonicalize().unwrap());
    }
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
    for page in folders.flat_map(|folder| files_in(in_crate(folder), "md")) {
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
    for page in files_in(in_crate("src/docs"), "md") {
        let is_shown = pages.iter().any(|(_, it)| *it == page);
        assert!(is_shown || page.ends_with("links.md"), "{page:?}");
        let faulty = faulty_links(&page, &fs::read_to_string(&page).unwrap());
        assert!(faulty.is_empty(), "{page:?}: {faulty:#?}");
    }
}

#[test]
fn the_index_lists_every_page() {
    let listed = links(include_str!("../../../lockruntime/src/docs/README.md"));
    for (_, page) in rustdoc_pages() {
        let is_listed = listed.iter().any(|link| page.ends_with(link));
        assert!(is_listed || page.ends_with("README.md"), "{page:?}");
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
        "[another heading][once#a-reconciling-job]\n\n[once#a-reconciling-job]: guide/once.md#with-a-lookup",
        "[not in links.md][new]\n\n[new]: guide/once.md",
        "[`examples/ops`] in another folder\n\n[`examples/ops`]: ../../benches",
        "[`AUDIT.md`] in another folder\n\n[`AUDIT.md`]: recovery.md",
        "[`LockError`] in another file\n\n[`LockError`]: ../lib.rs",
    ] {
        assert_eq!(faulty_links(&page, bad).len(), 1, "{bad}");
    }
}
