//! Reads certificates and private keys from PEM files, JKS or PKCS12 stores and properties files,
//! and decrypts encrypted keys. `trusted` decides which server certificates to accept.

use std::io;

use pkcs8::EncryptedPrivateKeyInfoOwned;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer};
use truemirror_config::{Identity, Location, SecretSource, decode, read_limited, refuse_pipe};
use truemirror_domain::error_chain::chain;
use zeroize::Zeroizing;

use super::key_pair::with_public_point;
use super::pem;
use super::secret::{Secret, read_secret};
use super::store::{self, Chain};
use super::watched::FileError;

/// The size limit for a certificate file or store. A system's CA bundle takes about 200 KiB.
const LARGEST_BUNDLE_BYTES: usize = 16 << 20;

const ENCRYPTED_KEY: &str = "ENCRYPTED PRIVATE KEY";

/// Reads the certificates of a PEM file, of a directory of PEM files, or of a trust store. Fails if
/// there are none.
pub(super) fn read_certificates(
    location: &Location,
) -> Result<Vec<CertificateDer<'static>>, FileError> {
    if let Location::File(path) = location
        && path.is_dir()
    {
        // Such a directory also has other files, and a link to each certificate.
        let files = path.read_dir().into_iter().flatten().flatten();
        let files = files.map(|file| file.path()).filter(|file| file.is_file());
        let read = files.filter_map(|file| read_certificates(&file.into()).ok());
        let mut certificates: Vec<_> = read.flatten().collect();
        certificates.sort_by(|one, other| one.as_ref().cmp(other.as_ref()));
        certificates.dedup();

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
        .map_err(|cause| not_opened(location, cause, password.as_ref()))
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
    let passwords = [password.as_ref(), key_password.as_ref()];
    let [of_store, of_key] = passwords.map(|password| password.map(Secret::expose));
    store::identity(&bytes, of_store, of_key)
        .map_err(|cause| not_opened(location, cause, passwords.into_iter().flatten()))
}

/// True if `location` has an encrypted key in PEM form.
pub fn is_encrypted_key(location: &Location) -> bool {
    read_content(location)
        .is_ok_and(|bytes| pem::blocks(&decode(&bytes)).any(|block| block.label == ENCRYPTED_KEY))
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
    let text = decode(bytes);
    let mut certificates = Vec::new();
    for block in pem::blocks(&text).filter(|block| block.label == "CERTIFICATE") {
        let der = block.der().map_err(|cause| unusable(location, &cause))?;
        certificates.push(der.to_vec().into());
    }

    if certificates.is_empty() {
        let cause = "has no certificate in PEM form, and is not a JKS or PKCS12 store";
        return Err(unusable(location, cause));
    }
    Ok(certificates)
}

/// Reads the private key of an identity from PEM, and decrypts it if it is encrypted.
fn read_key(identity: &Identity) -> Result<PrivateKeyDer<'static>, FileError> {
    let location = &identity.key_file;
    let no_key = || unusable(location, "has no private key in PEM form");
    let text = decode(&read_content(location)?);
    let block = pem::blocks(&text).find(|block| block.label.ends_with("PRIVATE KEY"));
    let block = block.ok_or_else(no_key)?;

    if block.body.is_some_and(|body| body.contains("Proc-Type:")) {
        return Err(unusable(
            location,
            "is encrypted in OpenSSL's old form: convert it with openssl pkcs8 -topk8",
        ));
    }
    let der = block.der().map_err(|cause| unusable(location, &cause))?;
    if block.label != ENCRYPTED_KEY {
        return PrivateKeyDer::try_from(der.to_vec()).map_err(|_| no_key());
    }

    let Some(password) = read_password(location, identity.key_password.as_ref())? else {
        return Err(unusable(
            location,
            "is encrypted, and no key_password_file is set (in a properties file: \
             ssl.key.password)",
        ));
    };
    decrypt(&der, &password).map_err(|cause| not_opened(location, cause, [&password]))
}

fn decrypt(der: &[u8], password: &Secret) -> Result<PrivateKeyDer<'static>, &'static str> {
    const UNSUPPORTED: &str = "has an encryption that truemirror does not support: convert it \
                               with openssl pkcs8 -topk8 -v2 aes-256-cbc";

    let info = EncryptedPrivateKeyInfoOwned::try_from(der).map_err(|_| UNSUPPORTED)?;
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

/// Reads the bytes of a store, or of PEM text.
fn read_content(location: &Location) -> Result<Zeroizing<Vec<u8>>, FileError> {
    let file = match location {
        Location::File(file) | Location::Store { file, .. } => file,
        Location::Property(property) => {
            let source = SecretSource::Property(property.clone());
            let text = read_secret(&source).map_err(|error| FileError::new(&error))?;
            return Ok(Zeroizing::new(text.expose().into()));
        }
    };

    let unreadable = |error: io::Error| unusable(location, &format!("cannot be read: {error}"));
    if location.password().is_some() {
        refuse_pipe(file).map_err(unreadable)?;
    }
    read_limited(file, LARGEST_BUNDLE_BYTES).map_err(unreadable)
}

/// The error for a store or a key that one of `passwords` should have opened.
fn not_opened<'p>(
    location: &Location,
    cause: &str,
    passwords: impl IntoIterator<Item = &'p Secret>,
) -> FileError {
    let stray_space = passwords.into_iter().map(Secret::stray_space).max();
    let stray_space = stray_space.unwrap_or_default();
    unusable(location, &format!("{cause}{stray_space}"))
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
    fn a_rejected_password_that_ends_with_a_space_says_so() {
        let said = read("aes-256.pem", Some("secret \r\n")).unwrap_err();
        let wanted = "the password is wrong; the password ends with a space";
        assert!(said.ends_with(wanted), "{said}");
    }

    #[test]
    fn text_in_another_encoding_before_a_key_is_ignored() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("key.pem");
        let pem = std::fs::read(key_file("plain.pem")).unwrap();
        std::fs::write(&path, [&b"friendlyName: M\xfcller\n"[..], &pem].concat()).unwrap();

        let plain = read("plain.pem", None).unwrap();
        assert_eq!(read(path.to_str().unwrap(), None), Ok(plain));
    }

    #[test]
    fn a_bundle_has_all_certificates_of_its_parts_or_names_the_damaged_line() {
        let [first, second] = ["first", "second"].map(|name| {
            let made = rcgen::generate_simple_self_signed([name.to_owned()]);
            made.unwrap().cert
        });
        let (one, other) = (first.pem(), second.pem());
        let both = vec![first.der().clone(), second.der().clone()];
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("ca.pem");
        let read = |text: String| {
            std::fs::write(&path, text).unwrap();
            read_certificates(&path.clone().into()).map_err(|error| error.to_string())
        };

        for text in [
            format!("\u{feff}{one}\u{feff}{other}"),
            format!("{}{other}", one.trim_end()),
            format!("{}\u{feff}{other}", one.trim_end()),
            format!("{one}  {}", other.replace('\n', "\r\n  ")),
            format!("{one}#{one}{other}"),
        ] {
            assert_eq!(read(text.clone()).as_ref(), Ok(&both), "{text}");
            let in_directory = read_certificates(&dir.path().to_owned().into());
            assert_eq!(in_directory.unwrap().len(), 2);
        }

        let cut = one.split_once("-----END").unwrap().0;
        let said = read(format!("\n{cut}{other}")).unwrap_err();
        assert!(said.ends_with("the block in line 2 is damaged"), "{said}");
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
