//! Imports the `spec` of a Strimzi `KafkaMirrorMaker2` resource, in either layout: with `clusters`,
//! or with `target` and `source`. It does not contact Kubernetes, so referenced Secrets are only
//! listed for the operator to export.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use serde_json::Value;
use truemirror_domain::side::BySide;

use super::connector::{Connector, Role, checked_alias};
use super::fields::{list, take_config, take_text};
use super::reasons::{OVERRIDDEN, is_security_of_cluster, reason};
use crate::init::notes::Notes;

/// A setting that Strimzi keeps in a Secret of Kubernetes.
struct SecretSetting {
    /// The setting's name in truemirror's security section, such as `[destination.security]`.
    key: &'static str,
    /// The JSON pointer from a cluster to its reference to the Secret, or to a list of them.
    reference: &'static str,
    /// The JSON pointer from the reference to the name of the entry in the Secret.
    entry: &'static str,
}

const SECRETS: [SecretSetting; 7] = [
    SecretSetting {
        key: "ca_file",
        reference: "/tls/trustedCertificates",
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
        reference: "/authentication/tlsTrustedCertificates",
        entry: "/certificate",
    },
];

/// Each setting of truemirror's security section, and the field of Strimzi's `authentication` that
/// has its value.
const LOGIN_FIELDS: [(&str, &str); 5] = [
    ("username", "username"),
    ("oauth_client_id", "clientId"),
    ("oauth_token_url", "tokenEndpointUri"),
    ("oauth_scope", "scope"),
    ("oauth_audience", "audience"),
];

/// Each MirrorMaker 2 setting, and the JSON pointer to its value within an entry of `spec.mirrors`.
/// If a setting has two rows, the later one wins.
const PATTERNS: [(&str, &str); 6] = [
    ("topics", "/topicsPattern"),
    ("topics.exclude", "/topicsBlacklistPattern"),
    ("topics.exclude", "/topicsExcludePattern"),
    ("groups", "/groupsPattern"),
    ("groups.exclude", "/groupsBlacklistPattern"),
    ("groups.exclude", "/groupsExcludePattern"),
];

const CONNECTORS: [(&str, Role); 2] = [
    ("sourceConnector", Role::Records),
    ("checkpointConnector", Role::Groups),
];

/// The TLS and authentication settings of a cluster.
pub(in crate::init) struct Login {
    pub(in crate::init) alias: String,
    /// The file with the resource. The operator saves the secrets beside it.
    pub(in crate::init) file: PathBuf,
    /// The settings for truemirror's security section.
    pub(in crate::init) keys: Vec<(String, String)>,
    pub(in crate::init) secrets: Vec<SecretReference>,
}

/// A security setting whose content is in Kubernetes Secrets.
#[derive(PartialEq, Eq)]
pub(in crate::init) struct SecretReference {
    pub(in crate::init) key: &'static str,
    /// The entries and their Secrets, in words.
    pub(in crate::init) description: String,
}

/// The content of one resource.
#[derive(Default)]
pub(super) struct Resource {
    pub(super) connectors: Vec<Connector>,
    pub(super) logins: Vec<Login>,
    /// For each cluster alias, the settings with its addresses and its security.
    clusters: BTreeMap<String, BTreeMap<String, String>>,
}

/// Extracts the clusters and the mirrors from `spec`, which was read from `file`.
pub(super) fn take(spec: &mut Value, file: &Path, notes: &mut Notes) -> Result<Resource, String> {
    let mut resource = Resource::default();
    for cluster in list(spec, "/clusters") {
        resource.take_cluster(cluster, file, notes)?;
    }
    let common_target = match spec.get_mut("target") {
        Some(cluster) => Some(resource.take_cluster(cluster, file, notes)?),
        None => None,
    };

    for mirror in list(spec, "/mirrors") {
        let source = match mirror.get_mut("source") {
            Some(cluster) => Some(resource.take_cluster(cluster, file, notes)?),
            None => take_text(mirror, "/sourceCluster"),
        };
        let target = common_target
            .clone()
            .or_else(|| take_text(mirror, "/targetCluster"));
        let aliases = BySide {
            source: source.ok_or("a mirror has neither source nor sourceCluster")?,
            destination: target.ok_or("a mirror has no targetCluster, and spec has no target")?,
        };
        resource.take_mirror(mirror, &aliases, notes)?;
    }
    Ok(resource)
}

