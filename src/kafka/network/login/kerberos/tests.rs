//! Tests the protocol by the bytes of a real KDC. `tests/data/kerberos.hex` says how they were
//! recorded.

use std::time::{Duration, SystemTime};

use picky_asn1_der::from_bytes;
use picky_krb::messages::{AsReq, TgsReq};
use tempfile::NamedTempFile;
use tokio::net::TcpListener;
use tokio::time::{Instant, timeout};
use truemirror_config::Keytab;

use super::kept_ticket::{KeptTicket, NoTicket};
use super::messages::{Key, MessageError, Ticket, TicketRequest};
use super::{Kerberos, keytab, lock, service_name};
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
    let byte = |at| u8::from_str_radix(&digits[at..at + 2], 16).unwrap();
    (0..digits.len()).step_by(2).map(byte).collect()
}

fn time_of_recording() -> SystemTime {
    let seconds = u64::from_be_bytes(recorded("unix-time").try_into().unwrap());
    SystemTime::UNIX_EPOCH + Duration::from_secs(seconds)
}

fn key_in(keytab_name: &str) -> Key {
    keytab::key_of(&recorded(keytab_name), CLIENT).unwrap().1
}

fn as_request(key: Key, nonce: u32) -> TicketRequest {
    TicketRequest::initial(CLIENT, REALM, key, time_of_recording(), nonce).unwrap()
}

fn tgs_request(service: &str, nonce: u32) -> TicketRequest {
    let request = as_request(key_in("keytab"), AS_NONCE);
    let granting = request.ticket(&recorded("as-reply")).unwrap();
    TicketRequest::for_service(service, REALM, granting, time_of_recording(), nonce).unwrap()
}

fn service_ticket() -> Ticket {
    let request = tgs_request(SERVICE, TGS_NONCE);
    request.ticket(&recorded("tgs-reply")).unwrap()
}

fn login_key() -> Key {
    Key::new(18, &[7; 32]).unwrap()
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
fn the_newest_and_strongest_key_of_a_real_keytab_is_taken() {
    // The keytab has the versions 2 and 3, each with both AES types. Only version 3 opens the
    // recorded reply.
    for name in [CLIENT, "mirror/host@TEST"] {
        let (principal, key) = keytab::key_of(&recorded("keytab"), name).unwrap();
        assert_eq!((principal.as_str(), key.kind()), ("mirror/host@TEST", 18));
        assert!(
            as_request(key, AS_NONCE)
                .ticket(&recorded("as-reply"))
                .is_ok()
        );
    }
}

#[test]
fn a_cut_or_damaged_keytab_causes_no_panic() {
    let whole = recorded("keytab");
    for place in 0..whole.len() {
        drop(keytab::key_of(&whole[..place], CLIENT));
        let mut damaged = whole.clone();
        damaged[place] ^= 0xff;
        drop(keytab::key_of(&damaged, CLIENT));
    }

    let cut = keytab::key_of(&whole[..whole.len() - 1], CLIENT);
    assert_eq!(cut.map(drop).unwrap_err(), "is no keytab");
}

// Only the bodies can be compared: the encryption of the proof beside them has random bytes.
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
fn both_replies_give_a_ticket_with_the_lifetime_of_the_realm() {
    for (request, reply) in exchanges() {
        assert_eq!(request.ticket(&reply).unwrap().lifetime, LIFETIME);
    }
}

#[test]
fn each_refusal_names_its_remedy() {
    let request = as_request(key_in("keytab"), AS_NONCE);
    for (name, code, remedy) in [
        ("unknown-principal", 6, "check its name and its realm"),
        ("unknown-service", 7, "does not know other/broker@TEST"),
        ("locked-principal", 18, "has locked this principal"),
        ("wrong-key", 24, "export the keytab again"),
        ("preauthentication-required", 25, "export the keytab again"),
        ("wrong-clock", 37, "the clocks of this host and of the KDC"),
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
fn a_cut_reply_gives_no_ticket() {
    for (request, reply) in exchanges() {
        for length in 0..reply.len() {
            assert!(request.ticket(&reply[..length]).is_err(), "{length}");
        }
    }
}

#[test]
fn damage_to_the_encrypted_part_is_noticed_and_other_damage_causes_no_panic() {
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
fn the_first_message_to_a_broker_differs_from_the_accepted_one_only_in_its_random_part() {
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
fn an_offer_gets_the_answer_that_the_service_accepted() {
    let answer = login_key().answer_offer(&recorded("offer"));
    assert_eq!(answer, Ok(recorded("answer")));
}

#[test]
fn an_offer_without_proof_of_the_key_gets_no_answer() {
    const HEADER_BYTES: usize = 16;
    let offer = recorded("offer");

    let other_key = Key::new(18, &[8; 32]).unwrap();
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
fn a_ticket_is_renewed_at_half_time_and_serves_until_its_end() {
    let start = Instant::now();
    let after = |seconds| start + Duration::from_secs(seconds);
    let refusal = NoTicket::Other("refused".to_owned());
    let silence = NoTicket::KdcsSilent("a: timed out".to_owned());

    let mut kept = KeptTicket::default();
    assert!(kept.needs_request(start));
    kept.take(Ok(service_ticket()), start, after(5), 0.0);
    assert!(!kept.needs_request(after(299)));
    assert!(kept.needs_request(after(300)));

    // Only the pauses after refusals grow.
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

/// A login whose only KDC accepts connections and says nothing.
struct SilentRealm {
    kerberos: Kerberos,
    kdc: TcpListener,
    _keytab: NamedTempFile,
}

impl SilentRealm {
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
async fn a_valid_ticket_waits_neither_for_its_renewal_nor_for_the_login_at_another_broker() {
    let realm = SilentRealm::new(Duration::from_secs(3_600)).await;
    let mut ticket = service_ticket();
    ticket.lifetime = Duration::from_secs(30);
    let requested_at = Instant::now().checked_sub(ticket.lifetime / 2).unwrap();
    lock(&realm.kerberos.kept(SERVICE)).take(Ok(ticket), requested_at, requested_at, 0.0);

    let with_ticket = async {
        let _request = realm.kdc.accept().await.unwrap();
        realm.kerberos.prepare("broker:9092").await
    };
    tokio::select! {
        other = realm.kerberos.prepare("other:9092") => panic!("{other:?}"),
        prepared = timeout(Duration::from_secs(300), with_ticket) => prepared.unwrap().unwrap(),
    }
    assert!(lock(&realm.kerberos.services)[SERVICE].request.is_some());
}

#[tokio::test]
async fn a_login_without_a_kdc_names_it() {
    let realm = SilentRealm::new(Duration::from_millis(10)).await;
    let address = realm.kdc.local_addr().unwrap();

    let error = realm.kerberos.prepare("broker:9092").await.unwrap_err();
    let LoginError::NoKdc { failures, .. } = error else {
        panic!("{error:?}");
    };
    assert_eq!(failures, format!("{address}: timed out"));
    assert_eq!(realm.kerberos.kdcs_in_words(), format!("the KDC {address}"));
}

#[test]
fn the_service_has_the_host_of_the_broker_in_lower_case() {
    for (broker, service) in [
        ("Broker.Example:9092", "kafka/broker.example"),
        ("broker", "kafka/broker"),
        ("[::1]:9092", "kafka/::1"),
    ] {
        assert_eq!(service_name("kafka", broker), service);
    }
}
