//! Creates the OAUTHBEARER token for Google Cloud Managed Service for Apache Kafka. It obtains an
//! access token with the Application Default Credentials, and wraps it in the same way as Google's
//! `GcpLoginCallbackHandler`. Credentials are not cached.

use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use reqwest::Method;
use ring::rand::SystemRandom;
use ring::signature::{RSA_PKCS1_SHA256, RsaKeyPair};
use rustls::pki_types::PrivatePkcs8KeyDer;
use rustls::pki_types::pem::PemObject as _;
use serde::Deserialize;
use serde_json::{Value, json};
use truemirror_security::Secret;
use zeroize::Zeroizing;

use super::environment::{Environment, existing, read_file};
use crate::network::errors::TokenError;
use crate::network::http::{HttpClient, HttpResponse};
use crate::network::login::http::{FORM, form};
use crate::network::login::token_response::read_token;
use crate::record_format::printable;

const SCOPE: &str = "https://www.googleapis.com/auth/cloud-platform";

/// The variable that overrides the principal named in the credentials.
const PRINCIPAL: &str = "GOOGLE_MANAGED_KAFKA_AUTH_PRINCIPAL";

/// Google accepts a signed request for a token for at most this many seconds.
const ASSERTION_SECONDS: u64 = 3_600;

/// The maximum number of characters to show of an unknown credentials type.
const TYPE_CHARS: usize = 40;

/// An access token.
struct Access {
    token: Secret,
    lifetime: Duration,
    /// The e-mail address of its owner, if it is known.
    principal: Option<String>,
}

/// A file with credentials. Its type decides which fields it has.
#[derive(Default, Deserialize)]
#[serde(default)]
struct CredentialsFile {
    #[serde(rename = "type")]
    kind: String,
    token_uri: Option<String>,
    client_email: String,
    private_key_id: String,
    private_key: String,
    client_id: String,
    client_secret: String,
    refresh_token: String,
}

/// A new token and its lifetime.
pub(super) async fn token(
    environment: &Environment,
    http: &HttpClient,
    now: SystemTime,
) -> Result<(Secret, Duration), TokenError> {
    let now = now.duration_since(SystemTime::UNIX_EPOCH);
    let now = now.unwrap_or_default().as_secs();

    let access = match credentials_file(environment).await? {
        Some(path) => {
            let access = from_file(&path, environment, http, now).await;
            access.map_err(|error| error.at(&path.to_string_lossy()))?
        }
        None => {
            let origin = "Google's metadata server (GOOGLE_APPLICATION_CREDENTIALS is not set)";
            let access = from_metadata_server(environment, http).await;
            access.map_err(|error| error.at(origin))?
        }
    };

    let principal = environment.get(PRINCIPAL).or(access.principal.as_deref());
    let principal = principal.ok_or_else(|| {
        TokenError::Cloud(format!(
            "Google's credentials name no e-mail address: set {PRINCIPAL}"
        ))
    })?;
    Ok((wrapped(&access, principal, now), access.lifetime))
}

/// The token for OAUTHBEARER. It has the three parts of a JSON Web Token, with the access token in
/// place of a signature.
fn wrapped(access: &Access, principal: &str, now: u64) -> Secret {
    let header = json!({"typ": "JWT", "alg": "GOOG_OAUTH2_TOKEN"});
    let end = now.saturating_add(access.lifetime.as_secs());
    let claims = json!({"exp": end, "iat": now, "scope": "kafka", "sub": principal});
    let mut token = unsigned(&header, &claims) + ".";
    BASE64_URL_SAFE_NO_PAD.encode_string(access.token.expose(), &mut token);
    token.into()
}

/// The first two parts of a JSON Web Token.
fn unsigned(header: &Value, claims: &Value) -> String {
    let parts = [header, claims].map(|part| BASE64_URL_SAFE_NO_PAD.encode(part.to_string()));
    parts.join(".")
}

