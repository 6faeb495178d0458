//! Edits the file in which MySQL keeps the settings of `SET PERSIST`. They outrank all options. It does no I/O.

use super::options::{self, ServerOption};
use serde_json::Value;

/// Its name in the server's directory.
pub const FILE: &str = "mysqld-auto.cnf";

/// Removes the unwanted settings from the file or one of its groups, and returns them as options.
pub fn remove(group: &mut Value, is_unwanted: &dyn Fn(&ServerOption) -> bool) -> Vec<ServerOption> {
    let mut removed = Vec::new();
    let Some(entries) = group.as_object_mut() else { return removed };
    entries.retain(|name, entry| {
        let Some(value) = entry.get("Value") else {
            removed.extend(remove(entry, is_unwanted));
            return true;
        };
        let word = format!("--{name}={}", value.as_str().unwrap_or_default());
        let unwanted = options::parse(&[word]).pop().filter(is_unwanted);
        let is_kept = unwanted.is_none();
        removed.extend(unwanted);
        is_kept
    });
    removed
}
