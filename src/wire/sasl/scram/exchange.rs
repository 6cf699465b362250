//! Tests of complete SCRAM exchanges between our client and our server: test vectors, and an
//! attacker who modifies messages in transit. Tests of how one side handles a malformed message are
//! in that side's file.

#![cfg(test)]

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use proptest::prelude::*;

use super::*;

const HASHES: [ScramHash; 2] = [ScramHash::Sha256, ScramHash::Sha512];
const CLIENT_NONCE: &str = "rOprNGfwEbeRWgbNEkqO";
const SERVER_NONCE: &str = "%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0";
const SALT: &str = "W22ZaJ0SNY7soEsUEjb6gQ==";

fn credential(hash: ScramHash, password: &str) -> ScramCredential {
    let salt = STANDARD.decode(SALT).unwrap().try_into().unwrap();
    let iterations = Iterations::new(4096).unwrap();
    ScramCredential::derive(hash, password, salt, iterations).unwrap()
}

/// The messages of both sides, in order.
type Messages = [Vec<u8>; 4];

/// Runs a complete exchange. `meddle` gets each message with its index, and may modify it in
/// transit.
fn login(
    credential: &ScramCredential,
    username: &str,
    password: &str,
    mut meddle: impl FnMut(usize, &mut Vec<u8>),
) -> Result<(Messages, String), ScramError> {
    let hash = credential.hash();
    let mut client = ScramClient::new(hash, username, password, CLIENT_NONCE)?;
    let mut client_first = client.first_message();
    meddle(0, &mut client_first);
    let (mut server, seen) = ScramServer::start(hash, &client_first)?;
    let mut server_first = server.challenge(credential, SERVER_NONCE)?;
    meddle(1, &mut server_first);
    let mut client_final = client.answer(&server_first)?.to_vec();
    meddle(2, &mut client_final);
    let mut server_final = server.verify(&client_final)?;
    meddle(3, &mut server_final);
    client.finish(&server_final)?;
    Ok((
        [client_first, server_first, client_final, server_final],
        seen,
    ))
}

fn check_vector(hash: ScramHash, proof: &str, signature: &str) {
    let credential = credential(hash, "pencil");
    let (messages, username) = login(&credential, "user", "pencil", |_, _| {}).unwrap();
    let wanted = [
        format!("n,,n=user,r={CLIENT_NONCE}"),
        format!("r={CLIENT_NONCE}{SERVER_NONCE},s={SALT},i=4096"),
        format!("c=biws,r={CLIENT_NONCE}{SERVER_NONCE},p={proof}"),
        format!("v={signature}"),
    ];
    assert_eq!(messages.map(|m| String::from_utf8(m).unwrap()), wanted);
    assert_eq!(username, "user");
}

#[test]
fn client_and_server_reproduce_the_example_of_rfc_7677() {
    check_vector(
        ScramHash::Sha256,
        "dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=",
        "6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=",
    );
}

#[test]
fn sha_512_matches_another_implementation() {
    // No RFC has an example; this one was computed by Python's hashlib and hmac from the inputs of
    // RFC 7677.
    check_vector(
        ScramHash::Sha512,
        "gMGXRcevScNtxZ6/8lQYpGtnsNAc3mGcmNomv+xnoOMw+3R2xNJdMNnzMlTN8PPC6wdp6dybEmDYXYTxwnYPJQ==",
        "ZQnYEgWQMFmmsM8aQMF0nDDCy/AgCzkwk8CmMZYcMg0vSVlKDanekLtifDSeVGT4+5ZxXnJq199RVG2rR7N7Zw==",
    );
}

#[test]
fn unusual_usernames_and_passwords_can_authenticate() {
    for hash in HASHES {
        for odd in [
            ",",
            "=",
            "=2C",
            "a,b=c",
            "n=x,r=y",
            " ",
            "\u{fc}\u{df} \u{1f600}",
            "a\r\nb",
            &"x".repeat(1000),
        ] {
            let (_, username) = login(&credential(hash, odd), odd, odd, |_, _| {}).unwrap();
            assert_eq!(username, odd);
        }
    }
}

