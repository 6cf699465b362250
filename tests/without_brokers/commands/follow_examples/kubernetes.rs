//! Tests `point-service` and its manifests with a real kubectl and a real API server. There is no
//! kubelet, so a mount namespace gives the script what a pod has: the files of its service account,
//! two variables, and no kubeconfig. Also tests the part of the Helm chart that needs an API server.

use std::fs;
use std::path::{Path, PathBuf};

use clap::Parser as _;
use serde_json::Value;
use tokio::process::Command;
use truemirror_cli::CommandLine;

use super::{IN_MOUNT_NAMESPACE, Server, announce, example, run};
use crate::eventually;
use crate::support::daemon::Daemon;
use crate::support::operate::offline;
use crate::support::process::free_port;
use crate::support::security::TestCa;

/// Runs its arguments with the directory `$0` as the service account.
const ENTER_POD: &str = r#"
    mount -n -t tmpfs tmpfs /var/run
    mkdir -p /var/run/secrets/kubernetes.io
    ln -s "$0" /var/run/secrets/kubernetes.io/serviceaccount
    exec "$@""#;

struct Kubernetes {
    api_server: Server,
    _etcd: Server,
    ca: TestCa,
    programs: PathBuf,
    port: u16,
}

impl Kubernetes {
    async fn start() -> Self {
        let tool = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/deploy/tool");
        let programs = run(Command::new(tool).arg("kubernetes-directory")).await;
        let programs = PathBuf::from(programs.unwrap().trim());
        let ca = TestCa::new("kubernetes");
        let start = |name: &str, flags: &[String]| {
            let log = ca.directory().join(format!("{name}.log"));
            Server::start(programs.join(name).to_str().unwrap(), flags, log)
        };

        let directory = ca.directory().display();
        let etcd_url = format!("http://127.0.0.1:{}", free_port());
        let etcd = start(
            "etcd",
            &[
                format!("--data-dir={directory}/etcd"),
                format!("--listen-client-urls={etcd_url}"),
                format!("--advertise-client-urls={etcd_url}"),
                format!("--listen-peer-urls=http://127.0.0.1:{}", free_port()),
                "--unsafe-no-fsync".to_owned(),
            ],
        );

        let port = free_port();
        let identity = ca.issue("kube-apiserver", &["127.0.0.1"]);
        let (certificate, key) = (identity.cert_file.display(), identity.key_file.display());
        fs::write(ca.directory().join("users"), "admin,admin,1,system:masters").unwrap();
        let api_server = start(
            "kube-apiserver",
            &[
                format!("--etcd-servers={etcd_url}"),
                format!("--secure-port={port}"),
                format!("--tls-cert-file={certificate}"),
                format!("--tls-private-key-file={key}"),
                format!("--service-account-key-file={certificate}"),
                format!("--service-account-signing-key-file={key}"),
                format!("--token-auth-file={directory}/users"),
                "--service-account-issuer=test".to_owned(),
                "--authorization-mode=RBAC".to_owned(),
                "--bind-address=127.0.0.1".to_owned(),
                "--advertise-address=127.0.0.1".to_owned(),
                "--endpoint-reconciler-type=none".to_owned(),
            ],
        );

        let mut kubernetes = Self {
            api_server,
            _etcd: etcd,
            ca,
            programs,
            port,
        };
        eventually!(
            "the API server",
            [namespace = {
                kubernetes.api_server.assert_running();
                kubernetes.admin(&["get", "namespace", "default"]).await
            }],
            namespace.is_ok()
        );
        kubernetes
    }

    /// A command without the kubeconfig and the proxies of the user who runs the tests.
    fn command(&self, program: &str) -> Command {
        let path = std::env::var("PATH").unwrap();
        let mut command = Command::new(program);
        command
            .env_clear()
            .env("PATH", format!("{}:{path}", self.programs.display()))
            .env("HOME", self.ca.directory());
        command
    }

    async fn admin(&self, arguments: &[&str]) -> Result<String, String> {
        let mut command = self.command("kubectl");
        command
            .arg(format!("--server=https://127.0.0.1:{}", self.port))
            .arg(format!(
                "--certificate-authority={}",
                self.ca.ca_file().display()
            ))
            .arg("--token=admin");
        run(command.args(arguments)).await
    }

    async fn helm(&self, arguments: &[&str]) -> String {
        let root = Path::new(env!("CARGO_MANIFEST_DIR"));
        let mut command = self.command(root.join("tests/deploy/tool").to_str().unwrap());
        command
            .current_dir(root)
            .env(
                "HELM_KUBEAPISERVER",
                format!("https://127.0.0.1:{}", self.port),
            )
            .env("HELM_KUBECAFILE", self.ca.ca_file())
            .env("HELM_KUBETOKEN", "admin");
        run(command.arg("helm").args(arguments)).await.unwrap()
    }

    async fn mount_service_account(&self, name: &str) {
        let token = self.admin(&["create", "token", name]).await.unwrap();
        let directory = self.ca.directory();
        fs::write(directory.join("token"), token).unwrap();
        fs::write(directory.join("namespace"), "default").unwrap();
        fs::copy(self.ca.ca_file(), directory.join("ca.crt")).unwrap();
    }

    async fn in_pod(&self, words: &[String], state: &str, cluster: &str) -> Result<String, String> {
        let mut command = self.command("unshare");
        command
            .args(IN_MOUNT_NAMESPACE)
            .arg(ENTER_POD)
            .arg(self.ca.directory())
            .arg(example(&words[0]))
            .args(&words[1..])
            .env("KUBERNETES_SERVICE_HOST", "127.0.0.1")
            .env("KUBERNETES_SERVICE_PORT", self.port.to_string());
        announce(&mut command, state, cluster).await
    }

