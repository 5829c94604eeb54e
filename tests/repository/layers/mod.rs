//! Tests of who may import what, so that each module can be read without those that use it.

mod source;

use std::collections::BTreeSet;

use source::Source;

/// The top-level modules. Each imports only from the lines above its own, and from those to its left.
const ROOMS: &str = "
    os
    deceptive redact key token timing options fingerprint stored error health schema
    telemetry
    net
    backend
    acquisition
    watchdog
    guard
    call transaction within
    manager
    single_flight background attribute __private
    report web cli testing guide __fuzzing
";

/// The storages in `backend`.
const STORAGES: [&str; 4] = ["memory", "none", "postgres", "redis"];

#[test]
fn modules_import_only_from_those_before_them() {
    let place = |file: &str| {
        let room = file.split('/').next().unwrap();
        let place = ROOMS.split_whitespace().position(|name| name == room);
        place.unwrap_or_else(|| panic!("add `{room}` to ROOMS, and import it by its module"))
    };
    let imports = Source::read().imports();
    assert!(imports["manager"].contains("watchdog"));
    for (file, imported) in &imports {
        for other in imported {
            assert!(place(other) <= place(file), "{file} imports {other}");
        }
    }
}

#[test]
fn files_do_not_import_each_other_in_a_circle() {
    assert_no_circle(&Source::read(), ["call/run", "call/several"]);
}

#[test]
fn the_macros_files_do_not_import_each_other_in_a_circle() {
    let source = Source::read_folder("../lockmacro/src");
    assert_no_circle(&source, ["decide/commits", "decide/mistake"]);
}

/// One known import shows that the source was understood.
fn assert_no_circle(source: &Source, [importer, imported]: [&str; 2]) {
    let mut imports = source.imports();
    // a module and its parts may know each other
    let is_part = |part: &str, whole: &str| part.starts_with(&format!("{whole}/"));
    for (file, imported) in &mut imports {
        imported.retain(|other| !is_part(file, other) && !is_part(other, file));
    }
    assert!(imports[importer].contains(imported));
    // whatever imports nothing that is left, or isn't imported, can't be part of a circle
    loop {
        let before = imports.clone();
        imports.retain(|file, imported| {
            imported.iter().any(|other| before.contains_key(other))
                && before.values().any(|others| others.contains(file))
        });
        if imports.len() == before.len() {
            break;
        }
    }
    let circle: Vec<_> = imports.keys().collect();
    assert!(circle.is_empty(), "these import each other: {circle:#?}");
}

#[test]
fn one_file_knows_the_storages_and_they_do_not_know_each_other() {
    let storage_of = |file: &str| {
        let name = file.strip_prefix("backend/")?.split('/').next()?;
        STORAGES.into_iter().find(|storage| *storage == name)
    };
    let mut users = BTreeSet::new();
    for (file, imported) in Source::read().imports() {
        let mut storages = imported.iter().filter_map(|other| storage_of(other));
        // `testing` is locks in memory
        if storages.any(|storage| Some(storage) != storage_of(&file))
            && !file.starts_with("testing")
        {
            users.insert(file);
        }
    }
    // the first is only built for the fuzzer
    let expected = ["__fuzzing", "manager/storage"];
    assert_eq!(users, expected.map(str::to_owned).into());
}

#[test]
fn nothing_logs_past_the_silence_of_the_exit() {
    let mut code = Source::read().code;
    code.retain(|_, code| code.contains("tracing::"));
    let files: Vec<_> = code.keys().collect();
    assert_eq!(
        files,
        ["telemetry/silence", "telemetry/span"],
        "use `log_line!`"
    );
}

#[test]
fn the_core_does_not_name_redis() {
    // public items, what users read, and the features of the modules in `os`
    let allowed = [
        "backend",
        "guide",
        "health",
        "manager/durability",
        "manager/storage",
        "manager/storage_settings",
        "os",
        "__fuzzing",
    ];
    for (file, code) in Source::read().code {
        let is_core = !file.starts_with("backend/redis") && !file.starts_with("cli");
        if is_core && !allowed.contains(&&*file) {
            assert!(!code.to_lowercase().contains("redis"), "{file} names Redis");
        }
    }
}
