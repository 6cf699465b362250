//! Formats the subject of a certificate as Java does (RFC 2253). With mutual TLS, a broker derives
//! the client's principal from this string, so truemirror needs the same spelling for the ACL
//! commands that it prints.

use rustls::pki_types::CertificateDer;
use x509_cert::attr::AttributeTypeAndValue;
use x509_cert::der::Encode as _;

use super::x509;

/// The attributes that have a keyword in RFC 2253.
const KEYWORDS: [(&str, &str); 9] = [
    ("2.5.4.3", "CN"),
    ("2.5.4.6", "C"),
    ("2.5.4.7", "L"),
    ("2.5.4.8", "ST"),
    ("2.5.4.9", "STREET"),
    ("2.5.4.10", "O"),
    ("2.5.4.11", "OU"),
    ("0.9.2342.19200300.100.1.1", "UID"),
    ("0.9.2342.19200300.100.1.25", "DC"),
];

/// `None` if the subject is empty or has an unusual encoding.
pub(super) fn subject(certificate: &CertificateDer<'_>) -> Option<String> {
    let mut names = Vec::new();
    for name in x509::parse(certificate)?.subject().iter_rdn() {
        let attributes: Option<Vec<String>> = name.iter().map(attribute).collect();
        names.push(attributes?.join("+"));
    }

    names.reverse();
    (!names.is_empty()).then(|| names.join(","))
}

fn attribute(attribute: &AttributeTypeAndValue) -> Option<String> {
    let oid = attribute.oid.to_string();
    if let Some((_, keyword)) = KEYWORDS.iter().find(|(known, _)| *known == oid) {
        return Some(format!("{keyword}={}", escaped(x509::text_of(attribute)?)));
    }

    // Other values are DER in hexadecimal digits.
    let der = attribute.value.to_der().ok()?;
    let digits: Vec<String> = der.iter().map(|byte| format!("{byte:02x}")).collect();
    Some(format!("{oid}=#{}", digits.concat()))
}

fn escaped(value: &str) -> String {
    let start = value
        .len()
        .saturating_sub(value.trim_start_matches(' ').len());
    let inner = start..value.trim_end_matches(' ').len();

    let mut text = String::new();
    for (at, c) in value.char_indices() {
        if ",=+<>#;\"\\".contains(c) || !inner.contains(&at) {
            text.push('\\');
        }
        text.push(c);
    }
    text
}

#[cfg(test)]
mod tests {
    use rustls::pki_types::pem::PemObject as _;

    use super::*;

    /// The expected text is that of Java's `X500Principal.getName()`.
    #[test]
    fn a_subject_is_formatted_like_java_formats_it() {
        let pem = include_bytes!("../../tests/data/subject.pem");
        let certificate = CertificateDer::from_pem_slice(pem).unwrap();
        assert_eq!(
            subject(&certificate).unwrap(),
            r"1.2.840.113549.1.9.1=#16076140622e6f7267,CN=\ true mirror\#1,OU=a\=b+UID=7,O=Acme\, Inc.,C=DE,DC=org"
        );
        assert_eq!(subject(&CertificateDer::from(vec![0])), None);
    }
}
