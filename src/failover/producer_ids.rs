//! Keeps the standby's producer IDs above those of the active cluster. A running producer keeps its
//! ID when it moves to the standby. If another producer had the same ID there, the broker would drop
//! batches as duplicates. So this job requests IDs from the standby and discards them until it is
//! far enough ahead.
//!
//! It runs in the process that coordinates the mirror, and holds no lock, so it cannot delay a
//! failover. `domain::failover::producer_ids` chooses the margin.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::try_join_all;
use tokio::time::{Instant, sleep, sleep_until};
use tracing::info;
use truemirror_domain::state_topic::state::DesiredState;
use truemirror_domain::state_topic::values::TopicValue;

use kafka_protocol::messages::InitProducerIdRequest;
use truemirror_domain::comparison::ClusterDifference;
use truemirror_domain::error_chain::chain;
use truemirror_domain::failback::snapshot::Direction;
use truemirror_domain::failover::producer_ids::{
    CHASING, ChaseGuard, IDS_PER_SECOND, IdLevels, MARGIN, UNCOMPARED,
};
use truemirror_domain::state_topic::differences::DifferenceKind;
use truemirror_domain::types::BrokerId;
use truemirror_kafka::cluster::{Cluster, Lane};
use truemirror_sync::jobs::context::MirrorContext;
use truemirror_sync::jobs::periodic::{Pause, Periodic, repeat};
use truemirror_wire::error_code::ErrorCode;

/// The pause between two checks of the clusters' roles, and before a retry.
const PAUSE: Duration = Duration::from_secs(1);

/// Each round of the job requests IDs from the standby for one second, in this many bursts.
const BURSTS_PER_ROUND: i64 = 20;
const BURST_TIME: Duration = Duration::from_millis(50);
const IDS_PER_BURST: i64 = IDS_PER_SECOND / BURSTS_PER_ROUND;

/// How often to ask a broker for IDs. It has none to hand out while it fetches its next block of
/// IDs from the controller.
const ATTEMPTS: usize = 20;

/// The latest producer ID that each broker has handed out.
type LastIds = BTreeMap<BrokerId, i64>;

/// Why the standby is not known to be far enough ahead.
enum MarginProblem {
    /// The IDs have not been compared since the destination became the standby.
    Uncompared,
    /// The job has paused, because the active cluster's IDs keep up with those of the standby.
    Chasing(IdLevels),
    /// The cause is known, such as IDs that are still too low or a missing permission.
    Known(String),
    /// A request failed. After a proof of the margin, this is reported only if it persists.
    Unanswered(String),
}

/// Runs until the mirror stops.
#[truemirror_host::boxed]
pub async fn run(context: MirrorContext) {
    let job = IdJob {
        context: &context,
        highest_active: 0,
        goal: None,
        has_margin: false,
        chase_guard: ChaseGuard::default(),
        started_at: Instant::now(),
        next_comparison: None,
    };
    repeat(&context, job).await;
}

struct IdJob<'j> {
    context: &'j MirrorContext,
    /// The highest producer ID seen on the active cluster, including on brokers that have since
    /// gone down.
    highest_active: i64,
    /// The ID that the standby's brokers are advancing to.
    goal: Option<i64>,
    /// The last comparison has found the standby far enough ahead.
    has_margin: bool,
    chase_guard: ChaseGuard,
    started_at: Instant,
    /// When to compare the IDs of both clusters again. `None` until the first comparison since the
    /// destination became the standby.
    next_comparison: Option<Instant>,
}

impl Periodic for IdJob<'_> {
    async fn round(&mut self) -> Pause {
        let MirrorContext { states, mirror, .. } = self.context;
        if !states.coordinates(mirror) {
            return self.rest(MarginProblem::Uncompared);
        }

        // The problem is stored while the destination is active too. `status` then reports it from
        // the first moment after a move, without waiting for this job.
        let (is_source_active, is_standby) = match states.pairing(mirror) {
            Some(pairing) => {
                let plan = pairing.plan();
                let is_active = plan.topics_at(Direction::Source).next().is_some();
                (is_active, plan.standby.is_some())
            }
            None => {
                let is_stopped =
                    |record: &TopicValue| Some(record.desired == DesiredState::Stopped);
                let stopped = states.model().pick_topics(mirror, is_stopped);
                let has = |wanted| stopped.values().any(|is_stopped| *is_stopped == wanted);
                (has(false), !has(true))
            }
        };
        if !is_source_active {
            return self.rest(MarginProblem::Uncompared);
        }
        // Only one cluster may advance its IDs. If each were the standby for some topics, and both
        // advanced, each would chase the other forever.
        if !is_standby {
            let destination = self.context.destination.name();
            let cause = format!("{destination} is not known to be the standby for all topics");
            return self.rest(MarginProblem::Known(cause));
        }

        match self.next_comparison {
            Some(time) if Instant::now() < time => return Pause::UntilChange(PAUSE, Some(time)),
            Some(_) => {}
            None => self.report(Some(MarginProblem::Uncompared)),
        }

        let outcome = Box::pin(self.compare_and_advance()).await;
        let pause = match &outcome {
            Ok(()) if self.goal.is_some() => Duration::ZERO,
            Err(MarginProblem::Unanswered(_)) => PAUSE,
            Ok(()) | Err(_) => self.context.refresh_interval,
        };
        if let Err(warning) = outcome {
            self.report(Some(warning));
        }

        self.next_comparison = Some(Instant::now() + pause);
        Pause::For(pause.min(PAUSE))
    }
}

