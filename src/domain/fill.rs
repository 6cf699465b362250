//! Records keep their source offsets, so the destination must get past the offsets that have no
//! record: the lead-in, gaps and holes. Such a range is either filled, or skipped in a takeover.
//! This file chooses how, and estimates the time and disk space.
//!
//! | range | [`Method::Takeover`] | [`Method::Append`] | [`Method::ControlRecords`] |
//! |---|---|---|---|
//! | lead-in | jump | empty records | empty records |
//! | gap | jump | empty records while no group reads, else control records | control records |
//! | holes | left in the log | in bulk in the first copy of a compacted topic, else control records | control records |
//!
//! "Jump" means that the takeover skips the range. "In bulk" means large batches of fillers, which
//! the log cleaner removes later.
//!
//! A range that is quick to fill gets plain appends under every method, with two exceptions. One is
//! a gap that is followed by many records (see `BACKLOG`). The other is a hole in an initial sync:
//! some clients deliver its control records as messages, and they break lookups by timestamp.

use std::time::Duration;

/// At most this many offsets of a hole are queued for control records at once. Then the strategy is
/// chosen again.
pub const CONTROL_STEP: i64 = 250_000;

/// With this many records after a gap, control records are avoided for the gap, because the records
/// can extend into another segment. Control records carry the time at which they were written,
/// which is later than the timestamps of those records. A lookup by timestamp would therefore end
/// in the segment with the control records, and find no offset in the later segments.
const BACKLOG: i64 = 1_000;

/// The default of `mirror.fill.threshold`.
pub const THRESHOLD: Duration = Duration::from_secs(10);

/// The latency that each hole adds if control records fill it. They are sent only after the
/// preceding batch was acknowledged, and the next batch waits for them in turn.
pub const HOLE_TIME: Duration = Duration::from_millis(1);

/// The fixed time of a takeover: registering as a broker, the elections, and handing the partitions
/// back.
pub const TAKEOVER_TIME: Duration = Duration::from_secs(2);

/// The time that each partition adds to its takeover.
pub const LED_PARTITION_TIME: Duration = Duration::from_millis(40);

/// The speed and size of one kind of filler, per broker host.
#[derive(Clone, Copy, Debug)]
struct Rate {
    offsets_per_second: u64,
    bytes_per_hundred: u64,
}

const CONTROL_RECORDS: Rate = Rate {
    offsets_per_second: 50_000,
    bytes_per_hundred: 7_800,
};

const EMPTY_RECORDS: Rate = Rate {
    offsets_per_second: 10_000_000,
    bytes_per_hundred: 84,
};

/// Fillers for holes, which the log cleaner removes. The speed includes the cleaner's pass.
const BULK_FILLERS: Rate = Rate {
    offsets_per_second: 1_100_000,
    bytes_per_hundred: 190,
};

/// `mirror.fill.method`
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Method {
    /// Appends the cheapest filler that no consumer sees. Needs no controllers.
    #[default]
    Append,
    /// Leads the partition as a broker, and leaves the offsets out.
    Takeover,
    /// Writes control records into every hole and gap.
    ControlRecords,
}

impl Method {
    /// The value in the configuration.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Append => "append",
            Self::Takeover => "takeover",
            Self::ControlRecords => "control-records",
        }
    }
}

/// Says whether a partition's log may hold fillers that consumers can see, and how far their
/// removal has come. It is stored in the state topic.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum FillStage {
    /// The log has no such fillers.
    #[default]
    None,
    /// A gap is being filled like a lead-in, with empty records that a trim then removes. A lead-in
    /// has this stage only if it needs a read fence.
    Gap,
    /// Holes are filled in bulk.
    Filling,
    /// The holes are filled. One more append must roll the last segment that has fillers, because
    /// the log cleaner skips the active segment.
    Closing,
    /// The cleaner removes the fillers.
    Cleaning,
}

impl FillStage {
    /// True if only the destination's cleaner can remove the fillers.
    pub const fn needs_cleaner(self) -> bool {
        matches!(self, Self::Filling | Self::Closing | Self::Cleaning)
    }

    /// The number that stands for this stage in the state topic and in truemirror's own API.
    pub const fn number(self) -> i8 {
        match self {
            Self::None => 0,
            Self::Gap => 1,
            Self::Filling => 2,
            Self::Closing => 3,
            Self::Cleaning => 4,
        }
    }

    /// An unknown stage from a newer version reads as `Cleaning`, which ends only when no replica
    /// has a filler.
    pub const fn from_number(number: i8) -> Self {
        match number {
            0 => Self::None,
            1 => Self::Gap,
            2 => Self::Filling,
            3 => Self::Closing,
            _ => Self::Cleaning,
        }
    }
}

