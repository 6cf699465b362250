//! Creates the OAUTHBEARER token for Amazon MSK with IAM authentication: determines the region, and
//! has Amazon's SDK find the credentials and sign the token. Credentials are not cached, so a changed
//! file takes effect with the next token.

mod chain;
mod signer;
#[cfg(test)]
mod tests;
mod transport;

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use aws_config::Region;
use tracing::instrument::WithSubscriber as _;
use tracing::subscriber::NoSubscriber;
use truemirror_config::AwsLogin;
use truemirror_security::Secret;

use self::chain::Chain;
use self::signer::{LIFETIME, msk_token};
use super::environment::Environment;
use crate::network::errors::TokenError;
use crate::network::http::HttpClient;

const AGENT: &str = concat!("truemirror/", env!("CARGO_PKG_VERSION"));

/// The minimum lifetime of a token, even if its credentials have expired. During an outage, EC2
/// instances return expired credentials that AWS still accepts.
const SHORTEST_LIFETIME: Duration = Duration::from_secs(10);

/// A new token and its lifetime.
pub(super) async fn token(
    login: &AwsLogin,
    broker: &str,
    environment: &Environment,
    http: &Arc<HttpClient>,
    now: SystemTime,
) -> Result<(Secret, Duration), TokenError> {
    let region = region(login, broker, environment).map_err(TokenError::Cloud)?;
    let sts_region = login.sts_region.as_deref().unwrap_or(region);
    if !AwsLogin::is_region(sts_region) {
        return Err(TokenError::Cloud(
            "awsStsRegion is not a region, such as eu-west-1".to_owned(),
        ));
    }

    let chain = Chain {
        environment,
        http: transport::client(http),
        sts_region: Region::new(sts_region.to_owned()),
    };
    // The SDK logs each step, and at the debug level also requests with their tokens.
    let silent = NoSubscriber::new();
    let credentials = Box::pin(chain.credentials(login))
        .with_subscriber(silent)
        .await?;

    let time_left = credentials.expiry().map_or(LIFETIME, |expiry| {
        expiry.duration_since(now).unwrap_or_default()
    });
    let token = msk_token(credentials, region, AGENT, now)
        .map_err(|error| TokenError::Cloud(format!("the token cannot be signed: {error}")))?;
    Ok((token, time_left.clamp(SHORTEST_LIFETIME, LIFETIME)))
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
