//! Extracts trusted certificates, or a private key with its chain, from the bytes of a JKS or
//! PKCS12 store. Each error is a sentence fragment that the caller appends to the file's name.

use p12_keystore::error::Error as Pkcs12Error;
use p12_keystore::{CertificateBag, Pkcs12Archive, PrivateKeyBag};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer};
use zeroize::Zeroizing;

use super::jks::{self, Jks};
use super::key_pair::with_public_point;

const JCEKS_MAGIC: &[u8] = b"\xce\xce\xce\xce";
const WRONG_PASSWORD: &str = "cannot be opened: the password is wrong, or the store is damaged";
const NO_PASSWORD: &str = "needs a password, and none is set: set truststore_password_file or \
                           keystore_password_file (in a properties file: ssl.truststore.password \
                           or ssl.keystore.password)";
const UNSUPPORTED: &str = "has a format or a cipher that truemirror does not support: convert it \
                           with keytool -importkeystore -deststoretype PKCS12";

/// A certificate with its issuers, and its key.
pub(super) type Chain = (Vec<CertificateDer<'static>>, PrivateKeyDer<'static>);

/// The type of a Java key store or trust store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Store {
    Jks,
    Pkcs12,
}

/// True if the bytes begin like a store, even an unsupported one.
pub(super) fn is_store(bytes: &[u8]) -> bool {
    store_kind(bytes).is_some() || bytes.starts_with(JCEKS_MAGIC)
}

/// The type of the store that begins with these bytes, of which nine are enough. The file name is
/// unreliable: keytool writes PKCS12 into `truststore.jks`.
pub fn store_kind(bytes: &[u8]) -> Option<Store> {
    if bytes.starts_with(jks::MAGIC) {
        return Some(Store::Jks);
    }
    // PKCS12 is a DER sequence (0x30) that begins with the version 3. The length of the sequence
    // takes one byte, or the low bits of that byte count the further bytes.
    let content = match bytes {
        [0x30, length @ 0x80..=0x84, rest @ ..] => rest.get(usize::from(*length & 7)..),
        [0x30, _, rest @ ..] => Some(rest),
        _ => None,
    };
    content?.starts_with(&[2, 1, 3]).then_some(Store::Pkcs12)
}

/// The certificates that Java trusts: the entries without a key, and the certificate of each key
/// without its issuers.
pub(super) fn trusted(
    bytes: &[u8],
    password: Option<&str>,
) -> Result<Vec<CertificateDer<'static>>, &'static str> {
    let certificates: Vec<_> = if bytes.starts_with(jks::MAGIC) {
        let entries = open_jks(bytes, password)?.entries;
        let firsts = entries
            .iter()
            .filter_map(|entry| entry.certificates.first());
        firsts.copied().map(certificate).collect()
    } else {
        let Pkcs12Archive { keys, certs, .. } = open_pkcs12(bytes, password)?;
        // Only keytool marks certificates as trusted. A store without keys can only be a trust
        // store, so all its certificates are trusted even without that flag.
        let bags = certs.iter();
        let bags = bags.filter(|bag| keys.is_empty() || bag.trusted || bag.local_key_id.is_some());
        bags.map(|bag| certificate(bag.cert.as_der())).collect()
    };

    if certificates.is_empty() {
        return Err("has no trusted certificate");
    }
    Ok(certificates)
}

/// Returns the only key of a store, with its certificates. If only one of the two passwords is
/// given, it is tried for both the store and the key.
pub(super) fn identity(
    bytes: &[u8],
    password: Option<&str>,
    key_password: Option<&str>,
) -> Result<Chain, &'static str> {
    let (chain, key) = if bytes.starts_with(jks::MAGIC) {
        jks_key(bytes, password, key_password)?
    } else {
        pkcs12_key(bytes, password.or(key_password))?
    };

    let our_certificate = chain.first().ok_or("has a key without a certificate")?;
    let key = PrivatePkcs8KeyDer::from(key.to_vec());
    let key = with_public_point(key.into(), our_certificate);
    Ok((chain, key))
}

