//! Test support for cloud authentication: a loopback HTTP server that stands in for every AWS and
//! Google endpoint, and environments whose addresses all point to it.
#![cfg(test)]

use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime};

use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use truemirror_security::Secret;

use super::environment::{Endpoints, Environment};
use crate::network::http::{HttpClient, Proxied};

/// The address of a broker of Amazon MSK. It is only read for its region.
pub(super) const BROKER: &str = "b-1.orders.abc123.c2.kafka.eu-west-1.amazonaws.com:9098";

/// 2026-01-02 03:04:05 UTC.
pub(super) fn now() -> SystemTime {
    SystemTime::UNIX_EPOCH + Duration::from_secs(1_767_323_045)
}

pub(in crate::network::login) fn http() -> HttpClient {
    HttpClient::new(None, "tests", Duration::from_secs(300), Proxied::OnlyHttps)
}

/// An environment with only these variables, in which each endpoint is a path below `url`.
pub(super) fn environment(url: &str, variables: &[(&str, &str)]) -> Environment {
    let variables = variables
        .iter()
        .map(|(name, value)| ((*name).to_owned(), Secret::from((*value).to_owned())));
    Environment {
        variables: variables.collect(),
        endpoints: Endpoints {
            google_metadata: format!("{url}/google"),
            google_token: format!("{url}/token"),
        },
    }
}

/// The HTTP server, which keeps the requests that it has received. Dropping it closes the port.
pub(in crate::network::login) struct Mock {
    pub(in crate::network::login) url: String,
    requests: Arc<Mutex<Vec<String>>>,
    _server: JoinSet<()>,
}

impl Mock {
    /// Sends these statuses and bodies, one for each request, and then closes the port.
    pub(in crate::network::login) async fn start(responses: &[(u16, &str)]) -> Self {
        let responses: Vec<String> = responses
            .iter()
            .map(|(status, body)| {
                let length = body.len();
                // The metadata service of EC2 says how long its session lasts.
                format!(
                    "HTTP/1.1 {status} Mock\r\nx-aws-ec2-metadata-token-ttl-seconds: 21600\r\n\
                     content-length: {length}\r\n\r\n{body}"
                )
            })
            .collect();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let requests = Arc::new(Mutex::new(Vec::new()));
        let mut server = JoinSet::new();
        let seen = Arc::clone(&requests);
        server.spawn(async move {
            for response in responses {
                let mut stream = BufReader::new(listener.accept().await.unwrap().0);
                let request = read_request(&mut stream).await;
                seen.lock().unwrap().push(request);
                stream.write_all(response.as_bytes()).await.unwrap();
            }
        });
        Self {
            url,
            requests,
            _server: server,
        }
    }

    pub(super) fn requests(&self) -> Vec<String> {
        self.requests.lock().unwrap().clone()
    }

    /// Checks the number of requests, and texts in each of them.
    pub(in crate::network::login) fn assert_requests(&self, wanted: &[&[&str]]) {
        let requests = self.requests();
        assert_eq!(requests.len(), wanted.len(), "{requests:#?}");
        for (request, texts) in requests.iter().zip(wanted) {
            for text in *texts {
                assert!(request.contains(text), "{text} in {request}");
            }
        }
    }
}

async fn read_request(stream: &mut BufReader<TcpStream>) -> String {
    let mut request = String::new();
    while !request.ends_with("\r\n\r\n") {
        assert_ne!(stream.read_line(&mut request).await.unwrap(), 0);
    }
    let length: usize = request
        .lines()
        .find_map(|line| line.strip_prefix("content-length: "))
        .map_or(0, |length| length.parse().unwrap());
    let mut body = vec![0; length];
    stream.read_exact(&mut body).await.unwrap();
    request + std::str::from_utf8(&body).unwrap()
}
