//! The server side of SCRAM authentication: reads the user name, sends a challenge and verifies the
//! proof. The caller looks up the credential. For an unknown user it passes
//! [`ScramCredential::unknown_user`], so that a client cannot tell an unknown user from a wrong
//! password.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use zeroize::Zeroizing;

use super::attributes::{Attributes, is_nonce, text, unescaped};
use super::{ScramCredential, ScramError, ScramHash, xor};

const CLIENT_FIRST: &str = "client-first";
const SERVER_FIRST: &str = "server-first";
const CLIENT_FINAL: &str = "client-final";

/// One SCRAM exchange with a client: [`start`](Self::start), [`challenge`](Self::challenge),
/// [`verify`](Self::verify).
pub struct ScramServer {
    hash: ScramHash,
    gs2_header: String,
    /// The client-first message without its GS2 header.
    first_bare: String,
    client_nonce: String,
    challenge: Option<Challenge>,
}

struct Challenge {
    credential: ScramCredential,
    nonce: String,
    server_first: String,
}

impl ScramServer {
    /// Reads client-first. Returns the exchange and the user name that the client presents.
    ///
    /// As in Kafka, a client must not ask for channel binding, and an authorization id must be the
    /// user name. Extensions are skipped, among them Kafka's `tokenauth`.
    pub fn start(hash: ScramHash, client_first: &[u8]) -> Result<(Self, String), ScramError> {
        let malformed = |field| ScramError::Malformed {
            message: CLIENT_FIRST,
            field,
        };

        let message = text(CLIENT_FIRST, client_first)?;
        let mut parts = message.splitn(3, ',');
        let (Some(binding), Some(authorization_id), Some(bare)) =
            (parts.next(), parts.next(), parts.next())
        else {
            return Err(malformed("header"));
        };
        if binding != "n" {
            let wants_binding = binding == "y" || binding.starts_with("p=");
            return Err(if wants_binding {
                ScramError::ChannelBinding
            } else {
                malformed("header")
            });
        }

        let mut attributes = Attributes::new(CLIENT_FIRST, bare);
        let username =
            unescaped(attributes.take("n", "user name")?).ok_or_else(|| malformed("user name"))?;
        let client_nonce = attributes.take_nonce()?.to_owned();
        attributes.finish()?;

        if !authorization_id.is_empty() {
            let name = authorization_id
                .strip_prefix("a=")
                .and_then(unescaped)
                .ok_or_else(|| malformed("authorization id"))?;
            if name != username {
                return Err(ScramError::AuthorizationId);
            }
        }

        let server = Self {
            hash,
            gs2_header: format!("{binding},{authorization_id},"),
            first_bare: bare.to_owned(),
            client_nonce,
            challenge: None,
        };
        Ok((server, username))
    }

    /// The server-first message. Each exchange needs a new random `server_nonce` of at least 24
    /// printable ASCII characters, without a comma.
    ///
    /// Fails if the nonce has other characters, if the credential is for another hash, and if there
    /// was a challenge already.
    pub fn challenge(
        &mut self,
        credential: &ScramCredential,
        server_nonce: &str,
    ) -> Result<Vec<u8>, ScramError> {
        if self.challenge.is_some() {
            return Err(ScramError::OutOfTurn {
                message: SERVER_FIRST,
            });
        }
        if credential.hash() != self.hash {
            return Err(ScramError::Hash {
                credential: credential.hash().mechanism(),
                exchange: self.hash.mechanism(),
            });
        }
        if !is_nonce(server_nonce) {
            return Err(ScramError::Malformed {
                message: SERVER_FIRST,
                field: "nonce",
            });
        }

        let nonce = format!("{}{server_nonce}", self.client_nonce);
        let server_first = format!(
            "r={nonce},s={},i={}",
            STANDARD.encode(credential.salt()),
            credential.iterations().count()
        );

        let message = server_first.clone().into_bytes();
        self.challenge = Some(Challenge {
            credential: credential.clone(),
            nonce,
            server_first,
        });
        Ok(message)
    }

