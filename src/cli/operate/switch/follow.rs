//! Shows the progress of a switch. The switch runs in the daemon, which keeps its current step in a
//! state record. This file polls that record and prints each completed step, and has the texts for
//! the outcome. It changes nothing.

use std::time::Duration;

use tokio::time::{Instant, sleep};
use truemirror_domain::reasons::{Code, Reason};
use truemirror_domain::side::BySide;
use truemirror_domain::state_topic::switch::Fencing;
use truemirror_domain::state_topic::switch::{SwitchStep, SwitchValue};
use truemirror_kafka::network::connect::Address;
use truemirror_kafka::network::dial::Secured;
use truemirror_readiness::SwitchVerdict;
use truemirror_terminal::output::counted;
use truemirror_wire::mirror_rpc::DescribeClusterMirrorsRequest;

use crate::operate::connection::members::address_of;
use crate::operate::connection::server::{OperateError, Server, ServerArgs, secured};
use crate::operate::output::clusters::Clusters;
use crate::operate::output::console::{Output, eprint};
use crate::operate::output::summary::PhaseTime;

/// The timeout for one request for the switch record.
const READ_TIMEOUT: Duration = Duration::from_secs(3);

/// The pause after a response.
const READ_PAUSE: Duration = Duration::from_millis(25);

/// The pause after an error.
const RECONNECT_PAUSE: Duration = Duration::from_millis(250);

/// The command gives up if the record does not change for `--timeout` plus this time. It allows for
/// a session timeout, after which another process takes over the switch.
const EXTRA_WAIT: Duration = Duration::from_secs(60);

/// The steps in their order, with their names in the JSON. Scripts rely on these names.
const PHASES: [(SwitchStep, &str); 9] = [
    (SwitchStep::Check, "check"),
    (SwitchStep::Quiet, "stop-writes"),
    (SwitchStep::Records, "mirror-records"),
    (SwitchStep::Offsets, "sync-offsets"),
    (SwitchStep::Compare, "compare-end-offsets"),
    (SwitchStep::Stop, "stop-mirroring"),
    (SwitchStep::Writable, "make-writable"),
    (SwitchStep::Restore, "restore-configs"),
    (SwitchStep::GivingUp, "abort"),
];

/// Follows the switch with this `id` until it ends, stalls or is replaced. Returns its last known
/// record, which is empty if none could be read.
pub(crate) async fn follow(
    listener: &ServerArgs,
    mirror: &str,
    id: i32,
    output: Output,
) -> Result<SwitchValue, OperateError> {
    let mut reader = SwitchReader::new(listener, mirror)?;
    let mut previous = SwitchValue::default();
    let mut changed_at = Instant::now();
    let mut printed_steps = 0;
    let mut is_disconnected = false;

    let stall_timeout = listener.timeout.saturating_add(EXTRA_WAIT);
    while changed_at.elapsed() < stall_timeout {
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

        // A later switch has replaced the record, so the outcome of this one is unknown.
        if current.id > id {
            break;
        }

        if current.id == id && current != previous {
            output.say(&new_steps(&current, &previous, &mut printed_steps))?;
            if current.step.is_over() {
                return Ok(current);
            }

            // A restore that is stuck must not keep the command waiting. `status` reports it.
            if previous.step != SwitchStep::Restore {
                changed_at = Instant::now();
            }
            previous = current;
        }
        sleep(READ_PAUSE).await;
    }

    Ok(previous)
}

/// The times of the completed steps. The record of an aborted switch does not say which steps
/// those are, so a step also counts if it has taken any time.
pub(crate) fn phase_times(switch: &SwitchValue) -> Vec<PhaseTime> {
    let is_complete = |step| step < switch.step && switch.step <= SwitchStep::Done;
    PHASES
        .into_iter()
        .filter(|&(step, _)| is_complete(step) || !switch.time_of(step).is_zero())
        .map(|(step, name)| PhaseTime::new(name, switch.time_of(step)))
        .collect()
}

/// Reads the switch record from any process that responds.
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

    /// Reads the state record of the switch. An error drops the connection. From a response, this
    /// learns the addresses of the other processes, which are tried if this one fails.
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

