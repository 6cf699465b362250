//! Builds a complete description of the mirrors from all truemirror processes at a site. The
//! processes share the partitions, and each knows the offsets only of those that it replicates. So
//! this file queries every process and merges the responses. It prints nothing.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use truemirror_kafka::network::connect::Address;

use truemirror_wire::error_code::ErrorCode;
use truemirror_wire::mirror_rpc::{
    DescribeClusterMirrorsRequest, DescribeClusterMirrorsResponse, DescribedMirror,
    DescribedMirrorPartition, DescribedMirrorTopic, MirrorMember,
};

use super::server::{OperateError, Server, ServerArgs, ensure_accepted, secured};

/// The merged responses.
#[derive(Debug, Default)]
pub(crate) struct MergedDescriptions {
    /// Mirrors, topics and partitions, sorted.
    pub(crate) mirrors: Vec<DescribedMirror>,
    /// Processes that did not respond.
    pub(crate) unresponsive: Vec<Unresponsive>,
}

/// A process that did not respond.
#[derive(Debug)]
pub(crate) struct Unresponsive {
    pub(crate) member: MirrorMember,
    pub(crate) why: String,
}

/// Time limit for the other processes: a hanging process must not delay the output.
const MEMBER_TIMEOUT: Duration = Duration::from_secs(5);

/// Requests the description of `mirror` (or all mirrors) from the process at `--server`, and then
/// from every other process that it lists.
///
/// # Errors
/// Fails if the server does not respond, or rejects the request.
pub(crate) async fn gather(
    args: &ServerArgs,
    mirror: Option<&str>,
) -> Result<MergedDescriptions, OperateError> {
    let request = DescribeClusterMirrorsRequest {
        mirror_names: mirror.map(Arc::from).into_iter().collect(),
        ..DescribeClusterMirrorsRequest::default()
    };
    let secured = secured(args)?;
    let server = Server::connect_to(&args.server, &secured, args.timeout).await?;
    let first = server.describe(&request).await?;

    let timeout = args.timeout.min(MEMBER_TIMEOUT);
    let others = first.members.iter();
    let others = others.filter(|member| !is_first(member, &first));
    let describe = async |member| {
        let server = Server::connect_to(&address_of(member), &secured, timeout).await?;
        server.describe(&request).await
    };
    let mut pending: FuturesUnordered<_> = others
        .map(async |member| (member, describe(member).await))
        .collect();

    let mut members = first.members.iter();
    let first_member = members.find(|member| is_first(member, &first));
    let mut responses = vec![(first_member, first.mirrors.clone())];
    let mut unresponsive = Vec::new();
    while let Some((member, response)) = pending.next().await {
        match response {
            Ok(response) => responses.push((Some(member), response.mirrors)),
            Err(error) => unresponsive.push(Unresponsive {
                member: member.clone(),
                why: error.first_line(),
            }),
        }
    }
    unresponsive.sort_by(|left, right| left.member.sidecar.cmp(&right.member.sidecar));

    Ok(MergedDescriptions {
        mirrors: merge(name_hosts(responses)),
        unresponsive,
    })
}

/// Adjusts the responses for a source that only some processes can reach. That source counts as
/// reachable, and the error of each process that cannot reach it names that process and its host.
fn name_hosts(
    mut responses: Vec<(Option<&MirrorMember>, Vec<DescribedMirror>)>,
) -> Vec<Vec<DescribedMirror>> {
    let descriptions = responses.iter().flat_map(|(_, mirrors)| mirrors);
    // Only a process that is configured with the mirror reports its source's address.
    let reached: Vec<_> = descriptions
        .filter(|mirror| mirror.source_reachable && !mirror.source_bootstrap.is_empty())
        .map(|mirror| Arc::clone(&mirror.mirror_name))
        .collect();

    for (member, mirrors) in &mut responses {
        for mirror in mirrors {
            if mirror.source_reachable || !reached.contains(&mirror.mirror_name) {
                continue;
            }

            mirror.source_reachable = true;
            if let Some((member, error)) = member.zip(mirror.error_message.as_mut()) {
                *error = format!(
                    "process {} on {} cannot reach the source, although other processes can: \
                     {error}",
                    member.sidecar, member.host
                )
                .into();
            }
        }
    }

    responses.into_iter().map(|(_, mirrors)| mirrors).collect()
}

