//! The host of an ACL, as Kafka matches it against the address of a client.

use core::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// The clients that the host of an ACL matches.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Hosts {
    All,
    Address(IpAddr),
    /// A network in CIDR notation. Brokers match it from Kafka 4.4 on.
    Network {
        first: IpAddr,
        last: IpAddr,
    },
    /// Brokers compare addresses as text. So a host name matches no client, and neither does an
    /// address that Java writes in another way, such as `::1`.
    Nobody,
}

/// The address from which a client connects.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Origin {
    /// An address that only the host `*` matches.
    Elsewhere,
    Address(IpAddr),
}

impl Hosts {
    pub fn parse(text: &str) -> Self {
        if text == "*" {
            return Self::All;
        }
        if let Some((address, length)) = text.split_once('/') {
            return network(address, length).unwrap_or(Self::Nobody);
        }

        match text.parse() {
            Ok(address) if java_text(address) == text => Self::Address(address),
            _ => Self::Nobody,
        }
    }

    /// True if a client at `origin` matches this host.
    pub fn contains(self, origin: Origin) -> bool {
        match (self, origin) {
            (Self::All, _) => true,
            (Self::Address(own), Origin::Address(address)) => own == address,
            (Self::Network { first, last }, Origin::Address(address)) => {
                (first..=last).contains(&address)
            }
            _ => false,
        }
    }

    /// The addresses at which the result of [`Self::contains`] changes. To cover every client that
    /// a set of ACLs can distinguish, it is enough to test these boundaries and
    /// [`Origin::Elsewhere`].
    pub fn borders(self) -> impl Iterator<Item = Origin> {
        let borders = match self {
            Self::All | Self::Nobody => [None, None],
            Self::Address(address) => [Some(address), successor(address)],
            Self::Network { first, last } => [Some(first), successor(last)],
        };
        borders.into_iter().flatten().map(Origin::Address)
    }
}

fn network(address: &str, length: &str) -> Option<Hosts> {
    let length: u32 = length.parse().ok()?;

    match address.parse().ok()? {
        IpAddr::V4(address) if length <= Ipv4Addr::BITS => {
            let host_bits = Ipv4Addr::from_bits(u32::MAX.checked_shr(length).unwrap_or(0));
            Some(Hosts::Network {
                first: (address & !host_bits).into(),
                last: (address | host_bits).into(),
            })
        }
        IpAddr::V6(address) if length <= Ipv6Addr::BITS => {
            let host_bits = Ipv6Addr::from_bits(u128::MAX.checked_shr(length).unwrap_or(0));
            Some(Hosts::Network {
                first: (address & !host_bits).into(),
                last: (address | host_bits).into(),
            })
        }
        _ => None,
    }
}

fn successor(address: IpAddr) -> Option<IpAddr> {
    Some(match address {
        IpAddr::V4(address) => Ipv4Addr::from_bits(address.to_bits().checked_add(1)?).into(),
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits().checked_add(1)?).into(),
    })
}

/// Formats an address like Java's `InetAddress.getHostAddress`, which does not compress zeros.
fn java_text(address: IpAddr) -> String {
    match address {
        IpAddr::V4(address) => address.to_string(),
        IpAddr::V6(address) => address.segments().map(|part| format!("{part:x}")).join(":"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_acl_host_matches_by_exact_text_or_cidr_range() {
        for (host, address, expected) in [
            ("*", "10.0.0.1", true),
            ("10.0.0.1", "10.0.0.1", true),
            ("10.0.0.1", "10.0.0.2", false),
            ("localhost", "127.0.0.1", false),
            ("::1", "::1", false),
            ("0:0:0:0:0:0:0:1", "::1", true),
            ("10.0.0.0/8", "10.255.255.255", true),
            ("10.1.2.3/8", "10.0.0.0", true),
            ("10.0.0.0/8", "11.0.0.0", false),
            ("10.0.0.1/32", "10.0.0.1", true),
            ("10.0.0.1/33", "10.0.0.1", false),
            ("10.0.0.1/", "10.0.0.1", false),
            ("0.0.0.0/0", "255.255.255.255", true),
            ("0.0.0.0/0", "::1", false),
            ("::/0", "10.0.0.1", false),
            ("2001:db8::/32", "2001:db8:1::5", true),
            ("2001:db8::/32", "2001:db9::", false),
        ] {
            let origin = Origin::Address(address.parse().unwrap());
            let is_matched = Hosts::parse(host).contains(origin);
            assert_eq!(is_matched, expected, "{host} and {address}");
        }
    }
}
