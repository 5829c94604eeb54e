//! From the first lock to production.
//!
//! # Start
//!
//! - [`payments`]: how not to pay twice.
//! - [`idempotency`]: the header `Idempotency-Key`, and the order of layers.
//! - [`choosing`]: how to choose lease, wait, limits, mode and storage.
//! - [`settings`]: all settings with their defaults, URLs, and Cargo features.
//!
//! # Safety
//!
//! - [`guarantees`]: what is guaranteed, and what isn't.
//! - [`failures`]: what happens when something fails, on each storage.
//! - [`once`]: how to keep a repeated request or job from doing its work again.
//! - [`transaction`]: how to write to PostgreSQL exactly once.
//! - [`fencing`]: how your database rejects late writes.
//! - [`cancellation`]: what stops a function, and why it must not block.
//!
//! # Storages
//!
//! - [`memory`]: locks within one process.
//! - [`redis`]: one Redis.
//! - [`sentinel`]: Redis with Sentinel.
//! - [`cluster`]: a Redis Cluster.
//! - [`quorum`]: a majority of independent masters.
//! - [`managed`]: Redis as a managed service.
//! - [`postgres`]: locks in PostgreSQL.
//!
//! # More uses
//!
//! - [`sharing`]: permits, readers and writers.
//! - [`leader`]: how to have one process of a service do a job all the time.
//!
//! # Operation
//!
//! - [`shutdown`]: how to stop a service without leaving locks behind.
//! - [`oncall`]: what to do when something is wrong.
//! - [`operating`]: `lockctl`, the web page, metrics and events.
//! - [`errors`]: errors of the storage, and how long calls try again.
//! - [`rights`]: the rights of a Redis user.
//! - [`wire`]: the keys and commands in Redis.
//!
//! # Deciding
//!
//! - [`faq`]: questions and objections.
//! - [`review`]: for the person who approves the dependency.
//! - [`comparison`]: other libraries beside this one.
//! - [`migrating`]: coming from Redisson, ShedLock, redsync or rslock.
//!
//! To test your own code, see the module `testing` (with the feature of that name).

// A page links to another one by a label. The page's own definitions of these labels lead to files, for those who read it in the
// repository. Rustdoc takes those of `links.md`, because they come first.
macro_rules! pages {
    ($($name:ident: $file:literal $(if $feature:literal)?,)*) => {$(
        // the examples of some pages only compile with a feature
        #[cfg(any(not(doctest), all($(feature = $feature)?)))]
        #[doc = concat!(include_str!("docs/links.md"), "\n", include_str!(concat!("docs/", $file, ".md")))]
        pub mod $name {}
    )*};
}

pages! {
    payments: "guide/payments" if "axum",
    idempotency: "guide/idempotency" if "sqlx-0_9",
    choosing: "guide/choosing",
    settings: "settings",
    guarantees: "guarantees",
    failures: "failures",
    once: "guide/once",
    transaction: "guide/transaction" if "sqlx-0_9",
    fencing: "guide/fencing" if "sqlx-0_9",
    cancellation: "guide/cancellation",
    memory: "storage/memory",
    redis: "storage/redis" if "redis",
    sentinel: "storage/sentinel",
    cluster: "storage/cluster",
    quorum: "storage/quorum",
    managed: "guide/managed",
    postgres: "storage/postgres",
    sharing: "sharing",
    leader: "guide/leader",
    shutdown: "guide/shutdown",
    oncall: "guide/oncall",
    operating: "operating",
    errors: "errors",
    rights: "rights",
    wire: "wire",
    faq: "guide/faq",
    review: "review",
    comparison: "comparison",
    migrating: "guide/migrating",
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::{Path, PathBuf};

    fn pages(folder: &Path) -> Vec<PathBuf> {
        let paths = fs::read_dir(folder)
            .unwrap()
            .map(|entry| entry.unwrap().path());
        let each = paths.flat_map(|path| {
            if path.is_dir() {
                pages(&path)
            } else {
                vec![path]
            }
        });
        each.filter(|path| path.extension().is_some_and(|it| it == "md"))
            .collect()
    }

    fn has_heading(text: &str, anchor: &str) -> bool {
        let headings = text.lines().filter(|line| line.starts_with('#'));
        headings
            .map(|line| line.to_lowercase().replace(['#', '`', ',', '\''], ""))
            .any(|line| line.trim().replace(' ', "-") == anchor)
    }

    #[test]
    fn links_between_pages_work_in_the_repository() {
        let root = Path::new(env!("CARGO_MANIFEST_DIR"));
        let mut all = pages(&root.join("src/docs"));
        all.extend([root.join("../README.md"), root.join("README.pt-BR.md")]);
        let mut checked = 0;
        for page in all {
            let text = fs::read_to_string(&page).unwrap();
            let defined = text
                .lines()
                .filter_map(|line| Some(line.strip_prefix('[')?.split_once("]: ")?.1));
            let inline = text
                .split("](")
                .skip(1)
                .filter_map(|rest| rest.split(')').next());
            for link in defined.chain(inline).filter(|link| link.contains(".md")) {
                let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
                let target = fs::read_to_string(page.with_file_name(file)).unwrap_or_default();
                assert!(!target.is_empty(), "{page:?} links to {link}");
                assert!(
                    anchor.is_empty() || has_heading(&target, anchor),
                    "{page:?} links to {link}"
                );
                checked += 1;
            }
        }
        assert!(checked > 100);
    }
}
