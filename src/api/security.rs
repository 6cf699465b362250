//! Reads secrets, certificates and users from files, and reads them again when the files change.

pub use truemirror_security::{
    CertificateCallback, CertificateFacts, ConnectionLimit, ConnectionLimitError, ConnectionPermit,
    FileError, Role, Roles, Secret, SecretError, TlsClient, TlsError, TlsServer, User, Users,
    UsersError, Watched, read_secret,
};

pub use crate::legacy::renamed::{FileFault, NoPlace, Place, Places, TlsFault, Told};
