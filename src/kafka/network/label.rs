//! A `Label` holds what error messages need in order to point the operator to the right place: the
//! configured name of a cluster, and the locations of our secret, CA file and certificate. It never
//! contains the secrets themselves.

use truemirror_config::{Sasl, Security, TokenOrigin};

/// The names from the configuration to use in the errors of one cluster.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Label {
    pub(crate) name: Option<String>,
    /// The location of the password or token that we send to brokers.
    pub(crate) secret: Option<String>,
    /// The location of the trusted CAs.
    pub(crate) ca_file: Option<String>,
    /// The location of our certificate.
    pub(crate) certificate: Option<String>,
}

impl Label {
    pub(crate) fn new(name: Option<&str>, security: &Security) -> Self {
        let tls = security.tls.as_ref();
        let ca_file = tls.and_then(|tls| tls.ca_file.as_ref());
        let identity = tls.and_then(|tls| tls.identity.as_ref());

        Self {
            name: name.map(str::to_owned),
            secret: security.sasl.as_ref().and_then(secret_location),
            ca_file: ca_file.map(ToString::to_string),
            certificate: identity.map(|identity| identity.cert_file.to_string()),
        }
    }
}

/// Where the password or token that we send to brokers is stored. `None` if another service issues
/// the secret, in which case no local file can be wrong.
fn secret_location(sasl: &Sasl) -> Option<String> {
    match sasl {
        Sasl::Plain(login) | Sasl::ScramSha256(login) | Sasl::ScramSha512(login) => {
            Some(login.password.to_string())
        }
        Sasl::OauthBearer(oauth) => match &oauth.token {
            TokenOrigin::File(path) => Some(path.display().to_string()),
            TokenOrigin::Endpoint(_) | TokenOrigin::Command(_) | TokenOrigin::Cloud(_) => None,
        },
        Sasl::Kerberos(_) => None,
    }
}
