//! The errors that concern a cluster as a whole, worded for the operator. Each message names the
//! cluster, says whether it is reachable, and points to the file to correct, such as a password or
//! CA file. The names come from a `Label`, which is derived from the configuration.

use std::error::Error;
use std::fmt;
use std::sync::Arc;

use truemirror_config::Security;
use truemirror_domain::address::Address;
use truemirror_domain::failover::loss::UNNAMED_CLUSTERS;
use truemirror_domain::side::Side;
use truemirror_security::TlsError;
use truemirror_wire::sasl::Mechanism;

use crate::network::errors::{ConnectError, LoginError, RequestError, is_certificate_failure};
use crate::network::label::Label;

/// Why a metadata refresh failed.
#[derive(Debug)]
pub enum ClusterError {
    /// No broker can be reached.
    Connect {
        /// The role of the cluster.
        side: Side,
        /// The cause.
        source: ConnectError,
    },
    /// The broker did not respond.
    Request {
        /// The role of the cluster.
        side: Side,
        /// The cause.
        source: RequestError,
    },
    /// The cluster closes every connection at its first request. A listener that requires SASL
    /// authentication does this (Kafka's `SaslServerAuthenticator`).
    ClosedAtOnce {
        /// The role of the cluster.
        side: Side,
        /// The error of the last request.
        source: RequestError,
    },
    /// A broker of another cluster responded at an address of this one. Its response was not used.
    AnotherCluster {
        /// The role of the cluster.
        side: Side,
        /// The cluster id of the first response.
        expected: Arc<str>,
        /// The cluster id of this response; "none" if it has none.
        found: Arc<str>,
        /// The address of the broker that responded.
        address: Arc<str>,
    },
    /// A broker lists no topics at all, as it does while it starts. Its response was not used.
    NoTopics { side: Side },
    /// Wraps another variant, and adds the names of the cluster and its files from the
    /// configuration. Match on [`Self::kind`].
    Labelled { label: Arc<Label>, error: Box<Self> },
}

impl ClusterError {
    /// The error without its label.
    pub fn kind(&self) -> &Self {
        match self {
            Self::Labelled { error, .. } => error.kind(),
            error => error,
        }
    }

    /// Labels the error with this cluster name and the files of `security`.
    #[must_use]
    pub fn with_label(self, name: &str, security: &Security) -> Self {
        Self::Labelled {
            label: Arc::new(Label::new(Some(name), security)),
            error: Box::new(self),
        }
    }

    fn message(&self, label: &Label) -> Message<'_> {
        let name = |side: &Side| label.name.as_deref().unwrap_or(UNNAMED_CLUSTERS[*side]);

        match self {
            Self::Labelled { label, error } => error.message(label),
            Self::Connect { side, source } => connect_message(name(side), label, source.decisive()),
            Self::Request { side, source } => Message::caused(
                format!("{} did not respond to Metadata", name(side)),
                source,
            ),
            Self::ClosedAtOnce { side, source } => {
                let text = format!(
                    "{} closes connections after the first request: its listener probably requires \
                     authentication. Set protocol to SASL_PLAINTEXT or SASL_SSL, or use a listener \
                     without SASL",
                    name(side)
                );
                Message::caused(text, source)
            }
            Self::NoTopics { side } => Message::complete(format!(
                "{} lists none of its topics; its brokers may still be starting",
                name(side)
            )),
            Self::AnotherCluster {
                side,
                expected,
                found,
                address,
            } => Message::complete(format!(
                "{address} belongs to cluster {found}, but {} is cluster {expected}",
                name(side)
            )),
        }
    }
}

impl fmt::Display for ClusterError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message(&Label::default()).text)
    }
}

impl Error for ClusterError {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        self.message(&Label::default()).cause
    }
}

/// The text of an error, and the first of its causes that the text does not already include.
struct Message<'e> {
    text: String,
    cause: Option<&'e (dyn Error + 'static)>,
}

impl<'e> Message<'e> {
    const fn complete(text: String) -> Self {
        Self { text, cause: None }
    }

    fn caused(text: String, cause: &'e (dyn Error + 'static)) -> Self {
        Self {
            text,
            cause: Some(cause),
        }
    }
}

