//! Shared helpers for HTTP requests to endpoints that issue tokens or credentials: form encoding,
//! and the conversion of HTTP failures into `TokenError`.

use zeroize::Zeroizing;

use crate::network::errors::TokenError;
use crate::network::http::HttpResponse;

/// The header of a request whose body is a [`form`].
pub(super) const FORM: (&str, &str) = ("content-type", "application/x-www-form-urlencoded");

impl HttpResponse {
    /// The body as text. Empty if it is not UTF-8.
    pub(super) fn text(&self) -> &str {
        std::str::from_utf8(&self.body).unwrap_or_default().trim()
    }

    /// The error for an unsuccessful status. `words` is appended after the status.
    pub(super) fn refusal(&self, words: String) -> TokenError {
        TokenError::Refused {
            endpoint: self.endpoint.clone(),
            status: self.status,
            words,
        }
    }

    /// The response itself, if its status is a success.
    pub(super) fn accepted(self) -> Result<Self, TokenError> {
        if self.status.is_success() {
            return Ok(self);
        }
        Err(self.refusal(String::new()))
    }
}

/// Encodes names and values for a query or a form (`application/x-www-form-urlencoded`).
pub(super) fn form(fields: &[(&str, &str)]) -> Zeroizing<String> {
    let mut text = Zeroizing::new(String::new());
    for (name, value) in fields {
        let separator = if text.is_empty() { "" } else { "&" };
        text.extend([separator, *name, "=", encoded(value).as_str()]);
    }
    text
}

/// Percent-encodes everything except the unreserved characters of RFC 3986.
pub(super) fn encoded(text: &str) -> Zeroizing<String> {
    Zeroizing::new(urlencoding::encode(text).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn form_values_are_percent_encoded() {
        assert_eq!(*encoded("a b&c=ü~"), "a%20b%26c%3D%C3%BC~");
        assert_eq!(*form(&[("a", "1/2"), ("b", "")]), "a=1%2F2&b=");
    }

    #[test]
    fn an_invalid_url_is_quoted_without_its_query() {
        let error = crate::network::http::parse_url("ftp://idp/token?secret=1").unwrap_err();
        let wanted = "\"ftp://idp/token\" is not an HTTP or HTTPS URL";
        assert_eq!(error.to_string(), wanted);
    }
}
