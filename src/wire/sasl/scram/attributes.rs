//! Parses the text of SCRAM messages: comma-separated `name=value` attributes, escaped user names,
//! and nonces (RFC 5802, sections 5.1 and 7). It does no cryptography.

use std::collections::BTreeSet;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use zeroize::Zeroizing;

use super::ScramError;
use crate::sasl::MAX_MESSAGE_BYTES;

/// The names of the RFC's attributes. No extension may have one of them.
const RESERVED: [&str; 10] = ["a", "n", "m", "r", "c", "s", "i", "p", "v", "e"];

/// Reads the attributes of one message in their order.
pub(super) struct Attributes<'a> {
    message: &'static str,
    rest: Option<&'a str>,
}

impl<'a> Attributes<'a> {
    /// Reads `text`, which is (a part of) what the RFC calls `message`.
    pub(super) fn new(message: &'static str, text: &'a str) -> Self {
        Self {
            message,
            rest: Some(text),
        }
    }

    fn malformed(&self, field: &'static str) -> ScramError {
        let message = self.message;
        ScramError::Malformed { message, field }
    }

    /// The value of the next attribute, which must be called `name`.
    pub(super) fn take(
        &mut self,
        name: &'static str,
        field: &'static str,
    ) -> Result<&'a str, ScramError> {
        let text = self.rest.ok_or_else(|| self.malformed(field))?;
        let (attribute, rest) = match text.split_once(',') {
            None => (text, None),
            Some((attribute, rest)) => (attribute, Some(rest)),
        };

        match attribute.split_once('=') {
            Some((key, value)) if key == name => {
                self.rest = rest;
                Ok(value)
            }
            Some(("m", _)) => Err(ScramError::Mandatory {
                message: self.message,
            }),
            _ => Err(self.malformed(field)),
        }
    }

    /// Checks that the rest of the message has only extensions, and skips them.
    pub(super) fn finish(self) -> Result<(), ScramError> {
        let Some(rest) = self.rest else {
            return Ok(());
        };

        let mut names = BTreeSet::new();
        let are_extensions = rest.split(',').all(|attribute| {
            attribute.split_once('=').is_some_and(|(name, value)| {
                !name.is_empty()
                    && name.bytes().all(|byte| byte.is_ascii_alphabetic())
                    && !RESERVED.contains(&name)
                    && !value.is_empty()
                    && !value.contains('\0')
                    && names.insert(name)
            })
        });

        if are_extensions {
            Ok(())
        } else {
            Err(self.malformed("extension"))
        }
    }

    /// The nonce in the attribute `r`: printable ASCII without a comma.
    pub(super) fn take_nonce(&mut self) -> Result<&'a str, ScramError> {
        let nonce = self.take("r", "nonce")?;
        if is_nonce(nonce) {
            Ok(nonce)
        } else {
            Err(self.malformed("nonce"))
        }
    }

    /// Bytes in base64 from the next attribute.
    pub(super) fn take_base64(
        &mut self,
        name: &'static str,
        field: &'static str,
    ) -> Result<Zeroizing<Vec<u8>>, ScramError> {
        let value = self.take(name, field)?;
        STANDARD
            .decode(value)
            .map(Zeroizing::new)
            .map_err(|_| self.malformed(field))
    }
}

/// A peer's message as text. Fails if it is too long, or not UTF-8.
pub(super) fn text<'a>(message: &'static str, bytes: &'a [u8]) -> Result<&'a str, ScramError> {
    if bytes.len() > MAX_MESSAGE_BYTES {
        return Err(ScramError::TooLong {
            message,
            bytes: bytes.len(),
        });
    }
    std::str::from_utf8(bytes).map_err(|_| ScramError::NotUtf8 { message })
}

/// True for a valid value of the attribute `r=`.
pub(super) fn is_nonce(text: &str) -> bool {
    !text.is_empty()
        && text
            .bytes()
            .all(|byte| byte.is_ascii_graphic() && byte != b',')
}

/// A user name with its commas and equals signs escaped, because they separate the parts of a
/// message. `None` if the name is empty or contains NUL.
pub(super) fn escaped(username: &str) -> Option<String> {
    let is_valid = !username.is_empty() && !username.contains('\0');
    // Equals signs are escaped first, because the escape of a comma has one too.
    is_valid.then(|| username.replace('=', "=3D").replace(',', "=2C"))
}

/// The reverse of [`escaped`]. `None` for a text that [`escaped`] never returns.
pub(super) fn unescaped(name: &str) -> Option<String> {
    if name.is_empty() || name.contains(['\0', ',']) {
        return None;
    }

    let mut parts = name.split('=');
    let mut username = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let (character, rest) = match part.split_at_checked(2)? {
            ("2C", rest) => (',', rest),
            ("3D", rest) => ('=', rest),
            _ => return None,
        };
        username.push(character);
        username.push_str(rest);
    }
    Some(username)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn names_are_escaped_as_kafka_does_it() {
        for (username, name) in [
            ("user", "user"),
            (",", "=2C"),
            ("=", "=3D"),
            ("=2C", "=3D2C"),
            ("a,b=c", "a=2Cb=3Dc"),
            ("\u{fc} \u{1f600}", "\u{fc} \u{1f600}"),
        ] {
            assert_eq!(escaped(username).as_deref(), Some(name));
            assert_eq!(unescaped(name).as_deref(), Some(username));
        }
        for name in [
            "", "a,b", "=", "a=", "=2", "=2c", "=3d", "=20", "==2C", "a\0",
        ] {
            assert_eq!(unescaped(name), None, "{name:?}");
        }
        assert_eq!(escaped(""), None);
        assert_eq!(escaped("a\0"), None);
    }

    #[test]
    fn valid_extensions_are_skipped_and_malformed_ones_rejected() {
        let finish = |text: &'static str| {
            let mut attributes = Attributes::new("x", text);
            attributes.take("r", "nonce").unwrap();
            attributes.finish()
        };
        for good in ["r=1", "r=1,tokenauth=true", "r=1,x=a=b,y=c"] {
            assert_eq!(finish(good), Ok(()), "{good}");
        }
        for bad in [
            "r=1,",
            "r=1,,",
            "r=1,r=1",
            "r=1,x",
            "r=1,x=",
            "r=1,=x",
            "r=1,x=1,x=2",
            "r=1,m=1",
            "r=1,x1=1",
            "r=1,x=\0",
        ] {
            let field = "extension";
            let message = "x";
            let wanted = Err(ScramError::Malformed { message, field });
            assert_eq!(finish(bad), wanted, "{bad:?}");
        }
    }

    proptest! {
        #[test]
        fn any_username_round_trips_through_escaping(username in "[^\0]{1,30}") {
            let name = escaped(&username).unwrap();
            prop_assert!(!name.contains(','));
            prop_assert_eq!(unescaped(&name), Some(username));
        }

        #[test]
        fn a_username_has_exactly_one_escaped_form(name in "[a=2C3D,]{0,12}") {
            if let Some(username) = unescaped(&name) {
                prop_assert_eq!(escaped(&username), Some(name));
            }
        }
    }
}
