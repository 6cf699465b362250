//! Reads the `spec` of Strimzi's `KafkaMirrorMaker2`, with `clusters` or with `target` and
//! `source`. Must not ask Kubernetes.

use serde_json::Value;

use super::converted::{Converted, Login, SecretReference, entries_at, text_at};

/// A setting that Strimzi keeps in a Secret of Kubernetes.
struct SecretSetting {
    /// The key of the security table.
    key: &'static str,
    /// The JSON pointer from a cluster to its reference to the Secret.
    reference: &'static str,
    /// The JSON pointer from the reference to the name of the entry in the Secret.
    entry: &'static str,
}

const SECRETS: [SecretSetting; 7] = [
    SecretSetting {
        key: "ca_file",
        reference: "/tls/trustedCertificates/0",
        entry: "/certificate",
    },
    SecretSetting {
        key: "password_file",
        reference: "/authentication/passwordSecret",
        entry: "/password",
    },
    SecretSetting {
        key: "cert_file",
        reference: "/authentication/certificateAndKey",
        entry: "/certificate",
    },
    SecretSetting {
        key: "key_file",
        reference: "/authentication/certificateAndKey",
        entry: "/key",
    },
    SecretSetting {
        key: "oauth_client_secret_file",
        reference: "/authentication/clientSecret",
        entry: "/key",
    },
    SecretSetting {
        key: "oauth_token_file",
        reference: "/authentication/accessToken",
        entry: "/key",
    },
    SecretSetting {
        key: "oauth_ca_file",
        reference: "/authentication/tlsTrustedCertificates/0",
        entry: "/certificate",
    },
];

/// The key of the security table, and the field of `authentication` that has its value.
const LOGIN_FIELDS: [(&str, &str); 5] = [
    ("username", "username"),
    ("oauth_client_id", "clientId"),
    ("oauth_token_url", "tokenEndpointUri"),
    ("oauth_scope", "scope"),
    ("oauth_audience", "audience"),
];

/// The key of a flow, and the JSON pointer from a mirror to its value. The later row of a key wins.
const PATTERNS: [(&str, &str); 6] = [
    ("topics", "/topicsPattern"),
    ("topics.exclude", "/topicsBlacklistPattern"),
    ("topics.exclude", "/topicsExcludePattern"),
    ("groups", "/groupsPattern"),
    ("groups.exclude", "/groupsBlacklistPattern"),
    ("groups.exclude", "/groupsExcludePattern"),
];

/// Adds the clusters and the mirrors of one resource.
pub(super) fn add(converted: &mut Converted, spec: &Value) -> Result<(), String> {
    let list = |key| {
        spec.get(key)
            .and_then(Value::as_array)
            .into_iter()
            .flatten()
    };

    let sources = list("mirrors").filter_map(|mirror| mirror.get("source"));
    for cluster in list("clusters").chain(spec.get("target")).chain(sources) {
        add_cluster(converted, cluster)?;
    }
    for mirror in list("mirrors") {
        if mirror.get("sourceConnector").is_some() {
            add_mirror(converted, spec, mirror)?;
        }
    }
    Ok(())
}

fn add_cluster(converted: &mut Converted, cluster: &Value) -> Result<(), String> {
    let alias = text_at(cluster, "/alias").ok_or("a cluster has no alias")?;
    for (key, value) in entries_at(cluster, "/config") {
        converted.set(&alias, key, value);
    }
    if let Some(servers) = text_at(cluster, "/bootstrapServers") {
        converted.set(&alias, "bootstrap.servers", servers);
    }

    converted.logins.insert(alias, login(cluster));
    Ok(())
}

fn add_mirror(converted: &mut Converted, spec: &Value, mirror: &Value) -> Result<(), String> {
    let source = text_at(mirror, "/source/alias").or_else(|| text_at(mirror, "/sourceCluster"));
    let target = text_at(spec, "/target/alias").or_else(|| text_at(mirror, "/targetCluster"));
    let (source, target) = source
        .zip(target)
        .ok_or("a mirror lacks its source or its target")?;
    converted.enable(&source, &target)?;

    // A later value of a key replaces an earlier one.
    let flow = format!("{source}->{target}");
    for (key, value) in entries_at(mirror, "/checkpointConnector/config") {
        if key.contains("group") {
            converted.set(&flow, key, value);
        }
    }
    for (key, value) in entries_at(mirror, "/sourceConnector/config") {
        converted.set(&flow, key, value);
    }
    for (key, pointer) in PATTERNS {
        if let Some(pattern) = text_at(mirror, pointer) {
            converted.set(&flow, key, pattern);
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

    // The key verify_hostname implies TLS, so that no password goes out in a first try without TLS.
    let algorithm = text_at(cluster, "/config/ssl.endpoint.identification.algorithm");
    let verifies_host = algorithm.is_none_or(|name| !name.is_empty());
    let verify_hostname = cluster.get("tls").map(|_| verifies_host.to_string());

    let keys = LOGIN_FIELDS
        .map(|(key, name)| (key, field(name)))
        .into_iter()
        .chain([
            ("sasl_mechanism", mechanism),
            ("verify_hostname", verify_hostname),
        ])
        .filter_map(|(key, value)| Some((key.to_owned(), value?)))
        .collect();
    let secrets = SECRETS
        .iter()
        .filter_map(|setting| secret_reference(cluster, setting))
        .collect();
    Login { keys, secrets }
}

/// `None` if the cluster does not have the setting.
fn secret_reference(cluster: &Value, setting: &SecretSetting) -> Option<SecretReference> {
    let reference = cluster.pointer(setting.reference)?;
    let entry = text_at(reference, setting.entry).or_else(|| text_at(reference, "/pattern"))?;
    let secret = text_at(reference, "/secretName")?;
    Some(SecretReference {
        key: setting.key,
        description: format!("{entry} of Secret {secret}"),
    })
}
