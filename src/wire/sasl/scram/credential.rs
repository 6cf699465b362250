//! The SCRAM credential that a server stores instead of a password. It is enough to verify a
//! client, but not to authenticate as one. The caller supplies the random salt. Follows RFC 5802,
//! section 3; the text form is a variant of RFC 5803.

use std::fmt;
use std::str::FromStr;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use zeroize::Zeroizing;

use super::{Iterations, IterationsError, Keys, ScramHash};
use crate::sasl::Mechanism;

/// Bytes of a salt. All credentials have salts of one length, or a client could tell invented ones
/// from real ones.
pub const SALT_BYTES: usize = 16;

/// The longest text form that is read, in bytes; the longest good one has 222.
const MAX_TEXT_BYTES: usize = 512;

/// A credential that cannot be made or read. No part of it is quoted.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CredentialError {
    /// The password is empty or contains NUL. HMAC pads a short key with NULs, so two passwords
    /// could have the same keys.
    #[error("the password is empty or contains NUL")]
    Password,
    /// More text than any credential has.
    #[error("a SCRAM credential of {bytes} bytes, at most {MAX_TEXT_BYTES} are read")]
    TooLong {
        /// Its length.
        bytes: usize,
    },
    /// Not `SCRAM-SHA-512$<iterations>:<salt>$<stored key>$<server key>`.
    #[error("the SCRAM credential has no valid {field} where it should be")]
    Malformed {
        /// The invalid field.
        field: &'static str,
    },
    /// Too few or too many iterations.
    #[error(transparent)]
    Iterations(#[from] IterationsError),
}

/// Salt, iterations and the two keys that a server needs. The password is not in it, but it must be
/// kept secret: an attacker could guess passwords with it at leisure, and pose as the server.
///
/// The text form is `SCRAM-SHA-512$<iterations>:<salt>$<stored key>$<server key>`, the last three
/// in base64. `Display` writes it; `Debug` shows stars instead of the keys.
#[derive(Clone)]
pub struct ScramCredential {
    hash: ScramHash,
    salt: [u8; SALT_BYTES],
    iterations: Iterations,
    stored_key: Zeroizing<Vec<u8>>,
    server_key: Zeroizing<Vec<u8>>,
}

impl ScramCredential {
    /// Makes the credential of a password. `salt` is random, and another one for each user. Slow,
    /// see [`Iterations`].
    ///
    /// Fails if the password is empty or contains NUL.
    pub fn derive(
        hash: ScramHash,
        password: &str,
        salt: [u8; SALT_BYTES],
        iterations: Iterations,
    ) -> Result<Self, CredentialError> {
        if password.is_empty() || password.contains('\0') {
            return Err(CredentialError::Password);
        }

        let keys = Keys::derive(hash, password.as_bytes(), &salt, iterations);
        Ok(Self {
            hash,
            salt,
            iterations,
            stored_key: keys.stored,
            server_key: keys.server,
        })
    }

    /// A credential for a user who does not exist. No password and no proof fits it. So the
    /// exchange looks like that of a user with a wrong password, and is the same each time.
    ///
    /// `secret` is random, and kept for as long as the real credentials. Only this server may know
    /// it, because it shows that the user does not exist. `iterations` is the count of the real
    /// credentials.
    pub fn unknown_user(
        hash: ScramHash,
        secret: &[u8],
        username: &str,
        iterations: Iterations,
    ) -> Self {
        // A label as a prefix keeps the three values distinct; no label is the start of another.
        let invented = |label: &str| hash.hmac(secret, format!("{label}\0{username}").as_bytes());
        let mut salt = [0; SALT_BYTES];
        for (to, from) in salt.iter_mut().zip(invented("salt").iter()) {
            *to = *from;
        }

        Self {
            hash,
            salt,
            iterations,
            // This stands for the hash of a client key that nobody knows, not even this server, so
            // no proof can match it.
            stored_key: invented("stored key"),
            server_key: invented("server key"),
        }
    }

    /// Whether this is the password, for PLAIN. As slow for a wrong one as for the right one, see
    /// [`Iterations`].
    pub fn verify_password(&self, password: &str) -> bool {
        let keys = Keys::derive(self.hash, password.as_bytes(), &self.salt, self.iterations);
        // HMAC pads a short key with zeros, so a password with NULs at its end has the same keys.
        self.hash.are_keys_equal(&self.stored_key, &keys.stored) && !password.contains('\0')
    }

    /// The hash it was made with.
    pub fn hash(&self) -> ScramHash {
        self.hash
    }

