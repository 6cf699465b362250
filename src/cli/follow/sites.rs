//! The HTTP client of `truemirror follow`: asks the truemirror process at each site which cluster
//! is active, and tells it which generation the follower has applied. If a site is unreachable or
//! does not know, the reason is logged once, until it changes.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::join_all;
use tracing::{info, warn};
use truemirror_config::{Location, SecretSource};
use truemirror_domain::error_chain::chain;
use truemirror_domain::failback::follower::{APPLIED_GENERATION_HEADER, SiteAnswer};
use truemirror_kafka::network::http::{HttpClient, HttpError, Proxied};
use truemirror_readiness::active::ActiveReport;
use truemirror_security::{SecretError, TlsError, read_secret};
use zeroize::Zeroizing;

use super::FollowArgs;

/// An unreachable site delays each poll by this much.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Debug, thiserror::Error)]
pub(crate) enum TokenError {
    #[error(
        "there are {tokens} --token-file for {urls} --url; give one for all sites, or one for each \
         --url in the same order"
    )]
    Count { tokens: usize, urls: usize },
    #[error("cannot read --token-file")]
    Unreadable(#[from] SecretError),
}

/// One `--url`. Several of them can belong to the same site.
struct Endpoint {
    url: String,
    token: Option<SecretSource>,
    /// The failure that was last logged. `None` while the endpoint names the active cluster.
    failure: Option<String>,
}

pub(super) struct Sites {
    client: HttpClient,
    endpoints: Vec<Endpoint>,
    /// The names of the sites that responded to the last poll. `None` before the first poll.
    readable: Option<BTreeSet<String>>,
}

impl Sites {
    pub(super) fn new(args: &FollowArgs) -> Result<Self, TokenError> {
        let (tokens, urls) = (args.token_files.len(), args.urls.len());
        if tokens > 1 && tokens != urls {
            return Err(TokenError::Count { tokens, urls });
        }

        let query = args.topic.as_ref().map(|topic| format!("?topic={topic}"));
        let query = query.unwrap_or_default();
        let mut token_files = args.token_files.iter().cycle();
        let mut endpoints = Vec::new();
        for url in &args.urls {
            let token = token_files.next().cloned().map(SecretSource::File);
            token.as_ref().map(read_secret).transpose()?;
            endpoints.push(Endpoint {
                url: format!("{url}/api/v1/active{query}"),
                token,
                failure: None,
            });
        }

        let ca_file = args.ca_file.clone().map(Location::File);
        Ok(Self {
            client: HttpClient::new(ca_file, "--ca-file", REQUEST_TIMEOUT, Proxied::Nothing),
            endpoints,
            readable: None,
        })
    }

    /// Polls all endpoints once. Cancel safe.
    pub(super) async fn ask(&mut self, applied: Option<i64>) -> Vec<SiteAnswer<String>> {
        let applied = applied.map_or_else(|| "none".to_owned(), |number| number.to_string());
        let endpoints = self.endpoints.iter();
        let reports = join_all(endpoints.map(|one| one.request(&self.client, &applied))).await;
        let readable = reports.iter().flatten();
        let readable = readable.filter_map(|report| report.site.clone()).collect();

        let mut answers = Vec::new();
        for (endpoint, report) in self.endpoints.iter_mut().zip(reports) {
            let outcome = report.and_then(ActiveReport::into_answer);
            endpoint.log_change(outcome.as_ref().err());
            answers.extend(outcome.ok());
        }

        if self.readable.as_ref() != Some(&readable) {
            log_readable_sites(&readable);
            self.readable = Some(readable);
        }
        answers
    }
}

impl Endpoint {
    /// Rereads the token for each request, so that it can be rotated.
    async fn request(&self, client: &HttpClient, applied: &str) -> Result<ActiveReport, String> {
        let token = self.token.as_ref().map(read_secret).transpose();
        let token = token.map_err(|error| chain(&error).to_string())?;
        let bearer = token.map(|token| Zeroizing::new(format!("Bearer {}", token.expose())));
        let mut headers = vec![(APPLIED_GENERATION_HEADER, applied)];
        headers.extend(bearer.iter().map(|value| ("authorization", value.as_str())));

        let response = client.get(&self.url, &headers).await;
        let response = response.map_err(|error| describe(&error))?;
        if !response.status.is_success() {
            return Err(format!(
                "it responds with {}; check --url, --token-file and its truemirror version",
                response.status
            ));
        }

        serde_json::from_slice(&response.body)
            .map_err(|error| format!("the response is not from truemirror: {error}"))
    }

    fn log_change(&mut self, failure: Option<&String>) {
        if self.failure.as_ref() == failure {
            return;
        }

        let url = &self.url;
        if let Some(reason) = failure {
            warn!(url, reason, "the site does not name the active cluster");
        } else {
            info!(url, "the site answers again");
        }
        self.failure = failure.cloned();
    }
}

/// A follower that reads one site follows every planned switch, so nothing else would reveal that
/// it cannot follow a failover.
fn log_readable_sites(sites: &BTreeSet<String>) {
    match Vec::from_iter(sites).as_slice() {
        [] => warn!("cannot read any site, so the address stays as it is"),
        [site] => warn!(
            site,
            "can read only one site, so the address will not follow a failover if this site goes \
             down. Unless the other site is down, check its --url and --token-file"
        ),
        _ => info!("can read both sites"),
    }
}

/// The remedies of TLS errors name the setting `ca_file`, for which `follow` has a flag.
fn describe(error: &HttpError) -> String {
    let text = chain(error).to_string();
    let HttpError::Tls { endpoint, source } = error else {
        return text;
    };

    match source {
        TlsError::Files(_) => format!("{text}; check --ca-file"),
        TlsError::Certificate {
            may_be_untrusted_ca: true,
            ..
        } => format!("the certificate of {endpoint} is untrusted; add it or its CA to --ca-file"),
        _ => text,
    }
}
