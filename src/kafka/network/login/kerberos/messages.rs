//! The messages of Kerberos (RFC 4120) and of its SASL mechanism (RFC 4121, RFC 4752). The crate
//! picky-krb has their encoding and all cryptography. Must not send a message.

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
use picky_krb::crypto::CipherSuite;
use picky_krb::data_types::{
    Authenticator, AuthenticatorInner, Checksum, EncryptedData, EncryptionKey, KerberosTime,
    PaData, PaEncTsEnc, PrincipalName, Realm, {self},
};
use picky_krb::gss_api::{ApplicationTag0, KrbMessage, WrapToken};
use picky_krb::messages::{
    ApReq, ApReqInner, AsRep, AsReq, EncAsRepPart, EncTgsRepPart, KdcRep, KdcReq, KdcReqBody,
    KrbError, TgsRep, TgsReq,
};
use serde::Serialize;
use time::OffsetDateTime;
use zeroize::Zeroizing;

const AES_128: u8 = 17;
const AES_256: u8 = 18;
const PA_TGS_REQ: u8 = 1;
const PA_ENC_TIMESTAMP: u8 = 2;
/// The KDC shortens it to its own limit.
const LIFETIME: Duration = Duration::from_secs(86_400);

#[derive(Debug)]
pub(super) enum MessageError {
    /// The error code of the KDC.
    Refused(u32),
    Invalid(String),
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

fn integer<T: From<IntegerAsn1>>(number: impl Into<u32>) -> T {
    let bytes = number
        .into()
        .to_be_bytes()
        .into_iter()
        .enumerate()
        .skip_while(|(place, byte)| *byte == 0 && *place < 3);
    IntegerAsn1::from_bytes_be_unsigned(bytes.map(|(_, byte)| byte).collect()).into()
}

fn present<V, T: From<V>>(value: V) -> Optional<Option<T>> {
    Optional(Some(value.into()))
}

fn text(text: &str) -> Result<Realm> {
    Ok(Ia5String::from_string(text.to_owned())?.into())
}

fn principal(name: &str) -> Result<PrincipalName> {
    Ok(PrincipalName {
        name_type: integer(1_u8),
        name_string: Asn1SequenceOf(name.split('/').map(text).collect::<Result<_>>()?).into(),
    })
}

fn seconds(time: SystemTime) -> KerberosTime {
    GeneralizedTime::from(OffsetDateTime::from(time)).into()
}

fn micros(time: SystemTime) -> IntegerAsn1 {
    integer(OffsetDateTime::from(time).microsecond())
}

fn no_flags() -> BitStringAsn1 {
    BitString::with_bytes(vec![0; 4]).into()
}

#[derive(Clone)]
pub(super) struct Key {
    suite: CipherSuite,
    bytes: Zeroizing<Vec<u8>>,
}

impl Key {
    pub(super) fn new(kind: u8, bytes: &[u8]) -> Option<Self> {
        let suite = match (kind, bytes.len()) {
            (AES_128, 16) => CipherSuite::Aes128CtsHmacSha196,
            (AES_256, 32) => CipherSuite::Aes256CtsHmacSha196,
            _ => return None,
        };
        Some(Self {
            suite,
            bytes: bytes.to_vec().into(),
        })
    }

    pub(super) fn kind(&self) -> u8 {
        (&self.suite).into()
    }

    fn encrypt(&self, usage: i32, value: &impl Serialize) -> Result<EncryptedData> {
        let cipher =
            self.suite
                .cipher()
                .encrypt(&self.bytes, usage, &Zeroizing::new(to_vec(value)?))?;
        Ok(EncryptedData {
            etype: integer(self.kind()),
            kvno: Optional(None),
            cipher: OctetStringAsn1(cipher).into(),
        })
    }

    fn checksum(&self, usage: i32, bytes: &[u8]) -> Result<Vec<u8>> {
        Ok(self
            .suite
            .cipher()
            .checksum_type()
            .hasher()
            .checksum(&self.bytes, usage, bytes)?)
    }

