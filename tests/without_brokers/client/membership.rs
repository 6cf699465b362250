//! Tests how a truemirror process joins and stays in its Kafka group, against a fake coordinator
//! that injects errors. A member may decide about its partitions only while its lease is valid.

use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use kafka_protocol::messages::describe_groups_response::{DescribedGroup, DescribedGroupMember};
use kafka_protocol::messages::find_coordinator_response::Coordinator;
use kafka_protocol::messages::join_group_response::JoinGroupResponseMember;
use kafka_protocol::messages::{DescribeGroupsRequest, DescribeGroupsResponse};
use kafka_protocol::messages::{
    FindCoordinatorRequest, FindCoordinatorResponse, HeartbeatRequest, HeartbeatResponse,
    JoinGroupRequest, JoinGroupResponse, LeaveGroupRequest, LeaveGroupResponse, SyncGroupRequest,
    SyncGroupResponse,
};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use truemirror_domain::assign::Work;
use truemirror_domain::side::Side;
use truemirror_domain::types::TopicPartition;
use truemirror_kafka::cluster::{Cluster, ClusterOptions};
use truemirror_kafka::membership::{GroupError, GroupHandle, GroupMember, GroupOptions, Identity};
use truemirror_wire::api::admin::text;
use truemirror_wire::consumer_protocol::{
    ConsumerProtocolSubscription, MemberData, decode, encode,
};
use truemirror_wire::error_code::ErrorCode;
use truemirror_wire::schema::Request;

use crate::support::fake_broker::{Asked, FakeBroker, Reply, answer_metadata, metadata};
use crate::support::poll_until;

/// Long enough for a busy machine: a heartbeat succeeds if its response arrives within a quarter of
/// this.
const SESSION: Duration = Duration::from_secs(9);
/// The heartbeat interval.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);

/// The fault that the next request of an API gets.
#[derive(Clone, Copy, Debug)]
enum Fault {
    Code(ErrorCode),
    NoResponse,
    Cut,
}

/// A coordinator of a group whose other members do nothing.
#[derive(Default)]
struct Fake {
    address: Option<SocketAddr>,
    generation: i32,
    fates: BTreeMap<i16, VecDeque<Fault>>,
    asked: Vec<(&'static str, Instant)>,
    /// Member id, number of owned partitions and generation of each JoinGroup.
    joins: Vec<(String, usize, i32)>,
    /// While true, JoinGroup gets no response and heartbeats get REBALANCE_IN_PROGRESS.
    rebalancing: bool,
    mute: bool,
    /// The ID and the version of each member besides the one under test.
    others: Vec<(&'static str, &'static str)>,
}

fn metadata_of(id: &str, version: &str) -> Bytes {
    let data = MemberData {
        sidecar_id: id.into(),
        host: "me".into(),
        port: 1,
        version: version.into(),
        ..Default::default()
    };
    let subscription = ConsumerProtocolSubscription {
        user_data: Some(encode(&data).unwrap()),
        ..Default::default()
    };
    encode(&subscription).unwrap()
}

impl Fake {
    fn met<R: Request>(&mut self, asked: &Asked) -> Option<Result<(), Fault>> {
        if !asked.is::<R>() {
            return None;
        }
        self.asked.push((R::NAME, Instant::now()));
        let fate = self
            .fates
            .get_mut(&R::API_KEY)
            .and_then(VecDeque::pop_front);
        let mute = self.mute.then_some(Fault::NoResponse);
        Some(fate.or(mute).map_or(Ok(()), Err))
    }

