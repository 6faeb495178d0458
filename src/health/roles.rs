//! Why a site's role has changed, and why a primary has no lease. The advice follows from these values.

use crate::health::condition::{Condition, ConditionKind};
use std::fmt;

/// A change of a site's role, by its cause. See [`Event::RoleChanged`](crate::Event::RoleChanged).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum RoleChange {
    /// The standby has taken over from a primary whose lease had expired.
    LeaseExpired,
    /// The standby has accepted the primary's offer of the role.
    OfferAccepted,
    /// The site has offered its role, and has taken it back because no other site accepted.
    OfferExpired,
    /// Another process has promoted the standby, or the site has finished an interrupted promotion.
    Promoted,
    /// The former primary has become a standby.
    Rejoined,
}

impl fmt::Display for RoleChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::LeaseExpired => "this site is now the primary, because the last one's lease has expired",
            Self::OfferAccepted => "this site is now the primary, because the last one has offered the role",
            Self::OfferExpired => "this site is the primary again, because no other one has accepted the role",
            Self::Promoted => "this site is now the primary, because it was promoted",
            Self::Rejoined => "this site is now a standby, because it has switched over or was replaced",
        })
    }
}

/// Why the writer of a synchronous volume has no lease.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[cfg_attr(not(feature = "backup"), allow(dead_code, reason = "only a shipper renews a lease"))]
pub(crate) enum LeaseLoss {
    /// A renewal has failed, or has not been answered in time.
    Bucket,
    /// The process did not run when a renewal was due.
    Paused,
    /// The writer does not renew its lease while commits do not reach four copies.
    Copies,
    /// Another site has claimed the role.
    Claimed,
    /// The primary has offered its role, because it has this condition.
    Failing(ConditionKind),
    /// The primary has offered its role, because its renewals succeed too late.
    SlowLink,
    /// The primary has offered its role, because it is being closed.
    Closing,
}

impl LeaseLoss {
    /// Whether the role is on its way to another site. Commits then wait even if the bucket works.
    pub fn is_handover(self) -> bool {
        !matches!(self, Self::Bucket | Self::Paused | Self::Copies)
    }

    /// `None` for a loss that is not a fault.
    pub fn condition(self) -> Option<Condition> {
        let action = match self {
            Self::Bucket => return Some(Condition::new(ConditionKind::BucketAway, self)),
            Self::Closing => return None,
            Self::Paused => "check the machine's load; the writer renews its lease unless another site has taken over",
            Self::Copies => ConditionKind::CommitsStalled.action(),
            Self::Claimed => "write to the site that is taking over",
            Self::Failing(kind) => kind.action(),
            Self::SlowLink => "check this site's network, or choose a longer lease",
        };
        Some(Condition { action: action.into(), ..Condition::new(ConditionKind::CommitsStalled, self) })
    }
}

impl fmt::Display for LeaseLoss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const EXPIRED: &str = "the lease has expired, because";
        const OFFERED: &str = "this site has offered the primary's role to another one, because";
        match self {
            Self::Bucket => write!(f, "{EXPIRED} the bucket has not accepted a renewal in time"),
            Self::Paused => write!(f, "{EXPIRED} the process was paused"),
            Self::Copies => write!(f, "{EXPIRED} commits do not reach four copies"),
            Self::Claimed => write!(f, "{EXPIRED} another site has claimed the primary's role"),
            Self::Failing(kind) => write!(f, "{OFFERED} {}", kind.meaning()),
            Self::SlowLink => write!(f, "{OFFERED} its requests to the bucket take too long for the lease"),
            Self::Closing => write!(f, "{OFFERED} it is stopping"),
        }
    }
}
