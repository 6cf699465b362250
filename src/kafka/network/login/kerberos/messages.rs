//! Builds and verifies the messages of Kerberos (RFC 4120) and of its SASL mechanism GSSAPI (RFC
//! 4121, RFC 4752). The picky-krb crate provides their ASN.1 encoding. The caller supplies the time
//! and sends the messages.

use std::time::{Duration, SystemTime};

use picky_asn1::bit_string::BitString;
use picky_asn1::date::GeneralizedTime;
use picky_asn1::restricted_string::Ia5String;
use picky_asn1::wrapper::{
    Asn1SequenceOf, BitStringAsn1, IntegerAsn1, ObjectIdentifierAsn1, OctetStringAsn1, Optional,
};
use picky_asn1_der::{from_bytes, to_vec};
use picky_krb::constants::key_usages as usage;
use picky_krb::constants::types::{AP_REQ_MSG_TYPE, AS_REQ_MSG_TYPE, TGS_REQ_MSG_TYPE};
use picky_krb::data_types::{
    self, Authenticator, AuthenticatorInner, Checksum, EncryptedData, EncryptionKey,
    EtypeInfo2Entry, KerberosTime, PaData, PaEncTsEnc, PrincipalName, Realm,
};
use picky_krb::gss_api::{ApplicationTag0, KrbMessage, WrapToken};
use picky_krb::messages::{
    ApReq, ApReqInner, AsRep, AsReq, EncAsRepPart, EncKdcRepPart, EncTgsRepPart, KdcRep, KdcReq,
    KdcReqBody, KrbError, TgsRep, TgsReq,
};
use serde::Serialize;
use time::OffsetDateTime;
use zeroize::Zeroizing;

use super::key::{Key, KeyType};

const PROTOCOL_VERSION: u8 = 5;
const PA_TGS_REQ: u8 = 1;
const PA_ENC_TIMESTAMP: u8 = 2;
const PA_ETYPE_INFO2: u8 = 19;
const NT_PRINCIPAL: u8 = 1;
const NT_SERVICE_AND_HOST: u8 = 3;
const NO_OPTIONS: [u8; 4] = [0; 4];
/// The option with which a KDC may refer to another realm (RFC 6806, 3).
const CANONICALIZE: [u8; 4] = [0, 1, 0, 0];
const KERBEROS_OID: &str = "1.2.840.113554.1.2.2";
/// The type of the checksum field that carries the flags of GSS-API (RFC 4121, 4.1.1).
const GSS_CHECKSUM: u32 = 0x8003;
/// The lifetime that is requested. The KDC shortens it to its own limit.
const LIFETIME: Duration = Duration::from_secs(86_400);

// The error codes of a KDC (RFC 4120, 7.5.9).
const CLIENT_UNKNOWN: u32 = 6;
const SERVICE_UNKNOWN: u32 = 7;
const NEVER_VALID: u32 = 11;
const POLICY: u32 = 12;
const KEY_TYPE_UNSUPPORTED: u32 = 14;
const CLIENT_REVOKED: u32 = 18;
const KEY_EXPIRED: u32 = 23;
const PREAUTH_FAILED: u32 = 24;
const PREAUTH_REQUIRED: u32 = 25;
const PATH_NOT_ACCEPTED: u32 = 28;
const OUT_OF_SERVICE: u32 = 29;
const BAD_INTEGRITY: u32 = 31;
const TICKET_EXPIRED: u32 = 32;
const TICKET_NOT_YET_VALID: u32 = 33;
const CLOCK_SKEW: u32 = 37;
const WRONG_REALM: u32 = 68;

#[derive(Debug, PartialEq, Eq)]
pub(super) enum MessageError {
    /// The error code of the KDC.
    Refused(u32),
    Invalid(String),
}

impl MessageError {
    pub(super) fn is_unknown_service(&self) -> bool {
        *self == Self::Refused(SERVICE_UNKNOWN)
    }

