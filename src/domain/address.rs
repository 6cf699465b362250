//! The `host:port` address of a broker or another server. Host names are not resolved here.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

/// Where a broker listens.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Address {
    /// Host name or literal address.
    pub host: Arc<str>,
    /// TCP port.
    pub port: u16,
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.host.contains(':') {
            write!(f, "[{}]:{}", self.host, self.port)
        } else {
            write!(f, "{}:{}", self.host, self.port)
        }
    }
}

/// Text that is not `host:port`.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{text:?} is not host:port")]
pub struct BadAddress {
    /// The text.
    pub text: String,
}

impl FromStr for Address {
    type Err = BadAddress;

    fn from_str(text: &str) -> Result<Self, BadAddress> {
        let bad = || BadAddress {
            text: text.to_owned(),
        };

        let (host, port) = text.rsplit_once(':').ok_or_else(bad)?;
        let port = port.parse().map_err(|_| bad())?;

        let bare = host
            .strip_prefix('[')
            .and_then(|host| host.strip_suffix(']'));
        let host = bare.unwrap_or(host);
        // A bare IPv6 address would lose its last group to the port.
        if host.is_empty() || (bare.is_none() && host.contains(':')) {
            return Err(bad());
        }

        Ok(Self {
            host: host.into(),
            port,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_host_and_port_and_rejects_malformed_addresses() {
        let good = [
            ("a:1", "a", 1, "a:1"),
            ("[::1]:9092", "::1", 9092, "[::1]:9092"),
        ];
        for (text, host, port, shown) in good {
            let address: Address = text.parse().unwrap();
            assert_eq!((&*address.host, address.port), (host, port));
            assert_eq!(address.to_string(), shown);
        }
        for text in ["", "a", "a:", ":1", "a:x", "a:65536", "::1:9092"] {
            assert!(text.parse::<Address>().is_err(), "{text}");
        }
    }
}
