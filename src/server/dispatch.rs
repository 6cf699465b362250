//! Turns a request frame into the future of its response frame. Says which calls are offered, in
//! which versions, and how long each may take. Must not know sockets, or what a call does.

use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::{BoxFuture, ready};
use tokio::time::timeout;
use tracing::{debug, error, info, warn};
use truemirror_metrics::Metrics;
use truemirror_wire::api::api_versions::{ApiVersion, ApiVersionsRequest, ApiVersionsResponse};
use truemirror_wire::api::sasl::{SaslAuthenticateRequest, SaslHandshakeRequest};
use truemirror_wire::bounded::Reader;
use truemirror_wire::error_code::ErrorCode;
use truemirror_wire::frame::{RequestHeader, SegmentedFrame, encode_response};
use truemirror_wire::mirror_rpc::*;
use truemirror_wire::schema::{Message, Request};

use super::access::Access;
use super::connection_error::ConnectionError;
use super::service::{Service, for_every_call};

/// The response to one request; `None` if none can be sent, which ends the connection.
pub(super) type ResponseFrame = Option<SegmentedFrame>;

/// Dispatches the requests of one peer.
pub(super) struct Dispatch<S> {
    pub(super) service: S,
    pub(super) metrics: Metrics,
    pub(super) peer: SocketAddr,
    pub(super) access: Access,
    pub(super) answer_timeout: Duration,
}

macro_rules! calls {
    ($($method:ident $request:ident,)+) => {
        /// All offered calls, by rising keys. Ordinary clients need other calls, so they see at
        /// once that this is no broker.
        fn offered_calls(has_login: bool) -> Vec<ApiVersion> {
            let mut offered = vec![
                ApiVersion::of::<ApiVersionsRequest>(),
                $( ApiVersion::of::<$request>(), )+
            ];
            if has_login {
                offered.push(ApiVersion::of::<SaslHandshakeRequest>());
                offered.push(ApiVersion::of::<SaslAuthenticateRequest>());
            }
            offered.sort_by_key(|range| range.api_key);
            offered
        }

        impl<S: Service> Dispatch<S> {
            /// The future of the response to the request in `frame`. The work begins with the first
            /// poll.
            pub(super) fn handle(
                &self,
                frame: Bytes,
            ) -> Result<BoxFuture<'static, ResponseFrame>, ConnectionError> {
                let mut reader = Reader::new(frame);
                let header = RequestHeader::decode(&mut reader).map_err(ConnectionError::Header)?;

                match header.api_key {
                    ApiVersionsRequest::API_KEY => {
                        let has_login = self.access.has_password();
                        let frame = answer_api_versions(
                            &self.metrics,
                            self.peer,
                            has_login,
                            &header,
                            &mut reader,
                        )?;
                        Ok(ready(frame).boxed())
                    }
                    $(
                        $request::API_KEY => {
                            let request = decode_body::<$request>(&header, &mut reader)?;
                            if !self.allows($request::API_KEY)? {
                                let refused = self.not_allowed::<$request>();
                                return Ok(self.call::<$request>(header, ready(refused)));
                            }

                            let service = self.service.clone();
                            let work = async move { service.$method(request).await };
                            Ok(self.call::<$request>(header, work))
                        }
                    )+
                    api_key => Err(ConnectionError::UnknownApi {
                        api_key,
                        version: header.version,
                    }),
                }
            }
        }
    };
}

for_every_call!(calls);

pub(super) fn decode_body<R: Request>(
    header: &RequestHeader,
    reader: &mut Reader,
) -> Result<R, ConnectionError> {
    let api = R::NAME;
    let api_key = R::API_KEY;
    let version = header.version;
    if !R::VERSIONS.contains(&version) {
        return Err(ConnectionError::UnsupportedVersion {
            api,
            api_key,
            version,
        });
    }

    header
        .decode_body(reader)
        .map_err(|source| ConnectionError::Body {
            api,
            api_key,
            version,
            source,
        })
}

/// True for calls that change what is mirrored. The log says who made them.
fn is_operator_call(api_key: i16) -> bool {
    [
        StartMirrorTopicsRequest::API_KEY,
        StopMirrorTopicsRequest::API_KEY,
        PauseMirrorTopicsRequest::API_KEY,
        ResumeMirrorTopicsRequest::API_KEY,
        DeleteClusterMirrorRequest::API_KEY,
        RecoverMirrorTopicsRequest::API_KEY,
        BeginSwitchRequest::API_KEY,
        AbandonSourceRequest::API_KEY,
    ]
    .contains(&api_key)
}

