//! The mirror keeps offsets identical by writing control records where the source has no record,
//! for example after compaction. Before a repair deletes or truncates a diverged destination topic,
//! this file checks whether mirroring the topic again would need control records, and whether
//! truemirror is authorized to write them. It writes none.

use truemirror_domain::side::Side;
use truemirror_domain::topics::desired::Values;
use truemirror_kafka::admin::markers::{MarkerAccess, marker_access};
use truemirror_kafka::records::scan::has_hole;

use super::needs::LogToCopy;
use super::subject::Subject;
use super::unknown::Unknown;

/// True if the destination accepts WriteTxnMarkers from truemirror.
pub(super) async fn may_write_control_records(subject: &Subject<'_>) -> Result<bool, Unknown> {
    let connection = subject.connection(Side::Destination).await?;
    let access = marker_access(&connection, subject.name, subject.settings.request_timeout).await;
    Ok(access.map_err(Unknown::of)? == MarkerAccess::Allowed)
}

/// True if the source has an offset without a record, or is compacted and so will have one. It
/// reads the logs in `to_copy` until it finds such an offset.
pub(super) async fn needs_control_records(
    subject: &Subject<'_>,
    source_configs: &Values,
    to_copy: &[LogToCopy],
) -> Result<bool, Unknown> {
    let policy = source_configs.get("cleanup.policy");
    if policy.is_some_and(|policy| policy.contains("compact")) {
        return Ok(true);
    }

    for log in to_copy {
        let range = log.from..log.source.high_watermark;
        let reader = subject.reader(Side::Source, log.partition, range.clone());
        if log.begins_before_source() || has_hole(reader, range).await.map_err(Unknown::of)? {
            return Ok(true);
        }
    }
    Ok(false)
}
