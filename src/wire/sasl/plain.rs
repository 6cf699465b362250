//! Encodes and decodes SASL PLAIN, which sends a user name and a password in one message. The
//! caller verifies them, and the server responds with an empty message. Follows RFC 4616 and
//! Kafka's `PlainSaslServer`.

use zeroize::Zeroizing;

use super::MAX_MESSAGE_BYTES;

const NUL: char = '\0';

/// A PLAIN message that cannot be built or accepted. The error quotes no part of the message.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PlainError {
    /// More bytes than a SASL message may have.
    #[error("a PLAIN message of {bytes} bytes, at most {MAX_MESSAGE_BYTES} are accepted")]
    TooLong {
        /// Its length.
        bytes: usize,
    },
    /// A text that is not UTF-8.
    #[error("the PLAIN message is not UTF-8")]
    NotUtf8,
    /// Not three texts with NUL between them; also a name or password that contains NUL.
    #[error("the PLAIN message is not three texts with a NUL between them")]
    Parts,
    /// No user name.
    #[error("the PLAIN message names no user")]
    EmptyUsername,
    /// No password.
    #[error("the PLAIN message has no password")]
    EmptyPassword,
    /// The client wants to act as somebody else.
    #[error("the PLAIN message asks for an authorization id that is different from the user name")]
    AuthorizationId,
}

/// The user name and password that a client sends. They are not verified yet.
pub struct Login {
    /// The user name that the client presents.
    pub username: String,
    /// The password that the client sends.
    pub password: Zeroizing<String>,
}

impl std::fmt::Debug for Login {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Login")
            .field("username", &self.username)
            .field("password", &"***")
            .finish()
    }
}

/// The client's only message. The authorization id is left empty: the user acts as itself.
///
/// Fails if the user name or the password is empty or contains NUL, or if the message would be
/// longer than [`MAX_MESSAGE_BYTES`].
pub fn encode(username: &str, password: &str) -> Result<Zeroizing<Vec<u8>>, PlainError> {
    if username.is_empty() {
        return Err(PlainError::EmptyUsername);
    }
    if password.is_empty() {
        return Err(PlainError::EmptyPassword);
    }
    if username.contains(NUL) || password.contains(NUL) {
        return Err(PlainError::Parts);
    }

    let length = username
        .len()
        .saturating_add(password.len())
        .saturating_add(2);
    check_length(length)?;

    // Reserved as a whole: a buffer that grows would leave pieces of the password behind.
    let mut message = Zeroizing::new(Vec::with_capacity(length));
    message.push(0);
    message.extend_from_slice(username.as_bytes());
    message.push(0);
    message.extend_from_slice(password.as_bytes());
    Ok(message)
}

/// Reads the client's only message. The caller wipes `message`.
///
/// An authorization ID is accepted only if it equals the user name, as in Kafka. Unlike in Kafka, a
/// password that contains NUL is rejected rather than truncated.
pub fn decode(message: &[u8]) -> Result<Login, PlainError> {
    check_length(message.len())?;
    let text = std::str::from_utf8(message).map_err(|_| PlainError::NotUtf8)?;

    let mut parts = text.split(NUL);
    let (Some(authorization_id), Some(username), Some(password), None) =
        (parts.next(), parts.next(), parts.next(), parts.next())
    else {
        return Err(PlainError::Parts);
    };

    if username.is_empty() {
        return Err(PlainError::EmptyUsername);
    }
    if password.is_empty() {
        return Err(PlainError::EmptyPassword);
    }
    if !authorization_id.is_empty() && authorization_id != username {
        return Err(PlainError::AuthorizationId);
    }

    Ok(Login {
        username: username.to_owned(),
        password: Zeroizing::new(password.to_owned()),
    })
}

fn check_length(bytes: usize) -> Result<(), PlainError> {
    if bytes > MAX_MESSAGE_BYTES {
        return Err(PlainError::TooLong { bytes });
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn the_example_of_the_rfc_is_written_and_read() {
        // RFC 4616, section 4: the first example.
        let message = encode("tim", "tanstaaftanstaaf").unwrap();
        assert_eq!(&*message, b"\0tim\0tanstaaftanstaaf");
        let login = decode(&message).unwrap();
        assert_eq!(login.username, "tim");
        assert_eq!(&*login.password, "tanstaaftanstaaf");
        assert_eq!(
            format!("{login:?}"),
            r#"Login { username: "tim", password: "***" }"#
        );
    }

    #[test]
    fn an_authorization_id_must_be_the_user() {
        assert_eq!(decode(b"tim\0tim\0pw").unwrap().username, "tim");
        assert_eq!(
            decode(b"kurt\0tim\0pw").unwrap_err(),
            PlainError::AuthorizationId
        );
    }

    #[test]
    fn malformed_plain_messages_are_rejected() {
        let long = vec![b'x'; 10_000_000];
        let cases: [(&[u8], PlainError); 10] = [
            (b"", PlainError::Parts),
            (b"tim", PlainError::Parts),
            (b"\0tim", PlainError::Parts),
            (b"\0tim\0pw\0", PlainError::Parts),
            (b"\0tim\0p\0w", PlainError::Parts),
            (b"\0\0pw", PlainError::EmptyUsername),
            (b"tim\0\0pw", PlainError::EmptyUsername),
            (b"\0tim\0", PlainError::EmptyPassword),
            (b"\0t\xffm\0pw", PlainError::NotUtf8),
            (&long, PlainError::TooLong { bytes: 10_000_000 }),
        ];
        for (message, wanted) in cases {
            let shown = &message[..message.len().min(20)];
            assert_eq!(decode(message).unwrap_err(), wanted, "{shown:?}");
        }
    }

    #[test]
    fn empty_oversized_or_nul_containing_credentials_cannot_be_encoded() {
        assert_eq!(encode("", "pw").unwrap_err(), PlainError::EmptyUsername);
        assert_eq!(encode("tim", "").unwrap_err(), PlainError::EmptyPassword);
        assert_eq!(encode("t\0m", "pw").unwrap_err(), PlainError::Parts);
        assert_eq!(encode("tim", "p\0w").unwrap_err(), PlainError::Parts);
        let long = "x".repeat(MAX_MESSAGE_BYTES);
        assert!(matches!(
            encode("tim", &long),
            Err(PlainError::TooLong { .. })
        ));
    }

    proptest! {
        #[test]
        fn any_username_and_password_round_trip(username in "[^\0]{1,40}", password in "[^\0]{1,40}") {
            let login = decode(&encode(&username, &password).unwrap()).unwrap();
            prop_assert_eq!(login.username, username);
            prop_assert_eq!(&*login.password, &password);
        }

        #[test]
        fn arbitrary_bytes_never_decode_to_an_empty_username_or_password(bytes in proptest::collection::vec(prop_oneof![Just(0), any::<u8>()], 0..100)) {
            if let Ok(login) = decode(&bytes) {
                prop_assert!(!login.username.is_empty() && !login.password.is_empty());
            }
        }
    }
}
