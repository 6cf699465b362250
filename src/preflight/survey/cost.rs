//! Estimates the time and disk space needed to reproduce the source's offsets that have no record,
//! per topic and in total, and suggests a faster method if there is one.
//!
//! Lead-ins, gaps and holes are filled with control records, filled in bulk, or skipped in a
//! takeover. [`choose`] picks among these, as it does for `run`.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use indicatif::{DecimalBytes, HumanCount};
use truemirror_config::Fill;
use truemirror_domain::fill::{
    FillConditions, FillStrategy, Kind, LED_PARTITION_TIME, Method, TAKEOVER_TIME, THRESHOLD,
    choose, cost, rough_time,
};
use truemirror_domain::memory::{served_partitions, takeover_bytes};
use truemirror_domain::partition::PAST_HORIZON;
use truemirror_domain::topics::cleaning::excluded_key;
use truemirror_domain::types::BrokerId;
use truemirror_host::boxed;
use truemirror_kafka::records::cleaner::broker_blocker;
use truemirror_readiness::Finding;
use truemirror_takeover::TAKEOVER_PARTITIONS;
use truemirror_terminal::output::{abridged, counted};

use super::MirrorClusters;
use super::empty_ranges::{self, Part, TopicRanges, number};

/// Shorter times are not reported.
const NOTABLE: Duration = Duration::from_secs(1);

/// The cost of one topic.
#[derive(Debug)]
pub struct TopicCost {
    pub topic: Arc<str>,
    pub time: Duration,
    /// The source's log start offset is above the end of the destination's log in some partition,
    /// so there is a lead-in or a gap to fill.
    pub has_lead_in_or_gap: bool,
    /// The description for the operator.
    pub found: String,
    /// The remedy, if `run` would fail a partition because its lead-in exceeds `prefix_limit`.
    pub refusal: Option<String>,
}

impl TopicCost {
    pub fn is_notable(&self) -> bool {
        self.time >= NOTABLE || self.refusal.is_some()
    }
}

/// The cost of all topics.
#[derive(Debug)]
pub struct TotalCost {
    pub found: String,
    /// Advice on a faster method, including the configuration lines that select it.
    pub faster: Option<String>,
}

/// The costs for a mirror, excluding the time to mirror the records themselves.
#[derive(Debug)]
pub struct Costs {
    /// The topics that have offsets without records, sorted by name.
    pub topics: Vec<TopicCost>,
    /// `None` if it is too small to report.
    pub total: Option<TotalCost>,
    /// Set if partitions were omitted because their end offsets could not be read.
    pub unreadable: Option<Finding>,
}

/// Estimates the cost for the parts of `topics` that remain to be mirrored. The `deleted` topics
/// will be deleted on the destination and mirrored from scratch.
#[boxed]
pub async fn estimate(
    clusters: &MirrorClusters<'_>,
    topics: &[Arc<str>],
    deleted: &BTreeSet<Arc<str>>,
) -> Costs {
    let ranges = Box::pin(empty_ranges::read(clusters, topics, deleted)).await;

    let destination = clusters.destination;
    let brokers: Vec<BrokerId> = destination.brokers.iter().map(|(id, _)| *id).collect();
    let cleaner_blocker = if needs_cleaner(&ranges.topics) {
        broker_blocker(&destination.cluster, &brokers, destination.time_limit).await
    } else {
        Ok(None)
    };
    let excluded = excluded_key(|key| clusters.mirror.topics.config_exclude.matches(key));

    let nodes = destination.listing.brokers.values();
    let hosts: BTreeSet<_> = nodes.map(|node| &node.address.host).collect();
    let memory_bytes = clusters.config.limits.memory_bytes / clusters.config.mirrors.len().max(1);
    let takeover = clusters.config.destination.takeover.as_ref();
    let setup = Setup {
        fill: clusters.mirror.fill,
        has_takeover_table: takeover.is_some(),
        may_serve: takeover.is_none_or(|takeover| takeover.has_authentication())
            || matches!(clusters.source.reader().acls().await, Ok(None)),
        hosts: number(hosts.len()).max(1),
        served_in_takeover: number(served_partitions(takeover_bytes(memory_bytes))),
        cleaner_blocker: excluded.or_else(|| cleaner_blocker.ok().flatten()),
    };

    Costs {
        topics: ranges
            .topics
            .iter()
            .map(|topic| setup.topic(topic))
            .collect(),
        total: setup.total(&ranges.topics, &ranges.unsampled),
        unreadable: ranges.unreadable,
    }
}