/// Where the offsets without records are.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Below the source's log start offset, in a new copy.
    LeadIn,
    /// Between the end of a copy and the start of the source's log.
    Gap,
    /// Between records.
    Holes,
}

/// How the copy gets past offsets without records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FillStrategy {
    /// A takeover: truemirror leads the partition and skips the offsets, without writing fillers.
    Leave,
    /// Large batches of empty records, which DeleteRecords or the log cleaner removes.
    Bulk,
    /// One control record for each offset.
    Control,
}

/// The offsets without records that a partition still has to get past.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FillRange {
    pub kind: Kind,
    /// The number of offsets without a record.
    pub missing: u64,
    /// The number of holes that these offsets form.
    pub holes: u64,
}

impl FillRange {
    /// One hole from `first_offset` up to `end_offset`.
    pub fn between(kind: Kind, first_offset: i64, end_offset: i64) -> Self {
        let missing = count(end_offset.saturating_sub(first_offset));
        Self {
            kind,
            missing,
            holes: missing.min(1),
        }
    }
}

/// Counts of the offsets and holes in a part of a log, from which the rest is estimated.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Sample {
    /// All offsets, with and without records.
    pub offsets: u64,
    pub missing: u64,
    pub holes: u64,
}

impl Sample {
    pub fn add_records(&mut self, offsets: i64) {
        self.offsets = self.offsets.saturating_add(count(offsets));
    }

    pub fn add_hole(&mut self, offsets: i64) {
        let offsets = count(offsets);
        self.offsets = self.offsets.saturating_add(offsets);
        self.missing = self.missing.saturating_add(offsets);
        self.holes = self.holes.saturating_add(offsets.min(1));
    }

    /// Extrapolates the holes of the sample to `remaining` offsets.
    pub fn fill_range(self, remaining: i64) -> FillRange {
        let remaining = count(remaining);
        FillRange {
            kind: Kind::Holes,
            missing: scaled(self.missing, remaining, self.offsets),
            holes: scaled(self.holes, remaining, self.offsets),
        }
    }
}

/// The settings and conditions that determine which strategies a partition can use now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FillConditions {
    pub method: Method,
    /// `mirror.fill.threshold`
    pub threshold: Duration,
    /// The number of partitions of the topic. The time for one partition is multiplied by it,
    /// because the partitions of a topic tend to be alike and share the same brokers.
    pub partitions: u32,
    /// The destination has not rejected a takeover recently.
    pub may_lead: bool,
    /// `FillStrategy::Bulk` is safe, because no consumer will see its fillers.
    pub may_bulk: bool,
    /// The number of offsets in the source's log.
    pub source_offsets: i64,
    /// The time that filling the holes of the range would take, at the measured speed of the
    /// destination.
    pub measured: Duration,
    /// A switch or failover is waiting for this partition to catch up.
    pub is_awaited: bool,
    /// The range belongs to the initial sync of the partition, or to its repair.
    pub is_initial: bool,
    /// The source's log has transaction markers, so its consumers are used to control records.
    pub has_transactions: bool,
    /// A takeover may serve the records. It would otherwise show them to unauthenticated clients.
    pub may_serve: bool,
}

impl FillConditions {
    /// The method for this kind of range. Only holes need a takeover that serves records.
    pub fn method_for(self, kind: Kind) -> Method {
        match (self.method, kind) {
            (Method::Takeover, Kind::Holes) if !self.may_serve => Method::Append,
            (method, _) => method,
        }
    }
}

/// Where a partition has control records for holes between old records. Brokers stamp them with
/// their own clock, so a lookup for an earlier time can end at one of them. The default is none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ControlRecords {
    /// They lie below this offset.
    pub end_offset: i64,
    /// None of them has a later timestamp, in milliseconds since 1970.
    pub until_ms: i64,
}

/// True if control records for this range could break offset lookups by timestamp.
pub fn breaks_timestamp_lookups(fill_range: FillRange, conditions: FillConditions) -> bool {
    fill_range.kind == Kind::Gap && conditions.source_offsets >= BACKLOG
}

