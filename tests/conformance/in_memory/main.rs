//! The conformance suite on the backends that need no server. `../storages` has the others.

mod custom;
mod memory;
mod short_grants;

#[test]
fn the_suite_lists_every_case() {
    let source = concat!(env!("CARGO_MANIFEST_DIR"), "/src");
    let suite = std::fs::read_to_string(format!("{source}/suite.rs")).unwrap();
    let mut count = 0;
    for file in std::fs::read_dir(format!("{source}/cases")).unwrap() {
        let text = std::fs::read_to_string(file.unwrap().path()).unwrap();
        for rest in text.split("\npub async fn ").skip(1) {
            let case = rest.split('(').next().unwrap();
            assert!(
                suite.contains(&format!(" {case}\n")),
                "add {case} to suite.rs"
            );
            count += 1;
        }
    }
    assert!(count > 0);
}
