//! Runs the configured command that prints a token for SASL/OAUTHBEARER, such as a cloud provider's
//! CLI. The caller sets the deadline: dropping the future kills the command.

use std::process::Stdio;

use tokio::io::{AsyncRead, AsyncReadExt as _, copy, sink};
use tokio::process::Command;
use truemirror_security::Secret;
use zeroize::Zeroizing;

use crate::record_format::printable;

/// The largest output that is accepted.
const LARGEST_TOKEN_BYTES: usize = 64 * 1024;

/// The maximum number of bytes to read of the command's standard error.
const ERROR_BYTES: usize = 4 * 1024;

/// The maximum number of characters to show of the command's standard error.
const ERROR_CHARS: usize = 400;

/// Runs the command without a shell. Returns its output without the line break at the end.
///
/// # Errors
/// The reason why there is no token, with the command's standard error.
pub(super) async fn run(command: &[String]) -> Result<Secret, String> {
    let Some((program, arguments)) = command.split_first() else {
        return Err("it has no name".to_owned());
    };
    let mut child = Command::new(program)
        .args(arguments)
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
        .map_err(|error| format!("it cannot be started: {error}"))?;
    let (Some(mut output), Some(mut errors)) = (child.stdout.take(), child.stderr.take()) else {
        return Err("its output cannot be read".to_owned());
    };

    let (output, errors, status) = tokio::join!(
        // Reading stops at the limit and closes the pipe. This ends a command that prints more.
        async move { read(&mut output, LARGEST_TOKEN_BYTES + 1).await },
        async {
            let first = read(&mut errors, ERROR_BYTES).await;
            copy(&mut errors, &mut sink()).await.ok();
            first
        },
        child.wait()
    );

    let status = status.map_err(|error| error.to_string())?;
    if output.len() > LARGEST_TOKEN_BYTES {
        return Err("it prints more than 64 KiB".to_owned());
    }

    let printed = std::str::from_utf8(&output).map(str::trim_end);
    let reason = match printed {
        Ok(token) if status.success() && !token.is_empty() => return Ok(token.to_owned().into()),
        _ if !status.success() => status.to_string(),
        Ok(_) => "it prints nothing".to_owned(),
        Err(_) => "its output is not UTF-8".to_owned(),
    };

    let errors = String::from_utf8_lossy(&errors).replace(['\r', '\n'], " ");
    let errors = printable(errors.trim(), ERROR_CHARS);
    // Its standard error may repeat a token that it printed.
    let repeats_token = printed.is_ok_and(|token| !token.is_empty() && errors.contains(token));
    Err(if errors.is_empty() || repeats_token {
        reason
    } else {
        format!("{reason} ({errors})")
    })
}

/// Reads at most `most` bytes of a stream.
async fn read(stream: &mut (impl AsyncRead + Unpin), most: usize) -> Zeroizing<Vec<u8>> {
    // Reserve all memory first: a growing buffer would leave a copy of the token in memory.
    let mut bytes = Zeroizing::new(Vec::with_capacity(most));
    let mut limited = stream.take(u64::try_from(most).unwrap_or(u64::MAX));
    // If the reading fails, the token is incomplete. The command's exit code or the broker reports
    // it.
    limited.read_to_end(&mut bytes).await.ok();
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn returns_the_printed_token_or_an_error_that_says_why_there_is_none() {
        for (script, wanted) in [
            ("echo a.b.c", Ok("a.b.c")),
            ("echo chatty >&2; printf a.b.c", Ok("a.b.c")),
            ("echo expired >&2; exit 3", Err("exit status: 3 (expired)")),
            ("echo a.b.c; echo a.b.c >&2; exit 1", Err("exit status: 1")),
            ("true", Err("it prints nothing")),
            ("yes", Err("it prints more than 64 KiB")),
        ] {
            let command = ["sh", "-c", script].map(str::to_owned);
            let found = run(&command).await;
            let found = found.as_ref().map(Secret::expose).map_err(String::as_str);
            assert_eq!(found, wanted, "{script}");
        }
        let absent = run(&["/no/such/program".to_owned()]).await.unwrap_err();
        assert!(absent.starts_with("it cannot be started"), "{absent}");
    }
}
