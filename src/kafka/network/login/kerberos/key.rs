//! The four AES encryption types that truemirror supports for Kerberos, and a `Key` that encrypts,
//! decrypts and computes checksums with one of them.

use picky_krb::crypto::{CipherSuite, KerberosCryptoError};
use zeroize::Zeroizing;

use super::aes_sha2::AesSha2;

/// An encryption type. The preferred ones come first: a broker on Java 8 knows only those with
/// SHA-1.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum KeyType {
    Aes256Sha1,
    Aes128Sha1,
    Aes256Sha2,
    Aes128Sha2,
}

enum Cipher {
    Sha1(CipherSuite),
    Sha2(AesSha2),
}

impl KeyType {
    pub(super) const ALL: [Self; 4] = [
        Self::Aes256Sha1,
        Self::Aes128Sha1,
        Self::Aes256Sha2,
        Self::Aes128Sha2,
    ];

    pub(super) fn of(number: u16) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.number() == number)
    }

    pub(super) fn number(self) -> u16 {
        match self {
            Self::Aes128Sha1 => 17,
            Self::Aes256Sha1 => 18,
            Self::Aes128Sha2 => 19,
            Self::Aes256Sha2 => 20,
        }
    }

    /// The number of the type of its checksums.
    pub(super) fn checksum_number(self) -> u32 {
        match self {
            Self::Aes128Sha1 => 15,
            Self::Aes256Sha1 => 16,
            Self::Aes128Sha2 => 19,
            Self::Aes256Sha2 => 20,
        }
    }

    /// The name that `klist -ke` shows.
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Aes128Sha1 => "aes128-cts-hmac-sha1-96",
            Self::Aes256Sha1 => "aes256-cts-hmac-sha1-96",
            Self::Aes128Sha2 => "aes128-cts-hmac-sha256-128",
            Self::Aes256Sha2 => "aes256-cts-hmac-sha384-192",
        }
    }

    fn key_bytes(self) -> usize {
        match self {
            Self::Aes128Sha1 | Self::Aes128Sha2 => 16,
            Self::Aes256Sha1 | Self::Aes256Sha2 => 32,
        }
    }

    fn cipher(self) -> Cipher {
        match self {
            Self::Aes128Sha1 => Cipher::Sha1(CipherSuite::Aes128CtsHmacSha196),
            Self::Aes256Sha1 => Cipher::Sha1(CipherSuite::Aes256CtsHmacSha196),
            Self::Aes128Sha2 => Cipher::Sha2(AesSha2::Aes128),
            Self::Aes256Sha2 => Cipher::Sha2(AesSha2::Aes256),
        }
    }
}

type Result<T> = std::result::Result<T, KerberosCryptoError>;

#[derive(Clone)]
pub(super) struct Key {
    pub(super) kind: KeyType,
    pub(super) bytes: Zeroizing<Vec<u8>>,
}

impl Key {
    pub(super) fn new(kind: KeyType, bytes: &[u8]) -> Option<Self> {
        (bytes.len() == kind.key_bytes()).then(|| Self {
            kind,
            bytes: bytes.to_vec().into(),
        })
    }

    pub(super) fn encrypt(&self, usage: i32, plain: &[u8]) -> Result<Vec<u8>> {
        let wrong_key = || KerberosCryptoError::KeyLength(self.bytes.len(), self.kind.key_bytes());
        match self.kind.cipher() {
            Cipher::Sha1(suite) => suite.cipher().encrypt(&self.bytes, usage, plain),
            Cipher::Sha2(suite) => suite
                .encrypt(&self.bytes, usage, rand::random(), plain)
                .ok_or_else(wrong_key),
        }
    }

    pub(super) fn decrypt(&self, usage: i32, cipher: &[u8]) -> Result<Zeroizing<Vec<u8>>> {
        let plain = match self.kind.cipher() {
            Cipher::Sha1(suite) => suite.cipher().decrypt(&self.bytes, usage, cipher),
            Cipher::Sha2(suite) => suite
                .decrypt(&self.bytes, usage, cipher)
                .ok_or(KerberosCryptoError::IntegrityCheck),
        };
        plain.map(Zeroizing::new)
    }

    pub(super) fn checksum(&self, usage: i32, bytes: &[u8]) -> Result<Vec<u8>> {
        match self.kind.cipher() {
            Cipher::Sha1(suite) => {
                let hasher = suite.cipher().checksum_type().hasher();
                hasher.checksum(&self.bytes, usage, bytes)
            }
            Cipher::Sha2(suite) => Ok(suite.checksum(&self.bytes, usage, bytes)),
        }
    }
}
