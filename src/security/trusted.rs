//! Verifies a server's TLS certificate. It accepts the certificate if a trusted CA issued it, or if
//! `ca_file` lists the certificate itself, as is common with self-signed broker certificates.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{WebPkiServerVerifier, verify_server_name};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, DigitallySignedStruct, Error, OtherError, SignatureScheme};
use x509_cert::Version;

use super::x509::{self, Fields};

/// The certificates that are accepted.
#[derive(Debug)]
pub(super) struct Trusted {
    pub(super) ca_verifier: Arc<WebPkiServerVerifier>,
    /// The certificates in `ca_file`, which a broker may present directly. A self-signed
    /// certificate is its own CA. Most of them are marked as CA certificates, which the usual check
    /// rejects from a server.
    pub(super) listed: Vec<CertificateDer<'static>>,
    /// True if the configuration has `verify_hostname = false`.
    pub(super) any_host: bool,
}

/// A server's certificate that names itself as its issuer, and that `ca_file` does not list.
#[derive(Debug, thiserror::Error)]
#[error(
    "is self-signed and not trusted: no CA issued it, so ca_file or the trust store must contain \
     the certificate itself. Get it from the server's administrator. Its subject is {subject:?}, \
     and its SHA-256 fingerprint is {fingerprint}"
)]
pub(super) struct SelfSigned {
    subject: String,
    /// As keytool and openssl print it.
    fingerprint: String,
}

impl SelfSigned {
    fn of(certificate: &CertificateDer<'_>) -> Option<Self> {
        let parsed = x509::parse(certificate)?;
        let digest = ring::digest::digest(&ring::digest::SHA256, certificate);
        let bytes = digest.as_ref().iter().map(|byte| format!("{byte:02X}"));
        (parsed.subject() == parsed.issuer()).then(|| Self {
            subject: parsed.subject().to_string(),
            fingerprint: bytes.collect::<Vec<_>>().join(":"),
        })
    }
}

/// A certificate that Java accepts, and rustls does not.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Outdated {
    #[error(
        "has X.509 version 1, which truemirror cannot use: issue it again with an extension, such \
         as subjectAltName"
    )]
    Version1,
    #[error(
        "has its host only in the common name: issue it again with a subjectAltName, or add the \
         certificate itself to ca_file"
    )]
    CommonName,
}

impl From<Outdated> for Error {
    fn from(why: Outdated) -> Self {
        CertificateError::Other(OtherError(Arc::new(why))).into()
    }
}

pub(crate) fn is_version_1(certificate: &CertificateDer<'_>) -> bool {
    x509::parse(certificate).is_some_and(|parsed| parsed.version() == Version::V1)
}

fn has_only_common_name(certificate: &Fields, host: &ServerName<'_>) -> bool {
    let (Ok(None), ServerName::DnsName(host)) = (x509::alternative_names(certificate), host) else {
        return false;
    };
    x509::common_names(certificate).any(|name| name.eq_ignore_ascii_case(host.as_ref()))
}

/// Checks a certificate that `ca_file` itself contains: it must be within its validity period, and
/// be for `host`.
fn check_listed(
    certificate: &CertificateDer<'_>,
    host: &ServerName<'_>,
    now: UnixTime,
) -> Result<(), Error> {
    let parsed = x509::parse(certificate).ok_or(CertificateError::BadEncoding)?;
    let validity = parsed.validity();
    if now.as_secs() < validity.not_before.to_unix_duration().as_secs() {
        return Err(CertificateError::NotValidYet.into());
    }
    if now.as_secs() > validity.not_after.to_unix_duration().as_secs() {
        return Err(CertificateError::Expired.into());
    }
    // Without a list of host names, the common name is the host name. Java and OpenSSL do the same,
    // and `keytool -genkeypair` makes no list.
    if has_only_common_name(&parsed, host) {
        return Ok(());
    }
    verify_server_name(&ParsedCertificate::try_from(certificate)?, host)
}

impl Trusted {
    /// Decides about a certificate that is not for `host`. The host is checked last, so everything
    /// else about the certificate is valid.
    fn handle_host_mismatch(
        &self,
        certificate: &CertificateDer<'_>,
        host: &ServerName<'_>,
        why: CertificateError,
    ) -> Result<ServerCertVerified, Error> {
        if self.any_host {
            return Ok(ServerCertVerified::assertion());
        }

        match x509::parse(certificate) {
            Some(parsed) if has_only_common_name(&parsed, host) => Err(Outdated::CommonName.into()),
            _ => Err(why.into()),
        }
    }
}

impl ServerCertVerifier for Trusted {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if is_version_1(end_entity) {
            return Err(Outdated::Version1.into());
        }

        let outcome = if self.listed.contains(end_entity) {
            check_listed(end_entity, server_name, now).map(|()| ServerCertVerified::assertion())
        } else {
            self.ca_verifier.verify_server_cert(
                end_entity,
                intermediates,
                server_name,
                ocsp_response,
                now,
            )
        };

