//! Certificates, SASL users and OAuth tokens for tests with secured clusters and listeners. They
//! are created with rcgen and Kafka's own APIs, independently of the code under test.

use std::num::NonZeroU32;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use base64::Engine as _;
use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD};
use bytes::Bytes;
use kafka_protocol::messages::alter_user_scram_credentials_request::ScramCredentialUpsertion;
use kafka_protocol::messages::describe_user_scram_credentials_request::UserName;
use kafka_protocol::messages::{
    AlterUserScramCredentialsRequest, DescribeUserScramCredentialsRequest,
};
use kafka_protocol::protocol::StrBytes;
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair, date_time_ymd};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

use super::kafka::{ClusterOptions, KafkaCluster};
use super::poll_until;

/// A CA, with a directory for its certificates.
pub struct TestCa {
    issuer: Issuer<'static, KeyPair>,
    directory: tempfile::TempDir,
}

/// A certificate and its key.
#[derive(Debug, Clone)]
pub struct Identity {
    /// PEM: the certificate.
    pub cert_file: PathBuf,
    /// PEM: its key.
    pub key_file: PathBuf,
    /// PEM: both, as Kafka wants them.
    pub keystore: PathBuf,
}

impl TestCa {
    /// Creates a self-signed CA.
    pub fn new(name: &str) -> Self {
        let mut params = CertificateParams::new(Vec::new()).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.distinguished_name.push(DnType::CommonName, name);
        let key = KeyPair::generate().unwrap();
        let certificate = params.self_signed(&key).unwrap();
        let directory = tempfile::tempdir().unwrap();
        std::fs::write(directory.path().join("ca.pem"), certificate.pem()).unwrap();
        Self {
            issuer: Issuer::new(params, key),
            directory,
        }
    }

    /// PEM: its own certificate.
    pub fn ca_file(&self) -> PathBuf {
        self.directory.path().join("ca.pem")
    }

    /// A directory that lives as long as the CA.
    pub fn directory(&self) -> &Path {
        self.directory.path()
    }

    /// A certificate for these host names and addresses, which also names `common_name`.
    pub fn issue(&self, common_name: &str, hosts: &[&str]) -> Identity {
        self.issue_until(common_name, hosts, 2090)
    }

    /// A certificate that is valid until the first day of a year.
    pub fn issue_until(&self, common_name: &str, hosts: &[&str], year: i32) -> Identity {
        self.certify(KeyPair::generate().unwrap(), common_name, hosts, year)
    }

    /// A client certificate for the key in `tests/data/keys`; [`PASSWORD`] decrypts the key file.
    pub fn issue_for_encrypted_key(&self, common_name: &str) -> Identity {
        let keys = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/data/keys");
        let plain = std::fs::read_to_string(keys.join("plain.pem")).unwrap();
        let key = KeyPair::from_pem(&plain).unwrap();
        Identity {
            key_file: keys.join("marked.pem"),
            ..self.certify(key, common_name, &[], 2090)
        }
    }

    fn certify(&self, key: KeyPair, common_name: &str, hosts: &[&str], year: i32) -> Identity {
        let hosts: Vec<String> = hosts.iter().map(ToString::to_string).collect();
        let mut params = CertificateParams::new(hosts).unwrap();
        params.distinguished_name = rcgen::DistinguishedName::new();
        params
            .distinguished_name
            .push(DnType::CommonName, common_name);
        params.not_before = date_time_ymd(2019, 1, 1);
        params.not_after = date_time_ymd(year, 1, 1);
        let certificate = params.signed_by(&key, &self.issuer).unwrap();
        let base = self
            .directory
            .path()
            .join(super::kafka::unique(common_name));
        let file = |ending: &str| base.with_extension(ending);
        let identity = Identity {
            cert_file: file("crt"),
            key_file: file("key"),
            keystore: file("pem"),
        };
        std::fs::write(&identity.cert_file, certificate.pem()).unwrap();
        std::fs::write(&identity.key_file, key.serialize_pem()).unwrap();
        let both = key.serialize_pem() + &certificate.pem();
        std::fs::write(&identity.keystore, both).unwrap();
        identity
    }
}

/// The password of every user.
pub const PASSWORD: &str = "zq9SECRETzq9";

