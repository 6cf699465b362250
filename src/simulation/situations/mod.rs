//! Scripted scenarios (*situations*) on simulated clusters. For those listed here, the output of
//! `check`, `plan`, `status` and the dry runs is compared with stored files, so that a changed
//! message is a diff to review. Whether the output is true is checked by the random simulations in
//! `journey`.
//!
//! `outputs/NAME.txt` has the text of a situation, and `outputs/NAME.json.txt` has its JSON.
//! `UPDATE_GENERATED=1 tests/run quick stored_outputs` rewrites these files.

#![expect(clippy::future_not_send, reason = "a situation runs on one thread")]

mod accidents;
mod acl_scope;
mod approval;
mod bystanders;
mod cancelled_switches;
mod commands;
mod confirmations;
mod cut_off_process;
mod damage;
mod deleted_copies;
mod exclusions;
mod failed_disk;
mod failed_reads;
mod failovers;
mod fences;
mod followers;
mod kept_records;
mod large_disaster;
mod living_cluster;
mod log_starts;
mod lost_data;
mod masks;
mod migration;
mod misplaced;
mod moved_configs;
mod next_kafka;
mod privacy;
mod quiet_partitions;
mod readiness;
mod releases;
mod safe_defaults;
mod scripts;
mod shared_address;
mod short_moves;
mod stage;
mod table;
mod topic_identity;
mod true_verdicts;
mod undo;
mod unmirrored;
mod wipes;

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use truemirror_host::simulated;

use self::stage::{Stage, Transcripts};
use crate::seeds;

const REWRITE: &str = "UPDATE_GENERATED=1 tests/run quick stored_outputs";

/// The functions that set up the situations.
mod arranged {
    pub(super) use super::large_disaster::pair_after_a_large_disaster;
    pub(super) use super::migration::{
        migration_by_a_pair, migration_by_one_mirror, missing_permissions,
        topic_that_the_standby_excludes,
    };
    pub(super) use super::table::*;
    pub(super) use super::unmirrored::pair_after_an_ordinary_week;
}

/// Makes two tests of each function of [`arranged`]: one compares its output with the stored files,
/// and one repeats it while Kafka requests fail.
macro_rules! situations {
    ($($name:ident,)*) => {
        const NAMES: &[&str] = &[$(stringify!($name),)*];

        mod stored_outputs {
            $(#[test]
            fn $name() {
                super::assert_stored_outputs(stringify!($name), super::arranged::$name);
            })*
        }

        mod with_failed_reads {
            $(#[test]
            fn $name() {
                super::failed_reads::assert_nothing_is_hidden(super::arranged::$name);
            })*
        }
    };
}

situations! {
    pair_before_its_first_start,
    healthy_pair,
    pair_without_processes,
    pair_right_after_a_kill,
    pair_with_a_recreated_topic,
    pair_after_an_ordinary_week,
    pair_with_topics_on_both_clusters,
    pair_with_a_write_on_the_standby,
    pair_with_a_group_on_the_standby,
    pair_after_a_repair,
    pair_after_a_large_disaster,
    conflict,
    silent_active_cluster,
    silent_standby,
    unreadable_state_topic,
    lost_state_topic,
    healthy_mirror,
    paused_topic,
    two_mirrors_into_one_destination,
    loop_of_two_mirrors,
    topic_prefix,
    hidden_topic,
    migration_by_one_mirror,
    migration_by_a_pair,
    late_records,
    missing_permissions,
    topic_that_the_standby_excludes,
}

fn play(arrange: impl AsyncFnOnce(&mut Stage)) -> Transcripts {
    play_with_brokers(1, arrange)
}

fn play_with_brokers(brokers: i32, arrange: impl AsyncFnOnce(&mut Stage)) -> Transcripts {
    // A test that fails shows the logs of its processes.
    let logger = tracing_subscriber::fmt().with_test_writer().without_time();
    let _logging = tracing::subscriber::set_default(logger.finish());

    let playing = Box::pin(async {
        simulated::start();
        let mut stage = Stage::with_brokers(brokers);
        arrange(&mut stage).await;
        stage.into_transcripts()
    });
    seeds::run(0, playing).unwrap()
}

fn assert_stored_outputs(situation: &str, arrange: impl AsyncFnOnce(&mut Stage)) {
    let transcripts = play(arrange);

    let [text_file, json_file] = files_of(situation);
    assert_content(&text_file, &transcripts.text);
    assert_content(&json_file, &transcripts.json);
}

fn directory() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("situations/outputs")
}

fn files_of(situation: &str) -> [PathBuf; 2] {
    ["txt", "json.txt"].map(|extension| directory().join(format!("{situation}.{extension}")))
}

fn assert_content(file: &Path, printed: &str) {
    if std::env::var_os("UPDATE_GENERATED").is_some() {
        fs::write(file, printed).unwrap();
    }

    let stored = fs::read_to_string(file).unwrap_or_default();
    let lines = stored.lines().zip(printed.lines());
    let equal_lines = lines.take_while(|(left, right)| left == right).count();
    assert!(
        stored == printed,
        "{}:{} differs from the output\n  stored:  {}\n  printed: {}\n\
         If the change is intended, run {REWRITE} and review the diff.",
        file.display(),
        equal_lines + 1,
        stored.lines().nth(equal_lines).unwrap_or_default(),
        printed.lines().nth(equal_lines).unwrap_or_default(),
    );
}

#[test]
fn every_stored_output_file_belongs_to_a_scenario() {
    let expected: BTreeSet<_> = NAMES.iter().copied().flat_map(files_of).collect();
    for entry in fs::read_dir(directory()).unwrap() {
        let file = entry.unwrap().path();
        assert!(expected.contains(&file), "delete {}", file.display());
    }
}

fn is_full_suite() -> bool {
    std::env::var("TRUEMIRROR_TEST_SCALE").is_ok_and(|scale| scale == "full")
}
