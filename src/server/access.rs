//! Identifies the user of a connection to truemirror's listener, and looks up that user's roles,
//! which decide what requests are allowed. The users come from a file that can change at any time.
//! Authentication itself is in `login`.

use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};

use truemirror_host::socket_owner::{own_user, socket_owner};
use truemirror_security::{Role, Roles, TlsServer, User, Users, Watched};

/// How the listener is secured.
#[derive(Clone, Debug, Default)]
pub struct ListenerSecurity {
    /// The TLS settings; `None` for plaintext.
    pub tls: Option<TlsServer>,
    /// The users who may authenticate with a password or a certificate. `None` disables
    /// authentication.
    pub users: Option<Arc<Watched<Users>>>,
    /// A client that has not authenticated may make changes, whoever it is.
    pub is_insecure: bool,
}

/// The user of a connection.
#[derive(Clone)]
pub(super) enum Access {
    /// Any client of an insecure listener without authentication.
    Anybody,
    /// A client of any other listener without authentication. It is on this host, and may only read
    /// unless it is root or the user of this process.
    Local(Arc<LocalCaller>),
    /// A client with a trusted certificate, if the listener has no users. It has every role.
    Certificate { name: Arc<str> },
    /// A user, as defined in the users file at the time of authentication.
    User {
        name: Arc<str>,
        user: Arc<User>,
        users: Arc<Watched<Users>>,
    },
}

/// The other end of a loopback connection. Its user is looked up only when a request needs it,
/// because a broker's host has a long table of sockets.
pub(super) struct LocalCaller {
    /// The addresses of the caller and of the listener.
    addresses: Option<(SocketAddr, SocketAddr)>,
    /// The user ID, and its name in the log.
    user: OnceLock<(u32, String)>,
}

const ROOT: u32 = 0;

impl ListenerSecurity {
    /// The access of a client that has not authenticated, to the listener at this address.
    pub(super) fn without_login(&self, client: SocketAddr, listener: Option<SocketAddr>) -> Access {
        if self.is_insecure {
            return Access::Anybody;
        }
        Access::Local(Arc::new(LocalCaller {
            addresses: Some(client).zip(listener),
            user: OnceLock::new(),
        }))
    }
}

impl Access {
    /// Finds out who a local caller is. Until that has succeeded, the caller may only read.
    pub(super) async fn identify(&self) {
        if let Self::Local(caller) = self
            && caller.user.get().is_none()
            && let Some((client, listener)) = caller.addresses
            && let Some(id) = socket_owner(client, listener).await
        {
            caller.user.set((id, format!("uid {id}"))).ok();
        }
    }

    /// Why a request that needs this role is denied.
    pub(super) fn lacks(&self, api: &str, role: &str) -> String {
        let user = self.name();
        match self {
            Self::Local(_) => format!(
                "only root and uid {} may make changes through this listener, and the caller is \
                 {user}: run the command with sudo",
                own_user()
            ),
            _ => format!("{api} needs the role {role}, which user {user:?} does not have"),
        }
    }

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
            Self::Anybody | Self::Local(_) | Self::Certificate { .. } => false,
            Self::User { user, .. } => user.credential.is_some(),
        }
    }

    /// The name, for logs.
    pub(super) fn name(&self) -> &str {
        match self {
            Self::Anybody => "anybody",
            Self::Local(caller) => caller.user.get().map_or("unknown", |(_, name)| name),
            Self::Certificate { name } | Self::User { name, .. } => name,
        }
    }

    /// The user's current roles. `None` if the user has been changed or removed since
    /// authenticating.
    pub(super) fn roles(&self) -> Option<Roles> {
        match self {
            Self::Local(caller) => match caller.user.get() {
                Some((id, _)) if [ROOT, own_user()].contains(id) => Some(Roles::EVERY),
                Some(_) | None => Some(Roles::from_iter([Role::Observer])),
            },
            Self::Anybody | Self::Certificate { .. } => Some(Roles::EVERY),
            Self::User { name, user, users } => {
                let same = users.last()?.get(name)? == &**user;
                same.then_some(user.roles)
            }
        }
    }
}