    /// The cause and the remedy, for a request for a ticket of `service`.
    pub(super) fn explain(self, service: &str) -> String {
        let code = match self {
            Self::Refused(code) => code,
            Self::Invalid(why) => return why,
        };

        match code {
            CLIENT_UNKNOWN | WRONG_REALM => {
                "the KDC does not know this principal: check its name and its realm".to_owned()
            }
            SERVICE_UNKNOWN if granted_realm(service).is_some() => format!(
                "the KDC does not know {service}, so these realms have no trust: check \
                 [domain_realm] and [capaths] in krb5.conf"
            ),
            SERVICE_UNKNOWN => format!(
                "the KDC does not know {service}: check the service name, use the broker's full \
                 host name, and name its realm in [domain_realm] of krb5.conf if it is another one"
            ),
            POLICY | PATH_NOT_ACCEPTED => format!(
                "a policy of the KDC forbids a ticket for {service}: the KDC's log has the rule"
            ),
            KEY_TYPE_UNSUPPORTED => {
                "the KDC has no AES key for this principal or for the brokers, among the \
                 encryption types that krb5.conf allows"
                    .to_owned()
            }
            CLIENT_REVOKED | KEY_EXPIRED => {
                "the KDC has locked this principal, or its key has expired".to_owned()
            }
            BAD_INTEGRITY if granted_realm(service).is_none() => format!(
                "the KDC of {service} cannot decrypt the ticket-granting ticket: both realms of a \
                 trust need the same key"
            ),
            PREAUTH_FAILED | PREAUTH_REQUIRED | BAD_INTEGRITY => {
                "the key in the keytab does not match the KDC: export the keytab again".to_owned()
            }
            NEVER_VALID | TICKET_EXPIRED | TICKET_NOT_YET_VALID | CLOCK_SKEW => {
                "the clock skew between this host and the KDC is too great: synchronize both clocks"
                    .to_owned()
            }
            _ => format!("the KDC responds with error {code} of RFC 4120"),
        }
    }
}

impl<E: std::error::Error> From<E> for MessageError {
    fn from(error: E) -> Self {
        Self::Invalid(error.to_string())
    }
}

type Result<T> = std::result::Result<T, MessageError>;

fn invalid(why: &str) -> MessageError {
    MessageError::Invalid(why.to_owned())
}

/// DER wants the shortest form of a number: no leading zero bytes, but at least one byte.
fn integer<T: From<IntegerAsn1>>(number: impl Into<u32>) -> T {
    let [high @ .., lowest] = number.into().to_be_bytes();
    let significant = high.into_iter().skip_while(|byte| *byte == 0);
    IntegerAsn1::from_bytes_be_unsigned(significant.chain([lowest]).collect()).into()
}

fn present<V, T: From<V>>(value: V) -> Optional<Option<T>> {
    Optional(Some(value.into()))
}

fn text(text: &str) -> Result<Realm> {
    Ok(Ia5String::from_string(text.to_owned())?.into())
}

fn principal(name: &str) -> Result<PrincipalName> {
    Ok(PrincipalName {
        name_type: integer(NT_PRINCIPAL),
        name_string: Asn1SequenceOf(name.split('/').map(text).collect::<Result<_>>()?).into(),
    })
}

fn seconds(time: SystemTime) -> KerberosTime {
    GeneralizedTime::from(OffsetDateTime::from(time)).into()
}

fn micros(time: SystemTime) -> IntegerAsn1 {
    integer(OffsetDateTime::from(time).microsecond())
}

fn flags(bits: [u8; 4]) -> BitStringAsn1 {
    BitString::with_bytes(bits.to_vec()).into()
}

/// The service that grants the tickets of `realm`.
pub(super) fn granting_service(realm: &str) -> String {
    format!("krbtgt/{realm}")
}