fn needs_cleaner(topics: &[TopicRanges]) -> bool {
    let mut parts = topics.iter().flat_map(|topic| &topic.parts);
    parts.any(|part| part.is_cleanable)
}

/// The total cost of several offset ranges.
#[derive(Clone, Copy, Debug, Default)]
struct FillCost {
    /// The time that all fills would take one after the other. In practice this work is divided
    /// among the broker hosts.
    filling: Duration,
    /// The longest fill of one partition.
    longest: Duration,
    /// The number of partitions that skip to the source's log start offset in a takeover.
    jumps: u32,
    /// The number of partitions with holes whose records are written during a takeover.
    served: u32,
    /// The peak disk usage, summed over all replicas.
    disk_bytes: u64,
    /// The disk usage that remains after the fill, summed over all replicas.
    kept_bytes: u64,
}

impl FillCost {
    fn add_part(&mut self, part: &Part, strategy: FillStrategy, replicas: u32) {
        let cost = cost(part.fill_range, strategy);
        let time = match (strategy, part.fill_range.kind) {
            (FillStrategy::Leave, Kind::Holes) => {
                self.served = self.served.saturating_add(1);
                return;
            }
            (FillStrategy::Leave, Kind::LeadIn | Kind::Gap) => {
                self.jumps = self.jumps.saturating_add(1);
                return;
            }
            // The log cleaner has to remove the fillers on each replica separately.
            (FillStrategy::Bulk, Kind::Holes) => cost.time.saturating_mul(replicas),
            // The leader counts in full. A follower stores the batches without reading their
            // records, so it counts half.
            (FillStrategy::Bulk, Kind::LeadIn | Kind::Gap) => {
                cost.time.saturating_mul(replicas.saturating_add(1)) / 2
            }
            (FillStrategy::Control, _) => cost.time,
        };

        self.filling = self.filling.saturating_add(time);
        self.longest = self.longest.max(cost.time);
        let on_all = |bytes: u64| bytes.saturating_mul(u64::from(replicas));
        self.disk_bytes = self.disk_bytes.saturating_add(on_all(cost.disk_bytes));
        self.kept_bytes = self.kept_bytes.saturating_add(on_all(cost.kept_bytes));
    }
}

/// The settings of a mirror and the facts about its destination on which costs depend.
#[derive(Clone, Debug)]
struct Setup {
    fill: Fill,
    /// The configuration has a `[destination.takeover]` table.
    has_takeover_table: bool,
    /// A takeover may serve the records of every topic.
    may_serve: bool,
    /// The number of hosts on which the destination's brokers run; at least 1.
    hosts: u32,
    /// How many partitions can get their records in one takeover; at least 1.
    served_in_takeover: u32,
    /// Why the destination's log cleaner cannot remove the fillers of a bulk fill.
    cleaner_blocker: Option<String>,
}

impl Setup {
    /// Predicts how `run` would fill one range. It assumes that the controllers accept truemirror
    /// as a broker, and that no group consumes a destination topic that has a gap. The holes of a
    /// partition count as filled in bulk if a bulk fill can cover most of its offsets.
    fn strategy(&self, topic: &TopicRanges, part: &Part, method: Method) -> FillStrategy {
        let is_cleaned = part.is_cleanable
            && self.cleaner_blocker.is_none()
            && topic.percent_after_horizon <= 50;
        let conditions = FillConditions {
            measured: Duration::ZERO,
            is_awaited: false,
            is_initial: part.is_initial,
            has_transactions: false,
            may_serve: self.may_serve,
            method,
            threshold: self.fill.threshold,
            partitions: topic.partitions,
            may_lead: !topic.is_tiered,
            source_offsets: part.source_offsets,
            may_bulk: part.fill_range.kind != Kind::Holes || is_cleaned,
        };
        choose(part.fill_range, conditions)
    }

