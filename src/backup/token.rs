//! Tokens for programs that serve a volume to others, and limits for each holder.
//!
//! A token is a header and restrictions. Its tag is the HMAC-SHA-256 of the header, and then of each restriction under the
//! tag before. So a holder can add a restriction without the secret, and nobody can remove one.

use crate::base::clock;
use crate::base::locks::Mutex;
use crate::base::lsn::{Lsn, PageId};
use crate::base::printable::hex;
use crate::base::secret::Secret;
use crate::base::time::{micros_of, time_of};
use crate::config::audit::Audit;
use crate::engine::remote::objects::put_numbers;
use crate::error::ErrorKind;
use crate::health::event::Action;
use bytes::Buf;
use hmac::{Hmac, KeyInit, Mac};
use sha2::Sha256;
use std::collections::HashMap;
use std::ops::Range;
use std::time::{Duration, Instant, SystemTime};
use uuid::Uuid;

const VERSION: u8 = 1;
const LIFETIME_DEFAULT: Duration = Duration::from_secs(15 * 60);
const LIFETIME_MAX: Duration = Duration::from_secs(24 * 3600);
const SUBJECT_MAX: usize = 255;
const RESTRICTIONS_MAX: usize = 32;
/// The maximum number of revoked tokens that have not expired, and of subjects whose usage is tracked.
const REMEMBERED_MAX: usize = 4096;
/// Version, key number, volume, id, and the subject's length.
const HEADER: usize = 1 + 4 + 16 + 16 + 1;
const RESTRICTION: usize = 5 * 8;

/// A set of permissions that a token grants. Combine them with `|`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Rights(u64);

impl Rights {
    /// Reading.
    pub const READ: Rights = Rights(1);
    /// Commits.
    pub const WRITE: Rights = Rights(2);
    /// Taking and deleting snapshots.
    pub const SNAPSHOT: Rights = Rights(4);
    /// Rewinding.
    pub const REWIND: Rights = Rights(8);
    /// Managing slots, keys and tokens.
    pub const ADMIN: Rights = Rights(16);
}

impl std::ops::BitOr for Rights {
    type Output = Rights;
    fn bitor(self, other: Rights) -> Rights {
        Rights(self.0 | other.0)
    }
}

/// Everything that a token allows. The server enforces the state and the pages.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Grant {
    /// The holder, for limits and the audit trail: up to 255 bytes. A restriction cannot change it.
    pub subject: String,
    /// Its rights.
    pub rights: Rights,
    /// The only state that may be read, if there is one.
    pub state: Option<Lsn>,
    /// The pages that may be used.
    pub pages: Range<PageId>,
    /// When the token expires: 15 minutes after [`Grant::new`], and at most 24 hours after it is issued.
    pub expires: SystemTime,
}

impl Grant {
    /// A grant for all pages and states.
    pub fn new(subject: &str, rights: Rights) -> Grant {
        let expires = SystemTime::now() + LIFETIME_DEFAULT;
        Grant { subject: subject.into(), rights, state: None, pages: PageId(0)..PageId(u64::MAX), expires }
    }

    /// The intersection of this grant and an encoded restriction.
    fn narrowed(self, mut restriction: &[u8]) -> Grant {
        let [rights, state, from, to, expires] = [(); 5].map(|()| restriction.get_u64_le());
        let state = (state > 0).then_some(Lsn(state));
        let is_contradiction = self.state.zip(state).is_some_and(|(a, b)| a != b);
        Grant {
            rights: Rights(if is_contradiction { 0 } else { self.rights.0 & rights }),
            state: self.state.or(state),
            pages: self.pages.start.max(PageId(from))..self.pages.end.min(PageId(to)),
            expires: self.expires.min(time_of(expires)),
            ..self
        }
    }
}