    /// The salt.
    pub fn salt(&self) -> &[u8; SALT_BYTES] {
        &self.salt
    }

    /// The iterations.
    pub fn iterations(&self) -> Iterations {
        self.iterations
    }

    pub(super) fn stored_key(&self) -> &[u8] {
        &self.stored_key
    }

    pub(super) fn server_key(&self) -> &[u8] {
        &self.server_key
    }
}

/// Keys are compared in constant time.
impl PartialEq for ScramCredential {
    fn eq(&self, other: &Self) -> bool {
        self.hash == other.hash
            && self.salt == other.salt
            && self.iterations == other.iterations
            && self
                .hash
                .are_keys_equal(&self.stored_key, &other.stored_key)
            && self
                .hash
                .are_keys_equal(&self.server_key, &other.server_key)
    }
}

impl Eq for ScramCredential {}

impl fmt::Debug for ScramCredential {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ScramCredential")
            .field("hash", &self.hash)
            .field("iterations", &self.iterations.count())
            .field("salt", &"***")
            .field("stored_key", &"***")
            .field("server_key", &"***")
            .finish()
    }
}

impl fmt::Display for ScramCredential {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let base64 = |bytes: &[u8]| Zeroizing::new(STANDARD.encode(bytes));
        write!(
            f,
            "{}${}:{}${}${}",
            self.hash.mechanism(),
            self.iterations.count(),
            *base64(&self.salt),
            *base64(&self.stored_key),
            *base64(&self.server_key)
        )
    }
}

impl FromStr for ScramCredential {
    type Err = CredentialError;

