//! Tests consumer groups that read a mirrored copy instead of the original topic. With two active
//! clusters, their offsets are carried back to the original, so that they can move there. When a
//! diverged copy is recreated, they keep their positions.

use crate::eventually;
use crate::security::acls::{self, ALL, ALLOW, GROUP, LITERAL, PREFIXED, TOPIC, rule};
use crate::support::daemon::{Daemon, config, state_topic};
use crate::support::groups::{commit, committed, offset, wait_offset};
use crate::support::kafka::{KafkaCluster, shared_pair, unique};
use crate::support::operate::{check, operate, planned, text, topic_command};
use crate::support::pairs::proxied_pair;
use crate::support::poll_until;
use crate::support::producer::{records, timed};
use crate::support::proxy::{Action, Rule};
use crate::support::security::{PASSWORD, secret_file};
use crate::support::settings::Settings;
use crate::support::status::wait_mirrored;
use crate::support::steps::{arrives, end_of, produce, wait_in};

/// Api key of OffsetCommit.
const OFFSET_COMMIT: i16 = 8;

/// The file of a mirror of `topic` and its copies. `keys` go into `[mirror.topics]`.
fn one_direction(source: &str, destination: &str, topic: &str, keys: &str) -> String {
    let groups = format!("[mirror.groups]\ninterval = '200ms'\ninclude = ['{topic}-g-.*']\n");
    let file = config(source, destination, &[&format!(".*{topic}")], &groups);
    file.set_lines("mirror.topics", keys)
}

/// Two active clusters with the same topic, and a mirror in each direction.
struct Sites<'c> {
    a: &'c KafkaCluster,
    topic: String,
    /// The copy at `a` of the topic at `b`.
    copy: String,
    at_a: Daemon,
    at_b: Daemon,
}

impl<'c> Sites<'c> {
    /// `keys` are for the mirror from `b` to `a`.
    async fn start(a: &'c KafkaCluster, b: &KafkaCluster, keys: &str) -> Self {
        let topic = unique("carried");
        for cluster in [a, b] {
            cluster.create_topic(&topic, 1, 1, &[]).await;
            produce(cluster, &topic, 0, &records(1, 100)).await;
        }

        let (of_a, of_b) = (a.direct_bootstrap(), b.direct_bootstrap());
        let keys = format!("prefix = 'b.'\n{keys}");
        let mut at_a = Daemon::start(&one_direction(&of_b, &of_a, &topic, &keys));
        let mut at_b = Daemon::start(&one_direction(&of_a, &of_b, &topic, "prefix = 'a.'"));

        let copy = format!("b.{topic}");
        wait_mirrored(&mut at_a, &copy, 0).await;
        wait_mirrored(&mut at_b, &format!("a.{topic}"), 0).await;
        wait_end(a, &copy, 100).await;
        Self {
            a,
            topic,
            copy,
            at_a,
            at_b,
        }
    }

    fn group(&self, name: &str) -> String {
        format!("{}-g-{name}", self.topic)
    }

    async fn read_copy(&self, group: &str, offset: i64) {
        commit(self.a, group, &[(&self.copy, 0, offset)], "words").await;
    }

    /// Waits until a full sync round of the mirror from `a` to `b` has seen the current offsets.
    async fn wait_round(&self, b: &KafkaCluster) {
        wait_round(self.a, b, &self.topic, "a.").await;
    }
}

async fn wait_end(cluster: &KafkaCluster, topic: &str, wanted: i64) {
    eventually!(
        "the copy has its records",
        [end = end_of(cluster, topic).await],
        end == wanted
    );
}

