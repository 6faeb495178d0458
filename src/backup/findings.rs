//! Records the result of a restore test or a backup verification in the volume, so that a failure stays a condition.

use crate::config::options::Options;
use crate::config::placement::Placement;
use crate::engine::shipping::error::BackupError;
use crate::engine::slot::placement::Azs;
use crate::engine::slot::side::stored_conditions;
use crate::health::condition::ConditionKind;
use crate::health::stored_cause::StoredCause;

/// Records the result of [`Archive::drill`](super::Archive::drill) in the volume that the backup belongs to. A `failure`
/// raises the condition `drill_failed` until a later restore test passes. A running backup records its own tests.
///
/// # Errors
/// Fewer than two of the volume's directories can be written.
pub fn record_drill(at: impl Into<Placement>, options: &Options, failure: Option<&str>) -> Result<(), BackupError> {
    record(
        &at.into(),
        options,
        ConditionKind::DrillFailed,
        failure.map(|why| format!("the drill failed: {why}").into()),
    )
}

/// Like [`record_drill`], for a failure that is [`BackupError::Differs`].
#[cfg(feature = "cli")]
#[doc(hidden)]
pub fn record_difference(at: Placement, options: &Options, failure: Option<&str>) -> Result<(), BackupError> {
    use crate::health::stored_cause::CauseKind;
    let cause = failure.map(|why| StoredCause::new(CauseKind::Differs, format!("the drill failed: {why}")));
    record(&at, options, ConditionKind::DrillFailed, cause)
}

/// Records the result in the same way for [`Archive::verify`](super::Archive::verify) and the condition `verify_failed`.
///
/// # Errors
/// Fewer than two of the volume's directories can be written.
pub fn record_verify(at: impl Into<Placement>, options: &Options, failure: Option<&str>) -> Result<(), BackupError> {
    let cause = failure.map(|why| format!("the backup verification failed: {why}").into());
    record(&at.into(), options, ConditionKind::VerifyFailed, cause)
}

fn record(
    at: &Placement,
    options: &Options,
    kind: ConditionKind,
    cause: Option<StoredCause>,
) -> Result<(), BackupError> {
    let azs = Azs::open(at, options.allow_volatile, options.allow_remote)?;
    Ok(stored_conditions::set(&azs, kind, cause)?)
}
