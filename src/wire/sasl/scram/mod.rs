//! SCRAM authentication: both sides prove that they know a password, and neither sends it. This
//! module has what client and server share: hashes, keys, limits and errors. The exchange itself is
//! in `client.rs` and `server.rs`. Follows RFC 5802, RFC 7677, and Kafka's `ScramFormatter`,
//! `ScramMessages` and `ScramMechanism`.
//!
//! ```text
//! client-first   n,,n=<user>,r=<client nonce>
//! server-first   r=<client nonce><server nonce>,s=<salt>,i=<iterations>
//! client-final   c=biws,r=<both nonces>,p=<proof>
//! server-final   v=<signature>              or e=<error>
//! ```
//!
//! Names and passwords are used as they are: like Kafka, this does not normalize them (the RFC's
//! SASLprep). Channel binding and Kafka's extension for delegation tokens are not supported.

mod attributes;
mod client;
mod credential;
mod exchange;
mod server;

use std::num::NonZeroU32;

pub use client::ScramClient;
pub use credential::{CredentialError, SALT_BYTES, ScramCredential};
use ring::{digest, hmac, pbkdf2};
pub use server::ScramServer;
use zeroize::Zeroizing;

use super::{MAX_MESSAGE_BYTES, Mechanism};

/// The hash function of a SCRAM mechanism.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum ScramHash {
    /// SHA-256, keys of 32 bytes.
    Sha256,
    /// SHA-512, keys of 64 bytes.
    Sha512,
}

impl ScramHash {
    /// The mechanism with this hash.
    pub fn mechanism(self) -> Mechanism {
        match self {
            Self::Sha256 => Mechanism::ScramSha256,
            Self::Sha512 => Mechanism::ScramSha512,
        }
    }

    /// Bytes of a key, a proof or a signature.
    fn output_bytes(self) -> usize {
        match self {
            Self::Sha256 => digest::SHA256_OUTPUT_LEN,
            Self::Sha512 => digest::SHA512_OUTPUT_LEN,
        }
    }

    /// H of the RFC.
    fn digest(self, bytes: &[u8]) -> Zeroizing<Vec<u8>> {
        let algorithm = match self {
            Self::Sha256 => &digest::SHA256,
            Self::Sha512 => &digest::SHA512,
        };
        Zeroizing::new(digest::digest(algorithm, bytes).as_ref().to_vec())
    }

    fn hmac_key(self, key: &[u8]) -> hmac::Key {
        let algorithm = match self {
            Self::Sha256 => hmac::HMAC_SHA256,
            Self::Sha512 => hmac::HMAC_SHA512,
        };
        hmac::Key::new(algorithm, key)
    }

    /// HMAC of the RFC.
    fn hmac(self, key: &[u8], message: &[u8]) -> Zeroizing<Vec<u8>> {
        let tag = hmac::sign(&self.hmac_key(key), message);
        Zeroizing::new(tag.as_ref().to_vec())
    }

    /// Compares two keys in constant time. The library does that only for MACs, so the MACs of both
    /// keys are compared.
    fn are_keys_equal(self, expected: &[u8], given: &[u8]) -> bool {
        let key = self.hmac_key(expected);
        hmac::verify(&key, given, hmac::sign(&key, expected).as_ref()).is_ok()
    }
}

/// How many times a password is hashed. A count outside the bounds is rejected, whether it comes
/// from a peer or from a configuration.
///
/// The lower bound is Kafka's. Kafka does not create credentials with more than 16,384; the upper
/// bound here is four times that, which leaves room for other brokers. The server chooses the count
/// and the client does the work, so the upper bound limits what a server can demand: 65,536
/// iterations of SHA-512 took 0.4 s in a debug build on a busy machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Iterations(NonZeroU32);

impl Iterations {
    /// The fewest.
    pub const MIN: u32 = 4096;
    /// The most.
    pub const MAX: u32 = 65_536;
    /// The count for our own credentials. It costs an attacker some milliseconds for each guess.
    pub const DEFAULT: Self = Self(NonZeroU32::MIN.saturating_add(16_383));

    /// Checks a count.
    pub fn new(count: u32) -> Result<Self, IterationsError> {
        match NonZeroU32::new(count) {
            Some(nonzero) if (Self::MIN..=Self::MAX).contains(&count) => Ok(Self(nonzero)),
            _ => Err(IterationsError { count }),
        }
    }

    /// The count.
    pub fn count(self) -> u32 {
        self.0.get()
    }

    /// Reads a decimal number without sign or leading zeros; the inner error is for one that is out
    /// of bounds.
    fn from_text(text: &str) -> Option<Result<Self, IterationsError>> {
        let is_canonical = text.bytes().all(|byte| byte.is_ascii_digit())
            && (text == "0" || !text.starts_with('0'));
        if !is_canonical {
            return None;
        }
        text.parse().ok().map(Self::new)
    }
}

/// An iteration count that is too small to protect a password, or that takes too long.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "{count} SCRAM iterations, only {} to {} are accepted",
    Iterations::MIN,
    Iterations::MAX
)]
pub struct IterationsError {
    /// The count.
    pub count: u32,
}

