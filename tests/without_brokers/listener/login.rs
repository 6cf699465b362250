//! Tests authentication and authorization on the listener: SASL, client certificates, roles, and
//! arbitrary input before authentication. The last tests cover truemirror's own SASL client against
//! a fake broker.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Buf;
use kafka_protocol::messages::api_versions_response::ApiVersion;
use kafka_protocol::messages::{ApiVersionsRequest, ApiVersionsResponse};
use proptest::prelude::*;
use proptest::strategy::ValueTree as _;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use truemirror_config::{
    ClientTls, Identity as Ours, Limits, Location, Login, Oauth, OauthClient, Sasl, SecretSource,
    Security, ServerTls, TokenOrigin,
};
use truemirror_domain::address::Address;
use truemirror_host::Listener;
use truemirror_kafka::network::connection::Connection;
use truemirror_kafka::network::dial::Secured;
use truemirror_kafka::network::errors::ConnectError;
use truemirror_kafka::network::peer::connect;
use truemirror_metrics::Metrics;
use truemirror_security::{TlsServer, Users};
use truemirror_server::{ListenerOptions, ListenerSecurity, Service, serve};
use truemirror_wire::api::sasl::{
    AuthBytes, SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest,
    SaslHandshakeResponse,
};
use truemirror_wire::bounded::Reader;
use truemirror_wire::error_code::ErrorCode;
use truemirror_wire::frame::{RequestFrame, RequestHeader, encode_response};
use truemirror_wire::mirror_rpc::*;
use truemirror_wire::sasl::scram::{Iterations, SALT_BYTES, ScramCredential, ScramHash};
use truemirror_wire::schema::Request;

use crate::support::HANG;
use crate::support::process::{in_own_process, resident_bytes};
use crate::support::security::{PASSWORD, TestCa, TokenEndpoint, secret_file};

/// A deadline that no test reaches, so it cannot cause the result.
const NEVER: Duration = Duration::from_secs(3600);

/// Answers reads and writes, and counts them.
#[derive(Clone, Debug, Default)]
struct Counting {
    written: Arc<Mutex<usize>>,
}

macro_rules! empty_answers {
    ($($method:ident $request:ident $response:ident,)+) => {
        $(
            async fn $method(&self, _: $request) -> $response {
                $response::default()
            }
        )+
    };
}

impl Service for Counting {
    async fn write_mirror_states(&self, _: WriteMirrorStatesRequest) -> WriteMirrorStatesResponse {
        *self.written.lock().unwrap() += 1;
        WriteMirrorStatesResponse::default()
    }

    empty_answers! {
        start_mirror_topics StartMirrorTopicsRequest StartMirrorTopicsResponse,
        stop_mirror_topics StopMirrorTopicsRequest StopMirrorTopicsResponse,
        list_cluster_mirrors ListClusterMirrorsRequest ListClusterMirrorsResponse,
        describe_cluster_mirrors DescribeClusterMirrorsRequest DescribeClusterMirrorsResponse,
        read_mirror_states ReadMirrorStatesRequest ReadMirrorStatesResponse,
        pause_mirror_topics PauseMirrorTopicsRequest PauseMirrorTopicsResponse,
        resume_mirror_topics ResumeMirrorTopicsRequest ResumeMirrorTopicsResponse,
        delete_cluster_mirror DeleteClusterMirrorRequest DeleteClusterMirrorResponse,
        recover_mirror_topics RecoverMirrorTopicsRequest RecoverMirrorTopicsResponse,
    }
}

/// A listener with users: alice (operator), olga (observer), peter (peer), all with [`PASSWORD`],
/// and any client with a certificate named `sidecar-1` (peer).
struct Listening {
    address: SocketAddr,
    test_ca: TestCa,
    service: Counting,
    metrics: Metrics,
    tasks: TaskTracker,
    _serving: JoinSet<()>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Tls {
    No,
    Server,
    Both,
}

fn users_file(test_ca: &TestCa) -> PathBuf {
    let credential = ScramCredential::derive(
        ScramHash::Sha512,
        PASSWORD,
        [3; SALT_BYTES],
        Iterations::new(4_096).unwrap(),
    )
    .unwrap();
    let user = |name: &str, role: &str| {
        format!("[{name}]\nroles = [\"{role}\"]\ncredential = \"{credential}\"\n")
    };
    let text = user("alice", "operator")
        + &user("olga", "observer")
        + &user("peter", "peer")
        + "[sidecar-1]\nroles = [\"peer\"]\n";
    let path = test_ca.directory().join("users.toml");
    std::fs::write(&path, text).unwrap();
    path
}

impl Listening {
    async fn start(tls: Tls, options: ListenerOptions) -> Self {
        let test_ca = TestCa::new("authority");
        let server = test_ca.issue("listener", &["127.0.0.1"]);
        Self::start_as(&server, test_ca, tls, options).await
    }

