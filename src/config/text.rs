//! Decodes configuration and properties files in the encodings that editors produce: UTF-8 with or
//! without a byte-order mark, and UTF-16 with a byte-order mark.

use std::borrow::Cow;

/// Decodes the bytes of a file. The error describes the encoding problem and how to fix it.
pub fn decode(bytes: &[u8]) -> Result<Cow<'_, str>, &'static str> {
    if let Some(rest) = bytes.strip_prefix(b"\xff\xfe") {
        return decode_utf16(rest, u16::from_le_bytes).map(Cow::Owned);
    }
    if let Some(rest) = bytes.strip_prefix(b"\xfe\xff") {
        return decode_utf16(rest, u16::from_be_bytes).map(Cow::Owned);
    }

    let rest = bytes.strip_prefix(b"\xef\xbb\xbf").unwrap_or(bytes);
    if rest.contains(&0) {
        return Err("it is binary, or UTF-16 without a byte-order mark; save it as UTF-8");
    }
    let text = std::str::from_utf8(rest).map_err(|_| "it is not UTF-8; save it as UTF-8")?;
    Ok(Cow::Borrowed(text))
}

fn decode_utf16(bytes: &[u8], unit_of: fn([u8; 2]) -> u16) -> Result<String, &'static str> {
    const DAMAGED: &str = "it is damaged UTF-16";

    let (pairs, odd_byte) = bytes.as_chunks::<2>();
    if !odd_byte.is_empty() {
        return Err(DAMAGED);
    }

    // Full capacity from the start: a growing buffer would leave copies of a secret in memory.
    let mut text = String::with_capacity(bytes.len().saturating_mul(3).div_ceil(2));
    for character in char::decode_utf16(pairs.iter().copied().map(unit_of)) {
        text.push(character.map_err(|_| DAMAGED)?);
    }
    Ok(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn decodes_common_encodings_and_names_the_problem_with_others() {
        let text = "a = \"ü😀\"\r\n";
        let utf16 = |unit: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(unit).collect();
        let little: Vec<u8> = utf16(u16::to_le_bytes);
        let big: Vec<u8> = utf16(u16::to_be_bytes);
        let utf8 = text.as_bytes();
        for (mark, content, wanted) in [
            (&b""[..], utf8, Ok(text)),
            (b"\xef\xbb\xbf", utf8, Ok(text)),
            (b"\xff\xfe", &little, Ok(text)),
            (b"\xfe\xff", &big, Ok(text)),
            (b"", &little, Err("UTF-16 without")),
            (b"", &big, Err("UTF-16 without")),
            (b"\xff\xfe", &little[1..], Err("damaged UTF-16")),
            (b"\xff\xfe", b"\x00\xd8", Err("damaged UTF-16")),
            (b"", b"\xfc", Err("not UTF-8")),
            (b"", b"", Ok("")),
        ] {
            let bytes = [mark, content].concat();
            match (decode(&bytes), wanted) {
                (Ok(found), Ok(wanted)) => assert_eq!(found, wanted),
                (Err(found), Err(wanted)) => assert!(found.contains(wanted), "{found}"),
                (found, wanted) => panic!("{found:?} for {wanted:?}"),
            }
        }
    }
}
