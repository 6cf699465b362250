//! Tests the Kerberos client against messages recorded from a real KDC. `tests/data/kerberos.hex`
//! says how they were recorded.

use std::time::{Duration, SystemTime};

use picky_asn1_der::from_bytes;
use picky_krb::messages::{AsReq, TgsReq};
use tempfile::NamedTempFile;
use tokio::net::TcpListener;
use tokio::time::{Instant, timeout};
use truemirror_config::Keytab;

use super::aes_sha2::AesSha2;
use super::cached_ticket::{CachedTicket, NoTicket};
use super::key::{Key, KeyType};
use super::messages::{
    LoginKey, Lookup, MessageError, RequestParams, Ticket, TicketRequest, named_key_types,
};
use super::{Kerberos, keytab, service_name};
use crate::network::errors::LoginError;

const REALM: &str = "TEST";
const CLIENT: &str = "mirror/host";
const SERVICE: &str = "kafka/broker";
const AS_NONCE: u32 = 0x1122_3344;
const TGS_NONCE: u32 = 0x0080_0001;
/// The `max_life` of the realm.
const LIFETIME: Duration = Duration::from_secs(600);

fn recorded(name: &str) -> Vec<u8> {
    let file = include_str!("../../../../../tests/data/kerberos.hex");
    let mut entries = file.split("\n\n").map(str::split_whitespace);
    let words = entries.find(|words| words.clone().next() == Some(name));
    let digits: String = words.unwrap().skip(1).collect();
    hex(&digits)
}

fn hex(digits: &str) -> Vec<u8> {
    let byte = |at| u8::from_str_radix(&digits[at..at + 2], 16).unwrap();
    (0..digits.len()).step_by(2).map(byte).collect()
}

fn time_of_recording() -> SystemTime {
    let seconds = u64::from_be_bytes(recorded("unix-time").try_into().unwrap());
    SystemTime::UNIX_EPOCH + Duration::from_secs(seconds)
}

fn key_in(keytab_name: &str) -> Key {
    let account = keytab::account_of(&recorded(keytab_name), CLIENT, None);
    account.unwrap().keys.remove(0)
}

fn terms(nonce: u32) -> RequestParams {
    RequestParams {
        key_types: vec![KeyType::Aes256Sha1, KeyType::Aes128Sha1],
        now: time_of_recording(),
        nonce,
    }
}

fn as_request(key: Key, nonce: u32) -> TicketRequest {
    TicketRequest::initial(CLIENT, REALM, key, terms(nonce)).unwrap()
}

fn tgs_request(service: &str, nonce: u32) -> TicketRequest {
    let request = as_request(key_in("keytab"), AS_NONCE);
    let granting = request.ticket(&recorded("as-reply")).unwrap();
    TicketRequest::for_service(service, REALM, Lookup::Exact, &granting, &terms(nonce)).unwrap()
}

fn service_ticket() -> Ticket {
    let request = tgs_request(SERVICE, TGS_NONCE);
    request.ticket(&recorded("tgs-reply")).unwrap()
}

fn login_key() -> LoginKey {
    service_ticket().new_login_key(|bytes| bytes.fill(7))
}

fn error_of(request: &TicketRequest, reply: &[u8]) -> MessageError {
    request.ticket(reply).map(drop).unwrap_err()
}

/// Each request with the reply of the KDC.
fn exchanges() -> [(TicketRequest, Vec<u8>); 2] {
    [
        (as_request(key_in("keytab"), AS_NONCE), recorded("as-reply")),
        (tgs_request(SERVICE, TGS_NONCE), recorded("tgs-reply")),
    ]
}

#[test]
fn the_newest_and_strongest_key_of_a_real_keytab_is_chosen() {
    // The keytab has the versions 2 and 3, each with both AES types. Only version 3 opens the
    // recorded reply.
    for name in [CLIENT, "mirror/host@TEST"] {
        let mut account = keytab::account_of(&recorded("keytab"), name, None).unwrap();
        assert_eq!([account.name, account.realm], [CLIENT, REALM]);
        let key = account.keys.remove(0);
        assert_eq!(key.kind, KeyType::Aes256Sha1);
        assert!(
            as_request(key, AS_NONCE)
                .ticket(&recorded("as-reply"))
                .is_ok()
        );
    }
}