/// Finds the credentials file: the one that `GOOGLE_APPLICATION_CREDENTIALS` names, or else that of
/// `gcloud auth application-default login` if it exists.
async fn credentials_file(environment: &Environment) -> Result<Option<PathBuf>, TokenError> {
    let named = environment.secret_file("GOOGLE_APPLICATION_CREDENTIALS");
    if let Some(path) = named.map_err(TokenError::Cloud)? {
        return Ok(Some(path));
    }
    let directory = environment.path("CLOUDSDK_CONFIG", ".config/gcloud");
    let path = directory.map(|path| path.join("application_default_credentials.json"));
    Ok(existing(path).await)
}

async fn from_file(
    path: &Path,
    environment: &Environment,
    http: &HttpClient,
    now: u64,
) -> Result<Access, TokenError> {
    let text = read_file(path).await?;
    // The parser's error is dropped, because it can quote a secret.
    let file: CredentialsFile = serde_json::from_str(text.expose())
        .map_err(|_| TokenError::Cloud("it is not a JSON credentials file".to_owned()))?;
    let private_key = Secret::from(file.private_key);
    let client_secret = Secret::from(file.client_secret);
    let refresh_token = Secret::from(file.refresh_token);

    let url = file.token_uri.as_deref();
    let url = url.unwrap_or(&environment.endpoints.google_token);
    let body = match file.kind.as_str() {
        "service_account" => {
            let header = json!({"typ": "JWT", "alg": "RS256", "kid": file.private_key_id});
            let end = now.saturating_add(ASSERTION_SECONDS);
            let claims = json!({
                "iss": file.client_email, "scope": SCOPE, "aud": url, "iat": now, "exp": end
            });
            let assertion = signed(unsigned(&header, &claims), &private_key).ok_or_else(|| {
                TokenError::Cloud("its private_key is not an RSA key in PKCS #8".to_owned())
            })?;
            form(&[
                ("grant_type", "urn:ietf:params:oauth:grant-type:jwt-bearer"),
                ("assertion", assertion.expose()),
            ])
        }
        "authorized_user" => form(&[
            ("grant_type", "refresh_token"),
            ("client_id", file.client_id.as_str()),
            ("client_secret", client_secret.expose()),
            ("refresh_token", refresh_token.expose()),
        ]),
        other => {
            return Err(TokenError::Cloud(format!(
                "its type is {:?}, and truemirror supports only \"service_account\" and \
                 \"authorized_user\"",
                printable(other, TYPE_CHARS)
            )));
        }
    };

    let response = http.send(Method::POST, url, &[FORM], &body).await?;
    let (token, lifetime) = read_token(&response)?;
    let account = Some(file.client_email).filter(|email| !email.is_empty());
    Ok(Access {
        token,
        lifetime,
        principal: account.or_else(|| user_of(&response)),
    })
}

/// Appends the signature to a JSON Web Token. `None` if the key cannot be used.
fn signed(mut token: String, pem: &Secret) -> Option<Secret> {
    let key = Zeroizing::new(PrivatePkcs8KeyDer::from_pem_slice(pem.expose().as_bytes()).ok()?);
    let key = RsaKeyPair::from_pkcs8(key.secret_pkcs8_der()).ok()?;
    let random = SystemRandom::new();
    let mut signature = vec![0; key.public().modulus_len()];
    key.sign(&RSA_PKCS1_SHA256, &random, token.as_bytes(), &mut signature)
        .ok()?;

    token.push('.');
    BASE64_URL_SAFE_NO_PAD.encode_string(signature, &mut token);
    Some(token.into())
}

/// The e-mail address in the ID token that comes with the access token of a user.
fn user_of(response: &HttpResponse) -> Option<String> {
    #[derive(Deserialize)]
    struct Tokens {
        id_token: String,
    }
    let tokens: Tokens = serde_json::from_slice(&response.body).ok()?;
    let claims = BASE64_URL_SAFE_NO_PAD.decode(tokens.id_token.split('.').nth(1)?);
    let claims: Value = serde_json::from_slice(&claims.ok()?).ok()?;
    claims.get("email")?.as_str().map(str::to_owned)
}