/// The lines for the steps that have completed since the last call, and for a new reason to wait.
fn new_steps(current: &SwitchValue, previous: &SwitchValue, printed_steps: &mut usize) -> String {
    let mut text = String::new();
    if current.step > SwitchStep::Done {
        return text;
    }

    let mut complete = Vec::from(SwitchStep::ALL);
    complete.retain(|step| *step < current.step);
    for &step in complete.iter().skip(*printed_steps) {
        let words = step.words(current.options.fence);
        let time = current.time_of(step);
        text.push_str(&format!("  {words:<32}{:>8.2} s\n", time.as_secs_f64()));
        if step == SwitchStep::Writable {
            text.push_str("The topics are writable, so their clients can start now.\n");
        }
    }
    *printed_steps = complete.len().max(*printed_steps);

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

pub(crate) fn done_text(
    clusters: &Clusters,
    switch: &SwitchValue,
    verdict: &SwitchVerdict,
) -> String {
    let BySide {
        source,
        destination,
    } = clusters.names();
    let role = if clusters.is_pair() {
        "is now the standby"
    } else {
        "is no longer a mirror source"
    };
    let fence = match switch.options.fence {
        Fencing::All => "Its write fence (ACLs that deny Write) stays in place.",
        Fencing::WherePossible => {
            "Only its topics with ACLs have a write fence, so keep its producers stopped."
        }
        Fencing::Off => "It has no write fence, so keep its producers stopped.",
    };

    let topics = counted(switch.topics.len(), "topic");
    let seconds = switch.time().as_secs_f64();
    let roles = if verdict.staying == 0 {
        format!("{destination} is active: {topics} switched in {seconds:.2} s.\n{source} {role}")
    } else {
        format!(
            "{topics} switched to {destination} in {seconds:.2} s. {source} stays active for {}, \
             and mirroring continues.\n\
             For the switched topics, {source} {role}",
            counted(verdict.staying, "other topic")
        )
    };
    format!(
        "{}{roles}. {fence}\n{}",
        clusters.prefix(),
        warnings(switch)
    )
}

pub(crate) fn aborted_text(mirror: &str, clusters: &Clusters, switch: &SwitchValue) -> String {
    let was_checked = !switch.time_of(SwitchStep::Quiet).is_zero();
    let outcome = if was_checked {
        "was aborted"
    } else {
        "is blocked"
    };
    let fence = if was_checked && switch.options.fence.is_on() && switch.warnings.is_empty() {
        " The write fence has been removed."
    } else {
        ""
    };

    let unknown = Reason::without_code("the reason is unknown");
    let stored = switch.reason.as_deref().unwrap_or(&unknown);
    let reason = stored.message();
    let mut remedy = String::new();
    let mirroring = if stored.is(Code::TopicPaused) {
        remedy = format!("To mirror them again, run: truemirror resume --mirror {mirror} --all\n");
        "Paused topics are not mirrored"
    } else if stored.is(Code::TopicStopped) {
        "Topics that have failed over are no longer mirrored"
    } else {
        "Mirroring continues"
    };

    format!(
        "{}the switch {outcome}: {reason}\n\
         {}{mirroring}, and {} is still active for the mirrored topics.{fence}\n\
         {remedy}",
        clusters.prefix(),
        warnings(switch),
        clusters.names().source
    )
}

pub(crate) fn unknown_outcome_text(
    clusters: &Clusters,
    last_known: &SwitchValue,
    may_have_fence: bool,
) -> String {
    let BySide {
        source,
        destination,
    } = clusters.names();
    if last_known.step == SwitchStep::Restore {
        return format!(
            "{}the topics are writable on {destination}, but their configs have not been restored \
             yet. truemirror keeps trying. To see what you can do, run: truemirror status\n",
            clusters.prefix()
        );
    }

    let mut text = format!(
        "{}the outcome of the switch is unknown, so do not start clients on {destination}. Its \
         last known step is \"{}\".\n",
        clusters.prefix(),
        last_known.step.words(last_known.options.fence)
    );

    if may_have_fence || last_known.options.fence.is_on() {
        text.push_str(&format!(
            "WARNING: the write fence may block producers on {source} until a process resumes the \
             switch.\n  \
             If {destination} is lost, manually remove the ACLs that deny Write to User:*; \
             kafka-acls.sh --list shows them.\n"
        ));
    }
    text + "The switch continues in the background. To follow it, run the same command again.\n"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_final_message_says_which_topics_have_a_write_fence() {
        for (fence, words) in [
            (Fencing::All, "eu is now the standby. Its write fence"),
            (Fencing::WherePossible, "Only its topics with ACLs have"),
            (Fencing::Off, "eu is now the standby. It has no write fence"),
        ] {
            let mut switch = SwitchValue::default();
            switch.options.fence = fence;
            let text = done_text(&Clusters::example(), &switch, &SwitchVerdict::default());
            assert!(
                text.starts_with("us is active") && text.contains(words),
                "{text}"
            );
        }
    }

    #[test]
    fn an_aborted_switch_says_mirroring_continues_unless_topics_are_paused_or_stopped() {
        for (code, words) in [
            (
                Code::TopicPaused,
                "run: truemirror resume --mirror east --all",
            ),
            (Code::TopicStopped, "no longer mirrored"),
            (Code::AwaitsRepair, "Mirroring continues"),
        ] {
            let switch = SwitchValue {
                reason: Some(Reason::new(code, "topic orders").into()),
                ..SwitchValue::default()
            };
            let text = aborted_text("east", &Clusters::example(), &switch);
            assert!(text.contains(words), "{text}");
        }
    }

    #[test]
    fn each_step_is_printed_once_even_if_the_switch_repeats_steps() {
        let mut printed = 0;
        let known = SwitchValue::default();
        for (step, lines) in [
            (SwitchStep::Check, 0),
            (SwitchStep::Offsets, 3),
            (SwitchStep::Quiet, 0),
            (SwitchStep::GivingUp, 0),
            (SwitchStep::Restore, 5),
            (SwitchStep::Done, 1),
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
