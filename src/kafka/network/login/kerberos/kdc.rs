//! Finds the KDCs of a realm, and sends them a message over TCP. Must not know the message.

use std::io;
use std::path::Path;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures::stream::{FuturesUnordered, StreamExt};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};
use truemirror_config::{decode, read_limited};

pub(super) const LARGEST_BYTES: usize = 1 << 20;

/// After this time the next KDC gets the message too, as with MIT's library.
const NEXT_KDC_DELAY: Duration = Duration::from_secs(1);

/// The KDCs in the files of `KRB5_CONFIG`. Blocks while the file system does.
pub(super) fn configured(realm: &str) -> Vec<String> {
    let paths = std::env::var("KRB5_CONFIG").unwrap_or_else(|_| "/etc/krb5.conf".to_owned());
    let files = paths
        .split(':')
        .filter_map(|path| read_limited(Path::new(path), LARGEST_BYTES).ok());
    files
        .flat_map(|bytes| listed(&decode(&bytes).unwrap_or_default(), realm))
        .collect()
}

/// The KDCs of `realm` in the text of a `krb5.conf`.
fn listed(text: &str, realm: &str) -> Vec<String> {
    let mut open_blocks = Vec::new();
    let mut kdcs = Vec::new();

    let lines = text.lines().map(str::trim);
    for line in lines.filter(|line| !line.starts_with(['#', ';'])) {
        let setting = line.split_once('=');
        match setting.map(|(key, value)| (key.trim(), value.trim())) {
            Some((name, "{")) => open_blocks.push(name),
            Some(("kdc", address)) if open_blocks == [realm] => {
                kdcs.push(address.trim_start_matches("tcp/").to_owned());
            }
            None if line.starts_with('}') => {
                open_blocks.pop();
            }
            _ => {}
        }
    }
    kdcs
}

/// Asks the KDCs of one realm, and remembers which one answers.
pub(super) struct Kdcs {
    /// The time limit of one KDC.
    limit: Duration,
    /// The KDCs of the last message. The last one that has answered comes first.
    order: Mutex<Vec<String>>,
}

impl Kdcs {
    pub(super) fn new(limit: Duration) -> Self {
        Self {
            limit,
            order: Mutex::default(),
        }
    }

    /// The KDCs of the last message, in the order in which they are asked.
    pub(super) fn names(&self) -> Vec<String> {
        self.order().clone()
    }

    /// The first response of any of `listed`. The error names each KDC with its failure.
    pub(super) async fn ask(&self, listed: &[String], message: &[u8]) -> Result<Vec<u8>, String> {
        let preferred = self.order().first().cloned();
        let kdcs = self.put_first(preferred.as_ref(), listed);

        let mut unasked = kdcs.iter();
        let mut asked = FuturesUnordered::new();
        let mut failures = Vec::new();
        loop {
            if let Some(kdc) = unasked.next() {
                asked.push(async move {
                    let outcome = timeout(self.limit, exchange(kdc, message)).await;
                    (
                        kdc,
                        outcome.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into())),
                    )
                });
            }

            let ended = tokio::select! {
                biased;
                ended = asked.next() => ended,
                () = sleep(NEXT_KDC_DELAY) => continue,
            };
            match ended {
                Some((kdc, Ok(response))) => {
                    self.put_first(Some(kdc), listed);
                    return Ok(response);
                }
                Some((kdc, Err(error))) => failures.push(format!("{kdc}: {error}")),
                None => return Err(failures.join("; ")),
            }
        }
    }

    /// Stores and returns the order of `listed` in which `first` leads.
    fn put_first(&self, first: Option<&String>, listed: &[String]) -> Vec<String> {
        let mut order = listed.to_vec();
        order.sort_by_key(|kdc| Some(kdc) != first);
        self.order().clone_from(&order);
        order
    }

    fn order(&self) -> MutexGuard<'_, Vec<String>> {
        self.order.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

async fn exchange(kdc: &str, message: &[u8]) -> io::Result<Vec<u8>> {
    let has_port = kdc.contains(':') && !kdc.ends_with(']');
    let port = if has_port { "" } else { ":88" };
    let mut stream = TcpStream::connect(format!("{kdc}{port}")).await?;

    let length = u32::try_from(message.len()).map_err(io::Error::other)?;
    stream
        .write_all(&[&length.to_be_bytes(), message].concat())
        .await?;

    let length = stream.read_u32().await?;
    if !usize::try_from(length).is_ok_and(|length| length <= LARGEST_BYTES) {
        return Err(io::Error::other("it is no KDC"));
    }

    let mut response = Vec::new();
    stream
        .take(length.into())
        .read_to_end(&mut response)
        .await?;
    Ok(response)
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

    /// Answers each message of one byte with the same message.
    async fn echo(listener: TcpListener) {
        loop {
            let (mut stream, _) = listener.accept().await.unwrap();
            let mut frame = [0; 5];
            stream.read_exact(&mut frame).await.unwrap();
            stream.write_all(&frame).await.unwrap();
        }
    }

    #[tokio::test]
    async fn the_next_kdc_is_asked_beside_a_silent_one_and_then_comes_first() {
        let (_silent, first) = listener().await;
        let (living, second) = listener().await;
        let mut tasks = tokio::task::JoinSet::new();
        tasks.spawn(echo(living));
        let listed = [first.clone(), second.clone()];

        let kdcs = Kdcs::new(Duration::from_secs(3_600));
        for _ in 0..2 {
            let response = timeout(Duration::from_secs(300), kdcs.ask(&listed, b"?")).await;
            assert_eq!(response, Ok(Ok(b"?".to_vec())));
            assert_eq!(kdcs.names(), [second.as_str(), first.as_str()]);
        }
    }

    #[tokio::test]
    async fn the_error_names_each_kdc() {
        let (_silent, first) = listener().await;
        let (_also_silent, second) = listener().await;

        let kdcs = Kdcs::new(Duration::from_millis(10));
        let error = kdcs.ask(&[first.clone(), second.clone()], b"?").await;
        assert_eq!(
            error,
            Err(format!("{first}: timed out; {second}: timed out"))
        );
    }

    #[test]
    fn only_the_kdcs_of_the_realm_are_taken() {
        let text = "[realms]\r\n A = {\r\n kdc = a\n}\n# C = {\n B={\n names = {\n kdc = x\n }\n \
                    kdc=b:88\n #kdc = y\n kdc = tcp/c\n}";
        assert_eq!(listed(text, "B"), ["b:88", "c"]);
    }
}
