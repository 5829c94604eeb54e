//! The rights from the documentation.

/// The ACL rule of `docs/backends/redis.md` after the user's name and password, for locks of this application, word by word.
/// It leaves out `+info` and `+wait`, which a plain lock on one Redis can do without.
///
/// # Panics
/// If the page has no such line.
#[must_use]
pub fn documented_rights(app: &str, environment: &str) -> Vec<String> {
    let page = include_str!("../../../lockruntime/src/docs/backends/redis.md");
    let line = page
        .lines()
        .find_map(|line| line.strip_prefix("ACL SETUSER locks on >password "))
        .expect("the page has the line for the user `locks`");
    line.replace("shop:prod", &format!("{app}:{environment}"))
        .split(' ')
        .filter(|right| !matches!(*right, "+info" | "+wait"))
        .map(str::to_owned)
        .collect()
}
