//! Implements the Kerberos encryption types that combine AES with SHA-2 (RFC 8009), which the
//! picky-krb crate lacks. The AES and HMAC primitives come from other crates.

use aes::cipher::block_padding::NoPadding;
use aes::cipher::{BlockModeDecrypt, BlockModeEncrypt, KeyIvInit};
use aes::{Aes128, Aes256};
use cbc::{Decryptor, Encryptor};
use ring::hmac;
use zeroize::Zeroizing;

const BLOCK_BYTES: usize = 16;
const ZERO_IV: &[u8] = &[0; BLOCK_BYTES];

// The last byte of the label from which a key is derived (RFC 8009, 5).
const FOR_CHECKSUM: u8 = 0x99;
const FOR_ENCRYPTION: u8 = 0xaa;
const FOR_INTEGRITY: u8 = 0x55;

#[derive(Clone, Copy)]
pub(super) enum AesSha2 {
    Aes128,
    Aes256,
}

impl AesSha2 {
    /// `confounder` must be random. `None` for a key of the wrong length.
    pub(super) fn encrypt(
        self,
        key: &[u8],
        usage: i32,
        confounder: [u8; BLOCK_BYTES],
        plain: &[u8],
    ) -> Option<Vec<u8>> {
        let length = BLOCK_BYTES + plain.len();
        let padding = vec![0; length.next_multiple_of(BLOCK_BYTES) - length];
        let mut cipher = [confounder.as_slice(), plain, &padding].concat();
        self.encrypt_blocks(&self.encryption_key(key, usage), &mut cipher)?;

        // Ciphertext stealing: swap the last two blocks, and truncate the result to the length of
        // the input.
        swap_last_blocks(&mut cipher);
        cipher.truncate(length);

        let mac = self.mac(key, usage, FOR_INTEGRITY, &[ZERO_IV, &cipher].concat());
        Some([cipher, mac].concat())
    }

    /// `None` if the message is corrupt, or was encrypted with another key.
    pub(super) fn decrypt(self, key: &[u8], usage: i32, message: &[u8]) -> Option<Vec<u8>> {
        let length = message.len().checked_sub(self.mac_bytes().into())?;
        let (cipher, mac) = message.split_at_checked(length)?;
        let expected = self.mac(key, usage, FOR_INTEGRITY, &[ZERO_IV, cipher].concat());

        // Compare the two MACs in constant time. ring does that only for whole HMACs, and ours is
        // truncated, so this compares an HMAC of each.
        let comparing = hmac::Key::new(self.hash(), key);
        hmac::verify(&comparing, mac, hmac::sign(&comparing, &expected).as_ref()).ok()?;

        // Decrypting the last whole block alone recovers the truncated bytes at its end.
        let key = self.encryption_key(key, usage);
        let mut blocks = Zeroizing::new(cipher.to_vec());
        let (whole, partial) = cipher.as_chunks::<BLOCK_BYTES>();
        if !partial.is_empty() {
            let mut last = *whole.last()?;
            self.decrypt_blocks(&key, &mut last)?;
            blocks.extend_from_slice(last.get(partial.len()..)?);
        }

        swap_last_blocks(&mut blocks);
        self.decrypt_blocks(&key, &mut blocks)?;
        blocks.get(BLOCK_BYTES..length).map(<[u8]>::to_vec)
    }

    pub(super) fn checksum(self, key: &[u8], usage: i32, bytes: &[u8]) -> Vec<u8> {
        self.mac(key, usage, FOR_CHECKSUM, bytes)
    }

    fn hash(self) -> hmac::Algorithm {
        match self {
            Self::Aes128 => hmac::HMAC_SHA256,
            Self::Aes256 => hmac::HMAC_SHA384,
        }
    }

    /// The length of a MAC, and of its key.
    fn mac_bytes(self) -> u8 {
        match self {
            Self::Aes128 => 16,
            Self::Aes256 => 24,
        }
    }

    fn mac(self, key: &[u8], usage: i32, purpose: u8, bytes: &[u8]) -> Vec<u8> {
        let key = self.derive(key, usage, purpose, self.mac_bytes());
        self.truncated_hmac(&key, bytes, self.mac_bytes())
    }

    fn encryption_key(self, key: &[u8], usage: i32) -> Zeroizing<Vec<u8>> {
        let length = match self {
            Self::Aes128 => 16,
            Self::Aes256 => 32,
        };
        self.derive(key, usage, FOR_ENCRYPTION, length)
    }

    /// KDF-HMAC-SHA2 (RFC 8009, 3).
    fn derive(self, key: &[u8], usage: i32, purpose: u8, length: u8) -> Zeroizing<Vec<u8>> {
        const COUNTER: &[u8] = &[0, 0, 0, 1];

        let bits = (u32::from(length) * 8).to_be_bytes();
        let input = [COUNTER, &usage.to_be_bytes(), &[purpose, 0], &bits].concat();
        Zeroizing::new(self.truncated_hmac(key, &input, length))
    }

    fn truncated_hmac(self, key: &[u8], bytes: &[u8], length: u8) -> Vec<u8> {
        let whole = hmac::sign(&hmac::Key::new(self.hash(), key), bytes);
        whole.as_ref().iter().copied().take(length.into()).collect()
    }

    fn encrypt_blocks(self, key: &[u8], blocks: &mut [u8]) -> Option<()> {
        let length = blocks.len();
        let outcome = match self {
            Self::Aes128 => Encryptor::<Aes128>::new_from_slices(key, ZERO_IV)
                .ok()?
                .encrypt_padded::<NoPadding>(blocks, length),
            Self::Aes256 => Encryptor::<Aes256>::new_from_slices(key, ZERO_IV)
                .ok()?
                .encrypt_padded::<NoPadding>(blocks, length),
        };
        outcome.is_ok().then_some(())
    }

    fn decrypt_blocks(self, key: &[u8], blocks: &mut [u8]) -> Option<()> {
        let outcome = match self {
            Self::Aes128 => Decryptor::<Aes128>::new_from_slices(key, ZERO_IV)
                .ok()?
                .decrypt_padded::<NoPadding>(blocks),
            Self::Aes256 => Decryptor::<Aes256>::new_from_slices(key, ZERO_IV)
                .ok()?
                .decrypt_padded::<NoPadding>(blocks),
        };
        outcome.is_ok().then_some(())
    }
}

fn swap_last_blocks(bytes: &mut [u8]) {
    if let ([.., before_last, last], _) = bytes.as_chunks_mut::<BLOCK_BYTES>() {
        std::mem::swap(before_last, last);
    }
}
