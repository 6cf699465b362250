//! Parses the JSON response of an OAuth token endpoint (RFC 6749, 5) into an access token and its
//! lifetime, or into an error.

use std::time::Duration;

use serde::Deserialize;
use truemirror_security::Secret;

use crate::network::errors::TokenError;
use crate::network::http::HttpResponse;
use crate::record_format::printable;

/// The maximum number of characters to show of the endpoint's error code.
const CODE_CHARS: usize = 80;

/// The assumed lifetime of a token if the endpoint does not state one.
const DEFAULT_LIFETIME: Duration = Duration::from_secs(60);

/// Longer lifetimes are capped at this, so that computing the expiry cannot overflow.
const LONGEST_LIFETIME: Duration = Duration::from_secs(365 * 86_400);

#[derive(Deserialize)]
struct TokenResponse {
    access_token: Option<String>,
    /// The lifetime in seconds. Some endpoints write the number as text.
    #[serde(default)]
    expires_in: serde_json::Value,
    error: Option<String>,
}

impl TokenResponse {
    fn lifetime(&self) -> Option<Duration> {
        let text = self.expires_in.as_str();
        let seconds = text.and_then(|text| text.parse().ok());
        let seconds = seconds.or_else(|| self.expires_in.as_f64())?;
        Duration::try_from_secs_f64(seconds).ok()
    }
}

/// The access token and its lifetime.
pub(super) fn read_token(response: &HttpResponse) -> Result<(Secret, Duration), TokenError> {
    let content: Option<TokenResponse> = serde_json::from_slice(&response.body).ok();
    if !response.status.is_success() {
        let words = content
            .and_then(|content| content.error)
            .map_or_else(String::new, |code| {
                format!(" ({})", printable(&code, CODE_CHARS))
            });
        return Err(response.refusal(words));
    }

    let lifetime = content
        .as_ref()
        .and_then(TokenResponse::lifetime)
        .unwrap_or(DEFAULT_LIFETIME);
    let token = content
        .and_then(|content| content.access_token)
        .filter(|token| !token.is_empty())
        .ok_or_else(|| TokenError::NoToken {
            endpoint: response.endpoint.clone(),
        })?;
    Ok((token.into(), lifetime.min(LONGEST_LIFETIME)))
}

#[cfg(test)]
mod tests {
    use reqwest::StatusCode;

    use super::*;

    #[test]
    fn a_token_response_yields_a_token_with_its_lifetime_or_an_error() {
        let read = |status: u16, body: &str| {
            let response = HttpResponse {
                headers: reqwest::header::HeaderMap::new(),
                endpoint: "idp:443".to_owned(),
                status: StatusCode::from_u16(status).unwrap(),
                body: body.as_bytes().to_vec().into(),
            };
            read_token(&response)
                .map(|(token, lifetime)| (token.expose().to_owned(), lifetime.as_secs()))
                .map_err(|error| error.to_string())
        };
        let good = r#"{"access_token":"a.b.c","expires_in":300,"token_type":"bearer"}"#;
        assert_eq!(read(200, good), Ok(("a.b.c".to_owned(), 300)));
        let as_text = r#"{"access_token":"a.b.c","expires_in":"3599"}"#;
        assert_eq!(read(200, as_text), Ok(("a.b.c".to_owned(), 3_599)));
        let endless = r#"{"access_token":"a.b.c","expires_in":1.8e19}"#;
        assert_eq!(read(200, endless), Ok(("a.b.c".to_owned(), 31_536_000)));
        for unsaid in ["", r#","expires_in":null"#, r#","expires_in":"soon""#] {
            let unsaid = format!(r#"{{"access_token":"a.b.c"{unsaid}}}"#);
            assert_eq!(read(200, &unsaid), Ok(("a.b.c".to_owned(), 60)));
        }
        for body in ["", "{}", r#"{"access_token":""}"#, "[1]"] {
            assert!(read(200, body).unwrap_err().ends_with("no access_token"));
        }
        let refused = read(401, r#"{"error":"invalid_client"}"#).unwrap_err();
        assert_eq!(
            refused,
            "the token endpoint idp:443 rejected the request with 401 Unauthorized (invalid_client)"
        );
    }
}
