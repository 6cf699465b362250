//! Adapts private keys to ring, the cryptography library under rustls. It adds the public point
//! that Java omits from EC keys, and detects key types that ring does not support.

use std::ops::RangeInclusive;

use rustls::pki_types::{PrivateKeyDer, PrivateSec1KeyDer};
use x509_cert::der::Decode as _;
use x509_cert::der::asn1::{AnyRef, ObjectIdentifier, OctetStringRef, UintRef};
use x509_cert::der::oid::db::rfc5912::{
    ID_EC_PUBLIC_KEY, RSA_ENCRYPTION, SECP_256_R_1, SECP_384_R_1,
};
use x509_cert::der::oid::db::rfc8410::ID_ED_25519;
use zeroize::{Zeroize as _, Zeroizing};

use super::x509;

/// The key types that ring can sign with, for error messages.
pub(super) const SUPPORTED_KEYS: &str =
    "RSA with 2048 to 4096 bits, EC with P-256 or P-384, or Ed25519";

/// The modulus lengths of these RSA keys.
const MODULUS_BYTES: RangeInclusive<usize> = 256..=512;

/// True if the certificate is for a key that is none of [`SUPPORTED_KEYS`].
pub(super) fn has_unsupported_key(certificate: &[u8]) -> bool {
    let Some(certificate) = x509::parse(certificate) else {
        return false;
    };

    let key = certificate.subject_public_key_info();
    match key.algorithm.oid {
        RSA_ENCRYPTION => {
            let numbers = Vec::<UintRef<'_>>::from_der(key.subject_public_key.raw_bytes());
            let modulus = numbers.ok().and_then(|numbers| numbers.first().copied());
            !modulus.is_some_and(|modulus| MODULUS_BYTES.contains(&modulus.as_bytes().len()))
        }
        ID_EC_PUBLIC_KEY => {
            let curve = key.algorithm.parameters.as_ref();
            let curve = curve.and_then(|curve| curve.decode_as::<ObjectIdentifier>().ok());
            !matches!(curve, Some(SECP_256_R_1 | SECP_384_R_1))
        }
        other => other != ID_ED_25519,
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

/// The content of a field of a DER sequence, if that field is an octet string.
pub(super) fn octets_of_field(sequence: &[u8], index: usize) -> Option<&[u8]> {
    let fields = Vec::<AnyRef<'_>>::from_der(sequence).ok()?;
    let octets: &OctetStringRef = fields.get(index)?.decode_as().ok()?;
    Some(octets.as_bytes())
}

/// An EC key in the form SEC1.
fn ec_key(private: &[u8], certificate: &[u8]) -> Option<Vec<u8>> {
    const BIT_STRING: u8 = 0x03;
    const OCTET_STRING: u8 = 0x04;
    const SEQUENCE: u8 = 0x30;
    const PUBLIC_KEY_FIELD: u8 = 0xa1;
    const VERSION_1: &[u8] = &[2, 1, 1];

    let parsed = x509::parse(certificate)?;
    let public = parsed
        .subject_public_key_info()
        .subject_public_key
        .raw_bytes();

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