#[test]
fn a_wrong_password_and_an_unknown_user_are_indistinguishable() {
    let iterations = Iterations::new(4096).unwrap();
    for hash in HASHES {
        let ghost = ScramCredential::unknown_user(hash, b"secret", "ghost", iterations);
        let known = credential(hash, "pencil");
        let lengths = [ghost, known].map(|credential| {
            let mut lengths = Vec::new();
            let error = login(&credential, "ghost", "pen", |_, message| {
                lengths.push(message.len());
            });
            assert_eq!(error.unwrap_err(), ScramError::Proof);
            lengths
        });
        assert_eq!(lengths[0], lengths[1]);
    }
}

#[test]
fn the_client_detects_a_server_that_does_not_know_the_password() {
    let credential = credential(ScramHash::Sha256, "pencil");
    let error = login(&credential, "user", "pencil", |number, message| {
        if number == 3 {
            *message = format!("v={}", STANDARD.encode([0; 32])).into_bytes();
        }
    });
    assert_eq!(error.unwrap_err(), ScramError::Signature);
}

#[test]
fn a_replayed_client_final_message_is_rejected() {
    let credential = credential(ScramHash::Sha256, "pencil");
    let (old, _) = login(&credential, "user", "pencil", |_, _| {}).unwrap();
    let (mut server, _) = ScramServer::start(ScramHash::Sha256, &old[0]).unwrap();
    server.challenge(&credential, "another").unwrap();
    let error = server.verify(&old[2]).unwrap_err();
    let message = "client-final";
    assert_eq!(error, ScramError::Nonce { message });
}

#[test]
fn scram_errors_contain_no_secrets() {
    let credential = credential(ScramHash::Sha256, "pencil");
    for number in 0..4 {
        for change in [b"=".as_slice(), b",r=1", b"\xff", b"x"] {
            let result = login(&credential, "user", "pencil", |at, message| {
                if at == number {
                    message.extend_from_slice(change);
                }
            });
            let Err(error) = result else {
                panic!("message {number} with {change:?} was taken");
            };
            for secret in ["pencil", SALT, CLIENT_NONCE, SERVER_NONCE, "dHzb", "6rri"] {
                assert!(!error.to_string().contains(secret), "{error}");
                assert!(!format!("{error:?}").contains(secret), "{error:?}");
            }
        }
    }
}

proptest! {
    // Each case hashes a password.
    #![proptest_config(ProptestConfig::with_cases(32))]

    #[test]
    fn authentication_fails_if_any_message_is_modified(
        number in 0_usize..4,
        at in any::<prop::sample::Index>(),
        byte in prop_oneof![any::<u8>(), 0x20_u8..0x7f],
        how in 0..3,
    ) {
        let credential: ScramCredential = PENCIL.parse().unwrap();
        let mut changed = false;
        let result = login(&credential, "user", "pencil", |current, message| {
            if current == number {
                let before = message.clone();
                let at = at.index(message.len());
                match how {
                    0 => message[at] = byte,
                    1 => message.insert(at, byte),
                    _ => drop(message.remove(at)),
                }
                changed = *message != before;
            }
        });
        prop_assert_eq!(result.is_err(), changed);
    }

    #[test]
    fn a_modified_client_final_message_is_always_rejected(changes in proptest::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 1..4)) {
        let credential: ScramCredential = PENCIL.parse().unwrap();
        let (mut server, _) =
            ScramServer::start(ScramHash::Sha256, format!("n,,n=user,r={CLIENT_NONCE}").as_bytes()).unwrap();
        server.challenge(&credential, SERVER_NONCE).unwrap();
        let proof = "dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=";
        let good = format!("c=biws,r={CLIENT_NONCE}{SERVER_NONCE},p={proof}");
        let mut message = good.clone().into_bytes();
        for (at, byte) in changes {
            let at = at.index(message.len());
            message[at] = byte;
        }
        prop_assert_eq!(server.verify(&message).is_ok(), message == good.as_bytes());
    }
}

/// The credential of "pencil", as text.
const PENCIL: &str = "SCRAM-SHA-256$4096:W22ZaJ0SNY7soEsUEjb6gQ==$WG5d8oPm3OtcPnkdi4Uo7BkeZkBFzpcXkuLmtbsT4qY=$\
                      wfPLwcE6nTWhTAmQ7tl2KeoiWGPlZqQxSrmfPwDl2dU=";
