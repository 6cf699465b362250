//! Identifies the user of a connection to truemirror's listener, and looks up that user's roles,
//! which decide what requests are allowed. The users come from a file that can change at any time.
//! Authentication itself is in `login`.

use std::sync::Arc;

use truemirror_security::{Roles, TlsServer, User, Users, Watched};

/// How the listener is secured.
#[derive(Clone, Debug, Default)]
pub struct ListenerSecurity {
    /// The TLS settings; `None` for plaintext.
    pub tls: Option<TlsServer>,
    /// The users who may authenticate with a password or a certificate. `None` disables
    /// authentication.
    pub users: Option<Arc<Watched<Users>>>,
}

/// The user of a connection.
#[derive(Clone)]
pub(super) enum Access {
    /// Any client: the listener has no users.
    Anybody,
    /// A client with a trusted certificate, if the listener has no users. It has every role.
    Certificate { name: Arc<str> },
    /// A user, as defined in the users file at the time of authentication.
    User {
        name: Arc<str>,
        user: Arc<User>,
        users: Arc<Watched<Users>>,
    },
}

impl Access {
    /// The user of this name, if there is one.
    pub(super) fn of(name: &str, users: &Arc<Watched<Users>>) -> Option<Self> {
        let user = users.last()?.get(name)?.clone();
        Some(Self::User {
            name: name.into(),
            user: Arc::new(user),
            users: Arc::clone(users),
        })
    }

    /// The user with the common name of a certificate. Only a user without a password can connect
    /// this way.
    pub(super) fn by_certificate(name: &str, users: &Arc<Watched<Users>>) -> Option<Self> {
        Self::of(name, users).filter(|access| !access.has_password())
    }

    /// True for a user who authenticates with a password.
    pub(super) fn has_password(&self) -> bool {
        match self {
            Self::Anybody | Self::Certificate { .. } => false,
            Self::User { user, .. } => user.credential.is_some(),
        }
    }

    /// The name, for logs.
    pub(super) fn name(&self) -> &str {
        match self {
            Self::Anybody => "anybody",
            Self::Certificate { name } | Self::User { name, .. } => name,
        }
    }

    /// The user's current roles. `None` if the user has been changed or removed since
    /// authenticating.
    pub(super) fn roles(&self) -> Option<Roles> {
        match self {
            Self::Anybody | Self::Certificate { .. } => Some(Roles::EVERY),
            Self::User { name, user, users } => {
                let same = users.last()?.get(name)? == &**user;
                same.then_some(user.roles)
            }
        }
    }
}
