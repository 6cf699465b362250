//! Sends a Kerberos message over TCP to the KDCs of a realm until one responds. If a KDC is slow,
//! the next one is tried in parallel. The message is opaque to this file.

use std::collections::BTreeSet;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use futures::stream::{FuturesUnordered, StreamExt};
use parking_lot::Mutex;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpStream, lookup_host};
use tokio::time::{sleep, timeout};

const LARGEST_BYTES: u64 = 1 << 20;

/// After this time the next KDC gets the message too, as with MIT's library.
const NEXT_KDC_DELAY: Duration = Duration::from_secs(1);

/// Queries KDCs, and remembers which ones respond.
pub(super) struct Kdcs {
    /// The time limit of one KDC.
    limit: Duration,
    /// True for a response after which the next KDC should be tried.
    is_out_of_service: fn(&[u8]) -> bool,
    memory: Mutex<Memory>,
}

#[derive(Default)]
struct Memory {
    /// The KDCs of the last message.
    listed: Vec<String>,
    /// For each list of KDCs, the one that responded last.
    preferred: BTreeSet<String>,
}

impl Memory {
    fn order(&self) -> Vec<String> {
        let mut order = self.listed.clone();
        order.sort_by_key(|kdc| !self.preferred.contains(kdc));
        order
    }
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Answer {
    pub(super) kdc: String,
    pub(super) bytes: Vec<u8>,
}

impl Kdcs {
    pub(super) fn new(limit: Duration, is_out_of_service: fn(&[u8]) -> bool) -> Self {
        Self {
            limit,
            is_out_of_service,
            memory: Mutex::default(),
        }
    }

    /// The KDCs of the last message, in the order in which they are asked.
    pub(super) fn names(&self) -> Vec<String> {
        self.memory.lock().order()
    }

    /// The first response from any of `listed`. The error names each KDC with its failure.
    pub(super) async fn ask(&self, listed: &[String], message: &[u8]) -> Result<Answer, String> {
        let order = {
            let mut memory = self.memory.lock();
            memory.listed = listed.to_vec();
            memory.order()
        };

        let attempts = Vec::from_iter(order.into_iter().map(|kdc| self.ask_one(kdc, message)));
        let answer = first_success(attempts).await;
        let answer = answer.map_err(|failures| failures.join("; "))?;

        let mut memory = self.memory.lock();
        memory.preferred.retain(|kdc| !listed.contains(kdc));
        memory.preferred.insert(answer.kdc.clone());
        Ok(answer)
    }

    async fn ask_one(&self, kdc: String, message: &[u8]) -> Result<Answer, String> {
        let outcome = timeout(self.limit, self.ask_addresses(&kdc, message)).await;
        match outcome {
            Ok(Ok(bytes)) => Ok(Answer { kdc, bytes }),
            Ok(Err(error)) => Err(format!("{kdc}: {error}")),
            Err(_) => Err(format!("{kdc}: timed out")),
        }
    }

    /// Sends the message to the addresses of `kdc` until one responds. One name can resolve to the
    /// KDCs of all sites, as the name of an Active Directory domain does.
    async fn ask_addresses(&self, kdc: &str, message: &[u8]) -> io::Result<Vec<u8>> {
        let addresses = lookup_host(with_port(kdc)).await?;
        let attempts = Vec::from_iter(addresses.map(|address| self.exchange(address, message)));

        first_success(attempts).await.map_err(|mut failures| {
            let last = failures.pop();
            last.unwrap_or_else(|| io::Error::other("the name has no address"))
        })
    }

    async fn exchange(&self, address: SocketAddr, message: &[u8]) -> io::Result<Vec<u8>> {
        let mut stream = TcpStream::connect(address).await?;
        let length = u32::try_from(message.len()).map_err(io::Error::other)?;
        stream
            .write_all(&[&length.to_be_bytes(), message].concat())
            .await?;

        let length = u64::from(stream.read_u32().await?);
        if length > LARGEST_BYTES {
            return Err(io::Error::other("it is not a KDC"));
        }

        let mut response = Vec::new();
        let mut announced = stream.take(length);
        announced.read_to_end(&mut response).await?;
        if announced.limit() > 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        if (self.is_out_of_service)(&response) {
            return Err(io::Error::other("it is out of service"));
        }
        Ok(response)
    }
}

pub(super) fn is_same_kdc(one: &str, other: &str) -> bool {
    with_port(one).eq_ignore_ascii_case(&with_port(other))
}

fn with_port(kdc: &str) -> String {
    let has_port = kdc.contains(':') && !kdc.ends_with(']');
    let port = if has_port { "" } else { ":88" };
    format!("{kdc}{port}")
}

/// Starts the next attempt after a failure or after [`NEXT_KDC_DELAY`]. The earlier ones keep
/// running.
async fn first_success<T: Send, E: Send>(
    attempts: Vec<impl Future<Output = Result<T, E>> + Send>,
) -> Result<T, Vec<E>> {
    let mut waiting = attempts.into_iter();
    let mut running = FuturesUnordered::new();
    let mut failures = Vec::new();
    loop {
        running.extend(waiting.next());

        let ended = tokio::select! {
            biased;
            ended = running.next() => ended,
            () = sleep(NEXT_KDC_DELAY) => continue,
        };
        match ended {
            Some(Ok(success)) => return Ok(success),
            Some(Err(failure)) => failures.push(failure),
            None => return Err(failures),
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    async fn listener() -> (TcpListener, String) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        (listener, address)
    }

    /// Responds to each one-byte message with these bytes.
    async fn respond(listener: TcpListener, frame: &[u8]) {
        loop {
            let (mut stream, _) = listener.accept().await.unwrap();
            stream.read_exact(&mut [0; 5]).await.unwrap();
            stream.write_all(frame).await.unwrap();
        }
    }

    #[tokio::test]
    async fn an_unresponsive_kdc_is_raced_by_the_next_one_which_is_then_preferred() {
        let (_silent, first) = listener().await;
        let (living, second) = listener().await;
        let mut tasks = tokio::task::JoinSet::new();
        tasks.spawn(respond(living, b"\0\0\0\x01!"));
        let listed = [first.clone(), second.clone()];

        let kdcs = Kdcs::new(Duration::from_secs(3_600), |_| false);
        for _ in 0..2 {
            let response = timeout(Duration::from_secs(300), kdcs.ask(&listed, b"?")).await;
            assert_eq!(response.unwrap().unwrap().bytes, b"!");
            assert_eq!(kdcs.names(), [second.as_str(), first.as_str()]);
        }
    }

    #[tokio::test]
    async fn the_error_names_each_kdc() {
        let (_silent, first) = listener().await;
        let (_also_silent, second) = listener().await;

        let kdcs = Kdcs::new(Duration::from_millis(10), |_| false);
        let error = kdcs.ask(&[first.clone(), second.clone()], b"?").await;
        assert_eq!(
            error,
            Err(format!("{first}: timed out; {second}: timed out"))
        );
    }

    #[tokio::test]
    async fn the_next_kdc_is_tried_after_a_truncated_or_out_of_service_response() {
        let mut tasks = tokio::task::JoinSet::new();
        let mut listed = Vec::new();
        for frame in [b"\0\0\0\x02c", b"\0\0\0\x01-", b"\0\0\0\x01!"] {
            let (kdc, address) = listener().await;
            tasks.spawn(respond(kdc, frame));
            listed.push(address);
        }

        let kdcs = Kdcs::new(Duration::from_secs(300), |response| response == b"-");
        assert_eq!(kdcs.ask(&listed, b"?").await.unwrap().kdc, listed[2]);
    }
}
