//! `truemirror switch`: asks for confirmation, begins the switch, and prints its steps. Must not do
//! a step: the mirror's coordinator does.

use std::collections::BTreeSet;
use std::io::{self, IsTerminal};
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use tokio::time::{Instant, sleep};
use truemirror_domain::reasons::{Code, Reason};
use truemirror_domain::state_topic::switch::{SwitchOptions, SwitchStep, SwitchValue};
use truemirror_host as host;
use truemirror_kafka::network::connect::Address;
use truemirror_kafka::network::dial::Secured;
use truemirror_readiness::{Finding, Severity};
use truemirror_terminal::output::{abridged, counted};
use truemirror_terminal::selection::Selection;
use truemirror_wire::error_code::ErrorCode;
use truemirror_wire::mirror_rpc::{
    DescribeClusterMirrorsRequest, MirrorResponse, StopMirrorTopicsRequest,
};
use truemirror_wire::switch_record::{SwitchOptionsFields, SwitchResult};

use super::change::{confirm, write};
use super::members::address_of;
use super::server::{OperateError, Server, ServerArgs, accepted, secured};
use super::stop::RESTART;
use super::topics::TopicArgs;
use super::writable::until_writable;
use super::{epochs, findings};

/// The time limit of the call that begins or checks a switch. `--timeout` is for the switch.
const CALL_TIMEOUT: Duration = Duration::from_secs(35);

/// The time limit of a request for the record, and the pauses after a response and after an error.
const READ_TIMEOUT: Duration = Duration::from_secs(3);
const READ_PAUSE: Duration = Duration::from_millis(25);
const RECONNECT_PAUSE: Duration = Duration::from_millis(250);

/// The pause before the next verdict, if the process has not read the end of a switch yet.
const VERDICT_PAUSE: Duration = Duration::from_millis(250);

/// The command ends if the record does not change for `--timeout` and this time. A new coordinator
/// needs a session timeout.
const PATIENCE: Duration = Duration::from_secs(60);

const TIMEOUT_HELP: &str =
    "Give the switch up if the copy is not complete after this time; mirroring then goes on";

/// Arguments of `switch`.
#[derive(Debug, Args)]
#[command(mut_arg("timeout", |arg| arg.default_value("90s").help(TIMEOUT_HELP)))]
#[non_exhaustive]
pub struct SwitchArgs {
    /// The listener, and the time limit.
    #[command(flatten)]
    pub server: ServerArgs,
    /// Name of the mirror
    #[arg(long, short, value_name = "NAME")]
    pub mirror: String,
    /// The topics to switch.
    #[command(flatten)]
    pub topics: TopicArgs,
    /// Only check, and name the producers and groups that are active at the source
    #[arg(long)]
    pub dry_run: bool,
    /// Do not ask for confirmation
    #[arg(long, short)]
    pub yes: bool,
    /// Deny writes at the source by ACL, instead of waiting until its producers have ended
    #[arg(long)]
    pub fence: bool,
    /// Raise the leader epochs of the copies above those of the source, for consumers that keep
    /// running
    #[arg(long)]
    pub raise_epochs: bool,
    /// Switch although applications lack their ACLs or SCRAM users at the destination
    #[arg(long)]
    ignore_rights: bool,
}

