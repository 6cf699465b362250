//! Finds the KDCs of a realm, and sends them a message over TCP. Must not know the message.

use std::io;
use std::path::Path;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;
use truemirror_config::{decode, read_limited};

pub(super) const LARGEST_BYTES: usize = 1 << 20;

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

/// The response of the first KDC that gives one within `limit`.
pub(super) async fn ask(
    kdcs: &[String],
    message: &[u8],
    limit: Duration,
) -> Result<Vec<u8>, String> {
    let mut failure = "krb5.conf names no KDC for this realm: correct the realm, or set \
                       KRB5_CONFIG or kerberos_kdcs"
        .to_owned();
    for kdc in kdcs {
        let outcome = timeout(limit, exchange(kdc, message)).await;
        match outcome.unwrap_or_else(|elapsed| Err(elapsed.into())) {
            Ok(response) => return Ok(response),
            Err(error) => failure = format!("the KDC {kdc} does not respond over TCP: {error}"),
        }
    }
    Err(failure)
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
    use super::*;

    #[test]
    fn only_the_kdcs_of_the_realm_are_taken() {
        let text = "[realms]\r\n A = {\r\n kdc = a\n}\n# C = {\n B={\n names = {\n kdc = x\n }\n \
                    kdc=b:88\n #kdc = y\n kdc = tcp/c\n}";
        assert_eq!(listed(text, "B"), ["b:88", "c"]);
    }
}
