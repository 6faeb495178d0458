//! The mount of a node. It has a queue, as that of the commands has.

use super::NodeStore;
use crate::context::note;
use crate::dev::torture::wire::NodeAnswer;
use parking_lot::Mutex;
use quorate::StoreError;
use quorate::mount::Mount;
use std::path::PathBuf;

const DONE: NodeAnswer = NodeAnswer::Done { seen: Vec::new(), lsn: 0 };

pub struct NodeMount {
    at: Option<PathBuf>,
    mount: Mutex<Option<Mount>>,
}

impl NodeMount {
    pub fn new(at: Option<PathBuf>) -> NodeMount {
        NodeMount { at, mount: Mutex::default() }
    }

    pub fn mount(&self, store: &NodeStore) -> Result<NodeAnswer, StoreError> {
        let Some(at) = &self.at else { return Ok(NodeAnswer::Refused("the node has no mount point".into())) };
        let store = match store {
            NodeStore::Opened(store) => store.clone(),
            NodeStore::Joined(member, _) => member.writer()?,
        };
        match Mount::new(&store, at, note).and_then(Mount::queue_writes) {
            Ok(mount) => *self.mount.lock() = Some(mount),
            Err(e) => return Ok(NodeAnswer::Refused(e.to_string())),
        }
        Ok(DONE)
    }

    /// It is done only if all writes that the mount has answered are durable.
    pub fn unmount(&self) -> NodeAnswer {
        let mount = self.mount.lock().take();
        match mount.map(Mount::unmount) {
            Some(Ok(())) => DONE,
            Some(Err(e)) => NodeAnswer::Unknown(e.to_string()),
            None => NodeAnswer::Unknown("nothing is mounted".into()),
        }
    }
}
