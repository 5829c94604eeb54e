//! Refuses a command that lacks `app` or `env`, because under a guessed name every lock looks free
//! and every payment looks settled. Also refuses to declare or retire a place that has two names.

use super::args::StorageArguments;
use super::{MIN_WAIT, Stop, USAGE_ERROR, manager};
use crate::manager::read_url;
use crate::net::lock_url;

/// Stands in for a missing name, so that a manager can search for the real ones.
const UNNAMED: &str = "unnamed";

/// Leaves a missing or invalid URL to the manager's builder, which explains it.
pub(super) async fn require(storage: &StorageArguments) -> Result<(), Stop> {
    let Some(Ok(url)) = storage.url.as_deref().map(read_url) else {
        return Ok(());
    };
    let has_app = is_given(storage.app.as_deref(), url.app.as_deref(), "LOCK_APP");
    let has_env = is_given(
        storage.env.as_deref(),
        url.environment.as_deref(),
        "LOCK_ENV",
    );
    // No other process shares the locks of `memory://`.
    if (has_app && has_env) || url.scheme == "memory" {
        return Ok(());
    }
    let mut completed = storage.clone();
    let mut missing = Vec::new();
    if !has_app {
        completed.app = Some(UNNAMED.to_owned());
        missing.push("`app`");
    }
    if !has_env {
        completed.env = Some(UNNAMED.to_owned());
        missing.push("`env`");
    }
    // This manager only searches for names.
    let locks = manager(&completed)?;
    let mut message = format!(
        "missing {}. Give your service's names, as ?app=APP&env=ENV in the URL, with --app \
         and --env, or in LOCK_APP and LOCK_ENV",
        missing.join(" and ")
    );
    if locks.has_storage() {
        let systems = locks.find_systems(MIN_WAIT).await.into_iter();
        let found: Vec<_> = systems
            .map(|(app, env)| format!("app={app}&env={env}"))
            .collect();
        let found = if found.is_empty() {
            "No names were found on the backend, which may be idle or unreachable".to_owned()
        } else {
            format!("Names found on the backend: {}", found.join(", "))
        };
        message = format!("{message}. {found}");
    }
    Err(Stop::Failed(message, USAGE_ERROR))
}

/// Refuses an option that contradicts the URL. Other commands let the option win, but `init` and
/// `retire` print no plan first, and would start or stop the payments of another deployment.
pub(super) fn require_agreement(storage: &StorageArguments) -> Result<(), Stop> {
    let Some(Ok(url)) = storage.url.as_deref().map(read_url) else {
        return Ok(());
    };
    for (name, option, in_url) in [
        ("app", &storage.app, &url.app),
        ("env", &storage.env, &url.environment),
    ] {
        if let (Some(option), Some(in_url)) = (option, in_url)
            && !option.is_empty()
            && !in_url.is_empty()
            && option != in_url
        {
            // Neither is quoted, because a mistyped URL can have a password in place of a name.
            let message = format!(
                "nothing was changed: --{name} differs from the {name} in the URL. Leave the option \
                 out, and give a URL with the names that you mean"
            );
            return Err(Stop::Failed(message, USAGE_ERROR));
        }
    }
    Ok(())
}

/// Whether any of the three places has the name. An empty one comes from a variable that isn't set.
fn is_given(option: Option<&str>, in_url: Option<&str>, variable: &str) -> bool {
    let is_in_variable = match std::env::var(variable) {
        Ok(text) => {
            !text.is_empty() && (text.trim().is_empty() || !lock_url::unquoted(&text).is_empty())
        }
        Err(error) => error != std::env::VarError::NotPresent,
    };
    is_in_variable
        || [option, in_url]
            .into_iter()
            .flatten()
            .any(|name| !name.is_empty())
}
