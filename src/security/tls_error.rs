//! Translates TLS handshake failures into messages that tell the operator the likely cause and how
//! to fix it, such as an untrusted CA, an expired certificate or a port without TLS.

use std::io;
use std::sync::Arc;

use rustls::pki_types::ServerName;
use rustls::{AlertDescription, CertificateError};

use super::trusted::{Outdated, SelfSigned};
use super::watched::FileError;

/// Why there is no TLS connection.
#[derive(Clone, Debug, thiserror::Error)]
pub enum TlsError {
    /// Our certificate or key files cannot be used.
    #[error("the files for TLS cannot be used: {0}")]
    Files(FileError),
    /// The host is neither a name nor an address, so no certificate can match it.
    #[error("{host:?} is neither a host name nor an IP address, so no certificate can match it")]
    Host {
        /// The host as it was given.
        host: String,
    },
    /// The peer does not respond with TLS.
    #[error("the peer does not use TLS on this port")]
    NotTls,
    /// The other side closes the connection during the handshake.
    #[error(
        "the peer closed the connection during the TLS handshake: it does not use TLS on this \
         port, or it rejects the connection"
    )]
    Closed,
    /// The certificate of the other side is not valid.
    #[error("its certificate {why}")]
    Certificate {
        /// The reason why the certificate is invalid.
        why: String,
        /// Trusting its CA could fix the error, because it is for this host and has not expired.
        may_be_untrusted_ca: bool,
    },
    /// The peer rejected the handshake with a TLS alert.
    #[error("the peer rejected the TLS handshake ({alert}): {why}")]
    Refused {
        /// The name of the alert.
        alert: String,
        /// The usual cause of this alert.
        why: &'static str,
    },
    /// The handshake fails for another reason.
    #[error("the TLS handshake failed: {0}")]
    Handshake(String),
    /// The network fails during the handshake.
    #[error("network error in the TLS handshake: {0}")]
    Io(Arc<io::Error>),
}

impl TlsError {
    /// Explains the error of a handshake. If we have presented no certificate, a rejection may mean
    /// that the server requires one.
    pub(super) fn of(error: io::Error, has_certificate: bool) -> Self {
        match error.get_ref().and_then(|inner| inner.downcast_ref()) {
            Some(cause) => Self::from_rustls(cause, has_certificate),
            None => match error.kind() {
                io::ErrorKind::UnexpectedEof
                | io::ErrorKind::ConnectionReset
                | io::ErrorKind::BrokenPipe => Self::Closed,
                _ => Self::Io(Arc::new(error)),
            },
        }
    }

    pub(super) fn from_rustls(error: &rustls::Error, has_certificate: bool) -> Self {
        match error {
            rustls::Error::InvalidMessage(_) => Self::NotTls,
            rustls::Error::InvalidCertificate(fault) => Self::from_certificate_error(fault),
            rustls::Error::AlertReceived(alert) => Self::Refused {
                alert: format!("{alert:?}"),
                why: alert_message(*alert, has_certificate),
            },
            other => Self::Handshake(other.to_string()),
        }
    }

    fn from_certificate_error(error: &CertificateError) -> Self {
        let is_invalid_with_any_ca = matches!(
            error,
            CertificateError::Expired
                | CertificateError::ExpiredContext { .. }
                | CertificateError::NotValidYet
                | CertificateError::NotValidYetContext { .. }
                | CertificateError::NotValidForName
                | CertificateError::NotValidForNameContext { .. }
        );
        Self::Certificate {
            why: certificate_message(error),
            may_be_untrusted_ca: !is_invalid_with_any_ca,
        }
    }
}

const OTHER_HOST: &str = "is for another host";

fn certificate_message(error: &CertificateError) -> String {
    match error {
        CertificateError::Expired | CertificateError::ExpiredContext { .. } => {
            "has expired: renew it there, or check this machine's clock".to_owned()
        }
        CertificateError::NotValidYet | CertificateError::NotValidYetContext { .. } => {
            "is not valid yet: check the clocks of both machines".to_owned()
        }
        CertificateError::UnknownIssuer => {
            "was issued by an untrusted CA: add the CA's certificate to ca_file or the trust store"
                .to_owned()
        }
        CertificateError::NotValidForName => OTHER_HOST.to_owned(),
        CertificateError::NotValidForNameContext {
            expected,
            presented,
        } => other_host_message(expected, presented),
        CertificateError::Revoked => "has been revoked".to_owned(),
        CertificateError::Other(other)
            if other.0.is::<SelfSigned>() || other.0.is::<Outdated>() =>
        {
            other.to_string()
        }
        other => format!("is not valid: {other}"),
    }
}

fn other_host_message(expected: &ServerName<'_>, presented: &[String]) -> String {
    let expected = expected.to_str();
    let presented = if presented.is_empty() {
        "none".to_owned()
    } else {
        presented.join(", ")
    };

    format!(
        "{OTHER_HOST}: expected {expected}, but it is for {presented}; correct the address (for \
         brokers, in advertised.listeners) or the names in the certificate"
    )
}

fn alert_message(alert: AlertDescription, has_certificate: bool) -> &'static str {
    match alert {
        // Java sends `BadCertificate` where other servers send `CertificateRequired`.
        AlertDescription::CertificateRequired | AlertDescription::BadCertificate
            if !has_certificate =>
        {
            "it requires a client certificate: set cert_file and key_file, or keystore_file (in a \
             properties file: ssl.keystore.location)"
        }
        AlertDescription::CertificateExpired => "our certificate has expired",
        AlertDescription::UnknownCA => "it does not trust the CA that issued our certificate",
        AlertDescription::BadCertificate
        | AlertDescription::CertificateUnknown
        | AlertDescription::UnsupportedCertificate
        | AlertDescription::CertificateRequired
        | AlertDescription::AccessDenied => "it does not accept our certificate",
        AlertDescription::ProtocolVersion => "it supports neither TLS 1.2 nor TLS 1.3",
        AlertDescription::HandshakeFailure => {
            "there is no common cipher suite, or it requires a client certificate"
        }
        _ => "see its log for the cause",
    }
}