/// True if `member` is the process that responded first.
fn is_first(member: &MirrorMember, first: &DescribeClusterMirrorsResponse) -> bool {
    first.answering.as_ref() == Some(&member.sidecar)
}

/// The listener of a process.
pub(crate) fn address_of(member: &MirrorMember) -> Address {
    Address {
        host: Arc::clone(&member.host),
        // An invalid port becomes 0, so that the connection fails.
        port: u16::try_from(member.port).unwrap_or(0),
    }
}

/// Merges responses: keeps the most complete partition, the latest topic, and the errors of every
/// response.
fn merge(responses: Vec<Vec<DescribedMirror>>) -> Vec<DescribedMirror> {
    let mut mirrors = BTreeMap::new();
    for mut mirror in responses.into_iter().flatten() {
        let topics = std::mem::take(&mut mirror.topics);
        let (known, all_topics) = mirrors
            .entry(Arc::clone(&mirror.mirror_name))
            .or_insert_with(|| (mirror.clone(), Vec::new()));
        merge_mirror(known, mirror);
        all_topics.extend(topics);
    }

    let merged = mirrors
        .into_values()
        .map(|(mirror, topics)| DescribedMirror {
            topics: merge_topics(topics),
            ..mirror
        });
    merged.collect()
}

/// Merges the descriptions of a mirror's topics. Between equals, the earlier response wins.
fn merge_topics(described: Vec<DescribedMirrorTopic>) -> Vec<DescribedMirrorTopic> {
    let mut topics = BTreeMap::new();
    for mut topic in described {
        let partitions = std::mem::take(&mut topic.partitions);
        let (latest, all_partitions) = topics
            .entry(Arc::clone(&topic.topic_name))
            .or_insert_with(|| (topic.clone(), Vec::new()));
        if topic.state_epoch > latest.state_epoch {
            *latest = topic;
        }
        all_partitions.extend(partitions);
    }

    let merged = topics.into_values().map(|(topic, mut partitions)| {
        partitions.sort_by_key(|one| (one.partition_index, Reverse(completeness(one))));
        partitions.dedup_by_key(|one| one.partition_index);
        DescribedMirrorTopic {
            partitions,
            ..topic
        }
    });
    merged.collect()
}

fn merge_mirror(known: &mut DescribedMirror, other: DescribedMirror) {
    // A process that does not know the mirror yet responds with an error.
    if !known.error_code.is_none() && other.error_code.is_none() {
        *known = other;
        return;
    }
    if known.error_code.is_none() && !other.error_code.is_none() {
        return;
    }

    known.source_reachable &= other.source_reachable;
    known.error_message = known.error_message.take().or(other.error_message);
    known.write_fence = known.write_fence.take().or(other.write_fence);

    // While a mirror's background jobs move to another process, both processes may report the same
    // job.
    for job in other.jobs {
        match known.jobs.iter_mut().find(|known| known.name == job.name) {
            Some(known) if known.last_success_ms < job.last_success_ms => *known = job,
            Some(_) => {}
            None => known.jobs.push(job),
        }
    }

    if known.desired_state == -1 {
        known.desired_state = other.desired_state;
    }
    if known.source_cluster_id.is_empty() {
        known.source_cluster_id = other.source_cluster_id;
    }
    if known.source_bootstrap.is_empty() {
        known.source_bootstrap = other.source_bootstrap;
    }
}

/// A description is more complete than another if it has offsets, which only the process that
/// replicates the partition reports, or if it has a later state.
const fn completeness(partition: &DescribedMirrorPartition) -> (bool, i32, bool) {
    let has_offsets = partition.source_offset >= 0 || partition.destination_offset >= 0;
    let is_from_owner = partition.sidecar.is_some();
    (has_offsets, partition.state_epoch, is_from_owner)
}

