//! The readiness rule for partitions whose lag is growing because transactions arrive faster than
//! they can be mirrored. Only the process that mirrors a partition measures this, so the input is
//! the description of the mirror's partitions, merged from all processes.

use truemirror_domain::reasons::Code;
use truemirror_wire::mirror_rpc::DescribedMirror;

use crate::verdict::{Finding, Severity};

/// The finding for partitions whose lag is growing, with the first one as an example.
pub fn growing_lag(mirror: &DescribedMirror) -> Option<Finding> {
    let mut slow = Vec::new();
    for topic in &mirror.topics {
        for partition in &topic.partitions {
            if let Some(reason) = &partition.reason
                && reason.is(Code::SlowTransactions)
            {
                let name = format!("{}-{}", topic.topic_name, partition.partition_index);
                slow.push((name, reason));
            }
        }
    }

    let (example, reason) = slow.first()?;
    let partitions = match slow.len() {
        1 => "1 partition".to_owned(),
        count => format!("{count} partitions"),
    };
    let text = format!("the lag is growing in {partitions}, such as {example}");
    Some(Finding::new(
        Severity::ActionNeeded,
        Code::SlowTransactions,
        text,
        reason.message(),
    ))
}
