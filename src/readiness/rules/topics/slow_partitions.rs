//! The readiness rules for partitions whose lag is growing, or whose initial sync a group is holding
//! up. Only the process that mirrors a partition knows this, so the input is the description of the
//! mirror's partitions, merged from all processes.

use truemirror_domain::reasons::{Code, Reason};
use truemirror_wire::mirror_rpc::DescribedMirror;

use crate::verdict::{Finding, Severity};

/// One finding for each cause, with its first partition as an example.
pub fn slow_partitions(mirror: &DescribedMirror) -> Vec<Finding> {
    let causes = [
        (
            Severity::Blocker,
            Code::GroupOnStandby,
            "a group is holding up",
        ),
        (
            Severity::ActionNeeded,
            Code::SlowTransactions,
            "the lag is growing in",
        ),
    ];

    let findings = causes.into_iter().filter_map(|(severity, code, fact)| {
        let slow = partitions_with(mirror, code);
        let (example, reason) = slow.first()?;
        let partitions = match slow.len() {
            1 => "1 partition".to_owned(),
            count => format!("{count} partitions"),
        };
        let text = format!("{fact} {partitions}, such as {example}");
        Some(Finding::new(severity, code, text, reason.message()))
    });
    findings.collect()
}

fn partitions_with(mirror: &DescribedMirror, code: Code) -> Vec<(String, &Reason)> {
    let mut found = Vec::new();
    for topic in &mirror.topics {
        for partition in &topic.partitions {
            if let Some(reason) = &partition.reason
                && reason.is(code)
            {
                let name = format!("{}-{}", topic.topic_name, partition.partition_index);
                found.push((name, &**reason));
            }
        }
    }
    found
}
