//! Watches a writer: its conditions, the time of its commits, and the lag of its backup.

pub(crate) mod backup_watch;
pub(crate) mod commit_mode;
pub(crate) mod commit_timer;
pub(crate) mod conditions;
pub(crate) mod damage_files;
