//! Computes the new CRC-32C of a record batch whose header has changed, without reading its
//! records. The old CRC must have been verified first.
//!
//! A CRC is linear: the CRCs of two messages of the same length differ only by the contribution of
//! their difference, and equal bytes contribute nothing. So it is enough to shift the difference of
//! the first bytes across the length of the rest. This is a multiplication by a power of x modulo
//! the polynomial, as in zlib's `crc32_combine`.

/// The polynomial of CRC-32C (Castagnoli), bits reflected.
const POLYNOMIAL: u32 = 0x82f6_3b78;

/// x to the power of 0: bits are reflected.
const ONE: u32 = 1 << 31;

/// x to the powers of 1, 2, 4, ... 2^31, modulo the polynomial.
#[expect(
    clippy::indexing_slicing,
    reason = "evaluated when this is compiled: an index beyond the end would not compile"
)]
const POWERS: [u32; 32] = {
    let mut powers = [0; 32];
    let mut power = 1 << 30;
    let mut place = 0;
    while place < 32 {
        powers[place] = power;
        power = product(power, power);
        place += 1;
    }
    powers
};

/// The product of two polynomials, modulo the polynomial.
const fn product(a: u32, mut b: u32) -> u32 {
    let mut sum = 0;
    let mut bit = ONE;
    while bit != 0 {
        if a & bit != 0 {
            sum ^= b;
        }
        bit >>= 1;
        b = if b & 1 == 0 {
            b >> 1
        } else {
            (b >> 1) ^ POLYNOMIAL
        };
    }
    sum
}

/// x to the power of 8 times `bytes`, modulo the polynomial.
fn power_of(bytes: usize) -> u32 {
    let mut left = bytes;
    let mut power = ONE;
    // Powers repeat after 2^32 - 1.
    // A byte has 2^3 bits, so the lowest bit of `bytes` stands for the power at index 3.
    for factor in POWERS.iter().cycle().skip(3) {
        if left == 0 {
            break;
        }
        if left & 1 == 1 {
            power = product(*factor, power);
        }
        left >>= 1;
    }
    power
}

/// The CRC-32C of a message after its head was replaced. `old` is the CRC with `old_head`, which is
/// as long as `new_head`. The head is followed by `tail_bytes` more bytes.
pub(super) fn with_new_head(old: u32, old_head: &[u8], new_head: &[u8], tail_bytes: usize) -> u32 {
    let difference = crc32c::crc32c(old_head) ^ crc32c::crc32c(new_head);
    old ^ product(power_of(tail_bytes), difference)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn the_updated_crc_is_correct_for_any_tail_length() {
        for tail_bytes in [0, 1, 2, 7, 8, 100, 4_096, 65_535, 1 << 20, (16 << 20) + 3] {
            let tail = vec![0x5a; tail_bytes];
            let of = |head: &[u8]| crc32c::crc32c_append(crc32c::crc32c(head), &tail);
            assert_eq!(
                with_new_head(of(b"before"), b"before", b"behind", tail_bytes),
                of(b"behind"),
                "{tail_bytes}"
            );
        }
    }

    proptest! {
        #[test]
        fn the_new_crc_equals_the_crc_of_all_bytes(
            heads in (0_usize..50).prop_flat_map(|length| {
                let head = || prop::collection::vec(any::<u8>(), length);
                (head(), head())
            }),
            tail in prop::collection::vec(any::<u8>(), 0..300),
        ) {
            let of = |head: &[u8]| crc32c::crc32c(&[head, &tail].concat());
            prop_assert_eq!(
                with_new_head(of(&heads.0), &heads.0, &heads.1, tail.len()),
                of(&heads.1)
            );
        }
    }
}
