//! The truemirror processes of a destination share their partitions through a Kafka group, and this
//! module is one member of it. It uses the classic group protocol with static membership (KIP-345)
//! and cooperative rebalancing (KIP-429). The group coordinator detects dead members. Each
//! successful heartbeat renews its lease. The *work* is the list of partitions that need an owner.
//!
//! ```text
//! find the coordinator -> JoinGroup (identity, owned) -> SyncGroup (assignment) -> heartbeats
//!                             ^                                                         |
//!                             +-- rebalance, released partitions, new work (leader),    |
//!                                 new configuration ------------------------------------+
//! ```
//!
//! - **Joining revokes nothing.** A member keeps working while it joins. Its heartbeats use their
//!   own connection, because a rebalance may last as long as the session of a dead member.
//! - **A move takes two generations.** In the first, the owner loses the partition and no member
//!   gets it. When the owner has released it and rejoined, the new owner gets it.
//! - **A restart keeps the membership.** A process that joins with the ID of another one takes over
//!   its partitions without a rebalance. So an ordinary shutdown sends no LeaveGroup. If the other
//!   process is still alive, it is fenced (FENCED_INSTANCE_ID), but it learns this only from its
//!   next heartbeat, at most a third of the session later. Two live processes with the same ID are
//!   an operator's mistake: the second does not join while the first responds at its advertised
//!   address.
//! - **Assignments follow partition leaders.** One member leads the group and computes the
//!   assignment ([`truemirror_domain::assign`]). It rejoins when partitions or their leaders have
//!   changed so that another assignment is better. After a restart it is still the leader, and the
//!   coordinator tells it to leave the assignment alone (KIP-814, Kafka 3.2). The assignment
//!   contains a fingerprint of the work, which shows whether anything has changed since. Brokers
//!   before 3.2 do not tell a restarted member that it leads. It then joins a second time, and the
//!   broker asks all members to join.

mod calls;
mod contact;
pub mod described;
mod holdings;
mod leading;
mod lease;
mod offering;
mod options;
mod twin;
mod versions;

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::messages::sync_group_request::SyncGroupRequestAssignment;
use kafka_protocol::messages::{JoinGroupRequest, JoinGroupResponse, SyncGroupRequest};
use kafka_protocol::protocol::StrBytes;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until, timeout};
use tokio_util::sync::CancellationToken;
use tracing::{debug, info, warn};
use truemirror_domain::assign::spacing::check_spacing;
use truemirror_domain::error_chain::chain;
use truemirror_wire::error_code::ErrorCode;
use truemirror_wire::schema::Request;

use self::calls::{CallError, Calls, JoinData, MemberError};
use self::contact::MOVING_INTERVAL;
use self::holdings::{Continuity, Mailbox, OwnedPartitions};
pub use self::holdings::{GroupHandle, Identity, Membership};
use self::leading::{LeaderInputs, LeaderState, MemberAssignment};
pub use self::lease::{Lease, boot_time};
use self::offering::Offering;
pub use self::options::{GroupError, GroupOptions, StateTopicName, Wanted};
use crate::cluster::{Cluster, Lane};
use crate::network::connection::Connection;

/// The maximum number of attempts to leave the group. After that, the coordinator removes the
/// member when its session expires.
const LEAVE_TRIES: u32 = 3;

/// Since this version of JoinGroup (Kafka 3.2), the coordinator tells a restarted leader that it
/// leads. In older versions, the response names the process from before the restart.
const NAMES_LEADER: i16 = 9;