    /// Checks client-final. The response is server-final; there is one only for a client that
    /// proved to know the password.
    pub fn verify(self, client_final: &[u8]) -> Result<Vec<u8>, ScramError> {
        let Some(challenge) = self.challenge else {
            return Err(ScramError::OutOfTurn {
                message: CLIENT_FINAL,
            });
        };

        let message = text(CLIENT_FINAL, client_final)?;
        // The proof is the last attribute, and covers everything before it.
        let (without_proof, proof) = message.rsplit_once(",p=").unwrap_or((message, ""));

        let mut attributes = Attributes::new(CLIENT_FINAL, without_proof);
        let binding = attributes.take_base64("c", "channel binding")?;
        let nonce = attributes.take_nonce()?;
        attributes.finish()?;
        let proof = STANDARD
            .decode(proof)
            .map(Zeroizing::new)
            .ok()
            .filter(|proof| proof.len() == self.hash.output_bytes())
            .ok_or(ScramError::Malformed {
                message: CLIENT_FINAL,
                field: "proof",
            })?;

        // The client repeats its header under the proof, which reveals any change in transit.
        if *binding != self.gs2_header.as_bytes() {
            return Err(ScramError::ChannelBinding);
        }
        if nonce != challenge.nonce {
            return Err(ScramError::Nonce {
                message: CLIENT_FINAL,
            });
        }

        let auth_message = format!(
            "{},{},{without_proof}",
            self.first_bare, challenge.server_first
        );
        let credential = challenge.credential;
        let signature = self
            .hash
            .hmac(credential.stored_key(), auth_message.as_bytes());
        let client_key = xor(&proof, &signature);
        let stored_key = self.hash.digest(&client_key);
        if !self
            .hash
            .are_keys_equal(credential.stored_key(), &stored_key)
        {
            return Err(ScramError::Proof);
        }

        let signature = self
            .hash
            .hmac(credential.server_key(), auth_message.as_bytes());
        Ok(format!("v={}", STANDARD.encode(&*signature)).into_bytes())
    }
}