/// The certificates of a key, and the key in PKCS #8.
type StoredKey = (Vec<CertificateDer<'static>>, Zeroizing<Vec<u8>>);

fn jks_key(
    bytes: &[u8],
    password: Option<&str>,
    key_password: Option<&str>,
) -> Result<StoredKey, &'static str> {
    let entries = open_jks(bytes, password)?.entries;
    let keys = entries
        .iter()
        .filter_map(|entry| Some((entry.key?, &entry.certificates)));
    let (encrypted, chain) = only_key(keys)?;

    let password = key_password.or(password).ok_or(NO_PASSWORD)?;
    let key = jks::decrypt_key(encrypted, password).ok_or(
        "has a key that cannot be decrypted: the password of the key is wrong \
         (key_password_file, ssl.key.password)",
    )?;
    Ok((chain.iter().copied().map(certificate).collect(), key))
}

fn pkcs12_key(bytes: &[u8], password: Option<&str>) -> Result<StoredKey, &'static str> {
    let archive = open_pkcs12(bytes, password)?;
    let key = only_key(archive.keys.iter())?;
    let chain = chain_of(key, &archive.certs);
    Ok((chain, Zeroizing::new(key.key.as_der().to_vec())))
}

fn certificate(der: &[u8]) -> CertificateDer<'static> {
    CertificateDer::from(der.to_vec())
}

fn only_key<T>(mut keys: impl Iterator<Item = T>) -> Result<T, &'static str> {
    match (keys.next(), keys.next()) {
        (Some(key), None) => Ok(key),
        (None, _) => {
            Err("has no private key: if you do not use a client certificate, omit the key store")
        }
        _ => Err(
            "has several private keys: copy one into its own store with keytool -importkeystore \
             -srcalias",
        ),
    }
}

/// Like Java, this can read a store without a password, but then does not detect corruption.
fn open_jks<'b>(bytes: &'b [u8], password: Option<&str>) -> Result<Jks<'b>, &'static str> {
    let store = Jks::parse(bytes).ok_or("is a damaged JKS store")?;
    if password.is_some_and(|password| !store.is_intact(password)) {
        return Err(WRONG_PASSWORD);
    }
    Ok(store)
}

fn open_pkcs12(bytes: &[u8], password: Option<&str>) -> Result<Pkcs12Archive, &'static str> {
    let is_ber_with_open_length = bytes.starts_with(&[0x30, 0x80]);
    if bytes.starts_with(JCEKS_MAGIC) || is_ber_with_open_length {
        return Err(UNSUPPORTED);
    }

    let archive = Pkcs12Archive::from_pkcs12(bytes, password.unwrap_or_default());
    archive.map_err(|error| match error {
        Pkcs12Error::MacError(_) | Pkcs12Error::Pkcs5Error(_) | Pkcs12Error::UnpadError => {
            password.map_or(NO_PASSWORD, |_| WRONG_PASSWORD)
        }
        Pkcs12Error::UnsupportedEncryptionScheme
        | Pkcs12Error::UnsupportedMacAlgorithm
        | Pkcs12Error::UnsupportedContentType
        | Pkcs12Error::UnsupportedCertificateType => UNSUPPORTED,
        Pkcs12Error::InvalidParameters => {
            "has cipher parameters that truemirror does not support, such as more than 1,000,000 \
             iterations: convert it with keytool -importkeystore -deststoretype PKCS12"
        }
        _ => "is a damaged PKCS12 store",
    })
}

/// The certificate of a key, followed by its issuers. PKCS12 keeps certificates in any order.
fn chain_of(key: &PrivateKeyBag, bags: &[CertificateBag]) -> Vec<CertificateDer<'static>> {
    let id = key.local_key_id.as_ref().map(|id| id.0.as_slice());
    let mut next = bags
        .iter()
        .find(|bag| bag.local_key_id.as_deref() == id && !bag.trusted);

    let mut chain = Vec::new();
    while let Some(bag) = next {
        let link = certificate(bag.cert.as_der());
        // A self-signed certificate is its own issuer.
        if chain.contains(&link) {
            break;
        }
        chain.push(link);
        next = bags
            .iter()
            .find(|issuer| issuer.cert.subject() == bag.cert.issuer());
    }
    chain
}

