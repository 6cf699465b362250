//! Reads the certificates and secrets of a client as its first connection would. Must not use the
//! network, nor run a token command.

use std::env;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::sync::Arc;

use truemirror_config::{ClientTls, Sasl, SecretSource, Security, TokenOrigin};
use truemirror_security::{FileError, TlsClient, read_secret};

/// The bits of a mode that let the owner, the group or others run a file.
const EXECUTABLE: u32 = 0o111;

/// Why no connection with these settings can succeed, whatever a server says. Blocks while the file
/// system does.
pub fn local_faults(security: &Security) -> Vec<FileError> {
    let of_tls = security.tls.as_ref().and_then(tls_fault);
    let of_login = security.sasl.as_ref().and_then(login_fault);
    of_tls.into_iter().chain(of_login).collect()
}

fn tls_fault(tls: &ClientTls) -> Option<FileError> {
    TlsClient::new("a server", tls, Arc::new(|_| {})).fault()
}

fn login_fault(sasl: &Sasl) -> Option<FileError> {
    match sasl {
        Sasl::Plain(login) | Sasl::ScramSha256(login) | Sasl::ScramSha512(login) => {
            secret_fault(&login.password)
        }
        Sasl::OauthBearer(oauth) => token_fault(&oauth.token),
        Sasl::Kerberos(login) => super::kerberos::files_fault(login).map(FileError::of),
    }
}

fn token_fault(origin: &TokenOrigin) -> Option<FileError> {
    match origin {
        TokenOrigin::Endpoint(client) => secret_fault(&client.client_secret).or_else(|| {
            tls_fault(&ClientTls {
                ca_file: Some(client.ca_file.clone()?),
                identity: None,
                verify_hostname: true,
            })
        }),
        TokenOrigin::File(path) => secret_fault(&SecretSource::File(path.clone())),
        TokenOrigin::Command(words) => program_fault(words.first()?),
        // The credentials of a cloud may come from the network.
        TokenOrigin::Cloud(_) => None,
    }
}

fn secret_fault(source: &SecretSource) -> Option<FileError> {
    Some(FileError::new(&read_secret(source).err()?))
}

fn program_fault(program: &str) -> Option<FileError> {
    let is_program = |path: &Path| {
        let file = path.metadata();
        file.is_ok_and(|file| file.is_file() && file.permissions().mode() & EXECUTABLE != 0)
    };
    let is_found = if program.contains('/') {
        is_program(Path::new(program))
    } else {
        env::split_paths(&env::var_os("PATH")?).any(|place| is_program(&place.join(program)))
    };

    // The message does not quote the command: written as one word, it can have a secret.
    let message = "the first word of oauth_token_command is no program that can be run";
    (!is_found).then(|| FileError::of(message))
}
