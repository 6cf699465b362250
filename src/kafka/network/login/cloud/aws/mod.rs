//! Creates the OAUTHBEARER token for Amazon MSK with IAM authentication: determines the region and
//! the AWS credentials, and signs the token with them. Credentials are not cached, so a changed
//! file takes effect with the next token.

mod chain;
mod fetch;
mod profiles;
mod signer;

use std::time::{Duration, SystemTime};

use truemirror_config::AwsLogin;
use truemirror_security::Secret;

use self::fetch::Fetcher;
use self::profiles::Profiles;
use self::signer::{LIFETIME, Signer};
use super::environment::{Environment, existing, read_file};
use crate::network::errors::TokenError;
use crate::network::login::http::HttpClient;

const AGENT: &str = concat!("truemirror/", env!("CARGO_PKG_VERSION"));

/// The minimum lifetime of a token, even if its credentials have expired. During an outage, EC2
/// instances return expired credentials that AWS still accepts.
const SHORTEST_LIFETIME: Duration = Duration::from_secs(10);

/// A new token and its lifetime.
pub(super) async fn token(
    login: &AwsLogin,
    broker: &str,
    environment: &Environment,
    http: &HttpClient,
    now: SystemTime,
) -> Result<(Secret, Duration), TokenError> {
    let region = region(login, broker, environment).map_err(TokenError::Cloud)?;
    let config = shared_file(environment, "AWS_CONFIG_FILE", ".aws/config").await?;
    let keys = shared_file(
        environment,
        "AWS_SHARED_CREDENTIALS_FILE",
        ".aws/credentials",
    )
    .await?;
    let profiles = Profiles::parse(config.expose(), keys.expose());
    let chain = chain::choose(login, environment, &profiles).map_err(TokenError::Cloud)?;

    let sts_region = login.sts_region.as_deref().unwrap_or(region);
    if !AwsLogin::is_region(sts_region) {
        return Err(TokenError::Cloud(
            "awsStsRegion is not a region, such as eu-west-1".to_owned(),
        ));
    }
    let sts = sts_url(sts_region, environment);
    let fetcher = Fetcher {
        http,
        sts: &sts,
        region: sts_region,
        now,
    };

    let first = fetcher.credentials(&chain.origin).await;
    let mut credentials = first.map_err(|error| error.at(&chain.name))?;
    for role in &chain.roles {
        let assumed = fetcher.assume(role, &credentials).await;
        credentials = assumed.map_err(|error| error.at(&format!("the role {}", role.arn)))?;
    }

    let signer = Signer {
        credentials: &credentials,
        region,
        now,
    };
    let time_left = credentials.expiry.map_or(LIFETIME, |expiry| {
        expiry.duration_since(now).unwrap_or_default()
    });
    Ok((
        signer.msk_token(AGENT),
        time_left.clamp(SHORTEST_LIFETIME, LIFETIME),
    ))
}

/// The text of a file with profiles. Empty if the file does not exist.
async fn shared_file(
    environment: &Environment,
    variable: &str,
    in_home: &str,
) -> Result<Secret, TokenError> {
    match existing(environment.path(variable, in_home)).await {
        Some(path) => read_file(&path).await,
        None => Ok(String::new().into()),
    }
}

/// The region of the cluster. The broker's host name takes precedence over the environment, because
/// a mirror often spans two regions.
fn region<'r>(
    login: &'r AwsLogin,
    broker: &'r str,
    environment: &'r Environment,
) -> Result<&'r str, String> {
    let labels: Vec<&str> = broker.split('.').collect();
    let in_host = labels.windows(3).find_map(|labels| match *labels {
        [service, region, "amazonaws" | "api"] if service.starts_with("kafka") => Some(region),
        _ => None,
    });

    let region = login
        .region
        .as_deref()
        .or(in_host)
        .or_else(|| environment.get("AWS_REGION"))
        .or_else(|| environment.get("AWS_DEFAULT_REGION"));
    region
        .filter(|region| AwsLogin::is_region(region))
        .ok_or_else(|| format!("neither {broker} nor AWS_REGION names a region: set aws_region"))
}

