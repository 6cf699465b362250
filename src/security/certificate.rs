//! Reads certificates and private keys from PEM files, JKS or PKCS12 stores and properties files,
//! and decrypts encrypted keys. It also extracts a certificate's common name and expiry date.
//! `trusted` decides which server certificates to accept.

use std::io;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use pkcs8::EncryptedPrivateKeyInfoOwned;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer};
use truemirror_config::{Identity, Location, SecretSource, decode, read_limited, refuse_pipe};
use truemirror_domain::error_chain::chain;
use x509_parser::prelude::{FromDer as _, X509Certificate};
use zeroize::Zeroizing;

use super::key_pair::with_public_point;
use super::secret::{Secret, read_secret};
use super::store::{self, Chain};
use super::watched::FileError;

/// The size limit for a certificate file or store. A system's CA bundle takes about 200 KiB.
const LARGEST_BUNDLE_BYTES: usize = 16 << 20;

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
        let (_, parsed) = X509Certificate::from_der(certificate).ok()?;
        let common_name = parsed
            .subject()
            .iter_common_name()
            .next()
            .and_then(|name| name.as_str().ok());
        Some(Self {
            common_name: common_name.unwrap_or_default().to_owned(),
            not_after: parsed.validity().not_after.timestamp(),
        })
    }
}

/// Reads the certificates of a PEM file, of a directory of PEM files, or of a trust store. Fails if
/// there are none.
pub(super) fn read_certificates(
    location: &Location,
) -> Result<Vec<CertificateDer<'static>>, FileError> {
    if let Location::File(path) = location
        && path.is_dir()
    {
        let certificates = rustls_native_certs::load_certs_from_paths(None, Some(path)).certs;
        if certificates.is_empty() {
            return Err(unusable(location, "is a directory without certificates"));
        }
        return Ok(certificates);
    }

    let bytes = read_content(location)?;
    if !store::is_store(&bytes) {
        return pem_certificates(location, &bytes);
    }

    let password = read_password(location, location.password())?;
    store::trusted(&bytes, password.as_ref().map(Secret::expose))
        .map_err(|cause| unusable(location, cause))
}

/// Reads our certificate with its issuers, and its key.
pub(super) fn read_chain(identity: &Identity) -> Result<Chain, FileError> {
    let location = &identity.cert_file;
    let bytes = read_content(location)?;
    if !store::is_store(&bytes) {
        let certificates = pem_certificates(location, &bytes)?;
        let mut key = read_key(identity)?;
        if let Some(our_certificate) = certificates.first() {
            key = with_public_point(key, our_certificate);
        }
        return Ok((certificates, key));
    }

    let password = read_password(location, location.password())?;
    let key_password = read_password(location, identity.key_password.as_ref())?;
    let password = password.as_ref().map(Secret::expose);
    let key_password = key_password.as_ref().map(Secret::expose);
    store::identity(&bytes, password, key_password).map_err(|cause| unusable(location, cause))
}

/// True for a key store that opens even though [`read_chain`] fails, which means that the only key
/// of a JKS store has a separate password.
pub(super) fn has_locked_key(identity: &Identity) -> bool {
    let location = &identity.cert_file;
    match (
        read_password(location, location.password()),
        read_content(location),
    ) {
        (Ok(Some(password)), Ok(bytes)) => store::has_one_jks_key(&bytes, password.expose()),
        _ => false,
    }
}

fn pem_certificates(
    location: &Location,
    bytes: &[u8],
) -> Result<Vec<CertificateDer<'static>>, FileError> {
    let certificates: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(bytes).collect();
    match certificates {
        Ok(certificates) if !certificates.is_empty() => Ok(certificates),
        Ok(_) => Err(unusable(
            location,
            "has no certificate in PEM form, and is not a JKS or PKCS12 store",
        )),
        Err(_) => Err(unusable(location, "is not a complete PEM file")),
    }
}

