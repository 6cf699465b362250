//! Reads the fields of a certificate, for messages and for the checks that rustls lacks.

use rustls::pki_types::CertificateDer;
use x509_cert::attr::AttributeTypeAndValue;
use x509_cert::certificate::{CertificateInner, Raw, TbsCertificateInner};
use x509_cert::der::oid::db::rfc4519::COMMON_NAME;
use x509_cert::der::{Decode as _, Tag, Tagged as _};
use x509_cert::ext::pkix::SubjectAltName;

/// The signed part of a certificate. `Raw` also accepts the serial numbers that RFC 5280 forbids,
/// which old CAs have issued.
pub(super) type Fields = TbsCertificateInner<Raw>;

/// `None` if the bytes are not a certificate.
pub(super) fn parse(certificate: &[u8]) -> Option<Fields> {
    let parsed = CertificateInner::<Raw>::from_der(certificate).ok()?;
    Some(parsed.tbs_certificate().clone())
}

pub(super) fn common_names(fields: &Fields) -> impl Iterator<Item = &str> {
    let attributes = fields.subject().iter();
    let names = attributes.filter(|attribute| attribute.oid == COMMON_NAME);
    names.filter_map(text_of)
}

/// The text of an attribute, unless its encoding is unusual. Like Java, it accepts characters that
/// the string's type forbids, such as `*` in a PrintableString.
pub(super) fn text_of(attribute: &AttributeTypeAndValue) -> Option<&str> {
    let value = &attribute.value;
    let text = str::from_utf8(value.value()).ok();
    text.filter(|_| value.tag() != Tag::BmpString)
}

/// `Ok(None)` if the certificate has no such extension.
pub(super) fn alternative_names(fields: &Fields) -> x509_cert::der::Result<Option<SubjectAltName>> {
    Ok(fields.get_extension()?.map(|(_is_critical, names)| names))
}

/// The name and the expiry date in a certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CertificateFacts {
    /// The common name of its subject; empty if it has none.
    pub common_name: String,
    /// When it expires, in seconds since 1970.
    pub not_after: i64,
}

impl CertificateFacts {
    /// Reads a certificate. `None` if the bytes are not a certificate.
    pub fn of(certificate: &CertificateDer<'_>) -> Option<Self> {
        let fields = parse(certificate)?;
        let not_after = fields.validity().not_after.to_unix_duration();
        Some(Self {
            common_name: common_names(&fields).next().unwrap_or_default().to_owned(),
            not_after: not_after.as_secs().try_into().ok()?,
        })
    }
}