/// The URL of the Security Token Service, with a slash at its end.
fn sts_url(region: &str, environment: &Environment) -> String {
    let default = if region.starts_with("cn-") {
        environment.endpoints.sts_china.replace("REGION", region)
    } else {
        environment.endpoints.sts.replace("REGION", region)
    };
    let url = environment
        .get("AWS_ENDPOINT_URL_STS")
        .or_else(|| environment.get("AWS_ENDPOINT_URL"));
    format!("{}/", url.unwrap_or(&default).trim_end_matches('/'))
}

#[cfg(test)]
mod tests {
    use base64::Engine as _;
    use base64::prelude::BASE64_URL_SAFE_NO_PAD;
    use truemirror_domain::error_chain;

    use super::*;
    use crate::network::login::cloud::mock::{BROKER, Mock, environment, http, now};

    /// Credentials that expire five minutes after `now`.
    const JSON: &str = r#"{"Code":"Success","AccessKeyId":"ASIAJSON","SecretAccessKey":"hush","Token":"session","Expiration":"2026-01-02T03:09:05Z"}"#;

    /// Credentials that expire an hour after `now`.
    const XML: &str = "<Response><Credentials>\n<AccessKeyId>ASIAXML</\
                       AccessKeyId><SecretAccessKey>hush</SecretAccessKey><SessionToken>session</\
                       SessionToken><Expiration>2026-01-02T04:04:05.123Z</Expiration></\
                       Credentials></Response>";

    /// The URL in the token and its lifetime in seconds, or the error.
    async fn signed(mock: &Mock, variables: &[(&str, &str)]) -> Result<(String, u64), String> {
        let login = AwsLogin::default();
        let environment = environment(&mock.url, variables);
        let made = token(&login, BROKER, &environment, &http(), now()).await;
        let (token, lifetime) = made.map_err(|error| error_chain::chain(&error).to_string())?;
        let url = BASE64_URL_SAFE_NO_PAD.decode(token.expose()).unwrap();
        Ok((String::from_utf8(url).unwrap(), lifetime.as_secs()))
    }

    async fn assert_signed(mock: &Mock, variables: &[(&str, &str)], key_id: &str, seconds: u64) {
        let (url, lifetime) = signed(mock, variables).await.unwrap();
        let credential = format!("X-Amz-Credential={key_id}%2F20260102%2Feu-west-1%2F");
        assert!(url.contains(&credential), "{url}");
        assert!(url.contains("X-Amz-Security-Token=session&"), "{url}");
        assert!(!url.contains("hush"), "{url}");
        assert_eq!(lifetime, seconds);
    }