/// The access token of the service account of this machine or pod.
async fn from_metadata_server(
    environment: &Environment,
    http: &HttpClient,
) -> Result<Access, TokenError> {
    let server = match environment.get("GCE_METADATA_HOST") {
        Some(host) => format!("http://{host}"),
        None => environment.endpoints.google_metadata.clone(),
    };
    let account = format!("{server}/computeMetadata/v1/instance/service-accounts/default");
    let headers = [("metadata-flavor", "Google")];

    let url = format!("{account}/token");
    let response = http.get(&url, &headers).await?;
    let (token, lifetime) = read_token(&response)?;

    let mut principal = None;
    if environment.get(PRINCIPAL).is_none() {
        let url = format!("{account}/email");
        let response = http.get(&url, &headers).await?;
        principal = Some(response.accepted()?.text().to_owned());
    }
    Ok(Access {
        token,
        lifetime,
        // A pod without a Google service account gets the name of its identity pool instead.
        principal: principal.filter(|email| email.contains('@')),
    })
}

#[cfg(test)]
mod tests {
    use ring::signature::{RSA_PKCS1_2048_8192_SHA256, UnparsedPublicKey};
    use truemirror_domain::error_chain::chain;

    use super::*;
    use crate::network::login::cloud::mock::{Mock, environment, http, now};

    /// From `openssl genpkey -algorithm RSA`. It belongs to no account.
    const KEY: &str = include_str!("../../../../../tests/data/rsa-key.pem");
    const ACCESS: &str = r#"{"access_token":"ya29.a-b_c","expires_in":3599,"token_type":"Bearer"}"#;
    const ACCOUNT: &str = "mirror@project.iam.gserviceaccount.com";

    fn decoded(part: &str) -> Vec<u8> {
        BASE64_URL_SAFE_NO_PAD.decode(part).unwrap()
    }

    fn object(part: &str) -> Value {
        serde_json::from_slice(&decoded(part)).unwrap()
    }

    /// Checks the wrapping of the token, and returns its principal or the error.
    async fn principal(mock: &Mock, variables: &[(&str, &str)]) -> Result<String, String> {
        let made = token(&environment(&mock.url, variables), &http(), now()).await;
        let (token, lifetime) = made.map_err(|error| chain(&error).to_string())?;
        assert_eq!(lifetime.as_secs(), 3_599);
        let parts: Vec<&str> = token.expose().split('.').collect();
        assert_eq!(parts.len(), 3);
        assert_eq!(
            object(parts[0]),
            json!({"typ": "JWT", "alg": "GOOG_OAUTH2_TOKEN"})
        );
        let claims = object(parts[1]);
        let subject = claims["sub"].as_str().unwrap();
        let wanted =
            json!({"exp": 1_767_326_644, "iat": 1_767_323_045, "scope": "kafka", "sub": subject});
        assert_eq!(claims, wanted);
        assert_eq!(decoded(parts[2]), b"ya29.a-b_c");
        Ok(subject.to_owned())
    }