/// Chooses how the copy gets past a range of offsets without records.
pub fn choose(fill_range: FillRange, conditions: FillConditions) -> FillStrategy {
    // A takeover is also used for a range that has proved slower than estimated.
    let time_limit = if conditions.is_awaited {
        TAKEOVER_TIME
    } else {
        conditions.threshold
    };
    let method = conditions.method_for(fill_range.kind);
    let may_lead = method == Method::Takeover && conditions.may_lead;
    if may_lead && conditions.measured > time_limit {
        return FillStrategy::Leave;
    }

    if fill_range.kind == Kind::Holes && conditions.is_initial && !conditions.is_awaited {
        if may_lead {
            return FillStrategy::Leave;
        }
        if method == Method::Append && conditions.may_bulk && !conditions.has_transactions {
            return FillStrategy::Bulk;
        }
    }

    if !is_slow(fill_range, conditions) && !breaks_timestamp_lookups(fill_range, conditions) {
        return fallback_strategy(fill_range.kind);
    }

    match (method, fill_range.kind) {
        _ if may_lead => FillStrategy::Leave,
        (Method::Append, _) | (Method::Takeover, Kind::Gap) if conditions.may_bulk => {
            FillStrategy::Bulk
        }
        (_, kind) => fallback_strategy(kind),
    }
}

/// True if plain appends would take longer than the threshold for the whole topic. A partition that
/// needs at most a tenth of the threshold is never slow, so that a short backlog in a topic with
/// many partitions does not trigger a takeover.
pub fn is_slow(fill_range: FillRange, conditions: FillConditions) -> bool {
    let time = cost(fill_range, fallback_strategy(fill_range.kind)).time;
    time.saturating_mul(conditions.partitions.max(1)) > conditions.threshold
        && time > conditions.threshold / 10
}

/// The strategy that is always available, because it needs neither the controllers nor the log
/// cleaner.
const fn fallback_strategy(kind: Kind) -> FillStrategy {
    match kind {
        Kind::LeadIn => FillStrategy::Bulk,
        Kind::Gap | Kind::Holes => FillStrategy::Control,
    }
}

/// The cost of a range for one partition on one replica, excluding the records themselves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Cost {
    pub time: Duration,
    /// The size of the fillers at the peak.
    pub disk_bytes: u64,
    /// The size of the fillers that stay in the log.
    pub kept_bytes: u64,
}

/// Estimates the time and disk space for getting past the range with this strategy. For
/// [`FillStrategy::Leave`], the time is that of a takeover with this partition alone.
pub fn cost(fill_range: FillRange, strategy: FillStrategy) -> Cost {
    let (rate, holes) = match (strategy, fill_range.kind) {
        (FillStrategy::Leave, _) => {
            return Cost {
                time: TAKEOVER_TIME.saturating_add(LED_PARTITION_TIME),
                disk_bytes: 0,
                kept_bytes: 0,
            };
        }
        (FillStrategy::Bulk, Kind::LeadIn | Kind::Gap) => (EMPTY_RECORDS, 0),
        (FillStrategy::Bulk, Kind::Holes) => (BULK_FILLERS, 0),
        (FillStrategy::Control, _) => (CONTROL_RECORDS, fill_range.holes),
    };

    let nanos = scaled(fill_range.missing, 1_000_000_000, rate.offsets_per_second);
    let pauses = HOLE_TIME.saturating_mul(u32::try_from(holes).unwrap_or(u32::MAX));
    let disk_bytes = scaled(fill_range.missing, rate.bytes_per_hundred, 100);
    let stays = strategy == FillStrategy::Control && fill_range.kind == Kind::Holes;
    Cost {
        time: Duration::from_nanos(nanos).saturating_add(pauses),
        disk_bytes,
        kept_bytes: if stays { disk_bytes } else { 0 },
    }
}

/// Describes the progress through the offsets from `first` up to `end`, with the remaining time at
/// the speed so far.
pub fn progress(what: &str, first: i64, reached: i64, end: i64, spent: Duration) -> String {
    let done = count(reached.saturating_sub(first));
    let left = count(end.saturating_sub(reached));
    let last = end.saturating_sub(1);
    let text = format!("{what}, {first} to {last}: {left} left");

    // The first few offsets say nothing about the speed, and the rest would seem to take years. A
    // record before the first hole, for example, is copied immediately.
    if done <= left / 1_000 {
        return text;
    }

    let spent_ms = u64::try_from(spent.as_millis()).unwrap_or(u64::MAX);
    let rest = Duration::from_millis(scaled(spent_ms, left, done));
    format!("{text}, about {}", rough_time(rest))
}

/// An estimate in its two largest units, rounded up to a second first: "13m 20s", "2days 5h".
pub fn rough_time(time: Duration) -> String {
    let seconds = time
        .as_secs()
        .saturating_add(u64::from(time.subsec_nanos() > 0));
    let days = seconds / 86_400;
    let units = [
        (days, if days == 1 { "day" } else { "days" }),
        (seconds / 3_600 % 24, "h"),
        (seconds / 60 % 60, "m"),
        (seconds % 60, "s"),
    ];

    let two_largest = units.iter().skip_while(|(number, _)| *number == 0).take(2);
    two_largest
        .filter(|(number, _)| *number > 0)
        .map(|(number, unit)| format!("{number}{unit}"))
        .reduce(|first, second| format!("{first} {second}"))
        .unwrap_or_else(|| "0s".to_owned())
}

