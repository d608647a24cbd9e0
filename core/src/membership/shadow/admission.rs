//! Whether a shadow would do a voter no harm.

use crate::store::minor;
use alloc::format;
use alloc::string::String;

/// Installers that promote every learner, each with a key that only it writes. The shadow would then be a voter, and
/// its end could cost the quorum.
pub const PROMOTERS: [(&str, &str); 2] =
    [("k3s", "k3s/apiaddresses"), ("RKE2", "rke2/apiaddresses")];

/// The leader's database grows while it sends a snapshot, so only this much of its quota may be in use.
const QUOTA_PERCENT_MAX: i64 = 80;

/// What a voter says of itself.
#[derive(Clone, Debug, Default)]
pub struct VoterFacts {
    pub url: String,
    pub version: String,
    /// The first of its alarms and other errors.
    pub error: Option<String>,
    pub bytes_in_use: i64,
    /// The shadow's own, if the voter does not tell. Zero or less means none.
    pub quota: i64,
}

/// Checks a voter before the shadow joins. `promoter` is the one of [`PROMOTERS`] whose key it has.
///
/// # Errors
///
/// What the operator has to do.
pub fn check_voter(voter: &VoterFacts, promoter: Option<&str>) -> Result<(), String> {
    let VoterFacts { url, version, error, .. } = voter;
    if !matches!(minor(version), Some((3, 5..=7))) {
        return Err(format!("{url} runs etcd {version}: a shadow needs 3.5 to 3.7"));
    }
    if let Some(error) = error {
        return Err(format!("{url} reports {error:?}: resolve that before you add a shadow"));
    }
    if let Some(promoter) = promoter {
        return Err(format!(
            "{url} belongs to {promoter}, which would promote the shadow to a voter: try keel on a restored snapshot"
        ));
    }
    voter.check_room()
}

impl VoterFacts {
    /// Checks that it can send a snapshot without reaching its quota.
    pub(super) fn check_room(&self) -> Result<(), String> {
        if self.quota > 0 && self.bytes_in_use > self.quota / 100 * QUOTA_PERCENT_MAX {
            return Err(format!(
                "{} uses over {QUOTA_PERCENT_MAX}% of its quota of {} bytes, and would grow while it sends a \
                 snapshot: compact, or raise the quota; if it has a larger one, give the shadow its --quota-backend-bytes",
                self.url, self.quota
            ));
        }
        Ok(())
    }
}
