//! Obtains AWS credentials from the source that `chain` has chosen (static keys, a process, web
//! identity, the container agent or the instance metadata), and assumes roles through the Security
//! Token Service (STS).

use std::time::{Duration, SystemTime};

use hyper::Method;
use hyper::http::uri::Authority;
use serde::Deserialize;
use truemirror_security::Secret;
use zeroize::Zeroizing;

use super::chain::{CredentialsOrigin, Role};
use super::signer::{Credentials, Signer};
use crate::network::errors::TokenError;
use crate::network::login::cloud::environment::read_file;
use crate::network::login::http::{FORM, HttpClient, HttpResponse, form, parse_url};
use crate::network::login::token_command;
use crate::record_format::printable;

const STS_VERSION: (&str, &str) = ("Version", "2011-06-15");

/// The maximum number of characters to show of an STS error.
const ERROR_CHARS: usize = 400;

/// Sends the requests for credentials.
pub(super) struct Fetcher<'f> {
    pub(super) http: &'f HttpClient,
    /// The URL of the Security Token Service.
    pub(super) sts: &'f str,
    pub(super) region: &'f str,
    pub(super) now: SystemTime,
}

impl Fetcher<'_> {
    pub(super) async fn credentials(
        &self,
        origin: &CredentialsOrigin,
    ) -> Result<Credentials, TokenError> {
        match origin {
            CredentialsOrigin::Keys(credentials) => Ok(credentials.clone()),
            CredentialsOrigin::Process(line) => {
                let command = ["sh".to_owned(), "-c".to_owned(), line.clone()];
                let printed = token_command::run(&command).await;
                let printed = printed.map_err(|words| TokenError::Command {
                    command: "in credential_process".to_owned(),
                    words,
                })?;
                from_json(printed.expose())
            }
            CredentialsOrigin::WebIdentity { role, token_file } => {
                let token = read_file(token_file).await?;
                self.web_identity(role, &token).await
            }
            CredentialsOrigin::Container {
                url,
                token_file,
                token,
            } => {
                let token = match token_file {
                    Some(path) => Some(read_file(path).await?),
                    None => token.clone(),
                };

                let mut headers = Vec::new();
                if let Some(token) = &token {
                    headers.push(("authorization", token.expose().trim()));
                }
                from_json(self.get(url, &headers).await?.text())
            }
            CredentialsOrigin::Instance { url } => self.instance(url).await,
        }
    }

    /// The credentials of a new session of `role`.
    pub(super) async fn assume(
        &self,
        role: &Role,
        credentials: &Credentials,
    ) -> Result<Credentials, TokenError> {
        let mut parameters = vec![
            ("Action", "AssumeRole"),
            STS_VERSION,
            ("RoleArn", role.arn.as_str()),
            ("RoleSessionName", role.session_name.as_str()),
        ];
        if let Some(id) = &role.external_id {
            parameters.push(("ExternalId", id.as_str()));
        }

        let signer = Signer {
            credentials,
            region: self.region,
            now: self.now,
        };
        let uri = parse_url(self.sts)?;
        let host = uri.authority().map_or("", Authority::as_str);
        let query = signer.query("sts", host, uri.path(), &parameters);
        let url = Zeroizing::new(format!("{}?{}", self.sts, *query));

        from_sts_response(&self.http.send(Method::GET, &url, &[], "").await?)
    }

    async fn web_identity(&self, role: &Role, token: &Secret) -> Result<Credentials, TokenError> {
        let body = form(&[
            ("Action", "AssumeRoleWithWebIdentity"),
            STS_VERSION,
            ("RoleArn", role.arn.as_str()),
            ("RoleSessionName", role.session_name.as_str()),
            ("WebIdentityToken", token.expose().trim()),
        ]);
        let response = self.http.send(Method::POST, self.sts, &[FORM], &body).await;
        from_sts_response(&response?)
    }

    /// Uses IMDSv2: opens a session, then reads the name of the instance's role, then its
    /// credentials.
    async fn instance(&self, url: &str) -> Result<Credentials, TokenError> {
        let sessions = format!("{url}/latest/api/token");
        let headers = [("x-aws-ec2-metadata-token-ttl-seconds", "60")];
        let session = self.http.send(Method::PUT, &sessions, &headers, "").await?;
        let session = session.accepted()?;

        let headers = [("x-aws-ec2-metadata-token", session.text())];
        let roles = format!("{url}/latest/meta-data/iam/security-credentials/");
        let listed = self.get(&roles, &headers).await?;
        let role = listed.text().lines().next().unwrap_or_default();

        let url = format!("{roles}{role}");
        from_json(self.get(&url, &headers).await?.text())
    }

    async fn get(&self, url: &str, headers: &[(&str, &str)]) -> Result<HttpResponse, TokenError> {
        let response = self.http.send(Method::GET, url, headers, "").await?;
        response.accepted()
    }
}