/// A file with a secret in it.
pub fn secret_file(directory: &Path, secret: &str) -> PathBuf {
    let path = directory.join(super::kafka::unique("secret"));
    std::fs::write(&path, format!("{secret}\n")).unwrap();
    path
}

/// Clients need TLS.
pub fn with_tls(options: ClusterOptions, identity: &Identity) -> ClusterOptions {
    let client = |key: &str| format!("listener.name.client.{key}");
    options.with(&client("ssl.keystore.type"), "PEM").with(
        &client("ssl.keystore.location"),
        &identity.keystore.display().to_string(),
    )
}

/// Clients need TLS and a certificate from `ca`.
pub fn with_mutual_tls(
    options: ClusterOptions,
    identity: &Identity,
    ca: &TestCa,
) -> ClusterOptions {
    let client = |key: &str| format!("listener.name.client.{key}");
    with_tls(options, identity)
        .with(&client("ssl.client.auth"), "required")
        .with(&client("ssl.truststore.type"), "PEM")
        .with(
            &client("ssl.truststore.location"),
            &ca.ca_file().display().to_string(),
        )
}

/// Clients authenticate with any SASL mechanism, as the user `mirror` with [`PASSWORD`]. SCRAM
/// users are created by [`add_scram_user`].
pub fn with_sasl(options: ClusterOptions) -> ClusterOptions {
    let client = |key: &str| format!("listener.name.client.{key}");
    let scram = "org.apache.kafka.common.security.scram.ScramLoginModule required;";
    let plain = format!(
        "org.apache.kafka.common.security.plain.PlainLoginModule required user_mirror=\"{PASSWORD}\";"
    );
    let oauth = "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required;";
    options
        .with(
            &client("sasl.enabled.mechanisms"),
            "PLAIN,SCRAM-SHA-256,SCRAM-SHA-512,OAUTHBEARER",
        )
        .with(&client("plain.sasl.jaas.config"), &plain)
        .with(&client("scram-sha-256.sasl.jaas.config"), scram)
        .with(&client("scram-sha-512.sasl.jaas.config"), scram)
        .with(&client("oauthbearer.sasl.jaas.config"), oauth)
        .with(
            &client("oauthbearer.sasl.server.callback.handler.class"),
            "org.apache.kafka.common.security.oauthbearer.internals.unsecured.OAuthBearerUnsecuredValidatorCallbackHandler",
        )
}

/// Makes or changes a SCRAM user of the cluster, for both mechanisms, and waits until a broker
/// shows it.
pub async fn add_scram_user(cluster: &KafkaCluster, user: &str, password: &str) {
    const ITERATIONS: u32 = 4096;
    let algorithms = [
        (1, ring::pbkdf2::PBKDF2_HMAC_SHA256, 32),
        (2, ring::pbkdf2::PBKDF2_HMAC_SHA512, 64),
    ];
    // One request each: a user cannot be altered twice in one.
    for (mechanism, algorithm, length) in algorithms {
        let salt: [u8; 16] = rand::random();
        let mut salted = vec![0; length];
        let iterations = NonZeroU32::new(ITERATIONS).unwrap();
        ring::pbkdf2::derive(
            algorithm,
            iterations,
            &salt,
            password.as_bytes(),
            &mut salted,
        );
        let upsertion = ScramCredentialUpsertion::default()
            .with_name(StrBytes::from_string(user.into()))
            .with_mechanism(mechanism)
            .with_iterations(ITERATIONS as i32)
            .with_salt(Bytes::copy_from_slice(&salt))
            .with_salted_password(salted.into());
        let request = AlterUserScramCredentialsRequest::default().with_upsertions(vec![upsertion]);
        let answer = cluster.admin(0, &request).await;
        assert!(
            answer.results.iter().all(|result| result.error_code == 0),
            "{answer:?}"
        );
    }
    let name = UserName::default().with_name(StrBytes::from_string(user.into()));
    let request = DescribeUserScramCredentialsRequest::default().with_users(Some(vec![name]));
    poll_until("the user is known", async || {
        let answer = cluster.admin(0, &request).await;
        let users = answer.results.iter();
        let found = users.flat_map(|user| &user.credential_infos).count();
        (found == algorithms.len())
            .then_some(())
            .ok_or_else(|| format!("{answer:?}"))
    })
    .await;
}

