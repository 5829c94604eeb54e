//! Remembers when Redis was last declared. A server that has lost its data looks like a new one, so
//! only that memory tells the two apart.

use std::time::SystemTime;

use serde_json::{Value, json};

use super::seen::format_date;

#[derive(Debug, Default)]
pub(super) struct DeclarationWatch {
    declared_at: Option<SystemTime>,
    /// When the declaration was first missed, and the note for an undeclared server.
    undeclared: Option<(SystemTime, String)>,
}

impl DeclarationWatch {
    /// `note` is `None` if the server is declared.
    pub(super) fn record(&mut self, note: Option<String>, now: SystemTime) {
        let since = self.undeclared.take().map_or(now, |(since, _)| since);
        match note {
            Some(note) => self.undeclared = Some((since, note)),
            None => self.declared_at = Some(now),
        }
    }

    pub(super) fn to_json(&self) -> Value {
        json!({
            "declaredAt": self.declared_at.map(format_date),
            "missingSince": self.undeclared.as_ref().map(|(since, _)| format_date(*since)),
            "note": self.undeclared.as_ref().map(|(_, note)| note),
        })
    }
}