/// Why a token was refused. The messages never contain a path.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum TokenError {
    /// The token is malformed or belongs to another server or volume, or its key was retired.
    #[error("the token is not valid here; ask for a new one")]
    Invalid,
    /// The token has expired.
    #[error("the token has expired; ask for a new one")]
    Expired,
    /// It was revoked.
    #[error("the token was revoked")]
    Revoked,
    /// The token does not grant the required permission.
    #[error("the token does not allow this")]
    Denied,
    /// A limit was exceeded.
    #[error("{0}")]
    Limit(&'static str),
}

impl TokenError {
    /// Always [`ErrorKind::Invalid`].
    pub fn kind(&self) -> ErrorKind {
        match self {
            Self::Invalid | Self::Expired | Self::Revoked | Self::Denied | Self::Limit(_) => ErrorKind::Invalid,
        }
    }
}

/// An access token. Convert it to and from text with `to_string` and `parse`. Its `Debug` output is redacted.
#[derive(Clone)]
pub struct Token {
    /// The header with the subject, and the restrictions.
    body: Vec<u8>,
    tag: [u8; 32],
}

fn mac(key: &[u8], parts: &[&[u8]]) -> Hmac<Sha256> {
    let mut mac = Hmac::new_from_slice(key).unwrap_or_else(|_| unreachable!("HMAC takes keys of any length"));
    for part in parts {
        mac.update(part);
    }
    mac
}

impl Token {
    /// The header, and the restrictions.
    fn parts(&self) -> (&[u8], &[u8]) {
        self.body.split_at(HEADER + usize::from(self.body[HEADER - 1]))
    }

    /// The token's ID, which is shared by all tokens narrowed from it.
    pub fn id(&self) -> Uuid {
        Uuid::from_slice(&self.body[21..37]).unwrap_or_default()
    }

    /// A token that allows only what this one and `to` allow. It needs no secret.
    ///
    /// # Errors
    /// [`TokenError::Limit`] after 32 restrictions.
    pub fn narrow(&self, to: &Grant) -> Result<Token, TokenError> {
        if self.parts().1.len() >= RESTRICTIONS_MAX * RESTRICTION {
            return Err(TokenError::Limit("a token can have at most 32 restrictions"));
        }
        let mut body = self.body.clone();
        let state = to.state.map_or(0, |lsn| lsn.0.max(1));
        put_numbers(&mut body, &[to.rights.0, state, to.pages.start.0, to.pages.end.0, micros_of(to.expires)]);
        let tag = mac(&self.tag, &[&body[self.body.len()..]]).finalize().into_bytes().into();
        Ok(Token { body, tag })
    }
}

impl std::fmt::Display for Token {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}{}", hex(&self.body), hex(&self.tag))
    }
}

impl std::fmt::Debug for Token {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Token").field(&self.id()).finish()
    }
}

impl std::str::FromStr for Token {
    type Err = TokenError;

    fn from_str(text: &str) -> Result<Token, TokenError> {
        let digit = |c: &u8| char::from(*c).to_digit(16).map(|digit| digit as u8);
        let token = || {
            let pairs = text.as_bytes().chunks(2).take(HEADER + SUBJECT_MAX + (RESTRICTIONS_MAX + 2) * RESTRICTION);
            let bytes: Vec<u8> =
                pairs.map(|pair| Some(digit(&pair[0])? << 4 | digit(pair.get(1)?)?)).collect::<Option<_>>()?;
            if 2 * bytes.len() != text.len() {
                return None;
            }
            let (body, tag) = bytes.split_last_chunk()?;
            let rest = body.len().checked_sub(HEADER + usize::from(*body.get(HEADER - 1)?))?;
            (body[0] == VERSION && rest > 0 && rest.is_multiple_of(RESTRICTION))
                .then(|| Token { body: body.into(), tag: *tag })
        };
        token().ok_or(TokenError::Invalid)
    }
}