/// An OAuth token endpoint that issues unsigned tokens for valid client credentials. A broker must
/// be configured to accept those.
pub struct TokenEndpoint {
    /// Where it is.
    pub url: String,
    counts: Arc<Counts>,
    _task: JoinSet<()>,
}

#[derive(Default)]
struct Counts {
    given: AtomicUsize,
    refused: AtomicUsize,
    to_refuse: AtomicUsize,
}

impl TokenEndpoint {
    /// For the client `mirror` with [`PASSWORD`]; tokens last `lifetime_seconds`.
    pub async fn start(lifetime_seconds: u64) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}/token", listener.local_addr().unwrap());
        let counts = Arc::<Counts>::default();
        let counted = Arc::clone(&counts);
        let mut task = JoinSet::new();
        // Requests are handled one at a time, because no test needs many tokens.
        task.spawn(async move {
            loop {
                let (stream, _) = listener.accept().await.unwrap();
                // If a client disconnects, the next one is served.
                let _gone = answer(stream, lifetime_seconds, &counted).await;
            }
        });
        Self {
            url,
            counts,
            _task: task,
        }
    }

    /// The number of tokens issued so far.
    pub fn given(&self) -> usize {
        self.counts.given.load(Ordering::Relaxed)
    }

    /// The number of requests rejected so far, for their credentials or because of
    /// [`Self::refuse_next`].
    pub fn refused(&self) -> usize {
        self.counts.refused.load(Ordering::Relaxed)
    }

    /// Responds with 503 to this many of the next requests.
    pub fn refuse_next(&self, requests: usize) {
        self.counts.to_refuse.store(requests, Ordering::Relaxed);
    }
}

async fn answer(stream: TcpStream, lifetime_seconds: u64, counts: &Counts) -> std::io::Result<()> {
    let mut stream = BufReader::new(stream);
    let mut length = 0;
    let mut known = false;
    let credentials = BASE64_STANDARD.encode(format!("mirror:{PASSWORD}"));
    let mut line = String::new();
    while stream.read_line(&mut line).await? > 2 {
        let (name, value) = line.trim().split_once(": ").unwrap_or_default();
        match &*name.to_lowercase() {
            "content-length" => length = value.parse().unwrap(),
            "authorization" => known = value == format!("Basic {credentials}"),
            _ => {}
        }
        line.clear();
    }
    let mut body = vec![0; length];
    stream.read_exact(&mut body).await?;
    let refuse = |left: usize| left.checked_sub(1);
    let relaxed = Ordering::Relaxed;
    let (status, body) = if counts
        .to_refuse
        .fetch_update(relaxed, relaxed, refuse)
        .is_ok()
    {
        counts.refused.fetch_add(1, relaxed);
        ("503 Service Unavailable", "{}".to_owned())
    } else if known && body.starts_with(b"grant_type=client_credentials") {
        counts.given.fetch_add(1, relaxed);
        let token = unsigned_token(lifetime_seconds);
        let body = format!(
            r#"{{"access_token":"{token}","token_type":"Bearer","expires_in":{lifetime_seconds}}}"#
        );
        ("200 OK", body)
    } else {
        counts.refused.fetch_add(1, relaxed);
        let body = r#"{"error":"invalid_client"}"#.to_owned();
        ("401 Unauthorized", body)
    };
    let answer = format!(
        "HTTP/1.1 {status}\r\ncontent-type: application/json\r\ncontent-length: {}\r\n\r\n{body}",
        body.len()
    );
    stream.write_all(answer.as_bytes()).await
}

/// An unsigned token for `mirror`, for a broker that is configured to accept those.
pub fn unsigned_token(lifetime_seconds: u64) -> String {
    let now = std::time::SystemTime::UNIX_EPOCH
        .elapsed()
        .unwrap()
        .as_secs();
    let claims = format!(
        r#"{{"sub":"mirror","iat":{now},"exp":{}}}"#,
        now + lifetime_seconds
    );
    let part = |text: &str| BASE64_URL_SAFE_NO_PAD.encode(text);
    format!("{}.{}.", part(r#"{"alg":"none"}"#), part(&claims))
}