    async fn start_as(
        server: &crate::support::security::Identity,
        test_ca: TestCa,
        tls: Tls,
        options: ListenerOptions,
    ) -> Self {
        let tls = (tls != Tls::No).then(|| {
            let config = ServerTls {
                identity: Ours {
                    cert_file: server.cert_file.clone().into(),
                    key_file: server.key_file.clone().into(),
                    key_password: None,
                },
                client_ca_file: (tls == Tls::Both).then(|| test_ca.ca_file().into()),
            };
            TlsServer::new("listener", &config, Arc::new(|_| {})).unwrap()
        });
        let security = ListenerSecurity {
            is_insecure: false,
            tls,
            users: Some(Users::open(&users_file(&test_ca)).unwrap()),
        };
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let service = Counting::default();
        let metrics = Metrics::new("0").unwrap();
        let mut serving = JoinSet::new();
        serving.spawn(serve(
            Listener::Tcp(listener),
            None,
            service.clone(),
            metrics.clone(),
            options,
            security,
            CancellationToken::new(),
        ));
        Self {
            address,
            test_ca,
            service,
            metrics,
            tasks: TaskTracker::new(),
            _serving: serving,
        }
    }

    /// Connects with truemirror's own client as this user, over TLS if `tls` is set.
    async fn logged_in(&self, user: &str, password: &str, tls: bool) -> Result<Connection, String> {
        let security = Security {
            tls: tls.then(|| ClientTls {
                ca_file: Some(self.test_ca.ca_file().into()),
                identity: None,
                verify_hostname: true,
                offers_tls_1_2: true,
            }),
            sasl: Some(self.scram(user, password)),
        };
        self.connect(&security).await
    }

    fn scram(&self, user: &str, password: &str) -> Sasl {
        Sasl::ScramSha512(Login {
            username: user.to_owned(),
            password: SecretSource::File(secret_file(self.test_ca.directory(), password)),
        })
    }

    async fn connect(&self, security: &Security) -> Result<Connection, String> {
        let secured = Secured::for_command(security, "listener", HANG);
        let address: Address = self.address.to_string().parse().unwrap();
        let connected = connect(&address, &secured, "test".into(), NEVER, &self.tasks);
        timeout(HANG, connected)
            .await
            .unwrap()
            .map_err(|error| truemirror_domain::error_chain::chain(&error).to_string())
    }

    /// Runs an independent Python client and returns its exit code and the response.
    async fn python(&self, arguments: &[&str]) -> (Option<i32>, serde_json::Value) {
        let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/data/mirror_client.py");
        let asking = tokio::process::Command::new("python3")
            .arg(script)
            .arg(self.address.ip().to_string())
            .arg(self.address.port().to_string())
            .args(arguments)
            .kill_on_drop(true)
            .output();
        let output = timeout(HANG, asking).await.unwrap().expect("python3");
        let answer = serde_json::from_slice(&output.stdout).unwrap_or_else(|_| {
            panic!("{}", String::from_utf8_lossy(&output.stderr));
        });
        (output.status.code(), answer)
    }

    fn rejected(&self, reason: &str) -> u64 {
        let counter = &self.metrics.listener_rejected;
        counter.with_label_values(&[reason]).get()
    }