impl IdJob<'_> {
    fn rest(&mut self, problem: MarginProblem) -> Pause {
        self.goal = None;
        self.has_margin = false;
        self.chase_guard = ChaseGuard::default();
        self.next_comparison = None;
        self.report(Some(problem));
        Pause::UntilChange(PAUSE, Some(Instant::now() + self.context.refresh_interval))
    }

    fn report(&self, problem: Option<MarginProblem>) {
        let difference = problem.map(|problem| self.difference_of(problem));
        self.context.jobs.compared_producer_ids(difference);
    }

    fn difference_of(&self, problem: MarginProblem) -> ClusterDifference {
        let may_pass = self.has_margin && matches!(problem, MarginProblem::Unanswered(_));
        let (name, detail) = match problem {
            MarginProblem::Uncompared => {
                (UNCOMPARED, "the IDs have not been compared yet".to_owned())
            }
            MarginProblem::Chasing(levels) => {
                let detail = format!(
                    "truemirror has stopped advancing {} at ID {}, because {} uses up IDs just as \
                     fast, probably as the standby of another pair",
                    self.context.destination.name(),
                    levels.standby,
                    self.context.source.name()
                );
                (CHASING, detail)
            }
            MarginProblem::Known(detail) | MarginProblem::Unanswered(detail) => {
                (&*self.context.mirror, detail)
            }
        };

        ClusterDifference {
            has_known_cause: !may_pass,
            ..ClusterDifference::named(DifferenceKind::ProducerIds, None, name, detail)
        }
    }

    async fn compare_and_advance(&mut self) -> Result<(), MarginProblem> {
        let MirrorContext {
            source,
            destination,
            mirror,
            ..
        } = self.context;
        let (active, mut standby) = tokio::try_join!(last_ids(source), last_ids(destination))?;

        self.highest_active = active.into_values().fold(self.highest_active, i64::max);
        let levels = IdLevels {
            active: self.highest_active,
            standby: standby.values().copied().min().unwrap_or(0),
        };
        self.has_margin = levels.missing() == 0;
        if self
            .chase_guard
            .is_chasing(levels, self.started_at.elapsed())
        {
            self.goal = None;
            return Err(MarginProblem::Chasing(levels));
        }
        self.report(self.margin_problem(levels));

        self.goal = self.goal.or_else(|| levels.goal());
        let Some(goal) = self.goal else {
            return Ok(());
        };
        if levels.standby >= goal {
            self.goal = None;
            info!(
                %mirror, active = levels.active, standby = levels.standby,
                "the producer IDs of the standby are above those of the active cluster"
            );
            return Ok(());
        }

        for _ in 0..BURSTS_PER_ROUND {
            let burst_end = Instant::now() + BURST_TIME;
            let behind = standby.iter_mut().filter(|(_, id)| **id < goal);
            let Some((broker, id)) = behind.min_by_key(|(_, id)| **id) else {
                break;
            };
            *id = take_ids(destination, *broker, IDS_PER_BURST).await?;
            sleep_until(burst_end).await;
        }
        Ok(())
    }

    fn margin_problem(&self, levels: IdLevels) -> Option<MarginProblem> {
        let seconds = (levels.missing() / IDS_PER_SECOND).max(1);
        (levels.missing() > 0).then(|| {
            MarginProblem::Known(format!(
                "{} is at ID {}, and needs at least {seconds} s to get {MARGIN} ahead of {}, which is \
                 at ID {}",
                self.context.destination.name(),
                levels.standby,
                self.context.source.name(),
                levels.active
            ))
        })
    }
}

/// Takes one ID from each broker.
async fn last_ids(cluster: &Cluster) -> Result<LastIds, MarginProblem> {
    let brokers = Vec::from_iter(cluster.leaders().brokers.keys().copied());
    if brokers.is_empty() {
        let cause = format!("{} has not listed its brokers", cluster.name());
        return Err(MarginProblem::Unanswered(cause));
    }

    let ids = try_join_all(brokers.iter().map(|broker| take_ids(cluster, *broker, 1))).await?;
    Ok(brokers.into_iter().zip(ids).collect())
}

/// Requests up to `count` producer IDs, and returns the highest. This leaves no state on the
/// broker, because the IDs have no transactional ID and never write a record.
async fn take_ids(cluster: &Cluster, broker: BrokerId, count: i64) -> Result<i64, MarginProblem> {
    let name = cluster.name();
    let unanswered = |cause: String| {
        MarginProblem::Unanswered(format!(
            "broker {broker} of {name} gives no producer ID: {cause}"
        ))
    };
    let connection = cluster.broker(broker, Lane::Compare).await;
    let connection = connection.map_err(|error| unanswered(chain(&error).to_string()))?;

    let request = InitProducerIdRequest::default().with_transactional_id(None);
    let timeout = cluster.options().request_timeout;
    let mut last_error = ErrorCode::NONE;
    for _ in 0..ATTEMPTS {
        let responses = try_join_all((0..count).map(|_| connection.call(&request, timeout))).await;
        let responses = responses.map_err(|error| unanswered(chain(&error).to_string()))?;

        let granted = responses
            .iter()
            .filter(|one| ErrorCode(one.error_code).is_none());
        if let Some(highest) = granted.map(|one| one.producer_id.0).max() {
            return Ok(highest);
        }

        last_error = responses
            .last()
            .map_or(last_error, |one| ErrorCode(one.error_code));
        if last_error == ErrorCode::CLUSTER_AUTHORIZATION_FAILED {
            let remedy = cluster.tools().remedy(&["IdempotentWrite"], &["--cluster"]);
            return Err(MarginProblem::Known(format!(
                "truemirror is not authorized to get a producer ID on {name}; {remedy}"
            )));
        }
        sleep(BURST_TIME).await;
    }
    Err(unanswered(last_error.to_string()))
}
