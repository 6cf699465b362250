//! The configuration file: every key, every default, every check, all faults at once.

pub use truemirror_config::{
    Acks, AclFilter, Append, AwsLogin, Changes, ClientTls, CloudProvider, Config, ConfigError,
    ConfigErrors, Connection, Destination, Fetch, Fill, Group, Groups, HostPortError, Http,
    Identity, Limits, Listener, Log, LogFormat, Login, Mirror, NameFilter, NamePatterns, Oauth,
    OauthClient, OnUnselected, Policy, Quotas, Sasl, SecretSource, Security, ServerTls, Source,
    State, Takeover, TokenOrigin, Topics, Verify,
};

pub use crate::legacy::renamed::{Fault, HostPort};
