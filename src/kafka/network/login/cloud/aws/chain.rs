//! Chooses the source of AWS credentials for Amazon MSK, in the order of the AWS SDKs' provider
//! chain: the environment, web identity, the profile, the container, the EC2 instance. The first
//! source that is configured wins, so that its failure never leads to a different identity. This
//! file does no I/O: `fetch` obtains the credentials.

use std::net::IpAddr;
use std::path::PathBuf;

use truemirror_config::AwsLogin;
use truemirror_security::Secret;

use super::profiles::{Profile, Profiles};
use super::signer::Credentials;
use crate::network::http::{host_of, parse_url};
use crate::network::login::cloud::environment::Environment;

/// The default name of a role session. It is a constant, because the session name is part of the
/// principal, and a broker rejects re-authentication as a different principal.
const SESSION_NAME: &str = "truemirror";

/// The credential agents of ECS and EKS, which do not use TLS.
const AGENTS: [&str; 4] = [
    "localhost",
    "169.254.170.2",
    "169.254.170.23",
    "fd00:ec2::23",
];

/// The steps for obtaining the credentials.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Chain {
    /// The name of the origin in errors.
    pub(super) name: String,
    pub(super) origin: CredentialsOrigin,
    /// The roles to assume, each with the credentials of the step before.
    pub(super) roles: Vec<Role>,
}

/// The origin of the first credentials.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum CredentialsOrigin {
    Keys(Credentials),
    /// A command line for the shell.
    Process(String),
    WebIdentity {
        role: Role,
        token_file: PathBuf,
    },
    Container {
        url: String,
        token_file: Option<PathBuf>,
        token: Option<Secret>,
    },
    Instance {
        url: String,
    },
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Role {
    pub(super) arn: String,
    pub(super) session_name: String,
    pub(super) external_id: Option<String>,
}

impl Role {
    fn new(arn: &str, session_name: Option<&str>) -> Self {
        Self {
            arn: arn.to_owned(),
            session_name: session_name.unwrap_or(SESSION_NAME).to_owned(),
            external_id: None,
        }
    }
}

impl Chain {
    fn of(name: &str, origin: CredentialsOrigin) -> Self {
        Self {
            name: name.to_owned(),
            origin,
            roles: Vec::new(),
        }
    }
}

/// The steps for obtaining the credentials for these settings. The error names the setting that is
/// wrong or missing.
pub(super) fn choose(
    login: &AwsLogin,
    environment: &Environment,
    profiles: &Profiles,
) -> Result<Chain, String> {
    let mut chain = match &login.profile {
        Some(name) => {
            from_profile(name, environment, profiles)?.ok_or_else(|| without_credentials(name))?
        }
        None => first_configured(environment, profiles)?,
    };

    if let Some(arn) = &login.role_arn {
        chain.roles.push(Role {
            external_id: login.role_external_id.clone(),
            ..Role::new(arn, login.role_session_name.as_deref())
        });
    }
    Ok(chain)
}

fn first_configured(environment: &Environment, profiles: &Profiles) -> Result<Chain, String> {
    if let Some(keys) = environment_keys(environment)? {
        return Ok(Chain::of("the environment", keys));
    }

    if let Some(token_file) = environment.secret_file("AWS_WEB_IDENTITY_TOKEN_FILE")? {
        let arn = environment.get("AWS_ROLE_ARN");
        let arn = arn.ok_or("AWS_WEB_IDENTITY_TOKEN_FILE is set, but AWS_ROLE_ARN is not")?;
        let origin = CredentialsOrigin::WebIdentity {
            role: Role::new(arn, environment.get("AWS_ROLE_SESSION_NAME")),
            token_file,
        };
        return Ok(Chain::of("the web identity", origin));
    }

    let default = profiles.get("default").map(|_| "default");
    if let Some(name) = environment.get("AWS_PROFILE").or(default)
        && let Some(chain) = from_profile(name, environment, profiles)?
    {
        return Ok(chain);
    }

    if let Some(origin) = container(environment)? {
        return Ok(Chain::of("the container's agent", origin));
    }

    let origin = instance(environment).ok_or(
        "there are no AWS credentials in the environment, a profile or the container, and \
         AWS_EC2_METADATA_DISABLED is true",
    )?;
    let name = "the EC2 instance (the environment, the profile and the container have none)";
    Ok(Chain::of(name, origin))
}

