//! Parts of the engine that `benches/` measures alone: encoding a record, and appending to the log's buffer.

use crate::base::lsn::{Lsn, format};
use crate::engine::format::record::{self, Cpl, RecordFields, RecordKind};
use crate::engine::log::buffer::{LogBuffer, ReserveError};

fn fields() -> RecordFields {
    RecordFields { kind: RecordKind::Image, page: 1, ..RecordFields::filler() }
}

/// The length of a record that ends an MTR.
pub fn encoded_len(payload: usize) -> usize {
    record::encoded_len(payload, true) as usize
}

/// Encodes one record with its checksum.
pub fn encode(out: &mut [u8], payload: &[u8]) {
    record::encode(out, 7, Lsn(4096), 1, &fields(), Some(Cpl::default()), payload);
}

/// The log's buffer without disks. Each sealed group counts as durable at once.
pub struct BenchAppender(LogBuffer);

impl BenchAppender {
    /// An empty log.
    #[allow(clippy::new_without_default, reason = "a bench makes one")]
    pub fn new() -> BenchAppender {
        let log_buffer = LogBuffer::new(7, 1, format::BLOCK_MIN, Lsn(format::BLOCK_MIN));
        log_buffer.set_space(Lsn::MAX);
        BenchAppender(log_buffer)
    }

    /// Reserves, fills and publishes an MTR of one record.
    pub fn append(&self, payload: &[u8]) {
        let lengths = [record::encoded_len(payload.len(), true)];
        let reservation = loop {
            let reserved = self.0.lock().reserve(&lengths);
            match reserved {
                Ok(reservation) => break reservation,
                Err(ReserveError::Ring) => {
                    self.0.close_group();
                    while self.0.next_closed().is_some() {}
                    self.0.set_vdl(self.0.tail());
                }
                Err(refused) => panic!("{refused:?}"),
            }
        };
        self.0.fill(&reservation, 0, &fields(), Some(Cpl::default()), payload);
        self.0.publish(reservation);
    }
}