#[test]
fn a_truncated_or_corrupt_keytab_causes_no_panic() {
    let whole = recorded("keytab");
    for place in 0..whole.len() {
        drop(keytab::account_of(&whole[..place], CLIENT, None));
        let mut damaged = whole.clone();
        damaged[place] ^= 0xff;
        drop(keytab::account_of(&damaged, CLIENT, None));
    }

    let cut = keytab::account_of(&whole[..whole.len() - 1], CLIENT, None);
    assert_eq!(cut.map(drop).unwrap_err(), "is not a keytab");
}

// Only the bodies can be compared, because the encrypted proof next to them contains random bytes.
#[test]
fn the_requests_have_the_bodies_that_the_kdc_accepted() {
    let [(initial, _), (for_service, _)] = exchanges();

    let as_body = |bytes: &[u8]| from_bytes::<AsReq>(bytes).unwrap().0.req_body;
    assert_eq!(as_body(&initial.bytes), as_body(&recorded("as-request")));

    let tgs_body = |bytes: &[u8]| from_bytes::<TgsReq>(bytes).unwrap().0.req_body;
    assert_eq!(
        tgs_body(&for_service.bytes),
        tgs_body(&recorded("tgs-request"))
    );
}

#[test]
fn the_as_reply_and_the_tgs_reply_each_give_a_ticket_with_the_max_life_of_the_realm() {
    for (request, reply) in exchanges() {
        assert_eq!(request.ticket(&reply).unwrap().lifetime, LIFETIME);
    }
}

#[test]
fn each_kdc_error_code_names_its_remedy() {
    let request = as_request(key_in("keytab"), AS_NONCE);
    for (name, code, remedy) in [
        ("unknown-principal", 6, "check its name and its realm"),
        ("unknown-service", 7, "does not know other/broker@TEST"),
        ("locked-principal", 18, "has locked this principal"),
        ("wrong-key", 24, "export the keytab again"),
        ("preauthentication-required", 25, "export the keytab again"),
        (
            "wrong-clock",
            37,
            "the clock skew between this host and the KDC",
        ),
    ] {
        let error = error_of(&request, &recorded(name));
        assert_eq!(error, MessageError::Refused(code), "{name}");
        let explanation = error.explain("other/broker@TEST");
        assert!(explanation.contains(remedy), "{name}: {explanation}");
    }
}

#[test]
fn a_reply_to_another_request_gives_no_ticket() {
    for (request, reply) in [
        (as_request(key_in("keytab"), AS_NONCE + 1), "as-reply"),
        (tgs_request(SERVICE, TGS_NONCE + 1), "tgs-reply"),
        (tgs_request("kafka/other", TGS_NONCE), "tgs-reply"),
    ] {
        let explanation = error_of(&request, &recorded(reply)).explain(SERVICE);
        assert_eq!(
            explanation,
            "the response of the KDC belongs to another request"
        );
    }
}

#[test]
fn a_reply_for_another_key_gives_no_ticket() {
    for (request, reply) in [
        (as_request(key_in("old-keytab"), AS_NONCE), "as-reply"),
        (as_request(key_in("keytab"), TGS_NONCE), "tgs-reply"),
        (tgs_request(SERVICE, AS_NONCE), "as-reply"),
    ] {
        let error = error_of(&request, &recorded(reply));
        assert!(matches!(error, MessageError::Invalid(_)), "{error:?}");
    }
}

#[test]
fn a_truncated_reply_gives_no_ticket() {
    for (request, reply) in exchanges() {
        for length in 0..reply.len() {
            assert!(request.ticket(&reply[..length]).is_err(), "{length}");
        }
    }
}

#[test]
fn corruption_of_the_encrypted_part_is_detected_and_elsewhere_causes_no_panic() {
    // The encrypted part ends the reply, and is longer than this.
    const ENCRYPTED_BYTES: usize = 150;
    for (request, reply) in exchanges() {
        for place in 0..reply.len() {
            let mut damaged = reply.clone();
            damaged[place] ^= 0xff;
            let is_refused = request.ticket(&damaged).is_err();
            assert!(
                is_refused || place < reply.len() - ENCRYPTED_BYTES,
                "{place}"
            );
        }
    }
}

#[test]
fn the_first_sasl_message_matches_the_recorded_one_except_for_its_random_part() {
    let accepted = recorded("first-message");
    let message = service_ticket()
        .first_message(&login_key(), time_of_recording())
        .unwrap();
    assert_eq!(message.len(), accepted.len());

    // The encrypted authenticator ends the message, and is shorter than this.
    const ENCRYPTED_BYTES: usize = 200;
    let fixed = message.len() - ENCRYPTED_BYTES;
    assert_eq!(message[..fixed], accepted[..fixed]);
}