/// Follows `source_profile` from the profile `first` to a profile with credentials, and collects
/// the roles on the way. `None` if `first` configures neither credentials nor a role.
fn from_profile(
    first: &str,
    environment: &Environment,
    profiles: &Profiles,
) -> Result<Option<Chain>, String> {
    let mut name = first;
    let mut visited = Vec::new();
    let mut roles = Vec::new();

    let origin = loop {
        let profile = profiles.get(name).ok_or_else(|| {
            format!(
                "the AWS profile {name:?} is in neither ~/.aws/config (AWS_CONFIG_FILE) nor \
                 ~/.aws/credentials (AWS_SHARED_CREDENTIALS_FILE)"
            )
        })?;
        let fault = move |why: &str| format!("the AWS profile {name:?} {why}");
        let keys = keys(
            profile.get("aws_access_key_id"),
            profile.get("aws_secret_access_key"),
            profile.get("aws_session_token"),
        );
        let keys = keys.map_err(fault)?;

        // The keys of a source profile take precedence over its role, so a profile can be its own
        // source.
        let is_source_with_keys = !visited.is_empty() && keys.is_some();
        let arn = match profile.get("role_arn") {
            Some(arn) if !is_source_with_keys => arn,
            _ => {
                let process = profile.get("credential_process");
                match keys
                    .or_else(|| process.map(|line| CredentialsOrigin::Process(line.to_owned())))
                {
                    Some(origin) => break origin,
                    None if uses_sso(profile) => return Err(fault(NO_SSO)),
                    None if visited.is_empty() => return Ok(None),
                    None => return Err(without_credentials(name)),
                }
            }
        };

        if visited.contains(&name) {
            return Err(fault("is its own source_profile, and has no keys"));
        }
        visited.push(name);
        if profile.get("mfa_serial").is_some() {
            return Err(fault(
                "has mfa_serial, and truemirror cannot ask for a code",
            ));
        }

        let role = Role {
            external_id: profile.get("external_id").map(str::to_owned),
            ..Role::new(arn, profile.get("role_session_name"))
        };
        if let Some(token_file) = profile.get("web_identity_token_file") {
            let token_file = token_file.into();
            break CredentialsOrigin::WebIdentity { role, token_file };
        }
        roles.push(role);

        if let Some(source) = profile.get("source_profile") {
            name = source;
            continue;
        }

        let origin = match profile.get("credential_source") {
            Some("Environment") => environment_keys(environment)?,
            Some("EcsContainer") => container(environment)?,
            Some("Ec2InstanceMetadata") => instance(environment),
            _ => None,
        };
        break origin.ok_or_else(|| {
            fault(
                "has role_arn, but neither source_profile nor a credential_source with credentials",
            )
        })?;
    };

    roles.reverse();
    Ok(Some(Chain {
        name: format!("the AWS profile {first:?}"),
        origin,
        roles,
    }))
}

const NO_SSO: &str = "uses single sign-on, which truemirror does not support: use another profile \
                      with credential_process = aws configure export-credentials --profile NAME";

fn uses_sso(profile: &Profile) -> bool {
    profile.get("sso_session").is_some() || profile.get("sso_start_url").is_some()
}

fn without_credentials(profile: &str) -> String {
    format!("the AWS profile {profile:?} has no keys, role_arn or credential_process")
}

fn keys(
    key_id: Option<&str>,
    secret_key: Option<&str>,
    session_token: Option<&str>,
) -> Result<Option<CredentialsOrigin>, &'static str> {
    match (key_id, secret_key) {
        (None, None) => Ok(None),
        (Some(_), None) => Err("has an access key id, but no secret access key"),
        (None, Some(_)) => Err("has a secret access key, but no access key id"),
        (Some(key_id), Some(secret_key)) => Ok(Some(CredentialsOrigin::Keys(Credentials {
            key_id: key_id.to_owned(),
            secret_key: secret_key.to_owned().into(),
            session_token: session_token.map(|token| token.to_owned().into()),
            expiry: None,
        }))),
    }
}

