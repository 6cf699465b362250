//! Parses files in Java's properties syntax, without interpreting the keys. Errors never quote a
//! value, because it may be a secret.

use std::fmt;
use std::path::{Path, PathBuf};

use indexmap::IndexMap;
use zeroize::Zeroizing;

use super::files::{read_text, refuse_pipe};
use super::text::{BYTE_ORDER_MARK, NotUtf8, look_alike, require_utf8};

/// The size limit for a file. A mistaken path such as /dev/zero is endless.
const LARGEST_BYTES: usize = 1 << 20;

/// White space for Java's reader.
const BLANKS: [char; 3] = [' ', '\t', '\x0c'];

/// The keys and values of a properties file, in file order. If a key occurs twice, the later value
/// wins.
#[derive(Clone, Default)]
pub struct Properties {
    entries: IndexMap<String, Zeroizing<String>>,
    /// The line of each key.
    lines: IndexMap<String, usize>,
    /// The keys that a later line overrides with a different value, each with its earlier line
    /// number.
    replaced: Vec<(String, usize)>,
}

/// Also hides the keys: if a line loses its trailing backslash, part of a secret becomes a key.
impl fmt::Debug for Properties {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Properties({} keys)", self.entries.len())
    }
}

/// Why a properties file cannot be read.
#[derive(Debug, thiserror::Error)]
#[error("{} cannot be read: {cause}", path.display())]
pub struct PropertiesError {
    path: PathBuf,
    cause: String,
}

/// Why a text is not properties.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum PropertiesSyntaxError {
    #[error(transparent)]
    Encoding(#[from] NotUtf8),
    #[error("line {line} has {character} in its key, so retype it")]
    LookAlike { line: usize, character: String },
    #[error(
        "line {line} has a byte-order mark where two files were joined; add a line break there"
    )]
    Joined { line: usize },
    #[error("line {line} has an invalid \\u escape; write a backslash as \\\\")]
    Escape { line: usize },
}

impl Properties {
    /// Reads the file at `path`.
    pub fn read(path: &Path) -> Result<Self, PropertiesError> {
        let unreadable = |cause: &dyn fmt::Display| PropertiesError {
            path: path.to_owned(),
            cause: cause.to_string(),
        };

        let text = refuse_pipe(path).and_then(|()| read_text(path, LARGEST_BYTES));
        let text = text.map_err(|error| unreadable(&error))?;
        Self::parse(&text).map_err(|error| unreadable(&error))
    }

    pub fn parse(text: &str) -> Result<Self, PropertiesSyntaxError> {
        let lines = text.split('\n');
        let lines = lines.flat_map(|line| line.strip_suffix('\r').unwrap_or(line).split('\r'));
        // Java does not continue a line if a space follows the backslash. That space is invisible,
        // so here the line does continue.
        let mut lines = lines.map(|line| line.trim_matches(BLANKS)).zip(1_usize..);

        let mut entries: IndexMap<String, Zeroizing<String>> = IndexMap::new();
        let mut lines_by_key = IndexMap::new();
        let mut replaced = Vec::new();
        while let Some((mut part, number)) = lines.next() {
            // Even a comment is rejected, because it would swallow the next file's first setting.
            if part.contains(BYTE_ORDER_MARK) {
                return Err(PropertiesSyntaxError::Joined { line: number });
            }
            if part.is_empty() || part.starts_with(['#', '!']) {
                continue;
            }

            let mut line = Zeroizing::new(String::new());
            while let Some(start) = continued(part) {
                line.push_str(start);
                part = lines.next().map_or("", |(next, _)| next);
            }
            line.push_str(part);

            require_utf8(&line, number)?;
            let (key, value) = split_entry(&line);
            if let Some(character) = look_alike(key) {
                let line = number;
                return Err(PropertiesSyntaxError::LookAlike { line, character });
            }

            let (Some(key), Some(value)) = (unescape(key), unescape(value)) else {
                return Err(PropertiesSyntaxError::Escape { line: number });
            };
            let value = Zeroizing::new(value);
            if let Some(earlier_line) = lines_by_key.insert(key.clone(), number)
                && entries.get(&key).map(|old| old.trim_ascii()) != Some(value.trim_ascii())
            {
                replaced.push((key.clone(), earlier_line));
            }
            entries.insert(key, value);
        }
        Ok(Self {
            entries,
            lines: lines_by_key,
            replaced,
        })
    }

    /// The value of `key`, trimmed as Kafka trims it. Placeholders are not resolved.
    pub fn get(&self, key: &str) -> Option<&str> {
        self.entries.get(key).map(|value| value.trim_ascii())
    }

    pub fn line_of(&self, key: &str) -> Option<usize> {
        self.lines.get(key).copied()
    }

    /// The key and the number of each line whose value a later line has changed.
    pub fn replaced(&self) -> &[(String, usize)] {
        &self.replaced
    }

    /// All keys, with their values as [`Self::get`] returns them.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        let entries = self.entries.iter();
        entries.map(|(key, value)| (key.as_str(), value.trim_ascii()))
    }
}

/// The line without its last backslash, if the next line continues it.
fn continued(line: &str) -> Option<&str> {
    let backslashes = line.bytes().rev().take_while(|byte| *byte == b'\\').count();
    // With an even number of backslashes, they all escape each other, and the line ends here.
    if backslashes.is_multiple_of(2) {
        return None;
    }
    line.strip_suffix('\\')
}

