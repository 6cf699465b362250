//! Detects other producers that write to a mirrored topic on the destination while the source is
//! idle. Normally the next append reveals them by landing at the wrong offset. Without appends, the
//! only sign is a log end offset beyond what this process has written. Also detects those that keep a
//! partition from starting, because its log end never stops moving.

use truemirror_domain::append::{EndRead, is_of_truemirror};
use truemirror_domain::side::Side;
use truemirror_domain::state_topic::state::PartitionState;

use crate::context::Context;
use crate::effects::Effects;
use crate::partition::Partition;
use crate::response::{PartitionResponse, Response};

const REMEDY: &str = "stop the program that writes to this topic on the destination";

/// Checks the destination's log end offset. If it is beyond what this process has sent, reads the
/// producer ID of the first extra record.
pub(crate) fn end_read(partition: &Partition, end: i64, cx: &Context, effects: &mut Effects) {
    let is_mirroring = partition.recorded.value().state == PartitionState::Mirroring
        && cx.ownership.owns(partition.name());
    let Some(offset) = partition.machine().cursor() else {
        return;
    };
    if !is_mirroring || offset >= end {
        return;
    }

    let tag = partition.tag();
    let log = partition.log(Side::Destination, cx);
    effects.send(async move {
        let writer = log.writer_at(offset).await.ok().flatten();
        let producer_id = writer.filter(|id| !is_of_truemirror(*id));
        if producer_id.is_none() {
            return Response::Partitions(Vec::new());
        }

        let reason = format!("destination changed by another writer at offset {offset}; {REMEDY}");
        let response = PartitionResponse::ForeignWriter {
            offset,
            reason,
            producer_id,
        };
        Response::Partitions(vec![(tag, response)])
    });
}

/// If the log has grown while the partition waits for its end to stop moving, checks whether a
/// client has written the first new batch. A transaction marker does not count, because it can
/// arrive long after its producer has gone.
pub(crate) fn check_growth(
    partition: &Partition,
    end: &EndRead,
    cx: &Context,
    effects: &mut Effects,
) {
    let Some(offset) = partition.machine().grown_from(end) else {
        return;
    };

    let tag = partition.tag();
    let log = partition.log(Side::Destination, cx);
    effects.send(async move {
        let batch = log.batch_at(offset).await.ok().flatten();
        let of_client =
            batch.filter(|batch| batch.aborts.is_none() && !is_of_truemirror(batch.producer_id));
        let response = of_client.map(|_| (tag, PartitionResponse::ClientWrote));
        Response::Partitions(Vec::from_iter(response))
    });
}