    fn answer(&mut self, asked: &Asked) -> Option<Reply> {
        let at = self.address?;
        if let Some(reply) = answer_metadata(asked, &metadata("c", &[(1, at)], "t", &[1])) {
            return Some(reply);
        }
        let code = |fate: Result<(), Fault>| match fate {
            Ok(()) => Ok(ErrorCode::NONE),
            Err(Fault::Code(code)) => Ok(code),
            Err(Fault::NoResponse) => Err(Reply::NoResponse),
            Err(Fault::Cut) => Err(Reply::Close),
        };
        macro_rules! met {
            ($api:ty) => {
                self.met::<$api>(asked).map(code)
            };
        }
        if let Some(fate) = met!(FindCoordinatorRequest) {
            return Some(fate.map_or_else(
                |reply| reply,
                |error_code| {
                    let found = Coordinator::default()
                        .with_node_id(1.into())
                        .with_host(at.ip().to_string().into())
                        .with_port(at.port().into())
                        .with_error_code(error_code.0);
                    let response =
                        FindCoordinatorResponse::default().with_coordinators(vec![found]);
                    asked.answer::<FindCoordinatorRequest>(&response)
                },
            ));
        }
        if asked.is::<DescribeGroupsRequest>() {
            self.asked
                .push((DescribeGroupsRequest::NAME, Instant::now()));
            let members = self.others.iter().map(|(id, version)| {
                DescribedGroupMember::default().with_member_metadata(metadata_of(id, version))
            });
            let group = DescribedGroup::default().with_members(members.collect());
            let response = DescribeGroupsResponse::default().with_groups(vec![group]);
            return Some(asked.answer::<DescribeGroupsRequest>(&response));
        }
        if let Some(fate) = met!(JoinGroupRequest) {
            let request: JoinGroupRequest = asked.body();
            let said: ConsumerProtocolSubscription =
                decode(request.protocols[0].metadata.clone()).unwrap();
            let owned_partitions = said.owned_partitions.iter().map(|t| t.partitions.len());
            let join = (
                request.member_id.to_string(),
                owned_partitions.sum(),
                said.generation_id,
            );
            self.joins.push(join);
            if self.rebalancing {
                return Some(Reply::NoResponse);
            }
            return Some(fate.map_or_else(
                |reply| reply,
                |error_code| {
                    if error_code.is_none() {
                        self.generation += 1;
                    }
                    let own = JoinGroupResponseMember::default()
                        .with_member_id(text("m-1"))
                        .with_group_instance_id(request.group_instance_id)
                        .with_metadata(request.protocols[0].metadata.clone());
                    let others = self.others.iter().filter(|(id, _)| *id != "me");
                    let others = others.map(|(id, version)| {
                        JoinGroupResponseMember::default()
                            .with_member_id(text(id))
                            .with_group_instance_id(Some(text(id)))
                            .with_metadata(metadata_of(id, version))
                    });
                    let response = JoinGroupResponse::default()
                        .with_error_code(error_code.0)
                        .with_generation_id(self.generation)
                        .with_leader(text("m-1"))
                        .with_member_id(text("m-1"))
                        .with_members([own].into_iter().chain(others).collect());
                    asked.answer::<JoinGroupRequest>(&response)
                },
            ));
        }
        if let Some(fate) = met!(SyncGroupRequest) {
            let request: SyncGroupRequest = asked.body();
            return Some(fate.map_or_else(
                |reply| reply,
                |error_code| {
                    let response = SyncGroupResponse::default()
                        .with_error_code(error_code.0)
                        .with_assignment(request.assignments[0].assignment.clone());
                    asked.answer::<SyncGroupRequest>(&response)
                },
            ));
        }
        if let Some(fate) = met!(HeartbeatRequest) {
            let busy = self.rebalancing.then_some(ErrorCode::REBALANCE_IN_PROGRESS);
            return Some(fate.map_or_else(
                |reply| reply,
                |error_code| {
                    let code = busy.unwrap_or(error_code);
                    asked.answer::<HeartbeatRequest>(
                        &HeartbeatResponse::default().with_error_code(code.0),
                    )
                },
            ));
        }
        let fate = met!(LeaveGroupRequest)?;
        let request: LeaveGroupRequest = asked.body();
        assert_eq!(request.members[0].group_instance_id.as_deref(), Some("me"));
        Some(fate.map_or_else(
            |reply| reply,
            |error_code| {
                let response = LeaveGroupResponse::default().with_error_code(error_code.0);
                asked.answer::<LeaveGroupRequest>(&response)
            },
        ))
    }

