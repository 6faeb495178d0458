//! Knows the redo logs of MariaDB and MySQL by their names. They are rings that are overwritten in small parts from front to
//! back, so their old bytes are not worth a read. A wrong guess costs speed, and changes no byte.

use crate::base::locks::RwLock;
use std::collections::BTreeSet;

/// The file numbers of the redo logs that the kernel knows.
#[derive(Default)]
pub(crate) struct RedoLogs(RwLock<BTreeSet<u64>>);

impl RedoLogs {
    pub fn named(&self, name: &str, number: u64) {
        if name.starts_with("ib_logfile") || name.starts_with("#ib_redo") {
            self.0.write().insert(number);
        }
    }

    pub fn forget(&self, number: u64) {
        self.0.write().remove(&number);
    }

    pub fn has(&self, number: u64) -> bool {
        self.0.read().contains(&number)
    }
}