/// Reads the private key of an identity from PEM, and decrypts it if it is encrypted.
fn read_key(identity: &Identity) -> Result<PrivateKeyDer<'static>, FileError> {
    let location = &identity.key_file;
    let bytes = read_content(location)?;
    let text = std::str::from_utf8(&bytes).map_err(|_| unusable(location, "is not a PEM file"))?;

    let encrypted = pem_blocks(text).find(|(label, _)| *label == "ENCRYPTED PRIVATE KEY");
    if let Some((_, body)) = encrypted {
        let Some(password) = read_password(location, identity.key_password.as_ref())? else {
            return Err(unusable(
                location,
                "is encrypted, and no key_password_file is set (in a properties file: \
                 ssl.key.password)",
            ));
        };
        return decrypt(&body, &password).map_err(|cause| unusable(location, cause));
    }

    if text.contains("Proc-Type:") {
        return Err(unusable(
            location,
            "is encrypted in OpenSSL's old form: convert it with openssl pkcs8 -topk8",
        ));
    }
    PrivateKeyDer::from_pem_slice(&bytes)
        .map_err(|_| unusable(location, "has no private key in PEM form"))
}

fn decrypt(base64: &str, password: &Secret) -> Result<PrivateKeyDer<'static>, &'static str> {
    const UNSUPPORTED: &str = "has an encryption that truemirror does not support: convert it \
                               with openssl pkcs8 -topk8 -v2 aes-256-cbc";

    let der = BASE64_STANDARD
        .decode(base64)
        .map_err(|_| "has no valid encrypted key")?;
    let info = EncryptedPrivateKeyInfoOwned::try_from(der.as_slice()).map_err(|_| UNSUPPORTED)?;
    let key = info
        .decrypt(password.expose().as_bytes())
        .map_err(|_| "cannot be decrypted: the password is wrong")?;
    Ok(PrivatePkcs8KeyDer::from(key.as_bytes().to_vec()).into())
}

/// Reads the password that opens the store or the key at `location`, if it has one.
fn read_password(
    location: &Location,
    source: Option<&SecretSource>,
) -> Result<Option<Secret>, FileError> {
    source.map(read_secret).transpose().map_err(|error| {
        let error = chain(&error);
        FileError::of(format!("the password for {location} is missing: {error}"))
    })
}

/// Reads a store as it is, or PEM in UTF-8 with its line breaks.
fn read_content(location: &Location) -> Result<Zeroizing<Vec<u8>>, FileError> {
    let file = match location {
        Location::File(file) | Location::Store { file, .. } => file,
        Location::Property(property) => {
            let source = SecretSource::Property(property.clone());
            let text = read_secret(&source).map_err(|error| FileError::new(&error))?;
            return Ok(with_line_breaks(text.expose()));
        }
    };

    let unreadable = |error: io::Error| unusable(location, &format!("cannot be read: {error}"));
    if location.password().is_some() {
        refuse_pipe(file).map_err(unreadable)?;
    }
    let bytes = read_limited(file, LARGEST_BUNDLE_BYTES).map_err(unreadable)?;

    // Without a byte-order mark the bytes stay as they are, because comments in a PEM file may have
    // any encoding.
    if store::is_store(&bytes) || !matches!(bytes.first(), Some(0xef | 0xfe | 0xff)) {
        return Ok(bytes);
    }
    let text = decode(&bytes).map_err(|_| unusable(location, "is not a PEM file"))?;
    Ok(Zeroizing::new(text.into_owned().into_bytes()))
}

/// The label and the body of each PEM block, the body without white space.
fn pem_blocks(text: &str) -> impl Iterator<Item = (&str, Zeroizing<String>)> {
    text.split("-----BEGIN ").skip(1).filter_map(|block| {
        let (label, rest) = block.split_once("-----")?;
        let (spaced, _) = rest.split_once("-----END ")?;
        let mut body = Zeroizing::new(String::with_capacity(spaced.len()));
        body.extend(spaced.split_whitespace());
        Some((label, body))
    })
}

/// Restores the line breaks of PEM, which the continuation lines of a properties file join into one
/// line.
fn with_line_breaks(text: &str) -> Zeroizing<Vec<u8>> {
    let mut pem = Zeroizing::new(Vec::with_capacity(text.len().saturating_mul(2)));
    for (label, body) in pem_blocks(text) {
        let body = body.as_str();
        for part in [
            "-----BEGIN ",
            label,
            "-----\n",
            body,
            "\n-----END ",
            label,
            "-----\n",
        ] {
            pem.extend_from_slice(part.as_bytes());
        }
    }
    pem
}

