//! A process for the tests of the status page. Its HTTP endpoint and its overview are the real ones,
//! and a test scripts the facts behind them, also while a page is open.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use truemirror_domain::side::{BySide, Side};
use truemirror_domain::state_topic::state::PartitionState;
use truemirror_domain::status::{
    ClusterStatus, GroupStatus, MemberStatus, MirrorStatus, PairStatus, PartitionStatus, Status,
};
use truemirror_http::{Access, PeerResponse, Readiness, ReportSource, Sources, serve};
use truemirror_metrics::Metrics;
use truemirror_readiness::overview::{MirrorMoment, Overview, Roles};
use truemirror_readiness::{ClusterState, LossReport, PartitionCounts, Process, Verdict};

use crate::support::browser::Tab;

#[derive(Clone)]
pub(super) struct Site {
    pub(super) status: Status,
    pub(super) peers: Vec<PeerResponse>,
    pub(super) moment: MirrorMoment,
    /// The first is that of the direction from east to west. `/api/v1/readiness` fails while there is none.
    pub(super) verdicts: Vec<Verdict>,
    pub(super) applications: Value,
    pub(super) access: Access,
}

/// A healthy verdict while the clients use east.
fn verdict(from: &str, to: &str, partitions: usize) -> Verdict {
    let cluster = |name: &str| ClusterState {
        name: name.to_owned(),
        answers: Some(true),
        active_topics: usize::from(name == "east"),
        ..ClusterState::default()
    };
    Verdict {
        mirror: format!("{from}-to-{to}"),
        is_local: true,
        source: cluster(from),
        destination: cluster(to),
        topics: Vec::from_iter((from == "east").then(|| "orders-0".to_owned())),
        loss: Some(LossReport {
            text: "at most 78 records".to_owned(),
            ..LossReport::default()
        }),
        commit_age_seconds: Some(1.2),
        partitions: Some(PartitionCounts {
            by_state: [("MIRRORING".to_owned(), partitions)].into(),
            under_repair: 0,
        }),
        processes: Some(vec![Process {
            host_name: Some(format!("{to}-1")),
            page: Some("http://127.0.0.1:9495/".to_owned()),
            ..Process::default()
        }]),
        ..Verdict::default()
    }
}

impl Site {
    /// The site west of a healthy one-way mirror.
    pub(super) fn one_way(partitions: i32) -> Self {
        Self {
            status: healthy(partitions),
            peers: Vec::new(),
            moment: MirrorMoment {
                mirror: "east-to-west".to_owned(),
                names: BySide {
                    source: "east",
                    destination: "west",
                }
                .map(str::to_owned),
                ..MirrorMoment::default()
            },
            verdicts: vec![verdict("east", "west", partitions.try_into().unwrap())],
            applications: json!([]),
            access: Access::default(),
        }
    }

    /// One site of a healthy pair with five partitions.
    pub(super) fn of_pair(name: &str) -> Self {
        let mut site = Self::one_way(5);
        site.verdicts.push(verdict("west", "east", 0));
        for verdict in &mut site.verdicts {
            verdict.pair = Some(format!(
                "{}-to-{}",
                verdict.destination.name, verdict.source.name
            ));
            verdict.is_local = verdict.destination.name == name;
        }

        let own = site.verdicts.iter().find(|one| one.is_local).unwrap();
        let mirror = &mut site.status.mirrors[0];
        mirror.name.clone_from(&own.mirror);
        mirror.pair = Some(PairStatus {
            name: own.pair.as_deref().unwrap().into(),
            active: None,
            is_well: true,
        });
        site.moment.mirror.clone_from(&own.mirror);
        site.moment.roles = Some(Roles::Active(Side::Source));

        if name == "east" {
            site.moment.names = site.moment.names.reversed();
            site.moment.roles = Some(Roles::Active(Side::Destination));
            for partition in &mut mirror.partitions {
                partition.state = PartitionState::Stopped;
            }
        }
        site
    }

    fn overview(&self, status: Option<&truemirror_readiness::Status>) -> Overview {
        Overview::new(std::slice::from_ref(&self.moment), 0, status, 0)
    }

