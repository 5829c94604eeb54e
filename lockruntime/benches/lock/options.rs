//! The command line. `cargo bench` passes the same one to `counts`, `lock` and `replies`.

/// Cargo adds `--bench`, and `lock` passes `--json` to `counts`.
const FLAGS: [&str; 6] = [
    "--gate",
    "--short",
    "--quick",
    "--no-peers",
    "--json",
    "--bench",
];

/// Returns the words that select sections. Exits if a flag is unknown, because a run with a
/// misspelled `--gate` would always pass.
pub(crate) fn read_names(arguments: &[String]) -> Vec<&str> {
    let words = arguments.iter().map(String::as_str);
    let names: Vec<_> = words.filter(|word| !FLAGS.contains(word)).collect();
    if let Some(flag) = names.iter().find(|name| name.starts_with('-')) {
        eprintln!("there is no flag {flag}; see lockruntime/benches/README.md");
        std::process::exit(1);
    }
    names
}
