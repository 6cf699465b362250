//! Keeps the fences of the standby: `read_only`, the write fence and the read fence. They differ in
//! whom they deny (`FenceKind::applications`), and `domain::topics::fence` decides which ACLs
//! change.
//!
//! ```text
//! settings, state records --> duties --> ACLs of the standby --> domain::topics::fence
//!                                                                  --> remove, list, create
//! ```
//!
//! 1. One job, in the process that coordinates the mirror, creates all three and keeps them up to
//!    date. The ACL sync extends them to a new principal before it grants that principal access.
//! 2. A deny ACL is listed in the state topic before it is created, and only a listed one is
//!    removed. One that the mirror also syncs belongs to the ACL sync.
//! 3. When a topic is stopped, `sync::topics` removes its fences, which needs only this cluster. It
//!    uses the few filters that `domain::access::deletions` chooses.
//!
//! The fence that a switch sets on its source is in `failover/write_fence`. If a switch has left
//! one here, it is first taken over in `sync/topics/prepare/hand_over.rs`.

mod keeper;
mod standby;
mod standbys;
mod survey;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::Instant;
use truemirror_domain::access::acls::{AclRule, ResourceType};
use truemirror_domain::status::JobName;
use truemirror_domain::topics::desired::TopicSet;
use truemirror_domain::topics::fence::{Duty, FenceKind};

use self::keeper::Keeper;
pub use self::standby::{Settings, StandbyFences};
use crate::access::acl_error::AclError;
use crate::jobs::periodic::{Pause, Periodic, repeat};

/// The least time between two rounds.
const SPACING: Duration = Duration::from_millis(200);

/// Keeps the fences until the mirror stops.
#[truemirror_host::boxed]
pub async fn run(fences: Arc<StandbyFences>) {
    let job = FenceJob {
        fences: &fences,
        prepared_topics: fences.context.topics.clone(),
        keepers: Vec::new(),
    };
    repeat(&fences.context, job).await;
}

impl StandbyFences {
    /// Denies the principals to which these ACLs are about to grant access. A client may already be
    /// retrying on the standby, and would get in between its allow and its deny ACL.
    #[truemirror_host::boxed]
    pub(crate) async fn extend_to(&self, mut rules: BTreeSet<AclRule>) -> Result<(), AclError> {
        rules.retain(|rule| rule.resource_type == ResourceType::Topic);
        let has_topic_acls = !rules.is_empty();
        self.announced.send_replace(rules);
        if !has_topic_acls {
            return Ok(());
        }

        let (_, records) = self
            .context
            .states
            .records_here(&self.context.mirror)
            .await?;
        let extend = async |kind| {
            let mut duties = self.duties(kind, &records);
            duties.retain(|_, duty| *duty == Duty::Enforce);
            if duties.is_empty() {
                return Ok(());
            }

            // Where no deny ACL can fence a topic, the job says so, and waiting would not help.
            Keeper::new(self, kind).update(&duties).await.map(drop)
        };

        // The read fence cannot change while the other site has no process, which must not keep
        // applications without their ACLs. A read of the standby harms no record.
        extend(FenceKind::Read).await.ok();
        extend(FenceKind::Write).await
    }
}

struct FenceJob<'j> {
    fences: &'j StandbyFences,
    prepared_topics: watch::Receiver<Arc<TopicSet>>,
    /// One for each kind of fence, so that a failure of one does not hold back the others. Empty
    /// while another process coordinates the mirror.
    keepers: Vec<Keeper<'j>>,
}

impl Periodic for FenceJob<'_> {
    async fn round(&mut self) -> Pause {
        let context = &self.fences.context;
        self.prepared_topics.mark_unchanged();

        // Until the state topic is loaded, a topic that is no longer mirrored may appear to be.
        if !context.states.coordinates(&context.mirror) || !context.states.model().is_loaded() {
            self.keepers.clear();
            context.jobs.rest(JobName::ReadOnly);
            return Pause::UntilChange(SPACING, None);
        }
        if self.keepers.is_empty() {
            self.keepers = FenceKind::ALL
                .map(|kind| Keeper::new(self.fences, kind))
                .into();
        }

        let records = context.records();
        let mut next_round = Instant::now() + context.refresh_interval;
        for keeper in &mut self.keepers {
            next_round = next_round.min(keeper.check_if_due(&records).await);
        }
        Pause::UntilChange(SPACING, Some(next_round))
    }

    async fn changed(&mut self) {
        if self.prepared_topics.changed().await.is_err() {
            std::future::pending().await
        }
    }
}
