//! Names a TLS client for the audit log, from its certificate. The name grants nothing: the users
//! file knows a certificate only by its common name.

use rustls::pki_types::CertificateDer;
use tokio_rustls::server::TlsStream;
use x509_cert::ext::pkix::name::GeneralName;

use super::subject::subject;
use super::x509::{self, CertificateFacts};

/// `None` if the client has presented no certificate, or one without any name.
pub fn client_name<S>(stream: &TlsStream<S>) -> Option<String> {
    let (_, connection) = stream.get_ref();
    name_in(connection.peer_certificates()?.first()?)
}

/// Issuers such as cert-manager and SPIRE can leave out the common name.
fn name_in(certificate: &CertificateDer<'_>) -> Option<String> {
    let common_name = CertificateFacts::of(certificate)?.common_name;
    if !common_name.is_empty() {
        return Some(common_name);
    }
    alternative_name(certificate).or_else(|| subject(certificate))
}

fn alternative_name(certificate: &CertificateDer<'_>) -> Option<String> {
    let names = x509::alternative_names(&x509::parse(certificate)?).ok()??;
    names.0.iter().find_map(|name| match name {
        GeneralName::DnsName(name)
        | GeneralName::Rfc822Name(name)
        | GeneralName::UniformResourceIdentifier(name) => Some(name.to_string()),
        _ => None,
    })
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, DistinguishedName, DnType, KeyPair};

    use super::*;

    #[test]
    fn a_client_is_named_by_its_common_name_or_else_an_alternative_name_or_the_subject() {
        for (attribute, host, expected) in [
            (DnType::CommonName, "laptop.example.org", "alice"),
            (
                DnType::OrganizationName,
                "laptop.example.org",
                "laptop.example.org",
            ),
            (DnType::OrganizationName, "127.0.0.1", "O=alice"),
        ] {
            let mut params = CertificateParams::new([host.to_owned()]).unwrap();
            params.distinguished_name = DistinguishedName::new();
            params.distinguished_name.push(attribute, "alice");
            let certificate = params.self_signed(&KeyPair::generate().unwrap()).unwrap();

            assert_eq!(name_in(certificate.der()).unwrap(), expected);
        }
    }
}
