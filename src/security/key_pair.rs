//! Adapts private keys to ring, the cryptography library under rustls. It adds the public point
//! that Java omits from EC keys, and detects key types that ring does not support.

use std::ops::RangeInclusive;

use rustls::pki_types::{PrivateKeyDer, PrivateSec1KeyDer};
use x509_parser::der_parser::ber::BerObjectContent;
use x509_parser::der_parser::parse_der;
use x509_parser::oid_registry::{OID_EC_P256, OID_NIST_EC_P384, OID_SIG_ED25519};
use x509_parser::prelude::{FromDer as _, X509Certificate};
use x509_parser::public_key::PublicKey;
use zeroize::{Zeroize as _, Zeroizing};

/// The key types that ring can sign with, for error messages.
pub(super) const SUPPORTED_KEYS: &str =
    "RSA with 2048 to 4096 bits, EC with P-256 or P-384, or Ed25519";

/// The modulus lengths of these RSA keys in DER, which may add a leading zero.
const MODULUS_BYTES: RangeInclusive<usize> = 256..=513;

/// True if the certificate is for a key that is none of [`SUPPORTED_KEYS`].
pub(super) fn has_unsupported_key(certificate: &[u8]) -> bool {
    let Ok((_, certificate)) = X509Certificate::from_der(certificate) else {
        return false;
    };

    let algorithm = &certificate.public_key().algorithm;
    match certificate.public_key().parsed() {
        Ok(PublicKey::RSA(key)) => !MODULUS_BYTES.contains(&key.modulus.len()),
        Ok(PublicKey::EC(_)) => {
            let curve = algorithm.parameters.as_ref();
            let curve = curve.and_then(|curve| curve.as_oid().ok());
            curve.is_none_or(|curve| curve != OID_EC_P256 && curve != OID_NIST_EC_P384)
        }
        _ => algorithm.algorithm != OID_SIG_ED25519,
    }
}

/// Adds the public point from the certificate to an EC key, because Java omits it and ring needs
/// it. This cannot hide a mismatched key, because ring recomputes the point and compares the two.
pub(super) fn with_public_point(
    mut key: PrivateKeyDer<'static>,
    certificate: &[u8],
) -> PrivateKeyDer<'static> {
    let complete = private_number(&key).and_then(|private| ec_key(private, certificate));
    let Some(complete) = complete else {
        return key;
    };

    key.zeroize();
    PrivateSec1KeyDer::from(complete).into()
}

/// `None` if the key is not an EC key.
fn private_number<'k>(key: &'k PrivateKeyDer<'_>) -> Option<&'k [u8]> {
    // The third field of PKCS #8 wraps the form SEC1, whose second field is the private number.
    let sec1 = match key {
        PrivateKeyDer::Pkcs8(_) => octets_of_field(key.secret_der(), 2)?,
        PrivateKeyDer::Sec1(_) => key.secret_der(),
        _ => return None,
    };
    octets_of_field(sec1, 1)
}

fn octets_of_field(sequence: &[u8], index: usize) -> Option<&[u8]> {
    let (_, fields) = parse_der(sequence).ok()?;
    match fields.as_sequence().ok()?.get(index)?.content {
        BerObjectContent::OctetString(octets) => Some(octets),
        _ => None,
    }
}

/// An EC key in the form SEC1.
fn ec_key(private: &[u8], certificate: &[u8]) -> Option<Vec<u8>> {
    const BIT_STRING: u8 = 0x03;
    const OCTET_STRING: u8 = 0x04;
    const SEQUENCE: u8 = 0x30;
    const PUBLIC_KEY_FIELD: u8 = 0xa1;
    const VERSION_1: &[u8] = &[2, 1, 1];

    let (_, parsed) = X509Certificate::from_der(certificate).ok()?;
    let public: &[u8] = &parsed.public_key().subject_public_key.data;

    let private = Zeroizing::new(der_element(OCTET_STRING, &[private])?);
    let public = der_element(BIT_STRING, &[&[0], public])?;
    let public = der_element(PUBLIC_KEY_FIELD, &[public.as_slice()])?;
    der_element(
        SEQUENCE,
        &[VERSION_1, private.as_slice(), public.as_slice()],
    )
}

/// An element of DER with at most 255 bytes of content.
fn der_element(tag: u8, parts: &[&[u8]]) -> Option<Vec<u8>> {
    let length = u8::try_from(parts.iter().map(|part| part.len()).sum::<usize>()).ok()?;
    let mut bytes = Vec::with_capacity(usize::from(length).saturating_add(3));
    bytes.push(tag);
    // A length of 128 or more is preceded by a byte that gives its size.
    bytes.extend((length >= 0x80).then_some(0x81_u8));
    bytes.push(length);
    for part in parts {
        bytes.extend_from_slice(part);
    }
    Some(bytes)
}
