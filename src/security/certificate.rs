//! Reads certificates and keys from PEM files, decrypts keys, and reads the name and the expiry date of a certificate. Must not
//! decide which certificates are trusted.

use std::borrow::Cow;
use std::fs::File;
use std::io::Read as _;
use std::path::Path;

use pkcs8::EncryptedPrivateKeyInfo;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer};
use x509_parser::prelude::{FromDer as _, X509Certificate};
use zeroize::Zeroizing;

use super::secret::{Secret, read_file, read_secret};
use super::watched::FileError;
use crate::config::{Identity, decode};
use crate::domain::error_chain::chain;

/// The largest certificate file that is read. The authorities that a system trusts take about 200 KiB.
const LARGEST_BUNDLE_BYTES: u64 = 16 << 20;

/// The name and the expiry date in a certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CertificateFacts {
    /// The common name of its subject; empty if it has none.
    pub common_name: String,
    /// When it expires, in seconds since 1970.
    pub not_after: i64,
}

impl CertificateFacts {
    /// Reads a certificate; `None` if the bytes are no certificate.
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

/// Reads the certificates of a PEM file. A file without a certificate is an error.
pub(super) fn read_certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, FileError> {
    let mut bytes = Vec::new();
    let read = File::open(path).and_then(|file| {
        let mut most = file.take(LARGEST_BUNDLE_BYTES + 1);
        most.read_to_end(&mut bytes)
    });
    let length = read.map_err(|error| unreadable(path, &error))?;
    if u64::try_from(length).is_ok_and(|length| length > LARGEST_BUNDLE_BYTES) {
        return Err(content(path, "is larger than 16 MiB"));
    }
    let found: Result<Vec<_>, _> =
        CertificateDer::pem_slice_iter(&unmarked(path, &bytes)?).collect();
    match found {
        Ok(found) if !found.is_empty() => Ok(found),
        Ok(_) => Err(content(path, "has no certificate in PEM form")),
        Err(_) => Err(content(path, "is not a complete PEM file")),
    }
}

/// Reads the private key of an identity, and decrypts it if it is encrypted.
pub(super) fn read_key(identity: &Identity) -> Result<PrivateKeyDer<'static>, FileError> {
    let path = &identity.key_file;
    let bytes = read_pem(path)?;
    let text = std::str::from_utf8(&bytes).map_err(|_| content(path, "is no PEM file"))?;
    if text.contains("BEGIN ENCRYPTED PRIVATE KEY") {
        let Some(source) = &identity.key_password else {
            return Err(content(
                path,
                "is encrypted, and no key_password_file is set",
            ));
        };
        let password = read_secret(source).map_err(|error| {
            let (path, error) = (path.display(), chain(&error));
            FileError::of(format!(
                "the password of the key in {path} is missing: {error}"
            ))
        })?;
        return decrypt(path, text, &password);
    }
    if text.contains("Proc-Type: 4,ENCRYPTED") {
        return Err(content(
            path,
            "is encrypted in OpenSSL's old form: convert it with openssl pkcs8 -topk8",
        ));
    }
    PrivateKeyDer::from_pem_slice(&bytes)
        .map_err(|_| content(path, "has no private key in PEM form"))
}

fn decrypt(
    path: &Path,
    text: &str,
    password: &Secret,
) -> Result<PrivateKeyDer<'static>, FileError> {
    let (_, document) =
        pkcs8::Document::from_pem(text).map_err(|_| content(path, "has no valid encrypted key"))?;
    let info = EncryptedPrivateKeyInfo::try_from(document.as_bytes()).map_err(|_| {
        content(
            path,
            "has an encryption that truemirror does not support: convert it with openssl pkcs8 -topk8 -v2 aes-256-cbc",
        )
    })?;
    let key = info
        .decrypt(password.expose().as_bytes())
        .map_err(|_| content(path, "cannot be decrypted: the password is wrong"))?;
    Ok(PrivatePkcs8KeyDer::from(key.as_bytes().to_vec()).into())
}

fn read_pem(path: &Path) -> Result<Zeroizing<Vec<u8>>, FileError> {
    let bytes = read_file(path).map_err(|error| unreadable(path, &error))?;
    match unmarked(path, &bytes)? {
        Cow::Owned(text) => Ok(text.into()),
        Cow::Borrowed(_) => Ok(bytes),
    }
}

/// Removes the byte-order mark of a PEM file and converts the text to UTF-8. Without a mark the bytes stay as they are, because
/// comments in a PEM file may have any encoding.
fn unmarked<'b>(path: &Path, bytes: &'b [u8]) -> Result<Cow<'b, [u8]>, FileError> {
    match bytes.first() {
        Some(0xef | 0xfe | 0xff) => {
            let text = decode(bytes).map_err(|_| content(path, "is no PEM file"))?;
            Ok(Cow::Owned(text.into_owned().into_bytes()))
        }
        _ => Ok(Cow::Borrowed(bytes)),
    }
}

fn content(path: &Path, what: &str) -> FileError {
    FileError::of(format!("{} {what}", path.display()))
}

fn unreadable(path: &Path, error: &std::io::Error) -> FileError {
    content(path, &format!("cannot be read: {}", chain(error)))
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use super::*;
    use crate::config::SecretSource;

    /// A key of `tests/data/keys`, all made by openssl of the one in `plain.pem`; the password is `secret`.
    fn key_file(name: &str) -> PathBuf {
        Path::new(env!("CARGO_MANIFEST_DIR"))
            .join("tests/data/keys")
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
            cert_file: PathBuf::new(),
            key_file: key_file(name),
            key_password: password,
        };
        let key = read_key(&identity).map_err(|error| error.to_string())?;
        Ok(key.secret_der().to_vec())
    }

    #[test]
    fn keys_are_read_however_openssl_encrypts_them() {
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
        assert_eq!(read_certificates(&path).unwrap().len(), count);
        let endless = read_certificates(Path::new("/dev/zero")).unwrap_err();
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