fn environment_keys(environment: &Environment) -> Result<Option<CredentialsOrigin>, String> {
    let keys = keys(
        environment.get("AWS_ACCESS_KEY_ID"),
        environment.get("AWS_SECRET_ACCESS_KEY"),
        environment.get("AWS_SESSION_TOKEN"),
    );
    keys.map_err(|why| format!("the environment {why} (AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY)"))
}

fn container(environment: &Environment) -> Result<Option<CredentialsOrigin>, String> {
    let relative = environment.get("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI");
    let full = environment.get("AWS_CONTAINER_CREDENTIALS_FULL_URI");
    let url = match (relative, full) {
        (Some(path), _) => {
            let path = path.trim_start_matches('/');
            format!("{}/{path}", environment.endpoints.container)
        }
        (None, Some(url)) if is_private(url) => url.to_owned(),
        (None, Some(_)) => {
            return Err(
                "AWS_CONTAINER_CREDENTIALS_FULL_URI must be a URL with https, or name loopback or \
                 the agent of ECS or EKS"
                    .to_owned(),
            );
        }
        (None, None) => return Ok(None),
    };

    let token_file = environment.secret_file("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE")?;
    let token = environment.get("AWS_CONTAINER_AUTHORIZATION_TOKEN");
    Ok(Some(CredentialsOrigin::Container {
        url,
        token_file,
        token: token.map(|token| token.to_owned().into()),
    }))
}

/// True if no other host can read a request to `url`.
fn is_private(url: &str) -> bool {
    parse_url(url).is_ok_and(|uri| {
        let host = host_of(&uri);
        uri.scheme_str() == Some("https")
            || AGENTS.contains(&host)
            || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
    })
}