/// A cluster that rejects us must not look like a dead one, or the operator fails over.
fn connect_message<'e>(name: &str, label: &Label, error: &'e ConnectError) -> Message<'e> {
    let answers = |address: &Address| format!("{name} is reachable at {address}");

    match error {
        ConnectError::Login { address, source } if !source.is_no_response() => {
            login_message(&answers(address), label, source)
        }
        ConnectError::Tls { address, source } if is_certificate_failure(error) => {
            Message::complete(tls_text(&answers(address), label, source))
        }
        error => Message::caused(format!("cannot reach {name}"), error),
    }
}

fn login_message<'e>(answers: &str, label: &Label, error: &'e LoginError) -> Message<'e> {
    match error {
        LoginError::Paused { last, .. } => login_message(answers, label, last),
        LoginError::Refused {
            mechanism,
            user,
            words,
            stray_space,
        } => {
            // With SCRAM, the broker sends the same long message for every wrong user or password,
            // so omit it.
            let (secret, words) = match mechanism {
                Mechanism::ScramSha256 | Mechanism::ScramSha512 => ("password", ""),
                Mechanism::Plain => ("password", words.as_str()),
                Mechanism::OauthBearer => ("token", words.as_str()),
            };
            let place = label.secret.as_ref().map(|place| format!(" in {place}"));
            Message::complete(format!(
                "{answers}, but rejected the {mechanism} credentials of {user:?}{words}: if this \
                 user exists, correct the {secret}{}{stray_space}",
                place.unwrap_or_default()
            ))
        }
        error => Message::caused(format!("{answers}, but authentication failed"), error),
    }
}

fn tls_text(answers: &str, label: &Label, error: &TlsError) -> String {
    let (fact, file) = match error {
        TlsError::Refused { alert, why } => (
            format!("rejected the TLS handshake ({alert}): {why}"),
            label.certificate.as_ref(),
        ),
        TlsError::Certificate {
            may_be_untrusted_ca: true,
            ..
        } => (error.to_string(), label.ca_file.as_ref()),
        _ => (error.to_string(), None),
    };

    match file {
        Some(file) => format!("{answers}, but {fact}; check {file}"),
        None => format!("{answers}, but {fact}"),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use truemirror_domain::error_chain::chain;

    use super::*;

    #[test]
    fn an_error_names_the_cluster_whether_it_is_reachable_and_the_file_to_check() {
        let address = || "b:9093".parse().unwrap();
        let login = |error| ConnectError::Login {
            address: address(),
            source: Box::new(error),
        };
        let tls = |source| ConnectError::Tls {
            address: address(),
            source,
        };
        let certificate = |why: &str, may_be_untrusted_ca| {
            tls(TlsError::Certificate {
                why: why.into(),
                may_be_untrusted_ca,
            })
        };
        let refused = LoginError::Refused {
            mechanism: Mechanism::ScramSha512,
            user: "mirror".into(),
            words: " (Authentication failed)".into(),
            stray_space: "",
        };
        let paused = LoginError::Paused {
            pause: Duration::from_secs(1),
            last: Arc::new(refused.clone()),
        };
        let wrong_password = "eu is reachable at b:9093, but rejected the SCRAM-SHA-512 \
                              credentials of \"mirror\": if this user exists, correct the password \
                              in /secret";
        let label = Arc::new(Label {
            name: Some("eu".into()),
            secret: Some("/secret".into()),
            ca_file: Some("/ca".into()),
            certificate: Some("/cert".into()),
        });

        for (last, wanted) in [
            (login(refused), wrong_password),
            (login(paused), wrong_password),
            (
                certificate("is foreign", true),
                "eu is reachable at b:9093, but its certificate is foreign; check /ca",
            ),
            (
                certificate("has expired", false),
                "eu is reachable at b:9093, but its certificate has expired",
            ),
            (
                tls(TlsError::Refused {
                    alert: "A".into(),
                    why: "no",
                }),
                "eu is reachable at b:9093, but rejected the TLS handshake (A): no; check /cert",
            ),
            (
                ConnectError::NoAddress { host: "b".into() },
                "cannot reach eu: b has no addresses",
            ),
        ] {
            let source = ConnectError::Nobody {
                tried: 1,
                last: Some(Box::new(last)),
            };
            let error = ClusterError::Labelled {
                label: Arc::clone(&label),
                error: Box::new(ClusterError::Connect {
                    side: Side::Source,
                    source,
                }),
            };
            assert_eq!(chain(&error).to_string(), wanted);
            assert_eq!(
                error.is_access_failure(),
                wanted.starts_with("eu is reachable")
            );
        }
    }
}