/// The most that one subject may use per second. `None` means unlimited.
#[derive(Clone, Copy, Debug, Default)]
#[allow(missing_docs, reason = "each field is the thing that it limits")]
pub struct Limits {
    pub commits: Option<u64>,
    pub bytes: Option<u64>,
    pub views: Option<u64>,
}

/// A resource that a subject uses.
#[derive(Clone, Copy, Debug)]
#[allow(missing_docs, reason = "each variant counts for the limit of its name")]
pub enum Usage {
    Commit,
    Bytes(u64),
    View,
}

/// Issues and checks the tokens of one volume.
///
/// ```
/// use quorate::Secret;
/// use quorate::backup::{Authority, Grant, Rights, TokenError};
///
/// # fn main() -> Result<(), TokenError> {
/// # let (secret, volume) = (Secret::new(&[7; 32]), Default::default());
/// let authority = Authority::new(volume, 1, &secret);
/// let token = authority.issue(&Grant::new("reports", Rights::READ | Rights::WRITE))?;
/// let reading = token.narrow(&Grant::new("", Rights::READ))?.to_string(); // by the holder
/// assert_eq!(authority.check(&reading, Rights::READ)?.subject, "reports");
/// assert_eq!(authority.check(&reading, Rights::WRITE), Err(TokenError::Denied));
/// # Ok(()) }
/// ```
#[derive(Debug)]
pub struct Authority {
    volume: Uuid,
    /// The keys by their numbers. The first one issues.
    keys: Vec<(u32, Secret)>,
    limits: Limits,
    audit: Option<Audit>,
    /// The ids of revoked tokens, with the times at which they were revoked.
    revoked: Mutex<HashMap<Uuid, SystemTime>>,
    /// For each subject and kind of use, the time until which its share is spent.
    spent: Mutex<HashMap<(String, usize), Instant>>,
}

impl Authority {
    /// Creates an authority. `number` identifies the server's `secret`, so that it can be replaced.
    pub fn new(volume: Uuid, number: u32, secret: &Secret) -> Authority {
        Authority {
            volume,
            keys: Vec::new(),
            limits: Limits::default(),
            audit: None,
            revoked: Mutex::default(),
            spent: Mutex::default(),
        }
        .also(number, secret)
    }

    /// Accepts the tokens of an earlier secret as well. Leaving one out revokes all of its tokens.
    pub fn also(mut self, number: u32, secret: &Secret) -> Authority {
        let key = mac(secret.key(), &[b"quorate token 1", self.volume.as_bytes()]).finalize();
        self.keys.push((number, Secret::copy(key.as_bytes())));
        self
    }

    /// Sets the limits of each subject: see [`Authority::charge`].
    pub fn limits(self, limits: Limits) -> Authority {
        Authority { limits, ..self }
    }

    /// Records each refusal.
    pub fn audit(self, audit: Audit) -> Authority {
        Authority { audit: Some(audit), ..self }
    }

    /// Issues a token.
    ///
    /// # Errors
    /// [`TokenError::Limit`] if the subject or the lifetime is too long.
    pub fn issue(&self, grant: &Grant) -> Result<Token, TokenError> {
        let subject = grant.subject.as_bytes();
        let (number, key) = &self.keys[0];
        let mut id = [0; 16];
        if subject.len() > SUBJECT_MAX || grant.expires > SystemTime::now() + LIFETIME_MAX {
            return Err(TokenError::Limit(
                "a subject can be at most 255 bytes long, and a token can be valid for at most 24 hours",
            ));
        }
        getrandom::fill(&mut id).map_err(|_| TokenError::Limit("the system's random number generator failed"))?;
        let body =
            [&[VERSION], &number.to_le_bytes()[..], self.volume.as_bytes(), &id, &[subject.len() as u8], subject]
                .concat();
        Token { tag: mac(key.key(), &[&body]).finalize().into_bytes().into(), body }.narrow(grant)
    }

