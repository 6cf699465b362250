//! The HTTP client of `truemirror follow`: asks the truemirror process at each site which cluster
//! is active. If a site is unreachable or does not know, the reason is logged once, until it
//! changes.

use std::time::Duration;

use futures::future::join_all;
use tracing::{info, warn};
use truemirror_config::{Location, SecretSource};
use truemirror_domain::error_chain::chain;
use truemirror_domain::failback::follower::SiteAnswer;
use truemirror_kafka::network::http::HttpClient;
use truemirror_readiness::active::ActiveReport;
use truemirror_security::{SecretError, read_secret};
use zeroize::Zeroizing;

use super::FollowArgs;

/// An unreachable site delays each poll by this much.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) struct Sites {
    client: HttpClient,
    token: Option<SecretSource>,
    urls: Vec<String>,
    /// For each URL, the failure that was last logged. `None` while the site responds.
    failures: Vec<Option<String>>,
}

impl Sites {
    pub(super) fn new(args: &FollowArgs) -> Result<Self, SecretError> {
        let token = args.token_file.clone().map(SecretSource::File);
        token.as_ref().map(read_secret).transpose()?;

        let query = args.topic.as_ref().map(|topic| format!("?topic={topic}"));
        let query = query.unwrap_or_default();
        let urls = args.urls.iter();
        let ca_file = args.ca_file.clone().map(Location::File);

        Ok(Self {
            client: HttpClient::new(ca_file, "--ca-file", REQUEST_TIMEOUT),
            token,
            urls: urls
                .map(|url| format!("{url}/api/v1/active{query}"))
                .collect(),
            failures: vec![None; args.urls.len()],
        })
    }

    pub(super) async fn ask(&mut self) -> Vec<SiteAnswer<String>> {
        let outcomes = join_all(self.urls.iter().map(|url| self.request(url))).await;

        let mut answers = Vec::new();
        for ((url, failure), outcome) in self.urls.iter().zip(&mut self.failures).zip(outcomes) {
            match outcome {
                Ok(answer) => {
                    if failure.take().is_some() {
                        info!(url, "the site answers again");
                    }
                    answers.push(answer);
                }
                Err(reason) if failure.as_ref() == Some(&reason) => {}
                Err(reason) => {
                    warn!(url, reason, "the site does not name the active cluster");
                    *failure = Some(reason);
                }
            }
        }
        answers
    }

    /// Rereads the token for each request, so that it can be rotated.
    async fn request(&self, url: &str) -> Result<SiteAnswer<String>, String> {
        let token = self.token.as_ref().map(read_secret).transpose();
        let token = token.map_err(|error| chain(&error).to_string())?;
        let bearer = token.map(|token| Zeroizing::new(format!("Bearer {}", token.expose())));
        let headers = Vec::from_iter(bearer.iter().map(|value| ("authorization", value.as_str())));

        let response = self.client.get(url, &headers).await;
        let response = response.map_err(|error| chain(&error).to_string())?;
        if !response.status.is_success() {
            return Err(format!(
                "it responds with {}; check --url, --token-file and its truemirror version",
                response.status
            ));
        }

        let report: ActiveReport = serde_json::from_slice(&response.body)
            .map_err(|error| format!("the response is not from truemirror: {error}"))?;
        report.into_answer()
    }
}
