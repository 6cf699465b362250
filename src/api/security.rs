//! Reads secrets, certificates and users from files, and reads them again when the files change.

pub use truemirror_security::{
    CertificateCallback, CertificateFacts, ConnectionLimit, ConnectionLimitError, ConnectionPermit,
    FileError, Role, Roles, Secret, SecretError, TlsError, User, Users, UsersError, Watched,
};

pub use crate::legacy::renamed::{FileFault, NoPlace, Place, Places, TlsFault, Told};
pub use crate::legacy::security::{TlsClient, TlsServer, read_secret};
