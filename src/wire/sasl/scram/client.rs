//! The client side of SCRAM authentication: three steps, each of which can run only once. The
//! caller supplies the random nonce. Nothing from the server is trusted until its signature has
//! been verified.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ring::hmac;
use zeroize::Zeroizing;

use super::attributes::{Attributes, escaped, is_nonce, text};
use super::{Iterations, Keys, ScramError, ScramHash, xor};
use crate::sasl::printable_start;

const CLIENT_FIRST: &str = "client-first";
const SERVER_FIRST: &str = "server-first";
const SERVER_FINAL: &str = "server-final";

/// "No channel binding, no authorization id" (RFC 5802, section 7: `gs2-header`).
const GS2_HEADER: &str = "n,,";

/// One SCRAM exchange with a server: [`first_message`](Self::first_message),
/// [`answer`](Self::answer), [`finish`](Self::finish). The server is authenticated only after
/// `finish` succeeds.
pub struct ScramClient {
    hash: ScramHash,
    nonce: String,
    /// The client-first message without its GS2 header.
    first_bare: String,
    progress: Progress,
}

enum Progress {
    Ask {
        password: Zeroizing<String>,
    },
    Verify {
        server_key: Zeroizing<Vec<u8>>,
        auth_message: String,
    },
    Over,
}

/// The attributes of server-first.
struct Challenge<'a> {
    nonce: &'a str,
    salt: Zeroizing<Vec<u8>>,
    iterations: Iterations,
}

impl ScramClient {
    /// Starts an exchange. Each one needs a new random `nonce` of at least 24 printable ASCII
    /// characters, without a comma.
    ///
    /// Fails if the nonce has other characters, and if the user name is empty or contains NUL.
    /// Kafka's brokers accept only ASCII user names.
    pub fn new(
        hash: ScramHash,
        username: &str,
        password: &str,
        nonce: &str,
    ) -> Result<Self, ScramError> {
        let malformed = |field| ScramError::Malformed {
            message: CLIENT_FIRST,
            field,
        };

        let name = escaped(username).ok_or_else(|| malformed("user name"))?;
        if !is_nonce(nonce) {
            return Err(malformed("nonce"));
        }

        Ok(Self {
            hash,
            nonce: nonce.to_owned(),
            first_bare: format!("n={name},r={nonce}"),
            progress: Progress::Ask {
                password: Zeroizing::new(password.to_owned()),
            },
        })
    }

    /// The client-first message.
    pub fn first_message(&self) -> Vec<u8> {
        format!("{GS2_HEADER}{}", self.first_bare).into_bytes()
    }

    /// The client-final message, as a response to server-first. Everything is checked before the
    /// password is hashed; the hashing itself takes the processor for up to some tenths of a
    /// second, see [`Iterations`].
    ///
    /// After an error, and after the second call, the exchange is over.
    pub fn answer(&mut self, server_first: &[u8]) -> Result<Zeroizing<Vec<u8>>, ScramError> {
        let Progress::Ask { password } = std::mem::replace(&mut self.progress, Progress::Over)
        else {
            return Err(ScramError::OutOfTurn {
                message: SERVER_FIRST,
            });
        };

        let server_first = text(SERVER_FIRST, server_first)?;
        fail_if_refused(server_first)?;
        let Challenge {
            nonce,
            salt,
            iterations,
        } = self.checked_challenge(server_first)?;

        let keys = Keys::derive(self.hash, password.as_bytes(), &salt, iterations);
        let binding = STANDARD.encode(GS2_HEADER);
        let without_proof = format!("c={binding},r={nonce}");
        let auth_message = format!("{},{server_first},{without_proof}", self.first_bare);
        let signature = self.hash.hmac(&keys.stored, auth_message.as_bytes());
        let proof = xor(&keys.client, &signature);

        // Base64 needs at most two characters for each byte. All memory is reserved first, because
        // a buffer that grows would leave pieces of the proof behind.
        let bytes = proof.len().saturating_mul(2).saturating_add(3);
        let bytes = bytes.saturating_add(without_proof.len());
        let mut message = Zeroizing::new(String::with_capacity(bytes));
        message.push_str(&without_proof);
        message.push_str(",p=");
        STANDARD.encode_string(&*proof, &mut message);

        self.progress = Progress::Verify {
            server_key: keys.server,
            auth_message,
        };
        Ok(Zeroizing::new(std::mem::take(&mut *message).into_bytes()))
    }