    fn count(&self, api: &str) -> usize {
        self.asked.iter().filter(|(name, _)| *name == api).count()
    }
}

/// A member of that group.
struct Member {
    fake: Arc<Mutex<Fake>>,
    handle: GroupHandle,
    stop: CancellationToken,
    running: JoinSet<Result<(), GroupError>>,
    _broker: FakeBroker,
    _wanted: watch::Sender<Option<Arc<[Work]>>>,
}

impl Member {
    async fn start(fates: &[(i16, Fault)]) -> Self {
        Self::start_with(Fake::default(), fates).await
    }

    async fn start_beside(id: &'static str, version: &'static str) -> Self {
        let fake = Fake {
            others: vec![(id, version)],
            ..Fake::default()
        };
        Self::start_with(fake, &[]).await
    }

    async fn start_with(fake: Fake, fates: &[(i16, Fault)]) -> Self {
        let fake = Arc::new(Mutex::new(fake));
        for (api, fate) in fates {
            fake.lock()
                .unwrap()
                .fates
                .entry(*api)
                .or_default()
                .push_back(*fate);
        }
        let answering = Arc::clone(&fake);
        let broker = FakeBroker::start(Box::new(move |asked| {
            answering.lock().unwrap().answer(asked)
        }))
        .await;
        fake.lock().unwrap().address = Some(broker.address);
        let mut options = ClusterOptions::new(Side::Destination, vec![broker.address.to_string()]);
        options.request_timeout = Duration::from_secs(5);
        let cluster = Cluster::new(options).unwrap();
        let identity = Identity {
            sidecar_id: "me".into(),
            broker_id: None,
            advertised: "me:1".parse().unwrap(),
            version: "1".into(),
            config_fingerprint: 1,
        };
        let mut options = GroupOptions::new("g", identity);
        options.session_timeout = SESSION;
        let piece = |n| Work {
            partition: TopicPartition::new("t", n),
            leader: None,
        };
        let wanted = watch::Sender::new(Some((0..3).map(piece).collect()));
        let (member, handle) = GroupMember::new(cluster, options, wanted.subscribe());
        let stop = CancellationToken::new();
        let stopped = stop.clone();
        let mut running = JoinSet::new();
        running.spawn(async move { member.run(&stopped).await });
        Self {
            fake,
            handle,
            stop,
            running,
            _broker: broker,
            _wanted: wanted,
        }
    }

    fn fake(&self) -> MutexGuard<'_, Fake> {
        self.fake.lock().unwrap()
    }

    async fn until(&self, what: &str, right: impl Fn(&Fake, &GroupHandle) -> bool + Send + Sync) {
        poll_until(what, async || {
            let fake = self.fake();
            let refusal = || format!("{:?} {:?} {:?}", fake.asked, fake.joins, self.handle);
            right(&fake, &self.handle).then_some(()).ok_or_else(refusal)
        })
        .await;
    }

    async fn settled(&self, generation: i32) {
        self.until("three partitions and the right to decide", |_, handle| {
            let membership = handle.membership();
            let now = membership.borrow();
            now.generation == generation && now.mirror.len() == 3 && handle.lease().may_decide()
        })
        .await;
    }
}

const FIND: i16 = FindCoordinatorRequest::API_KEY;
const JOIN: i16 = JoinGroupRequest::API_KEY;
const SYNC: i16 = SyncGroupRequest::API_KEY;
const LEAVE: i16 = LeaveGroupRequest::API_KEY;
const BEAT: i16 = HeartbeatRequest::API_KEY;

