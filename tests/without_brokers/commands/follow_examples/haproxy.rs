//! Tests `point-haproxy` and `haproxy.cfg` with a real HAProxy. The brokers are listeners that send
//! the name of their cluster. HAProxy and the script run in mount namespaces, where only a file of
//! the test resolves names.

use std::fs;
use std::path::PathBuf;

use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::process::Command;
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::{IN_MOUNT_NAMESPACE, Server, announce, example};
use crate::eventually;
use crate::support::HANG;
use crate::support::process::free_port;

/// Runs its arguments with the name resolution of the directory `$0`.
const USE_NAMES: &str = r#"
    mount -n --bind "$0/hosts" /etc/hosts
    mount -n --bind "$0/nsswitch.conf" /etc/nsswitch.conf
    exec "$@""#;

struct Host {
    directory: TempDir,
    port: u16,
    brokers: JoinSet<()>,
}

impl Host {
    /// Writes the example's configuration with the paths and ports of this test.
    async fn new() -> Self {
        let mut host = Self {
            directory: tempfile::tempdir().unwrap(),
            port: free_port(),
            brokers: JoinSet::new(),
        };
        let mut changes = vec![
            (" user truemirror-follow".to_owned(), String::new()),
            (
                "/run/haproxy/truemirror.sock".to_owned(),
                host.path("socket"),
            ),
            (
                "/var/lib/truemirror-follow/kafka.map".to_owned(),
                host.path("map"),
            ),
            (
                "0.0.0.0:9093".to_owned(),
                format!("127.0.0.1:{}", host.port),
            ),
        ];
        for cluster in ["east", "west"] {
            for broker in 1..=2 {
                let name = format!("kafka-{cluster}-{broker}");
                let port = host.start_broker(cluster).await;
                changes.push((format!("{name}:9093"), format!("{name}:{port}")));
            }
        }

        let mut config = fs::read_to_string(example("haproxy.cfg")).unwrap();
        for (old, new) in changes {
            assert!(config.contains(&old), "{old}");
            config = config.replace(&old, &new);
        }
        fs::write(host.path("haproxy.cfg"), config).unwrap();
        fs::write(host.path("map"), "").unwrap();
        fs::write(host.path("nsswitch.conf"), "hosts: files\n").unwrap();
        host.resolve_only(&["east", "west"]);
        host
    }

    fn path(&self, name: &str) -> String {
        self.directory.path().join(name).display().to_string()
    }

    async fn start_broker(&mut self, cluster: &'static str) -> u16 {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        self.brokers.spawn(async move {
            let mut sessions = JoinSet::new();
            while let Ok((mut stream, _)) = listener.accept().await {
                sessions.spawn(async move {
                    stream.write_all(cluster.as_bytes()).await.ok();
                    let (mut reader, mut writer) = stream.split();
                    tokio::io::copy(&mut reader, &mut writer).await.ok();
                });
            }
        });
        port
    }

    fn resolve_only(&self, clusters: &[&str]) {
        let lines = clusters.iter();
        let lines = lines.map(|name| format!("127.0.0.1 kafka-{name}-1 kafka-{name}-2\n"));
        fs::write(self.path("hosts"), lines.collect::<Vec<_>>().concat()).unwrap();
    }

    /// The arguments of `unshare` that run a program with the names of this host.
    fn with_names(&self, words: &[&str]) -> Vec<String> {
        let directory = self.path("");
        let all = [&IN_MOUNT_NAMESPACE[..], &[USE_NAMES, &directory], words].concat();
        all.into_iter().map(str::to_owned).collect()
    }

    async fn start_haproxy(&self) -> Server {
        let config = self.path("haproxy.cfg");
        let words = ["haproxy", "-db", "-f", &config];
        let log = PathBuf::from(self.path("log"));
        let mut haproxy = Server::start("unshare", &self.with_names(&words), log);
        eventually!(
            "HAProxy",
            [connected = {
                haproxy.assert_running();
                TcpStream::connect(("127.0.0.1", self.port)).await.is_ok()
            }],
            connected
        );
        haproxy
    }

    async fn point(&self, state: &str, cluster: &str) -> Result<String, String> {
        let arguments = [&*self.path("map"), &self.path("socket"), "east", "west"];
        self.point_with(&arguments, state, cluster).await
    }

    async fn point_with(
        &self,
        words: &[&str],
        state: &str,
        cluster: &str,
    ) -> Result<String, String> {
        let script = example("point-haproxy");
        let words = [&[script.to_str().unwrap()], words].concat();
        let mut command = Command::new("unshare");
        announce(command.args(self.with_names(&words)), state, cluster).await
    }

    /// Repeats the command as the follower does, until a health check has passed.
    async fn move_to(&self, cluster: &str) {
        eventually!(
            "a success",
            [outcome = self.point("active", cluster).await],
            outcome.is_ok()
        );
    }

    /// Opens a session through the shared address, which must lead to this cluster.
    async fn connect(&self, cluster: &str) -> TcpStream {
        let mut session = TcpStream::connect(("127.0.0.1", self.port)).await.unwrap();
        assert_eq!(read(&mut session).await.as_deref(), Some(cluster));
        session
    }
}

