//! The gate before every bucket: decides whether a volume may use the backup that it finds there. A shipper, a standby
//! and a check call [`admit`] whenever they read the newest lineage, and not only at their start, because a bucket can be
//! emptied, reused or put back at any time. This file does no I/O.

use crate::base::lsn::Lsn;
use crate::engine::format::superblock::Geometry;
use crate::engine::remote::objects::Lineage;
use crate::error::RemoteError;

/// A volume that wants to use a bucket, and its record of that bucket.
#[derive(Clone, Copy)]
pub struct Applicant {
    pub geometry: Geometry,
    /// The last term that the volume has owned or followed, or 0.
    pub term: u64,
    /// The newest state that it has shipped or fetched.
    pub reached: Lsn,
    pub role: Role,
}

#[derive(Clone, Copy)]
pub enum Role {
    /// The volume only reads the bucket, or brings its own log into an older copy of it, as a promotion does.
    Reader,
    Standby,
    Shipper(ShipperRights),
}

#[derive(Clone, Copy, Default)]
pub struct ShipperRights {
    pub adopt: bool,
    pub anew: bool,
    /// The owner of the backup was asked, and has shown no sign of life.
    pub is_owner_silent: bool,
}

/// The backup in the bucket, in relation to the volume.
#[derive(Clone)]
pub struct FoundBackup {
    /// The layout and the identity of the backup's owner.
    pub owner: Geometry,
    /// The term of the newest lineage.
    pub term: u64,
    /// Set if a promoted standby has replaced the volume. The value is the newest state that the two share.
    pub replaced_at: Option<Lsn>,
    /// Where the owner lives, if the volume is a copy of its files.
    pub original: Option<String>,
    /// The volume is the owner, or a copy that looks the same.
    pub may_be_twin: bool,
    pub overlap: Overlap,
}

/// How the volume's log compares with the bucket's, which ends at `shipped`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Overlap {
    /// The logs have not been compared yet.
    Unknown,
    /// The volume has all of the bucket's log.
    Whole {
        shipped: Lsn,
    },
    Behind {
        shipped: Lsn,
        own: Lsn,
    },
    Diverged {
        shipped: Lsn,
    },
}

impl Applicant {
    pub fn reader(geometry: Geometry) -> Applicant {
        Applicant { geometry, term: 0, reached: Lsn::NONE, role: Role::Reader }
    }
}

impl FoundBackup {
    pub fn of(lineage: &Lineage) -> FoundBackup {
        let Lineage { geometry: owner, term, .. } = *lineage;
        FoundBackup { owner, term, replaced_at: None, original: None, may_be_twin: false, overlap: Overlap::Unknown }
    }
}

/// Whether a standby was promoted after `term`, the last term that `volume` has owned.
pub fn is_replaced(lineage: &Lineage, volume: uuid::Uuid, term: u64) -> bool {
    lineage.geometry.volume != volume && (1..lineage.promoted).contains(&term)
}

