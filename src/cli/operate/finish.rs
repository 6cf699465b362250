//! `truemirror finish`: ends mirroring permanently, typically after a migration. It prints any
//! warnings and blockers, asks for confirmation, waits until both sites have completed, and lists
//! what is left to clean up. The running truemirror process does the checks.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};
use truemirror_domain::names::abridged;
use truemirror_readiness::finish::FinishReport;
use truemirror_terminal::output::counted;
use truemirror_terminal::selection::Selection;
use truemirror_wire::mirror_rpc::FinishMirrorRequest;

use super::arguments::FinishFlags;
use super::consent::Consent;
use super::console::{eprint, print};
use super::findings;
use super::server::{OperateError, Server, decode_report};
use super::target::Target;

const NAMED_TOPICS: usize = 20;
const POLL_PAUSE: Duration = Duration::from_secs(1);

/// Runs the command. Returns true if mirroring of the topics has ended permanently, or if a dry run
/// finds no blocker.
pub(crate) async fn finish(target: &Target, flags: &FinishFlags) -> Result<bool, OperateError> {
    let selection = Selection::of(&flags.topics);
    let preview = FinishMirrorRequest {
        mirror_name: target.mirror.as_str().into(),
        names: selection.names.clone(),
        patterns: selection.patterns.texts().map(Arc::from).collect(),
        dry_run: true,
        is_forwarded: false,
    };

    let report = send(target, &preview).await?;
    eprint(&findings::warnings(&report.warnings))?;
    if let Some(first) = report.blockers.first() {
        if let Some(invocation) = &target.server.invocation {
            invocation.note_refusal(&first.text);
        }
        eprint(
            &(findings::labelled("cannot finish: ", &report.blockers) + "Nothing was changed.\n"),
        )?;
        return Ok(false);
    }
    if report.active.is_empty() && selection.has_patterns() {
        return Err(OperateError::NoTopic {
            mirror: target.mirror.clone(),
            patterns: selection.quoted_patterns(),
        });
    }

    for (cluster, topics) in &report.active {
        let count = counted(topics.len(), "topic");
        print(&format!(
            "{cluster} stays active for {count}: {}\n",
            abridged(topics, NAMED_TOPICS)
        ))?;
    }
    if !report.is_recorded {
        if flags.dry_run {
            let result = if report.warnings.is_empty() {
                "Ready to finish"
            } else {
                "Review the warnings before you finish"
            };
            print(&format!("{result} (dry run, nothing was changed).\n"))?;
            return Ok(true);
        }
        Consent::unless(flags.yes).obtain("stop mirroring them permanently")?;
        send(
            target,
            &FinishMirrorRequest {
                dry_run: false,
                ..preview.clone()
            },
        )
        .await?;
    }
    follow(target, &preview).await
}

/// Waits until each site has completed the `finish` command.
async fn follow(target: &Target, preview: &FinishMirrorRequest) -> Result<bool, OperateError> {
    let began_at = Instant::now();
    loop {
        let report = send(target, preview).await?;
        if report.is_recorded && report.pending_sites.is_empty() {
            print(&format!(
                "Finished: truemirror no longer mirrors or manages these topics.\n\n{}",
                report.leftovers
            ))?;
            return Ok(true);
        }

        if began_at.elapsed() >= target.server.timeout {
            eprint(&format!(
                "The command is recorded, but has not completed at {}. Keep truemirror running \
                 there, and run the command again.\n",
                report.pending_sites.join(" and ")
            ))?;
            return Ok(false);
        }
        sleep(POLL_PAUSE).await;
    }
}

async fn send(
    target: &Target,
    request: &FinishMirrorRequest,
) -> Result<FinishReport, OperateError> {
    let server = Server::connect(&target.server).await?;
    let response = server.call_or_require_upgrade("finish", request).await?;
    decode_report("finish", &target.server, &response.report)
}
