//! Classifies the mirror requests: which of them change something on an operator's behalf, and
//! where their responses have the results. The command line and the daemon that serves the requests
//! both use this, so they agree on which of them writes a command to the audit log.

use std::sync::Arc;

use super::changes::{
    DeleteClusterMirrorRequest, MirrorTopicResult, PauseMirrorTopicsRequest,
    RecoverMirrorTopicsRequest, ResumeMirrorTopicsRequest, StartMirrorTopicsRequest, StopKind,
    StopMirrorTopicsRequest,
};
use super::commands::{CheckOperatorRequest, ReportCommandRequest};
use super::failovers::{
    AbandonSourceRequest, BeginSwitchRequest, CancelSwitchRequest, DescribeCopiesRequest,
    DescribeSignsRequest, DescribeStopsRequest,
};
use super::followers::DescribeFollowersRequest;
use super::migration::DescribeApplicationsRequest;
use super::migration::FinishMirrorRequest;
use super::permits::PermitRepairsRequest;
use super::readiness::DescribeReadinessRequest;
use super::states::{ReadMirrorStatesRequest, WriteMirrorStatesRequest};
use super::views::{DescribeClusterMirrorsRequest, ListClusterMirrorsRequest};
use crate::schema::Request;
use crate::switch_record::SwitchResult;

/// The action that an operator requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OperatorAction {
    Start,
    Pause,
    Resume,
    Recover,
    Delete,
    /// A switch.
    Switch,
    /// A switch or failover to the source of a running switch.
    CancelSwitch,
    Failover,
    /// `truemirror finish`.
    Finish,
    /// The second request of `failover --abandon-source`, which ends the wait for the source's last
    /// records.
    AbandonSource,
}

impl OperatorAction {
    /// Returns the command name to log. `typed` is the name that the operator typed. It is used
    /// only if it is an alias for this action, so that a caller cannot pass a failover off as a
    /// pause.
    pub fn command(self, typed: Option<&str>) -> &'static str {
        match self {
            Self::Start => "start",
            Self::Pause => "pause",
            Self::Resume => "resume",
            Self::Recover => "recover",
            Self::Delete => "delete",
            Self::Switch => "switch",
            Self::CancelSwitch if typed == Some("switch") => "switch",
            Self::Finish => "finish",
            Self::Failover | Self::CancelSwitch | Self::AbandonSource => match typed {
                Some("stop") => "stop",
                Some("promote") => "promote",
                _ => "failover",
            },
        }
    }
}

/// A change request, or its dry run.
#[derive(Clone, Debug)]
pub struct RequestedChange {
    pub act: OperatorAction,
    pub mirror: Arc<str>,
    pub dry_run: bool,
}

/// The part of a response that says more than its error code.
#[derive(Clone, Copy, Debug)]
pub enum ChangeResults<'r> {
    None,
    Topics(&'r [MirrorTopicResult]),
    Switch(&'r SwitchResult),
}

/// Any request that the daemon serves.
pub trait MirrorRequest: Request {
    /// `None` unless this request changes something for an operator.
    fn change(&self) -> Option<RequestedChange> {
        None
    }

    /// False if an observer may send this request, as it may a dry run.
    fn needs_operator(&self) -> bool {
        self.change().is_some_and(|change| !change.dry_run)
    }

    fn results(_: &Self::Response) -> ChangeResults<'_> {
        ChangeResults::None
    }
}

impl MirrorRequest for CheckOperatorRequest {
    fn needs_operator(&self) -> bool {
        true
    }
}
impl MirrorRequest for DescribeApplicationsRequest {}
impl MirrorRequest for DescribeClusterMirrorsRequest {}
impl MirrorRequest for DescribeCopiesRequest {}
impl MirrorRequest for DescribeFollowersRequest {}
impl MirrorRequest for DescribeReadinessRequest {}
impl MirrorRequest for DescribeSignsRequest {}
impl MirrorRequest for DescribeStopsRequest {}
impl MirrorRequest for ListClusterMirrorsRequest {}
/// This request only approves the removal of diverged records, and is not logged as a change. The
/// command sends its actual request next, and that one is logged.
impl MirrorRequest for PermitRepairsRequest {
    fn needs_operator(&self) -> bool {
        true
    }
}
impl MirrorRequest for ReadMirrorStatesRequest {}
impl MirrorRequest for ReportCommandRequest {}
impl MirrorRequest for WriteMirrorStatesRequest {}

macro_rules! changing_calls {
    ($($request:ident: $act:ident $(, $results:ident($field:ident))?;)+) => {$(
        impl MirrorRequest for $request {
            fn change(&self) -> Option<RequestedChange> {
                Some(RequestedChange {
                    act: OperatorAction::$act,
                    mirror: Arc::clone(&self.mirror_name),
                    dry_run: self.dry_run,
                })
            }

            $(fn results(response: &Self::Response) -> ChangeResults<'_> {
                ChangeResults::$results(&response.$field)
            })?
        }
    )+};
}

changing_calls! {
    StartMirrorTopicsRequest: Start, Topics(topics);
    PauseMirrorTopicsRequest: Pause, Topics(topics);
    ResumeMirrorTopicsRequest: Resume, Topics(topics);
    RecoverMirrorTopicsRequest: Recover, Topics(topics);
    FinishMirrorRequest: Finish, Topics(topics);
    DeleteClusterMirrorRequest: Delete;
    CancelSwitchRequest: CancelSwitch;
}

impl MirrorRequest for BeginSwitchRequest {
    fn change(&self) -> Option<RequestedChange> {
        Some(RequestedChange {
            act: OperatorAction::Switch,
            mirror: Arc::clone(&self.mirror_name),
            dry_run: self.dry_run,
        })
    }

    /// A preparation is sent as a dry run, but it syncs configs and offsets.
    fn needs_operator(&self) -> bool {
        !self.dry_run || self.preparation_id != 0
    }

    fn results(response: &Self::Response) -> ChangeResults<'_> {
        ChangeResults::Switch(&response.switch)
    }
}

impl MirrorRequest for StopMirrorTopicsRequest {
    fn change(&self) -> Option<RequestedChange> {
        let act = match self.kind() {
            StopKind::Failover => OperatorAction::Failover,
            StopKind::Switch => OperatorAction::Switch,
        };
        Some(RequestedChange {
            act,
            mirror: Arc::clone(&self.mirror_name),
            dry_run: self.dry_run,
        })
    }

    fn results(response: &Self::Response) -> ChangeResults<'_> {
        if response.switch == SwitchResult::default() {
            ChangeResults::Topics(&response.topics)
        } else {
            ChangeResults::Switch(&response.switch)
        }
    }
}

impl MirrorRequest for AbandonSourceRequest {
    fn change(&self) -> Option<RequestedChange> {
        Some(RequestedChange {
            act: OperatorAction::AbandonSource,
            mirror: Arc::clone(&self.mirror_name),
            dry_run: false,
        })
    }
}
