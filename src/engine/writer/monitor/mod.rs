//! Watches a writer: its conditions, and the lag of its backup.

pub(crate) mod backup_watch;
pub(crate) mod commit_mode;
pub(crate) mod conditions;
pub(crate) mod damage_files;
