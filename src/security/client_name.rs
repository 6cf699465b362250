//! Names a TLS client for the audit log, from its certificate. The name grants nothing: the users
//! file knows a certificate only by its common name.

use rustls::pki_types::CertificateDer;
use tokio_rustls::server::TlsStream;
use x509_parser::prelude::{FromDer as _, GeneralName, X509Certificate};

use super::certificate::CertificateFacts;
use super::subject::subject;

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
    let (_, parsed) = X509Certificate::from_der(certificate).ok()?;
    let extension = parsed.subject_alternative_name().ok()??;

    let mut names = extension.value.general_names.iter();
    names.find_map(|name| match name {
        GeneralName::DNSName(name) | GeneralName::RFC822Name(name) | GeneralName::URI(name) => {
            Some((*name).to_owned())
        }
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
