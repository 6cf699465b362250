//! TLS and secrets, independent of Kafka. This crate reads secrets, certificates and users from
//! files, and reloads them when the files change. It wraps streams in TLS, as a client and as a
//! server, and limits the connections to a port, in total and per address.

mod certificate;
mod client_name;
mod connection_limit;
mod jks;
mod key_pair;
mod pem;
mod secret;
mod store;
mod subject;
mod tls;
mod tls_error;
mod trusted;
mod users;
mod watched;
mod x509;

pub use self::certificate::is_encrypted_key;
pub use self::client_name::client_name;
pub use self::connection_limit::{ConnectionLimit, ConnectionLimitError, ConnectionPermit};
pub use self::secret::{Secret, SecretError, load_secret, read_secret};
pub use self::store::{Store, store_kind};
pub use self::tls::{CertificateCallback, TlsClient, TlsServer, UnusablePart, client_files};
pub use self::tls_error::TlsError;
pub use self::users::{Role, Roles, User, Users, UsersError};
pub use self::watched::{FileError, Watched};
pub use self::x509::CertificateFacts;
