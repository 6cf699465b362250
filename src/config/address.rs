//! Parses and validates `host:port` addresses in the configuration. It does not resolve host names.

use std::net::Ipv6Addr;
use std::num::NonZeroU16;

use truemirror_domain::address::Address;

use super::document::Section;

/// A string that is not a valid `host:port`.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "found {found:?}, allowed: host:port, such as \"kafka-1.example.org:9092\" or \"[::1]:9092\""
)]
pub struct HostPortError {
    /// The invalid string.
    pub found: String,
}

/// Reads `host:port`; an IPv6 address is written in brackets, and the port is never 0.
pub(crate) fn read_address(text: &str) -> Result<Address, HostPortError> {
    let invalid = || HostPortError {
        found: text.to_owned(),
    };
    let (host, port) = text.rsplit_once(':').ok_or_else(invalid)?;
    let port = port.parse::<NonZeroU16>().map_err(|_| invalid())?.get();

    let is_allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '_');
    let in_brackets = host
        .strip_prefix('[')
        .and_then(|rest| rest.strip_suffix(']'));
    let host = match in_brackets {
        Some(inner) if inner.parse::<Ipv6Addr>().is_ok() => inner,
        None if !host.is_empty() && host.chars().all(is_allowed) => host,
        _ => return Err(invalid()),
    };

    let host = host.to_ascii_lowercase().into();
    Ok(Address { host, port })
}

pub(crate) fn read_advertised(section: &Section<'_>) -> Option<Address> {
    let text = section.optional_text("advertised")?;
    let report = |error: HostPortError| section.report("advertised", text.at, &error.to_string());
    read_address(&text.text).map_err(report).ok()
}