    /// Refuses a token from now on, and all tokens narrowed from it. The revocation applies only to this process.
    ///
    /// # Errors
    /// [`TokenError::Limit`] after 4,096 revocations in 24 hours.
    pub fn revoke(&self, id: Uuid) -> Result<(), TokenError> {
        let mut revoked = self.revoked.lock();
        let now = SystemTime::now();
        revoked.retain(|_, at| *at + LIFETIME_MAX > now);
        if revoked.len() >= REMEMBERED_MAX {
            return Err(TokenError::Limit("4,096 tokens are already revoked; retire the secret instead"));
        }
        revoked.insert(id, now);
        Ok(())
    }

    /// Checks a token, and that it has `rights`.
    ///
    /// # Errors
    /// [`TokenError`].
    pub fn check(&self, token: &str, rights: Rights) -> Result<Grant, TokenError> {
        self.check_that(token, |grant| grant.rights.0 & rights.0 == rights.0)
    }

    /// Like `check`, but the token must also allow all pages and states.
    pub(super) fn check_unrestricted(&self, token: &str, rights: Rights) -> Result<Grant, TokenError> {
        let all = Grant::new("", rights);
        self.check_that(token, |grant| {
            grant.rights.0 & rights.0 != 0 && (grant.state, &grant.pages) == (None, &all.pages)
        })
    }

    fn check_that(&self, token: &str, is_enough: impl Fn(&Grant) -> bool) -> Result<Grant, TokenError> {
        let verified =
            token.parse().and_then(|token| Ok((self.verify(&token).ok_or(TokenError::Invalid)?, token.id())));
        let error = match &verified {
            Ok((grant, _)) if grant.expires <= SystemTime::now() => TokenError::Expired,
            Ok((_, id)) if self.revoked.lock().contains_key(id) => TokenError::Revoked,
            Ok((grant, _)) if is_enough(grant) => return Ok(grant.clone()),
            Ok(_) => TokenError::Denied,
            Err(e) => e.clone(),
        };
        if let Some(audit) = &self.audit {
            let subject = verified.as_ref().map_or("", |(grant, _)| &grant.subject);
            let recorded = audit.record(Action::TokenRefused, (0, Lsn::NONE), subject, Some(&error.to_string()));
            recorded.map_err(|_| TokenError::Limit("the token was refused, and the audit trail cannot be written"))?;
        }
        Err(error)
    }

    fn verify(&self, token: &Token) -> Option<Grant> {
        let (header, restrictions) = token.parts();
        let (_, key) = self.keys.iter().find(|(number, _)| number.to_le_bytes() == header[1..5])?;
        let next = |before: Hmac<Sha256>, restriction| mac(&before.finalize().into_bytes(), &[restriction]);
        // The comparison takes the same time wherever the tags differ.
        restrictions.chunks(RESTRICTION).fold(mac(key.key(), &[header]), next).verify_slice(&token.tag).ok()?;
        let all = Grant::new(str::from_utf8(&header[HEADER..]).ok()?, Rights(u64::MAX));
        Some(restrictions.chunks(RESTRICTION).fold(Grant { expires: time_of(u64::MAX >> 8), ..all }, Grant::narrowed))
    }

