//! The client and server sides of the SASL mechanisms, as pure functions. There is no I/O, clock or
//! randomness: nonces and salts are arguments, and callers wrap the messages in SaslHandshake and
//! SaslAuthenticate requests. Follows RFC 4422; the file of each mechanism names its own sources.
//!
//! Secrets are kept in memory that is wiped when it is dropped. This ends at the crypto library,
//! whose own contexts for HMAC and PBKDF2 are not wiped.

pub mod oauthbearer;
pub mod plain;
pub mod scram;

pub use scram::{
    CredentialError, Iterations, IterationsError, SALT_BYTES, ScramClient, ScramCredential,
    ScramError, ScramHash, ScramServer,
};

/// The longest SASL message that is accepted from a peer, in bytes. Peers send names, passwords,
/// nonces and short errors: a few hundred bytes. 16 KiB leaves room for passwords that are tokens,
/// and is small enough to accept before authentication. The limit does not apply to our bearer
/// tokens.
pub const MAX_MESSAGE_BYTES: usize = 16 * 1024;

/// A SASL mechanism. truemirror has the client of each, and the server of all but OAUTHBEARER.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Mechanism {
    /// User and password as they are (RFC 4616).
    Plain,
    /// Proof of a password, hashed with SHA-256 (RFC 7677).
    ScramSha256,
    /// Proof of a password, hashed with SHA-512 (RFC 5802 with another hash, as Kafka's
    /// `ScramMechanism` has it).
    ScramSha512,
    /// A bearer token (RFC 7628, KIP-255).
    OauthBearer,
}

impl Mechanism {
    /// All mechanisms.
    pub const ALL: [Self; 4] = [
        Self::Plain,
        Self::ScramSha256,
        Self::ScramSha512,
        Self::OauthBearer,
    ];

    /// The name on the wire and in Kafka's configuration (`sasl.mechanism`).
    pub fn name(self) -> &'static str {
        match self {
            Self::Plain => "PLAIN",
            Self::ScramSha256 => "SCRAM-SHA-256",
            Self::ScramSha512 => "SCRAM-SHA-512",
            Self::OauthBearer => "OAUTHBEARER",
        }
    }

    /// The mechanism of that name, which is written in capitals as in Kafka.
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL
            .into_iter()
            .find(|mechanism| mechanism.name() == name)
    }

    /// The hash, if this is SCRAM.
    pub fn scram_hash(self) -> Option<ScramHash> {
        match self {
            Self::ScramSha256 => Some(ScramHash::Sha256),
            Self::ScramSha512 => Some(ScramHash::Sha512),
            Self::Plain | Self::OauthBearer => None,
        }
    }
}

impl std::fmt::Display for Mechanism {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.name())
    }
}

/// The longest part of a peer's error text that is quoted, in characters.
const QUOTED_CHARS: usize = 120;

/// The start of a peer's error text, made safe for the log: anything that is not printable ASCII
/// becomes a question mark.
fn printable_start(text: &[u8]) -> String {
    let shown = |byte: &u8| {
        if byte.is_ascii_graphic() || *byte == b' ' {
            char::from(*byte)
        } else {
            '?'
        }
    };
    text.iter().take(QUOTED_CHARS).map(shown).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mechanism_names_must_match_exactly() {
        for mechanism in Mechanism::ALL {
            assert_eq!(Mechanism::from_name(mechanism.name()), Some(mechanism));
            assert_eq!(mechanism.to_string(), mechanism.name());
            if let Some(hash) = mechanism.scram_hash() {
                assert_eq!(hash.mechanism(), mechanism);
            }
        }
        for name in [
            "",
            "plain",
            "PLAIN ",
            "SCRAM-SHA-1",
            "GSSAPI",
            "SCRAM-SHA-512-PLUS",
        ] {
            assert_eq!(Mechanism::from_name(name), None, "{name}");
        }
    }

    #[test]
    fn the_error_text_of_a_peer_is_shortened_and_made_printable() {
        assert_eq!(
            printable_start("invalid\r\n\u{1b}[31m token \u{e9}".as_bytes()),
            "invalid???[31m token ??"
        );
        assert_eq!(printable_start(&[b'x'; 10_000]).len(), QUOTED_CHARS);
    }
}
