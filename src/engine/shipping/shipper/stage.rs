//! The stages of a shipper, from reading its bucket to owning a term. This file does no I/O.

use crate::engine::remote::log_object::Position;
use crate::engine::remote::objects::{Lineage, LogObjectName};
use crate::engine::remote::ownership::BucketOwner;
use crate::engine::shipping::cutter::CutLogObject;
use std::time::Instant;

pub enum ShipperStage {
    /// The shipper has yet to read the bucket.
    Detached,
    /// The shipper knows where the bucket's log ends, but needs a term for its next upload.
    Attached(Position),
    Shipping(Box<Term>),
    /// Another process owns the backup, so the shipper ends.
    Replaced {
        was_synchronous: bool,
    },
}

/// A term that the shipper owns.
pub struct Term {
    pub owner: BucketOwner,
    confirmed: Position,
    /// The end of the uploaded log objects that are not yet known to be part of the bucket's log, and the time when the
    /// first of them was stored.
    pub unconfirmed: Option<(Position, Instant)>,
    /// A log object whose upload has not succeeded. It may have been stored anyway, so no other object may take its
    /// name.
    pub pending: Option<CutLogObject>,
    /// Fresh reads and empty commits wait for proof that this volume is still the primary. This number identifies which
    /// of them were waiting when the shipper first tried to upload the newest log object (see `begin_check`).
    pub check: u64,
    /// `sent_object` is the newest uploaded log object. `checked_object` is the log object that the shipper reads next,
    /// to check that nobody has replaced the bucket with an older copy.
    pub sent_object: Option<LogObjectName>,
    pub checked_object: Option<LogObjectName>,
    pub objects: u64,
}

impl ShipperStage {
    pub fn shipping(owner: BucketOwner, confirmed: Position) -> ShipperStage {
        assert_eq!(confirmed.end, owner.lineage.first().from, "I73: a term would not begin at the end of its lineage");
        ShipperStage::Shipping(Box::new(Term {
            owner,
            confirmed,
            unconfirmed: None,
            pending: None,
            check: 0,
            sent_object: None,
            checked_object: None,
            objects: 0,
        }))
    }

    pub fn term(&self) -> Option<&Term> {
        if let ShipperStage::Shipping(term) = self { Some(term) } else { None }
    }

    pub fn lineage(&self) -> Option<&Lineage> {
        self.term().map(|term| &term.owner.lineage)
    }

    pub fn has_synchronous_lineage(&self) -> bool {
        matches!(self, ShipperStage::Replaced { was_synchronous: true })
            || self.lineage().is_some_and(|lineage| lineage.lease.is_some())
    }

    /// The position up to which the bucket is known to have this volume's log.
    pub fn position(&self) -> Option<Position> {
        if let ShipperStage::Attached(position) = self {
            Some(*position)
        } else {
            self.term().map(|term| term.confirmed)
        }
    }

    /// The end of all uploaded log objects, including those that are not yet known to be part of the bucket's log.
    pub fn sent(&self) -> Option<Position> {
        self.term().and_then(|term| term.unconfirmed).map(|(position, _)| position).or(self.position())
    }

    /// Gives up the term. Uploaded log objects that did not count as shipped yet are either found by the next term, or
    /// their log is shipped again.
    pub fn drop_term(&mut self) {
        if let ShipperStage::Shipping(term) = self {
            *self = ShipperStage::Attached(term.confirmed);
        }
    }

    /// After a failed attempt to take a term, moves the shipper's position in the bucket back to `confirmed`. The
    /// shipper may have found log objects beyond that position, but they do not count as shipped. Only the new term's
    /// lineage would have made them part of the bucket's log.
    pub fn fall_back(&mut self, confirmed: Option<Position>) {
        if matches!(self, ShipperStage::Attached(found) if confirmed.is_none_or(|confirmed| confirmed.end < found.end))
        {
            *self = confirmed.map_or(ShipperStage::Detached, ShipperStage::Attached);
        }
    }

    pub fn give_up(&mut self) {
        *self = ShipperStage::Replaced { was_synchronous: self.has_synchronous_lineage() };
    }
}

impl Term {
    /// Records the upload of a log object that ends at `position`.
    pub fn arrived(&mut self, now: Instant, name: LogObjectName, position: Position) {
        let (before, since) = self.unconfirmed.unwrap_or((self.confirmed, now));
        let next = LogObjectName { term: self.owner.lineage.term, from: before.end };
        assert_eq!(name, next, "F2: commits would be acknowledged behind a hole in the bucket's log");
        self.pending = None;
        self.unconfirmed = Some((position, since));
        self.sent_object = Some(name);
        self.objects += 1;
    }

    pub fn confirm(&mut self, has_checked_fence: bool) {
        let is_fenced = has_checked_fence || self.owner.lineage.has_final_uploads();
        assert!(is_fenced, "I74, F13: a log object would be confirmed that a successor need not take over");
        if let Some((position, _)) = self.unconfirmed.take() {
            self.confirmed = position;
        }
    }
}