/// One member of the group, as a future: see [`GroupMember::run`]. Dropping it ends the lease.
#[derive(Debug)]
pub struct GroupMember {
    options: GroupOptions,
    calls: Calls,
    /// The partitions that need an owner.
    work: watch::Receiver<Wanted>,
    /// False when the sender of `work` is gone.
    work_may_change: bool,
    holdings: OwnedPartitions,
    mailbox: Arc<Mailbox>,
    lease: Lease,
    /// The id that the coordinator gave this process; empty before the first response.
    member_id: StrBytes,
    /// The generation of the last assignment; -1 before the first.
    generation: i32,
    continuity: Continuity,
    /// True if other members are waiting for us to rejoin, usually because they get partitions that
    /// we release.
    awaited: bool,
    /// When revoked partitions count as released, even if their work has not ended.
    give_up_by: Option<Instant>,
    heartbeat_due: Instant,
    /// Set while partitions are moving between members. Until this time the next generation may
    /// begin at any moment, so heartbeats are more frequent.
    moving_until: Option<Instant>,
    /// `None` unless this member leads the group.
    leading: Option<LeaderState>,
    /// Which mirrors this member and the others have announced that they can run.
    offering: Offering,
    /// When the leader next checks whether the assignment still fits the work.
    work_check_due: Option<Instant>,
    work_checked: Instant,
    /// The minimum interval between two checks that changes of the work trigger.
    work_check_spacing: Duration,
    /// The number of consecutive failed requests.
    failures: u32,
    /// True if a warning about these failures has been logged.
    warned: bool,
}

impl Drop for GroupMember {
    fn drop(&mut self) {
        self.lease.close();
    }
}

impl GroupMember {
    /// Returns a member that has not joined yet, and a handle for the tasks that do its work. The
    /// member reads `work` only if it leads.
    pub fn new(
        cluster: Cluster,
        options: GroupOptions,
        work: watch::Receiver<Wanted>,
    ) -> (Self, GroupHandle) {
        let (holdings, mailbox, membership) = OwnedPartitions::new();
        mailbox.set_config_fingerprint(options.identity.config_fingerprint);
        let lease = Lease::new(options.session_timeout);
        let now = Instant::now();

        let handle = GroupHandle {
            mailbox: Arc::clone(&mailbox),
            membership,
            lease: lease.clone(),
        };

        let member = Self {
            calls: Calls::new(cluster, &options),
            options,
            work,
            work_may_change: true,
            holdings,
            mailbox,
            lease,
            member_id: "".into(),
            generation: -1,
            continuity: Continuity::Unbroken,
            awaited: false,
            give_up_by: None,
            heartbeat_due: now,
            moving_until: None,
            leading: None,
            offering: Offering::default(),
            work_check_due: None,
            work_checked: now,
            work_check_spacing: Duration::ZERO,
            failures: 0,
            warned: false,
        };
        (member, handle)
    }

    /// Takes part in the group until `stop`. Then it keeps its static membership for the next
    /// process with this ID. The lease has ended when this returns.
    ///
    /// # Errors
    /// See [`GroupError`].
    #[truemirror_host::boxed]
    pub async fn run(mut self, stop: &CancellationToken) -> Result<(), GroupError> {
        let ended = tokio::select! {
            () = stop.cancelled() => Ok(()),
            error = self.serve() => Err(error),
        };

        match &ended {
            #[cfg(any(test, feature = "testing"))]
            Ok(())
                if self
                    .mailbox
                    .leaves
                    .load(std::sync::atomic::Ordering::Acquire) =>
            {
                self.leave().await
            }
            Ok(()) => {}
            Err(_) => {
                // Another member may own our partitions now.
                self.lease.close();
                self.holdings.assign(Default::default(), Continuity::Broken);
                self.holdings.publish(|membership| membership.leads = false);
            }
        }
        ended
    }

