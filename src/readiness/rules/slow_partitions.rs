//! The finding about partitions whose lag grows. Only their owners measure that, so it needs the
//! descriptions of all processes.

use truemirror_domain::reasons::Code;
use truemirror_wire::mirror_rpc::DescribedMirror;
use truemirror_wire::reason_text;

use crate::verdict::{Finding, Severity};

/// The task for partitions whose lag grows, with the first one as an example.
pub fn growing_lag(mirror: &DescribedMirror) -> Option<Finding> {
    let mut slow = Vec::new();
    for topic in &mirror.topics {
        for partition in &topic.partitions {
            let reason = partition.error_message.as_deref().map(reason_text::decode);
            if let Some(reason) = reason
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
        Severity::Task,
        Code::SlowTransactions,
        text,
        reason.message(),
    ))
}