/// True if the bytes are a JKS store that opens with `password` and has exactly one key.
pub(super) fn has_one_jks_key(bytes: &[u8], password: &str) -> bool {
    bytes.starts_with(jks::MAGIC)
        && open_jks(bytes, Some(password))
            .is_ok_and(|store| store.entries.iter().flat_map(|entry| entry.key).count() == 1)
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use rustls::pki_types::pem::PemObject as _;
    use rustls::sign::CertifiedKey;

    use super::*;

    const SECRET: Option<&str> = Some("secret");

    /// A store that `tests/data/stores/make` wrote.
    fn store(name: &str) -> Vec<u8> {
        let stores = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/data/stores");
        std::fs::read(stores.join(name)).unwrap()
    }

    #[test]
    fn trust_stores_of_keytool_and_openssl_are_read() {
        let ca = CertificateDer::from_pem_slice(&store("ca.pem")).unwrap();
        assert!(!is_store(&store("ca.pem")) && !is_store(&ca));
        for (name, password) in [
            ("trust.jks", SECRET),
            ("trust.jks", None),
            ("trust-keytool.p12", SECRET),
            ("trust-keytool-old.p12", SECRET),
            ("trust-openssl.p12", SECRET),
        ] {
            assert!(is_store(&store(name)), "{name}");
            let wanted = Ok(vec![ca.clone()]);
            assert_eq!(trusted(&store(name), password), wanted, "{name}");
        }
        // The issuers of a key are not trusted.
        for name in ["key.jks", "key-openssl-old.p12"] {
            assert_eq!(trusted(&store(name), SECRET).unwrap().len(), 1, "{name}");
        }
    }

    #[test]
    fn key_stores_of_keytool_and_openssl_give_a_key_that_matches_its_chain() {
        let provider = rustls::crypto::ring::default_provider();
        for (name, password, key_password, length) in [
            ("key.jks", SECRET, None, 2),
            ("key.jks", None, SECRET, 2),
            ("key-two-passwords.jks", Some("sécret€"), Some("another"), 2),
            ("key-keytool.p12", SECRET, None, 2),
            ("key-keytool-old.p12", None, SECRET, 2),
            ("key-openssl.p12", SECRET, SECRET, 2),
            ("key-openssl-old.p12", SECRET, None, 2),
            ("key-no-password.p12", None, None, 2),
            ("ec-256.jks", SECRET, None, 1),
            ("ec-384.p12", SECRET, None, 1),
        ] {
            let found = identity(&store(name), password, key_password);
            let (chain, key) = found.unwrap_or_else(|cause| panic!("{name} {cause}"));
            assert_eq!(chain.len(), length, "{name}");
            let certified = CertifiedKey::from_der(chain, key, &provider);
            let fits = certified.and_then(|certified| certified.keys_match());
            assert_eq!(fits, Ok(()), "{name}");
        }
    }

    #[test]
    fn an_unusable_store_is_rejected_with_the_cause() {
        let guess = Some("guess");
        for (name, password, key_password, wanted) in [
            ("key.jks", guess, SECRET, "the password is wrong"),
            ("key.jks", SECRET, guess, "the password of the key is wrong"),
            ("key.jks", None, None, "needs a password"),
            ("key-openssl.p12", guess, None, "the password is wrong"),
            ("key-keytool-old.p12", guess, None, "the password is wrong"),
            ("key-keytool-old.p12", None, None, "needs a password"),
            ("key-rc4.p12", SECRET, None, "does not support"),
            ("trust-slow.p12", SECRET, None, "1,000,000 iterations"),
            ("trust.jceks", SECRET, None, "does not support"),
            ("trust.jks", SECRET, None, "has no private key"),
            ("two-keys.jks", SECRET, None, "several private keys"),
        ] {
            let said = identity(&store(name), password, key_password).unwrap_err();
            assert!(said.contains(wanted), "{name} {said}");
        }
    }

    #[test]
    fn a_damaged_store_is_rejected() {
        let jks = store("ec-256.jks");
        let pkcs12 = store("ec-384.p12");
        for whole in [&jks, &pkcs12] {
            for length in 8..whole.len() {
                let said = identity(&whole[..length], SECRET, None).unwrap_err();
                assert!(said.contains("damaged"), "{length} {said}");
            }
        }
        let changed = |whole: &[u8], at: usize| {
            let mut bytes = whole.to_vec();
            bytes[at] ^= 0xff;
            identity(&bytes, SECRET, None).unwrap_err()
        };
        for at in jks::MAGIC.len()..jks.len() {
            assert!(changed(&jks, at).contains("damaged"), "{at}");
        }
        assert!(changed(&pkcs12, pkcs12.len() / 2).contains("damaged"));
    }
}
