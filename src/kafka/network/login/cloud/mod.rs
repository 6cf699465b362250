//! Creates OAUTHBEARER tokens for Amazon MSK and for Google's managed Kafka service, with the
//! credentials that the cloud's own tools would find. `oauth` caches the tokens and decides when a
//! new one is needed.

mod aws;
mod environment;
mod google;
pub(super) mod mock;

use std::time::{Duration, SystemTime};

use truemirror_config::CloudProvider;
use truemirror_security::Secret;

use self::environment::Environment;
use super::http::{HttpClient, token_client};
use crate::network::errors::TokenError;

/// Makes tokens for the brokers of one cluster.
pub(super) struct Cloud {
    provider: CloudProvider,
    environment: Environment,
    http: HttpClient,
}

impl Cloud {
    /// Reads no file and sends no request before the first token. `timeout` is the caller's time
    /// limit for one token.
    pub(super) fn new(provider: &CloudProvider, whose: &str, timeout: Duration) -> Self {
        Self {
            provider: provider.clone(),
            environment: Environment::from_process_env(),
            // A request times out before the caller does, so that the error names the unresponsive
            // endpoint.
            http: token_client(None, whose, timeout / 2),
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
            CloudProvider::Aws(login) => aws::token(login, broker, environment, http, now).await,
            CloudProvider::Google => google::token(environment, http, now).await,
        }
    }
}

#[cfg(test)]
mod tests {
    use truemirror_config::AwsLogin;
    use truemirror_domain::error_chain::chain;

    use super::*;

    #[tokio::test]
    async fn a_test_build_knows_no_real_cloud_address() {
        let aws = CloudProvider::Aws(AwsLogin::default());
        for provider in [aws, CloudProvider::Google] {
            let cloud = Cloud::new(&provider, "tests", Duration::from_secs(300));
            assert_eq!(cloud.environment, Environment::default());
            let error = cloud.token(mock::BROKER, mock::now()).await.unwrap_err();
            let error = chain(&error).to_string();
            assert!(error.ends_with("is not a token endpoint URL"), "{error}");
        }
    }
}