    fn readiness(&self) -> String {
        if self.verdicts.is_empty() {
            return String::new();
        }
        let status = truemirror_readiness::Status::new(self.verdicts.clone(), None);
        json!({ "mirrors": self.verdicts, "overview": self.overview(Some(&status)) }).to_string()
    }

    pub(super) async fn serve(self) -> Served {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut served = Served {
            address: listener.local_addr().unwrap(),
            site: Arc::new(Mutex::new(self)),
            server: JoinSet::new(),
        };
        served.serve_on(listener);
        served
    }

    /// The DOM of the page. `fragment` has the reader's choices.
    pub(super) async fn document(self, fragment: &str) -> String {
        self.serve().await.open(fragment).await.document().await
    }
}

/// Serves until it is dropped.
pub(super) struct Served {
    pub(super) address: SocketAddr,
    site: Arc<Mutex<Site>>,
    server: JoinSet<()>,
}

impl Served {
    fn serve_on(&mut self, listener: TcpListener) {
        let report = |json_of: fn(&Site) -> String| -> ReportSource {
            let site = Arc::clone(&self.site);
            Arc::new(move || Box::pin(std::future::ready(json_of(&site.lock().unwrap()).into())))
        };
        let Site { peers, access, .. } = self.site.lock().unwrap().clone();
        let site = Arc::clone(&self.site);
        let sources = Sources {
            metrics: Metrics::new("1").unwrap(),
            refresh: Arc::new(|| ()),
            readiness: Arc::new(Readiness::default),
            status: Arc::new(move || site.lock().unwrap().status.clone()),
            peers: Arc::new(move || Box::pin(std::future::ready(peers.clone()))),
            state_error: tokio::sync::watch::channel(None).1,
            active: Arc::new(|_| panic!("the page must not count as a follower")),
            verdicts: report(Site::readiness),
            overview: report(|site| json!(site.overview(None)).to_string()),
            applications: report(|site| site.applications.to_string()),
        };
        self.server
            .spawn(serve(listener, sources, access, CancellationToken::new()));
    }

    pub(super) fn url(&self) -> String {
        format!("http://{}/", self.address)
    }

    pub(super) async fn open(&self, fragment: &str) -> Tab {
        Tab::open(&(self.url() + fragment)).await
    }

    pub(super) fn change(&self, change: impl FnOnce(&mut Site)) {
        change(&mut self.site.lock().unwrap());
    }

    pub(super) async fn stop(&mut self) {
        self.server.shutdown().await;
    }

    pub(super) async fn start_again(&mut self) {
        self.serve_on(TcpListener::bind(self.address).await.unwrap());
    }
}

pub(super) fn cluster(reachable: bool) -> ClusterStatus {
    ClusterStatus {
        bootstrap_servers: vec!["kafka.example.org:9092".to_owned()],
        cluster_id: None,
        reachable,
        last_contact_seconds: Some(if reachable { 0.2 } else { 125.0 }),
        last_error: (!reachable).then(|| "connection refused".to_owned()),
    }
}

/// A healthy mirror of topics with ten partitions each.
fn healthy(partitions: i32) -> Status {
    let one = |index: i32| PartitionStatus {
        source_last_stable_offset: Some(40_018),
        destination_high_watermark: Some(40_018),
        lag_records: Some(0),
        lag_seconds: Some(0.4),
        undecided_records: Some(0),
        ..PartitionStatus::new(
            format!("orders-{}", index / 10).into(),
            index % 10,
            PartitionState::Mirroring,
        )
    };
    let member = MemberStatus {
        sidecar: "west-1".to_owned(),
        broker_id: None,
        address: "west-1:9494".to_owned(),
        version: "1".to_owned(),
        config_differs: false,
    };
    Status {
        version: "1".to_owned(),
        sidecar: "west-1".to_owned(),
        group: GroupStatus {
            id: "truemirror".to_owned(),
            generation: 1,
            members: vec![member],
            may_decide: true,
        },
        destination: ClusterStatus {
            bootstrap_servers: vec!["standby.example.org:9092".to_owned()],
            ..cluster(true)
        },
        mirrors: vec![MirrorStatus {
            name: "east-to-west".to_owned(),
            source: cluster(true),
            partitions: (0..partitions).map(one).collect(),
            ..MirrorStatus::default()
        }],
        ..Status::default()
    }
}
