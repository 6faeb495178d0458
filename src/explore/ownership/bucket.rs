//! The objects in the bucket, and the calls to it.

use super::{OwnershipRule, Rules};

/// Terms are below this number. Term 0 is nobody's.
pub const TERMS: u8 = 8;
/// A log has at most this many commits. The position behind them is for a mark.
pub const COMMITS: u8 = 6;
/// The contents of the object that closes a term. A piece has the number of its commit's author instead.
pub const MARK: u8 = 15;

/// A number of four bits for each position of the log. 0 stands for nothing.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct Row(u32);

impl Row {
    pub fn at(self, at: u8) -> u8 {
        (self.0 >> (4 * at) & 15) as u8
    }

    pub fn set(&mut self, at: u8, value: u8) {
        self.0 = self.0 & !(15 << (4 * at)) | u32::from(value) << (4 * at);
    }

    /// The position behind the last number.
    pub fn end(self) -> u8 {
        (32 - self.0.leading_zeros()).div_ceil(4) as u8
    }

    pub fn below(self, end: u8) -> Row {
        Row(self.0 & ((1 << (4 * end)) - 1))
    }

    /// The commits of a log.
    pub fn commits(self) -> CommitSet {
        (0..self.end()).fold(0, |all, at| all | commit(at, self.at(at)))
    }
}

/// A set of commits, with a byte for each position and a bit in it for each author.
pub type CommitSet = u64;

/// The set of one commit. It is empty for a mark, and for no piece.
pub fn commit(at: u8, author: u8) -> CommitSet {
    if author == 0 || author == MARK { 0 } else { 1 << (8 * at + author) }
}

/// All commits that can stand below a position.
pub fn all_below(end: u8) -> CommitSet {
    (1 << (8 * end)) - 1
}

#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct ModelLine {
    pub term: u8,
    pub volume: u8,
    /// The oldest piece from which states can be made.
    pub horizon: u8,
    /// The term of each piece before this term's first one.
    pub spans: Row,
    /// The terms of the lines that were cut and stay, one bit each.
    pub branches: u8,
    /// The term of the branch that stands in until the log reaches `goal`, or 0.
    pub stand_in: u8,
    /// In the engine each piece tells whether it has reached this position.
    pub goal: u8,
    /// The commits that adopters have cut on the way to this line. Only the promises read it.
    pub cut: CommitSet,
    /// The same for the commits that retention has given up.
    pub given_up: CommitSet,
}

impl ModelLine {
    pub fn is_unfinished(&self, end: u8) -> bool {
        self.stand_in != 0 && end < self.goal
    }

    /// The term whose piece belongs at a position.
    pub fn term_at(&self, at: u8) -> u8 {
        if at < self.spans.end() { self.spans.at(at) } else { self.term }
    }
}

#[derive(Clone, Copy, Hash)]
pub enum Object {
    Claim { term: u8, token: u8 },
    Line(ModelLine),
    Piece { term: u8, at: u8, contents: u8 },
}

impl std::fmt::Display for Object {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match *self {
            Object::Claim { term, .. } => write!(f, "claim {term}"),
            Object::Line(ModelLine { term, spans, horizon, branches, .. }) => {
                write!(f, "line {term} (from {}, horizon {horizon}", spans.end())?;
                terms(branches).try_for_each(|term| write!(f, ", branch {term}"))?;
                f.write_str(")")
            }
            Object::Piece { term, at, contents: MARK } => write!(f, "the mark {term}/{at}"),
            Object::Piece { term, at, .. } => write!(f, "piece {term}/{at}"),
        }
    }
}

/// The terms in a set of bits, from the oldest on.
pub fn terms(bits: u8) -> impl Iterator<Item = u8> {
    (1..8 - bits.leading_zeros() as u8).filter(move |term| bits >> term & 1 == 1)
}

#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct ModelBucket {
    /// The token of each claim, or 0.
    pub claims: [u8; TERMS as usize],
    pub lines: [Option<ModelLine>; TERMS as usize],
    pub pieces: [Row; TERMS as usize],
}

impl ModelBucket {
    /// False if the name has other bytes. Equal bytes count as the caller's own.
    pub fn create(&mut self, object: Object, rules: Rules) -> bool {
        let replaces = !rules.has(OwnershipRule::CreateOnly);
        match object {
            Object::Claim { term, token } => {
                let there = &mut self.claims[usize::from(term)];
                if *there == 0 || replaces {
                    *there = token;
                }
                *there == token
            }
            Object::Line(line) => {
                let there = &mut self.lines[usize::from(line.term)];
                let kept = *there.insert(there.filter(|_| !replaces).unwrap_or(line));
                line == ModelLine { cut: line.cut, given_up: line.given_up, ..kept }
            }
            Object::Piece { term, at, contents } => {
                if self.piece(term, at) == 0 || replaces {
                    self.pieces[usize::from(term)].set(at, contents);
                }
                self.piece(term, at) == contents
            }
        }
    }

    pub fn piece(&self, term: u8, at: u8) -> u8 {
        self.pieces[usize::from(term)].at(at)
    }

    /// The author of the piece that a line has at a position. None if it is missing.
    pub fn author(&self, line: &ModelLine, at: u8) -> Option<u8> {
        Some(self.piece(line.term_at(at), at)).filter(|found| *found != 0 && *found != MARK)
    }

    pub fn line(&self, term: u8) -> Option<ModelLine> {
        self.lines[usize::from(term)]
    }

    pub fn newest_line(&self) -> Option<ModelLine> {
        self.lines.iter().rev().find_map(|line| *line)
    }

    /// The line that readers take in place of one whose log ends at `end`. None if the stand-in is missing.
    pub fn counting(&self, line: ModelLine, end: u8) -> Option<ModelLine> {
        if !line.is_unfinished(end) {
            return Some(line);
        }
        let branches = line.branches & !(1 << line.stand_in);
        Some(ModelLine { branches, given_up: line.given_up, ..self.line(line.stand_in)? })
    }

    pub fn highest_claim(&self) -> u8 {
        self.claims.iter().rposition(|token| *token != 0).unwrap_or(0) as u8
    }

    /// The fence check: whether nobody has claimed the term after this one.
    pub fn is_newest(&self, term: u8) -> bool {
        self.claims.get(usize::from(term) + 1).is_none_or(|token| *token == 0)
    }

    /// The end of a line's log by a list of its term. None if a mark shows that a piece is missing.
    pub fn end(&self, line: &ModelLine) -> Option<u8> {
        let (own, from) = (self.pieces[usize::from(line.term)], line.spans.end());
        let end = (from..own.end()).rfind(|at| self.author(line, *at).is_some()).map_or(from, |head| head + 1);
        (end + 1 >= own.end()).then_some(end)
    }

    /// The commits that can be read through a line.
    pub fn commits(&self, line: &ModelLine) -> CommitSet {
        (0..self.end(line).unwrap_or(0)).fold(0, |all, at| all | commit(at, self.piece(line.term_at(at), at)))
    }
}
