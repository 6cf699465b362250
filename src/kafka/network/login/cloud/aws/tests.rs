//! The SDK reads the variables of its process. So each token is made in a child process, which has
//! only the variables of its case.

use std::collections::BTreeSet;
use std::env;

use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use tempfile::NamedTempFile;
use tokio::process::Command;
use truemirror_domain::error_chain;

use super::*;
use crate::network::login::cloud::mock::{BROKER, Mock, environment, http, now};

/// Credentials that expire five minutes after `now`.
const JSON: &str = r#"{"Version":1,"Code":"Success","AccessKeyId":"ASIAJSON","SecretAccessKey":"hush","Token":"session","Expiration":"2026-01-02T03:09:05Z"}"#;

const PROFILES: &str = "\
[settings]\nregion = eu-west-1
[keys]\naws_access_key_id = K\naws_secret_access_key = hush
[half]\naws_access_key_id = K
[one]\nrole_arn = R1\nsource_profile = keys\nexternal_id = 7
[two]\nrole_arn = R2\nsource_profile = one\nrole_session_name = own
[circle]\nrole_arn = R\nsource_profile = back
[back]\nrole_arn = R\nsource_profile = circle
[hollow]\nrole_arn = R\nsource_profile = settings
[alone]\nrole_arn = R
[sso]\nsso_session = work";

const KEYS: [(&str, &str); 2] = [
    ("AWS_ACCESS_KEY_ID", "E"),
    ("AWS_SECRET_ACCESS_KEY", "hush"),
];

/// The variable that makes a process a child. Its value is the `AwsLogin`: a profile and a role.
const LOGIN: &str = "CHILD_LOGIN";

/// The mark before the result of a child, in its output.
const RESULT: &str = "RESULT ";

/// A response of the Security Token Service, with credentials that expire an hour after `now`.
fn sts(action: &str) -> String {
    format!(
        "<{action}Response><{action}Result><Credentials><AccessKeyId>ASIAXML</AccessKeyId>\
         <SecretAccessKey>hush</SecretAccessKey><SessionToken>session</SessionToken>\
         <Expiration>2026-01-02T04:04:05Z</Expiration></Credentials></{action}Result>\
         </{action}Response>"
    )
}

fn file(text: &str) -> NamedTempFile {
    let file = NamedTempFile::new().unwrap();
    std::fs::write(file.path(), text).unwrap();
    file
}

fn path(file: &NamedTempFile) -> &str {
    file.path().to_str().unwrap()
}

/// The key ID in the token and its lifetime in seconds, or the error.
async fn sign_here(login: &AwsLogin, variables: &[(&str, &str)]) -> String {
    let environment = environment("mock", variables);
    match token(login, BROKER, &environment, &Arc::new(http()), now()).await {
        Ok((token, lifetime)) => {
            let url = BASE64_URL_SAFE_NO_PAD.decode(token.expose()).unwrap();
            let url = String::from_utf8(url).unwrap();
            assert!(!url.contains("hush"), "{url}");
            let (_, credential) = url.split_once("X-Amz-Credential=").unwrap();
            let (key_id, _) = credential.split_once("%2F20260102%2Feu-west-1%2F").unwrap();
            format!("{key_id} for {} s", lifetime.as_secs())
        }
        Err(error) => error_chain::chain(&error).to_string(),
    }
}

/// In a child, this test makes the token instead.
#[tokio::test]
async fn a_test_cannot_reach_the_metadata_service() {
    let Ok(login) = env::var(LOGIN) else {
        let mock = Mock::start(&[]).await;
        let unset = [(
            "AWS_EC2_METADATA_SERVICE_ENDPOINT",
            "http://metadata.invalid",
        )];
        let error = sign(&mock, ",", &unset).await;
        assert!(error.ends_with("is not an HTTP or HTTPS URL"), "{error}");
        return;
    };

    let (profile, role) = login.split_once(',').unwrap();
    let given = |text: &str| (!text.is_empty()).then(|| text.to_owned());
    let login = AwsLogin {
        profile: given(profile),
        role_arn: given(role),
        role_session_name: given("s"),
        role_external_id: given("8"),
        sts_region: given(role).and_then(|_| given("us-east-2")),
        ..AwsLogin::default()
    };
    let variables = Vec::from_iter(env::vars());
    let variables = Vec::from_iter(variables.iter().map(|(name, value)| (&**name, &**value)));
    println!("{RESULT}{:?}", sign_here(&login, &variables).await);
}