    fn work(&self, topics: &[TopicRanges], method: Method) -> FillCost {
        let mut work = FillCost::default();
        for topic in topics {
            for part in &topic.parts {
                work.add_part(part, self.strategy(topic, part, method), topic.replicas);
            }
        }
        work
    }

    /// Returns the elapsed time for `work`. Takeovers run one at a time, while fills run on all
    /// hosts in parallel.
    fn time(&self, work: FillCost) -> Duration {
        let for_jumps = work.jumps.div_ceil(number(TAKEOVER_PARTITIONS));
        let takeovers = for_jumps.saturating_add(work.served.div_ceil(self.served_in_takeover));
        let led = LED_PARTITION_TIME.saturating_mul(work.jumps.saturating_add(work.served));
        let filling = (work.filling / self.hosts).max(work.longest);
        filling
            .saturating_add(TAKEOVER_TIME.saturating_mul(takeovers))
            .saturating_add(led)
    }

    /// If the configured method is slow, returns the methods that take at most half the time. A
    /// method that needs no access to the controllers comes first.
    fn faster(&self, topics: &[TopicRanges]) -> Vec<(Method, Duration)> {
        let mut to_beat = self.time(self.work(topics, self.fill.method));
        let mut faster = Vec::new();
        for method in [Method::Append, Method::Takeover] {
            let time = self.time(self.work(topics, method));
            if to_beat > THRESHOLD && time <= to_beat / 2 {
                faster.push((method, time));
                to_beat = time;
            }
        }
        faster
    }

    /// The configuration snippets for the faster methods.
    fn advice(&self, faster: &[(Method, Duration)]) -> Option<String> {
        let text_of = |(method, time): &(Method, Duration)| {
            let time = rough_time(*time);
            let name = method.name();
            let mut text = format!(
                "with these settings, it takes about {time}:\n[mirror.fill]\nmethod = \"{name}\""
            );
            if *method == Method::Takeover && !self.has_takeover_table {
                text.push_str(
                    "\n[destination.takeover]\n\
                     controllers = [\"HOST:PORT\"]\n\
                     broker_id = 900\n\
                     bind = \"IP:PORT\"\n\
                     # requires access to the standby's KRaft controllers: \
                     docs/reference/configuration.md#destinationtakeover",
                );
            }
            text
        };
        let texts = faster.iter().map(text_of);
        texts.reduce(|first, second| format!("{first}\nor {second}"))
    }

    fn topic(&self, topic: &TopicRanges) -> TopicCost {
        let alone = std::slice::from_ref(topic);
        let work = self.work(alone, self.fill.method);
        let faster = self.faster(alone);
        let time = self.time(work);

        let kinds = [Kind::LeadIn, Kind::Gap, Kind::Holes].into_iter();
        let ranges: Vec<String> = kinds.filter_map(|kind| self.words(topic, kind)).collect();
        let replicas = counted(usize::try_from(topic.replicas).unwrap_or(0), "replica");
        let mut facts = vec![format!(
            "{}. This takes about {} and {}",
            ranges.join("; "),
            rough_time(time),
            disk(work, &replicas)
        )];

        let has = |kind| topic.parts.iter().any(|part| part.fill_range.kind == kind);
        if has(Kind::Gap) {
            facts.push(
                "partitions that were MIRRORING before have a gap there (mirror.policy.on_gap)"
                    .to_owned(),
            );
        }
        if self.fill.method == Method::Append && needs_cleaner(alone) {
            facts.extend(self.cleaner_blocker.clone());
            let percent = topic.percent_after_horizon;
            if percent > 0 {
                facts.push(format!(
                    "holes in the last {percent} % of the offsets are filled with control records, \
                     because {PAST_HORIZON}"
                ));
            }
        }

        for (method, time) in &faster {
            let name = method.name();
            let time = rough_time(*time);
            facts.push(format!("method = \"{name}\" would take about {time}"));
        }

        let mut refusal = None;
        if let Some(part) = self.above_limit(topic) {
            facts.push(format!(
                "partition {} has {} of these offsets, mirror.fill.prefix_limit is {}",
                part.partition, part.fill_range.missing, self.fill.prefix_limit
            ));
            refusal = Some(self.limit_remedy(part, &faster));
        }

        TopicCost {
            topic: Arc::clone(&topic.topic),
            time,
            has_lead_in_or_gap: has(Kind::LeadIn) || has(Kind::Gap),
            found: facts.join("; "),
            refusal,
        }
    }

