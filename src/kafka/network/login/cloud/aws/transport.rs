//! Sends the requests of Amazon's SDK with our HTTP client. So they have its TLS settings, its limits
//! and its error messages, and a test cannot reach a real endpoint.

use std::sync::Arc;

use aws_smithy_runtime_api::box_error::BoxError;
use aws_smithy_runtime_api::client::http::{
    HttpConnector, HttpConnectorFuture, SharedHttpClient, SharedHttpConnector, http_client_fn,
};
use aws_smithy_runtime_api::client::orchestrator::{HttpRequest, HttpResponse};
use aws_smithy_runtime_api::client::result::ConnectorError;

use crate::network::errors::TokenError;
use crate::network::http::HttpClient;
use crate::record_format::printable;

/// The maximum number of characters to show of an error of the Security Token Service.
const ERROR_CHARS: usize = 400;

pub(super) fn client(http: &Arc<HttpClient>) -> SharedHttpClient {
    let connector = SharedHttpConnector::new(Connector(Arc::clone(http)));
    http_client_fn(move |_, _| connector.clone())
}

#[derive(Debug)]
struct Connector(Arc<HttpClient>);

impl HttpConnector for Connector {
    fn call(&self, request: HttpRequest) -> HttpConnectorFuture {
        let http = Arc::clone(&self.0);
        HttpConnectorFuture::new(async move {
            let response = exchange(&http, &request).await;
            response.map_err(|error| ConnectorError::other(error, None))
        })
    }
}

async fn exchange(http: &HttpClient, request: &HttpRequest) -> Result<HttpResponse, BoxError> {
    let headers = Vec::from_iter(request.headers());
    let body = str::from_utf8(request.body().bytes().unwrap_or_default())?;
    let sending = http.send(request.method().parse()?, request.uri(), &headers, body);
    let response = sending.await.map_err(TokenError::from)?;
    if !response.status.is_success() {
        return Err(response.refusal(error_words(response.text())).into());
    }

    let mut converted = HttpResponse::new(response.status.into(), response.text().into());
    *converted.headers_mut() = response.headers.try_into()?;
    Ok(converted)
}

/// Only the message of AccessDenied is shown. Other messages can repeat the request with its tokens.
fn error_words(xml: &str) -> String {
    let element = |name: &str| {
        let (_, rest) = xml.split_once(format!("<{name}>").as_str())?;
        Some(rest.split_once('<')?.0.trim())
    };
    let words = match (element("Code"), element("Message")) {
        (Some("AccessDenied"), Some(message)) => format!(" (AccessDenied: {message})"),
        (Some(code), _) => format!(" ({code})"),
        (None, _) => String::new(),
    };
    printable(&words, ERROR_CHARS)
}
