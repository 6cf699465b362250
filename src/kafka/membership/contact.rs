//! The part of `GroupMember` that keeps its session with the group coordinator alive. It sends
//! heartbeats, even during a rebalance, and maps the coordinator's error codes to the member's next
//! step: retry, rejoin or terminate. Each successful heartbeat renews the lease.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};
use tracing::{debug, info, warn};
use truemirror_domain::error_chain::chain;
use truemirror_host::random::random;
use truemirror_wire::error_code::ErrorCode;
use truemirror_wire::schema::Request;

use super::calls::{CallError, MemberError};
use super::holdings::Continuity;
use super::{GroupError, GroupMember, until};
use crate::network::connection::{Connection, Pending};

/// The time between heartbeats while partitions move from one member to another. It is short,
/// because members learn from heartbeats that the next generation has begun, and until then the
/// moving partitions have no owner.
pub(super) const MOVING_INTERVAL: Duration = Duration::from_millis(250);

/// The number of consecutive failures before a warning is logged: about two seconds.
const FAILURES_BEFORE_WARNING: u32 = 7;

/// The same threshold for a coordinator that is moving or loading: about half a minute. A new
/// cluster needs a few seconds to create `__consumer_offsets`.
const SETTLING_FAILURES_BEFORE_WARNING: u32 = 20;

impl GroupMember {
    /// Sends a heartbeat. An error means that the member must rejoin. An unreachable coordinator is
    /// not an error.
    pub(super) async fn heartbeat(&mut self) -> Result<(), MemberError> {
        self.schedule_heartbeat();
        let heartbeat = self.calls.heartbeat(&self.member_id, self.generation);
        let error = match heartbeat.await {
            Ok((sent, ErrorCode::NONE)) => {
                self.lease.renew(sent);
                self.note_success();
                return Ok(());
            }
            Ok((sent, ErrorCode::REBALANCE_IN_PROGRESS)) => {
                self.lease.renew(sent);
                return Err(MemberError::Rejoin("other members are joining or leaving"));
            }
            Ok((_, code)) => self.on_refusal("Heartbeat", code),
            Err(error) => error.into(),
        };

        let MemberError::Retry(error) = error else {
            return Err(error);
        };

        // The member stays in the group. Only the coordinator is unavailable, and the same
        // generation continues on the broker that takes over as coordinator.
        self.calls.forget_coordinator();
        self.note_failure(&error);
        self.pause(self.failures).await;
        self.heartbeat_due = Instant::now();
        Ok(())
    }

    /// Sets the time of the next heartbeat, one interval from now.
    pub(super) fn schedule_heartbeat(&mut self) {
        let now = Instant::now();
        let is_moving = self.moving_until.is_some_and(|until| now < until);
        let usual = self.calls.heartbeat_interval();
        let interval = if is_moving {
            MOVING_INTERVAL.min(usual)
        } else {
            usual
        };
        self.heartbeat_due = now + interval;
    }

    /// Waits for the response to a request that waits for other members, and sends heartbeats
    /// meanwhile.
    pub(super) async fn await_with_heartbeats<R: Request>(
        &mut self,
        connection: &Connection,
        response: Pending<R>,
        generation: i32,
    ) -> Result<R::Response, MemberError> {
        let mut response = pin!(response);
        loop {
            // A heartbeat is useful only if the member has an assignment and has not missed a
            // generation.
            let can_renew_lease = self.generation >= 0 && self.continuity == Continuity::Unbroken;
            let due = can_renew_lease.then_some(self.heartbeat_due);
            tokio::select! {
                response = &mut response => {
                    return response.map_err(|error| self.on_coordinator_lost(error.into()));
                }
                () = until(due) => {}
            }

            self.heartbeat_due = Instant::now() + self.calls.heartbeat_interval();
            let member_id = self.member_id.clone();
            let heartbeat = self.calls.heartbeat(&member_id, generation);
            let heartbeat = tokio::select! {
                response = &mut response => {
                    return response.map_err(|error| self.on_coordinator_lost(error.into()));
                }
                heartbeat = heartbeat => heartbeat,
            };

            match heartbeat {
                Ok((sent, ErrorCode::NONE | ErrorCode::REBALANCE_IN_PROGRESS)) => {
                    self.lease.renew(sent);
                }
                Ok((_, ErrorCode::FENCED_INSTANCE_ID)) => return Err(self.on_fenced()),
                Ok((_, ErrorCode::UNKNOWN_MEMBER_ID)) => self.note_missed_generation(),
                // Either our generation is over and the awaited response is on its way, or the
                // coordinator is moving and the awaited response will report that.
                Ok((_, code)) => debug!(%code, "heartbeat while joining"),
                Err(error) => {
                    // A coordinator that does not respond to heartbeats will not respond to the
                    // pending request either. That request would delay all later ones on its
                    // connection, so close the connection.
                    connection.close();
                    return Err(self.on_coordinator_lost(error));
                }
            }
        }
    }

