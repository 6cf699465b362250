//! Routes the requests that arrive at truemirror's listener: decodes a frame, checks the user's
//! role, calls the matching `Service` method with a timeout, and encodes the response. It also
//! defines the APIs and versions that ApiVersions advertises. Sockets are handled in `connection`.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::{BoxFuture, ready};
use kafka_protocol::messages::api_versions_response::ApiVersion;
use kafka_protocol::messages::{ApiVersionsRequest, ApiVersionsResponse};
use tokio::time::timeout;
use tracing::{debug, error, warn};
use truemirror_metrics::Metrics;
use truemirror_wire::api::api_versions::versions_of;
use truemirror_wire::api::sasl::{SaslAuthenticateRequest, SaslHandshakeRequest};
use truemirror_wire::bounded::Reader;
use truemirror_wire::error_code::ErrorCode;
use truemirror_wire::frame::{RequestHeader, SegmentedFrame, encode_response};
use truemirror_wire::mirror_rpc::*;
use truemirror_wire::schema::{Message, Request};

use super::access::Access;
use super::call_outcome::{CallOutcome, error_label};
use super::command_log::CommandLog;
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
    pub(super) command_log: Arc<CommandLog>,
    pub(super) answer_timeout: Duration,
}

macro_rules! calls {
    ($($method:ident $request:ident,)+) => {
        /// Returns all supported APIs, in key order. Ordinary Kafka clients need other APIs, so
        /// they see immediately that this is not a broker.
        fn offered_calls(has_login: bool) -> Vec<ApiVersion> {
            let mut offered = vec![
                versions_of::<ApiVersionsRequest>(),
                versions_of::<ReportCommandRequest>(),
                versions_of::<CheckOperatorRequest>(),
                $( versions_of::<$request>(), )+
            ];
            if has_login {
                offered.push(versions_of::<SaslHandshakeRequest>());
                offered.push(versions_of::<SaslAuthenticateRequest>());
            }
            offered.sort_by_key(|range| range.api_key);
            offered
        }

        impl<S: Service> Dispatch<S> {
            /// The future of the response to the request in `frame`. The work begins with the first
            /// poll.
            pub(super) async fn handle(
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
                    ReportCommandRequest::API_KEY => {
                        let report: ReportCommandRequest = decode_body(&header, &mut reader)?;
                        let response = self.refusal(&report).await?.unwrap_or_else(|| {
                            self.command_log.report(&self.access, &report);
                            ReportCommandResponse::default()
                        });
                        Ok(self.call::<ReportCommandRequest>(header, None, ready(response)))
                    }
                    CheckOperatorRequest::API_KEY => {
                        let request: CheckOperatorRequest = decode_body(&header, &mut reader)?;
                        let response = self.refusal(&request).await?.unwrap_or_default();
                        Ok(self.call::<CheckOperatorRequest>(header, None, ready(response)))
                    }
                    $(
                        $request::API_KEY => {
                            let request = decode_body::<$request>(&header, &mut reader)?;
                            let change = request.change();
                            if let Some(refusal) = self.refusal(&request).await? {
                                return Ok(self.call::<$request>(header, change, ready(refusal)));
                            }

                            let service = self.service.clone();
                            let work = async move { service.$method(request).await };
                            Ok(self.call::<$request>(header, change, work))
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
        let response = ApiVersionsResponse::default().with_api_keys(offered_calls(has_login));
        (header.version, response)
    } else {
        let response = ApiVersionsResponse::default()
            .with_error_code(ErrorCode::UNSUPPORTED_VERSION.0)
            .with_api_keys(vec![versions_of::<ApiVersionsRequest>()]);
        (0, response)
    };

    count_request::<ApiVersionsRequest>(metrics, ErrorCode(response.error_code));
    Ok(encode_response::<ApiVersionsRequest>(&response, version, header.correlation_id).ok())
}

impl<S: Service> Dispatch<S> {
    /// Returns a response with an authorization error if the connection's user may not make this
    /// request; otherwise `None`.
    async fn refusal<R: MirrorRequest<Response: MirrorResponse>>(
        &self,
        request: &R,
    ) -> Result<Option<R::Response>, ConnectionError> {
        let writes_states = R::API_KEY == WriteMirrorStatesRequest::API_KEY;
        let is_logged = request.change().is_some() || R::API_KEY == ReportCommandRequest::API_KEY;
        if writes_states || is_logged || request.needs_operator() {
            self.access.identify().await;
        }

        let roles = self
            .access
            .roles()
            .ok_or_else(|| ConnectionError::UserChanged {
                user: self.access.name().to_owned(),
            })?;

        let (is_allowed, role) = if writes_states {
            (roles.may_write_states(), "peer")
        } else if request.needs_operator() {
            (roles.may_change(), "operator")
        } else {
            (roles.may_look(), "observer")
        };
        if is_allowed {
            return Ok(None);
        }

        let api = R::NAME;
        let user = self.access.name();
        // Each `status` of an observer asks this question.
        if R::API_KEY != CheckOperatorRequest::API_KEY {
            warn!(peer = %self.peer, user, api, "request denied: the user does not have the role {role}");
        }
        let message = self.access.lacks(api, role);
        let code = ErrorCode::CLUSTER_AUTHORIZATION_FAILED;
        Ok(Some(R::Response::refused(code, Some(message.into()))))
    }

    fn call<R: MirrorRequest>(
        &self,
        header: RequestHeader,
        change: Option<RequestedChange>,
        work: impl Future<Output = R::Response> + Send + 'static,
    ) -> BoxFuture<'static, ResponseFrame>
    where
        R::Response: MirrorResponse,
    {
        let limit = self.answer_timeout;
        let peer = self.peer;
        let metrics = self.metrics.clone();
        let refuse = |code, message: String| R::Response::refused(code, Some(message.into()));

        let command_log = Arc::clone(&self.command_log);
        let client_id = header.client_id.as_deref();
        let line = change.map(|change| command_log.begin(&self.access, client_id, R::NAME, change));

        let answering = async move {
            let response = timeout(limit, work).await.unwrap_or_else(|_| {
                let message = format!(
                    "no response within {}; the outcome of the request is unknown",
                    humantime::format_duration(limit)
                );
                refuse(ErrorCode::REQUEST_TIMED_OUT, message)
            });

            let code = response.error_code();
            count_request::<R>(&metrics, code);
            if let Some(line) = line {
                command_log.end(line, CallOutcome::of::<R>(&response));
            } else {
                let client_id = header.client_id.as_deref();
                let error = error_label(code);
                debug!(peer = %peer, client_id, api = R::NAME, error, "call answered");
            }

            let encode = |response: &R::Response| {
                encode_response::<R>(response, header.version, header.correlation_id)
            };
            encode(&response)
                .or_else(|error| {
                    error!(peer = %peer, api = R::NAME, error = %error, "cannot encode the response");
                    encode(&refuse(
                        ErrorCode::UNKNOWN_SERVER_ERROR,
                        format!("cannot encode the response: {error}"),
                    ))
                })
                .ok()
        };
        answering.boxed()
    }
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
    fn only_the_mirror_apis_and_api_versions_are_advertised() {
        let offered = offered_calls(false);
        let keys: Vec<i16> = offered.iter().map(|range| range.api_key).collect();
        assert_eq!(
            keys,
            [
                18, 95, 96, 98, 99, 100, 101, 102, 103, 104, 106, 10000, 10001, 10002, 10003,
                10004, 10005, 10006, 10007, 10008, 10009, 10010, 10011, 10012
            ]
        );
        for range in offered {
            let wanted = if range.api_key == 18 { 4 } else { 0 };
            assert_eq!((range.min_version, range.max_version), (0, wanted));
        }
    }
}