/// Waits for a whole round that begins after this call. Each commit here needs a round of its own.
async fn wait_round(source: &KafkaCluster, destination: &KafkaCluster, topic: &str, prefix: &str) {
    let group = unique(&format!("{topic}-g-round"));
    for offset in 1..=3 {
        commit(source, &group, &[(topic, 0, offset)], "").await;
        wait_offset(destination, &group, &format!("{prefix}{topic}"), offset).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn offsets_committed_on_a_copy_are_synced_back_to_the_source_unless_the_group_runs_there() {
    let (a, b) = shared_pair().await;
    let mut sites = Sites::start(a, b, "").await;
    let topic = sites.topic.clone();
    let [moving, own, moved] = ["moving", "own", "moved"].map(|name| sites.group(name));
    let left_out = unique("left-out");

    commit(b, &own, &[(&topic, 0, 30)], "").await;
    wait_offset(a, &own, &sites.copy, 30).await;
    for group in [&own, &left_out] {
        sites.read_copy(group, 90).await;
    }
    for offset in 71..=76 {
        for group in [&moving, &moved] {
            sites.read_copy(group, offset).await;
        }
        for group in [&moving, &moved] {
            wait_offset(b, group, &topic, offset).await;
        }
    }
    let carried = committed(b, &moving).await;
    assert_eq!(carried[&(topic.clone(), 0)], (76, "words".to_owned()));

    // Without a process at b, one group is reset at a, and the other one begins to run at b.
    sites.at_b.terminate().await;
    sites.read_copy(&moving, 20).await;
    commit(b, &moved, &[(&topic, 0, 80)], "").await;
    wait_offset(a, &moved, &sites.copy, 80).await;
    sites.read_copy(&moved, 95).await;
    wait_round(b, a, &topic, "b.").await;
    assert_eq!(offset(a, &moving, &sites.copy, 0).await, Some(20));

    sites.at_b.start_again();
    wait_offset(b, &moving, &topic, 20).await;
    sites.wait_round(b).await;
    for (group, wanted) in [(&moved, Some(80)), (&own, Some(30)), (&left_out, None)] {
        assert_eq!(offset(b, group, &topic, 0).await, wanted, "{group}");
    }

    topic_command(&mut sites.at_a, "stop", &sites.copy).await;
    wait_in(&mut sites.at_a, &sites.copy, 0, "STOPPED").await;
    sites.read_copy(&moving, 50).await;
    sites.wait_round(b).await;
    assert_eq!(offset(b, &moving, &topic, 0).await, Some(20));
}

#[tokio::test(flavor = "multi_thread")]
async fn offsets_are_not_synced_back_from_a_copy_that_has_silently_diverged() {
    let (a, b) = shared_pair().await;
    let mut sites = Sites::start(a, b, "").await;
    let group = sites.group("reader");

    sites.at_a.kill();
    produce(b, &sites.topic, 0, &records(2, 10)).await;
    produce(a, &sites.copy, 0, &records(3, 5)).await;
    sites.read_copy(&group, 105).await;

    sites.at_b.wait_logged(&["WARN", "differs from it"]).await;
    sites.wait_round(b).await;
    assert_eq!(offset(b, &group, &sites.topic, 0).await, None);
}

#[tokio::test(flavor = "multi_thread")]
async fn offsets_are_not_synced_back_from_a_copy_that_lacks_the_oldest_records() {
    let (a, b) = shared_pair().await;
    let sites = Sites::start(a, b, "start = 'latest'").await;
    let group = sites.group("reader");

    sites.read_copy(&group, 100).await;
    sites
        .at_b
        .wait_logged(&["WARN", "is missing its oldest records"])
        .await;
    sites.wait_round(b).await;
    assert_eq!(offset(b, &group, &sites.topic, 0).await, None);
}

#[tokio::test(flavor = "multi_thread")]
async fn status_lists_the_groups_whose_offsets_an_acl_prevents_from_syncing_back() {
    let lent = acls::guarded_pair().await;
    let (a, b) = (lent.source, lent.destination);
    let topic = unique("uncarried");
    for cluster in [a, b] {
        cluster.create_topic(&topic, 1, 1, &[]).await;
        produce(cluster, &topic, 0, &records(1, 10)).await;
    }
    let allow = |resource| rule(resource, "mirror", "*", ALL, ALLOW);
    let state = state_topic(&[&format!(".*{topic}")]);
    let rules = [
        allow((TOPIC, "a.", PREFIXED)),
        allow((TOPIC, &state, LITERAL)),
        allow((GROUP, "*", LITERAL)),
        rule(
            (acls::CLUSTER, "kafka-cluster", LITERAL),
            "mirror",
            "*",
            acls::DESCRIBE,
            ALLOW,
        ),
    ];
    acls::create(b, &rules).await;

    let of_a = a.direct_bootstrap();
    let mut at_a = Daemon::start(&one_direction(
        &b.direct_bootstrap(),
        &of_a,
        &topic,
        "prefix = 'b.'",
    ));
    let mut at_b = Daemon::start(&format!(
        "{}[destination.security]\nprotocol = 'SASL_PLAINTEXT'\nsasl_mechanism = 'PLAIN'\n\
         username = 'mirror'\npassword_file = {:?}\n",
        one_direction(&of_a, &b.bootstrap(), &topic, "prefix = 'a.'")
            .set("mirror.policy.fence_standby", false),
        secret_file(b.directory(), PASSWORD)
    ));
    let copy = format!("b.{topic}");
    wait_mirrored(&mut at_a, &copy, 0).await;
    wait_mirrored(&mut at_b, &format!("a.{topic}"), 0).await;

    let groups = ["one", "two"].map(|name| format!("{topic}-g-{name}"));
    for group in &groups {
        commit(a, group, &[(&copy, 0, 7)], "").await;
    }
    let grant = format!("--operation Read --topic {topic}");
    poll_until("status names both groups", async || {
        let printed = text(&operate(&mut at_b, &["status", "--json"]).await.stdout);
        let mut wanted = groups.iter().chain([&grant]);
        let has_all = wanted.all(|words| printed.contains(words));
        has_all.then_some(()).ok_or(printed)
    })
    .await;

    acls::create(b, &[acls::read(&topic, "mirror")]).await;
    for group in &groups {
        wait_offset(b, group, &topic, 7).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn recreating_a_topic_keeps_the_position_of_every_group_despite_a_kill() {
    let lent = proxied_pair().await;
    let (source, destination) = (lent.source, lent.destination);
    let topic = unique("kept-groups");
    for (cluster, end) in [(source, timed(2, 100)), (destination, timed(3, 50))] {
        cluster.create_topic(&topic, 1, 1, &[]).await;
        produce(cluster, &topic, 0, &timed(1, 100)).await;
        produce(cluster, &topic, 0, &end).await;
    }

    let selected = |name| format!("{topic}-g-{name}");
    let groups = [
        (selected("copied"), 150, Some(60), 60),
        (selected("only-here"), 150, None, 100),
        (selected("early"), 70, None, 70),
        (unique("left-out"), 120, Some(180), 100),
    ];
    for (group, at_destination, at_source, _) in &groups {
        commit(destination, group, &[(&topic, 0, *at_destination)], "").await;
        if let Some(offset) = at_source {
            commit(source, group, &[(&topic, 0, *offset)], "").await;
        }
    }

    let more = format!(
        "[mirror.policy]\non_divergence = 'recreate'\n\
         [mirror.groups]\ninterval = '200ms'\ninclude = ['{topic}-g-.*']\n"
    );
    let file = config(
        &source.bootstrap(),
        &destination.bootstrap(),
        &[&topic],
        &more,
    );
    let rows = planned(&file).await;
    let saved = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(saved.path(), &file).unwrap();
    let (_, checked) = check(saved.path(), &["--json"]).await;
    for (group, .., wanted) in &groups {
        let place = format!("resumes at offset {wanted} of {topic}-0");
        let row = rows.iter().find(|row| row["name"] == **group);
        let remark = row.and_then(|row| row["remark"].as_str());
        assert!(
            remark.is_some_and(|remark| remark.contains(&place)),
            "{group}: {rows:#?}"
        );
        assert!(
            checked.contains(&format!("{group} {place}")),
            "{group}: {checked}"
        );
    }

    // The first process deletes the topic, and dies before any group's offset is restored.
    let proxy = destination.proxy();
    proxy.add(Rule::on(OFFSET_COMMIT, Action::CutRequest));
    let mut daemon = Daemon::start(&file);
    daemon.wait_logged(&["destination topic recreated"]).await;
    daemon.kill();
    proxy.clear();

    daemon.start_again();
    arrives(source, destination, &[&topic]).await;
    for (group, .., wanted) in &groups {
        wait_offset(destination, group, &topic, *wanted).await;
    }
}
