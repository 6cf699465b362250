//! Protects the HTTP endpoint with TLS and a bearer token. `endpoint` decides which paths need the
//! token. Tokens never appear in logs or errors.

use std::path::Path;
use std::sync::Arc;

use hyper::header::{AUTHORIZATION, HeaderMap};
use ring::hmac;
use tracing::warn;
use truemirror_config::SecretSource;
use truemirror_security::{FileError, TlsServer, Watched, read_secret};

/// How the endpoint is secured; by default not at all.
#[derive(Clone, Debug, Default)]
pub struct Access {
    /// TLS for every connection. `None` means plain HTTP.
    pub tls: Option<TlsServer>,
    /// The token that requests must carry. The status page, `/livez` and `/readyz` need none.
    pub token: Option<BearerToken>,
}

/// The token that requests must carry. A new token in its file replaces the old one.
#[derive(Clone, Debug)]
pub struct BearerToken {
    digest: Arc<Watched<TokenDigest>>,
}

impl BearerToken {
    /// Reads the token, with blocking file I/O.
    ///
    /// # Errors
    /// If there is no token, or it is not valid in an HTTP header. If the file becomes invalid
    /// later, the previous token stays in use.
    pub fn new(source: &SecretSource) -> Result<Self, FileError> {
        let files = source.file().map(Path::to_owned).into_iter().collect();
        let source = source.clone();
        let digest = Watched::open("token of the http endpoint", files, move || {
            TokenDigest::read(&source)
        })?;
        Ok(Self { digest })
    }

    /// True if these request headers carry the current token.
    pub(super) async fn admits(&self, headers: &HeaderMap) -> bool {
        let header = headers.get(AUTHORIZATION);
        let Some(presented) = header.and_then(|header| bearer_credentials(header.as_bytes()))
        else {
            return false;
        };

        match self.digest.current().await {
            Ok(digest) => digest.matches(presented),
            Err(fault) => {
                warn!(%fault, "cannot read the http token, so all requests are denied");
                false
            }
        }
    }
}

/// The credentials in an Authorization header with the Bearer scheme. The scheme name is
/// case-insensitive (RFC 9110, 11.1).
fn bearer_credentials(header: &[u8]) -> Option<&[u8]> {
    let (scheme, rest) = header.split_at_checked(b"Bearer ".len())?;
    scheme
        .eq_ignore_ascii_case(b"Bearer ")
        .then(|| rest.trim_ascii())
}

/// A digest that recognizes a token in constant time: the time must not show how much of a wrong
/// token was right. The library compares only MACs in constant time, so this is a MAC with a random
/// key.
struct TokenDigest {
    key: hmac::Key,
    mac: hmac::Tag,
}

impl TokenDigest {
    fn read(source: &SecretSource) -> Result<Self, FileError> {
        let token = read_secret(source).map_err(|error| FileError::new(&error))?;
        // Fail now for a token that no HTTP header can carry. Otherwise every request would be
        // rejected for no apparent reason.
        if !token.expose().bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err(FileError::of(format!(
                "{source} does not contain a bearer token, which is one line of printable ASCII \
                 without spaces; create one with openssl rand -hex 32"
            )));
        }

        let key = hmac::Key::new(hmac::HMAC_SHA256, &rand::random::<[u8; 32]>());
        let mac = hmac::sign(&key, token.expose().as_bytes());
        Ok(Self { key, mac })
    }

    fn matches(&self, presented: &[u8]) -> bool {
        hmac::verify(&self.key, presented, self.mac.as_ref()).is_ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn extracts_credentials_only_from_a_bearer_authorization_header() {
        for (header, wanted) in [
            ("Bearer abc", Some("abc")),
            ("bearer  abc ", Some("abc")),
            ("BEARER a b", Some("a b")),
            ("Bearer ", Some("")),
            ("Bearer", None),
            ("Bearerabc", None),
            ("Basic abc", None),
            ("abc", None),
            ("", None),
        ] {
            let found = bearer_credentials(header.as_bytes());
            assert_eq!(found, wanted.map(str::as_bytes), "{header:?}");
        }
    }

    #[test]
    fn a_token_that_is_invalid_in_a_header_is_rejected_without_being_shown() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("token");
        for (content, part) in [
            ("", "is empty"),
            ("mar ker\n", "token does not contain a bearer token"),
            ("marker\u{e9}\n", "token does not contain a bearer token"),
            ("marker\nmarker\n", "token does not contain a bearer token"),
        ] {
            std::fs::write(&path, content).unwrap();
            let fault = BearerToken::new(&SecretSource::File(path.clone())).unwrap_err();
            let message = fault.to_string();
            assert!(message.contains(part), "{content:?}: {message}");
            assert!(!message.contains("mar"), "{message}");
        }
        std::fs::write(&path, "marker\n").unwrap();
        let token = BearerToken::new(&SecretSource::File(path)).unwrap();
        assert!(!format!("{token:?}").contains("marker"));
        let unset = SecretSource::Env("TRUEMIRROR_NO_SUCH".into());
        let fault = BearerToken::new(&unset).unwrap_err();
        assert!(fault.to_string().contains("TRUEMIRROR_NO_SUCH"), "{fault}");
    }
}