        match outcome {
            // A certificate that is marked as a CA is rejected with `Other`.
            Err(Error::InvalidCertificate(
                why @ (CertificateError::UnknownIssuer | CertificateError::Other(_)),
            )) => match SelfSigned::of(end_entity) {
                Some(self_signed) if !self.listed.contains(end_entity) => {
                    Err(CertificateError::Other(OtherError(Arc::new(self_signed))).into())
                }
                _ => Err(why.into()),
            },
            Err(Error::InvalidCertificate(
                why @ (CertificateError::NotValidForName
                | CertificateError::NotValidForNameContext { .. }),
            )) => self.handle_host_mismatch(end_entity, server_name, why),
            outcome => outcome,
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.ca_verifier
            .verify_tls12_signature(message, certificate, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.ca_verifier
            .verify_tls13_signature(message, certificate, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.ca_verifier.supported_verify_schemes()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, KeyPair, date_time_ymd};
    use rustls::RootCertStore;

    use super::*;

    /// A certificate as `openssl req -x509` makes it, valid in 2026.
    fn self_signed(common_name: &str, names: &[&str]) -> CertificateDer<'static> {
        let names: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
        let mut params = CertificateParams::new(names).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params
            .distinguished_name
            .push(DnType::CommonName, common_name);
        params.not_before = date_time_ymd(2026, 1, 1);
        params.not_after = date_time_ymd(2027, 1, 1);
        let key = KeyPair::generate().unwrap();
        params.self_signed(&key).unwrap().der().clone()
    }

    fn trusted(listed: &[&CertificateDer<'static>], any_host: bool) -> Trusted {
        let mut roots = RootCertStore::empty();
        for certificate in listed {
            roots.add((*certificate).clone()).unwrap();
        }
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let ca_verifier = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider);
        Trusted {
            ca_verifier: ca_verifier.build().unwrap(),
            listed: listed.iter().map(|one| (*one).clone()).collect(),
            any_host,
        }
    }

    #[test]
    fn a_certificate_in_ca_file_is_accepted_for_its_host_names_while_it_is_valid() {
        const BEFORE: u64 = 1_700_000_000;
        const WITHIN: u64 = 1_780_000_000;
        const AFTER: u64 = 1_900_000_000;
        let named = self_signed("other", &["kafka-1", "127.0.0.1"]);
        let unnamed = self_signed("kafka-1", &[]);
        let stranger = self_signed("kafka-1", &["kafka-1"]);
        let strict = trusted(&[&named, &unnamed], false);
        let lax = trusted(&[&named, &unnamed], true);
        for (trusted, certificate, host, now, taken) in [
            (&strict, &named, "kafka-1", WITHIN, true),
            (&strict, &named, "127.0.0.1", WITHIN, true),
            (&strict, &named, "other", WITHIN, false),
            (&strict, &named, "kafka-1", BEFORE, false),
            (&strict, &named, "kafka-1", AFTER, false),
            (&strict, &unnamed, "Kafka-1", WITHIN, true),
            (&strict, &unnamed, "kafka-2", WITHIN, false),
            (&strict, &unnamed, "127.0.0.1", WITHIN, false),
            (&strict, &stranger, "kafka-1", WITHIN, false),
            (&lax, &named, "kafka-9", WITHIN, true),
            (&lax, &named, "kafka-1", AFTER, false),
            (&lax, &stranger, "kafka-1", WITHIN, false),
        ] {
            let name = ServerName::try_from(host).unwrap();
            let now = UnixTime::since_unix_epoch(Duration::from_secs(now));
            let verdict = trusted.verify_server_cert(certificate, &[], &name, &[], now);
            assert_eq!(verdict.is_ok(), taken, "{host} at {now:?}: {verdict:?}");
        }
    }

    #[test]
    fn certificates_that_only_java_accepts_are_rejected_with_a_specific_cause() {
        let key = KeyPair::generate().unwrap();
        let mut ca = CertificateParams::default();
        ca.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let verifier = trusted(&[ca.self_signed(&key).unwrap().der()], false);
        let mut broker = CertificateParams::default();
        broker
            .distinguished_name
            .push(DnType::CommonName, "kafka-1");
        let unnamed = broker
            .signed_by(&key, &rcgen::Issuer::new(ca, &key))
            .unwrap();
        let old = CertificateDer::from_slice(include_bytes!("../../tests/data/version-1.der"));
        for (certificate, host, wanted) in [
            (unnamed.der(), "kafka-1", "CommonName"),
            (unnamed.der(), "kafka-2", "NotValidForName"),
            (&old, "kafka-1", "Version1"),
        ] {
            let error = verifier
                .verify_server_cert(
                    certificate,
                    &[],
                    &host.try_into().unwrap(),
                    &[],
                    UnixTime::now(),
                )
                .unwrap_err();
            assert!(format!("{error:?}").contains(wanted), "{error:?}");
        }
    }
}
