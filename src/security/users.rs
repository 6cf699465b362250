//! Reads the users file: the users who may authenticate to truemirror's listener, and their roles.
//! It is a TOML file with one table for each user, and holds SCRAM credentials instead of
//! passwords. A client cannot find out which users exist.

use std::collections::BTreeMap;
use std::fmt;
use std::path::Path;
use std::sync::Arc;

use serde::Deserialize;
use truemirror_config::{read_text, require_utf8_in_toml};
use truemirror_wire::sasl::{Iterations, ScramCredential, ScramHash};
use zeroize::Zeroizing;

use super::watched::{FileError, Watched};

const LARGEST_BYTES: usize = 64 * 1024;

/// A set of calls that a user may send.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    /// Another truemirror process: reads and writes the mirroring state of partitions, and forwards
    /// operators' requests.
    Peer,
    /// May start, pause, resume, stop, recover and delete, and see everything.
    Operator,
    /// May see everything (list, describe, states) and do dry runs, but change nothing.
    Observer,
}

impl Role {
    /// Every role.
    pub const ALL: [Self; 3] = [Self::Peer, Self::Operator, Self::Observer];

    /// The name of the role in the users file.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Peer => "peer",
            Self::Operator => "operator",
            Self::Observer => "observer",
        }
    }
}

/// The roles of a client that has authenticated, or that needs no authentication.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Roles {
    peer: bool,
    operator: bool,
    observer: bool,
}

impl Roles {
    /// Every role, for clients of a listener that requires no authentication.
    pub const EVERY: Self = Self {
        peer: true,
        operator: true,
        observer: true,
    };

    /// True if the client may read the state of mirrors and their partitions.
    pub const fn may_look(self) -> bool {
        self.peer || self.operator || self.observer
    }

    /// True if the client may send commands that change something, such as start or pause.
    pub const fn may_change(self) -> bool {
        self.peer || self.operator
    }

    /// True if the client may write the state of a partition, as its owner does.
    pub const fn may_write_states(self) -> bool {
        self.peer
    }
}

impl FromIterator<Role> for Roles {
    fn from_iter<I: IntoIterator<Item = Role>>(roles: I) -> Self {
        let mut granted = Self::default();
        for role in roles {
            match role {
                Role::Peer => granted.peer = true,
                Role::Operator => granted.operator = true,
                Role::Observer => granted.observer = true,
            }
        }
        granted
    }
}

/// One user.
#[derive(Clone, PartialEq, Eq)]
pub struct User {
    /// The user's roles.
    pub roles: Roles,
    /// The SCRAM credential of the user's password. A user without one authenticates with a
    /// certificate.
    pub credential: Option<ScramCredential>,
}

impl fmt::Debug for User {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("User")
            .field("roles", &self.roles)
            .field("has_credential", &self.credential.is_some())
            .finish()
    }
}

/// Every user, by name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Users(BTreeMap<String, User>);

/// Why a users file cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum UsersError {
    /// It cannot be read.
    #[error("{path} cannot be read")]
    File {
        /// The file.
        path: String,
        /// The operating system's error.
        #[source]
        source: std::io::Error,
    },
    /// The file is not valid TOML, or has an unknown key. The message does not show the line
    /// itself, which may hold a credential.
    #[error("{path}:{line}: {what}")]
    Syntax {
        /// The file.
        path: String,
        /// The line, from 1.
        line: usize,
        /// The parser's error message.
        what: String,
    },
    /// A credential is not in the form that `truemirror user` prints.
    #[error(
        "{path}: the credential of user {user:?} is invalid, make a new one with: truemirror user \
         {user}"
    )]
    Credential {
        /// The file.
        path: String,
        /// The user.
        user: String,
    },
    /// A user has no roles.
    #[error("{path}: user {user:?} has no roles, allowed: peer, operator, observer")]
    NoRoles {
        /// The file.
        path: String,
        /// The user.
        user: String,
    },
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Entry {
    roles: Vec<Role>,
    credential: Option<String>,
}

impl Users {
    /// Reads a users file, and reads it again when it changes.
    ///
    /// # Errors
    /// If the file cannot be used now. If a later change breaks it, the previous users stay in use.
    pub fn open(path: &Path) -> Result<Arc<Watched<Self>>, FileError> {
        let file = path.to_owned();
        Watched::open("users file", vec![path.to_owned()], move || {
            Self::load(&file).map_err(|error| FileError::new(&error))
        })
    }