    /// Returns the remedy for a lead-in that exceeds `prefix_limit`. Of the `faster` methods it
    /// offers only a takeover.
    fn limit_remedy(&self, lead_in: &Part, faster: &[(Method, Duration)]) -> String {
        let offsets = lead_in.fill_range.missing;
        let raise = format!("raise mirror.fill.prefix_limit to {offsets}, or exclude the topic");

        let takeover = faster
            .last()
            .filter(|(method, _)| *method == Method::Takeover);
        match self.advice(takeover.copied().as_slice()) {
            Some(advice) => format!("{advice}\nor {raise}"),
            None => raise,
        }
    }

    /// The longest lead-in, if it exceeds `prefix_limit`. The limit does not apply to gaps.
    fn above_limit<'t>(&self, topic: &'t TopicRanges) -> Option<&'t Part> {
        let limit = u64::try_from(self.fill.longest_lead_in()).unwrap_or(0);
        let parts = topic.parts.iter();
        parts
            .filter(|part| part.fill_range.kind == Kind::LeadIn && part.fill_range.missing > limit)
            .max_by_key(|part| part.fill_range.missing)
    }

    /// Describes the ranges of one kind, and how the longest of them is filled.
    fn words(&self, topic: &TopicRanges, kind: Kind) -> Option<String> {
        let parts = topic
            .parts
            .iter()
            .filter(|part| part.fill_range.kind == kind);
        let longest = parts.clone().max_by_key(|part| part.fill_range.missing)?;
        let partitions = counted(parts.clone().count(), "partition");
        let missing = parts.map(|part| part.fill_range.missing);
        let offsets = HumanCount(missing.fold(0, u64::saturating_add));

        let place = match kind {
            Kind::LeadIn => format!("{offsets} offsets before the first records of {partitions}"),
            Kind::Gap => {
                format!(
                    "{offsets} offsets between the mirrored records of {partitions} and the \
                     source's log start"
                )
            }
            Kind::Holes => format!("about {offsets} offsets between the records of {partitions}"),
        };

        Some(
            match (self.strategy(topic, longest, self.fill.method), kind) {
                (FillStrategy::Leave, _) => format!("truemirror skips {place} with a takeover"),
                (FillStrategy::Control, _) => {
                    format!("truemirror fills {place} with control records")
                }
                (FillStrategy::Bulk, Kind::LeadIn) => {
                    format!("truemirror fills {place} with empty records")
                }
                (FillStrategy::Bulk, Kind::Gap) => format!(
                    "truemirror fills {place} with empty records, or much more slowly if a group \
                 consumes the mirrored topic"
                ),
                (FillStrategy::Bulk, Kind::Holes) => {
                    format!(
                        "truemirror fills {place} in bulk, and the log cleaner removes the fillers"
                    )
                }
            },
        )
    }

    fn total(&self, topics: &[TopicRanges], unsampled: &[Arc<str>]) -> Option<TotalCost> {
        let work = self.work(topics, self.fill.method);
        let time = self.time(work);

        let known = (time >= NOTABLE).then(|| {
            format!(
                "in total, filling the unused offsets of {} takes about {} and {}, with brokers on \
                 {}. Mirroring the records takes additional time",
                counted(topics.len(), "topic"),
                rough_time(time),
                disk(work, "all replicas"),
                counted(usize::try_from(self.hosts).unwrap_or(0), "host"),
            )
        });
        let unknown = (!unsampled.is_empty()).then(|| {
            format!(
                "the time to fill holes is unknown for {}, because no sample could be read",
                abridged(unsampled, 5)
            )
        });

        let facts = known.into_iter().chain(unknown);
        Some(TotalCost {
            found: facts.reduce(|first, second| format!("{first}; {second}"))?,
            faster: self.advice(&self.faster(topics)),
        })
    }
}