    fn written(&self) -> usize {
        *self.service.written.lock().unwrap()
    }
}

fn options() -> ListenerOptions {
    ListenerOptions::new(&Limits {
        memory_bytes: 0,
        connections: 64,
        request_max_bytes: 1 << 20,
    })
}

fn encoded<R: Request>(request: &R, version: i16) -> Vec<u8> {
    let frame = RequestFrame::encode(request, version, "test").unwrap();
    let mut frame = frame.number(1).unwrap();
    frame.copy_to_bytes(frame.len()).to_vec()
}

#[tokio::test]
async fn requests_require_authentication_and_are_limited_by_the_users_role() {
    let listening = Listening::start(Tls::No, options()).await;
    // Before authentication, the connection is closed without a response.
    let mut stream = TcpStream::connect(listening.address).await.unwrap();
    let write = encoded(&WriteMirrorStatesRequest::default(), 0);
    stream.write_all(&write).await.unwrap();
    let mut got = Vec::new();
    timeout(HANG, stream.read_to_end(&mut got))
        .await
        .unwrap()
        .ok();
    assert_eq!((got.len(), listening.written()), (0, 0));
    assert_eq!(listening.rejected("not_logged_in"), 1);

    let forbidden = ErrorCode::CLUSTER_AUTHORIZATION_FAILED;
    // Who, whether states may be written, whether anything may be changed.
    for (user, writes, changes) in [
        ("olga", false, false),
        ("alice", false, true),
        ("peter", true, true),
    ] {
        let connection = listening.logged_in(user, PASSWORD, false).await.unwrap();
        let write = connection
            .call(&WriteMirrorStatesRequest::default(), HANG)
            .await
            .unwrap();
        assert_eq!(write.error_code == forbidden, !writes, "{user}: {write:?}");
        let pause = connection
            .call(&PauseMirrorTopicsRequest::default(), HANG)
            .await
            .unwrap();
        assert_eq!(
            pause.error_code() == forbidden,
            !changes,
            "{user}: {pause:?}"
        );
        for answer in [
            connection
                .call(&ReadMirrorStatesRequest::default(), HANG)
                .await
                .unwrap()
                .error_code,
            connection
                .call(&ListClusterMirrorsRequest::default(), HANG)
                .await
                .unwrap()
                .error_code,
        ] {
            assert_eq!(answer, ErrorCode::NONE, "{user}");
        }
    }
    assert_eq!(listening.written(), 1);
    let refused = listening
        .metrics
        .listener_requests
        .with_label_values(&["WriteMirrorStates", "CLUSTER_AUTHORIZATION_FAILED"]);
    assert_eq!(refused.get(), 2);
}

#[tokio::test]
async fn an_observer_may_send_dry_runs_but_may_not_prepare_a_switch_or_approve_a_repair() {
    async fn is_denied<R: Request<Response: MirrorResponse>>(on: &Connection, request: R) -> bool {
        let response = on.call(&request, HANG).await.unwrap();
        response.error_code() == ErrorCode::CLUSTER_AUTHORIZATION_FAILED
    }

    let listening = Listening::start(Tls::No, options()).await;
    let olga = listening.logged_in("olga", PASSWORD, false).await.unwrap();
    macro_rules! only_dry_runs_are_allowed {
        ($($request:ident)+) => {$(
            for dry_run in [true, false] {
                let request = $request { dry_run, ..$request::default() };
                assert_eq!(is_denied(&olga, request).await, !dry_run, "{}", $request::NAME);
            }
        )+};
    }
    only_dry_runs_are_allowed! {
        StartMirrorTopicsRequest StopMirrorTopicsRequest PauseMirrorTopicsRequest
        ResumeMirrorTopicsRequest RecoverMirrorTopicsRequest DeleteClusterMirrorRequest
        BeginSwitchRequest CancelSwitchRequest FinishMirrorRequest
    }

    let preparation = BeginSwitchRequest {
        dry_run: true,
        preparation_id: 7,
        ..BeginSwitchRequest::default()
    };
    assert!(is_denied(&olga, preparation).await);
    assert!(is_denied(&olga, PermitRepairsRequest::default()).await);
    assert!(is_denied(&olga, AbandonSourceRequest::default()).await);
}

#[tokio::test]
async fn an_independent_client_authenticates_with_scram_or_plain_over_tls_with_python() {
    let plain = Listening::start(Tls::No, options()).await;
    let (code, answer) = plain
        .python(&["-", "SCRAM-SHA-512", "peter", PASSWORD])
        .await;
    assert_eq!(code, Some(0), "{answer}");
    assert_eq!(plain.written(), 1);
    // PLAIN is not accepted on an unencrypted connection.
    let (code, answer) = plain.python(&["-", "PLAIN", "peter", PASSWORD]).await;
    assert_eq!(
        (code, &answer["refused"]),
        (Some(3), &33.into()),
        "{answer}"
    );

    let secure = Listening::start(Tls::Server, options()).await;
    let ca = secure.test_ca.ca_file();
    let ca = ca.to_str().unwrap();
    for mechanism in ["SCRAM-SHA-512", "PLAIN"] {
        let (code, answer) = secure.python(&[ca, mechanism, "peter", PASSWORD]).await;
        assert_eq!(code, Some(0), "{mechanism}: {answer}");
        // The error does not reveal which users exist.
        for (user, password) in [
            ("peter", "another"),
            ("nobody", PASSWORD),
            ("sidecar-1", ""),
        ] {
            let password = if password.is_empty() { "x" } else { password };
            let (code, answer) = secure.python(&[ca, mechanism, user, password]).await;
            let wanted = serde_json::json!({"refused": 58, "words": "authentication failed"});
            assert_eq!((code, answer), (Some(3), wanted), "{mechanism} {user}");
        }
    }
    assert_eq!(secure.rejected("login"), 6);
}

#[tokio::test]
async fn a_client_certificate_authenticates_a_user_who_has_no_password() {
    let listening = Listening::start(Tls::Both, options()).await;
    let security = |identity: Option<&crate::support::security::Identity>| Security {
        tls: Some(ClientTls {
            ca_file: Some(listening.test_ca.ca_file().into()),
            identity: identity.map(|identity| Ours {
                cert_file: identity.cert_file.clone().into(),
                key_file: identity.key_file.clone().into(),
                key_password: None,
            }),
            verify_hostname: true,
            offers_tls_1_2: true,
        }),
        sasl: None,
    };
    let known = listening.test_ca.issue("sidecar-1", &[]);
    let connection = listening.connect(&security(Some(&known))).await.unwrap();
    let write = connection
        .call(&WriteMirrorStatesRequest::default(), HANG)
        .await;
    assert_eq!(write.unwrap().error_code, ErrorCode::NONE);

    // Another certificate from the same CA grants nothing until the client authenticates with SASL.
    let unknown = listening.test_ca.issue("sidecar-2", &[]);
    let connection = listening.connect(&security(Some(&unknown))).await.unwrap();
    let write = connection
        .call(&WriteMirrorStatesRequest::default(), HANG)
        .await;
    assert!(write.is_err(), "{write:?}");
    assert_eq!(
        (listening.written(), listening.rejected("not_logged_in")),
        (1, 1)
    );

    // A certificate does not replace a password. A user with a password must authenticate with it,
    // even if the certificate names that user.
    let peter = listening.test_ca.issue("peter", &[]);
    let connection = listening.connect(&security(Some(&peter))).await.unwrap();
    let write = connection
        .call(&WriteMirrorStatesRequest::default(), HANG)
        .await;
    assert!(write.is_err(), "{write:?}");
    let with_password = Security {
        sasl: Some(listening.scram("peter", PASSWORD)),
        ..security(Some(&peter))
    };
    let connection = listening.connect(&with_password).await.unwrap();
    let write = connection
        .call(&WriteMirrorStatesRequest::default(), HANG)
        .await;
    assert_eq!(write.unwrap().error_code, ErrorCode::NONE);
    assert_eq!(
        (listening.written(), listening.rejected("not_logged_in")),
        (2, 2)
    );

    let none = listening.connect(&security(None)).await.unwrap_err();
    assert!(none.contains("set cert_file and key_file"), "{none}");
    let somebody = TestCa::new("somebody else");
    let strange = somebody.issue("sidecar-1", &[]);
    let refused = listening
        .connect(&security(Some(&strange)))
        .await
        .unwrap_err();
    assert!(refused.contains("does not trust the CA"), "{refused}");
    assert_eq!(listening.rejected("tls_handshake"), 2);
}

#[tokio::test]
async fn concurrent_connections_try_a_wrong_password_only_once() {
    let listening = Listening::start(Tls::No, options()).await;
    let secret = secret_file(listening.test_ca.directory(), "wrong");
    let security = Security {
        tls: None,
        sasl: Some(Sasl::ScramSha512(Login {
            username: "peter".to_owned(),
            password: SecretSource::File(secret.clone()),
        })),
    };
    let secured = Secured::for_command(&security, "listener", HANG);
    let connects = (0..10).map(|_| connect_to(listening.address, &secured));
    let connects = futures::future::join_all(connects).await;
    assert!(connects.iter().all(Result::is_err));
    assert_eq!(listening.rejected("login"), 1);
    std::fs::write(secret, PASSWORD).unwrap();
    connect_to(listening.address, &secured).await.unwrap();
}

#[tokio::test]
async fn a_user_removed_from_the_file_is_disconnected_and_a_new_one_is_accepted() {
    let listening = Listening::start(Tls::No, options()).await;
    let connection = listening.logged_in("peter", PASSWORD, false).await.unwrap();
    let read = ReadMirrorStatesRequest::default();
    assert!(connection.call(&read, HANG).await.is_ok());
    let path = listening.test_ca.directory().join("users.toml");
    let text = std::fs::read_to_string(&path).unwrap();
    std::fs::write(&path, text.replace("[peter]", "[petra]")).unwrap();
    // The next authentication rereads the file. Otherwise it is reread periodically.
    let petra = listening.logged_in("petra", PASSWORD, false).await.unwrap();
    assert!(petra.call(&read, HANG).await.is_ok());
    assert!(connection.call(&read, HANG).await.is_err());
    assert_eq!(listening.rejected("user_changed"), 1);
    let refused = listening
        .logged_in("peter", PASSWORD, false)
        .await
        .unwrap_err();
    assert!(
        refused.contains("SCRAM-SHA-512 authentication as \"peter\" was rejected"),
        "{refused}"
    );
}

#[tokio::test]
async fn an_invalid_server_certificate_is_reported_with_the_reason() {
    for (hosts, year, said) in [
        (
            "kafka.example.org",
            2090,
            &[
                "is for another host",
                "kafka.example.org",
                "advertised.listeners",
            ][..],
        ),
        ("127.0.0.1", 2020, &["has expired", "clock"]),
    ] {
        let test_ca = TestCa::new("authority");
        let server = test_ca.issue_until("listener", &[hosts], year);
        let listening = Listening::start_as(&server, test_ca, Tls::Server, options()).await;
        let error = listening
            .logged_in("peter", PASSWORD, true)
            .await
            .unwrap_err();
        assert!(error.starts_with(&format!("no TLS connection to {}", listening.address)));
        for words in said {
            assert!(error.contains(words), "{words}: {error}");
        }
    }
    // A client with `verify_hostname` off skips the host name check. It still runs all other
    // certificate checks.
    let test_ca = TestCa::new("authority");
    let server = test_ca.issue("listener", &["kafka.example.org"]);
    let listening = Listening::start_as(&server, test_ca, Tls::Server, options()).await;
    let any_host = |ca_file| Security {
        tls: Some(ClientTls {
            ca_file: Some(Location::File(ca_file)),
            identity: None,
            verify_hostname: false,
            offers_tls_1_2: true,
        }),
        sasl: None,
    };
    let good = any_host(listening.test_ca.ca_file());
    assert!(listening.connect(&good).await.is_ok());
    let foreign = TestCa::new("somebody else");
    let error = listening
        .connect(&any_host(foreign.ca_file()))
        .await
        .unwrap_err();
    assert!(error.contains("untrusted CA"), "{error}");
}

#[tokio::test]
async fn a_replaced_server_certificate_is_used_for_the_next_connection() {
    let test_ca = TestCa::new("authority");
    let shown = test_ca.issue("listener", &["127.0.0.1"]);
    let listening = Listening::start_as(&shown, test_ca, Tls::Server, options()).await;
    assert!(listening.logged_in("peter", PASSWORD, true).await.is_ok());
    // A new certificate without its key changes nothing.
    let other = TestCa::new("another one");
    let next = other.issue("next", &["127.0.0.1"]);
    std::fs::copy(&next.cert_file, &shown.cert_file).unwrap();
    assert!(listening.logged_in("peter", PASSWORD, true).await.is_ok());
    std::fs::copy(&next.key_file, &shown.key_file).unwrap();
    let error = listening
        .logged_in("peter", PASSWORD, true)
        .await
        .unwrap_err();
    assert!(error.contains("untrusted CA"), "{error}");
    std::fs::copy(other.ca_file(), listening.test_ca.ca_file()).unwrap();
    assert!(listening.logged_in("peter", PASSWORD, true).await.is_ok());
}

#[tokio::test]
async fn a_tls_mismatch_between_client_and_listener_is_reported_in_both_directions() {
    let patient = || ListenerOptions {
        frame_timeout: NEVER,
        login_timeout: NEVER,
        ..options()
    };
    let secure = Listening::start(Tls::Server, patient()).await;
    let plain = secure.connect(&Security::default()).await.unwrap_err();
    assert!(plain.contains("TLS") || plain.contains("closed"), "{plain}");
    assert_eq!(secure.rejected("tls_handshake"), 1);
    let bare = Listening::start(Tls::No, patient()).await;
    let tls = bare.logged_in("peter", PASSWORD, true).await.unwrap_err();
    assert!(tls.contains("does not use TLS"), "{tls}");
    assert_eq!(bare.rejected("tls"), 1);
}

#[tokio::test]
async fn unauthenticated_clients_are_limited_in_time_size_and_request_count() {
    let hurried = ListenerOptions {
        login_timeout: Duration::from_secs(2),
        ..options()
    };
    let listening = Listening::start(Tls::No, hurried).await;
    let mut silent = TcpStream::connect(listening.address).await.unwrap();
    let mut got = Vec::new();
    timeout(HANG, silent.read_to_end(&mut got))
        .await
        .unwrap()
        .ok();
    assert_eq!((got.len(), listening.rejected("slow_login")), (0, 1));

    let mut large = TcpStream::connect(listening.address).await.unwrap();
    large.write_all(&70_000_i32.to_be_bytes()).await.unwrap();
    timeout(HANG, large.read_to_end(&mut got))
        .await
        .unwrap()
        .ok();
    assert_eq!((got.len(), listening.rejected("oversized")), (0, 1));

    // A client that keeps sending ApiVersions.
    let mut chatty = TcpStream::connect(listening.address).await.unwrap();
    let asks = encoded(&ApiVersionsRequest::default(), 4).repeat(20);
    chatty.write_all(&asks).await.unwrap();
    timeout(HANG, chatty.read_to_end(&mut got))
        .await
        .unwrap()
        .ok();
    assert_eq!(listening.rejected("login"), 1);
}

/// Generates input before authentication: frames with a valid beginning, and arbitrary bytes.
fn before_login() -> impl Strategy<Value = Vec<u8>> {
    let bytes = || proptest::collection::vec(any::<u8>(), 0..200);
    let frame = |body: Vec<u8>| {
        let length = i32::try_from(body.len()).unwrap();
        [&length.to_be_bytes()[..], &body].concat()
    };
    let said = |bytes: Vec<u8>| {
        let request = SaslAuthenticateRequest {
            auth_bytes: AuthBytes(bytes.into()),
        };
        encoded(&request, 2)
    };
    let chosen = encoded(
        &SaslHandshakeRequest {
            mechanism: "SCRAM-SHA-512".into(),
        },
        1,
    );
    prop_oneof![
        bytes(),
        bytes().prop_map(frame),
        (any::<i16>(), any::<i16>(), bytes()).prop_map(move |(key, version, rest)| {
            frame([&key.to_be_bytes()[..], &version.to_be_bytes(), &rest].concat())
        }),
        bytes().prop_map(said),
        (bytes(), bytes())
            .prop_map(move |(one, two)| { [chosen.clone(), said(one), said(two)].concat() }),
    ]
}

#[tokio::test(flavor = "multi_thread")]
async fn arbitrary_bytes_before_authentication_only_close_the_connection() {
    let hurried = ListenerOptions {
        login_timeout: Duration::from_secs(5),
        ..options()
    };
    let listening = Listening::start(Tls::No, hurried).await;
    let rounds = if std::env::var("TRUEMIRROR_TEST_SCALE").is_ok_and(|scale| scale == "full") {
        20_000
    } else {
        300
    };
    let mut runner = proptest::test_runner::TestRunner::default();
    let strategy = before_login();
    for _ in 0..rounds {
        let bytes = strategy.new_tree(&mut runner).unwrap().current();
        let mut stream = TcpStream::connect(listening.address).await.unwrap();
        stream.write_all(&bytes).await.ok();
        stream.shutdown().await.ok();
        let mut got = Vec::new();
        timeout(HANG, stream.read_to_end(&mut got))
            .await
            .unwrap()
            .ok();
        assert!(got.len() < 4_096, "{} bytes", got.len());
    }
    assert_eq!(listening.written(), 0);
    // The listener still works.
    let peter = listening.logged_in("peter", PASSWORD, false).await.unwrap();
    let read = peter.call(&ReadMirrorStatesRequest::default(), HANG).await;
    assert!(read.is_ok());
    let text = listening.metrics.text().unwrap();
    assert!(!text.contains(PASSWORD));
}

/// A broker that accepts any mechanism, and responds to every SaslAuthenticate with `message` and
/// this session lifetime.
async fn fake_broker(message: Vec<u8>, session: Duration) -> (SocketAddr, JoinSet<()>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let session_lifetime_ms = i64::try_from(session.as_millis()).unwrap();
    let mut task = JoinSet::new();
    task.spawn(async move {
        loop {
            let (mut stream, _) = listener.accept().await.unwrap();
            while let Ok(length) = stream.read_i32().await {
                let mut frame = vec![0; usize::try_from(length).unwrap()];
                stream.read_exact(&mut frame).await.unwrap();
                let mut r = Reader::new(frame.into());
                let header = RequestHeader::decode(&mut r).unwrap();
                let version = header.version;
                let id = header.correlation_id;
                let answer = match header.api_key {
                    18 => {
                        let range = |api_key, max_version| {
                            ApiVersion::default()
                                .with_api_key(api_key)
                                .with_min_version(0)
                                .with_max_version(max_version)
                        };
                        let answer = ApiVersionsResponse::default().with_api_keys(vec![
                            range(18, 4),
                            range(17, 1),
                            range(36, 2),
                        ]);
                        encode_response::<ApiVersionsRequest>(&answer, version, id)
                    }
                    17 => {
                        let answer = SaslHandshakeResponse::default();
                        encode_response::<SaslHandshakeRequest>(&answer, version, id)
                    }
                    _ => {
                        let asked: SaslAuthenticateRequest = header.decode_body(&mut r).unwrap();
                        let asked = String::from_utf8_lossy(&asked.auth_bytes.0).into_owned();
                        let nonce = asked.split("r=").nth(1).unwrap_or_default();
                        let message = String::from_utf8_lossy(&message).replace("NONCE", nonce);
                        let answer = SaslAuthenticateResponse {
                            auth_bytes: AuthBytes(message.into_bytes().into()),
                            session_lifetime_ms,
                            ..Default::default()
                        };
                        encode_response::<SaslAuthenticateRequest>(&answer, version, id)
                    }
                };
                let mut answer = answer.unwrap();
                let bytes = answer.copy_to_bytes(answer.remaining());
                if stream.write_all(&bytes).await.is_err() {
                    break;
                }
            }
        }
    });
    (address, task)
}

async fn connect_to(address: SocketAddr, secured: &Secured) -> Result<Connection, ConnectError> {
    let (address, tasks): (Address, _) = (address.to_string().parse().unwrap(), TaskTracker::new());
    let connected = connect(&address, secured, "test".into(), NEVER, &tasks);
    timeout(HANG, connected).await.unwrap()
}

fn with_token(token: TokenOrigin, extensions: &[(&str, &str)]) -> Security {
    let extensions = extensions.iter();
    let extensions = extensions.map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
    Security {
        tls: None,
        sasl: Some(Sasl::OauthBearer(Oauth {
            token,
            extensions: extensions.collect(),
        })),
    }
}

fn oauth(endpoint: &TokenEndpoint, secret: PathBuf) -> Security {
    let client = OauthClient {
        token_url: endpoint.url.clone(),
        client_id: "mirror".to_owned(),
        client_secret: SecretSource::File(secret),
        scope: None,
        audience: None,
        ca_file: None,
    };
    with_token(TokenOrigin::Endpoint(client), &[])
}

#[tokio::test]
async fn an_oauth_token_is_read_from_a_file_or_a_command_and_sent_with_its_extensions() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("token");
    let print = format!("cat {}", file.display());
    let print = ["sh", "-c", &print].map(str::to_owned).to_vec();
    let origins = || {
        [
            TokenOrigin::File(file.clone()),
            TokenOrigin::Command(print.clone()),
        ]
    };
    let login = async |address, token, extensions: &[(&str, &str)]| {
        let security = with_token(token, extensions);
        let secured = Secured::for_command(&security, "broker", HANG);
        let connected = connect_to(address, &secured).await;
        connected
            .map(drop)
            .map_err(|error| truemirror_domain::error_chain::chain(&error).to_string())
    };
    let (good, _good) = fake_broker(Vec::new(), Duration::ZERO).await;
    for token in origins() {
        let error = login(good, token, &[]).await.unwrap_err();
        assert!(error.contains("No such file"), "{error}");
    }
    std::fs::write(&file, "a.b.c\n").unwrap();
    for token in origins() {
        login(good, token, &[]).await.unwrap();
    }
    // This broker rejects every token, and echoes the value of the extension.
    let (bad, _bad) = fake_broker(b"refused for NONCE".to_vec(), Duration::ZERO).await;
    for token in origins() {
        let error = login(bad, token, &[("r", "pool-7")]).await.unwrap_err();
        assert!(error.contains("refused for pool-7"), "{error}");
        assert!(!error.contains("a.b.c"), "{error}");
    }
}