impl Resource {
    /// Extracts the settings of one cluster, and returns its alias.
    fn take_cluster(
        &mut self,
        cluster: &mut Value,
        file: &Path,
        notes: &mut Notes,
    ) -> Result<String, String> {
        let alias = take_text(cluster, "/alias").ok_or("a cluster has no alias")?;
        let alias = checked_alias("the alias of a cluster", alias)?;
        self.logins.push(take_login(cluster, &alias, file, notes));

        let mut keys = BTreeMap::new();
        for (name, value) in take_config(cluster, "/config")? {
            if is_security_of_cluster(&name) {
                keys.insert(name, value);
            } else {
                let reason = reason(&name, Some(&value));
                notes.add(reason.weight, &format!("{alias}.{name}"), reason.text);
            }
        }
        if let Some(servers) = take_text(cluster, "/bootstrapServers") {
            keys.insert("bootstrap.servers".to_owned(), servers);
        }

        if self
            .clusters
            .get(&alias)
            .is_some_and(|earlier| *earlier != keys)
        {
            return Err(format!(
                "two different clusters have the alias {alias}: give each its own"
            ));
        }
        self.clusters.insert(alias.clone(), keys);
        Ok(alias)
    }

    fn take_mirror(
        &mut self,
        mirror: &mut Value,
        aliases: &BySide<String>,
        notes: &mut Notes,
    ) -> Result<(), String> {
        // The keys that Strimzi gives to each connector of the mirror.
        let mut common = Vec::new();
        for (side, alias) in [
            ("source", &aliases.source),
            ("target", &aliases.destination),
        ] {
            let keys = self.clusters.get(alias).ok_or_else(|| {
                format!("{side}Cluster is {alias:?}, but no entry of spec.clusters has this alias")
            })?;
            for (name, value) in keys {
                common.push((format!("{side}.cluster.{name}"), value.clone()));
            }
        }
        for (key, pointer) in PATTERNS {
            common.extend(take_text(mirror, pointer).map(|pattern| (key.to_owned(), pattern)));
        }

        if CONNECTORS
            .iter()
            .all(|(field, _)| mirror.get(field).is_none())
        {
            let flow = format!("{}->{}", aliases.source, aliases.destination);
            notes.mention(
                &flow,
                "a mirror without a sourceConnector replicates nothing",
            );
        }
        for (field, role) in CONNECTORS {
            let Some(connector) = mirror.get_mut(field) else {
                continue;
            };

            let mut config = take_config(connector, "/config")?;
            for (key, value) in &common {
                let replaced = config.insert(key.clone(), value.clone());
                if replaced.is_some_and(|replaced| replaced != *value) {
                    notes.warn(&format!("{key} of {field}"), OVERRIDDEN);
                }
            }
            self.connectors.push(Connector {
                role,
                aliases: aliases.clone(),
                config,
            });
        }
        Ok(())
    }
}

fn take_login(cluster: &mut Value, alias: &str, file: &Path, notes: &mut Notes) -> Login {
    let mechanism = match take_text(cluster, "/authentication/type").as_deref() {
        Some(kind @ ("plain" | "scram-sha-256" | "scram-sha-512")) => {
            Some(kind.to_ascii_uppercase())
        }
        Some("oauth") => Some("OAUTHBEARER".to_owned()),
        Some("tls") | None => None,
        Some(_) => {
            notes.warn(
                &format!("authentication.type of {alias}"),
                "init cannot convert this type; provide the credentials with --source-security or \
                 --destination-security",
            );
            None
        }
    };

    // Setting `verify_hostname` also tells `init` that the cluster uses TLS. Otherwise its first
    // connection attempt would send the password without TLS.
    let verify_hostname = cluster.get("tls").is_some().then(|| {
        let algorithm = take_text(cluster, "/config/ssl.endpoint.identification.algorithm");
        algorithm.is_none_or(|name| !name.is_empty()).to_string()
    });

    let keys = LOGIN_FIELDS
        .map(|(key, name)| (key, take_text(cluster, &format!("/authentication/{name}"))))
        .into_iter()
        .chain([
            ("sasl_mechanism", mechanism),
            ("verify_hostname", verify_hostname),
        ])
        .filter_map(|(key, value)| Some((key.to_owned(), value?)))
        .collect();

    // A certificate and its key share one reference, so each setting reads a copy of it.
    let secrets: Vec<_> = SECRETS
        .iter()
        .filter_map(|setting| {
            secret_reference(cluster.pointer(setting.reference)?.clone(), setting)
        })
        .collect();
    for setting in &SECRETS {
        if secrets.iter().any(|secret| secret.key == setting.key)
            && let Some(reference) = cluster.pointer_mut(setting.reference)
        {
            reference.take();
        }
    }

    Login {
        alias: alias.to_owned(),
        file: file.to_owned(),
        keys,
        secrets,
    }
}

/// `None` if there is no reference, or if one is incomplete.
fn secret_reference(references: Value, setting: &SecretSetting) -> Option<SecretReference> {
    let mut references = match references {
        Value::Array(several) => several,
        one => vec![one],
    };

    let mut entries = Vec::new();
    for reference in &mut references {
        let entry =
            take_text(reference, setting.entry).or_else(|| take_text(reference, "/pattern"))?;
        let secret = take_text(reference, "/secretName")?;
        entries.push(format!("{entry} of Secret {secret}"));
    }
    (!entries.is_empty()).then(|| SecretReference {
        key: setting.key,
        description: entries.join(" followed by "),
    })
}
