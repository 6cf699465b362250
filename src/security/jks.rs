//! Parses Java's JKS key store format, as `sun.security.provider.JavaKeyStore` and `KeyProtector`
//! write it. It never allocates memory based on a length field, so a corrupt store cannot exhaust
//! memory.

use ring::digest::{Context, Digest, SHA1_FOR_LEGACY_USE_ONLY, SHA1_OUTPUT_LEN};
use zeroize::Zeroizing;

use super::key_pair::octets_of_field;

/// The first bytes of a store.
pub(super) const MAGIC: &[u8] = b"\xfe\xed\xfe\xed";

/// The kinds of entries.
const PRIVATE_KEY: u32 = 1;
const TRUSTED_CERTIFICATE: u32 = 2;

/// A parsed store. Only its keys are encrypted.
pub(super) struct Jks<'b> {
    pub(super) entries: Vec<Entry<'b>>,
    /// The bytes that the checksum covers.
    content: &'b [u8],
    checksum: &'b [u8],
}

/// A trusted certificate, or a key with its chain.
pub(super) struct Entry<'b> {
    /// The encrypted key.
    pub(super) key: Option<&'b [u8]>,
    pub(super) certificates: Vec<&'b [u8]>,
}

/// The bytes that are not read yet. Each method returns `None` if they end too early.
struct Reader<'b>(&'b [u8]);

impl<'b> Reader<'b> {
    fn bytes(&mut self, length: usize) -> Option<&'b [u8]> {
        let (bytes, rest) = self.0.split_at_checked(length)?;
        self.0 = rest;
        Some(bytes)
    }

    fn number(&mut self) -> Option<u32> {
        Some(u32::from_be_bytes(*self.bytes(4)?.first_chunk()?))
    }

    /// Bytes with a two-byte length prefix.
    fn text(&mut self) -> Option<&'b [u8]> {
        let length = u16::from_be_bytes(*self.bytes(2)?.first_chunk()?);
        self.bytes(length.into())
    }

    /// Bytes with a four-byte length prefix.
    fn data(&mut self) -> Option<&'b [u8]> {
        let length = usize::try_from(self.number()?).ok()?;
        self.bytes(length)
    }

    fn entry(&mut self, version: u32) -> Option<Entry<'b>> {
        let kind = self.number()?;
        let _alias = self.text()?;
        let _date = self.bytes(8)?;
        let (key, count) = match kind {
            PRIVATE_KEY => (Some(self.data()?), self.number()?),
            TRUSTED_CERTIFICATE => (None, 1),
            _ => return None,
        };

        let mut certificates = Vec::new();
        for _ in 0..count {
            if version == 2 {
                let _certificate_type = self.text()?;
            }
            certificates.push(self.data()?);
        }
        Some(Entry { key, certificates })
    }
}

impl<'b> Jks<'b> {
    /// `None` if the store is damaged.
    pub(super) fn parse(bytes: &'b [u8]) -> Option<Self> {
        let mut reader = Reader(bytes.strip_prefix(MAGIC)?);
        let version = reader
            .number()
            .filter(|version| matches!(*version, 1 | 2))?;

        let mut entries = Vec::new();
        for _ in 0..reader.number()? {
            entries.push(reader.entry(version)?);
        }

        let content_length = bytes.len().checked_sub(reader.0.len())?;
        Some(Self {
            entries,
            content: bytes.get(..content_length)?,
            checksum: reader.bytes(SHA1_OUTPUT_LEN)?,
        })
    }

    /// True if the password is right and no byte has changed.
    pub(super) fn is_intact(&self, password: &str) -> bool {
        // Java mixes this fixed text into the checksum of every store.
        let checksum = sha1(password, &[b"Mighty Aphrodite".as_slice(), self.content]);
        checksum.as_ref() == self.checksum
    }
}

/// Decrypts the key of an entry to PKCS #8. `None` if the password is wrong.
pub(super) fn decrypt_key(encrypted: &[u8], password: &str) -> Option<Zeroizing<Vec<u8>>> {
    let data = octets_of_field(encrypted, 1)?;
    let (salt, rest) = data.split_at_checked(SHA1_OUTPUT_LEN)?;
    let (secret, checksum) = rest.split_last_chunk::<SHA1_OUTPUT_LEN>()?;

    // Each block is masked with a hash of the password and of the mask before it.
    let mut key = Zeroizing::new(secret.to_vec());
    let mut mask = sha1(password, &[salt]);
    for block in key.chunks_mut(SHA1_OUTPUT_LEN) {
        for (byte, bits) in block.iter_mut().zip(mask.as_ref()) {
            *byte ^= *bits;
        }
        mask = sha1(password, &[mask.as_ref()]);
    }

    let is_correct = sha1(password, &[key.as_slice()]).as_ref() == checksum.as_slice();
    is_correct.then_some(key)
}

/// The hash of the password in UTF-16 and of `parts`.
fn sha1(password: &str, parts: &[&[u8]]) -> Digest {
    let mut context = Context::new(&SHA1_FOR_LEGACY_USE_ONLY);
    for unit in password.encode_utf16() {
        context.update(&unit.to_be_bytes());
    }
    for part in parts {
        context.update(part);
    }
    context.finish()
}
