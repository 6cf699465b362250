//! The messages for SASL authentication (KIP-43, KIP-152, KIP-368). Their payload may contain a
//! password, so `Debug` never prints it. The definitions follow Kafka 4.4's
//! `SaslHandshakeRequest.json`, `SaslHandshakeResponse.json`, `SaslAuthenticateRequest.json` and
//! `SaslAuthenticateResponse.json`.

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;

use crate::bounded::{DecodeError, Reader, Writer};
use crate::error_code::ErrorCode;
#[cfg(test)]
use crate::schema::Seed;
use crate::schema::{Field, Layout, wire_api, wire_struct};

wire_api! {
    "SaslHandshake" key 17, versions 0..=1, flexible from 32767:
    SaslHandshakeRequest => SaslHandshakeResponse
}

wire_api! {
    "SaslAuthenticate" key 36, versions 0..=2, flexible from 2:
    SaslAuthenticateRequest => SaslAuthenticateResponse
}

wire_struct! {
    pub struct SaslHandshakeRequest {
        mechanism: Arc<str> [0..],
    }
}

wire_struct! {
    pub struct SaslHandshakeResponse {
        error_code: ErrorCode [0..],
        mechanisms: Vec<Arc<str>> [0..],
    }
}

wire_struct! {
    pub struct SaslAuthenticateRequest {
        auth_bytes: AuthBytes [0..],
    }
}

wire_struct! {
    pub struct SaslAuthenticateResponse {
        error_code: ErrorCode [0..],
        error_message: Option<Arc<str>> [0..],
        auth_bytes: AuthBytes [0..],
        session_lifetime_ms: i64 [1..],
    }
}

/// A message of the SASL mechanism. It may contain a password.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct AuthBytes(pub Bytes);

impl fmt::Debug for AuthBytes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("***")
    }
}

impl Field for AuthBytes {
    const MIN_BYTES: usize = 1;

    fn encode(&self, layout: Layout, w: &mut Writer) {
        self.0.encode(layout, w);
    }

    fn decode(layout: Layout, r: &mut Reader) -> Result<Self, DecodeError> {
        Bytes::decode(layout, r).map(Self)
    }

    #[cfg(test)]
    fn sample(layout: Layout, seed: &mut Seed) -> Self {
        Self(Bytes::sample(layout, seed))
    }
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;
    use kafka_protocol::messages as theirs;
    use kafka_protocol::protocol::Encodable;

    use super::*;
    use crate::schema::Message;

    fn ours(message: &impl Message, version: i16) -> Vec<u8> {
        let mut writer = Writer::new();
        message.encode_body(version, &mut writer);
        writer.into_bytes().unwrap().to_vec()
    }

    fn other(message: &impl Encodable, version: i16) -> Vec<u8> {
        let mut bytes = BytesMut::new();
        message.encode(&mut bytes, version).unwrap();
        bytes.to_vec()
    }

    #[test]
    fn sasl_messages_match_kafka_protocol_and_debug_hides_the_password() {
        for version in 0..=2 {
            let request = SaslAuthenticateRequest {
                auth_bytes: AuthBytes(Bytes::from_static(b"hunter2")),
            };
            let same = theirs::SaslAuthenticateRequest::default()
                .with_auth_bytes(Bytes::from_static(b"hunter2"));
            assert_eq!(ours(&request, version), other(&same, version));
            assert!(!format!("{request:?}").contains("hunter2"));
            let lifetime = if version == 0 { 0 } else { 5_000 };
            let response = SaslAuthenticateResponse {
                error_code: ErrorCode(58),
                error_message: Some("no".into()),
                auth_bytes: AuthBytes(Bytes::from_static(b"v=")),
                session_lifetime_ms: lifetime,
            };
            let same = theirs::SaslAuthenticateResponse::default()
                .with_error_code(58)
                .with_error_message(Some("no".to_owned().into()))
                .with_auth_bytes(Bytes::from_static(b"v="))
                .with_session_lifetime_ms(lifetime);
            let bytes = ours(&response, version);
            assert_eq!(bytes, other(&same, version));
            let read =
                SaslAuthenticateResponse::decode_body(version, &mut Reader::new(bytes.into()));
            assert_eq!(read.unwrap(), response);
        }
    }
}
