//! Released Rust API: the settings of the configuration file, with their defaults and validation.
//! Loading a file reports all of its errors at once. This file only re-exports items.

pub use truemirror_config::{
    Acks, Append, Changes, ConfigError, ConfigErrors, Connection, Fetch, Group, HostPortError,
    Limits, Log, LogFormat, OnUnselected, Quotas, State, Verify,
};

pub use crate::legacy::config::filters::{AclFilter, NameFilter, NamePatterns};
pub use crate::legacy::config::security::{
    AwsLogin, ClientTls, CloudProvider, Identity, Login, Oauth, OauthClient, Sasl, SecretSource,
    Security, ServerTls, TokenOrigin,
};
pub use crate::legacy::config::tables::{
    Config, Destination, Fill, Groups, Http, Listener, Mirror, Policy, Source, Takeover, Topics,
};
pub use crate::legacy::renamed::{Fault, HostPort};