/// Fails unless the volume may use the bucket in its role. `found` is `None` if the bucket has no backup.
pub fn admit(bucket: String, own: &Applicant, found: Option<&FoundBackup>) -> Result<(), RemoteError> {
    let Some(found) = found else {
        return match own.role {
            Role::Shipper(rights) if own.term == 0 || rights.anew => Ok(()),
            Role::Shipper(_) => Err(RemoteError::Vanished { bucket, shipped: own.reached }),
            Role::Reader | Role::Standby => Err(RemoteError::NoBackup { bucket }),
        };
    };
    if found.owner.log != own.geometry.log {
        return Err(RemoteError::OtherVolume { bucket, volume: found.owner.volume });
    }
    let rights = match own.role {
        Role::Standby if found.term < own.term => {
            return Err(RemoteError::OlderCopy { bucket, term: found.term, followed: own.term });
        }
        Role::Reader | Role::Standby => return Ok(()),
        // A shipper repairs an older copy, in a term above all that it has owned.
        Role::Shipper(rights) => rights,
    };
    let is_owner = found.owner.volume == own.geometry.volume;
    let name = bucket.clone();
    let refusal = match (found.replaced_at, &found.original, found.overlap) {
        (Some(shipped), ..) => RemoteError::Fenced { bucket, shipped },
        (_, Some(original), _) => RemoteError::Copied { bucket, original: original.clone() },
        (.., Overlap::Unknown) => return Ok(()),
        (.., Overlap::Whole { .. }) if found.may_be_twin && !rights.is_owner_silent => {
            return Err(RemoteError::InUse { bucket });
        }
        // A restore of the newest state continues the backup of an original that is gone.
        (.., Overlap::Whole { .. }) if is_owner || rights.is_owner_silent => return Ok(()),
        (.., Overlap::Behind { shipped, own }) if is_owner => RemoteError::Behind { bucket, shipped, own },
        (.., Overlap::Whole { shipped } | Overlap::Behind { shipped, .. } | Overlap::Diverged { shipped }) => {
            RemoteError::Diverged { bucket, shipped }
        }
    };
    match rights {
        ShipperRights { adopt: false, .. } => Err(refusal),
        ShipperRights { is_owner_silent: false, .. } => Err(RemoteError::InUse { bucket: name }),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use uuid::Uuid;

    #[test]
    fn each_applicant_gets_its_reason() {
        let id = Uuid::from_u128;
        let geometry =
            Geometry { volume: id(1), log: id(1), page_size: 4096, block_size: 4096, pg_size: 1 << 30, is_fork: false };
        let shipped = Lsn(9);
        let overlap = Overlap::Whole { shipped };
        let own =
            FoundBackup { owner: geometry, term: 5, replaced_at: None, original: None, may_be_twin: false, overlap };
        let other = FoundBackup { owner: Geometry { volume: id(2), ..geometry }, ..own.clone() };
        let unrelated = FoundBackup { owner: Geometry { log: id(2), ..other.owner }, ..own.clone() };
        let older = FoundBackup { term: 4, ..own.clone() };
        let newer = FoundBackup { overlap: Overlap::Behind { shipped, own: Lsn(8) }, ..own.clone() };
        let diverged = FoundBackup { overlap: Overlap::Diverged { shipped }, ..own.clone() };
        let copied = FoundBackup { original: Some("there".into()), ..own.clone() };
        let twin = FoundBackup { may_be_twin: true, ..own.clone() };
        let stale_twin = FoundBackup { may_be_twin: true, ..newer.clone() };
        let promoted = FoundBackup { replaced_at: Some(shipped), ..other.clone() };
        let ships = |adopt, anew, is_owner_silent| Role::Shipper(ShipperRights { adopt, anew, is_owner_silent });
        let roles = [
            Role::Standby,
            ships(false, false, false),
            ships(false, true, false),
            ships(false, false, true),
            ships(true, true, false),
            ships(true, false, true),
        ];
        for (found, reasons) in [
            (None, "NoBackup Vanished ok Vanished ok Vanished"),
            (Some(own), "ok ok ok ok ok ok"),
            (Some(unrelated), "OtherVolume OtherVolume OtherVolume OtherVolume OtherVolume OtherVolume"),
            (Some(older), "OlderCopy ok ok ok ok ok"),
            (Some(other), "ok Diverged Diverged ok InUse ok"),
            (Some(newer), "ok Behind Behind Behind InUse ok"),
            (Some(diverged), "ok Diverged Diverged Diverged InUse ok"),
            (Some(copied), "ok Copied Copied Copied InUse ok"),
            (Some(twin), "ok InUse InUse ok InUse ok"),
            (Some(stale_twin), "ok Behind Behind Behind InUse ok"),
            (Some(promoted), "ok Fenced Fenced Fenced InUse ok"),
        ] {
            let reason = |role| {
                let answer =
                    admit(String::new(), &Applicant { geometry, term: 5, reached: shipped, role }, found.as_ref());
                answer.map_or_else(|e| format!("{e:?}").split(' ').take(1).collect(), |()| "ok".to_string())
            };
            assert_eq!(roles.map(reason).join(" "), reasons);
        }
    }
}