/// The next four bytes of a session, or `None` if it is closed.
async fn read(session: &mut TcpStream) -> Option<String> {
    let mut bytes = [0; 4];
    let outcome = timeout(HANG, session.read_exact(&mut bytes)).await.unwrap();
    outcome.ok()?;
    Some(String::from_utf8_lossy(&bytes).into_owned())
}

async fn is_open(session: &mut TcpStream) -> bool {
    session.write_all(b"ping").await.is_ok() && read(session).await.is_some()
}

#[tokio::test]
async fn a_move_closes_only_the_sessions_of_the_old_cluster() {
    let host = Host::new().await;
    let _haproxy = host.start_haproxy().await;
    host.move_to("east").await;
    let mut session = host.connect("east").await;

    host.point("moving", "west").await.unwrap();
    host.move_to("east").await;
    assert!(is_open(&mut session).await);

    host.resolve_only(&["west"]);
    host.move_to("west").await;
    assert!(!is_open(&mut session).await);
    host.connect("west").await;
}

#[tokio::test]
async fn haproxy_starts_without_the_names_of_a_dead_site_and_finds_them_for_a_failback() {
    let host = Host::new().await;
    host.resolve_only(&["west"]);
    let error = host.point("active", "west").await.unwrap_err();
    assert!(error.contains("that HAProxy runs"), "{error}");

    // It learns the cluster from the map file.
    let _haproxy = host.start_haproxy().await;
    host.connect("west").await;

    let error = host.point("active", "east").await.unwrap_err();
    assert!(error.contains("reaches none of its brokers"), "{error}");

    host.resolve_only(&["east", "west"]);
    host.move_to("east").await;
    host.connect("east").await;
}

#[tokio::test]
async fn a_wrong_cluster_or_map_is_an_error_and_the_address_stays() {
    let host = Host::new().await;
    let _haproxy = host.start_haproxy().await;
    host.move_to("east").await;
    let mut session = host.connect("east").await;

    let (map, other_map, socket) = (host.path("map"), host.path("other"), host.path("socket"));
    for (arguments, cluster, words) in [
        (
            &[&*map, &socket, "east", "west"][..],
            "north",
            "not among the arguments",
        ),
        (
            &[&*map, &socket, "east", "north"],
            "north",
            "has no backend north",
        ),
        (
            &[&*other_map, &socket, "east", "west"],
            "west",
            "Unknown map",
        ),
        (&[&*map, &socket], "west", "usage:"),
    ] {
        let outcome = host.point_with(arguments, "active", cluster).await;
        let error = outcome.unwrap_err();
        assert!(error.contains(words), "{error}");
        assert!(is_open(&mut session).await);
        host.connect("east").await;
    }
}