    /// Notes that another member may own our partitions from now on.
    pub(super) fn note_missed_generation(&mut self) {
        self.lease.close();
        self.continuity = Continuity::Broken;
        // The assignment of an old generation does not show who owns a partition now.
        self.leading = None;
        self.mailbox.set_unowned(0);
    }

    pub(super) fn on_fenced(&mut self) -> MemberError {
        self.note_missed_generation();
        MemberError::Fatal(GroupError::Fenced {
            group_id: Arc::clone(&self.options.group_id),
            sidecar_id: Arc::clone(&self.options.identity.sidecar_id),
        })
    }

    /// Forgets a coordinator that has moved or cannot be reached.
    pub(super) fn on_coordinator_lost(&mut self, error: CallError) -> MemberError {
        self.calls.forget_coordinator();
        error.into()
    }

    /// Interprets an error code of the coordinator.
    pub(super) fn on_refusal(&mut self, api: &'static str, code: ErrorCode) -> MemberError {
        match code {
            ErrorCode::FENCED_INSTANCE_ID => self.on_fenced(),
            ErrorCode::UNKNOWN_MEMBER_ID => {
                self.note_missed_generation();
                self.member_id = "".into();
                MemberError::Rejoin("this member is no longer known to the group")
            }
            ErrorCode::ILLEGAL_GENERATION => {
                self.note_missed_generation();
                MemberError::Rejoin("the group has rebalanced without this member")
            }
            ErrorCode::REBALANCE_IN_PROGRESS => {
                MemberError::Rejoin("other members are joining or leaving")
            }
            ErrorCode::INVALID_SESSION_TIMEOUT
            | ErrorCode::INVALID_GROUP_ID
            | ErrorCode::INCONSISTENT_GROUP_PROTOCOL => MemberError::Fatal(GroupError::Refused {
                group_id: Arc::clone(&self.options.group_id),
                api,
                code,
            }),
            code => self.on_coordinator_lost(CallError::Refused { api, code }),
        }
    }

    /// Counts a failure. Logs one warning after many failures, and no more until the coordinator
    /// responds again.
    pub(super) fn note_failure(&mut self, error: &CallError) {
        self.failures = self.failures.saturating_add(1);
        let message = chain(error);
        let is_settling =
            matches!(error, CallError::Refused { code, .. } if code.is_coordinator_error());
        let warning_threshold = if is_settling {
            SETTLING_FAILURES_BEFORE_WARNING
        } else {
            FAILURES_BEFORE_WARNING
        };

        let group = &self.options.group_id;
        if self.failures >= warning_threshold && !self.warned {
            self.warned = true;
            warn!(%group, error = %message, "cannot join the group, retrying");
        } else {
            debug!(%group, failures = self.failures, error = %message, "group call failed");
        }
    }

    pub(super) fn note_success(&mut self) {
        self.failures = 0;
        if std::mem::take(&mut self.warned) {
            info!(group = %self.options.group_id, "rejoined the group");
        }
    }

    pub(super) async fn pause(&self, failures: u32) {
        let pause = self.options.backoff.pause(failures, random());
        if !pause.is_zero() {
            sleep(pause).await;
        }
    }
}