/// The realm whose tickets `service` grants; `None` for another service.
pub(super) fn granted_realm(service: &str) -> Option<&str> {
    service.strip_prefix("krbtgt/")
}

fn key_type(number: &IntegerAsn1) -> Option<KeyType> {
    match number.0.as_slice() {
        [number] => KeyType::of((*number).into()),
        _ => None,
    }
}

fn encrypted(key: &Key, usage: i32, value: &impl Serialize) -> Result<EncryptedData> {
    let plain = Zeroizing::new(to_vec(value)?);
    Ok(EncryptedData {
        etype: integer(key.kind.number()),
        kvno: Optional(None),
        cipher: OctetStringAsn1(key.encrypt(usage, &plain)?).into(),
    })
}

/// The subkey for one authentication to a broker.
pub(super) struct LoginKey(Key);

impl LoginKey {
    /// The checksum of a wrap token, which covers the payload and the header (RFC 4121, 4.2.4).
    fn sign_token(&self, usage: i32, payload: &[u8], flags: u8, sequence: u64) -> Result<Vec<u8>> {
        let token = WrapToken {
            flags,
            ..WrapToken::with_seq_number(sequence)
        };
        Ok(self
            .0
            .checksum(usage, &[payload, &token.header()].concat())?)
    }

    /// Verifies that the broker's offer of security layers is signed with this key, and returns the
    /// reply that chooses no layer.
    pub(super) fn answer_offer(&self, offer: &[u8]) -> Result<Vec<u8>> {
        const NO_LAYER: [u8; 4] = [1, 0, 0, 0];
        const SENT_BY_ACCEPTOR: u8 = 1;

        // picky-krb puts everything after the header into `checksum`. The sender may have rotated
        // these bytes to the right by `rrc` positions.
        let token = WrapToken::decode(offer)?;
        let mut body = token.checksum;
        let rotation = usize::from(token.rrc).checked_rem(body.len()).unwrap_or(0);
        body.rotate_left(rotation);
        let (layers, checksum) = body.split_at_checked(NO_LAYER.len()).unwrap_or_default();

        // The key is used for this one comparison only, so its timing tells an attacker nothing.
        let expected = self.sign_token(
            usage::ACCEPTOR_SEAL,
            layers,
            SENT_BY_ACCEPTOR,
            token.seq_num,
        )?;
        if checksum != expected {
            return Err(invalid(
                "the broker does not prove that it has the key of the service",
            ));
        }

        let signature = self.sign_token(usage::INITIATOR_SEAL, &NO_LAYER, 0, 0)?;
        let answer = WrapToken {
            flags: 0,
            ec: signature.len().try_into()?,
            ..WrapToken::with_seq_number(0)
        };
        Ok([answer.header().as_slice(), &NO_LAYER, &signature].concat())
    }
}

#[derive(Clone)]
pub(super) struct Ticket {
    /// The service principal that accepts the ticket, without its realm.
    pub(super) service: String,
    client_name: PrincipalName,
    client_realm: Realm,
    /// The ticket as the KDC has encrypted it for the service.
    sealed: data_types::Ticket,
    session_key: Key,
    pub(super) lifetime: Duration,
}

fn checksum_field(kind: u32, bytes: Vec<u8>) -> Checksum {
    Checksum {
        cksumtype: integer(kind),
        checksum: OctetStringAsn1(bytes).into(),
    }
}