fn instance(environment: &Environment) -> Option<CredentialsOrigin> {
    let is_set_to = |name: &str, expected: &str| {
        let value = environment.get(name);
        value.is_some_and(|value| value.eq_ignore_ascii_case(expected))
    };
    if is_set_to("AWS_EC2_METADATA_DISABLED", "true") {
        return None;
    }

    let default = if is_set_to("AWS_EC2_METADATA_SERVICE_ENDPOINT_MODE", "IPv6") {
        environment.endpoints.instance_ipv6.as_str()
    } else {
        environment.endpoints.instance.as_str()
    };
    let url = environment.get("AWS_EC2_METADATA_SERVICE_ENDPOINT");
    let url = url.unwrap_or(default).trim_end_matches('/').to_owned();
    Some(CredentialsOrigin::Instance { url })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::network::login::cloud::mock::environment;

    const PROFILES: &str = "\
[settings]\nregion = eu-west-1
[keys]\naws_access_key_id = K\naws_secret_access_key = s
[half]\naws_access_key_id = K
[one]\nrole_arn = R1\nsource_profile = keys
[two]\nrole_arn = R2\nsource_profile = one
[own]\nrole_arn = R\nsource_profile = own\naws_access_key_id = O\naws_secret_access_key = s
[circle]\nrole_arn = R\nsource_profile = circle
[hollow]\nrole_arn = R\nsource_profile = settings
[alone]\nrole_arn = R
[host]\nrole_arn = R\ncredential_source = Ec2InstanceMetadata
[web]\nrole_arn = W\nweb_identity_token_file = /token
[process]\ncredential_process = helper --json
[sso]\nsso_session = work
[mfa]\nrole_arn = R\nsource_profile = keys\nmfa_serial = 1";

    /// The chain in a few words, or the error.
    fn chosen(login: &AwsLogin, variables: &[(&str, &str)], config: &str) -> String {
        let profiles = Profiles::parse(config, PROFILES);
        let chain = match choose(login, &environment("mock", variables), &profiles) {
            Ok(chain) => chain,
            Err(error) => return error,
        };
        let mut steps = vec![match chain.origin {
            CredentialsOrigin::Keys(keys) => keys.key_id,
            CredentialsOrigin::Process(line) => line,
            CredentialsOrigin::WebIdentity { role, .. } => {
                format!("{} as {}", role.arn, role.session_name)
            }
            CredentialsOrigin::Container { url, .. } | CredentialsOrigin::Instance { url } => url,
        }];
        steps.extend(chain.roles.into_iter().map(|role| role.arn));
        steps.join(" > ")
    }

    #[test]
    fn the_first_configured_source_of_credentials_wins() {
        let all = [
            ("AWS_ACCESS_KEY_ID", "E"),
            ("AWS_SECRET_ACCESS_KEY", "s"),
            ("AWS_ROLE_ARN", "W"),
            ("AWS_WEB_IDENTITY_TOKEN_FILE", "/token"),
            ("AWS_PROFILE", "keys"),
            ("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI", "/v2/id"),
            (
                "AWS_CONTAINER_CREDENTIALS_FULL_URI",
                "http://127.0.0.1/full",
            ),
            ("AWS_EC2_METADATA_SERVICE_ENDPOINT", "other/"),
            ("AWS_EC2_METADATA_SERVICE_ENDPOINT_MODE", "ipv6"),
        ];
        let wanted = [
            "E",
            "the environment has a secret access key, but no access key id",
            "W as truemirror",
            "AWS_WEB_IDENTITY_TOKEN_FILE is set, but AWS_ROLE_ARN is not",
            "K",
            "mock/container/v2/id",
            "http://127.0.0.1/full",
            "other",
            "mock/ipv6",
            "mock/instance",
        ];
        let login = AwsLogin::default();
        // Each case has one variable fewer.
        for (first, wanted) in wanted.into_iter().enumerate() {
            let found = chosen(&login, &all[first..], "[default]\nregion = eu-west-1");
            assert!(found.starts_with(wanted), "{wanted}: {found}");
        }
        let default = "[default]\ncredential_process = helper";
        assert_eq!(chosen(&login, &all[5..], default), "helper");
        let found = chosen(&login, &[("AWS_EC2_METADATA_DISABLED", "true")], "");
        assert!(found.starts_with("there are no AWS credentials"), "{found}");
        let found = chosen(&login, &[("AWS_PROFILE", "typo")], "");
        assert!(found.contains("\"typo\" is in neither"), "{found}");
    }

    #[test]
    fn a_named_profile_is_resolved_to_its_credentials_or_rejected() {
        let keys = [("AWS_ACCESS_KEY_ID", "E"), ("AWS_SECRET_ACCESS_KEY", "s")];
        let of = |profile: &str| {
            let login = AwsLogin {
                profile: Some(profile.to_owned()),
                role_arn: Some("last".to_owned()),
                ..AwsLogin::default()
            };
            chosen(&login, &keys, "")
        };
        for (profile, wanted) in [
            ("keys", "K > last"),
            ("two", "K > R1 > R2 > last"),
            ("own", "O > R > last"),
            ("host", "mock/instance > R > last"),
            ("web", "W as truemirror > last"),
            ("process", "helper --json > last"),
        ] {
            assert_eq!(of(profile), wanted);
        }
        for (profile, wanted) in [
            ("absent", "\"absent\" is in neither"),
            ("settings", "\"settings\" has no keys"),
            ("hollow", "\"settings\" has no keys"),
            ("half", "no secret access key"),
            ("circle", "its own source_profile"),
            ("alone", "neither source_profile"),
            ("sso", "single sign-on"),
            ("mfa", "mfa_serial"),
        ] {
            assert!(of(profile).contains(wanted), "{}", of(profile));
        }
    }

    #[test]
    fn the_token_of_a_container_does_not_leave_the_host_without_tls() {
        for (url, wanted) in [
            ("https://agent.invalid/credentials", true),
            ("http://127.0.0.1:8080/credentials", true),
            ("http://[::1]/credentials", true),
            ("http://localhost/credentials", true),
            ("http://agent.invalid/credentials", false),
            ("http://localhost.invalid/credentials", false),
            ("/credentials", false),
        ] {
            assert_eq!(is_private(url), wanted, "{url}");
        }
    }
}