/// Handles ApiVersions. An unknown version of this request gets a response in version 0, with
/// UNSUPPORTED_VERSION and the supported range (KIP-511, `ApiVersionsRequest.getErrorResponse`);
/// its body is not read.
pub(super) fn answer_api_versions(
    metrics: &Metrics,
    peer: SocketAddr,
    has_login: bool,
    header: &RequestHeader,
    reader: &mut Reader,
) -> Result<ResponseFrame, ConnectionError> {
    let is_supported = ApiVersionsRequest::VERSIONS.contains(&header.version);
    let (version, response) = if is_supported {
        let request: ApiVersionsRequest = decode_body(header, reader)?;
        debug!(
            peer = %peer,
            client_id = header.client_id.as_deref(),
            software = &*request.client_software_name,
            software_version = &*request.client_software_version,
            "client asks what the listener offers"
        );
        let response = ApiVersionsResponse {
            api_keys: offered_calls(has_login),
            ..ApiVersionsResponse::default()
        };
        (header.version, response)
    } else {
        let response = ApiVersionsResponse {
            error_code: ErrorCode::UNSUPPORTED_VERSION,
            api_keys: vec![ApiVersion::of::<ApiVersionsRequest>()],
            ..ApiVersionsResponse::default()
        };
        (0, response)
    };

    count_request::<ApiVersionsRequest>(metrics, response.error_code);
    Ok(encode_response::<ApiVersionsRequest>(&response, version, header.correlation_id).ok())
}

impl<S: Service> Dispatch<S> {
    /// True if the user of this connection may make this call.
    fn allows(&self, api_key: i16) -> Result<bool, ConnectionError> {
        let roles = self
            .access
            .roles()
            .ok_or_else(|| ConnectionError::UserChanged {
                user: self.access.name().to_owned(),
            })?;

        Ok(if api_key == WriteMirrorStatesRequest::API_KEY {
            roles.may_write_states()
        } else if is_operator_call(api_key) {
            roles.may_change()
        } else {
            roles.may_look()
        })
    }

    fn not_allowed<R: Request>(&self) -> R::Response
    where
        R::Response: MirrorResponse,
    {
        let role = if is_operator_call(R::API_KEY) {
            "operator"
        } else {
            "peer"
        };

        let api = R::NAME;
        let user = self.access.name();
        warn!(peer = %self.peer, user, api, "call refused, the user lacks the role {role}");
        let message = format!("{api} needs the role {role}, which user {user:?} does not have");
        R::Response::refused(
            ErrorCode::CLUSTER_AUTHORIZATION_FAILED,
            Some(message.into()),
        )
    }

    fn call<R: Request>(
        &self,
        header: RequestHeader,
        work: impl Future<Output = R::Response> + Send + 'static,
    ) -> BoxFuture<'static, ResponseFrame>
    where
        R::Response: MirrorResponse,
    {
        let limit = self.answer_timeout;
        let peer = self.peer;
        let metrics = self.metrics.clone();
        let access = self.access.clone();
        let refuse = |code, message: String| R::Response::refused(code, Some(message.into()));

        let answering = async move {
            let response = timeout(limit, work).await.unwrap_or_else(|_| {
                let message = format!(
                    "no answer within {}; the outcome of the request is unknown",
                    humantime::format_duration(limit)
                );
                refuse(ErrorCode::REQUEST_TIMED_OUT, message)
            });

            let code = response.error_code();
            count_request::<R>(&metrics, code);
            let client_id = header.client_id.as_deref();
            let error = error_label(code);
            if is_operator_call(R::API_KEY) {
                let user = access.name();
                info!(
                    peer = %peer,
                    user,
                    client_id,
                    api = R::NAME,
                    error,
                    "operator call answered"
                );
            } else {
                debug!(peer = %peer, client_id, api = R::NAME, error, "call answered");
            }

            let encode = |response: &R::Response| {
                encode_response::<R>(response, header.version, header.correlation_id)
            };
            encode(&response)
                .or_else(|error| {
                    error!(peer = %peer, api = R::NAME, error = %error, "answer cannot be written");
                    encode(&refuse(
                        ErrorCode::UNKNOWN_SERVER_ERROR,
                        format!("the answer cannot be written: {error}"),
                    ))
                })
                .ok()
        };
        answering.boxed()
    }
}

/// The value of the label `error`.
fn error_label(code: ErrorCode) -> &'static str {
    code.mirror_name().unwrap_or("unknown")
}

fn count_request<R: Request>(metrics: &Metrics, code: ErrorCode) {
    metrics
        .listener_requests
        .with_label_values(&[R::NAME, error_label(code)])
        .inc();
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_mirror_calls_and_api_versions_are_offered() {
        let offered = offered_calls(false);
        let keys: Vec<i16> = offered.iter().map(|range| range.api_key).collect();
        assert_eq!(
            keys,
            [
                18, 95, 96, 98, 99, 100, 101, 102, 103, 104, 106, 10000, 10001, 10002, 10003,
                10004, 10005
            ]
        );
        for range in offered {
            let wanted = if range.api_key == 18 { 4 } else { 0 };
            assert_eq!((range.min_version, range.max_version), (0, wanted));
        }
    }
}
