//! `truemirror user`: prints an entry for the users file, which lists who may connect to
//! truemirror's listener and with which roles. The entry has a SCRAM hash, never the password. The
//! command does not read or write the users file itself.

use std::io::{self, Write};

use clap::Args;
use clap::builder::{NonEmptyStringValueParser, PossibleValuesParser, TypedValueParser};
use truemirror_security::Role;
use truemirror_setup::quoting::key;
use truemirror_terminal::stdin::{Input, StdinError, write_prompt};
use truemirror_wire::sasl::{CredentialError, Iterations, SALT_BYTES, ScramCredential, ScramHash};
use zeroize::Zeroizing;

/// Arguments of `user`.
#[derive(Debug, Args)]
pub struct UserArgs {
    /// Name of the user; with --certificate the common name (CN) of the client certificate
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    pub name: String,
    /// Role of the user; repeatable. observer: status, list, describe and dry runs. operator: also
    /// the commands that make changes. peer: another truemirror process of the destination, which
    /// also writes states
    #[arg(long = "role", value_name = "ROLE", required = true, value_parser = role_parser())]
    pub roles: Vec<Role>,
    /// Authenticate with a certificate instead of a password (needs listener.tls.client_ca_file)
    #[arg(long)]
    pub certificate: bool,
}

fn role_parser() -> impl TypedValueParser<Value = Role> {
    PossibleValuesParser::new(Role::ALL.map(Role::name)).try_map(|name| {
        let mut roles = Role::ALL.into_iter();
        roles.find(|role| role.name() == name).ok_or("no such role")
    })
}

/// Why `user` failed.
#[derive(Debug, thiserror::Error)]
pub enum UserError {
    /// The password cannot be read.
    #[error(transparent)]
    Typed(#[from] StdinError),
    /// The repeated password is different.
    #[error("the passwords do not match")]
    Differ,
    /// The password is not one that a listener would accept.
    #[error("{0}")]
    Password(#[from] CredentialError),
    /// Writing to standard output failed.
    #[error("cannot write the entry: {0}")]
    Write(#[source] io::Error),
}

/// Asks for the password unless the user has a certificate, and prints the entry.
///
/// # Errors
/// See [`UserError`].
pub fn user(args: &UserArgs) -> Result<(), UserError> {
    let credential = if args.certificate {
        None
    } else {
        Some(new_credential()?)
    };
    let entry = entry(&args.name, &args.roles, credential.as_ref());

    // One write, so that a reader of the users file sees the whole entry or nothing.
    let mut output = io::stdout();
    output
        .write_all(entry.as_bytes())
        .and_then(|()| output.flush())
        .map_err(UserError::Write)
}

/// Reads a password, and hashes it with a new salt.
fn new_credential() -> Result<ScramCredential, UserError> {
    let password = read_password()?;
    // `rand` uses a cryptographic generator, seeded by the system.
    let salt = rand::random::<[u8; SALT_BYTES]>();
    let credential =
        ScramCredential::derive(ScramHash::Sha512, &password, salt, Iterations::DEFAULT)?;
    Ok(credential)
}

/// The TOML table of one user.
fn entry(name: &str, roles: &[Role], credential: Option<&ScramCredential>) -> Zeroizing<String> {
    let roles: Vec<String> = Role::ALL
        .into_iter()
        .filter(|role| roles.contains(role))
        .map(|role| format!("{:?}", role.name()))
        .collect();
    let mut entry = Zeroizing::new(format!("[{}]\nroles = [{}]\n", key(name), roles.join(", ")));

    if let Some(credential) = credential {
        let credential = Zeroizing::new(credential.to_string());
        entry.push_str("credential = \"");
        entry.push_str(&credential);
        entry.push_str("\"\n");
    }
    entry
}

/// Reads the password: twice and hidden from a terminal, else from one line of standard input.
fn read_password() -> Result<Zeroizing<String>, UserError> {
    let input = Input::open()?;
    let read_line = || Ok::<_, UserError>(input.line()?.unwrap_or_default());
    if !input.is_terminal {
        return read_line();
    }

    let _echo_guard = input.hide()?;
    write_prompt("Password: ")?;
    let password = read_line()?;
    // Reject an empty password before the operator has to repeat it.
    if password.is_empty() {
        return Err(CredentialError::Password.into());
    }

    write_prompt("Repeat the password: ")?;
    if *password != *read_line()? {
        return Err(UserError::Differ);
    }
    Ok(password)
}