/// The mirror of this name, or its error.
pub(crate) fn find_mirror<'g>(
    mirrors: &'g [DescribedMirror],
    mirror: &str,
) -> Result<&'g DescribedMirror, OperateError> {
    let what = format!("mirror {mirror}");
    let mut mirrors = mirrors.iter();
    let Some(description) = mirrors.find(|description| *description.mirror_name == *mirror) else {
        return Err(OperateError::Refused {
            what,
            code: ErrorCode::UNKNOWN_CLUSTER_MIRROR,
            message: None,
        });
    };

    ensure_accepted(
        &what,
        description.error_code,
        description.error_message.as_ref(),
    )?;
    Ok(description)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A topic with its partitions: index, source offset, state epoch.
    type Topic<'t> = (&'t str, &'t [(i32, i64, i32)]);

    fn mirror(name: &str, topics: &[Topic<'_>]) -> DescribedMirror {
        let partition =
            |(index, source_offset, state_epoch): &(i32, i64, i32)| DescribedMirrorPartition {
                partition_index: *index,
                source_offset: *source_offset,
                state_epoch: *state_epoch,
                ..DescribedMirrorPartition::default()
            };
        DescribedMirror {
            mirror_name: name.into(),
            topics: topics
                .iter()
                .map(|(name, partitions)| DescribedMirrorTopic {
                    topic_name: (*name).into(),
                    partitions: partitions.iter().map(partition).collect(),
                    ..DescribedMirrorTopic::default()
                })
                .collect(),
            ..DescribedMirror::default()
        }
    }

    #[test]
    fn the_merge_prefers_partitions_with_offsets_and_then_the_later_state() {
        let merged = merge(vec![
            vec![mirror(
                "m",
                &[("b", &[(1, -1, 9), (0, 5, 1)]), ("a", &[(0, -1, 3)])],
            )],
            vec![
                mirror(
                    "m",
                    &[
                        ("a", &[(0, -1, 4)]),
                        ("b", &[(0, -1, 8), (1, 7, 2), (2, -1, 0)]),
                    ],
                ),
                mirror("l", &[]),
            ],
        ]);
        let wanted = [
            mirror("l", &[]),
            mirror(
                "m",
                &[
                    ("a", &[(0, -1, 4)]),
                    ("b", &[(0, 5, 1), (1, 7, 2), (2, -1, 0)]),
                ],
            ),
        ];
        assert_eq!(merged, wanted);
    }

    #[test]
    fn the_topic_with_the_higher_state_epoch_wins() {
        let topic = |state_epoch, desired_state| {
            let mut mirror = mirror("m", &[("a", &[(0, 5, 1)])]);
            for topic in &mut mirror.topics {
                topic.state_epoch = state_epoch;
                topic.desired_state = desired_state;
            }
            mirror
        };
        let unknown = topic(-1, -1);
        let old = topic(3, 2);
        let new = topic(4, 4);
        for responses in [
            vec![vec![old.clone()], vec![new.clone()], vec![unknown.clone()]],
            vec![vec![unknown], vec![new.clone()], vec![old]],
        ] {
            assert_eq!(merge(responses), std::slice::from_ref(&new));
        }
    }

    #[test]
    fn the_merge_prefers_a_known_mirror_and_keeps_an_unreachable_source() {
        let unknown = DescribedMirror {
            error_code: ErrorCode::UNKNOWN_CLUSTER_MIRROR,
            ..mirror("m", &[])
        };
        let dead = DescribedMirror {
            source_reachable: false,
            error_message: Some("refused".into()),
            desired_state: 2,
            ..mirror("m", &[])
        };
        let plain = mirror("m", &[]);
        for responses in [
            vec![
                vec![unknown.clone()],
                vec![plain.clone()],
                vec![dead.clone()],
            ],
            vec![vec![dead.clone()], vec![plain], vec![unknown.clone()]],
        ] {
            assert_eq!(merge(responses), std::slice::from_ref(&dead));
        }
        assert_eq!(merge(vec![vec![unknown.clone()]]), [unknown]);
    }
}