#[tokio::test]
async fn a_wrong_client_secret_is_sent_to_the_token_endpoint_only_once() {
    let endpoint = TokenEndpoint::start(60).await;
    let (address, _task) = fake_broker(Vec::new(), Duration::ZERO).await;
    let directory = tempfile::tempdir().unwrap();
    let secret = secret_file(directory.path(), "wrong");
    let security = oauth(&endpoint, secret.clone());
    let secured = Secured::for_command(&security, "broker", HANG);
    let connects = (0..10).map(|_| connect_to(address, &secured));
    let connects = futures::future::join_all(connects).await;
    assert!(connects.iter().all(Result::is_err));
    assert_eq!((endpoint.given(), endpoint.refused()), (0, 1));
    std::fs::write(secret, PASSWORD).unwrap();
    connect_to(address, &secured).await.unwrap();
    assert_eq!((endpoint.given(), endpoint.refused()), (1, 1));
}

#[tokio::test]
async fn a_request_for_a_token_uses_the_proxy_unless_it_is_for_loopback() {
    let directory = tempfile::tempdir().unwrap();
    let secret = secret_file(directory.path(), PASSWORD);
    let (endpoint, proxy) = tokio::join!(TokenEndpoint::start(60), TokenEndpoint::start(60));
    // This address is not loopback, but even a request without the proxy stays on this host.
    let distant = endpoint.url.replace("127.0.0.1", "0.0.0.0");

    for (url, no_proxy, asked) in [
        (&distant, "", &proxy),
        (&distant, "0.0.0.0", &endpoint),
        (&endpoint.url, "", &endpoint),
    ] {
        let (address, _broker) = fake_broker(Vec::new(), Duration::ZERO).await;
        let file = directory.path().join("login.toml");
        let login = format!(
            "protocol = 'SASL_PLAINTEXT'\nsasl_mechanism = 'OAUTHBEARER'\noauth_token_url = '{url}'\n\
             oauth_client_id = 'mirror'\noauth_client_secret_file = {secret:?}"
        );
        std::fs::write(&file, login).unwrap();

        let before = asked.given();
        let output = tokio::process::Command::new(env!("CARGO_BIN_EXE_truemirror"))
            .args(["list", "--server", &address.to_string(), "--command-config"])
            .arg(&file)
            .env_clear()
            .env("http_proxy", &proxy.url)
            .env("no_proxy", no_proxy)
            .output();
        let output = timeout(HANG, output).await.unwrap().unwrap();
        assert_eq!(asked.given(), before + 1, "{url}: {output:?}");
    }
    assert_eq!((proxy.given(), endpoint.given()), (1, 2));
}