#[test]
fn the_reply_to_a_security_layer_offer_matches_the_recorded_one() {
    let answer = login_key().answer_offer(&recorded("offer"));
    assert_eq!(answer, Ok(recorded("answer")));
}

#[test]
fn a_security_layer_offer_without_a_valid_checksum_is_rejected() {
    const HEADER_BYTES: usize = 16;
    let offer = recorded("offer");

    let other_key = service_ticket().new_login_key(|bytes| bytes.fill(8));
    assert!(other_key.answer_offer(&offer).is_err());
    assert!(login_key().answer_offer(&recorded("answer")).is_err());

    for place in 0..offer.len() {
        assert!(
            login_key().answer_offer(&offer[..place]).is_err(),
            "{place}"
        );
        let mut damaged = offer.clone();
        damaged[place] ^= 0xff;
        let is_refused = login_key().answer_offer(&damaged).is_err();
        assert!(is_refused || place < HEADER_BYTES, "{place}");
    }
}

#[test]
fn a_ticket_is_renewed_after_half_its_lifetime_and_used_until_it_expires() {
    let start = Instant::now();
    let after = |seconds| start + Duration::from_secs(seconds);
    let refusal = NoTicket::Other("refused".to_owned());
    let silence = NoTicket::KdcsUnresponsive("a: timed out".to_owned());

    let mut kept = CachedTicket::default();
    assert!(kept.needs_request(start));
    kept.take(Ok(service_ticket()), start, after(5), 0.0);
    assert!(!kept.needs_request(after(299)));
    assert!(kept.needs_request(after(300)));

    // Only the pauses after rejections grow.
    for (reason, failed_at, pause) in [
        (&refusal, 300, 2),
        (&silence, 310, 1),
        (&refusal, 320, 4),
        (&silence, 330, 1),
    ] {
        kept.take(Err(reason.clone()), start, after(failed_at), 0.0);
        assert!(!kept.needs_request(after(failed_at + pause - 1)));
        assert!(kept.needs_request(after(failed_at + pause)));
    }

    assert!(kept.ticket(after(599)).is_ok());
    assert_eq!(kept.ticket(after(600)).map(drop), Err(silence));
}

#[test]
fn background_renewal_retries_an_unresponsive_kdc_and_stops_on_rejection_or_expiry() {
    let start = Instant::now();
    let after = |seconds| start + Duration::from_secs(seconds);

    let mut kept = CachedTicket::default();
    assert_eq!(kept.next_renewal(start), None);
    kept.take(Ok(service_ticket()), start, start, 0.0);
    assert_eq!(kept.next_renewal(start), Some(after(300)));

    let silence = NoTicket::KdcsUnresponsive(String::new());
    kept.take(Err(silence), after(300), after(310), 0.0);
    assert_eq!(kept.next_renewal(after(310)), Some(after(340)));
    assert_eq!(kept.next_renewal(after(570)), None);

    let refusal = NoTicket::Other(String::new());
    kept.take(Err(refusal), after(340), after(340), 0.0);
    assert_eq!(kept.next_renewal(after(340)), None);
}

#[test]
fn a_kdc_names_the_type_of_the_key_with_and_without_preauthentication() {
    for name in ["preauthentication-required", "as-reply"] {
        let response = recorded(name);
        assert_eq!(named_key_types(&response), [KeyType::Aes256Sha1], "{name}");

        for place in 0..response.len() {
            let mut damaged = response.clone();
            damaged[place] ^= 0xff;
            drop(named_key_types(&damaged));
        }
    }
    assert!(named_key_types(&recorded("unknown-principal")).is_empty());
}