    /// Reads the file, with blocking I/O.
    ///
    /// # Errors
    /// See [`UsersError`].
    pub fn load(path: &Path) -> Result<Self, UsersError> {
        let name = path.display().to_string();
        let text = read_text(path, LARGEST_BYTES).and_then(|text| {
            require_utf8_in_toml(&text).map_err(std::io::Error::other)?;
            Ok(text)
        });
        match text {
            Ok(text) => Self::parse(&name, &text),
            Err(source) => Err(UsersError::File { path: name, source }),
        }
    }

    fn parse(path: &str, text: &str) -> Result<Self, UsersError> {
        let entries: BTreeMap<String, Entry> =
            toml::from_str(text).map_err(|error| UsersError::Syntax {
                path: path.to_owned(),
                line: line_of(text, error.span().map_or(0, |span| span.start)),
                what: error.message().trim().replace('\n', "; "),
            })?;

        let mut users = BTreeMap::new();
        for (user, entry) in entries {
            if entry.roles.is_empty() {
                return Err(UsersError::NoRoles {
                    path: path.to_owned(),
                    user,
                });
            }
            let Ok(credential) = entry.credential.map(|text| text.parse()).transpose() else {
                let path = path.to_owned();
                return Err(UsersError::Credential { path, user });
            };
            let roles = entry.roles.into_iter().collect();
            users.insert(user, User { roles, credential });
        }
        Ok(Self(users))
    }

    /// A credential for a user name that does not exist. No password matches it. It stays the same
    /// for each name, also after a restart, so that a client cannot find out which users exist.
    pub fn credential_of_nobody(&self, name: &str) -> ScramCredential {
        let first = self.0.values().find_map(|user| user.credential.as_ref());
        let secret = Zeroizing::new(first.map_or_else(String::new, ToString::to_string));
        let iterations = first.map_or(Iterations::DEFAULT, ScramCredential::iterations);
        ScramCredential::unknown_user(ScramHash::Sha512, secret.as_bytes(), name, iterations)
    }

    /// The number of users.
    pub fn count(&self) -> usize {
        self.0.len()
    }

    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.0.keys().map(String::as_str)
    }

    /// The user of this name.
    pub fn get(&self, name: &str) -> Option<&User> {
        self.0.get(name)
    }
}

fn line_of(text: &str, at: usize) -> usize {
    let before = text.get(..at).unwrap_or(text);
    before.matches('\n').count().saturating_add(1)
}

#[cfg(test)]
mod tests {
    use truemirror_wire::sasl::SALT_BYTES;

    use super::*;

    #[test]
    fn a_users_file_assigns_roles_to_users() {
        let iterations = Iterations::new(4_096).unwrap();
        let credential =
            ScramCredential::derive(ScramHash::Sha512, "hunter2", [7; SALT_BYTES], iterations)
                .unwrap();
        let text = format!(
            "[alice]\nroles = [\"operator\"]\ncredential = \
             \"{credential}\"\n[\"broker-1.example.org\"]\nroles = [\"peer\", \"observer\"]\n"
        );
        let users = Users::parse("users.toml", &text).unwrap();
        let alice = users.get("alice").unwrap();
        assert!(alice.roles.may_change() && !alice.roles.may_write_states());
        let broker = users.get("broker-1.example.org").unwrap();
        assert!(broker.roles.may_write_states() && broker.credential.is_none());
        assert_eq!(users.get("mallory"), None);
        assert!(!format!("{users:?}").contains("SCRAM"));
    }

    #[test]
    fn an_error_in_the_users_file_shows_its_position_but_no_secret() {
        for (text, wanted) in [
            ("[alice]\nroles = []\n", "user \"alice\" has no roles"),
            (
                "[alice]\nroles = [\"operator\"]\ncredential = \"hunter2\"\n",
                "the credential of user \"alice\" is invalid",
            ),
            (
                "[alice]\nroles = [\"root\"]\n",
                "u:2: unknown variant `root`",
            ),
            (
                "[alice]\nroles = [\"peer\"]\npassword = \"hunter2\"\n",
                "u:3: unknown field `password`",
            ),
            ("[alice]\nroles = [\"peer\"\n", "u:"),
        ] {
            let error = Users::parse("u", text).unwrap_err().to_string();
            assert!(error.contains(wanted), "{error}");
            assert!(!error.contains("hunter2"), "{error}");
        }
    }
}
