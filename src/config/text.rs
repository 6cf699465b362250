//! Turns the bytes of a file into text, and finds the characters that editors and encodings leave
//! in it by mistake.
//!
//! Decoding never fails, because a comment may have any encoding. The parser of each format then
//! requires UTF-8 in its keys and values.

use toml_parser::Source;
use toml_parser::lexer::TokenKind;
use zeroize::Zeroizing;

pub(super) const BYTE_ORDER_MARK: char = '\u{feff}';

/// A key or a value that was misread. The message does not quote it, because it may be a secret.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line} is not UTF-8 text; save the file as UTF-8")]
pub struct NotUtf8 {
    pub line: usize,
}

/// Decodes UTF-8, or UTF-16 with a byte-order mark. Each invalid byte becomes U+FFFD.
pub fn decode(bytes: &[u8]) -> Zeroizing<String> {
    let text = Zeroizing::new(encoding_rs::UTF_8.decode(bytes).0.into_owned());

    // `cat` keeps the byte-order mark of each file that it joins.
    Zeroizing::new(text.replace(&format!("\n{BYTE_ORDER_MARK}"), "\n"))
}

/// Requires UTF-8 in all of `text`, which begins in the line `first_line`. UTF-16 without a
/// byte-order mark shows as NUL characters.
pub(super) fn require_utf8(text: &str, first_line: usize) -> Result<(), NotUtf8> {
    let mut lines = text.split('\n').zip(first_line..);
    match lines.find(|(line, _)| line.contains([char::REPLACEMENT_CHARACTER, '\0'])) {
        Some((_, line)) => Err(NotUtf8 { line }),
        None => Ok(()),
    }
}

/// For formats such as YAML and INI, whose comments begin with `#` or `;` at the start of a word.
pub fn require_utf8_outside_comments(text: &str) -> Result<(), NotUtf8> {
    text.lines().zip(1..).try_for_each(|(line, number)| {
        let words = line.split_whitespace();
        let mut words = words.take_while(|word| !word.starts_with(['#', ';']));
        words.try_for_each(|word| require_utf8(word, number))
    })
}

/// For TOML, in which a string can contain `#`.
pub fn require_utf8_in_toml(text: &str) -> Result<(), NotUtf8> {
    let mut line = 1_usize;
    for token in Source::new(text).lex() {
        let span = token.span();
        let part = text.get(span.start()..span.end()).unwrap_or_default();
        if token.kind() != TokenKind::Comment {
            require_utf8(part, line)?;
        }
        line = line.saturating_add(part.matches('\n').count());
    }
    Ok(())
}

/// Names the first character in `text` that looks like an ordinary one, or like nothing.
pub(super) fn look_alike(text: &str) -> Option<String> {
    text.chars().find_map(|character| {
        let name = match character {
            '\u{a0}' | '\u{202f}' => "a no-break space",
            '\u{200b}'..='\u{200f}' | '\u{2060}' | BYTE_ORDER_MARK => "an invisible character",
            '\u{2018}'..='\u{201f}' => "a typographic quote",
            _ if character.is_whitespace() && !character.is_ascii() => "a special space",
            _ => return None,
        };
        Some(format!("{name} (U+{:04X})", u32::from(character)))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn decodes_common_encodings_and_names_the_line_with_another() {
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
            (b"\xef\xbb\xbf", b"a\n\xef\xbb\xbfb", Ok("a\nb")),
            (b"", &little, Err(1)),
            (b"", &big, Err(1)),
            (b"\xff\xfe", b"a\0\n\0b", Err(2)),
            (b"\xff\xfe", b"\x00\xd8", Err(1)),
            (b"", b"a\n\n\xfc", Err(3)),
            (b"", b"", Ok("")),
        ] {
            let text = decode(&[mark, content].concat());
            let found = require_utf8(&text, 1).map(|()| text.as_str());
            assert_eq!(found.map_err(|error| error.line), wanted, "{content:?}");
        }
    }

    #[test]
    fn another_encoding_is_harmless_only_in_a_comment() {
        let line = |checked: Result<(), NotUtf8>| checked.err().map(|error| error.line);
        for (bytes, wanted) in [
            (&b"# M\xfcnchen\na = 1 # \xfc"[..], None),
            (b"\na = \"b #\xfc\"", Some(2)),
            (b"a = '''\n\n# \xfc'''", Some(3)),
            (b"a = '''\n'''\n\xfc = 1", Some(3)),
        ] {
            assert_eq!(line(require_utf8_in_toml(&decode(bytes))), wanted);
        }
        for (bytes, wanted) in [
            (&b" ; \xfc\n#\xfc\na: b # \xfc"[..], None),
            (b"\na = b#\xfc", Some(2)),
        ] {
            assert_eq!(line(require_utf8_outside_comments(&decode(bytes))), wanted);
        }
    }
}
