//! Before a switch stops mirroring its topics, the jobs that sync ACLs, quotas and group configs
//! each run one last time. This file decides what a failure of that run means: the switch waits
//! after a retriable error, and continues with a warning after any other.

use truemirror_domain::failover::switch::Event;
use truemirror_domain::status::JobName;
use truemirror_sync::jobs::RoundError;

/// Returns `Event::Waiting` for the first retriable failure. Each non-retriable failure before it
/// is added to `warnings`.
///
/// Even a failed ACL sync is only a warning here. Whether missing ACLs block the switch depends on
/// which ones the applications need, and `Switcher::check_before_stop` decides that afterwards.
pub(super) fn check_failures(
    failures: impl IntoIterator<Item = (JobName, RoundError)>,
    warnings: &mut Vec<String>,
) -> Result<(), Event> {
    for (job, error) in failures {
        let (reason, is_retriable) = match error {
            RoundError::Retriable(reason) | RoundError::Unreached(reason) => (reason, true),
            RoundError::Failed(reason) | RoundError::AlreadyLogged(reason) => (reason, false),
        };
        let (subject, _) = job.words();
        let message = format!("the latest changes to {subject} were not synced: {reason}");

        if is_retriable {
            return Err(Event::Waiting(message));
        }
        warnings.push(message);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_switch_waits_for_a_retriable_sync_failure_and_warns_of_any_other() {
        let why = || "why".to_owned();
        let cases = [
            (JobName::Acls, RoundError::Failed(why()), "warns"),
            (JobName::Acls, RoundError::AlreadyLogged(why()), "warns"),
            (JobName::Acls, RoundError::Retriable(why()), "waits"),
            (JobName::Quotas, RoundError::Unreached(why()), "waits"),
            (JobName::Quotas, RoundError::Failed(why()), "warns"),
            (
                JobName::GroupConfigs,
                RoundError::AlreadyLogged(why()),
                "warns",
            ),
        ];
        for (job, error, expected) in cases {
            let mut warnings = Vec::new();
            let checked = check_failures([(job, error.clone())], &mut warnings);
            let outcome = match (checked, warnings.len()) {
                (Ok(()), 1) => "warns",
                (Err(Event::Waiting(_)), 0) => "waits",
                other => panic!("{other:?}"),
            };
            assert_eq!(outcome, expected, "{job:?} {error:?}");
        }
    }
}
