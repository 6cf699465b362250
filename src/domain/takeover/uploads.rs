//! Decides whether a log with tiered storage (KIP-405) can be truncated, from the offsets that a
//! replica reports.
//!
//! A broker truncates only its local segments. If they start after the truncation point, it empties
//! the log, and the uploaded segments become unreachable. If the segment with that point is
//! uploaded, its remote copy keeps the removed records, and consumers can read them later.

use thiserror::Error;

pub use crate::topics::tiering::Tiering;

/// The offsets that one replica reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Uploads {
    pub log_start: i64,
    /// The first offset of its local segments.
    pub local_start: i64,
    /// The last uploaded offset; -1 if there is none, or if the broker has not checked since it
    /// started.
    pub last_uploaded: i64,
}

/// Why a log with tiered storage cannot be truncated.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum TruncationBlocker {
    #[error("the brokers have uploaded it up to offset {0}, and cannot remove uploaded records")]
    Uploaded(i64),
    #[error("the brokers do not report up to which offset they have uploaded it")]
    Unknown,
}

impl Uploads {
    /// Checks that all offsets from `from` on are only local.
    pub fn check_truncation(self, from: i64, tiering: Tiering) -> Result<(), TruncationBlocker> {
        // A broker deletes a local segment only after its upload. So all offsets below the local
        // segments have been uploaded, whatever the broker reports.
        let proven = if self.local_start > self.log_start {
            self.local_start.saturating_sub(1)
        } else {
            -1
        };
        let last_uploaded = self.last_uploaded.max(proven);

        // A restarted leader learns of earlier uploads only from its upload task, which does not
        // run if remote copying is disabled. Until then it reports too low an offset.
        let may_be_stale =
            self.last_uploaded < proven || (tiering == Tiering::ReadOnly && self.last_uploaded < 0);

        if last_uploaded >= from {
            Err(TruncationBlocker::Uploaded(last_uploaded))
        } else if may_be_stale {
            Err(TruncationBlocker::Unknown)
        } else {
            Ok(())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Tiering::{Off, Proprietary, ReadOnly, Uploading};
    use super::TruncationBlocker::{Unknown, Uploaded};
    use super::*;

    #[test]
    fn a_tiered_log_can_be_truncated_only_after_its_last_uploaded_offset() {
        for (tiering, (log_start, local_start, last_uploaded), wanted) in [
            (Uploading, (0, 0, -1), Ok(())),
            (Uploading, (0, 100, 99), Ok(())),
            (Uploading, (0, 0, 100), Err(Uploaded(100))),
            (Uploading, (0, 150, 149), Err(Uploaded(149))),
            (Uploading, (0, 150, -1), Err(Uploaded(149))),
            (Uploading, (0, 50, -1), Err(Unknown)),
            (Uploading, (50, 50, -1), Ok(())),
            (ReadOnly, (0, 0, -1), Err(Unknown)),
            (ReadOnly, (0, 0, 99), Ok(())),
            (ReadOnly, (0, 0, 120), Err(Uploaded(120))),
        ] {
            let uploads = Uploads {
                log_start,
                local_start,
                last_uploaded,
            };
            assert_eq!(
                uploads.check_truncation(100, tiering),
                wanted,
                "{uploads:?}"
            );
        }
    }

    #[test]
    fn a_topic_with_remote_copy_disabled_still_counts_as_tiered() {
        let enable = "remote.storage.enable";
        let disable = "remote.log.copy.disable";
        for (keys, wanted) in [
            (&[][..], Off),
            (&[disable], Off),
            (&[enable], Uploading),
            (&[enable, disable], ReadOnly),
            (&["confluent.tier.enable"], Proprietary),
        ] {
            let configs = keys.iter().map(|key| ((*key).into(), "true".into()));
            assert_eq!(Tiering::of(&configs.collect()), wanted, "{keys:?}");
        }
    }
}