/// Switches topics to the destination. True if it is writable, or if a dry run finds no obstacle.
///
/// # Errors
/// See [`OperateError`].
pub async fn switch(args: &SwitchArgs) -> Result<bool, OperateError> {
    let mirror = &args.mirror;
    let needs_consent = !args.dry_run && !args.yes;
    if needs_consent && !io::stdin().is_terminal() {
        return Err(OperateError::NoConsent);
    }
    let selection = Selection::new(&args.topics.topics, args.topics.all);
    let mut ended_at = None;
    let findings::SwitchVerdict {
        findings: found,
        due,
        is_source_active,
        ..
    } = loop {
        let verdict = Box::pin(findings::of_switch(&args.server, mirror, &selection)).await?;
        if !verdict.switch_runs {
            break verdict;
        }
        // This verdict has waived all obstacles, so the request must not begin a switch.
        let result = send(args, true).await?;
        if result.id != 0 {
            write(host::stderr(), &findings::warnings(&verdict.findings))?;
            return announce(args, &result, verdict.due).await;
        }
        if ended_at.get_or_insert_with(Instant::now).elapsed() >= findings::PATIENCE {
            let line = format!(
                "mirror {mirror}: the last switch has ended, but the process at {} still shows it \
                 as running. Nothing was changed. Read the log of that process, and repeat the \
                 command.\n",
                args.server.server
            );
            return write(host::stderr(), &line).map(|()| false);
        }
        sleep(VERDICT_PAUSE).await;
    };
    let (obstacles, others): (Vec<_>, Vec<_>) = found.into_iter().partition(|one| {
        one.severity == Severity::Obstacle && !(args.ignore_rights && one.is(Code::RightsMissing))
    });
    write(host::stderr(), &findings::warnings(&others))?;
    if !obstacles.is_empty() {
        for Finding { text, remedy, .. } in obstacles {
            write(
                host::stderr(),
                &format!("mirror {mirror}: the switch is refused: {text}; {remedy}\n"),
            )?;
        }
        let effect = match is_source_active {
            true => "Nothing was changed, and the clients of mirrored topics stay at the source.\n",
            false => "Nothing was changed. truemirror status names the active cluster.\n",
        };
        return write(host::stderr(), effect).map(|()| false);
    }
    if args.raise_epochs && args.yes && !args.dry_run {
        let text = Box::pin(epochs::warnings(&args.server, mirror, &selection)).await;
        write(host::stderr(), &text)?;
    }
    let mut result = send(args, args.dry_run || needs_consent).await?;
    if result.id == 0 && !result.topics.is_empty() {
        write(host::stdout(), &checked(args, &result))?;
        if args.raise_epochs {
            let text = Box::pin(epochs::forecast(&args.server, mirror, &selection)).await;
            write(host::stdout(), &text)?;
        }
        if let Some(obstacle) = &result.obstacle {
            let line = format!("mirror {mirror}: the switch is refused: {obstacle}\n");
            return write(host::stderr(), &line).map(|()| false);
        }
        if args.dry_run {
            let line = format!("mirror {mirror}: ready to switch (dry run, nothing was changed)\n");
            return write(host::stdout(), &line).map(|()| true);
        }
        confirm(
            "\nThe copies become ordinary, writable topics, and their clients must move. Type yes \
             to switch: ",
        )?;
        result = send(args, false).await?;
    }
    if result.id == 0 {
        if !has_moved_all(mirror, due, &[])? {
            return Ok(false);
        }
        // The dry run has found nothing to ask about, and a pair must still record the command.
        if needs_consent {
            result = send(args, false).await?;
            if result.id != 0 {
                return announce(args, &result, BTreeSet::new()).await;
            }
        }
        let stopped = counted(result.stopped.len(), "topic");
        let line =
            format!("mirror {mirror}: nothing to do: {stopped} already switched or stopped\n");
        write(host::stdout(), &line)?;
        return Ok(args.dry_run || until_writable(&args.server, mirror, result.stopped).await?);
    }
    announce(args, &result, due).await
}

/// Names the switch that runs now, and follows it unless the command is a dry run.
async fn announce(
    args: &SwitchArgs,
    result: &SwitchResult,
    due: BTreeSet<Arc<str>>,
) -> Result<bool, OperateError> {
    let mirror = &args.mirror;
    let line = match (result.was_running, args.dry_run) {
        (true, true) => "this switch is running (dry run, nothing was changed)".to_owned(),
        (true, false) => "following the running switch, with the flags of its start".to_owned(),
        (false, _) => format!("switching {}", counted(result.topics.len(), "topic")),
    };
    write(host::stdout(), &format!("mirror {mirror}: {line}\n"))?;
    Ok(args.dry_run || follow(args, result.id, due).await?)
}

/// Exit code 0 promises each topic of the verdict. Names the topics that are `due` and not `moved`.
fn has_moved_all(
    mirror: &str,
    mut due: BTreeSet<Arc<str>>,
    moved: &[Arc<str>],
) -> Result<bool, OperateError> {
    for topic in moved {
        due.remove(topic);
    }
    if due.is_empty() {
        return Ok(true);
    }
    let line = format!(
        "mirror {mirror}: not switched, because the copy has not begun: {}. Keep these clients at \
         the source, follow the WARNING, and repeat the command.\n",
        abridged(&Vec::from_iter(due), 20)
    );
    write(host::stderr(), &line).map(|()| false)
}