#[tokio::test]
async fn a_member_joins_despite_every_retriable_error() {
    let cases = [
        (
            "a coordinator that is not elected",
            FIND,
            Fault::Code(ErrorCode::COORDINATOR_NOT_AVAILABLE),
            1,
        ),
        (
            "no answer to the question for it",
            FIND,
            Fault::NoResponse,
            1,
        ),
        (
            "a coordinator that loads",
            JOIN,
            Fault::Code(ErrorCode::COORDINATOR_LOAD_IN_PROGRESS),
            1,
        ),
        (
            "one that is it no more",
            JOIN,
            Fault::Code(ErrorCode::NOT_COORDINATOR),
            1,
        ),
        (
            "one that wants the id repeated",
            JOIN,
            Fault::Code(ErrorCode::MEMBER_ID_REQUIRED),
            1,
        ),
        ("a connection that breaks", JOIN, Fault::Cut, 1),
        (
            "missing rights, until they are granted",
            JOIN,
            Fault::Code(ErrorCode::GROUP_AUTHORIZATION_FAILED),
            1,
        ),
        (
            "a rebalance in between",
            SYNC,
            Fault::Code(ErrorCode::REBALANCE_IN_PROGRESS),
            2,
        ),
        ("a lost SyncGroup", SYNC, Fault::Cut, 2),
    ];
    let case = |(what, api, fate, generation)| async move {
        let member = Member::start(&[(api, fate)]).await;
        member.settled(generation).await;
        let fake = member.fake();
        let again = &fake.joins[fake.joins.len() - 1];
        let repeats = fake.joins.len() > 1 && !matches!(fate, Fault::Cut if api == JOIN);
        let known = repeats
            && !matches!(fate, Fault::Code(code) if api == JOIN && code != ErrorCode::MEMBER_ID_REQUIRED);
        assert_eq!(
            again.0,
            if known { "m-1" } else { "" },
            "{what}: {:?}",
            fake.joins
        );
    };
    join_all(cases.map(case)).await;
}