    fn from_str(text: &str) -> Result<Self, CredentialError> {
        let malformed = |field| CredentialError::Malformed { field };
        if text.len() > MAX_TEXT_BYTES {
            return Err(CredentialError::TooLong { bytes: text.len() });
        }

        let (mechanism, rest) = text.split_once('$').ok_or_else(|| malformed("mechanism"))?;
        let hash = Mechanism::from_name(mechanism)
            .and_then(Mechanism::scram_hash)
            .ok_or_else(|| malformed("mechanism"))?;

        let (iterations, rest) = rest
            .split_once(':')
            .ok_or_else(|| malformed("iteration count"))?;
        let iterations =
            Iterations::from_text(iterations).ok_or_else(|| malformed("iteration count"))??;

        let (salt, rest) = rest.split_once('$').ok_or_else(|| malformed("salt"))?;
        let salt = STANDARD.decode(salt).map_err(|_| malformed("salt"))?;
        let salt = salt.try_into().map_err(|_| malformed("salt"))?;

        let (stored_key, server_key) = rest
            .split_once('$')
            .ok_or_else(|| malformed("stored key"))?;
        let key = |field, text: &str| {
            STANDARD
                .decode(text)
                .map(Zeroizing::new)
                .ok()
                .filter(|key| key.len() == hash.output_bytes())
                .ok_or_else(|| malformed(field))
        };
        Ok(Self {
            hash,
            salt,
            iterations,
            stored_key: key("stored key", stored_key)?,
            server_key: key("server key", server_key)?,
        })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Computed by Python's hashlib and hmac, for the password "pencil" and the salt of RFC 7677.
    const SHA_256: &str = "SCRAM-SHA-256$4096:W22ZaJ0SNY7soEsUEjb6gQ==$WG5d8oPm3OtcPnkdi4Uo7BkeZkBFzpcXkuLmtbsT4qY=$\
                           wfPLwcE6nTWhTAmQ7tl2KeoiWGPlZqQxSrmfPwDl2dU=";
    const SHA_512: &str = "SCRAM-SHA-512$4096:W22ZaJ0SNY7soEsUEjb6gQ==$6AAub3065EYRmyFpM2RNwqK+eGnrkYuEWbXn19LsEmBqzu8QaCXNc1Fwpn\
                           X9NhH2hK/60dzj9DoO5DvVkOHbvg==$jZHbYjC1aHh0/hKbxyBuGFjDrgjgKTT1esA7awWiKcRZ0o/0b1yWEebBeSVkkCFe\
                           wf91nLDfKF24mvD5nmE6rA==";
    const SALT: [u8; SALT_BYTES] =
        *b"\x5b\x6d\x99\x68\x9d\x12\x35\x8e\xec\xa0\x4b\x14\x12\x36\xfa\x81";

    fn iterations() -> Iterations {
        Iterations::new(4096).unwrap()
    }

    #[test]
    fn a_credential_matches_another_implementation() {
        for (hash, wanted) in [(ScramHash::Sha256, SHA_256), (ScramHash::Sha512, SHA_512)] {
            let credential = ScramCredential::derive(hash, "pencil", SALT, iterations()).unwrap();
            assert_eq!(credential.to_string(), wanted);
            assert_eq!(wanted.parse(), Ok(credential.clone()));
            assert!(credential.verify_password("pencil"));
            for wrong in ["", "pencils", "Pencil", "pencil\0"] {
                assert!(!credential.verify_password(wrong), "{wrong:?}");
            }
        }
        for bad in ["", "\0", "pencil\0"] {
            let made = ScramCredential::derive(ScramHash::Sha256, bad, SALT, iterations());
            assert_eq!(made, Err(CredentialError::Password), "{bad:?}");
        }
    }

    #[test]
    fn an_unknown_user_has_a_stable_credential_that_no_password_matches() {
        let make = |hash, secret: &[u8], username: &str| {
            ScramCredential::unknown_user(hash, secret, username, iterations())
        };
        for hash in [ScramHash::Sha256, ScramHash::Sha512] {
            let ghost = make(hash, b"secret", "ghost");
            assert_eq!(make(hash, b"secret", "ghost"), ghost);
            assert_eq!(ghost.iterations(), iterations());
            for other in [
                make(hash, b"secret", "guest"),
                make(hash, b"other", "ghost"),
            ] {
                assert_ne!(other.salt(), ghost.salt());
            }
            assert_ne!(ghost.stored_key, ghost.server_key);
            for password in ["", "ghost", "secret"] {
                assert!(!ghost.verify_password(password));
            }
            assert_eq!(ghost.to_string().parse(), Ok(ghost));
        }
    }

    #[test]
    fn debug_output_hides_the_keys() {
        let credential: ScramCredential = SHA_256.parse().unwrap();
        assert_eq!(
            format!("{credential:?}"),
            r#"ScramCredential { hash: Sha256, iterations: 4096, salt: "***", stored_key: "***", server_key: "***" }"#
        );
    }

    #[test]
    fn malformed_credential_strings_are_rejected() {
        let change = |from: &str, to: &str| {
            assert!(SHA_256.contains(from), "{from}");
            SHA_256.replacen(from, to, 1)
        };
        let malformed = |field| CredentialError::Malformed { field };
        let count = |count| CredentialError::Iterations(IterationsError { count });
        for (text, wanted) in [
            (String::new(), malformed("mechanism")),
            ("pencil".into(), malformed("mechanism")),
            (change("SHA-256", "SHA-1"), malformed("mechanism")),
            (change("SCRAM-SHA-256", "PLAIN"), malformed("mechanism")),
            (change("SHA-256", "SHA-512"), malformed("stored key")),
            (change("4096:", "4096"), malformed("iteration count")),
            (change("4096", "-1"), malformed("iteration count")),
            (change("4096", ""), malformed("iteration count")),
            (change("4096", "0"), count(0)),
            (change("4096", "2147483647"), count(2_147_483_647)),
            (change("W22Z", ""), malformed("salt")),
            (change("W22Z", "W22!"), malformed("salt")),
            (change("gQ==", "gQ"), malformed("salt")),
            (change("4qY=$", "4qY="), malformed("stored key")),
            (change("4qY=", ""), malformed("stored key")),
            (change("2dU=", ""), malformed("server key")),
            (format!("{SHA_256}$"), malformed("server key")),
            (format!("{SHA_256}\n"), malformed("server key")),
            (
                "x".repeat(10_000_000),
                CredentialError::TooLong { bytes: 10_000_000 },
            ),
        ] {
            let shown: String = text.chars().take(200).collect();
            assert_eq!(text.parse::<ScramCredential>(), Err(wanted), "{shown}");
        }
    }

    proptest! {
        #[test]
        fn random_text_is_not_a_valid_credential(text in "(SCRAM-SHA-256)?[$:]?(4096)?[$:]?.{0,60}") {
            prop_assert!(text.parse::<ScramCredential>().is_err());
        }

        #[test]
        fn a_credential_survives_a_round_trip(at in 0_usize..130, byte in 0x20_u8..0x7f) {
            let mut text = SHA_256.as_bytes().to_vec();
            prop_assume!(at < text.len());
            text[at] = byte;
            let text = String::from_utf8(text).unwrap();
            if let Ok(credential) = text.parse::<ScramCredential>() {
                prop_assert_eq!(credential.to_string(), text);
            }
        }
    }
}