/// The topics stand only in the field of the switch. A process that does not know switches
/// therefore stops nothing.
async fn send(args: &SwitchArgs, dry_run: bool) -> Result<SwitchResult, OperateError> {
    let selection = Selection::new(&args.topics.topics, args.topics.all);
    let options = SwitchOptions {
        names: selection.names.clone(),
        patterns: selection.patterns.texts().map(Arc::from).collect(),
        fence: args.fence,
        raise_epochs: args.raise_epochs,
        timeout: args.server.timeout,
    };
    let request = StopMirrorTopicsRequest {
        mirror_name: args.mirror.as_str().into(),
        dry_run,
        switch: SwitchOptionsFields::of(&options),
        ..StopMirrorTopicsRequest::default()
    };
    let listener = ServerArgs {
        timeout: CALL_TIMEOUT,
        ..args.server.clone()
    };
    let response = Server::connect(&listener).await?.call(&request).await?;
    let what = format!("mirror {}", args.mirror);
    accepted(&what, response.error_code, response.error_message())?;
    let result = response.switch;
    if result.id < 0 {
        return Err(OperateError::Refused {
            what,
            code: ErrorCode::UNSUPPORTED_VERSION,
            message: Some("a process does not know switch; upgrade all processes first".into()),
        });
    }
    if result.id == 0 && result.topics.is_empty() && result.stopped.is_empty() {
        return Err(OperateError::NoTopic {
            mirror: args.mirror.clone(),
            patterns: selection.texts(),
        });
    }
    Ok(result)
}

/// The topics and the active clients of a dry run.
fn checked(args: &SwitchArgs, result: &SwitchResult) -> String {
    let active: String = result
        .active
        .iter()
        .flat_map(|line| ["\n  ", &**line])
        .collect();
    format!(
        "mirror {}: {} to switch: {}\nActive clients:{}\n",
        args.mirror,
        counted(result.topics.len(), "topic"),
        abridged(&result.topics, 20),
        if active.is_empty() { " none" } else { &active }
    )
}

/// Reads the record of the switch at any process that responds.
struct Reader {
    request: DescribeClusterMirrorsRequest,
    secured: Secured,
    /// The listeners to try. The first one is in use.
    addresses: Vec<Address>,
    server: Option<Server>,
}

impl Reader {
    async fn read(&mut self) -> Result<Option<SwitchValue>, OperateError> {
        let server = match (self.server.take(), self.addresses.first()) {
            (Some(server), _) => server,
            (None, Some(first)) => Server::connect_to(first, &self.secured, READ_TIMEOUT).await?,
            (None, None) => return Ok(None),
        };
        let response = server.describe(&self.request).await?;
        self.server = Some(server);
        for address in response.members.iter().map(address_of) {
            if !self.addresses.contains(&address) {
                self.addresses.push(address);
            }
        }
        let mirror = response.mirrors.into_iter().next();
        Ok(mirror.and_then(|mirror| mirror.switch.into_value()))
    }
}

/// Prints the steps of a switch until its end. True if the destination is writable.
async fn follow(args: &SwitchArgs, id: i32, due: BTreeSet<Arc<str>>) -> Result<bool, OperateError> {
    let mirror = &args.mirror;
    let mut reader = Reader {
        request: DescribeClusterMirrorsRequest {
            mirror_names: vec![mirror.as_str().into()],
            only_switch: true,
            ..DescribeClusterMirrorsRequest::default()
        },
        secured: secured(&args.server)?,
        addresses: vec![args.server.server.clone()],
        server: None,
    };
    let mut known = SwitchValue::default();
    let mut changed_at = Instant::now();
    let mut printed = 0;
    let mut is_lost = false;
    let patience = args.server.timeout.saturating_add(PATIENCE);
    while changed_at.elapsed() < patience {
        let found = match reader.read().await {
            Ok(found) => found.unwrap_or_default(),
            Err(error) => {
                if !std::mem::replace(&mut is_lost, true) {
                    let line = format!("{}; reconnecting\n", error.first_line());
                    write(host::stderr(), &line)?;
                }
                reader.addresses.rotate_left(1);
                sleep(RECONNECT_PAUSE).await;
                continue;
            }
        };
        is_lost = false;
        if found.id > id {
            break;
        }
        if found.id == id && found != known {
            write(host::stdout(), &steps(&found, &known, &mut printed))?;
            match found.step {
                SwitchStep::Done => {
                    write(host::stdout(), &done(mirror, &found))?;
                    return has_moved_all(mirror, due, &found.topics);
                }
                SwitchStep::GivenUp => {
                    return write(host::stderr(), &given_up(mirror, &found)).map(|()| false);
                }
                _ => (known, changed_at) = (found, Instant::now()),
            }
        }
        sleep(READ_PAUSE).await;
    }
    let fence = match args.fence || known.options.fence {
        true => {
            "WARNING: the write fence may deny writes at the source until a process goes on with \
             the switch. If the destination is lost, remove the ACLs that deny Write to User:* by \
             hand; kafka-acls.sh --list shows them.\n"
        }
        false => "",
    };
    let text = format!(
        "mirror {mirror}: the outcome of the switch is unknown; its last known step is \"{}\". Do \
         not start clients at the destination.\nThe switch goes on without this command. Check \
         with truemirror describe --mirror {mirror}, or repeat the command.\n{fence}",
        known.step.words(known.options.fence)
    );
    write(host::stderr(), &text).map(|()| false)
}