#[tokio::test]
async fn heartbeats_keep_their_interval_and_each_error_leads_back_into_the_group() {
    // Each case: the heartbeat's fault, the member id of the next join, and whether the member
    // could decide throughout.
    let cases = [
        (
            Fault::Code(ErrorCode::REBALANCE_IN_PROGRESS),
            Some("m-1"),
            true,
        ),
        (
            Fault::Code(ErrorCode::ILLEGAL_GENERATION),
            Some("m-1"),
            false,
        ),
        (Fault::Code(ErrorCode::UNKNOWN_MEMBER_ID), Some(""), false),
        (Fault::Code(ErrorCode::NOT_COORDINATOR), None, true),
        (
            Fault::Code(ErrorCode::COORDINATOR_LOAD_IN_PROGRESS),
            None,
            true,
        ),
        (
            Fault::Code(ErrorCode::COORDINATOR_NOT_AVAILABLE),
            None,
            true,
        ),
        (Fault::Cut, None, true),
    ];
    let case = |(fate, member_id, keeps_lease): (Fault, Option<&'static str>, bool)| async move {
        // If the lease is to be lost, leave the next JoinGroup pending long enough to observe that.
        let mut fates = vec![(BEAT, fate), (JOIN, Fault::Code(ErrorCode::NONE))];
        fates.extend((!keeps_lease).then_some((JOIN, Fault::NoResponse)));
        let begin = Instant::now();
        let member = Member::start(&fates).await;
        let mut permissions = JoinSet::new();
        member.settled(1).await;
        let lease = member.handle.lease().clone();
        permissions.spawn(async move {
            while lease.may_decide() {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        });
        member
            .until("four heartbeats", |fake, _| fake.count("Heartbeat") >= 4)
            .await;
        member
            .settled(if member_id.is_some() { 2 } else { 1 })
            .await;
        let fake = member.fake();
        match member_id {
            Some(id) => {
                let silence = usize::from(!keeps_lease);
                assert_eq!(fake.joins.len(), 2 + silence, "{:?}", fake.joins);
                assert_eq!(
                    fake.joins[1],
                    (id.into(), 3, 1),
                    "with its owned partitions, as of generation 1"
                );
            }
            None => {
                assert_eq!(fake.joins.len(), 1, "{:?}", fake.joins);
                assert!(fake.count("FindCoordinator") >= 2, "{:?}", fake.asked);
            }
        }
        assert_eq!(
            permissions.try_join_next().is_none(),
            keeps_lease,
            "{fate:?}"
        );
        let beats = fake.asked.iter().filter(|(api, _)| *api == "Heartbeat");
        let beats: Vec<_> = beats.map(|(_, at)| *at).collect();
        // Only the repeated heartbeat comes early. A heartbeat that comes after the lease shows as
        // another join above.
        let since = beats[3] - begin;
        assert!(
            since > 3 * HEARTBEAT_INTERVAL - Duration::from_millis(20),
            "{since:?}"
        );
    };
    join_all(cases.map(case)).await;
}

#[tokio::test]
async fn a_members_lease_survives_a_long_rebalance_but_not_an_unresponsive_group_coordinator() {
    let member = Member::start(&[]).await;
    member.settled(1).await;
    member.fake().rebalancing = true;
    member
        .until("it joins", |fake, _| fake.joins.len() == 2)
        .await;
    let begin = Instant::now();
    // This is far longer than the lease lasts without a heartbeat.
    member
        .until("heartbeats while it waits", |fake, handle| {
            assert!(handle.lease().may_decide());
            assert_eq!(fake.joins.len(), 2, "it waits");
            assert_eq!(handle.membership().borrow().mirror.len(), 3);
            begin.elapsed() > SESSION * 3 / 2
        })
        .await;
    member.fake().mute = true;
    member
        .until("the right runs out", |_, handle| {
            !handle.lease().may_decide()
        })
        .await;
    assert_eq!(
        member.handle.membership().borrow().mirror.len(),
        3,
        "copying goes on"
    );
    {
        let mut fake = member.fake();
        fake.mute = false;
        fake.rebalancing = false;
    }
    member.settled(2).await;
    let fake = member.fake();
    let last = &fake.joins[fake.joins.len() - 1];
    assert_eq!(*last, ("m-1".into(), 3, 1));
}

#[tokio::test]
async fn a_normal_shutdown_keeps_the_membership_and_leaving_sends_leave_group() {
    for leaves in [false, true] {
        let moves = Fault::Code(ErrorCode::NOT_COORDINATOR);
        let mut member = Member::start(&[(LEAVE, moves)]).await;
        member.settled(1).await;
        if leaves {
            member.handle.leave_on_stop();
        }
        member.stop.cancel();
        if leaves {
            member
                .until("all is to be given up", |_, handle| {
                    handle.membership().borrow().revoking.len() == 3
                })
                .await;
            assert_eq!(
                member.fake().count("LeaveGroup"),
                0,
                "not before it is given up"
            );
            let now = Arc::clone(&member.handle.membership().borrow());
            assert!(now.revoking.iter().all(|tp| member.handle.may_decide(tp)));
            member.handle.given_up(now.round, &now.revoking);
        }
        member.running.join_next().await.unwrap().unwrap().unwrap();
        let tries = if leaves { 2 } else { 0 };
        assert_eq!(member.fake().count("LeaveGroup"), tries);
        assert!(!member.handle.lease().may_decide());
    }
}

#[tokio::test]
async fn a_member_joins_only_after_an_older_member_is_gone() {
    let member = Member::start_beside("old", "0.6.0").await;
    member
        .until("three descriptions", |fake, _| {
            fake.count(DescribeGroupsRequest::NAME) >= 3
        })
        .await;
    assert_eq!(member.fake().joins, []);

    member.fake().others.clear();
    member.settled(1).await;
}

#[tokio::test]
async fn a_member_joins_beside_the_previous_release_and_replaces_its_own_older_predecessor() {
    for (id, version) in [("previous", "0.7.0"), ("me", "0.1.0")] {
        let member = Member::start_beside(id, version).await;
        member
            .until("the lease", |_, handle| handle.lease().may_decide())
            .await;
    }
}

#[tokio::test]
async fn a_member_leaves_while_an_older_member_is_in_its_group() {
    let member = Member::start(&[]).await;
    member.settled(1).await;

    member.fake().others.push(("old", "0.6.0"));
    let rebalance = Fault::Code(ErrorCode::REBALANCE_IN_PROGRESS);
    member.fake().fates.insert(BEAT, [rebalance].into());
    member
        .until("LeaveGroup, and two more descriptions", |fake, _| {
            fake.count(LeaveGroupRequest::NAME) == 1 && fake.count(DescribeGroupsRequest::NAME) >= 3
        })
        .await;
    assert!(!member.handle.lease().may_decide());
    assert!(member.handle.membership().borrow().mirror.is_empty());
    assert_eq!(member.fake().joins.len(), 2);

    member.fake().others.clear();
    member.settled(3).await;
}
