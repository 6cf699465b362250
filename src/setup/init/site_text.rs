//! Generates the site-specific parts of the configuration file that `truemirror init` writes: the
//! policy for a standby topic that has diverged, controller access for takeovers, and ports. `text`
//! assembles the whole file.

use truemirror_config::{HTTP_BIND, LISTENER_BIND};

use super::decisions::{self, Repair};
use super::draft::{Detected, Draft, KEEP_DELETED};
use super::takeover::BENEFIT;
use crate::quoting::{key, value};

const FILL_METHOD: &str = "method = \"takeover\"   # speeds up old and transactional topics";

/// The settings of each process.
pub(super) fn process_tables() -> String {
    format!(
        r"# Commands (listener.bind, {LISTENER_BIND}) and the status page (http.bind, {HTTP_BIND}) require no authentication.
# They are reachable only from the local host, and only root and the user of truemirror can make changes.
"
    )
}

/// The policy of a one-way mirror.
pub(super) fn one_way_tables(draft: &Draft, destination: &Detected) -> String {
    let fence = decisions::write_fence(draft, destination);
    let Repair { policy, effect } = decisions::repair_without_pair(destination);
    let mut text =
        format!("\n[mirror.policy]\n# {fence}\n# {effect}\non_divergence = \"{policy}\"\n");
    text.push_str(&keep_deleted_lines(draft));
    if destination.takeover.is_some() {
        text.push_str(&format!("\n[mirror.fill]\n{FILL_METHOD}\n"));
    }
    text
}

/// The sections that configure a pair.
pub(super) fn pair_tables(draft: &Draft, standby: &Detected) -> String {
    let active = &draft.source;
    let mut reverse_mirror = String::new();
    if let Some(id) = &standby.metadata.cluster_id {
        reverse_mirror = format!(
            "mirror.source.cluster_id = {}   # the id of {}\n",
            value(id),
            standby.name
        );
    }
    if active.is_on_this_host() && standby.is_on_this_host() {
        reverse_mirror.push_str(
            "# Both sites run on one host, so this one uses different ports.\n\
             listener.bind = \"127.0.0.1:9496\"\n\
             http.bind = \"127.0.0.1:9497\"\n",
        );
    }

    format!(
        r#"
[mirror.policy]
# {fence}
{keep_deleted}
# Both sites use this file. At {name}, source and destination are swapped. A [site] section overrides the settings above.
# After a failover, truemirror repairs the standby automatically. With on_divergence = "fail", it removes no records.
{standby_table}
{active_table}{reverse_mirror}"#,
        fence = decisions::write_fence(draft, standby),
        keep_deleted = keep_deleted_lines(draft),
        name = active.name,
        standby_table = site_table(standby),
        active_table = site_table(active),
    )
}

fn keep_deleted_lines(draft: &Draft) -> String {
    if !draft.settings.sets_keep_deleted() {
        return String::new();
    }
    format!(
        "# The standby keeps the records of a deleted topic for this long, and then deletes them. A recreated\n\
         # topic is mirrored again automatically. Without this setting, the records stay until you delete them.\n\
         keep_deleted = \"{KEEP_DELETED}\"\n"
    )
}

fn site_table(cluster: &Detected) -> String {
    let Repair { policy, effect } = decisions::repair_in_pair(cluster);
    let mut text = format!(
        "[site.{}]\n# {effect}\nmirror.policy.on_divergence = \"{policy}\"\n",
        key(&cluster.name.word())
    );
    if cluster.takeover.is_some() {
        text.push_str(&format!("mirror.fill.{FILL_METHOD}\n"));
    }
    text + &takeover_lines(cluster, "destination.takeover.")
}

/// The settings of `[destination.takeover]`, each preceded by `prefix`, or a comment if there are
/// none.
pub(super) fn takeover_lines(cluster: &Detected, prefix: &str) -> String {
    let Some(keys) = &cluster.takeover else {
        return format!(
            "# {BENEFIT}\n# This requires destination.takeover, on_divergence = \"truncate\" and \
             mirror.fill.method = \"takeover\".\n"
        );
    };

    let risk = decisions::takeover_port(cluster).map(|risk| format!("# {risk}\n"));
    format!(
        "# truemirror briefly joins {} as a broker. This permission allows it to lead any \
         partition.\n\
         {}{}",
        cluster.name,
        risk.unwrap_or_default(),
        keys.lines(prefix)
    )
}