    /// Checks that the broker's offer of security layers has this key, and returns the choice of no
    /// layer.
    pub(super) fn answer_offer(&self, offer: &[u8]) -> Result<Vec<u8>> {
        const NO_LAYER: [u8; 4] = [1, 0, 0, 0];
        const SENT_BY_ACCEPTOR: u8 = 1;
        let signed = |usage, payload: &[u8], flags, number| {
            self.checksum(
                usage,
                &[
                    payload,
                    &WrapToken {
                        flags,
                        ..WrapToken::with_seq_number(number)
                    }
                    .header(),
                ]
                .concat(),
            )
        };
        let WrapToken {
            rrc,
            seq_num,
            checksum: mut body,
            ..
        } = WrapToken::decode(offer)?;
        let rotation = usize::from(rrc).checked_rem(body.len()).unwrap_or(0);
        body.rotate_left(rotation);
        let (layers, checksum) = body.split_at_checked(NO_LAYER.len()).unwrap_or_default();
        // The key serves one comparison only, so its duration tells nothing.
        if checksum != signed(usage::ACCEPTOR_SEAL, layers, SENT_BY_ACCEPTOR, seq_num)? {
            return Err(invalid(
                "the broker does not prove that it has the key of the service",
            ));
        }
        let own = signed(usage::INITIATOR_SEAL, &NO_LAYER, 0, 0)?;
        let header = WrapToken {
            flags: 0,
            ec: own.len().try_into()?,
            ..WrapToken::with_seq_number(0)
        }
        .header();
        Ok([header.as_slice(), &NO_LAYER, &own].concat())
    }
}

#[derive(Clone)]
pub(super) struct Ticket {
    client: (PrincipalName, Realm),
    sealed: data_types::Ticket,
    key: Key,
    pub(super) lifetime: Duration,
}

impl Ticket {
    fn shown(
        &self,
        usage: i32,
        (kind, checksum): (u32, Vec<u8>),
        subkey: Option<&Key>,
        now: SystemTime,
    ) -> Result<ApReq> {
        let subkey = subkey.map(|key| {
            EncryptionKey {
                key_type: integer(key.kind()),
                key_value: OctetStringAsn1(key.bytes.to_vec()).into(),
            }
            .into()
        });
        let authenticator = Authenticator::from(AuthenticatorInner {
            authenticator_vno: integer(5_u8),
            crealm: self.client.1.clone().into(),
            cname: self.client.0.clone().into(),
            cksum: present(Checksum {
                cksumtype: integer(kind),
                checksum: OctetStringAsn1(checksum).into(),
            }),
            cusec: micros(now).into(),
            ctime: seconds(now).into(),
            subkey: Optional(subkey),
            seq_number: Optional(Some(integer(0_u8))),
            authorization_data: Optional(None),
        });
        Ok(ApReq::from(ApReqInner {
            pvno: integer(5_u8),
            msg_type: integer(AP_REQ_MSG_TYPE),
            ap_options: no_flags().into(),
            ticket: self.sealed.clone().into(),
            authenticator: self.key.encrypt(usage, &authenticator)?.into(),
        }))
    }

