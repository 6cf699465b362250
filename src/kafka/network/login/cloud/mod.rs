//! Creates OAUTHBEARER tokens for Amazon MSK and for Google's managed Kafka service, with the
//! credentials that the cloud's own tools would find. `oauth` caches the tokens and decides when a
//! new one is needed.

#[cfg(feature = "aws")]
mod aws;
mod environment;
mod google;
pub(super) mod mock;

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use truemirror_config::CloudProvider;
use truemirror_security::Secret;

use self::environment::Environment;
use crate::network::errors::TokenError;
use crate::network::http::{HttpClient, Proxied};

/// Makes tokens for the brokers of one cluster.
pub(super) struct Cloud {
    provider: CloudProvider,
    environment: Environment,
    http: Arc<HttpClient>,
}

impl Cloud {
    /// Reads no file and sends no request before the first token. `timeout` is the caller's time
    /// limit for one token.
    pub(super) fn new(provider: &CloudProvider, whose: &str, timeout: Duration) -> Self {
        let whose = format!("the cloud of {whose}");
        Self {
            provider: provider.clone(),
            environment: Environment::from_process_env(),
            // A request times out before the caller does, so that the error names the unresponsive
            // endpoint.
            http: Arc::new(HttpClient::new(
                None,
                &whose,
                timeout / 2,
                Proxied::OnlyHttps,
            )),
        }
    }

    /// A new token and its lifetime. `broker` is the address of a broker of the cluster.
    pub(super) async fn token(
        &self,
        broker: &str,
        now: SystemTime,
    ) -> Result<(Secret, Duration), TokenError> {
        let environment = &self.environment;
        let http = &self.http;
        match &self.provider {
            #[cfg(feature = "aws")]
            CloudProvider::Aws(login) => aws::token(login, broker, environment, http, now).await,
            #[cfg(not(feature = "aws"))]
            CloudProvider::Aws(_) => Err(TokenError::Cloud(format!(
                "{broker} needs a token from AWS: build truemirror with the feature aws"
            ))),
            CloudProvider::Google => google::token(environment, http, now).await,
        }
    }
}

#[cfg(test)]
mod tests {
    use truemirror_domain::error_chain::chain;

    use super::*;

    #[tokio::test]
    async fn a_test_build_knows_no_real_cloud_address() {
        let cloud = Cloud::new(&CloudProvider::Google, "tests", Duration::from_secs(300));
        assert_eq!(cloud.environment, Environment::default());
        let error = cloud.token(mock::BROKER, mock::now()).await.unwrap_err();
        let error = chain(&error).to_string();
        assert!(error.ends_with("is not an HTTP or HTTPS URL"), "{error}");
    }
}