fn count(offsets: i64) -> u64 {
    u64::try_from(offsets).unwrap_or(0)
}

/// `value * times / per`, rounded up; 0 if `per` is 0.
pub(crate) fn scaled(value: u64, times: u64, per: u64) -> u64 {
    if per == 0 {
        return 0;
    }
    let product = u128::from(value).saturating_mul(u128::from(times));
    u64::try_from(product.div_ceil(u128::from(per))).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fill_range(kind: Kind, missing: u64, holes: u64) -> FillRange {
        FillRange {
            kind,
            missing,
            holes,
        }
    }

    fn conditions_for(method: Method) -> FillConditions {
        FillConditions {
            measured: Duration::ZERO,
            is_awaited: false,
            method,
            threshold: THRESHOLD,
            partitions: 1,
            may_lead: true,
            may_bulk: true,
            source_offsets: 0,
            is_initial: false,
            has_transactions: false,
            may_serve: true,
        }
    }

    #[test]
    fn each_fill_method_chooses_its_strategy_for_a_large_offset_range() {
        use FillStrategy::{Bulk, Control, Leave};
        // The method, `may_lead`, `may_bulk`, and the expected strategies for a lead-in, a gap and
        // holes.
        for (method, may_lead, may_bulk, wanted) in [
            (Method::Takeover, true, true, [Leave, Leave, Leave]),
            (Method::Takeover, true, false, [Leave, Leave, Leave]),
            (Method::Takeover, false, true, [Bulk, Bulk, Control]),
            (Method::Takeover, false, false, [Bulk, Control, Control]),
            (Method::Append, true, true, [Bulk, Bulk, Bulk]),
            (Method::Append, true, false, [Bulk, Control, Control]),
            (Method::ControlRecords, true, true, [Bulk, Control, Control]),
        ] {
            let conditions = FillConditions {
                may_lead,
                may_bulk,
                ..conditions_for(method)
            };
            let kinds = [Kind::LeadIn, Kind::Gap, Kind::Holes];
            let strategies =
                |missing| kinds.map(|kind| choose(fill_range(kind, missing, 1), conditions));
            assert_eq!(strategies(2_000_000_000), wanted, "{conditions:?}");
            assert_eq!(
                strategies(1_000),
                [Bulk, Control, Control],
                "{conditions:?}"
            );
        }
    }

    #[test]
    fn an_initial_sync_avoids_control_records_even_for_one_hole() {
        use FillStrategy::{Bulk, Control, Leave};
        let cases: [(_, fn(&mut FillConditions), _); 9] = [
            (Method::Append, |_| {}, Bulk),
            (Method::Append, |one| one.has_transactions = true, Control),
            (Method::Append, |one| one.may_bulk = false, Control),
            (Method::Append, |one| one.is_initial = false, Control),
            (Method::Takeover, |one| one.has_transactions = true, Leave),
            (Method::Takeover, |one| one.may_serve = false, Bulk),
            (Method::Takeover, |one| one.may_lead = false, Control),
            (Method::Takeover, |one| one.is_awaited = true, Control),
            (Method::ControlRecords, |_| {}, Control),
        ];

        for (method, change, wanted) in cases {
            let mut conditions = FillConditions {
                is_initial: true,
                ..conditions_for(method)
            };
            change(&mut conditions);
            let chosen = choose(fill_range(Kind::Holes, 1, 1), conditions);
            assert_eq!(chosen, wanted, "{conditions:?}");
        }
    }

    #[test]
    fn filling_missing_offsets_is_slow_if_the_whole_topic_would_exceed_the_threshold() {
        // The range, the topic's partition count, the threshold in seconds.
        for (fill_range, partitions, threshold, wanted) in [
            (fill_range(Kind::LeadIn, 100_000_000, 1), 1, 10, false),
            (fill_range(Kind::LeadIn, 100_000_001, 1), 1, 10, true),
            (fill_range(Kind::LeadIn, 20_000_000, 1), 6, 10, true),
            (fill_range(Kind::LeadIn, 10_000_000, 1), 1_000, 10, false),
            (fill_range(Kind::Gap, 600_000, 1), 1, 10, true),
            (fill_range(Kind::Holes, 20_000, 1), 1, 10, false),
            (fill_range(Kind::Holes, 20_000, 20_000), 1, 10, true),
            (fill_range(Kind::LeadIn, 1, 1), 0, 0, true),
            (fill_range(Kind::Holes, 0, 0), 1, 0, false),
            (
                fill_range(Kind::Holes, u64::MAX, u64::MAX),
                u32::MAX,
                10,
                true,
            ),
        ] {
            let conditions = FillConditions {
                partitions,
                threshold: Duration::from_secs(threshold),
                ..conditions_for(Method::Append)
            };
            assert_eq!(
                is_slow(fill_range, conditions),
                wanted,
                "{fill_range:?} {conditions:?}"
            );
        }
    }

    #[test]
    fn estimates_the_time_and_disk_space_of_each_fill_strategy() {
        let changelog = fill_range(Kind::Holes, 55_000_000, 60_000);
        let gap = fill_range(Kind::Gap, 1_000_000_000, 1);
        for (fill_range, strategy, wanted) in [
            (changelog, FillStrategy::Leave, (2, 0, 0)),
            (changelog, FillStrategy::Bulk, (50, 104_500_000, 0)),
            (
                changelog,
                FillStrategy::Control,
                (1_160, 4_290_000_000, 4_290_000_000),
            ),
            (gap, FillStrategy::Bulk, (100, 840_000_000, 0)),
            (gap, FillStrategy::Control, (20_000, 78_000_000_000, 0)),
        ] {
            let cost = cost(fill_range, strategy);
            let found = (cost.time.as_secs(), cost.disk_bytes, cost.kept_bytes);
            assert_eq!(found, wanted, "{fill_range:?} {strategy:?}");
        }
    }

    #[test]
    fn the_missing_offsets_in_a_sample_are_extrapolated_to_the_rest_of_the_log() {
        assert_eq!(
            Sample::default().fill_range(9),
            fill_range(Kind::Holes, 0, 0)
        );
        let mut sample = Sample::default();
        sample.add_hole(999);
        sample.add_records(1);
        sample.add_hole(0);
        sample.add_hole(-5);
        for (remaining, missing, holes) in [
            (-1, 0, 0),
            (1, 1, 1),
            (1_000, 999, 1),
            (1 << 60, 1_151_768_583_102_240_130, 1_152_921_504_606_847),
        ] {
            let wanted = fill_range(Kind::Holes, missing, holes);
            assert_eq!(sample.fill_range(remaining), wanted);
        }
    }

    #[test]
    fn progress_shows_the_remaining_time_once_the_speed_is_known() {
        for (reached, end, wanted) in [
            (0, 100, "x, 0 to 99: 100 left"),
            (1, 2_000_000, "x, 0 to 1999999: 1999999 left"),
            (25, 100, "x, 0 to 99: 75 left, about 30s"),
            (100, 100, "x, 0 to 99: 0 left, about 0s"),
            (
                10_000_000_000,
                300_000_000_000,
                "x, 0 to 299999999999: 290000000000 left, about 4m 50s",
            ),
        ] {
            let spent = Duration::from_secs(10);
            assert_eq!(progress("x", 0, reached, end, spent), wanted);
        }
    }

    #[test]
    fn a_time_estimate_shows_its_two_largest_units() {
        for (millis, wanted) in [
            (1, "1s"),
            (60_000, "1m"),
            (3_601_000, "1h"),
            (3_661_000, "1h 1m"),
            (90_000_000, "1day 1h"),
            (172_800_000, "2days"),
        ] {
            assert_eq!(rough_time(Duration::from_millis(millis)), wanted);
        }
    }

    #[test]
    fn an_unknown_fill_stage_number_is_read_as_waiting_for_the_log_cleaner() {
        for number in 0..=4 {
            assert_eq!(FillStage::from_number(number).number(), number);
        }
        assert_eq!(FillStage::from_number(5), FillStage::Cleaning);
    }

    #[test]
    fn expired_offsets_before_many_records_are_not_filled_with_control_records_by_default() {
        let gap = FillRange::between(Kind::Gap, 5, 6);
        for (method, source_offsets, strategy) in [
            (Method::Append, 999, FillStrategy::Control),
            (Method::Append, 1_000, FillStrategy::Bulk),
            (Method::Takeover, 1_000, FillStrategy::Leave),
            (Method::ControlRecords, 1_000, FillStrategy::Control),
        ] {
            assert_eq!(
                choose(
                    gap,
                    FillConditions {
                        source_offsets,
                        ..conditions_for(method)
                    }
                ),
                strategy,
                "{method:?}"
            );
        }
    }
}
