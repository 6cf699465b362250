//! Checks a client's certificates, secrets and keytab without connecting, by reading them as its
//! first connection would. This finds local problems, such as a missing file, early. It uses no
//! network, and does not run a token command.

use std::path::PathBuf;
use std::sync::Arc;

use truemirror_config::{ClientTls, KerberosLogin, Sasl, SecretSource, Security, TokenOrigin};
use truemirror_host::programs;
use truemirror_security::{FileError, TlsClient, client_files, read_secret};

pub use super::kerberos::enctypes_fault;

/// The local problems that would make every connection with these settings fail. Uses blocking file
/// I/O.
pub fn local_faults(security: &Security) -> Vec<FileError> {
    inputs(security).iter().filter_map(Input::fault).collect()
}

/// The files that a connection with these settings reads.
pub fn local_files(security: &Security) -> Vec<PathBuf> {
    inputs(security).iter().flat_map(Input::files).collect()
}

/// Something on this host that a connection needs.
enum Input<'s> {
    Tls(Box<ClientTls>),
    Secret(SecretSource),
    Keytab(&'s KerberosLogin),
    Command(&'s [String]),
}

fn inputs(security: &Security) -> Vec<Input<'_>> {
    let mut inputs = Vec::from_iter(security.tls.clone().map(Box::new).map(Input::Tls));

    match &security.sasl {
        None => {}
        Some(Sasl::Plain(login) | Sasl::ScramSha256(login) | Sasl::ScramSha512(login)) => {
            inputs.push(Input::Secret(login.password.clone()));
        }
        Some(Sasl::Kerberos(login)) => inputs.push(Input::Keytab(login)),
        Some(Sasl::OauthBearer(oauth)) => match &oauth.token {
            TokenOrigin::Endpoint(client) => {
                inputs.push(Input::Secret(client.client_secret.clone()));
                if client.ca_file.is_some() {
                    inputs.push(Input::Tls(Box::new(ClientTls {
                        ca_file: client.ca_file.clone(),
                        identity: None,
                        verify_hostname: true,
                        offers_tls_1_2: true,
                    })));
                }
            }
            TokenOrigin::File(path) => inputs.push(Input::Secret(SecretSource::File(path.clone()))),
            TokenOrigin::Command(words) => inputs.push(Input::Command(words)),
            // Cloud credentials are not checked, because they may come from the network.
            TokenOrigin::Cloud(_) => {}
        },
    }
    inputs
}

impl Input<'_> {
    fn fault(&self) -> Option<FileError> {
        match self {
            Self::Tls(tls) => TlsClient::new("a server", tls, Arc::new(|_| {})).fault(),
            Self::Secret(source) => Some(FileError::new(&read_secret(source).err()?)),
            Self::Keytab(login) => super::kerberos::files_fault(login).map(FileError::of),
            Self::Command(words) => program_fault(words.first()?),
        }
    }

    fn files(&self) -> Vec<PathBuf> {
        match self {
            Self::Tls(tls) => client_files(tls),
            Self::Secret(source) => source.files(),
            Self::Keytab(login) => vec![login.keytab.file.clone()],
            Self::Command(_) => Vec::new(),
        }
    }
}

fn program_fault(program: &str) -> Option<FileError> {
    // The message does not quote the command. If the whole command line was configured as one
    // element, it can contain a secret.
    let message = "the first element of oauth_token_command is not an executable program";
    programs::is_missing(program.as_ref()).then(|| FileError::of(message))
}