fn disk(work: FillCost, replicas: &str) -> String {
    let peak = DecimalBytes(work.disk_bytes);
    let kept = DecimalBytes(work.kept_bytes);
    match (work.disk_bytes, work.kept_bytes) {
        (0, _) => "no disk space".to_owned(),
        (_, 0) => format!("temporarily up to {peak} on {replicas}"),
        (at_peak, afterwards) if at_peak == afterwards => format!("{peak} on {replicas}"),
        _ => format!("up to {peak} on {replicas}, of which {kept} remain"),
    }
}

#[cfg(test)]
mod tests {
    use truemirror_domain::fill::FillRange;

    use super::*;

    fn setup(method: Method) -> Setup {
        Setup {
            may_serve: true,
            fill: Fill {
                prefix_limit: 10_000_000_000,
                method,
                threshold: THRESHOLD,
            },
            has_takeover_table: false,
            hosts: 1,
            served_in_takeover: 6,
            cleaner_blocker: None,
        }
    }

    /// A compacted topic on one replica, with a partition for each number of missing offsets.
    fn topic(kind: Kind, missing: &[u64]) -> TopicRanges {
        let parts = (0..).zip(missing).map(|(partition, missing)| Part {
            is_initial: false,
            partition,
            fill_range: FillRange {
                kind,
                missing: *missing,
                holes: if kind == Kind::Holes { 10_000 } else { 1 },
            },
            is_cleanable: kind == Kind::Holes,
            source_offsets: 0,
        });
        TopicRanges {
            is_tiered: false,
            topic: "t".into(),
            percent_after_horizon: 0,
            partitions: number(missing.len()),
            replicas: 1,
            parts: parts.collect(),
        }
    }

    fn assert_has(text: &str, parts: &[&str]) {
        for part in parts {
            assert!(text.contains(part), "{part} in {text}");
        }
    }

    #[test]
    fn time_and_disk_space_are_estimated_for_each_method_of_filling_unused_offsets() {
        let lead_ins = topic(Kind::LeadIn, &[2_000_000_000; 6]);
        let changelog = topic(Kind::Holes, &[11_000_000; 6]);
        let gap = topic(Kind::Gap, &[1_000_000_000]);
        for (method, topic, wanted) in [
            (
                Method::Append,
                &lead_ins,
                [
                    "12,000,000,000 offsets before the first records of 6 partitions with empty \
                     records",
                    "about 20m and temporarily up to 10.08 GB on 1 replica",
                    "method = \"takeover\" would take about 3s",
                ],
            ),
            (
                Method::Takeover,
                &lead_ins,
                ["skips", "about 3s", "no disk space"],
            ),
            (
                Method::Append,
                &changelog,
                ["about 66,000,000 offsets", "in bulk", "about 1m and"],
            ),
            (
                Method::ControlRecords,
                &changelog,
                [
                    "with control records",
                    "about 23m and 5.15 GB on",
                    "\"append\" would take about 1m; method = \"takeover\" would",
                ],
            ),
            (
                Method::Append,
                &gap,
                [
                    "if a group consumes",
                    "about 1m 40s",
                    "mirror.policy.on_gap",
                ],
            ),
        ] {
            let cost = setup(method).topic(topic);
            assert_has(&cost.found, &wanted);
            assert_eq!(cost.refusal, None);
        }
    }