/// The samples of appendix A. Each plaintext counts up from 0.
#[test]
fn aes_with_sha2_matches_the_test_vectors_of_rfc_8009() {
    const USAGE: i32 = 2;
    let key_of = |suite| match suite {
        AesSha2::Aes128 => hex("3705d96080c17728a0e800eab6e0d23c"),
        AesSha2::Aes256 => hex("6d404d37faf79f9df0d33568d320669800eb4836472ea8a026d16b7182460c52"),
    };

    for (suite, length, confounder, cipher) in [
        (
            AesSha2::Aes128,
            0,
            "7e5895eaf2672435bad817f545a37148",
            "ef85fb890bb8472f4dab20394dca781dad877eda39d50c870c0d5a0a8e48c718",
        ),
        (
            AesSha2::Aes128,
            6,
            "7bca285e2fd4130fb55b1a5c83bc5b24",
            "84d7f30754ed987bab0bf3506beb09cfb55402cef7e6877ce99e247e52d16ed4421dfdf8976c",
        ),
        (
            AesSha2::Aes256,
            16,
            "53bf8a0d105265d4e276428624ce5e63",
            "bc47ffec7998eb91e8115cf8d19dac4bbbe2e163e87dd37f49beca92027764f6\
             8cf51f14d798c2273f35df574d1f932e40c4ff255b36a266",
        ),
        (
            AesSha2::Aes256,
            21,
            "763e65367e864f02f55153c7e3b58af1",
            "40013e2df58e8751957d2878bcd2d6fe101ccfd556cb1eae79db3c3ee86429f2b2a602ac86\
             fef6ecb647d6295fae077a1feb517508d2c16b4192e01f62",
        ),
    ] {
        let (key, cipher) = (key_of(suite), hex(cipher));
        let plain: Vec<u8> = (0..length).collect();
        let encrypted = suite.encrypt(&key, USAGE, hex(confounder).try_into().unwrap(), &plain);
        assert_eq!(encrypted.as_ref(), Some(&cipher));
        assert_eq!(suite.decrypt(&key, USAGE, &cipher), Some(plain));

        for place in 0..cipher.len() {
            let mut damaged = cipher.clone();
            damaged[place] ^= 1;
            assert_eq!(suite.decrypt(&key, USAGE, &damaged), None);
            assert_eq!(suite.decrypt(&key, USAGE, &cipher[..place]), None);
        }
    }

    let plain: Vec<u8> = (0..21).collect();
    for (suite, checksum) in [
        (AesSha2::Aes128, "d78367186643d67b411cba9139fc1dee"),
        (
            AesSha2::Aes256,
            "45ee791567eefca37f4ac1e0222de80d43c3bfa06699672a",
        ),
    ] {
        assert_eq!(suite.checksum(&key_of(suite), USAGE, &plain), hex(checksum));
    }
}

/// A Kerberos client whose only KDC accepts connections but never responds.
struct UnresponsiveRealm {
    kerberos: Kerberos,
    kdc: TcpListener,
    _keytab: NamedTempFile,
}

impl UnresponsiveRealm {
    async fn new(limit: Duration) -> Self {
        let kdc = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let file = NamedTempFile::new().unwrap();
        std::fs::write(file.path(), recorded("keytab")).unwrap();

        let keytab = Keytab {
            file: file.path().to_owned(),
            service: "kafka".to_owned(),
            kdcs: vec![kdc.local_addr().unwrap().to_string()],
        };
        Self {
            kerberos: Kerberos::new(CLIENT, keytab, limit),
            kdc,
            _keytab: file,
        }
    }
}

#[tokio::test]
async fn a_valid_ticket_is_used_without_waiting_for_any_pending_kdc_request() {
    let realm = UnresponsiveRealm::new(Duration::from_secs(3_600)).await;
    let mut ticket = service_ticket();
    ticket.lifetime = Duration::from_secs(30);
    let requested_at = Instant::now().checked_sub(ticket.lifetime / 2).unwrap();
    realm
        .kerberos
        .kept(SERVICE)
        .lock()
        .take(Ok(ticket), requested_at, requested_at, 0.0);

    let with_ticket = async {
        let _request = realm.kdc.accept().await.unwrap();
        realm.kerberos.prepare("broker:9092").await
    };
    tokio::select! {
        other = realm.kerberos.prepare("other:9092") => panic!("{other:?}"),
        prepared = timeout(Duration::from_secs(300), with_ticket) => prepared.unwrap().unwrap(),
    }
    assert!(realm.kerberos.services.lock()[SERVICE].request.is_some());
}

#[tokio::test]
async fn the_authentication_error_names_the_unresponsive_kdc() {
    let realm = UnresponsiveRealm::new(Duration::from_millis(10)).await;
    let address = realm.kdc.local_addr().unwrap();

    let error = realm.kerberos.prepare("broker:9092").await.unwrap_err();
    let LoginError::NoKdc { failures, .. } = error else {
        panic!("{error:?}");
    };
    assert_eq!(failures, format!("{address}: timed out"));
    assert_eq!(realm.kerberos.describe_kdcs(), format!("the KDC {address}"));
}

#[test]
fn the_service_principal_has_the_broker_host_in_lower_case() {
    for (broker, service) in [
        ("Broker.Example:9092", "kafka/broker.example"),
        ("broker", "kafka/broker"),
        ("[::1]:9092", "kafka/::1"),
    ] {
        assert_eq!(service_name("kafka", broker), service);
    }
}
