//! The released Rust API keeps its old types, and adapters convert them to the current ones. These
//! tests check that the command line parser, the listener and the HTTP endpoint work through those
//! adapters. They need no broker.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use truemirror::cli::{self, Command};
use truemirror::config::{ClientTls, Identity, Limits, SecretSource, Security, ServerTls};
use truemirror::http::{self, Access, BearerToken, Readiness, Sources};
use truemirror::kafka::dial::Secured;
use truemirror::kafka::peer::connect;
use truemirror::metrics::Metrics;
use truemirror::security::TlsServer;
use truemirror::server::{self, ListenerOptions, ListenerSecurity, Service};
use truemirror::wire::mirror_rpc::*;

/// This limit only ends a hang.
const HANG: Duration = Duration::from_secs(300);

fn parse(line: &str) -> (Command, cli::Flags) {
    cli::parse(line.split(' ')).unwrap()
}

#[test]
fn the_released_parser_returns_newer_flags_separately_from_the_command() {
    let (command, flags) = parse("truemirror recover --mirror m --topics a --yes --json");
    assert!(matches!(command, Command::Recover(_)), "{command:?}");
    assert!(flags.removal.yes && flags.removal.json);

    let (_, flags) = parse("truemirror recover --mirror m --topics a");
    assert!(!flags.removal.yes && !flags.removal.json);

    let (command, flags) = parse("truemirror check --grants");
    assert!(matches!(command, Command::Check(_)), "{command:?}");
    assert!(flags.grants.only_grants);

    let (command, flags) = parse("truemirror init --from mm2.properties --force");
    assert!(matches!(command, Command::Init(args) if args.force));
    assert!(format!("{:?}", flags.init).contains("mm2.properties"));

    assert!(cli::parse(["truemirror", "list", "--grants"]).is_err());
}

async fn get(address: SocketAddr, path: &str, token: &str) -> String {
    let request = format!(
        "GET {path} HTTP/1.1\r\nHost: x\r\nAuthorization: Bearer {token}\r\n\
         Connection: close\r\n\r\n"
    );
    let mut stream = TcpStream::connect(address).await.unwrap();
    stream.write_all(request.as_bytes()).await.unwrap();

    let mut response = String::new();
    let read = stream.read_to_string(&mut response);
    timeout(HANG, read).await.unwrap().unwrap();
    response
}

#[tokio::test]
async fn the_released_http_endpoint_requires_its_bearer_token() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, "secret\n").unwrap();
    let access = Access {
        tls: None,
        token: Some(BearerToken::new(&SecretSource::File(file.path().to_owned())).unwrap()),
    };
    let sources = Sources {
        metrics: Metrics::new("1.2.3").unwrap(),
        refresh: Arc::new(|| ()),
        readiness: Arc::new(Readiness::default),
        status: Arc::new(Default::default),
        peers: Arc::new(|| Box::pin(std::future::ready(Vec::new()))),
    };
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let stop = CancellationToken::new();

    let client = async {
        let refused = get(address, "/metrics", "wrong").await;
        assert!(refused.starts_with("HTTP/1.1 401"), "{refused}");
        let metrics = get(address, "/metrics", "secret").await;
        assert!(metrics.contains("\"1.2.3\""), "{metrics}");
        let status = get(address, "/api/v1/status", "secret").await;
        assert!(status.starts_with("HTTP/1.1 200"), "{status}");
        stop.cancel();
    };
    tokio::join!(http::serve(listener, sources, access, stop.clone()), client);
}

/// Gives an empty response to every call.
#[derive(Clone, Debug)]
struct EmptyService;

macro_rules! empty_responses {
    ($($method:ident $request:ident $response:ident,)+) => {$(
        async fn $method(&self, _: $request) -> $response {
            $response::default()
        }
    )+};
}

impl Service for EmptyService {
    empty_responses! {
        start_mirror_topics StartMirrorTopicsRequest StartMirrorTopicsResponse,
        stop_mirror_topics StopMirrorTopicsRequest StopMirrorTopicsResponse,
        list_cluster_mirrors ListClusterMirrorsRequest ListClusterMirrorsResponse,
        describe_cluster_mirrors DescribeClusterMirrorsRequest DescribeClusterMirrorsResponse,
        read_mirror_states ReadMirrorStatesRequest ReadMirrorStatesResponse,
        write_mirror_states WriteMirrorStatesRequest WriteMirrorStatesResponse,
        pause_mirror_topics PauseMirrorTopicsRequest PauseMirrorTopicsResponse,
        resume_mirror_topics ResumeMirrorTopicsRequest ResumeMirrorTopicsResponse,
        delete_cluster_mirror DeleteClusterMirrorRequest DeleteClusterMirrorResponse,
        recover_mirror_topics RecoverMirrorTopicsRequest RecoverMirrorTopicsResponse,
    }
}

/// Writes a self-signed certificate for 127.0.0.1.
fn self_signed(directory: &Path) -> Identity {
    let issued = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    let identity = Identity {
        cert_file: directory.join("cert.pem"),
        key_file: directory.join("key.pem"),
        key_password: None,
    };
    std::fs::write(&identity.cert_file, issued.cert.pem()).unwrap();
    std::fs::write(&identity.key_file, issued.signing_key.serialize_pem()).unwrap();
    identity
}

#[tokio::test]
async fn the_admin_listener_responds_over_tls() {
    let directory = tempfile::tempdir().unwrap();
    let identity = self_signed(directory.path());
    let client_security = Security {
        tls: Some(ClientTls {
            ca_file: Some(identity.cert_file.clone()),
            identity: None,
            verify_hostname: true,
        }),
        sasl: None,
    };
    let tls = ServerTls {
        identity,
        client_ca_file: None,
    };
    let security = ListenerSecurity {
        tls: Some(TlsServer::new("listener", &tls, Arc::new(|_| {})).unwrap()),
        users: None,
    };
    let options = ListenerOptions::new(&Limits {
        memory_bytes: 0,
        connections: 16,
        request_max_bytes: 1 << 20,
    });
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string().parse().unwrap();
    let metrics = Metrics::new("0").unwrap();
    let stop = CancellationToken::new();

    let client = async {
        let secured = Secured::for_command(&client_security, "listener", HANG);
        let tasks = TaskTracker::new();
        let connecting = connect(&address, &secured, "test".into(), HANG, &tasks);
        let connection = connecting.await.unwrap();
        let request = ListClusterMirrorsRequest::default();
        connection.call(&request, HANG).await.unwrap();
        stop.cancel();
    };
    let serving = server::serve(
        listener,
        EmptyService,
        metrics,
        options,
        security,
        stop.clone(),
    );
    tokio::join!(serving, client);
}
