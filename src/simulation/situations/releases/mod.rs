//! Loads the state topics, rescue topics and replay journals that each release wrote on real Kafka,
//! and checks that they still have the same meaning. `tests/data/releases/README.md` has the
//! scenario from which the expected values follow.

mod recording;
mod rescued;
mod states;

use std::fs;

use serde_json::Value;

use self::recording::{STATE_PARTITIONS, Until};
use super::stage::{Host, Stage};
use super::table::WEST;

/// A release, named after what it was the first to have.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Release {
    FormatZero,
    StoppedTopics,
    Pairs,
    Notes,
    Journal,
    Permits,
    KeptCopies,
    PreparedSwitches,
}

/// The releases with their folders, oldest first.
const RELEASES: [(Release, &str); 8] = [
    (Release::FormatZero, "0.1.0-775c1e0"),
    (Release::StoppedTopics, "0.1.0-5f9d430"),
    (Release::Pairs, "0.2.0"),
    (Release::Notes, "0.3.0"),
    (Release::Journal, "0.4.0"),
    (Release::Permits, "0.5.0"),
    (Release::KeptCopies, "0.6.0"),
    (Release::PreparedSwitches, "0.7.0"),
];

/// Makes a test of each check, which runs it on the data of the named release and all later ones.
macro_rules! checks {
    ($($first:ident => $module:ident::$check:ident,)*) => {
        $(#[test]
        fn $check() {
            for (release, folder) in RELEASES {
                if release >= Release::$first {
                    eprintln!("checking the data of {folder}");
                    super::play(async |stage| $module::$check(stage, release).await);
                }
            }
        })*
    };
}

checks! {
    FormatZero => states::every_state_record_is_known,
    FormatZero => states::states_after_the_switch,
    FormatZero => states::states_after_the_failover,
    FormatZero => states::states_after_the_repair,
    FormatZero => states::states_at_the_end,
    FormatZero => states::this_version_continues_from_the_stored_states,
    StoppedTopics => rescued::rescued_records_have_their_original_content,
    Journal => rescued::a_replay_resumes_from_the_journal,
    Permits => states::the_failover_has_approved_the_repair,
}

impl Release {
    fn restore(self, stage: &Stage, until: Until) {
        let (_, folder) = RELEASES.iter().find(|(one, _)| *one == self).unwrap();
        for cluster in [&stage.east, &stage.west] {
            recording::restore(cluster, folder, until);
        }
    }

    /// The mirrors of the scenario, with the policies of its last step.
    fn configuration(self, stage: &Stage) -> String {
        let (east, west) = (
            stage.east.bootstrap_servers(),
            stage.west.bootstrap_servers(),
        );
        let mut text = format!(
            r#"
            group.member_id = "host-1"
            state.partitions = {STATE_PARTITIONS}
            destination.name = "west"
            destination.bootstrap_servers = {west:?}

            [[mirror]]
            name = "east-to-west"
            source.name = "east"
            source.bootstrap_servers = {east:?}
            topics.include = ["(orders|refunds|invoices|payments|audit|clicks|archive)"]
            policy.on_divergence = "fail"
            policy.on_gap = "fail"
            "#
        );
        if self >= Self::Pairs {
            text += r#"
                [site.east]
                listener.bind = "127.0.0.1:9496"
                http.bind = "127.0.0.1:9497"
                "#;
        }
        text
    }

    /// The site of the mirror `east-to-west`.
    fn west(self) -> Host {
        Host {
            site: WEST.site.filter(|_| self >= Self::Pairs),
            ..WEST
        }
    }

    /// Runs a command with `--json` at the west site.
    async fn json(self, stage: &Stage, command: &str) -> Value {
        let printed = stage.run(self.west(), &format!("{command} --json")).await;
        serde_json::from_str(&printed.stdout).unwrap_or_else(|_| panic!("{command}: {printed:?}"))
    }
}

#[test]
fn every_stored_release_is_tested() {
    for entry in fs::read_dir(recording::directory()).unwrap() {
        let name = entry.unwrap().file_name();
        let is_tested = RELEASES.iter().any(|(_, folder)| name == *folder);
        assert!(is_tested || name == "README.md", "{}", name.display());
    }
}