/// Like [`sign_here`], in a child whose endpoints are the mock.
async fn sign(mock: &Mock, login: &str, variables: &[(&str, &str)]) -> String {
    let child = Command::new(env::current_exe().unwrap())
        .args(["a_test_cannot_reach_the_metadata_service", "--nocapture"])
        .env_clear()
        .env(LOGIN, login)
        .env("AWS_ENDPOINT_URL_STS", &mock.url)
        .env("AWS_EC2_METADATA_SERVICE_ENDPOINT", &mock.url)
        .envs(variables.iter().copied())
        .output();
    let output = child.await.unwrap();
    assert!(output.status.success(), "{output:?}");

    let printed = String::from_utf8(output.stdout).unwrap();
    let line = printed
        .split_once(RESULT)
        .unwrap()
        .1
        .lines()
        .next()
        .unwrap();
    let result: String = serde_json::from_str(line).unwrap();
    assert!(!result.contains("hush"), "{result}");
    result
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

#[tokio::test]
async fn the_first_configured_source_of_credentials_wins() {
    let web = sts("AssumeRoleWithWebIdentity");
    let responses = [&web, JSON, "open", "mirror", JSON].map(|body| (200, body));
    let mock = Mock::start(&responses).await;
    let (identity, profiles) = (file("a.b.c"), file(PROFILES));
    let container = format!("{}/pod", mock.url);
    let all = [
        KEYS[0],
        KEYS[1],
        ("AWS_ROLE_ARN", "W"),
        ("AWS_WEB_IDENTITY_TOKEN_FILE", path(&identity)),
        ("AWS_PROFILE", "keys"),
        ("AWS_CONTAINER_CREDENTIALS_FULL_URI", &container),
        ("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", path(&identity)),
        ("AWS_SHARED_CREDENTIALS_FILE", path(&profiles)),
    ];
    let wanted = [
        "E for 900 s",
        "no credentials from the environment",
        "ASIAXML for 900 s",
        "AWS_WEB_IDENTITY_TOKEN_FILE is set, but AWS_ROLE_ARN is not",
        "K for 900 s",
        "ASIAJSON for 300 s",
        "ASIAJSON for 300 s",
    ];

    // Each case has one variable fewer.
    for (first, wanted) in wanted.into_iter().enumerate() {
        let found = sign(&mock, ",", &all[first..]).await;
        assert!(found.starts_with(wanted), "{wanted}: {found}");
    }
    let session = "x-aws-ec2-metadata-token: open\r\n";
    mock.assert_requests(&[
        &["RoleArn=W&RoleSessionName=truemirror&WebIdentityToken=a.b.c"],
        &["GET /pod ", "authorization: a.b.c\r\n"],
        &["PUT /latest/api/token "],
        &["GET /latest/meta-data/iam/security-credentials/ ", session],
        &["/security-credentials/mirror ", session],
    ]);
}

#[tokio::test]
async fn the_default_profile_counts_only_if_it_has_credentials() {
    let mock = Mock::start(&[]).await;
    // These credentials have expired.
    let printed = JSON
        .replace("Token", "SessionToken")
        .replace("2026", "2025");
    let process = format!("\u{feff}[default]\ncredential_process = echo '{printed}'");

    for (config, wanted) in [
        (&*process, "ASIAJSON for 10 s"),
        ("[default]\nregion = eu-west-1", "from the EC2 instance"),
        (
            "[default]\nrole_arn = R\nsource_profile = typo",
            "from the AWS profile",
        ),
    ] {
        let config = file(config);
        let variables = [
            ("AWS_CONFIG_FILE", path(&config)),
            ("AWS_EC2_METADATA_DISABLED", "true"),
        ];
        let found = sign(&mock, ",", &variables).await;
        assert!(found.contains(wanted), "{wanted}: {found}");
    }
}

#[tokio::test]
async fn roles_are_assumed_in_order_and_with_constant_session_names() {
    let assumed = sts("AssumeRole");
    let mock = Mock::start(&[(200, &*assumed); 3]).await;
    let home = tempfile::tempdir().unwrap();
    std::fs::create_dir(home.path().join(".aws")).unwrap();
    std::fs::write(home.path().join(".aws/credentials"), PROFILES).unwrap();

    let variables = [KEYS[0], KEYS[1], ("HOME", home.path().to_str().unwrap())];
    assert_eq!(
        sign(&mock, "two,last", &variables).await,
        "ASIAXML for 900 s"
    );
    mock.assert_requests(&[
        &[
            "RoleArn=R1&RoleSessionName=truemirror&ExternalId=7",
            "Credential=K/",
        ],
        &["RoleArn=R2&RoleSessionName=own", "Credential=ASIAXML/"],
        &[
            "RoleArn=last&RoleSessionName=s&ExternalId=8",
            "/us-east-2/sts/",
        ],
    ]);
}

#[tokio::test]
async fn a_profile_that_is_unusable_leads_to_no_other_identity() {
    let mock = Mock::start(&[]).await;
    let profiles = file(PROFILES);
    let variables = [
        KEYS[0],
        KEYS[1],
        ("AWS_SHARED_CREDENTIALS_FILE", path(&profiles)),
    ];

    for (profile, wanted) in [
        ("absent", "is in neither"),
        ("settings", "has no keys"),
        ("hollow", "settings"),
        ("half", "aws_secret_access_key"),
        ("circle", "loop"),
        ("alone", "source_profile"),
        ("sso", "sso"),
    ] {
        let error = sign(&mock, &format!("{profile},"), &variables).await;
        let is_named = error.contains(&format!("the AWS profile {profile:?}"));
        assert!(is_named && error.contains(wanted), "{error}");
    }

    let error = sign(&mock, ",", &[("AWS_PROFILE", "typo")]).await;
    assert!(error.contains("\"typo\" is in neither"), "{error}");
}

#[tokio::test]
async fn a_failed_credential_source_is_named_without_secrets_and_has_no_fallback() {
    let denied = "<Error><Code>AccessDenied</Code><Message>not trusted</Message></Error>";
    let invalid = "<Error><Code>InvalidIdentityToken</Code><Message>hush</Message></Error>";
    let identity = file("hush");

    for (origin, response, end) in [
        (
            "web identity",
            (403, denied),
            "403 Forbidden (AccessDenied: not trusted)",
        ),
        ("web identity", (400, invalid), "(InvalidIdentityToken)"),
        ("web identity", (200, "<html>hush"), ""),
        ("container", (200, "\"hush\""), ""),
        ("container", (500, "hush"), "500 Internal Server Error"),
        ("EC2 instance", (403, "hush"), "403 Forbidden"),
    ] {
        let mock = Mock::start(&[response; 8]).await;
        let variables = match origin {
            "web identity" => vec![
                ("AWS_WEB_IDENTITY_TOKEN_FILE", path(&identity)),
                ("AWS_ROLE_ARN", "W"),
            ],
            "container" => vec![("AWS_CONTAINER_CREDENTIALS_FULL_URI", &*mock.url)],
            _ => Vec::new(),
        };

        let error = sign(&mock, ",", &variables).await;
        let is_named = error.starts_with(&format!("no credentials from the {origin}"));
        assert!(is_named && error.ends_with(end), "{error}");

        // The SDK may repeat its request, but asks nobody else.
        let requests = mock.requests();
        let targets = requests.iter().map(|request| request.lines().next());
        assert_eq!(BTreeSet::from_iter(targets).len(), 1, "{requests:#?}");
    }
}