fn unusable(location: &Location, what: &str) -> FileError {
    FileError::of(format!("{location} {what}"))
}

#[cfg(test)]
mod tests {
    use std::path::{Path, PathBuf};

    use truemirror_config::Security;

    use super::*;

    /// A key in `tests/data/keys`. openssl derived all of them from the one in `plain.pem`. The
    /// password is `secret`.
    fn key_file(name: &str) -> PathBuf {
        Path::new(env!("CARGO_MANIFEST_DIR"))
            .join("../../tests/data/keys")
            .join(name)
    }

    fn read(name: &str, password: Option<&str>) -> Result<Vec<u8>, String> {
        let dir = tempfile::tempdir().unwrap();
        let password = password.map(|password| {
            let path = dir.path().join("password");
            std::fs::write(&path, password).unwrap();
            SecretSource::File(path)
        });
        let identity = Identity {
            cert_file: PathBuf::new().into(),
            key_file: key_file(name).into(),
            key_password: password,
        };
        let key = read_key(&identity).map_err(|error| error.to_string())?;
        Ok(key.secret_der().to_vec())
    }

    #[test]
    fn keys_are_decrypted_with_every_supported_openssl_cipher() {
        let plain = read("plain.pem", None).unwrap();
        for name in ["aes-256.pem", "aes-128-sha1.pem", "des3.pem", "scrypt.pem"] {
            assert_eq!(read(name, Some("secret")).as_ref(), Ok(&plain), "{name}");
            let said = read(name, Some("another")).unwrap_err();
            assert!(said.ends_with("the password is wrong"), "{said}");
            let said = read(name, None).unwrap_err();
            assert!(said.contains("no key_password_file is set"), "{said}");
        }
    }

    #[test]
    fn a_pem_key_store_is_read_as_a_file_and_inside_a_properties_file() {
        let store = key_file("../stores/key.pem");
        let pem = std::fs::read_to_string(&store).unwrap();
        let inside =
            |pem: String| format!("ssl.keystore.key={pem}\nssl.keystore.certificate.chain={pem}");
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("client.properties");
        for keys in [
            format!("ssl.keystore.location={}", store.display()),
            inside(pem.replace('\n', " \\\r\n  ")),
            inside(pem.replace('\n', "\\n")),
            inside(pem.replace('\n', "")),
        ] {
            let text = format!("security.protocol=SSL\nssl.key.password=secret\n{keys}");
            std::fs::write(&path, text).unwrap();
            let tls = Security::load(&path, None).unwrap().tls.unwrap();
            let (certificates, _) = read_chain(&tls.identity.unwrap()).unwrap();
            assert_eq!(
                certificates,
                read_certificates(&store.clone().into()).unwrap()
            );
        }
    }

    #[test]
    fn all_certificates_of_a_large_file_are_read() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("ca.pem");
        let key = rcgen::KeyPair::generate().unwrap();
        let certificate = rcgen::CertificateParams::new(vec!["authority".to_owned()])
            .unwrap()
            .self_signed(&key)
            .unwrap();
        let count = (300 << 10) / certificate.pem().len();
        std::fs::write(&path, certificate.pem().repeat(count)).unwrap();
        let read = |path: &Path| read_certificates(&Location::File(path.to_owned()));
        assert_eq!(read(&path).unwrap().len(), count);
        assert_eq!(read(dir.path()).unwrap().len(), 1);
        let endless = read(Path::new("/dev/zero")).unwrap_err();
        assert!(endless.to_string().contains("larger than 16 MiB"));
    }

    #[test]
    fn the_error_of_an_unreadable_key_shows_how_to_convert_it() {
        for name in ["pbes1.pem", "openssl-1.pem"] {
            let said = read(name, Some("secret")).unwrap_err();
            assert!(said.contains("openssl pkcs8 -topk8"), "{said}");
        }
    }
}
