//! Parses lists of bootstrap servers as Kafka users write them: separated by commas or spaces, and
//! optionally with a protocol prefix such as `SSL://`. It does not resolve host names.

use truemirror_domain::address::Address;

use super::address::{HostPortError, read_address};
use super::document::Section;
use super::security::Security;

const PROTOCOLS: [&str; 4] = ["PLAINTEXT", "SSL", "SASL_PLAINTEXT", "SASL_SSL"];

/// An entry of a list of servers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Server {
    pub address: Address,
    /// The security protocol before `://`.
    pub scheme: Option<&'static str>,
}

/// The servers in one string. A string without any server is an error.
pub fn split_servers(text: &str) -> Vec<Result<Server, HostPortError>> {
    let entries = text.split(|c: char| c == ',' || c.is_whitespace());
    let entries = entries.filter(|entry| !entry.is_empty());
    let mut servers: Vec<_> = entries.map(parse_server).collect();
    if servers.is_empty() {
        servers.push(parse_server(text));
    }
    servers
}

fn parse_server(text: &str) -> Result<Server, HostPortError> {
    let with_scheme = text.split_once("://").and_then(|(scheme, rest)| {
        let mut known = PROTOCOLS.into_iter();
        Some((known.find(|name| name.eq_ignore_ascii_case(scheme))?, rest))
    });
    let (scheme, rest) = with_scheme.unzip();

    let address = read_address(rest.unwrap_or(text)).map_err(|_| HostPortError {
        found: text.to_owned(),
    })?;
    Ok(Server { address, scheme })
}

/// A server in the configuration file.
pub(super) struct ListedServer {
    pub(super) address: Address,
    /// The byte position of its string in the file.
    pub(super) at: usize,
}

/// Reads the servers in the required setting `key`. A protocol prefix must agree with `security`,
/// the settings for connections to these servers.
pub(super) fn read_servers(
    section: &Section<'_>,
    key: &'static str,
    example: &str,
    security: &Security,
) -> Vec<ListedServer> {
    let protocol = security.protocol();
    let mut servers = Vec::new();

    for text in section.required_texts(key, example) {
        for server in split_servers(&text.text) {
            match server {
                Ok(Server { address, scheme }) => {
                    if let Some(scheme) = scheme.filter(|scheme| *scheme != protocol) {
                        let message = format!(
                            "the {scheme}:// prefix of {address} contradicts the protocol \
                             {protocol} in the security section; remove {scheme}://, or set \
                             protocol = \"{scheme}\" there"
                        );
                        section.report(key, text.at, &message);
                    }
                    servers.push(ListedServer {
                        address,
                        at: text.at,
                    });
                }
                Err(error) => section.report(key, text.at, &error.to_string()),
            }
        }
    }
    servers
}