/// The lines of the steps that are newly complete, and of a new reason for a wait. `printed` counts
/// the printed steps.
fn steps(found: &SwitchValue, known: &SwitchValue, printed: &mut usize) -> String {
    let mut text = String::new();
    if found.step > SwitchStep::Done {
        return text;
    }
    let complete = SwitchStep::ALL.into_iter().take(found.step.index());
    for step in complete.skip(*printed) {
        let words = step.words(found.options.fence);
        let time = found.time_of(step);
        text.push_str(&format!("  {words:<32}{:>8.2} s\n", time.as_secs_f64()));
    }
    *printed = found.step.index().max(*printed);
    if let Some(reason) = found
        .reason
        .as_ref()
        .filter(|_| found.reason != known.reason)
    {
        text.push_str(&format!("  waiting: {reason}\n"));
    }
    text
}

fn warnings(switch: &SwitchValue) -> String {
    let lines = switch.warnings.iter();
    lines
        .flat_map(|line| ["WARNING: ", &**line, "\n"])
        .collect()
}

fn done(mirror: &str, switch: &SwitchValue) -> String {
    let source = match switch.options.fence {
        true => {
            "The write fence stays at the source, so that old producers fail. A mirror in the \
             other direction takes it over."
        }
        false => {
            "The source still accepts writes, and truemirror does not copy them. Keep its \
             producers stopped."
        }
    };
    format!(
        "mirror {mirror}: {} switched in {:.2} s; the destination is writable\n{}Start the \
         clients at the destination now. {RESTART}\n{source}\n",
        counted(switch.topics.len(), "topic"),
        switch.time().as_secs_f64(),
        warnings(switch)
    )
}

fn given_up(mirror: &str, switch: &SwitchValue) -> String {
    let was_checked = !switch.time_of(SwitchStep::Quiet).is_zero();
    let outcome = if was_checked {
        "was given up"
    } else {
        "is refused"
    };
    let fence = match was_checked && switch.options.fence && switch.warnings.is_empty() {
        true => " The write fence is lifted.",
        false => "",
    };
    let stored = Reason::read(switch.reason.as_deref().unwrap_or("no reason is known"));
    let reason = stored.text;
    let mirroring = if stored.is(Code::TopicPaused) {
        format!("Paused topics are not copied until truemirror resume --mirror {mirror} --all")
    } else if stored.is(Code::TopicStopped) {
        "Stopped topics are no longer copied".to_owned()
    } else {
        "Mirroring goes on".to_owned()
    };
    format!(
        "mirror {mirror}: the switch {outcome}: {reason}\n{}{mirroring}, and the clients of \
         mirrored topics stay at the source.{fence}\n",
        warnings(switch)
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_topics_that_are_still_copied_are_said_to_go_on() {
        for (state, words) in [
            (
                "is paused; resume it first",
                "until truemirror resume --mirror east --all",
            ),
            ("was stopped by another command", "no longer copied"),
            ("is FAILED", "Mirroring goes on"),
        ] {
            let switch = SwitchValue {
                reason: Some(format!("topic orders {state}").into()),
                ..SwitchValue::default()
            };
            let text = given_up("east", &switch);
            assert!(text.contains(words), "{text}");
        }
    }

    #[test]
    fn each_step_is_printed_once_also_if_the_switch_goes_back() {
        let mut printed = 0;
        let known = SwitchValue::default();
        for (step, lines) in [
            (SwitchStep::Check, 0),
            (SwitchStep::Commits, 3),
            (SwitchStep::Quiet, 0),
            (SwitchStep::GivingUp, 0),
            (SwitchStep::Done, 4),
        ] {
            let found = SwitchValue {
                step,
                ..SwitchValue::default()
            };
            let text = steps(&found, &known, &mut printed);
            assert_eq!(text.lines().count(), lines, "{step:?}: {text}");
        }
    }
}