impl Ticket {
    /// The ticket with the proof that we have its session key (AP-REQ).
    fn with_authenticator(
        &self,
        usage: i32,
        checksum: Checksum,
        subkey: Option<&Key>,
        now: SystemTime,
    ) -> Result<ApReq> {
        let subkey = subkey.map(|key| {
            EncryptionKey {
                key_type: integer(key.kind.number()),
                key_value: OctetStringAsn1(key.bytes.to_vec()).into(),
            }
            .into()
        });
        let authenticator = Authenticator::from(AuthenticatorInner {
            authenticator_vno: integer(PROTOCOL_VERSION),
            crealm: self.client_realm.clone().into(),
            cname: self.client_name.clone().into(),
            cksum: present(checksum),
            cusec: micros(now).into(),
            ctime: seconds(now).into(),
            subkey: Optional(subkey),
            seq_number: Optional(Some(integer(0_u8))),
            authorization_data: Optional(None),
        });

        Ok(ApReq::from(ApReqInner {
            pvno: integer(PROTOCOL_VERSION),
            msg_type: integer(AP_REQ_MSG_TYPE),
            ap_options: flags(NO_OPTIONS).into(),
            ticket: self.sealed.clone().into(),
            authenticator: encrypted(&self.session_key, usage, &authenticator)?.into(),
        }))
    }

    /// A new subkey for one authentication, of the same type as the session key.
    pub(super) fn new_login_key(&self, fill_randomly: impl FnOnce(&mut [u8])) -> LoginKey {
        let mut key = self.session_key.clone();
        fill_randomly(key.bytes.as_mut_slice());
        LoginKey(key)
    }

    /// The first message to a broker. It tells the broker the subkey for this authentication.
    pub(super) fn first_message(&self, login_key: &LoginKey, now: SystemTime) -> Result<Vec<u8>> {
        // No channel bindings, and the flags for integrity and confidentiality (RFC 4121, 4.1.1).
        let gss_fields = [[16, 0, 0, 0].as_slice(), &[0; 16], &[0x30, 0, 0, 0]].concat();
        let checksum = checksum_field(GSS_CHECKSUM, gss_fields);

        let oid = KERBEROS_OID.try_into().map_err(|_| invalid("no OID"))?;
        let message = KrbMessage {
            krb5_oid: ObjectIdentifierAsn1(oid),
            krb5_token_id: [1, 0],
            krb_msg: self.with_authenticator(
                usage::AP_REQ_AUTHENTICATOR,
                checksum,
                Some(&login_key.0),
                now,
            )?,
        };
        Ok(to_vec(&ApplicationTag0(message))?)
    }
}

/// A request to a KDC.
pub(super) struct TicketRequest {
    pub(super) bytes: Vec<u8>,
    service: String,
    nonce: u32,
    reply_key: Key,
    /// The key usage with which the KDC encrypts its reply.
    reply_usage: i32,
}

/// The parameters that every request to a KDC contains.
pub(super) struct RequestParams {
    /// The preferred type comes first.
    pub(super) key_types: Vec<KeyType>,
    pub(super) now: SystemTime,
    pub(super) nonce: u32,
}

/// Where a KDC looks for a service.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Lookup {
    Exact,
    /// The KDC may refer to the realm of the service's host.
    AnyRealm,
}

fn request_body(service: &str, realm: &str, terms: &RequestParams) -> Result<KdcReqBody> {
    let kinds = terms.key_types.iter();
    let kinds: Vec<IntegerAsn1> = kinds.map(|kind| integer(kind.number())).collect();

    Ok(KdcReqBody {
        kdc_options: flags(NO_OPTIONS).into(),
        cname: Optional(None),
        realm: text(realm)?.into(),
        sname: present(principal(service)?),
        from: Optional(None),
        till: seconds(terms.now + LIFETIME).into(),
        rtime: Optional(None),
        nonce: integer(terms.nonce),
        etype: Asn1SequenceOf(kinds).into(),
        addresses: Optional(None),
        enc_authorization_data: Optional(None),
        additional_tickets: Optional(None),
    })
}

fn request(kind: u8, body: &KdcReqBody, proof_kind: u8, proof: &impl Serialize) -> Result<KdcReq> {
    let proof = PaData {
        padata_type: integer(proof_kind),
        padata_data: OctetStringAsn1(to_vec(proof)?).into(),
    };
    Ok(KdcReq {
        pvno: integer(PROTOCOL_VERSION),
        msg_type: integer(kind),
        padata: present(Asn1SequenceOf(vec![proof])),
        req_body: body.clone().into(),
    })
}