    async fn serve(&mut self) -> GroupError {
        let members = self.describe_group().await.unwrap_or_default();
        if let Some(address) = self.find_twin(&members).await {
            return GroupError::Twin {
                group_id: Arc::clone(&self.options.group_id),
                sidecar_id: Arc::clone(&self.options.identity.sidecar_id),
                address,
            };
        }

        // Each assignment is checked too. This check spares the older processes a rebalance.
        if let Err(older) = self.check_versions(&members) {
            self.wait_for_upgrade(&older).await;
        }

        let mut reason = "started";
        loop {
            match self.run_generation(reason).await {
                Err(MemberError::Fatal(error)) => return error,
                Ok(next) | Err(MemberError::Rejoin(next)) => {
                    let group = &self.options.group_id;
                    debug!(%group, reason = next, "joining the group again");
                    reason = next;
                    // The first retry has no pause.
                    self.failures = self.failures.saturating_add(1);
                    self.pause(self.failures.saturating_sub(1)).await;
                }
                Err(MemberError::OlderMember(older)) => {
                    self.leave().await;
                    self.note_missed_generation();
                    self.member_id = "".into();
                    self.generation = -1;

                    self.wait_for_upgrade(&older).await;
                    reason = "the older members have left";
                }
                Err(MemberError::Retry(error)) => {
                    self.note_failure(&error);
                    self.pause(self.failures).await;
                }
            }
        }
    }

