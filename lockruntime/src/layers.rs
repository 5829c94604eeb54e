//! The top-level modules don't import each other in a circle, so each can be read without those that use it.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

/// The top-level modules that the files at `path` import. Comments and tests don't count.
fn imports(path: &Path, found: &mut BTreeSet<String>) {
    if path.ends_with("simulation") {
        return;
    }
    if path.is_dir() {
        for entry in fs::read_dir(path).unwrap() {
            imports(&entry.unwrap().path(), found);
        }
        return;
    }
    let file = path.file_name().unwrap().to_str().unwrap();
    if !file.ends_with(".rs") || file == "tests.rs" {
        return;
    }
    let text = fs::read_to_string(path).unwrap();
    let code = text.split("#[cfg(test)]\nmod tests {").next().unwrap();
    for line in code.lines() {
        let code = line.split("//").next().unwrap();
        for import in code.split("crate::").skip(1) {
            let name: String = (import.chars())
                .take_while(|c| c.is_alphanumeric() || *c == '_')
                .collect();
            found.insert(name);
        }
    }
}

#[test]
fn no_module_imports_one_that_imports_it() {
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
    let mut modules = BTreeMap::new();
    for entry in fs::read_dir(source).unwrap() {
        let path = entry.unwrap().path();
        let name = path.file_stem().unwrap().to_str().unwrap().to_owned();
        if !["lib", "layers", "bin", "docs"].contains(&&*name) {
            let mut found = BTreeSet::new();
            imports(&path, &mut found);
            found.remove(&name);
            // modules only export their old names from there
            found.remove("deprecated");
            modules.insert(name, found);
        }
    }
    let names: BTreeSet<_> = modules.keys().cloned().collect();
    for (module, found) in &modules {
        let unknown: Vec<_> = found.difference(&names).collect();
        assert!(
            unknown.is_empty(),
            "{module} imports {unknown:?} from the crate's root; name their modules"
        );
    }
    assert!(names.len() > 20 && modules["manager"].contains("watchdog"));
    // whatever imports nothing that is left can't be part of a circle
    while let Some(free) = (modules.iter())
        .find(|(_, found)| found.iter().all(|import| !modules.contains_key(import)))
        .map(|(name, _)| name.clone())
    {
        modules.remove(&free);
    }
    assert!(
        modules.is_empty(),
        "these import each other in a circle: {modules:#?}"
    );
}
