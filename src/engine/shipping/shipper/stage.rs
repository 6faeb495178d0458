//! How far a shipper has come with its bucket. This file is pure.

use crate::engine::remote::objects::{Line, PieceName};
use crate::engine::remote::owner::Owner;
use crate::engine::remote::piece::Position;
use crate::engine::shipping::cutter::CutPiece;
use std::time::Instant;

pub enum ShipperStage {
    /// The bucket has to be read.
    Detached,
    /// The bucket's log ends here. The next upload needs a term.
    Attached(Position),
    Shipping(Box<Term>),
    /// Another process owns the backup, so the shipper ends.
    Replaced {
        was_synchronous: bool,
    },
}

/// A term that the shipper owns.
pub struct Term {
    pub owner: Owner,
    confirmed: Position,
    /// The end of the pieces that wait for a fence check, and the time when the first of them arrived.
    pub unconfirmed: Option<(Position, Instant)>,
    /// A piece whose upload has not succeeded. It may have arrived, so no other one may take its name.
    pub pending: Option<CutPiece>,
    /// The result of `begin_check` before the first try to upload the newest piece.
    pub check: u64,
    /// The newest piece that has arrived, and the one that the next check for an older copy of the bucket reads.
    pub sent_piece: Option<PieceName>,
    pub checked_piece: Option<PieceName>,
    pub pieces: u64,
}

impl ShipperStage {
    pub fn shipping(owner: Owner, confirmed: Position) -> ShipperStage {
        assert_eq!(confirmed.end, owner.line.first().from, "I73: a term would not begin at the end of its lineage");
        let (unconfirmed, pending, check, sent_piece, checked_piece, pieces) = Default::default();
        ShipperStage::Shipping(Box::new(Term {
            owner,
            confirmed,
            unconfirmed,
            pending,
            check,
            sent_piece,
            checked_piece,
            pieces,
        }))
    }

    pub fn term(&self) -> Option<&Term> {
        if let ShipperStage::Shipping(term) = self { Some(term) } else { None }
    }

    pub fn line(&self) -> Option<&Line> {
        self.term().map(|term| &term.owner.line)
    }

    pub fn has_synchronous_line(&self) -> bool {
        matches!(self, ShipperStage::Replaced { was_synchronous: true })
            || self.line().is_some_and(|line| line.lease.is_some())
    }

    /// The end of the confirmed log.
    pub fn position(&self) -> Option<Position> {
        if let ShipperStage::Attached(position) = self {
            Some(*position)
        } else {
            self.term().map(|term| term.confirmed)
        }
    }

    /// The end of all pieces that have arrived.
    pub fn sent(&self) -> Option<Position> {
        self.term().and_then(|term| term.unconfirmed).map(|(position, _)| position).or(self.position())
    }

    /// The next term finds the pieces that were not confirmed, or ships their log again.
    pub fn drop_term(&mut self) {
        if let ShipperStage::Shipping(term) = self {
            *self = ShipperStage::Attached(term.confirmed);
        }
    }

    /// Forgets the pieces that a failed claim has found beyond `confirmed`, because only its line would confirm them.
    pub fn fall_back(&mut self, confirmed: Option<Position>) {
        if matches!(self, ShipperStage::Attached(found) if confirmed.is_none_or(|confirmed| confirmed.end < found.end))
        {
            *self = confirmed.map_or(ShipperStage::Detached, ShipperStage::Attached);
        }
    }

    pub fn give_up(&mut self) {
        *self = ShipperStage::Replaced { was_synchronous: self.has_synchronous_line() };
    }
}

impl Term {
    /// Notes the upload of a piece that ends at `position`.
    pub fn arrived(&mut self, now: Instant, name: PieceName, position: Position) {
        let (before, since) = self.unconfirmed.unwrap_or((self.confirmed, now));
        let next = PieceName { term: self.owner.line.term, from: before.end };
        assert_eq!(name, next, "F2: commits would be acknowledged behind a hole in the bucket's log");
        self.pending = None;
        self.unconfirmed = Some((position, since));
        self.sent_piece = Some(name);
        self.pieces += 1;
    }

    pub fn confirm(&mut self, has_checked_fence: bool) {
        let is_fenced = has_checked_fence || self.owner.line.must_be_closed;
        assert!(is_fenced, "I74, F13: a log object would be confirmed that a successor need not take over");
        self.confirmed = self.unconfirmed.take().map_or(self.confirmed, |(position, _)| position);
    }
}
