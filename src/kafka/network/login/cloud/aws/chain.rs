//! Chooses the source of AWS credentials: the environment, a web identity, the profile, the
//! container, the EC2 instance. The first source that is configured wins, so that its failure never
//! leads to a different identity. The SDK's own chain would try the next one.

use std::error::Error;
use std::iter::successors;

use aws_config::ecs::EcsCredentialsProvider;
use aws_config::environment::EnvironmentVariableCredentialsProvider;
use aws_config::imds::credentials::ImdsCredentialsProvider;
use aws_config::profile::ProfileFileCredentialsProvider;
use aws_config::provider_config::ProviderConfig;
use aws_config::retry::RetryConfig;
use aws_config::sts::AssumeRoleProvider;
use aws_config::web_identity_token::{StaticConfiguration, WebIdentityTokenCredentialsProvider};
use aws_config::{BehaviorVersion, Region};
use aws_credential_types::Credentials;
use aws_credential_types::provider::ProvideCredentials;
use aws_credential_types::provider::error::CredentialsError;
use aws_runtime::env_config::file::{EnvConfigFileKind, EnvConfigFiles};
use aws_smithy_runtime_api::client::http::SharedHttpClient;
use truemirror_config::AwsLogin;
use truemirror_domain::error_chain::chain;
use truemirror_security::Secret;

use crate::network::errors::TokenError;
use crate::network::login::cloud::environment::{Environment, existing, read_file};

/// The default name of a role session. The SDK's own has a timestamp. But the session name is part of
/// the principal, and a broker rejects re-authentication as a different principal.
const SESSION_NAME: &str = "truemirror";

pub(super) struct Chain<'c> {
    pub(super) environment: &'c Environment,
    pub(super) http: SharedHttpClient,
    pub(super) sts_region: Region,
}