    async fn with_file(mock: &Mock, content: &Value) -> Result<String, String> {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), content.to_string()).unwrap();
        let path = file.path().to_str().unwrap();
        principal(mock, &[("GOOGLE_APPLICATION_CREDENTIALS", path)]).await
    }

    #[tokio::test]
    async fn the_token_of_the_metadata_server_is_wrapped_with_its_principal() {
        let mock = Mock::start(&[(200, ACCESS), (200, ACCOUNT)]).await;
        assert_eq!(principal(&mock, &[]).await.unwrap(), ACCOUNT);
        let flavor = "metadata-flavor: Google\r\n";
        mock.assert_requests(&[
            &[
                "GET /google/computeMetadata/v1/instance/service-accounts/default/token ",
                flavor,
            ],
            &["/default/email ", flavor],
        ]);

        let mock = Mock::start(&[(200, ACCESS), (200, "project.svc.id.goog"), (200, ACCESS)]).await;
        let error = principal(&mock, &[]).await.unwrap_err();
        assert!(error.ends_with(PRINCIPAL), "{error}");
        let named = principal(&mock, &[(PRINCIPAL, "pod")]).await;
        assert_eq!(named.unwrap(), "pod");
    }

    #[tokio::test]
    async fn a_service_account_signs_its_request() {
        let mock = Mock::start(&[(200, ACCESS)]).await;
        let url = format!("{}/own", mock.url);
        let file = json!({"type": "service_account", "client_email": ACCOUNT, "private_key_id": "1", "private_key": KEY, "token_uri": url});
        assert_eq!(with_file(&mock, &file).await.unwrap(), ACCOUNT);
        mock.assert_requests(&[&["POST /own ", "grant-type%3Ajwt-bearer&"]]);
        let request = mock.requests().remove(0);
        let (_, assertion) = request.split_once("&assertion=").unwrap();
        let (message, signature) = assertion.rsplit_once('.').unwrap();
        let (header, claims) = message.split_once('.').unwrap();
        assert_eq!(
            object(header),
            json!({"typ": "JWT", "alg": "RS256", "kid": "1"})
        );
        let wanted = json!({"iss": ACCOUNT, "scope": SCOPE, "aud": url, "iat": 1_767_323_045, "exp": 1_767_326_645});
        assert_eq!(object(claims), wanted);
        let key = PrivatePkcs8KeyDer::from_pem_slice(KEY.as_bytes()).unwrap();
        let key = RsaKeyPair::from_pkcs8(key.secret_pkcs8_der()).unwrap();
        let public = UnparsedPublicKey::new(&RSA_PKCS1_2048_8192_SHA256, key.public());
        let verified = public.verify(message.as_bytes(), &decoded(signature));
        verified.unwrap();
    }

    #[tokio::test]
    async fn gcloud_user_credentials_are_found_in_the_home_directory() {
        let id_token = unsigned(&json!({}), &json!({"email": "alice@example.org"})) + ".x";
        let response =
            json!({"access_token": "ya29.a-b_c", "expires_in": 3_599, "id_token": id_token});
        let response = response.to_string();
        let mock = Mock::start(&[(200, response.as_str())]).await;
        let home = tempfile::tempdir().unwrap();
        let directory = home.path().join(".config/gcloud");
        std::fs::create_dir_all(&directory).unwrap();
        let file = json!({"type": "authorized_user", "client_id": "i", "client_secret": "s", "refresh_token": "1/r"});
        let path = directory.join("application_default_credentials.json");
        std::fs::write(path, file.to_string()).unwrap();
        let found = principal(&mock, &[("HOME", home.path().to_str().unwrap())]).await;
        assert_eq!(found.unwrap(), "alice@example.org");
        let body = "grant_type=refresh_token&client_id=i&client_secret=s&refresh_token=1%2Fr";
        mock.assert_requests(&[&["POST /token ", body]]);
    }

    #[tokio::test]
    async fn an_error_names_the_cause_but_no_secret() {
        let mock = Mock::start(&[(400, r#"{"error":"invalid_grant"}"#)]).await;
        for (file, wanted) in [
            (json!("hush"), "not a JSON credentials file"),
            (
                json!({"type": "external_account"}),
                "its type is \"external_account\"",
            ),
            (
                json!({"type": "service_account", "private_key": "hush"}),
                "not an RSA key",
            ),
            (
                json!({"type": "authorized_user", "refresh_token": "hush"}),
                "(invalid_grant)",
            ),
        ] {
            let error = with_file(&mock, &file).await.unwrap_err();
            assert!(error.starts_with("no credentials from /"), "{error}");
            assert!(error.contains(wanted) && !error.contains("hush"), "{error}");
        }
    }

    #[tokio::test]
    async fn a_key_that_is_set_instead_of_its_path_is_not_shown_in_the_error() {
        let mock = Mock::start(&[]).await;
        for key in [r#"{"private_key": "hush"}"#.to_owned(), "hush".repeat(100)] {
            let variables = [("GOOGLE_APPLICATION_CREDENTIALS", key.as_str())];
            assert_eq!(
                principal(&mock, &variables).await.unwrap_err(),
                "GOOGLE_APPLICATION_CREDENTIALS must be the path of a file, not its content"
            );
        }
    }
}