/// Credentials as a container's agent, an instance and a `credential_process` write them.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Document {
    access_key_id: String,
    secret_access_key: String,
    #[serde(alias = "Token")]
    session_token: Option<String>,
    expiration: Option<String>,
}

fn from_json(text: &str) -> Result<Credentials, TokenError> {
    // The parser's error is dropped, because it can quote a secret.
    let document: Document = serde_json::from_str(text).map_err(|_| without_keys())?;
    let session_token = document.session_token.filter(|token| !token.is_empty());
    Ok(Credentials {
        key_id: document.access_key_id,
        secret_key: document.secret_access_key.into(),
        session_token: session_token.map(Secret::from),
        expiry: document.expiration.as_deref().and_then(time),
    })
}

fn from_sts_response(response: &HttpResponse) -> Result<Credentials, TokenError> {
    let xml = response.text();
    if !response.status.is_success() {
        let words = match (element(xml, "Code"), element(xml, "Message")) {
            // Only the message of AccessDenied is shown. Other messages can repeat the request with
            // its tokens.
            (Some("AccessDenied"), Some(message)) => format!(" (AccessDenied: {message})"),
            (Some(code), _) => format!(" ({code})"),
            (None, _) => String::new(),
        };
        return Err(response.refusal(printable(&words, ERROR_CHARS)));
    }

    let required = |name: &str| {
        let text = element(xml, name).ok_or_else(without_keys);
        text.map(str::to_owned)
    };
    Ok(Credentials {
        key_id: required("AccessKeyId")?,
        secret_key: required("SecretAccessKey")?.into(),
        session_token: Some(required("SessionToken")?.into()),
        expiry: element(xml, "Expiration").and_then(time),
    })
}

/// The text of the first element with this name. Keys, tokens and times have no character that XML
/// escapes.
fn element<'x>(xml: &'x str, name: &str) -> Option<&'x str> {
    let (_, rest) = xml.split_once(format!("<{name}>").as_str())?;
    let (text, _) = rest.split_once('<')?;
    Some(text.trim())
}

/// Parses a time of RFC 3339. A `credential_process` may write it with the offset of its time zone.
fn time(text: &str) -> Option<SystemTime> {
    if text.ends_with('Z') {
        return humantime::parse_rfc3339(text).ok();
    }
    let (local, zone) = text.rsplit_once(['+', '-'])?;
    let (hours, minutes) = zone.split_once(':')?;
    let hours = hours.parse::<u8>().ok()?;
    let minutes = minutes.parse::<u8>().ok()?;
    let offset = Duration::from_secs(u64::from(hours) * 3_600 + u64::from(minutes) * 60);

    let local = humantime::parse_rfc3339_weak(local).ok()?;
    if text.contains('+') {
        local.checked_sub(offset)
    } else {
        local.checked_add(offset)
    }
}

fn without_keys() -> TokenError {
    TokenError::Cloud("the response has no AccessKeyId and SecretAccessKey".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::network::login::cloud::mock::now;

    #[test]
    fn an_expiry_may_have_any_time_zone() {
        for (text, wanted) in [
            ("2026-01-02T03:04:05Z", Some(now())),
            ("2026-01-02T03:04:05+00:00", Some(now())),
            ("2026-01-02T08:34:05.000+05:30", Some(now())),
            ("2026-01-01T19:04:05-08:00", Some(now())),
            ("2026-01-02T03:04:05", None),
        ] {
            assert_eq!(time(text), wanted, "{text}");
        }
    }
}