impl Chain<'_> {
    pub(super) async fn credentials(&self, login: &AwsLogin) -> Result<Credentials, TokenError> {
        let first = match &login.profile {
            Some(name) => self.of_profile(name).await?.ok_or_else(|| {
                let missing = "has no keys, role_arn or credential_process";
                TokenError::Cloud(format!("the AWS profile {name:?} {missing}"))
            })?,
            None => self.first_configured().await?,
        };
        let Some(arn) = &login.role_arn else {
            return Ok(first);
        };

        let config = aws_config::defaults(BehaviorVersion::latest())
            .region(self.sts_region.clone())
            .http_client(self.http.clone())
            .retry_config(RetryConfig::disabled())
            .credentials_provider(first);
        let mut role = AssumeRoleProvider::builder(arn)
            .session_name(login.role_session_name.as_deref().unwrap_or(SESSION_NAME))
            .configure(&config.load().await);
        if let Some(id) = &login.role_external_id {
            role = role.external_id(id);
        }
        load(role.build().await, &format!("the role {arn}")).await
    }

    async fn first_configured(&self) -> Result<Credentials, TokenError> {
        let environment = self.environment;
        let has_any = |names: [&str; 2]| names.iter().any(|name| environment.get(name).is_some());
        let secret_file = |name| environment.secret_file(name).map_err(TokenError::Cloud);

        if has_any(["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"]) {
            let origin = "the environment (AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY)";
            return load(EnvironmentVariableCredentialsProvider::new(), origin).await;
        }

        if let Some(web_identity_token_file) = secret_file("AWS_WEB_IDENTITY_TOKEN_FILE")? {
            let arn = environment.get("AWS_ROLE_ARN").ok_or_else(|| {
                let fault = "AWS_WEB_IDENTITY_TOKEN_FILE is set, but AWS_ROLE_ARN is not";
                TokenError::Cloud(fault.to_owned())
            })?;
            let session_name = environment.get("AWS_ROLE_SESSION_NAME");
            let identity = WebIdentityTokenCredentialsProvider::builder()
                .configure(&self.config())
                .static_configuration(StaticConfiguration {
                    web_identity_token_file,
                    role_arn: arn.to_owned(),
                    session_name: session_name.unwrap_or(SESSION_NAME).to_owned(),
                });
            return load(identity.build(), "the web identity").await;
        }

        let profile = environment.get("AWS_PROFILE").unwrap_or("default");
        if let Some(credentials) = self.of_profile(profile).await? {
            return Ok(credentials);
        }

        if has_any([
            "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI",
            "AWS_CONTAINER_CREDENTIALS_FULL_URI",
        ]) {
            let container = EcsCredentialsProvider::builder().configure(&self.config());
            return load(container.build(), "the container's agent").await;
        }

        let instance = ImdsCredentialsProvider::builder().configure(&self.config());
        let origin = "the EC2 instance (the environment, the profile and the container have none)";
        load(instance.build(), origin).await
    }

    /// `None` if the profile configures neither credentials nor a role.
    async fn of_profile(&self, name: &str) -> Result<Option<Credentials>, TokenError> {
        let origin = format!("the AWS profile {name:?}");
        let config = self.file("AWS_CONFIG_FILE", ".aws/config").await?;
        let keys = self
            .file("AWS_SHARED_CREDENTIALS_FILE", ".aws/credentials")
            .await?;
        let files = |defaults: String| {
            EnvConfigFiles::builder()
                .with_contents(EnvConfigFileKind::Credentials, defaults)
                .with_contents(EnvConfigFileKind::Config, config.expose())
                .with_contents(EnvConfigFileKind::Credentials, keys.expose())
                .build()
        };

        let (fs, env) = Default::default();
        let profiles = aws_config::profile::load(&fs, &env, &files(String::new()), None).await;
        let profiles = profiles.map_err(|error| explained(&error, &origin))?;
        if name != "default" && profiles.get_profile(name).is_none() {
            return Err(TokenError::Cloud(format!(
                "{origin} is in neither ~/.aws/config (AWS_CONFIG_FILE) nor ~/.aws/credentials \
                 (AWS_SHARED_CREDENTIALS_FILE)"
            )));
        }

        let with_session = |profile| format!("[{profile}]\nrole_session_name = {SESSION_NAME}\n");
        let provider = ProfileFileCredentialsProvider::builder()
            .configure(&self.config())
            .profile_files(files(profiles.profiles().map(with_session).collect()))
            .profile_name(name);
        match provider.build().provide_credentials().await {
            Ok(credentials) => Ok(Some(credentials)),
            Err(error @ CredentialsError::CredentialsNotLoaded(_)) if error.source().is_none() => {
                Ok(None)
            }
            Err(error) => Err(explained(&error, &origin)),
        }
    }

    /// The text of a file with profiles. Empty if the file does not exist.
    async fn file(&self, variable: &str, in_home: &str) -> Result<Secret, TokenError> {
        match existing(self.environment.path(variable, in_home)).await {
            Some(path) => read_file(&path).await,
            None => Ok(String::new().into()),
        }
    }

    /// The caller repeats a failed attempt.
    fn config(&self) -> ProviderConfig {
        ProviderConfig::without_region()
            .with_region(Some(self.sts_region.clone()))
            .with_http_client(self.http.clone())
            .with_retry_config(RetryConfig::disabled())
    }
}

async fn load(provider: impl ProvideCredentials, origin: &str) -> Result<Credentials, TokenError> {
    let credentials = provider.provide_credentials().await;
    credentials.map_err(|error| explained(&error, origin))
}

/// Leaves out the SDK's layers around an error of our HTTP client.
fn explained(error: &(dyn Error + 'static), origin: &str) -> TokenError {
    let mut causes = successors(Some(error), |error| (*error).source());
    let cause = causes
        .find(|cause| cause.is::<TokenError>())
        .unwrap_or(error);
    TokenError::Cloud(chain(cause).to_string()).at(origin)
}
