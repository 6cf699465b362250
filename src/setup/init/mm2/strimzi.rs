//! Reads the `spec` of Strimzi's `KafkaMirrorMaker2`, with `clusters` or with `target` and
//! `source`. Must not ask Kubernetes.

use serde_json::Value;

use super::converted::{Converted, Login, entries_at, text_at};

/// The key of the security table, the reference to a Secret, and the field that names the entry in
/// it.
const SECRETS: [(&str, &str, &str); 7] = [
    ("ca_file", "/tls/trustedCertificates/0", "/certificate"),
    (
        "password_file",
        "/authentication/passwordSecret",
        "/password",
    ),
    (
        "cert_file",
        "/authentication/certificateAndKey",
        "/certificate",
    ),
    ("key_file", "/authentication/certificateAndKey", "/key"),
    (
        "oauth_client_secret_file",
        "/authentication/clientSecret",
        "/key",
    ),
    ("oauth_token_file", "/authentication/accessToken", "/key"),
    (
        "oauth_ca_file",
        "/authentication/tlsTrustedCertificates/0",
        "/certificate",
    ),
];
const LOGIN: [(&str, &str); 5] = [
    ("username", "username"),
    ("oauth_client_id", "clientId"),
    ("oauth_token_url", "tokenEndpointUri"),
    ("oauth_scope", "scope"),
    ("oauth_audience", "audience"),
];
/// Strimzi turns the former names into today's keys.
const PATTERNS: [(&str, &str); 6] = [
    ("topics", "/topicsPattern"),
    ("topics.exclude", "/topicsBlacklistPattern"),
    ("topics.exclude", "/topicsExcludePattern"),
    ("groups", "/groupsPattern"),
    ("groups.exclude", "/groupsBlacklistPattern"),
    ("groups.exclude", "/groupsExcludePattern"),
];

pub(super) fn add(converted: &mut Converted, spec: &Value) -> Result<(), String> {
    let list = |key| {
        spec.get(key)
            .and_then(Value::as_array)
            .into_iter()
            .flatten()
    };
    for cluster in list("clusters")
        .chain(spec.get("target"))
        .chain(list("mirrors").filter_map(|mirror| mirror.get("source")))
    {
        let alias = text_at(cluster, "/alias").ok_or("a cluster has no alias")?;
        let servers =
            text_at(cluster, "/bootstrapServers").map(|servers| ("bootstrap.servers", servers));
        for (key, value) in entries_at(cluster, "/config").into_iter().chain(servers) {
            converted.set(&alias, key, value);
        }
        converted.logins.insert(alias, login(cluster));
    }
    for mirror in list("mirrors").filter(|mirror| mirror.get("sourceConnector").is_some()) {
        let source = text_at(mirror, "/source/alias").or_else(|| text_at(mirror, "/sourceCluster"));
        let target = text_at(spec, "/target/alias").or_else(|| text_at(mirror, "/targetCluster"));
        let (source, target) = source
            .zip(target)
            .ok_or("a mirror lacks its source or its target")?;
        converted.enable(&source, &target)?;
        let of_groups = entries_at(mirror, "/checkpointConnector/config")
            .into_iter()
            .filter(|(key, _)| key.contains("group"));
        let patterns = PATTERNS
            .iter()
            .filter_map(|(key, pointer)| Some((*key, text_at(mirror, pointer)?)));
        for (key, value) in of_groups
            .chain(entries_at(mirror, "/sourceConnector/config"))
            .chain(patterns)
        {
            converted.set(&format!("{source}->{target}"), key, value);
        }
    }
    Ok(())
}

fn login(cluster: &Value) -> Login {
    let field = |name: &str| text_at(cluster, &format!("/authentication/{name}"));
    let mechanism = field("type").and_then(|kind| match kind.as_str() {
        "plain" | "scram-sha-256" | "scram-sha-512" => Some(kind.to_ascii_uppercase()),
        "oauth" => Some("OAUTHBEARER".to_owned()),
        _ => None,
    });
    let skips_host = text_at(cluster, "/config/ssl.endpoint.identification.algorithm")
        .filter(|name| name.is_empty() && cluster.get("tls").is_some());
    // With `tls`, no password may go out in a plain first try.
    let verifies = cluster.get("tls").map(|_| skips_host.is_none().to_string());
    let keys = LOGIN
        .map(|(key, name)| (key, field(name)))
        .into_iter()
        .chain([("sasl_mechanism", mechanism), ("verify_hostname", verifies)]);
    let secrets = SECRETS.iter().filter_map(|(key, pointer, entry)| {
        let secret = cluster.pointer(pointer)?;
        let entry = text_at(secret, entry).or_else(|| text_at(secret, "/pattern"))?;
        Some((
            *key,
            format!("{entry} of Secret {}", text_at(secret, "/secretName")?),
        ))
    });
    Login {
        keys: keys
            .filter_map(|(key, value)| Some((key.to_owned(), value?)))
            .collect(),
        secrets: secrets.collect(),
    }
}