/// Why an exchange failed. The error quotes no part of a peer's message except its error text.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ScramError {
    /// More bytes than a SASL message may have.
    #[error("a {message} message of {bytes} bytes, at most {MAX_MESSAGE_BYTES} are accepted")]
    TooLong {
        /// Which message.
        message: &'static str,
        /// Its length.
        bytes: usize,
    },
    /// A message that is not UTF-8.
    #[error("the {message} message is not UTF-8")]
    NotUtf8 {
        /// Which message.
        message: &'static str,
    },
    /// A message with an attribute that is missing, misplaced, repeated or malformed.
    #[error("the {message} message has no valid {field} where it should be")]
    Malformed {
        /// Which message.
        message: &'static str,
        /// The invalid field.
        field: &'static str,
    },
    /// An extension that must be understood (RFC 5802, section 5.1: `m=`); none is.
    #[error("the {message} message requires an extension that is not supported")]
    Mandatory {
        /// Which message.
        message: &'static str,
    },
    /// The client wants channel binding, or its two messages disagree about it.
    #[error("the client asks for channel binding, or changed its mind about it")]
    ChannelBinding,
    /// The client wants to act as somebody else.
    #[error("the client asks for an authorization id that is different from the user name")]
    AuthorizationId,
    /// A nonce that is not that of this exchange: an old or redirected message.
    #[error("the {message} message has a nonce that does not continue this exchange")]
    Nonce {
        /// Which message.
        message: &'static str,
    },
    /// Too few or too many iterations.
    #[error(transparent)]
    Iterations(#[from] IterationsError),
    /// A credential that was made for another mechanism.
    #[error("the credential is for {credential}, the exchange is {exchange}")]
    Hash {
        /// The credential's.
        credential: Mechanism,
        /// The client's.
        exchange: Mechanism,
    },
    /// The server reports that authentication failed.
    #[error("the server rejected the credentials: {reason}")]
    Refused {
        /// The start of the server's error text, in printable characters.
        reason: String,
    },
    /// The server does not know the password: it is not the server that it should be.
    #[error("the server did not prove that it knows the credential")]
    Signature,
    /// The client does not know the password, or the user is unknown.
    #[error("the client did not prove that it knows the password")]
    Proof,
    /// A message out of order. After a failure, every further message gets this error.
    #[error("a {message} message is not due in this exchange")]
    OutOfTurn {
        /// Which message.
        message: &'static str,
    },
}

/// The three keys of a password (RFC 5802, section 3).
struct Keys {
    client: Zeroizing<Vec<u8>>,
    stored: Zeroizing<Vec<u8>>,
    server: Zeroizing<Vec<u8>>,
}

impl Keys {
    /// Computes the keys, which takes as long as the iterations demand.
    fn derive(hash: ScramHash, password: &[u8], salt: &[u8], iterations: Iterations) -> Self {
        let algorithm = match hash {
            ScramHash::Sha256 => pbkdf2::PBKDF2_HMAC_SHA256,
            ScramHash::Sha512 => pbkdf2::PBKDF2_HMAC_SHA512,
        };
        let mut salted = Zeroizing::new(vec![0; hash.output_bytes()]);
        pbkdf2::derive(algorithm, iterations.0, salt, password, &mut salted);

        let client = hash.hmac(&salted, b"Client Key");
        Self {
            stored: hash.digest(&client),
            server: hash.hmac(&salted, b"Server Key"),
            client,
        }
    }
}

/// A client key XOR a signature is the proof, and the proof XOR the signature is the key again
/// (RFC 5802, section 3).
fn xor(key: &[u8], signature: &[u8]) -> Zeroizing<Vec<u8>> {
    Zeroizing::new(key.iter().zip(signature).map(|(k, s)| k ^ s).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn iteration_counts_must_be_in_range_and_in_canonical_form() {
        let read = |text| Iterations::from_text(text).map(|read| read.map(Iterations::count));
        let refused = |count| Some(Err(IterationsError { count }));
        for (text, wanted) in [
            ("4096", Some(Ok(4096))),
            ("65536", Some(Ok(65_536))),
            ("4095", refused(4095)),
            ("65537", refused(65_537)),
            ("0", refused(0)),
            ("2147483647", refused(2_147_483_647)),
            ("4294967295", refused(u32::MAX)),
            ("4294967296", None),
            ("99999999999999999999", None),
            ("04096", None),
            ("+4096", None),
            ("-4096", None),
            ("4096 ", None),
            ("0x1000", None),
            ("", None),
        ] {
            assert_eq!(read(text), wanted, "{text:?}");
        }
    }

    #[test]
    fn keys_are_equal_only_if_all_bytes_and_the_length_match() {
        for hash in [ScramHash::Sha256, ScramHash::Sha512] {
            assert!(hash.are_keys_equal(b"key", b"key"));
            for other in [&b"kez"[..], b"ke", b"key\0", b""] {
                assert!(!hash.are_keys_equal(b"key", other));
            }
        }
    }
}