    #[test]
    fn the_time_to_fill_unused_offsets_is_divided_among_hosts_and_grows_with_replicas() {
        // Each case has the kind of range, the missing offsets per partition, the number of
        // partitions and of hosts, and the expected seconds with three replicas.
        for (kind, missing, partitions, hosts, wanted) in [
            (Kind::LeadIn, 2_000_000_000, 1_000, 1, 400_000),
            (Kind::LeadIn, 2_000_000_000, 1_000, 4, 100_000),
            (Kind::LeadIn, 2_000_000_000, 1, 4, 200),
            (Kind::Holes, 11_000_000, 6, 3, 60),
        ] {
            let topic = TopicRanges {
                replicas: 3,
                ..topic(kind, &vec![missing; partitions])
            };
            let setup = Setup {
                hosts,
                ..setup(Method::Append)
            };
            assert_eq!(setup.topic(&topic).time.as_secs(), wanted);
        }
        let wide = topic(Kind::LeadIn, &[2_000_000_000; 1_000]);
        assert_eq!(setup(Method::Takeover).topic(&wide).time.as_secs(), 48);
    }

    #[test]
    fn a_disabled_log_cleaner_is_reported_and_holes_are_then_filled_with_control_records() {
        let setup = Setup {
            cleaner_blocker: Some("the cleaner of broker 1 is off".to_owned()),
            ..setup(Method::Append)
        };
        let cost = setup.topic(&topic(Kind::Holes, &[11_000_000; 6]));
        assert_has(&cost.found, &["control records", "23m", "broker 1 is off"]);
    }

    #[test]
    fn a_source_log_start_offset_above_the_prefix_limit_is_rejected_with_a_remedy() {
        let mut low = setup(Method::Append);
        low.fill.prefix_limit = 39;
        let cost = low.topic(&topic(Kind::LeadIn, &[39, 41, 40]));
        let part = "partition 1 has 41 of these offsets, mirror.fill.prefix_limit is 39";
        assert_has(&cost.found, &[part]);
        let raise = "raise mirror.fill.prefix_limit to 41, or exclude the topic";
        assert_eq!(cost.refusal.as_deref(), Some(raise));
        assert_eq!(low.topic(&topic(Kind::LeadIn, &[39])).refusal, None);
        assert_eq!(low.topic(&topic(Kind::Gap, &[41])).refusal, None);

        let old = topic(Kind::LeadIn, &[300_000_000_000; 3]);
        let refusal = setup(Method::Append).topic(&old).refusal.unwrap();
        let lines = "[mirror.fill]\nmethod = \"takeover\"\n[destination.takeover]\n";
        assert_has(&refusal, &[lines, "prefix_limit to 300000000000"]);
        assert_eq!(setup(Method::Takeover).topic(&old).refusal, None);
    }

    #[test]
    fn the_total_cost_sums_all_topics_and_suggests_the_settings_of_a_faster_method() {
        let append = setup(Method::Append);
        assert!(append.total(&[topic(Kind::LeadIn, &[40])], &[]).is_none());
        let unknown = append.total(&[], &["u".into()]).unwrap();
        assert_has(&unknown.found, &["unknown for u"]);
        let topics = [
            topic(Kind::LeadIn, &[2_000_000_000; 6]),
            topic(Kind::Holes, &[11_000_000; 6]),
        ];
        let total = append.total(&topics, &[]).unwrap();
        assert_has(&total.found, &["2 topics takes about 21m and", "1 host"]);
        assert_has(&total.faster.unwrap(), &["about 5s:", "broker_id = 900"]);
        let led = setup(Method::Takeover).total(&topics, &[]).unwrap();
        assert_eq!(led.faster, None);
    }
}