#[tokio::test]
async fn the_certificate_of_a_token_endpoint_is_checked_against_its_ca_file() {
    let (test_ca, foreign) = (TestCa::new("ours"), TestCa::new("foreign"));
    let identity = test_ca.issue("endpoint", &["127.0.0.1"]);
    let tls = ServerTls {
        identity: Ours {
            cert_file: identity.cert_file.into(),
            key_file: identity.key_file.into(),
            key_password: None,
        },
        client_ca_file: None,
    };
    let tls = TlsServer::new("endpoint", &tls, Arc::new(|_| {})).unwrap();

    let endpoint = TokenEndpoint::start(60).await;
    let plain = endpoint.url.split('/').nth(2).unwrap().to_owned();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("https://{}/token", listener.local_addr().unwrap());
    let mut tasks = JoinSet::new();
    tasks.spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            if let Ok(mut stream) = tls.accept(stream).await {
                let mut plain = TcpStream::connect(&plain).await.unwrap();
                let _ended = tokio::io::copy_bidirectional(&mut stream, &mut plain).await;
            }
        }
    });

    let directory = tempfile::tempdir().unwrap();
    let secret = secret_file(directory.path(), PASSWORD);
    let connect_trusting = async |trusted: &TestCa| {
        let (address, _broker) = fake_broker(Vec::new(), Duration::ZERO).await;
        let client = OauthClient {
            token_url: url.clone(),
            client_id: "mirror".to_owned(),
            client_secret: SecretSource::File(secret.clone()),
            scope: None,
            audience: None,
            ca_file: Some(trusted.ca_file().into()),
        };
        let security = with_token(TokenOrigin::Endpoint(client), &[]);
        let secured = Secured::for_command(&security, "broker", HANG);
        connect_to(address, &secured).await.map(drop)
    };

    connect_trusting(&test_ca).await.unwrap();
    let error = connect_trusting(&foreign).await.unwrap_err();
    let said = truemirror_domain::error_chain::chain(&error).to_string();
    assert!(said.contains("no TLS connection to 127.0.0.1:"), "{said}");
    assert!(said.contains("its certificate"), "{said}");
    assert_eq!(endpoint.given(), 1);
}