    async fn external_name(&self) -> String {
        let words = ["get", "service/kafka", "-o=jsonpath={.spec.externalName}"];
        self.admin(&words).await.unwrap()
    }
}

/// The command that the pod's `truemirror follow` runs.
fn follower_command(pod: &Value) -> Vec<String> {
    let arguments = pod["containers"][0]["args"].as_array().unwrap();
    let arguments = arguments.iter().map(|word| word.as_str().unwrap());
    let line = CommandLine::try_parse_from(["truemirror"].into_iter().chain(arguments));
    let truemirror_cli::Command::Follow(args) = line.unwrap().command else {
        panic!("not follow: {pod:#}");
    };
    let words = args.command.into_iter();
    words.map(|word| word.into_string().unwrap()).collect()
}

#[tokio::test]
async fn the_command_of_the_manifest_moves_the_service_with_its_service_account() {
    let kubernetes = Kubernetes::start().await;
    let instructions = fs::read_to_string(example("follower.yaml")).unwrap();
    let create = "create service externalname kafka --external-name kafka-east.example.org";
    assert!(instructions.contains(create));
    let create = Vec::from_iter(create.split(' '));
    kubernetes.admin(&create).await.unwrap();
    let apply = async || {
        for manifest in ["role.yaml", "follower.yaml"] {
            let file = format!("--filename={}", example(manifest).display());
            kubernetes.admin(&["apply", &file]).await.unwrap();
        }
    };
    apply().await;

    let get_pod = [
        "get",
        "deployment/truemirror-follow",
        "-o=jsonpath={.spec.template.spec}",
    ];
    let pod: Value = serde_json::from_str(&kubernetes.admin(&get_pod).await.unwrap()).unwrap();
    let command = follower_command(&pod);
    let account = pod["serviceAccountName"].as_str().unwrap();
    kubernetes.mount_service_account(account).await;

    // A new role takes effect after a moment.
    eventually!(
        "a success",
        [outcome = kubernetes.in_pod(&command, "active", "west").await],
        outcome.is_ok()
    );
    apply().await;
    assert_eq!(kubernetes.external_name().await, "kafka-west.example.org");

    kubernetes.in_pod(&command, "moving", "east").await.unwrap();
    let error = kubernetes.in_pod(&command, "active", "north").await;
    assert!(error.unwrap_err().contains("north has no host"));
    assert_eq!(kubernetes.external_name().await, "kafka-west.example.org");

    // The API server accepts the patch for a Service of another type too.
    kubernetes
        .admin(&["delete", "service/kafka"])
        .await
        .unwrap();
    let create = ["create", "service", "clusterip", "kafka", "--tcp=9093"];
    kubernetes.admin(&create).await.unwrap();
    let error = kubernetes.in_pod(&command, "active", "east").await;
    let error = error.unwrap_err();
    assert!(error.contains("is 'ClusterIP"), "{error}");
}

#[tokio::test]
async fn the_certificates_of_the_chart_survive_an_upgrade_and_need_no_flag() {
    let kubernetes = Kubernetes::start().await;
    let [destination, source, listener] = [(); 3].map(|()| free_port());
    let values = format!(
        "replicas=2,checkBeforeUpgrade=false,image.repository=r,config.http.bind=127.0.0.1:{},\
         config.listener.bind=0.0.0.0:{listener},\
         destination.bootstrap_servers={{127.0.0.1:{destination}}},\
         mirrors.m.source.bootstrap_servers={{127.0.0.1:{source}}},mirrors.m.topics.include={{t}}",
        free_port()
    );
    let install = [
        "upgrade",
        "--install",
        "tm",
        "deploy/helm/truemirror",
        "--set",
        &values,
    ];
    let read = async |resource: &str, template: String| {
        let words = ["get", resource, &format!("-o=go-template={template}")];
        kubernetes.admin(&words).await.unwrap()
    };
    let secret = async |key: &str| {
        let template = format!("{{{{index .data {key:?} | base64decode}}}}");
        read("secret/tm-listener", template).await
    };

    kubernetes.helm(&install).await;
    let key = secret("tls.key").await;
    kubernetes.helm(&install).await;
    assert_eq!(secret("tls.key").await, key);
    let manifests = kubernetes.helm(&["get", "manifest", "tm"]).await;
    assert!(!manifests.contains("kind: Secret"), "{manifests}");

    let mount = tempfile::tempdir().unwrap();
    for key in ["ca.crt", "tls.crt", "tls.key"] {
        fs::write(mount.path().join(key), secret(key).await).unwrap();
    }
    let file = read(
        "configmap/tm",
        r#"{{index .data "truemirror.toml"}}"#.to_owned(),
    )
    .await;
    let file = file
        .replace("/etc/truemirror-listener", mount.path().to_str().unwrap())
        .replace("0.0.0.0", "127.0.0.1");
    let mut daemon = Daemon::start(&file);
    let server = daemon.addr_of("listener ready").await.to_string();

    let pause = ["--topics", "t", "--timeout", "2s"];
    offline("pause", &daemon.config_file(), &pause).await;
    daemon
        .wait_logged(&["command=\"pause\"", "user=\"tm\""])
        .await;

    let mut stranger = Command::new(env!("CARGO_BIN_EXE_truemirror"));
    let listing = run(stranger.args(["list", "--timeout", "2s", "--server", &server])).await;
    assert!(listing.unwrap_err().contains("TLS"));
}
