//! Prints the steps of a running switch until its end. Must not change anything.

use std::time::Duration;

use tokio::time::{Instant, sleep};
use truemirror_domain::reasons::Code;
use truemirror_domain::state_topic::switch::{SwitchStep, SwitchValue};
use truemirror_kafka::network::connect::Address;
use truemirror_kafka::network::dial::Secured;
use truemirror_terminal::output::counted;
use truemirror_wire::mirror_rpc::DescribeClusterMirrorsRequest;
use truemirror_wire::reason_text;

use super::console::{eprint, print};
use super::members::address_of;
use super::server::{OperateError, Server, ServerArgs, secured};
use super::stop::RESTART;

/// The time limit of a request for the record of the switch.
const READ_TIMEOUT: Duration = Duration::from_secs(3);

/// The pause after a response.
const READ_PAUSE: Duration = Duration::from_millis(25);

/// The pause after an error.
const RECONNECT_PAUSE: Duration = Duration::from_millis(250);

/// The command ends if the record does not change for `--timeout` and this time. A new coordinator
/// needs a session timeout.
const EXTRA_WAIT: Duration = Duration::from_secs(60);

/// Returns the last record if the switch with this `id` is done. `None` if it is given up, or if
/// its outcome is unknown.
pub(super) async fn follow(
    listener: &ServerArgs,
    mirror: &str,
    id: i32,
    is_fence_requested: bool,
) -> Result<Option<SwitchValue>, OperateError> {
    let mut reader = SwitchReader::new(listener, mirror)?;
    let mut previous = SwitchValue::default();
    let mut changed_at = Instant::now();
    let mut printed_steps = 0;
    let mut is_disconnected = false;

    let longest_silence = listener.timeout.saturating_add(EXTRA_WAIT);
    while changed_at.elapsed() < longest_silence {
        let current = match reader.read().await {
            Ok(record) => record.unwrap_or_default(),
            Err(error) => {
                if !is_disconnected {
                    eprint(&format!("{}; reconnecting\n", error.first_line()))?;
                }
                is_disconnected = true;
                reader.addresses.rotate_left(1);
                sleep(RECONNECT_PAUSE).await;
                continue;
            }
        };
        is_disconnected = false;

        // A later switch has replaced the record, so the end of this one cannot be read.
        if current.id > id {
            break;
        }

        if current.id == id && current != previous {
            print(&new_steps(&current, &previous, &mut printed_steps))?;
            if current.step == SwitchStep::Done {
                print(&done_text(mirror, &current))?;
                return Ok(Some(current));
            }
            if current.step == SwitchStep::GivenUp {
                eprint(&given_up_text(mirror, &current))?;
                return Ok(None);
            }
            previous = current;
            changed_at = Instant::now();
        }
        sleep(READ_PAUSE).await;
    }

    eprint(&unknown_outcome_text(mirror, &previous, is_fence_requested))?;
    Ok(None)
}

/// Reads the record of the switch at any process that responds.
struct SwitchReader {
    request: DescribeClusterMirrorsRequest,
    secured: Secured,
    /// The listeners to try. The first one is in use.
    addresses: Vec<Address>,
    server: Option<Server>,
}

impl SwitchReader {
    fn new(listener: &ServerArgs, mirror: &str) -> Result<Self, OperateError> {
        Ok(Self {
            request: DescribeClusterMirrorsRequest {
                mirror_names: vec![mirror.into()],
                only_switch: true,
                ..DescribeClusterMirrorsRequest::default()
            },
            secured: secured(listener)?,
            addresses: vec![listener.server.clone()],
            server: None,
        })
    }

    /// An error drops the connection. A response adds the addresses of the other processes.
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

/// The lines of the steps that are newly complete, and of a new reason for a wait.
fn new_steps(current: &SwitchValue, previous: &SwitchValue, printed_steps: &mut usize) -> String {
    let mut text = String::new();
    if current.step > SwitchStep::Done {
        return text;
    }

    let complete = SwitchStep::ALL.into_iter().take(current.step.index());
    for step in complete.skip(*printed_steps) {
        let words = step.words(current.options.fence);
        let time = current.time_of(step);
        text.push_str(&format!("  {words:<32}{:>8.2} s\n", time.as_secs_f64()));
    }
    *printed_steps = current.step.index().max(*printed_steps);

    if current.reason != previous.reason
        && let Some(reason) = &current.reason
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

fn done_text(mirror: &str, switch: &SwitchValue) -> String {
    let source = if switch.options.fence {
        "The write fence stays at the source, so that old producers fail. A mirror in the other \
         direction takes it over. A program that manages the ACLs there must ignore User:*."
    } else {
        "The source still accepts writes, and truemirror does not copy them. Keep its producers \
         stopped."
    };
    format!(
        "mirror {mirror}: {} switched in {:.2} s; the destination is writable\n{}Start the \
         clients at the destination now. {RESTART}\n{source}\n",
        counted(switch.topics.len(), "topic"),
        switch.time().as_secs_f64(),
        warnings(switch)
    )
}

fn given_up_text(mirror: &str, switch: &SwitchValue) -> String {
    let was_checked = !switch.time_of(SwitchStep::Quiet).is_zero();
    let outcome = if was_checked {
        "was given up"
    } else {
        "is refused"
    };
    let fence = if was_checked && switch.options.fence && switch.warnings.is_empty() {
        " The write fence is lifted."
    } else {
        ""
    };

    let stored = reason_text::decode(switch.reason.as_deref().unwrap_or("no reason is known"));
    let reason = stored.message();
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

fn unknown_outcome_text(
    mirror: &str,
    last_known: &SwitchValue,
    is_fence_requested: bool,
) -> String {
    let fence = if is_fence_requested || last_known.options.fence {
        "WARNING: the write fence may deny writes at the source until a process goes on with the \
         switch. If the destination is lost, remove the ACLs that deny Write to User:* by hand; \
         kafka-acls.sh --list shows them.\n"
    } else {
        ""
    };
    format!(
        "mirror {mirror}: the outcome of the switch is unknown; its last known step is \"{}\". Do \
         not start clients at the destination.\nThe switch goes on without this command. Check \
         with truemirror describe --mirror {mirror}, or repeat the command.\n{fence}",
        last_known.step.words(last_known.options.fence)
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
            let text = given_up_text("east", &switch);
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
            let text = new_steps(&found, &known, &mut printed);
            assert_eq!(text.lines().count(), lines, "{step:?}: {text}");
        }
    }
}
