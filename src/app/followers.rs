//! Watches the followers of a pair's shared address. Each process records the polls that it
//! receives. The mirror's coordinator collects them from all processes of the site, and reports a
//! missing or stuck follower to `status`.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;
use truemirror_coordinator::Pairing;
use truemirror_domain::comparison::ClusterDifference;
use truemirror_domain::failback::active::{Answer, Unknown};
use truemirror_domain::failback::polls::{FOLLOWER_TIMEOUT, Poll, PollLog, SitePolls};
use truemirror_domain::failback::snapshot::Direction;
use truemirror_domain::side::Side;
use truemirror_domain::state_topic::differences::DifferenceKind;
use truemirror_sync::jobs::context::MirrorContext;
use truemirror_sync::jobs::periodic::{Pause, Periodic, repeat};
use truemirror_wire::mirror_rpc::DescribeFollowersRequest;

use crate::other_processes::OtherProcesses;

const INTERVAL: Duration = Duration::from_secs(3);

/// The polls for one mirror. Cheap to clone.
#[derive(Clone)]
pub(super) struct Followers {
    mirror: Arc<str>,
    others: OtherProcesses,
    log: Arc<Mutex<PollLog>>,
    started_at: Instant,
}

impl Followers {
    pub(super) fn new(mirror: Arc<str>, others: OtherProcesses) -> Self {
        Self {
            mirror,
            others,
            log: Arc::default(),
            started_at: Instant::now(),
        }
    }

    pub(super) fn record(&self, poll: Poll, answer: &Result<Answer<Side>, Unknown>) {
        let mut log = self.log.lock();
        log.record(poll, answer, self.started_at.elapsed());
    }

    pub(super) fn own_polls(&self) -> SitePolls {
        let log = self.log.lock();
        SitePolls {
            polls: log.recent(self.started_at.elapsed()),
        }
    }

    pub(super) async fn site_polls(&self) -> SitePolls {
        let request = DescribeFollowersRequest {
            mirror_name: Arc::clone(&self.mirror),
            is_forwarded: true,
        };
        let responses = self.others.ask(&request).await;

        let mut site = self.own_polls();
        // A follower that polls only an unreachable process would not learn of a failover.
        for response in responses {
            site.polls.extend(response.into_polls().polls);
        }
        site
    }

    /// Runs until the mirror stops.
    #[truemirror_host::boxed]
    pub(super) async fn watch(self, context: MirrorContext, pairing: Arc<Pairing>) {
        let job = FollowerWatch {
            followers: &self,
            context: &context,
            pairing: &pairing,
            deadline: None,
        };
        repeat(&context, job).await;
    }
}

struct FollowerWatch<'w> {
    followers: &'w Followers,
    context: &'w MirrorContext,
    pairing: &'w Pairing,
    /// When the followers count as missing, unless one polls before. It outlasts the restart of the
    /// process that has received the last poll. `None` while another process coordinates.
    deadline: Option<Instant>,
}

impl Periodic for FollowerWatch<'_> {
    async fn round(&mut self) -> Pause {
        let MirrorContext {
            states,
            mirror,
            jobs,
            ..
        } = self.context;
        let problems = if states.coordinates(mirror) && states.model().is_loaded() {
            self.problems(&self.followers.site_polls().await)
        } else {
            self.deadline = None;
            Vec::new()
        };

        jobs.watched_followers(problems);
        Pause::For(INTERVAL)
    }
}

impl FollowerWatch<'_> {
    fn problems(&mut self, site: &SitePolls) -> Vec<ClusterDifference> {
        let problem = |kind, detail: String| {
            ClusterDifference::named(kind, None, &self.context.mirror, detail).with_known_cause()
        };
        let mut problems = Vec::new();

        if let Some(stuck) = site.stuck_follower() {
            let served = match &stuck.topic {
                Some(topic) => format!("topic {topic}"),
                None => "all topics".to_owned(),
            };
            let detail = format!("it serves {served}, and still polls");
            problems.push(problem(DifferenceKind::FollowerBehind, detail));
        }

        // In a disaster only the standby's site can answer, so the followers must reach that one.
        let is_standby = self
            .pairing
            .plan()
            .topics_at(Direction::Source)
            .next()
            .is_some();
        if self.is_overdue(site) && is_standby {
            let detail = format!(
                "no process there has received a poll of /api/v1/active for {} s",
                FOLLOWER_TIMEOUT.as_secs()
            );
            problems.push(problem(DifferenceKind::FollowerMissing, detail));
        }
        problems
    }

    fn is_overdue(&mut self, site: &SitePolls) -> bool {
        let now = Instant::now();
        let mut deadline = self.deadline.unwrap_or_else(|| now + self.first_wait());

        if let Some(silence) = site.silence() {
            deadline = deadline.max(now + FOLLOWER_TIMEOUT.saturating_sub(silence));
        }
        self.deadline = Some(deadline);
        now >= deadline
    }

    /// A new coordinator keeps reporting what its predecessor has found, until a follower polls.
    fn first_wait(&self) -> Duration {
        let noted = self
            .context
            .states
            .model()
            .differences(&self.context.mirror);
        let mut kinds = noted.keys().map(|subject| subject.kind);
        if kinds.any(|kind| kind == DifferenceKind::FollowerMissing) {
            Duration::ZERO
        } else {
            FOLLOWER_TIMEOUT
        }
    }
}