    fn file(text: &str) -> tempfile::NamedTempFile {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), text).unwrap();
        file
    }

    #[test]
    fn the_region_comes_from_the_setting_then_the_broker_name_then_the_environment() {
        let set = &[("AWS_REGION", "us-west-2")][..];
        let unset = &[][..];
        for (key, broker, variables, wanted) in [
            (Some("us-east-1"), BROKER, set, Some("us-east-1")),
            (None, BROKER, set, Some("eu-west-1")),
            (
                None,
                "boot-a.c1.kafka-serverless.eu-north-1.amazonaws.com:9098",
                unset,
                Some("eu-north-1"),
            ),
            (
                None,
                "b-1.a.b.c2.kafka.cn-north-1.amazonaws.com.cn:9098",
                unset,
                Some("cn-north-1"),
            ),
            (None, "kafka.eu.example.org:9098", set, Some("us-west-2")),
            (None, "kafka.eu.example.org:9098", unset, None),
            (
                None,
                "kafka:9098",
                &[("AWS_REGION", "a-b.invalid/")][..],
                None,
            ),
        ] {
            let login = AwsLogin {
                region: key.map(str::to_owned),
                ..AwsLogin::default()
            };
            let environment = environment("mock", variables);
            assert_eq!(
                region(&login, broker, &environment).ok(),
                wanted,
                "{broker}"
            );
        }
    }

    #[test]
    fn the_sts_endpoint_is_regional_unless_a_variable_overrides_it() {
        let usual = environment("mock", &[]);
        assert_eq!(sts_url("eu-west-1", &usual), "mock/sts/eu-west-1/");
        assert_eq!(sts_url("cn-north-1", &usual), "mock/china/cn-north-1/");
        let private = environment("mock", &[("AWS_ENDPOINT_URL_STS", "private/")]);
        assert_eq!(sts_url("eu-west-1", &private), "private/");
    }

    #[tokio::test]
    async fn credentials_from_the_environment_or_a_process_need_no_http_request() {
        let mock = Mock::start(&[]).await;
        let keys = [
            ("AWS_ACCESS_KEY_ID", "ASIAENV"),
            ("AWS_SECRET_ACCESS_KEY", "hush"),
            ("AWS_SESSION_TOKEN", "session"),
        ];
        assert_signed(&mock, &keys, "ASIAENV", 900).await;
        // These credentials have expired.
        let printed = JSON
            .replace("Token", "SessionToken")
            .replace("2026", "2025");
        let config = file(&format!("[default]\ncredential_process = echo '{printed}'"));
        let variables = [("AWS_CONFIG_FILE", config.path().to_str().unwrap())];
        assert_signed(&mock, &variables, "ASIAJSON", 10).await;
    }

    #[tokio::test]
    async fn a_profile_in_the_home_directory_assumes_its_role() {
        let mock = Mock::start(&[(200, XML)]).await;
        let home = tempfile::tempdir().unwrap();
        let directory = home.path().join(".aws");
        std::fs::create_dir(&directory).unwrap();
        let config = "[default]\nrole_arn = arn:r\nsource_profile = user\nexternal_id = 7";
        std::fs::write(directory.join("config"), config).unwrap();
        let keys = "[user]\naws_access_key_id = AKIAUSER\naws_secret_access_key = hush";
        std::fs::write(directory.join("credentials"), keys).unwrap();
        let variables = [("HOME", home.path().to_str().unwrap())];
        assert_signed(&mock, &variables, "ASIAXML", 900).await;
        mock.assert_requests(&[&[
            "GET /sts/eu-west-1/?Action=AssumeRole&",
            "&RoleArn=arn%3Ar&RoleSessionName=truemirror&ExternalId=7&",
            "X-Amz-Credential=AKIAUSER%2F20260102%2Feu-west-1%2Fsts%2F",
        ]]);
    }

    #[tokio::test]
    async fn a_web_identity_is_exchanged_with_the_current_token() {
        let mock = Mock::start(&[(200, XML), (200, XML)]).await;
        let identity = file("a.b.c\n");
        let variables = [
            (
                "AWS_WEB_IDENTITY_TOKEN_FILE",
                identity.path().to_str().unwrap(),
            ),
            ("AWS_ROLE_ARN", "arn:r"),
        ];
        assert_signed(&mock, &variables, "ASIAXML", 900).await;
        std::fs::write(identity.path(), "d.e.f").unwrap();
        assert_signed(&mock, &variables, "ASIAXML", 900).await;
        mock.assert_requests(&[
            &["POST /sts/eu-west-1/ ", "Action=AssumeRoleWithWebIdentity&"],
            &["RoleArn=arn%3Ar&RoleSessionName=truemirror&WebIdentityToken=d.e.f"],
        ]);
    }

    #[tokio::test]
    async fn ecs_and_eks_credentials_come_from_the_container_agent() {
        let mock = Mock::start(&[(200, JSON), (200, JSON)]).await;
        let ecs = [("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI", "/v2/task")];
        assert_signed(&mock, &ecs, "ASIAJSON", 300).await;
        let url = format!("{}/pod", mock.url);
        let identity = file("a.b.c\n");
        let eks = [
            ("AWS_CONTAINER_CREDENTIALS_FULL_URI", url.as_str()),
            (
                "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE",
                identity.path().to_str().unwrap(),
            ),
        ];
        assert_signed(&mock, &eks, "ASIAJSON", 300).await;
        mock.assert_requests(&[
            &["GET /container/v2/task "],
            &["GET /pod ", "authorization: a.b.c\r\n"],
        ]);
    }

    #[tokio::test]
    async fn ec2_credentials_come_from_the_instance_metadata_with_imdsv2() {
        let mock = Mock::start(&[(200, "open"), (200, "mirror\n"), (200, JSON)]).await;
        assert_signed(&mock, &[], "ASIAJSON", 300).await;
        let session = "x-aws-ec2-metadata-token: open\r\n";
        mock.assert_requests(&[
            &["PUT /instance/latest/api/token ", "token-ttl-seconds: 60"],
            &[
                "GET /instance/latest/meta-data/iam/security-credentials/ ",
                session,
            ],
            &["/security-credentials/mirror ", session],
        ]);
    }

    #[tokio::test]
    async fn a_failed_credential_source_is_named_without_secrets_and_has_no_fallback() {
        let identity = file("hush");
        let web = [
            (
                "AWS_WEB_IDENTITY_TOKEN_FILE",
                identity.path().to_str().unwrap(),
            ),
            ("AWS_ROLE_ARN", "arn:r"),
        ];
        let ecs = [("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI", "/v2/task")];
        let denied = "<Error><Code>AccessDenied</Code><Message>not trusted</Message></Error>";
        let invalid = "<Error><Code>InvalidIdentityToken</Code><Message>hush</Message></Error>";
        for (variables, response, origin, end) in [
            (
                &web[..],
                (403, denied),
                "the web identity",
                "403 Forbidden (AccessDenied: not trusted)",
            ),
            (
                &web[..],
                (400, invalid),
                "the web identity",
                "(InvalidIdentityToken)",
            ),
            (
                &web[..],
                (200, "<html>hush"),
                "the web identity",
                "and SecretAccessKey",
            ),
            (
                &ecs[..],
                (200, "\"hush\""),
                "the container's agent",
                "and SecretAccessKey",
            ),
            (
                &ecs[..],
                (500, "hush"),
                "the container's agent",
                "500 Internal Server Error",
            ),
            (&[][..], (403, "hush"), "the EC2 instance", "403 Forbidden"),
        ] {
            let mock = Mock::start(&[response, (200, JSON)]).await;
            let error = signed(&mock, variables).await.unwrap_err();
            assert!(
                error.starts_with(&format!("no credentials from {origin}")),
                "{error}"
            );
            assert!(error.ends_with(end) && !error.contains("hush"), "{error}");
            assert_eq!(mock.requests().len(), 1, "{error}");
        }
    }

    #[tokio::test]
    async fn assume_role_uses_the_configured_session_name_external_id_and_region() {
        let mock = Mock::start(&[(200, XML)]).await;
        let mut login = AwsLogin::default();
        [
            login.role_arn,
            login.role_session_name,
            login.role_external_id,
            login.sts_region,
        ] = ["r", "s", "7", "us-east-2"].map(|text| Some(text.to_owned()));
        let environment = environment(
            &mock.url,
            &[
                ("AWS_ACCESS_KEY_ID", "K"),
                ("AWS_SECRET_ACCESS_KEY", "hush"),
            ],
        );
        token(&login, BROKER, &environment, &http(), now())
            .await
            .unwrap();
        mock.assert_requests(&[&[
            "/sts/us-east-2/",
            "RoleSessionName=s&ExternalId=7&",
            "us-east-2%2Fsts",
        ]]);
    }
}