fn initial_body(client: &str, realm: &str, terms: &RequestParams) -> Result<KdcReqBody> {
    Ok(KdcReqBody {
        cname: present(principal(client)?),
        ..request_body(&granting_service(realm), realm, terms)?
    })
}

/// An AS-REQ without pre-authentication, which a KDC does not count as a failed attempt.
/// [`named_key_types`] reads the response.
pub(super) fn key_type_question(
    client: &str,
    realm: &str,
    terms: &RequestParams,
) -> Result<Vec<u8>> {
    Ok(to_vec(&AsReq::from(KdcReq {
        pvno: integer(PROTOCOL_VERSION),
        msg_type: integer(AS_REQ_MSG_TYPE),
        padata: Optional(None),
        req_body: initial_body(client, realm, terms)?.into(),
    }))?)
}

/// Reads the response to `key_type_question`: the types of the client's keys at the KDC, as far as
/// it names them. If the response already contains a ticket, that is not used, because a service
/// can demand a ticket that was obtained with pre-authentication.
pub(super) fn named_key_types(response: &[u8]) -> Vec<KeyType> {
    if let Ok(reply) = from_bytes::<AsRep>(response) {
        return Vec::from_iter(key_type(&reply.0.enc_part.0.etype.0));
    }

    let hints = key_hints(response).unwrap_or_default();
    let kinds = hints.iter().filter_map(|hint| key_type(&hint.etype.0));
    kinds.collect()
}

/// The ETYPE-INFO2 in a demand for pre-authentication (RFC 4120, 5.2.7.5).
fn key_hints(response: &[u8]) -> Option<Vec<EtypeInfo2Entry>> {
    let details = from_bytes::<KrbError>(response).ok()?.0.e_data.0?;
    let methods: Asn1SequenceOf<PaData> = from_bytes(&details.0.0).ok()?;

    let mut methods = methods.0.into_iter();
    let method = methods.find(|method| method.padata_type.0.0 == [PA_ETYPE_INFO2])?;
    let hints: Asn1SequenceOf<EtypeInfo2Entry> = from_bytes(&method.padata_data.0.0).ok()?;
    Some(hints.0)
}

fn error_code(response: &[u8]) -> Option<u32> {
    Some(from_bytes::<KrbError>(response).ok()?.0.error_code.0)
}

/// True if the KDC reports that it is out of service, for example because its database is
/// unavailable.
pub(super) fn is_out_of_service(response: &[u8]) -> bool {
    error_code(response) == Some(OUT_OF_SERVICE)
}

impl TicketRequest {
    /// The request for a ticket-granting ticket (AS-REQ), with the encrypted time as a proof of the
    /// key.
    pub(super) fn initial(
        client: &str,
        realm: &str,
        key: Key,
        mut terms: RequestParams,
    ) -> Result<Self> {
        // The KDC encrypts its response with the first type.
        terms.key_types.sort_by_key(|kind| *kind != key.kind);
        let body = initial_body(client, realm, &terms)?;

        let timestamp = PaEncTsEnc {
            patimestamp: seconds(terms.now).into(),
            pausec: present(micros(terms.now)),
        };
        let proof = encrypted(&key, usage::AS_REQ_TIMESTAMP, &timestamp)?;

        let request = request(AS_REQ_MSG_TYPE, &body, PA_ENC_TIMESTAMP, &proof)?;
        Ok(Self {
            bytes: to_vec(&AsReq::from(request))?,
            service: granting_service(realm),
            nonce: terms.nonce,
            reply_key: key,
            reply_usage: usage::AS_REP_ENC,
        })
    }

