//! The table of what you can do, which the README and rustdoc show, and the crate's README in part.

/// Returns the code in each row of the table whose last column is "Write", or "Escreva".
pub(crate) fn find_code(page: &str) -> Vec<&str> {
    page.lines()
        .skip_while(|line| !line.ends_with("| Write |") && !line.ends_with("| Escreva |"))
        .skip(2)
        .take_while(|line| line.ends_with('|'))
        .map(|row| row.rsplit('`').nth(1).expect("each row has code"))
        .collect()
}

#[test]
fn every_copy_of_the_table_has_the_code_that_is_compiled() {
    let compiled = find_code(include_str!("../../README.md"));
    for page in [
        include_str!("../../lockruntime/src/lib.rs"),
        include_str!("../../lockruntime/README.pt-BR.md"),
    ] {
        assert_eq!(find_code(page), compiled);
    }

    let excerpt = find_code(include_str!("../../lockruntime/README.md"));
    assert!(!excerpt.is_empty());
    for code in &excerpt {
        assert!(compiled.contains(code), "the README lacks {code}");
    }
}
