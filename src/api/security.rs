//! Released Rust API: reads secrets, certificates and users from files, and reloads them when the
//! files change. This file only re-exports items.

pub use truemirror_security::{
    CertificateCallback, CertificateFacts, ConnectionLimit, ConnectionLimitError, ConnectionPermit,
    FileError, Role, Roles, Secret, SecretError, TlsError, User, Users, UsersError, Watched,
};

pub use crate::legacy::renamed::{FileFault, NoPlace, Place, Places, TlsFault, Told};
pub use crate::legacy::security::{TlsClient, TlsServer, read_secret};
