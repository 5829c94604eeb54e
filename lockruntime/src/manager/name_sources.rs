//! Chooses a manager's `app` and `env` from the builder, the URL and the variables.
//!
//! No source may win a conflict, because staging could then get production's name from shared code
//! or a shared URL, or a running service another name than before.

use super::naming::checked;
use super::variable::variable;
use crate::backend::NameHash;
use crate::error::ConfigError;

/// Where a name can come from, as errors call those places.
pub(super) struct NameSources {
    name: &'static str,
    builder: &'static str,
    url: &'static str,
    variable: &'static str,
    /// A library sets its own `app` in a process whose variable belongs to the application.
    builder_beats_variable: bool,
}

pub(super) const APP: NameSources = NameSources {
    name: "app",
    builder: "builder's app",
    url: "lock URL's app",
    variable: "LOCK_APP",
    builder_beats_variable: true,
};
pub(super) const ENVIRONMENT: NameSources = NameSources {
    name: "env",
    builder: "builder's environment",
    url: "lock URL's env",
    variable: "LOCK_ENV",
    builder_beats_variable: false,
};

/// What the builder and the URL say about one name.
pub(super) struct Given {
    pub(super) builder: Option<String>,
    pub(super) url: Option<String>,
    /// From the URL behind `backend_from_url`. It must agree, but doesn't supply the name, because
    /// data may be stored under another one.
    pub(super) backend: Option<NameHash>,
    /// Whether the builder's name applies whatever the other sources say.
    pub(super) builder_overrides: bool,
}

impl NameSources {
    /// Returns the name and its place.
    pub(super) fn choose(&self, given: Given) -> Result<Option<(&str, String)>, ConfigError> {
        let in_variable = match given.builder {
            Some(name) if given.builder_overrides => return Ok(Some((self.builder, name))),
            Some(_) if self.builder_beats_variable => None,
            Some(_) | None => variable(self.variable)?,
        };
        let sources = [
            (self.builder, given.builder),
            (self.url, given.url),
            (self.variable, in_variable),
        ];
        let mut names = sources
            .into_iter()
            .filter_map(|(place, name)| Some((place, name?)));
        let Some((place, used)) = names.next() else {
            return Ok(None);
        };
        // The error shows this name, so it must not be a misplaced password.
        let used = checked((place, used))?;
        if let Some((other, _)) = names.find(|(_, name)| *name != used) {
            return Err(self.refuse_conflict(place, &used, other));
        }
        if given.backend.is_some_and(|it| it != NameHash::of(&used)) {
            let other = format!("{} in the URL of `backend_from_url`", self.name);
            return Err(self.refuse_conflict(place, &used, &other));
        }
        Ok(Some((place, used)))
    }

    fn refuse_conflict(&self, place: &str, used: &str, other: &str) -> ConfigError {
        let describe = |place: &str| {
            if place == self.variable {
                format!("the variable {place}")
            } else {
                format!("the {place}")
            }
        };
        let place = describe(place);
        let other = describe(other);
        let name = self.name;
        ConfigError::new(format!(
            "{place} and {other} differ; make them agree. The first gives {name}={used}. A \
             running service must keep the name that it has, because another one would split its \
             locks and lose its results. No other service or environment may take that name, or \
             they share their results. If another manager gets its name from the variable, move \
             the value into that manager's URL or builder"
        ))
    }
}