    fn checked_challenge<'a>(&self, server_first: &'a str) -> Result<Challenge<'a>, ScramError> {
        let malformed = |field| ScramError::Malformed {
            message: SERVER_FIRST,
            field,
        };

        let mut attributes = Attributes::new(SERVER_FIRST, server_first);
        let nonce = attributes.take_nonce()?;
        let salt = attributes.take_base64("s", "salt")?;
        let iterations = attributes.take("i", "iteration count")?;
        attributes.finish()?;

        // A server that adds nothing to the nonce could replay an earlier exchange.
        if nonce.strip_prefix(&self.nonce).is_none_or(str::is_empty) {
            return Err(ScramError::Nonce {
                message: SERVER_FIRST,
            });
        }
        if salt.is_empty() {
            return Err(malformed("salt"));
        }
        let iterations =
            Iterations::from_text(iterations).ok_or_else(|| malformed("iteration count"))??;
        Ok(Challenge {
            nonce,
            salt,
            iterations,
        })
    }

    /// Checks server-final, which proves that the server knows the credential too. Only then is
    /// authentication complete.
    ///
    /// Whatever the result, the exchange is over.
    pub fn finish(&mut self, server_final: &[u8]) -> Result<(), ScramError> {
        let Progress::Verify {
            server_key,
            auth_message,
        } = std::mem::replace(&mut self.progress, Progress::Over)
        else {
            return Err(ScramError::OutOfTurn {
                message: SERVER_FINAL,
            });
        };

        let server_final = text(SERVER_FINAL, server_final)?;
        fail_if_refused(server_final)?;
        let mut attributes = Attributes::new(SERVER_FINAL, server_final);
        let signature = attributes.take_base64("v", "signature")?;
        attributes.finish()?;

        let key = self.hash.hmac_key(&server_key);
        hmac::verify(&key, auth_message.as_bytes(), &signature).map_err(|_| ScramError::Signature)
    }
}

impl std::fmt::Debug for ScramClient {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let step = match self.progress {
            Progress::Ask { .. } => "Ask { password: *** }",
            Progress::Verify { .. } => "Verify { server_key: *** }",
            Progress::Over => "Over",
        };
        f.debug_struct("ScramClient")
            .field("hash", &self.hash)
            .field("step", &format_args!("{step}"))
            .finish_non_exhaustive()
    }
}