    /// Records usage, and returns how long the subject must wait first. One second's allowance may be used in a burst.
    pub fn charge(&self, subject: &str, usage: Usage) -> Duration {
        let (kind, limit, amount) = match usage {
            Usage::Commit => (0, self.limits.commits, 1),
            Usage::Bytes(bytes) => (1, self.limits.bytes, bytes),
            Usage::View => (2, self.limits.views, 1),
        };
        let Some(limit) = limit else { return Duration::ZERO };
        let mut spent = self.spent.lock();
        let now = clock::now();
        if spent.len() >= REMEMBERED_MAX {
            spent.retain(|_, until| *until > now);
        }
        // Subjects beyond `REMEMBERED_MAX` share one allowance.
        let own = (subject.to_string(), kind);
        let key = if spent.len() < REMEMBERED_MAX || spent.contains_key(&own) { own } else { (String::new(), kind) };
        let until = spent.entry(key).or_insert(now);
        *until = now.max(*until)
            + Duration::from_secs_f64((amount as f64 / limit.max(1) as f64).min(LIFETIME_MAX.as_secs_f64()));
        until.saturating_duration_since(now + Duration::from_secs(1))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn authority(volume: u128, number: u32, secret: u8) -> Authority {
        Authority::new(Uuid::from_u128(volume), number, &Secret::new(&[secret; 32]))
    }

    #[test]
    fn a_token_is_valid_only_unchanged_and_for_its_own_server_and_volume() {
        let own = authority(1, 1, 7);
        let token = own.issue(&Grant::new("ada", Rights::READ | Rights::WRITE)).unwrap();
        let text = token.narrow(&Grant::new("eve", Rights::READ | Rights::ADMIN)).unwrap().to_string();
        assert_eq!(
            own.check(&text, Rights::READ).map(|grant| (grant.subject, grant.rights)),
            Ok(("ada".into(), Rights::READ))
        );
        for i in 0..text.len() {
            let other = if &text[i..=i] == "0" { "1" } else { "0" };
            for wrong in [format!("{}{other}{}", &text[..i], &text[i + 1..]), text[..i].into()] {
                assert_eq!(own.check(&wrong, Rights::READ), Err(TokenError::Invalid), "digit {i}");
            }
        }
        let without_restriction = [&text[..text.len() - 64 - 2 * RESTRICTION], &text[text.len() - 64..]].concat();
        assert_eq!(own.check(&without_restriction, Rights::READ), Err(TokenError::Invalid));
        for other in [authority(2, 1, 7), authority(1, 1, 8), authority(1, 2, 8)] {
            assert_eq!(other.check(&text, Rights::READ), Err(TokenError::Invalid));
        }
        assert!(authority(1, 2, 8).also(1, &Secret::new(&[7; 32])).check(&text, Rights::READ).is_ok());
        own.revoke(token.id()).unwrap();
        assert_eq!(own.check(&text, Rights::READ), Err(TokenError::Revoked));
    }

    #[test]
    fn restrictions_only_narrow() {
        let own = authority(1, 1, 7);
        let all = Grant::new("ada", Rights::READ);
        let token = own.issue(&Grant { pages: PageId(5)..PageId(20), state: Some(Lsn(64)), ..all.clone() }).unwrap();
        let check = |to: Grant| own.check(&token.narrow(&to).unwrap().to_string(), Rights::READ);
        let later = SystemTime::now() + LIFETIME_MAX * 2;
        let grant = check(Grant { pages: PageId(10)..PageId(90), expires: later, ..all.clone() }).unwrap();
        assert_eq!((grant.pages, grant.state), (PageId(10)..PageId(20), Some(Lsn(64))));
        assert!(grant.expires <= all.expires);
        assert_eq!(check(Grant { state: Some(Lsn(128)), ..all.clone() }), Err(TokenError::Denied));
        assert_eq!(check(Grant { expires: SystemTime::UNIX_EPOCH, ..all.clone() }), Err(TokenError::Expired));
        assert_eq!(own.check_unrestricted(&token.to_string(), Rights::READ), Err(TokenError::Denied));
        assert!(matches!(own.issue(&Grant { expires: later, ..all }), Err(TokenError::Limit(_))));
    }

    #[test]
    fn each_subject_has_a_share_of_its_own() {
        let own = authority(1, 1, 7).limits(Limits { bytes: Some(1), ..Limits::default() });
        assert!(own.charge("ada", Usage::Bytes(1)).is_zero());
        assert!(own.charge("ada", Usage::Bytes(3600)) > Duration::from_secs(3000));
        assert!(own.charge("bob", Usage::Bytes(1)).is_zero() && own.charge("ada", Usage::Commit).is_zero());
    }
}