    /// Joins, takes the assignment, and stays until there is a reason to join again.
    async fn run_generation(&mut self, reason: &str) -> Result<&'static str, MemberError> {
        let (connection, joined) = self.join(reason).await?;
        self.sync(&connection, joined).await?;
        self.stay().await
    }

    async fn join(&mut self, reason: &str) -> Result<(Connection, JoinGroupResponse), MemberError> {
        loop {
            let connection = self.calls.connection(Lane::Group).await;
            let connection = connection.map_err(|error| self.on_coordinator_lost(error))?;
            let join_data = JoinData {
                owned: &self.holdings.owned_partitions(),
                generation: self.generation,
                user_data: self.member_data().map_err(CallError::from)?,
                reason,
            };

            let sent = boot_time();
            let pending = self.calls.join(&connection, &self.member_id, join_data)?;
            let response = self
                .await_with_heartbeats(&connection, pending, self.generation)
                .await?;

            match ErrorCode(response.error_code) {
                ErrorCode::NONE => {
                    self.lease.renew(sent);
                    let is_new = self.member_id != response.member_id;
                    self.member_id = response.member_id.clone();
                    let version = connection.version_of::<JoinGroupRequest>();
                    let names_leader = version.is_ok_and(|version| version >= NAMES_LEADER);
                    // An older coordinator does not tell a restarted member that it leads. So a
                    // member that has just received a new id joins once more to find out. If it
                    // does not lead, this changes nothing for the others.
                    if !is_new || names_leader || response.leader == response.member_id {
                        return Ok((connection, response));
                    }
                }
                // The coordinator first gives us an id, and adds us to the group only when we join
                // with this id (KIP-394).
                ErrorCode::MEMBER_ID_REQUIRED if self.member_id != response.member_id => {
                    self.member_id = response.member_id;
                }
                code => return Err(self.on_refusal(JoinGroupRequest::NAME, code)),
            }
        }
    }

    async fn sync(
        &mut self,
        connection: &Connection,
        joined: JoinGroupResponse,
    ) -> Result<(), MemberError> {
        let generation = joined.generation_id;
        let leads = joined.leader == joined.member_id;
        let (computed, assignments) = if leads && !joined.skip_assignment {
            let (computed, assignments) = self.compute_assignments(&joined).await?;
            (Some(computed), assignments)
        } else {
            (None, Vec::new())
        };

        // SyncGroup counts as a heartbeat.
        self.heartbeat_due = Instant::now() + self.calls.heartbeat_interval();
        let sent = boot_time();
        let pending = self
            .calls
            .sync(connection, &self.member_id, generation, assignments);
        let response = self
            .await_with_heartbeats(connection, pending, generation)
            .await?;
        if let Err(code) = ErrorCode(response.error_code).ok() {
            return Err(self.on_refusal(SyncGroupRequest::NAME, code));
        }

        let assignment = MemberAssignment::read(response.assignment, &self.options.state_topic)
            .map_err(CallError::from)?;
        if let Err(older) = self.check_versions(&assignment.members) {
            // The heartbeats need this generation while the partitions are released.
            self.generation = generation;
            return Err(MemberError::OlderMember(older));
        }

        let inherited = || LeaderState::inherited(assignment.work_fingerprint);
        self.leading = leads.then(|| computed.unwrap_or_else(inherited));
        self.count_unowned();
        self.work_check_spacing =
            check_spacing(assignment.members.len(), assignment.partitions.len());
        self.schedule_work_check();

        // The new membership is published before the lease becomes valid, so that no task acts on
        // the partitions of the old one.
        self.apply_assignment(generation, assignment);
        self.lease.open(sent);
        Ok(())
    }

    async fn compute_assignments(
        &mut self,
        joined: &JoinGroupResponse,
    ) -> Result<(LeaderState, Vec<SyncGroupRequestAssignment>), CallError> {
        self.wait_for_work().await;

        let work = self.work.borrow_and_update().clone();
        let offer = self.mailbox.offer();
        let inputs = LeaderInputs {
            work: &work,
            own_offer: offer.as_deref(),
            before: self.leading.as_ref(),
            state_topic: &self.options.state_topic,
        };
        Ok(leading::lead(
            joined.generation_id,
            &joined.members,
            inputs,
        )?)
    }

    /// Waits until the work is known. A process that has just started may lead before it knows the
    /// work. Without the wait, the partitions that it had before its restart would have no owner
    /// until the next generation.
    async fn wait_for_work(&mut self) {
        if self.work_may_change {
            let known = self.work.wait_for(Option::is_some);
            // The result does not matter: after the wait, the leader uses what is known.
            timeout(self.calls.work_timeout(), known).await.ok();
        }
    }

    /// Applies an assignment, and publishes it.
    fn apply_assignment(&mut self, generation: i32, assignment: MemberAssignment) {
        let leads = self.leading.is_some();
        let own_identity = &self.options.identity;
        let known_as = assignment
            .members
            .iter()
            .find(|member| member.sidecar_id == own_identity.sidecar_id);
        // The group may have outdated data about us, such as the address from before a restart. In
        // that case we rejoin to tell the others.
        let is_outdated =
            self.generation < 0 && known_as.is_some_and(|known| known != own_identity);
        let needs_leaders = assignment
            .members
            .iter()
            .any(|member| member.broker_id.is_some());

        self.take_offers(assignment.offers, needs_leaders);
        self.holdings.assign(assignment.partitions, self.continuity);
        self.awaited = assignment.awaited || is_outdated;

        // Members that release partitions join again within this time.
        let release_time = self.options.give_up_timeout + MOVING_INTERVAL * 4;
        self.moving_until = assignment.moving.then(|| Instant::now() + release_time);
        if assignment.moving {
            self.schedule_heartbeat();
        }

        self.generation = generation;
        self.continuity = Continuity::Unbroken;

        // The deadline for releasing partitions starts with the first generation that revoked one.
        // Later generations do not extend it.
        let giving_up = self.holdings.is_giving_up();
        if !giving_up {
            self.give_up_by = None;
        } else if self.give_up_by.is_none() {
            self.give_up_by = Some(Instant::now() + self.options.give_up_timeout);
        }

        self.holdings.publish(|membership| {
            membership.generation = generation;
            membership.leads = leads;
            membership.members = assignment.members;
        });

        self.note_success();
        info!(
            group = %self.options.group_id,
            generation,
            leads,
            held = self.holdings.held_count(),
            giving_up,
            "partitions assigned"
        );
    }

    /// Sends heartbeats until there is a reason to join again.
    async fn stay(&mut self) -> Result<&'static str, MemberError> {
        loop {
            if !self.holdings.is_giving_up() {
                if self.give_up_by.take().is_some() {
                    self.holdings.publish(|_| {});
                }
                if self.awaited {
                    return Ok("other members are waiting for this member to rejoin");
                }
            }

            tokio::select! {
                () = sleep_until(self.heartbeat_due) => self.heartbeat().await?,
                () = self.mailbox.given_up.notified() => {}
                () = self.mailbox.reconfigured.notified() => {
                    self.options.identity.config_fingerprint = self.mailbox.config_fingerprint();
                    return Ok("the configuration has changed");
                }
                () = until(self.give_up_by) => self.force_release(),
                () = until(self.work_check_due) => {
                    if self.needs_rebalance() {
                        return Ok("the work or its leaders have changed");
                    }
                }
                () = self.mailbox.offered.notified() => self.schedule_work_check(),
                changed = self.work.changed(), if self.work_may_change => {
                    self.work_may_change = changed.is_ok();
                    self.schedule_work_check();
                }
            }
        }
    }

    /// Releases all partitions within `give_up_timeout`, and leaves the group.
    async fn leave(&mut self) {
        self.holdings
            .assign(Default::default(), Continuity::Unbroken);
        self.holdings.publish(|membership| membership.leads = false);

        let deadline = Instant::now() + self.options.give_up_timeout;
        while self.holdings.is_giving_up() && Instant::now() < deadline {
            tokio::select! {
                () = sleep_until(self.heartbeat_due) => self.heartbeat_while_leaving().await,
                () = self.mailbox.given_up.notified() => {}
                () = sleep_until(deadline) => self.force_release(),
            }
        }

        self.lease.close();
        self.holdings.publish(|_| {});

        self.send_leave_group().await;
    }

    /// Keeps the lease while the last partitions are released. An error is no reason to join again.
    async fn heartbeat_while_leaving(&mut self) {
        self.heartbeat_due = Instant::now() + self.calls.heartbeat_interval();
        let outcome = self.calls.heartbeat(&self.member_id, self.generation).await;
        if let Ok((sent, ErrorCode::NONE | ErrorCode::REBALANCE_IN_PROGRESS)) = outcome {
            self.lease.renew(sent);
        }
    }

    async fn send_leave_group(&mut self) {
        let after = self.calls.short_timeout();
        let mut last_error = String::new();
        for attempt in 1..=LEAVE_TRIES {
            last_error = match timeout(after, self.calls.leave(&self.member_id)).await {
                Ok(Ok(())) => {
                    info!(group = %self.options.group_id, "left the group");
                    return;
                }
                Ok(Err(error)) => chain(&error).to_string(),
                Err(_) => format!("no response within {after:?}"),
            };
            self.calls.forget_coordinator();
            self.pause(attempt).await;
        }

        info!(
            group = %self.options.group_id, error = %last_error,
            "cannot leave the group: the coordinator removes this process when its session expires"
        );
    }

    /// Publishes how many partitions have no owner. Only the leader knows this number.
    fn count_unowned(&self) {
        let work = self.work.borrow();
        let unowned = match (&self.leading, &*work) {
            (Some(leading), Some(work)) => leading.unowned(work),
            _ => 0,
        };
        self.mailbox.set_unowned(unowned);
    }

    fn schedule_work_check(&mut self) {
        self.work_check_due = Some(self.work_checked + self.work_check_spacing);
    }

    fn needs_rebalance(&mut self) -> bool {
        self.work_check_due = None;
        self.work_checked = Instant::now();
        self.count_unowned();

        if self.has_new_offer() {
            return true;
        }

        let work = self.work.borrow_and_update().clone();
        let (Some(leading), Some(work)) = (&mut self.leading, work) else {
            return false;
        };
        leading.needs_new_assignment(&work, self.mailbox.offer().as_deref())
    }

    fn force_release(&mut self) {
        let forced = self.holdings.release_all_revoking();
        if let Some(example) = forced.first() {
            warn!(
                partitions = forced.len(),
                example = %example,
                after = ?self.options.give_up_timeout,
                "revoked partitions were not released in time: this process gives up their \
                 ownership anyway"
            );
        }
    }
}

/// Waits until `at`, or forever if it is `None`.
async fn until(at: Option<Instant>) {
    match at {
        Some(at) => sleep_until(at).await,
        None => pending().await,
    }
}