/// Fails if the message is an error of the server. The RFC allows an error only in server-final,
/// but some servers send it in server-first.
fn fail_if_refused(text: &str) -> Result<(), ScramError> {
    match text.strip_prefix("e=") {
        None => Ok(()),
        Some(reason) => {
            let reason = reason.split(',').next().unwrap_or_default();
            Err(ScramError::Refused {
                reason: printable_start(reason.as_bytes()),
            })
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn client() -> ScramClient {
        ScramClient::new(ScramHash::Sha256, "user", "pencil", "mine").unwrap()
    }

    /// A client that waits for server-final, built without the cost of hashing a password.
    fn after_challenge() -> ScramClient {
        let mut client = client();
        client.progress = Progress::Verify {
            server_key: Zeroizing::new(vec![7; 32]),
            auth_message: "messages".into(),
        };
        client
    }

    fn good_final() -> String {
        let signature = ScramHash::Sha256.hmac(&[7; 32], b"messages");
        format!("v={}", STANDARD.encode(&*signature))
    }

    fn malformed(message: &'static str, field: &'static str) -> ScramError {
        ScramError::Malformed { message, field }
    }

    #[test]
    fn an_invalid_username_or_nonce_is_rejected() {
        let new = |username, nonce| {
            ScramClient::new(ScramHash::Sha512, username, "pencil", nonce).unwrap_err()
        };
        assert_eq!(new("", "mine"), malformed(CLIENT_FIRST, "user name"));
        assert_eq!(new("a\0", "mine"), malformed(CLIENT_FIRST, "user name"));
        for nonce in ["", "a,b", "a b", "\u{e9}", "a\0"] {
            assert_eq!(new("user", nonce), malformed(CLIENT_FIRST, "nonce"));
        }
    }

    #[test]
    fn an_invalid_server_first_message_is_rejected_before_hashing() {
        let nonce = malformed(SERVER_FIRST, "nonce");
        let salt = malformed(SERVER_FIRST, "salt");
        let count = malformed(SERVER_FIRST, "iteration count");
        let extension = malformed(SERVER_FIRST, "extension");
        let foreign = ScramError::Nonce {
            message: SERVER_FIRST,
        };
        let iterations = |count| super::super::IterationsError { count }.into();
        for (server_first, wanted) in [
            ("", &nonce),
            (",", &nonce),
            ("r", &nonce),
            ("r=", &nonce),
            ("s=AAAA,i=4096", &nonce),
            ("r=mine\u{e9},s=AAAA,i=4096", &nonce),
            ("r=mine 1,s=AAAA,i=4096", &nonce),
            ("R=mine1,s=AAAA,i=4096", &nonce),
            (" r=mine1,s=AAAA,i=4096", &nonce),
            ("r=mine1", &salt),
            ("r=mine1,i=4096", &salt),
            ("r=mine1,i=4096,s=AAAA", &salt),
            ("r=mine1,r=mine1,s=AAAA,i=4096", &salt),
            ("r=mine1,s=,i=4096", &salt),
            ("r=mine1,s=AAA,i=4096", &salt),
            ("r=mine1,s=A-_A,i=4096", &salt),
            ("r=mine1,s=AB==,i=4096", &salt),
            ("r=mine1,s=AAAA", &count),
            ("r=mine1,s=AAAA,s=AAAA,i=4096", &count),
            ("r=mine1,s=AAAA,i=", &count),
            ("r=mine1,s=AAAA,i=-1", &count),
            ("r=mine1,s=AAAA,i=4096\n", &count),
            ("r=mine1,s=AAAA,i=99999999999999", &count),
            ("r=mine1,s=AAAA,i=4096,", &extension),
            ("r=mine1,s=AAAA,i=4096,i=4096", &extension),
            ("r=mine1,s=AAAA,i=4096,x=1,x=1", &extension),
            ("r=mine,s=AAAA,i=4096", &foreign),
            ("r=min1,s=AAAA,i=4096", &foreign),
            ("r=1mine,s=AAAA,i=4096", &foreign),
            ("r=MINE1,s=AAAA,i=4096", &foreign),
            ("r=mine1,s=AAAA,i=0", &iterations(0)),
            ("r=mine1,s=AAAA,i=4095", &iterations(4095)),
            ("r=mine1,s=AAAA,i=65537", &iterations(65_537)),
            ("r=mine1,s=AAAA,i=2147483647", &iterations(2_147_483_647)),
            (
                "m=x,r=mine1,s=AAAA,i=4096",
                &ScramError::Mandatory {
                    message: SERVER_FIRST,
                },
            ),
            (
                "e=unknown-user",
                &ScramError::Refused {
                    reason: "unknown-user".into(),
                },
            ),
        ] {
            let mut client = client();
            let error = client.answer(server_first.as_bytes()).unwrap_err();
            assert_eq!(error, *wanted, "{server_first:?}");
            let over = ScramError::OutOfTurn {
                message: SERVER_FIRST,
            };
            assert_eq!(client.answer(b"r=mine1,s=AAAA,i=4096").unwrap_err(), over);
        }
    }

    #[test]
    fn an_oversized_or_non_utf8_server_first_message_is_rejected() {
        let mut long = b"r=mine1,s=".to_vec();
        long.resize(10_000_000, b'A');
        let wanted = ScramError::TooLong {
            message: SERVER_FIRST,
            bytes: 10_000_000,
        };
        assert_eq!(client().answer(&long).unwrap_err(), wanted);
        let wanted = ScramError::NotUtf8 {
            message: SERVER_FIRST,
        };
        assert_eq!(client().answer(b"r=mine\xff").unwrap_err(), wanted);
    }

    #[test]
    fn only_the_correct_server_signature_completes_authentication() {
        assert_eq!(after_challenge().finish(good_final().as_bytes()), Ok(()));
        let extended = format!("{},x=1", good_final());
        assert_eq!(after_challenge().finish(extended.as_bytes()), Ok(()));
        let signature = malformed(SERVER_FINAL, "signature");
        let twice = format!("{0},{0}", good_final());
        for (server_final, wanted) in [
            ("", &signature),
            ("v", &signature),
            ("v=!", &signature),
            ("x=1", &signature),
            ("v=AAA", &signature),
            ("v=", &ScramError::Signature),
            ("v=AAAA", &ScramError::Signature),
            (&twice, &malformed(SERVER_FINAL, "extension")),
        ] {
            let error = after_challenge()
                .finish(server_final.as_bytes())
                .unwrap_err();
            assert_eq!(error, *wanted, "{server_final}");
        }
        let long = vec![b'v'; 10_000_000];
        assert!(matches!(
            after_challenge().finish(&long),
            Err(ScramError::TooLong { .. })
        ));
        let out_of_turn = ScramError::OutOfTurn {
            message: SERVER_FINAL,
        };
        assert_eq!(client().finish(good_final().as_bytes()), Err(out_of_turn));
    }

    #[test]
    fn the_error_message_of_a_server_is_short_and_printable() {
        let server_final = format!("e=invalid\u{1b}-proof {},x=1", "x".repeat(1000));
        let error = after_challenge()
            .finish(server_final.as_bytes())
            .unwrap_err();
        let shown = error.to_string();
        assert!(shown.contains("invalid?-proof x"), "{shown}");
        assert!(shown.len() < 200 && !shown.contains("x=1"), "{shown}");
    }

    #[test]
    fn debug_output_hides_the_client_secrets() {
        for client in [client(), after_challenge()] {
            let shown = format!("{client:?}");
            assert!(
                shown.contains("***") && !shown.contains("pencil"),
                "{shown}"
            );
            assert!(!shown.contains('7') && !shown.contains("mine"), "{shown}");
        }
    }

    proptest! {
        #[test]
        fn the_client_rejects_arbitrary_bytes(bytes in proptest::collection::vec(any::<u8>(), 0..100)) {
            prop_assert!(client().answer(&bytes).is_err());
            prop_assert!(after_challenge().finish(&bytes).is_err());
        }

        #[test]
        fn the_client_rejects_random_text_that_resembles_scram_attributes(text in "[mrsiev=,A1 ]{0,60}") {
            prop_assert!(client().answer(text.as_bytes()).is_err());
            prop_assert!(after_challenge().finish(text.as_bytes()).is_err());
        }

        #[test]
        fn a_modified_server_signature_is_always_rejected(at in 0_usize..46, byte in any::<u8>()) {
            let mut server_final = good_final().into_bytes();
            prop_assume!(server_final[at] != byte);
            server_final[at] = byte;
            prop_assert!(after_challenge().finish(&server_final).is_err());
        }
    }
}