#[tokio::test]
async fn token_renewal_is_retried_while_the_sasl_session_lasts() {
    let endpoint = TokenEndpoint::start(1).await;
    // A renewal begins after half of the session at the earliest, and is retried every 0.8 s.
    let (address, _task) = fake_broker(Vec::new(), Duration::from_secs(16)).await;
    let directory = tempfile::tempdir().unwrap();
    let security = oauth(&endpoint, secret_file(directory.path(), PASSWORD));
    let secured = Secured::for_command(&security, "broker", HANG);
    let connection = connect_to(address, &secured).await.unwrap();
    assert_eq!((endpoint.given(), endpoint.refused()), (1, 0));
    endpoint.refuse_next(3);
    crate::support::poll_until("the login is renewed", async || {
        let given = endpoint.given();
        (given > 1).then_some(()).ok_or_else(|| given.to_string())
    })
    .await;
    assert_eq!(endpoint.refused(), 3);
    // The original connection is still usable.
    let answer = connection
        .call(&ApiVersionsRequest::default(), HANG)
        .await
        .unwrap();
    assert!(!answer.api_keys.is_empty());
}

#[tokio::test]
async fn an_unauthenticated_server_cannot_make_the_client_use_much_memory_or_cpu() {
    in_own_process(async || {
        let huge = vec![b'x'; 10 << 20];
        let iterations = |count: &str| format!("r=NONCEmore,s=QUJDREVGR0hJSktMTU5PUA==,i={count}");
        for (message, said) in [
            (huge, "a frame of 10485"),
            (
                iterations("2147483647").into_bytes(),
                "2147483647 SCRAM iterations",
            ),
            (iterations("1").into_bytes(), "SCRAM"),
            (
                b"r=another,s=QUJDREVGR0hJSktMTU5PUA==,i=4096".to_vec(),
                "nonce",
            ),
            (Vec::new(), "SCRAM"),
        ] {
            let (address, _task) = fake_broker(message, Duration::ZERO).await;
            let directory = tempfile::tempdir().unwrap();
            let secret = secret_file(directory.path(), PASSWORD);
            let security = Security {
                tls: None,
                sasl: Some(Sasl::ScramSha256(Login {
                    username: "mirror".to_owned(),
                    password: SecretSource::File(secret),
                })),
            };
            let secured = Secured::for_command(&security, "broker", NEVER);
            let error = connect_to(address, &secured).await.unwrap_err();
            let words = truemirror_domain::error_chain::chain(&error).to_string();
            assert!(words.contains(said), "{said}: {words}");
            assert!(!words.contains(PASSWORD));
        }
        let resident = resident_bytes(std::process::id()).unwrap();
        assert!(resident < 300 << 20, "{resident} bytes");
    })
    .await;
}