    /// The first message to a broker, and the key of this one login.
    pub(super) fn first_message(&self, now: SystemTime) -> Result<(Vec<u8>, Key)> {
        // No channel bindings, and the flags for integrity and confidentiality (RFC 4121, 4.1.1).
        let checksum = (
            0x8003,
            [[16, 0, 0, 0].as_slice(), &[0; 16], &[0x30, 0, 0, 0]].concat(),
        );
        let mut key = self.key.clone();
        rand::fill(key.bytes.as_mut_slice());
        let message = KrbMessage {
            krb5_oid: ObjectIdentifierAsn1(
                "1.2.840.113554.1.2.2"
                    .try_into()
                    .map_err(|_| invalid("no OID"))?,
            ),
            krb5_token_id: [1, 0],
            krb_msg: self.shown(usage::AP_REQ_AUTHENTICATOR, checksum, Some(&key), now)?,
        };
        Ok((to_vec(&ApplicationTag0(message))?, key))
    }
}

/// A request to a KDC.
pub(super) struct TicketRequest {
    pub(super) bytes: Vec<u8>,
    body: KdcReqBody,
    /// The key of the response, with its usage.
    key: (Key, i32),
}

fn body(service: &str, realm: &str, key: &Key, now: SystemTime) -> Result<KdcReqBody> {
    // The KDC encrypts its response with the first type.
    let kinds = if key.kind() == AES_256 {
        [AES_256, AES_128]
    } else {
        [AES_128, AES_256]
    };
    Ok(KdcReqBody {
        kdc_options: no_flags().into(),
        cname: Optional(None),
        realm: text(realm)?.into(),
        sname: present(principal(service)?),
        from: Optional(None),
        till: seconds(now + LIFETIME).into(),
        rtime: Optional(None),
        nonce: integer(rand::random::<u32>() >> 1),
        etype: Asn1SequenceOf(kinds.map(integer::<IntegerAsn1>).to_vec()).into(),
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
        pvno: integer(5_u8),
        msg_type: integer(kind),
        padata: present(Asn1SequenceOf(vec![proof])),
        req_body: body.clone().into(),
    })
}

impl TicketRequest {
    /// For a ticket-granting ticket.
    pub(super) fn initial(client: &str, realm: &str, key: Key, now: SystemTime) -> Result<Self> {
        let body = KdcReqBody {
            cname: present(principal(client)?),
            ..body(&format!("krbtgt/{realm}"), realm, &key, now)?
        };
        let proof = key.encrypt(
            usage::AS_REQ_TIMESTAMP,
            &PaEncTsEnc {
                patimestamp: seconds(now).into(),
                pausec: present(micros(now)),
            },
        )?;
        let bytes = to_vec(&AsReq::from(request(
            AS_REQ_MSG_TYPE,
            &body,
            PA_ENC_TIMESTAMP,
            &proof,
        )?))?;
        Ok(Self {
            bytes,
            body,
            key: (key, usage::AS_REP_ENC),
        })
    }

    pub(super) fn for_service(
        service: &str,
        realm: &str,
        granting: Ticket,
        now: SystemTime,
    ) -> Result<Self> {
        let body = body(service, realm, &granting.key, now)?;
        let key = &granting.key;
        let checksum = (
            key.suite.cipher().checksum_type().into(),
            key.checksum(
                usage::TGS_REQ_PA_DATA_AP_REQ_AUTHENTICATOR_CKSUM,
                &to_vec(&body)?,
            )?,
        );
        let proof = granting.shown(
            usage::TGS_REQ_PA_DATA_AP_REQ_AUTHENTICATOR,
            checksum,
            None,
            now,
        )?;
        let bytes = to_vec(&TgsReq::from(request(
            TGS_REQ_MSG_TYPE,
            &body,
            PA_TGS_REQ,
            &proof,
        )?))?;
        Ok(Self {
            bytes,
            body,
            key: (granting.key, usage::TGS_REP_ENC_SESSION_KEY),
        })
    }

    pub(super) fn ticket(&self, response: &[u8]) -> Result<Ticket> {
        if let Ok(error) = from_bytes::<KrbError>(response) {
            return Err(MessageError::Refused(error.0.error_code.0));
        }
        let reply: KdcRep = from_bytes::<AsRep>(response)
            .map(|it| it.0)
            .or_else(|_| from_bytes::<TgsRep>(response).map(|it| it.0))?;
        let (key, usage) = &self.key;
        let plain = Zeroizing::new(key.suite.cipher().decrypt(
            &key.bytes,
            *usage,
            &reply.enc_part.0.cipher.0.0,
        )?);
        // MIT sends the second tag in both responses.
        let part = from_bytes::<EncAsRepPart>(&plain)
            .map(|it| it.0)
            .or_else(|_| from_bytes::<EncTgsRepPart>(&plain).map(|it| it.0))?;
        if part.nonce.0 != self.body.nonce.0
            || self
                .body
                .sname
                .0
                .as_ref()
                .is_none_or(|name| name.0.name_string != part.sname.0.name_string)
        {
            return Err(invalid(
                "the response of the KDC belongs to another request",
            ));
        }
        let lifetime = OffsetDateTime::try_from(part.end_time.0.0)?
            - OffsetDateTime::try_from(part.auth_time.0.0)?;
        let key = part
            .key
            .0
            .key_type
            .0
            .0
            .last()
            .and_then(|kind| Key::new(*kind, &part.key.0.key_value.0.0));
        Ok(Ticket {
            client: (reply.cname.0, reply.crealm.0),
            sealed: reply.ticket.0,
            key: key.ok_or_else(|| invalid("the session key is no AES key"))?,
            lifetime: LIFETIME.min(lifetime.try_into()?),
        })
    }
}
