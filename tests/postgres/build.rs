//! Takes code from the pages: the programs `readme_service` and `within_service`, and the examples with `within` and `transaction`.

use std::{env, fs, io};

fn main() -> io::Result<()> {
    let folder = env::var("OUT_DIR").map_err(io::Error::other)?;
    let readme = blocks("../../README.md")?;
    let [handler, main, exactly_once] = readme.as_slice() else {
        return Err(io::Error::other("the README must have three Rust blocks"));
    };
    fs::write(format!("{folder}/readme.rs"), format!("{handler}{main}"))?;
    fs::write(format!("{folder}/readme_within.rs"), exactly_once)?;
    let guide = blocks("../../lockruntime/src/docs/guide/transaction.md")?;
    for (name, block) in ["sqlx", "deadpool", "diesel"].iter().zip(guide) {
        fs::write(format!("{folder}/guide_{name}.rs"), block)?;
    }
    let guide = blocks("../../lockruntime/src/docs/guide/within.md")?;
    let [function, routes, alone, test, new_lines, ..] = guide.as_slice() else {
        return Err(io::Error::other("within.md must have five Rust blocks"));
    };
    let payments = format!("{function}\n{routes}");
    fs::write(format!("{folder}/payments.rs"), &payments)?;
    fs::write(format!("{folder}/within_alone.rs"), alone)?;
    // the attribute and the signature come before the two lines that the page replaces
    let mut lines = Vec::from_iter(main.split_inclusive('\n'));
    lines.splice(2..4, [new_lines.as_str()]);
    let main = lines.concat();
    let after_readme = format!("mod payments;\n{handler}{main}");
    fs::write(format!("{folder}/within_after_readme.rs"), after_readme)?;
    let tested = payments + sqlx_test(std::slice::from_ref(test))?;
    fs::write(format!("{folder}/guide_within.rs"), tested)?;
    let testing = blocks("../../lockruntime/src/docs/testing.md")?;
    fs::write(format!("{folder}/testing.rs"), sqlx_test(&testing)?)
}

/// The function below `#[sqlx::test]`. The macros of sqlx take long to build, so our tests make its database themselves.
fn sqlx_test(blocks: &[String]) -> io::Result<&str> {
    let test = (blocks.iter()).find_map(|it| it.strip_prefix("#[sqlx::test]"));
    test.ok_or_else(|| io::Error::other("a page has lost its #[sqlx::test]"))
}

/// The Rust code of a page.
fn blocks(path: &str) -> io::Result<Vec<String>> {
    println!("cargo::rerun-if-changed={path}");
    let page = fs::read_to_string(path)?.replace('\r', "");
    let code = |block: &str| Some(block.split_once('\n')?.1.split("```").next()?.to_owned());
    Ok(page.split("```rust").skip(1).filter_map(code).collect())
}