    /// The request for the ticket of a service (TGS-REQ).
    pub(super) fn for_service(
        service: &str,
        realm: &str,
        lookup: Lookup,
        granting: &Ticket,
        terms: &RequestParams,
    ) -> Result<Self> {
        let mut body = request_body(service, realm, terms)?;
        if lookup == Lookup::AnyRealm {
            body.kdc_options = flags(CANONICALIZE).into();
            body.sname = present(PrincipalName {
                name_type: integer(NT_SERVICE_AND_HOST),
                ..principal(service)?
            });
        }

        // The checksum ties the proof to this body.
        let key = &granting.session_key;
        let checksum_usage = usage::TGS_REQ_PA_DATA_AP_REQ_AUTHENTICATOR_CKSUM;
        let checksum = checksum_field(
            key.kind.checksum_number(),
            key.checksum(checksum_usage, &to_vec(&body)?)?,
        );
        let proof_usage = usage::TGS_REQ_PA_DATA_AP_REQ_AUTHENTICATOR;
        let proof = granting.with_authenticator(proof_usage, checksum, None, terms.now)?;

        let request = request(TGS_REQ_MSG_TYPE, &body, PA_TGS_REQ, &proof)?;
        Ok(Self {
            bytes: to_vec(&TgsReq::from(request))?,
            service: service.to_owned(),
            nonce: terms.nonce,
            reply_key: key.clone(),
            reply_usage: usage::TGS_REP_ENC_SESSION_KEY,
        })
    }

    /// The ticket in the KDC's response to this request: that of the service, or a referral.
    pub(super) fn ticket(&self, response: &[u8]) -> Result<Ticket> {
        if let Some(code) = error_code(response) {
            return Err(MessageError::Refused(code));
        }
        let reply: KdcRep = from_bytes::<AsRep>(response)
            .map(|reply| reply.0)
            .or_else(|_| from_bytes::<TgsRep>(response).map(|reply| reply.0))?;

        let cipher = &reply.enc_part.0.cipher.0.0;
        let plain = self.reply_key.decrypt(self.reply_usage, cipher)?;
        // Accept either ASN.1 tag, because MIT's KDC uses that of a TGS reply in AS replies too.
        let part = from_bytes::<EncAsRepPart>(&plain)
            .map(|part| part.0)
            .or_else(|_| from_bytes::<EncTgsRepPart>(&plain).map(|part| part.0))?;
        let service = self
            .answered_service(&part)
            .ok_or_else(|| invalid("the response of the KDC belongs to another request"))?;

        // `auth_time` is that of the ticket-granting ticket, which can be hours old. A KDC leaves
        // out `start_time` if both are equal (RFC 4120, 5.3).
        let start_time = part.start_time.0.map_or(part.auth_time.0, |time| time.0);
        let end_time = OffsetDateTime::try_from(part.end_time.0.0)?;
        let lifetime = end_time - OffsetDateTime::try_from(start_time.0)?;

        let key = &part.key.0;
        let session_key =
            key_type(&key.key_type.0).and_then(|kind| Key::new(kind, &key.key_value.0.0));
        Ok(Ticket {
            service,
            client_name: reply.cname.0,
            client_realm: reply.crealm.0,
            sealed: reply.ticket.0,
            session_key: session_key.ok_or_else(|| invalid("the session key is not an AES key"))?,
            lifetime: LIFETIME.min(lifetime.try_into()?),
        })
    }

    /// The service that the reply's ticket is for. `None` if the nonce belongs to another request,
    /// or if the service is neither the requested one nor a ticket-granting service (a referral).
    fn answered_service(&self, reply: &EncKdcRepPart) -> Option<String> {
        let parts = reply.sname.0.name_string.0.0.iter();
        let service = Vec::from_iter(parts.map(|part| part.0.to_string())).join("/");

        let is_expected = service == self.service || granted_realm(&service).is_some();
        let is_current = reply.nonce.0 == integer::<IntegerAsn1>(self.nonce);
        (is_expected && is_current).then_some(service)
    }
}