/// The key and the value of a line, still escaped.
fn split_entry(line: &str) -> (&str, &str) {
    let mut escaped = false;
    let end = line.find(|c: char| {
        let ends = !escaped && (c == '=' || c == ':' || BLANKS.contains(&c));
        escaped = !escaped && c == '\\';
        ends
    });
    let (key, rest) = line.split_at(end.unwrap_or(line.len()));
    let rest = rest.trim_start_matches(BLANKS);
    (key, rest.strip_prefix(['=', ':']).unwrap_or(rest))
}

/// `None` if a `\u` escape is not a valid character.
fn unescape(text: &str) -> Option<String> {
    let mut units: Zeroizing<Vec<u16>> = Zeroizing::new(Vec::with_capacity(text.len()));
    let mut rest = text.chars();
    while let Some(next) = rest.next() {
        let character = match next {
            '\\' => match rest.next() {
                Some('u') => {
                    let (digits, rest_of_text) = rest.as_str().split_at_checked(4)?;
                    units.push(u16::from_str_radix(digits, 16).ok()?);
                    rest = rest_of_text.chars();
                    continue;
                }
                Some('t') => '\t',
                Some('n') => '\n',
                Some('r') => '\r',
                Some('f') => '\x0c',
                Some(other) => other,
                None => break,
            },
            other => other,
        };
        units.extend_from_slice(character.encode_utf16(&mut [0; 2]));
    }
    String::from_utf16(&units).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::text::decode;

    fn pairs(bytes: &[u8]) -> String {
        let properties = Properties::parse(&decode(bytes)).unwrap();
        let pairs = properties.iter();
        let pairs: Vec<_> = pairs.map(|(key, value)| format!("{key}>{value}")).collect();
        pairs.join("|")
    }

    #[test]
    fn lines_are_read_as_java_reads_them() {
        for (text, wanted) in [
            ("a=1\nb:2\nc 3\nd\n", "a>1|b>2|c>3|d>"),
            ("  a \t = \t 1  \r\n\r\nb : =2\rc==3", "a>1|b>=2|c>=3"),
            ("# a=1\\\nb=2\n ! c=3\nd=4 # 5", "b>2|d>4 # 5"),
            ("a=1 \\\n   2\\\r\n\t#3\nb=4", "a>1 2#3|b>4"),
            ("a=1\\\n\nb=2\\", "a>1|b>2"),
            ("a=1\\\\\nb=2\\\\\\\n3", "a>1\\|b>2\\3"),
            ("a\\ b\\=c\\:d=e\\:\\x\\tf", "a b=c:d>e:x\tf"),
            ("a=\\u00fc\\uD83D\\ude00\\\\u", "a>ü😀\\u"),
            ("a=1\nb=2\na=3", "a>3|b>2"),
            ("A->B.enabled = true", "A->B.enabled>true"),
            ("", ""),
        ] {
            assert_eq!(pairs(text.as_bytes()), wanted, "{text:?}");
        }
    }

    #[test]
    fn accepts_the_encodings_and_line_endings_of_common_editors() {
        let text = "a=grün \\  \r\n  b\r\n";
        let utf16 = text.encode_utf16().flat_map(u16::to_le_bytes);
        for bytes in [
            text.as_bytes().to_vec(),
            format!("\u{feff}{text}").into_bytes(),
            [0xff, 0xfe].into_iter().chain(utf16).collect(),
            [text.as_bytes(), b"# M\xfcnchen"].concat(),
            format!("\u{feff}# one file\r\n\u{feff}{text}").into_bytes(),
        ] {
            assert_eq!(pairs(&bytes), "a>grün b", "{bytes:?}");
        }
    }

    #[test]
    fn errors_name_the_cause_but_never_a_value() {
        for (bytes, wanted) in [
            (
                &b"a=1\nb=C:\\users\\hunter2"[..],
                "line 2 has an invalid \\u",
            ),
            (b"a=hunter2\\ud83d", "line 1 has an invalid \\u"),
            (b"a=hunter2\\u00", "line 1 has an invalid \\u"),
            (b"a\0=\0", "line 1 is not UTF-8"),
            (b"a=1\nb=hunter2\xfc", "line 2 is not UTF-8"),
            (b"a=hunter2\\\n#\xfc", "line 1 is not UTF-8"),
            (
                b"a\xc2\xa0= hunter2",
                "line 1 has a no-break space (U+00A0)",
            ),
            (b"# a\xef\xbb\xbfb=hunter2", "line 1 has a byte-order mark"),
        ] {
            let said = Properties::parse(&decode(bytes)).unwrap_err().to_string();
            assert!(said.contains(wanted) && !said.contains("hunter2"), "{said}");
        }
        let endless = Properties::read(Path::new("/dev/zero")).unwrap_err();
        let wanted = "/dev/zero cannot be read: it is larger than 1 MiB";
        assert_eq!(endless.to_string(), wanted);
        let shown = format!("{:?}", Properties::parse("hunter2\na=hunter2"));
        assert!(!shown.contains("hunter2"), "{shown}");
    }
}
