//! The client side of SASL OAUTHBEARER, which sends a bearer token in one message. Callers obtain
//! and renew the tokens. Follows RFC 7628, RFC 6750 (section 2.1), and Kafka's
//! `OAuthBearerClientInitialResponse` and `OAuthBearerSaslClient`.
//!
//! ```text
//! client  n,,^Aauth=Bearer <token>[^A<name>=<value>...]^A^A
//! server  empty: accepted         or a JSON document: rejected
//! client                          ^A, upon which the server ends the exchange with an error
//! ```

use zeroize::Zeroizing;

use super::printable_start;

/// The client's response to a challenge that rejects its token (RFC 7628, section 3.2.3).
pub const ERROR_ANSWER: [u8; 1] = [1];

/// A text that has this many of the first bytes of a token counts as a copy of the token.
const TOKEN_START_BYTES: usize = 16;

const BEFORE_TOKEN: &[u8] = b"n,,\x01auth=Bearer ";
const AFTER_TOKEN: &[u8] = b"\x01\x01";

/// A token that cannot be sent. The token is not quoted.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TokenError {
    /// No token.
    #[error("the bearer token is empty")]
    Empty,
    /// A byte that no token has, such as the end of a line: it could end the message early.
    #[error("byte {at} of the bearer token is not a printable ASCII character")]
    Byte {
        /// Where, counted from 0.
        at: usize,
    },
}

/// The client's first message. The authorization id is left empty. The extensions must be without
/// control characters.
///
/// Fails unless the token consists of visible ASCII characters. The broker decides what else a
/// token must look like: Kafka itself takes letters, digits, `-`, `_` and `.` only.
pub fn first_message(
    token: &str,
    extensions: &[(String, String)],
) -> Result<Zeroizing<Vec<u8>>, TokenError> {
    if token.is_empty() {
        return Err(TokenError::Empty);
    }
    if let Some(at) = token.bytes().position(|byte| !byte.is_ascii_graphic()) {
        return Err(TokenError::Byte { at });
    }

    let extensions = extensions.iter();
    let extensions: String = extensions
        .map(|(name, value)| format!("\x01{name}={value}"))
        .collect();
    let parts = [
        BEFORE_TOKEN,
        token.as_bytes(),
        extensions.as_bytes(),
        AFTER_TOKEN,
    ];

    let bytes = parts.iter().map(|part| part.len()).sum();
    // Reserved as a whole: a buffer that grows would leave pieces of the token behind.
    let mut message = Zeroizing::new(Vec::with_capacity(bytes));
    for part in parts {
        message.extend_from_slice(part);
    }
    Ok(message)
}

/// Why the server rejected `token`, in a form that is safe to log; `None` if it accepted it.
///
/// The challenge is a JSON document (RFC 7628, section 3.2.2) with a code in `status`. Servers put
/// more into it than the RFC says, so its start is quoted as it is. Nothing is quoted if the token
/// is in it.
pub fn refusal(challenge: &[u8], token: &str) -> Option<String> {
    if challenge.is_empty() {
        return None;
    }

    if repeats_token(challenge, token) {
        return Some("(not shown, because it repeats the token)".to_owned());
    }
    Some(printable_start(challenge))
}

fn repeats_token(challenge: &[u8], token: &str) -> bool {
    // Only the start of the challenge is quoted, so a token that comes much later cannot leak.
    let searched = challenge
        .get(..super::MAX_MESSAGE_BYTES)
        .unwrap_or(challenge);
    let token = token.as_bytes();
    let token_start = token.get(..TOKEN_START_BYTES).unwrap_or(token);

    !token_start.is_empty()
        && searched
            .windows(token_start.len())
            .any(|window| window == token_start)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const TOKEN: &str = "vF9dft4qmTc2Nvb3RlckBhbHRhdmlzdGEuY29tCg==";

    #[test]
    fn the_first_message_is_that_of_the_rfc_without_its_extensions() {
        // RFC 7628, section 4.1, shows the same message with an authorization id, a host and a
        // port.
        assert_eq!(
            &**first_message(TOKEN, &[]).unwrap(),
            b"n,,\x01auth=Bearer vF9dft4qmTc2Nvb3RlckBhbHRhdmlzdGEuY29tCg==\x01\x01"
        );
    }

    #[test]
    fn extensions_follow_the_token() {
        let extensions = [("logicalCluster", "lkc-1"), ("identityPoolId", "pool-2")];
        let extensions = extensions.map(|(name, value)| (name.to_owned(), value.to_owned()));
        assert_eq!(
            &**first_message("abc", &extensions).unwrap(),
            b"n,,\x01auth=Bearer abc\x01logicalCluster=lkc-1\x01identityPoolId=pool-2\x01\x01"
        );
    }

    #[test]
    fn empty_tokens_and_tokens_with_unprintable_bytes_are_rejected() {
        assert_eq!(first_message("", &[]).unwrap_err(), TokenError::Empty);
        for (token, at) in [
            ("abc\n", 3),
            ("\x01", 0),
            ("a\x01host=evil", 1),
            ("a b", 1),
            ("a\0", 1),
            ("ab\u{e9}", 2),
        ] {
            let error = first_message(token, &[]).unwrap_err();
            assert_eq!(error, TokenError::Byte { at }, "{token:?}");
        }
    }

    #[test]
    fn a_server_error_is_quoted_and_an_empty_challenge_means_success() {
        assert_eq!(refusal(b"", TOKEN), None);
        assert_eq!(
            refusal(br#"{"status":"invalid_token"}"#, TOKEN).unwrap(),
            r#"{"status":"invalid_token"}"#
        );
        assert_eq!(refusal(b"\x01\n\xff", TOKEN).unwrap(), "???");
        assert!(refusal(&vec![b'x'; 10_000_000], TOKEN).unwrap().len() < 200);
        assert!(refusal(b"no", "").is_some());
    }

    #[test]
    fn a_server_error_that_echoes_the_token_is_not_quoted() {
        for token in [TOKEN, "short"] {
            let challenge = format!(r#"{{"status":"bad token {token}"}}"#);
            let shown = refusal(challenge.as_bytes(), token).unwrap();
            assert!(!shown.contains(&token[..5]), "{shown}");
        }
    }

    proptest! {
        #[test]
        fn any_challenge_is_quoted_as_printable_text(challenge in proptest::collection::vec(any::<u8>(), 0..300), token in ".{0,40}") {
            if let Some(shown) = refusal(&challenge, &token) {
                prop_assert!(shown.bytes().all(|b| b.is_ascii_graphic() || b == b' '));
            }
        }

        #[test]
        fn any_token_is_sent_intact_or_rejected(token in ".{0,40}") {
            if let Ok(message) = first_message(&token, &[]) {
                prop_assert_eq!(message.iter().filter(|byte| **byte == 1).count(), 3);
                let end = format!("Bearer {token}\x01\x01");
                prop_assert!(message.ends_with(end.as_bytes()));
            }
        }
    }
}