impl std::fmt::Debug for ScramServer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ScramServer")
            .field("hash", &self.hash)
            .field("challenge", &self.challenge.as_ref().map(|_| "***"))
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::sasl::Iterations;

    const HASH: ScramHash = ScramHash::Sha256;

    fn credential(hash: ScramHash) -> ScramCredential {
        let iterations = Iterations::new(4096).unwrap();
        ScramCredential::unknown_user(hash, b"secret", "user", iterations)
    }

    fn challenged() -> ScramServer {
        let (mut server, username) = ScramServer::start(HASH, b"n,,n=user,r=theirs").unwrap();
        assert_eq!(username, "user");
        server.challenge(&credential(HASH), "ours").unwrap();
        server
    }

    fn malformed(message: &'static str, field: &'static str) -> ScramError {
        ScramError::Malformed { message, field }
    }

    #[test]
    fn client_first_may_have_an_authorization_id_and_extensions() {
        for (client_first, wanted) in [
            ("n,,n=user,r=1", "user"),
            ("n,,n=a=2Cb=3Dc,r=1", "a,b=c"),
            ("n,a=user,n=user,r=1", "user"),
            ("n,a=a=2C,n=a=2C,r=1", "a,"),
            ("n,,n=user,r=1,tokenauth=true", "user"),
            ("n,,n=\u{fc},r=1", "\u{fc}"),
        ] {
            let (_, username) = ScramServer::start(HASH, client_first.as_bytes()).unwrap();
            assert_eq!(username, wanted, "{client_first}");
        }
    }

    #[test]
    fn an_invalid_client_first_message_is_rejected() {
        let header = malformed(CLIENT_FIRST, "header");
        let name = malformed(CLIENT_FIRST, "user name");
        let nonce = malformed(CLIENT_FIRST, "nonce");
        let extension = malformed(CLIENT_FIRST, "extension");
        let authorization_id = malformed(CLIENT_FIRST, "authorization id");
        let mandatory = ScramError::Mandatory {
            message: CLIENT_FIRST,
        };
        for (client_first, wanted) in [
            ("", &header),
            ("n", &header),
            ("n,", &header),
            ("x,,n=user,r=1", &header),
            ("y,,n=user,r=1", &ScramError::ChannelBinding),
            ("p=tls-unique,,n=user,r=1", &ScramError::ChannelBinding),
            ("n,,", &name),
            ("n,,n=,r=1", &name),
            ("n,,r=1,n=user", &name),
            ("n,,n=a=b,r=1", &name),
            ("n,,n=a\0,r=1", &name),
            ("n,,n=user", &nonce),
            ("n,,n=user,n=user,r=1", &nonce),
            ("n,,n=user,r=", &nonce),
            ("n,,n=user,r=a b", &nonce),
            ("n,,n=user,r=1,r=1", &extension),
            ("n,,n=user,r=1,", &extension),
            ("n,user,n=user,r=1", &authorization_id),
            ("n,a=,n=user,r=1", &authorization_id),
            ("n,a=root,n=user,r=1", &ScramError::AuthorizationId),
            ("n,,m=x,n=user,r=1", &mandatory),
        ] {
            let error = ScramServer::start(HASH, client_first.as_bytes()).unwrap_err();
            assert_eq!(error, *wanted, "{client_first:?}");
        }
        let error = ScramServer::start(HASH, &vec![b'n'; 10_000_000]).unwrap_err();
        assert!(matches!(error, ScramError::TooLong { .. }));
        let error = ScramServer::start(HASH, b"n,,n=\xff,r=1").unwrap_err();
        assert!(matches!(error, ScramError::NotUtf8 { .. }));
    }

    #[test]
    fn a_challenge_is_sent_only_once_and_needs_a_credential_of_the_same_hash() {
        let (mut server, _) = ScramServer::start(HASH, b"n,,n=user,r=theirs").unwrap();
        let other = credential(ScramHash::Sha512);
        let error = server.challenge(&other, "ours").unwrap_err();
        assert_eq!(
            error.to_string(),
            "the credential is for SCRAM-SHA-512, the exchange is SCRAM-SHA-256"
        );
        let good = credential(HASH);
        let error = server.challenge(&good, "a,b").unwrap_err();
        assert_eq!(error, malformed(SERVER_FIRST, "nonce"));
        let first = server.challenge(&good, "ours").unwrap();
        assert!(first.starts_with(b"r=theirsours,s="));
        assert!(first.ends_with(b"==,i=4096"));
        let error = server.challenge(&good, "ours").unwrap_err();
        assert!(matches!(error, ScramError::OutOfTurn { .. }));
    }

    #[test]
    fn an_invalid_client_final_message_is_rejected() {
        let proof = STANDARD.encode([0; 32]);
        let binding = malformed(CLIENT_FINAL, "channel binding");
        let nonce = malformed(CLIENT_FINAL, "nonce");
        let no_proof = malformed(CLIENT_FINAL, "proof");
        let extension = malformed(CLIENT_FINAL, "extension");
        let foreign = ScramError::Nonce {
            message: CLIENT_FINAL,
        };
        for (client_final, wanted) in [
            ("", &binding),
            (",p=P", &binding),
            ("c=!,r=theirsours,p=P", &binding),
            ("r=theirsours,c=biws,p=P", &binding),
            ("c=eSws,r=theirsours,p=P", &ScramError::ChannelBinding),
            ("c=,r=theirsours,p=P", &ScramError::ChannelBinding),
            ("c=biws", &nonce),
            ("c=biws,p=P", &nonce),
            ("c=biws,c=biws,r=theirsours,p=P", &nonce),
            ("c=biws,r=theirsours", &no_proof),
            ("c=biws,r=theirsours,p=", &no_proof),
            ("c=biws,r=theirsours,p=AAAA", &no_proof),
            ("c=biws,r=theirsours,p=!", &no_proof),
            ("c=biws,r=theirsours,p=P,x=1", &no_proof),
            ("c=biws,r=theirsours,p=P,p=P", &extension),
            ("c=biws,r=theirsours,r=theirsours,p=P", &extension),
            ("c=biws,r=theirs,p=P", &foreign),
            ("c=biws,r=ours,p=P", &foreign),
            ("c=biws,r=theirsoursx,p=P", &foreign),
            ("c=biws,r=theirsours,p=P", &ScramError::Proof),
            ("c=biws,r=theirsours,x=1,p=P", &ScramError::Proof),
        ] {
            let filled = client_final.replace('P', &proof);
            let error = challenged().verify(filled.as_bytes()).unwrap_err();
            assert_eq!(error, *wanted, "{client_final:?}");
        }
        let error = challenged().verify(&vec![b'c'; 10_000_000]).unwrap_err();
        assert!(matches!(error, ScramError::TooLong { .. }));
        let (server, _) = ScramServer::start(HASH, b"n,,n=user,r=theirs").unwrap();
        let error = server.verify(b"c=biws,r=theirs,p=AAAA").unwrap_err();
        assert!(matches!(error, ScramError::OutOfTurn { .. }));
    }

    #[test]
    fn debug_output_hides_the_server_secrets() {
        let shown = format!("{:?}", challenged());
        assert_eq!(
            shown,
            r#"ScramServer { hash: Sha256, challenge: Some("***"), .. }"#
        );
    }

    proptest! {
        #[test]
        fn the_server_rejects_arbitrary_bytes(bytes in proptest::collection::vec(any::<u8>(), 0..100)) {
            prop_assert!(ScramServer::start(HASH, &bytes).is_err());
            prop_assert!(challenged().verify(&bytes).is_err());
        }

        #[test]
        fn random_text_that_resembles_scram_attributes_never_authenticates(text in "(n,,)?[anmrcp=,2CD3]{0,40}") {
            if let Ok((_, username)) = ScramServer::start(HASH, text.as_bytes()) {
                prop_assert!(!username.is_empty());
            }
            prop_assert!(challenged().verify(text.as_bytes()).is_err());
        }
    }
}
