//! Everything around the records on clusters that guard themselves: TLS, a login and an authorizer, to which the mirror is an ordinary
//! user. Whether `check` names each right that is needed, and whether what is copied is right after whatever happened meanwhile.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;

use serde_json::Value;
use tokio::time::{Instant, sleep};

use crate::configs::quotas::{self, set_quota, wait_quotas};
use crate::configs::topic_configs::{set, wait_has};
use crate::security::acls::{self, Rule};
use crate::security::connections;
use crate::support::daemon::{Daemon, SHORT_SESSION, member};
use crate::support::groups::{commit, wait_offset};
use crate::support::kafka::{KafkaCluster, unique};
use crate::support::operate::{check, done};
use crate::support::poll_until;
use crate::support::producer::records;
use crate::support::security::{Authority, PASSWORD, add_scram_user, with_sasl, with_tls};
use crate::support::status::scaled;
use crate::support::steps::{arrives, produce, wait_mirroring};

const TOPICS: usize = 3;
const USERS: usize = 5;
const GROUPS: usize = 5;

/// The source's data other than records, which the destination must get too.
struct Around {
    /// Part of every name.
    id: String,
    /// The rules that the source has of us.
    rules: Vec<Rule>,
    round: i64,
}

impl Around {
    fn new() -> Self {
        Self {
            id: unique("jobs"),
            rules: Vec::new(),
            round: 0,
        }
    }

    fn names<'n>(&'n self, kind: &'n str, count: usize) -> impl Iterator<Item = String> + 'n {
        (0..count).map(move |n| format!("{}-{kind}-{n}", self.id))
    }

    fn topics(&self) -> Vec<String> {
        self.names("topic", TOPICS).collect()
    }

    /// Changes everything: each job has something to set, to remove or to move on.
    async fn change(&mut self, source: &KafkaCluster) {
        self.round += 1;
        let round = self.round;
        let value = (3_600_000 + round).to_string();
        for topic in self.topics() {
            let is_set = Some(&*value).filter(|_| round % 2 == 1);
            let entries = [("segment.ms", Some(&*value)), ("flush.messages", is_set)];
            set(source, &topic, &entries).await;
        }
        for user in self.names("user", USERS) {
            let rate = Some(1e6 + round as f64);
            set_quota(source, ("user", &user), "producer_byte_rate", rate).await;
        }
        let topic = &self.topics()[0];
        for group in self.names("group", GROUPS) {
            commit(source, &group, &[(topic, 0, round)], "").await;
        }
        let users = self.names("user", USERS);
        let rules: Vec<Rule> = users
            .map(|user| acls::read(&format!("{topic}-{round}"), &user))
            .collect();
        acls::create(source, &rules).await;
        for old in std::mem::replace(&mut self.rules, rules) {
            acls::delete(source, Some(&old)).await;
        }
    }

    /// Waits until the destination has it all.
    async fn is_there(&self, destination: &KafkaCluster) {
        let value = (3_600_000 + self.round).to_string();
        let flush = match self.round % 2 {
            1 => &value,
            _ => "9223372036854775807",
        };
        for topic in self.topics() {
            let wanted = [("segment.ms", &*value), ("flush.messages", flush)];
            wait_has(destination, &topic, &wanted).await;
        }
        for user in self.names("user", USERS) {
            let wanted = [("producer_byte_rate", 1e6 + self.round as f64)];
            wait_quotas(destination, ("user", &user), &wanted).await;
        }
        let topic = &self.topics()[0];
        for group in self.names("group", GROUPS) {
            wait_offset(destination, &group, topic, self.round).await;
        }
        let wanted: BTreeSet<Rule> = self.rules.iter().cloned().collect();
        poll_until("exactly the source's rules are there", async || {
            let mut found = acls::all(destination).await;
            found.retain(|rule| rule.3.contains(&self.id));
            (found == wanted)
                .then_some(())
                .ok_or_else(|| format!("{found:#?}"))
        })
        .await;
    }
}

/// Runs the commands that `check` shows until it has nothing to say any more, and says which they were.
async fn grant_what_is_asked_for(
    file: &Path,
    clusters: [&KafkaCluster; 2],
) -> BTreeMap<String, usize> {
    let mut granted = BTreeMap::new();
    poll_until("check is content", async || {
        let (code, printed) = check(file, &["--json"]).await;
        let report: Value = serde_json::from_str(&printed).unwrap();
        let rows = report["rows"].as_array().unwrap().iter();
        let bad: Vec<&Value> = rows.filter(|row| row["result"] != "OK").collect();
        if bad.is_empty() {
            assert_eq!(code, Some(0), "{printed}");
            return Ok(());
        }
        let mut asked = BTreeSet::new();
        for row in &bad {
            let remedy = row["what_to_do"].as_str().unwrap();
            let found = remedy.match_indices("kafka-acls.sh ");
            for (from, _) in found {
                let command = remedy[from..].split([';', '(']).next().unwrap().trim();
                asked.insert(command.to_owned());
            }
        }
        for command in asked {
            let repeated = granted.entry(command.clone()).or_insert(0);
            *repeated += 1;
            let words: Vec<&str> = command.split(' ').skip(1).map(unquoted).collect();
            let [_, server, _, _, rest @ ..] = &*words else {
                panic!("{command}");
            };
            let of = clusters.iter().find(|of| of.bootstrap() == *server);
            let of = of.unwrap_or_else(|| panic!("{command}"));
            // Kafka's own tool understands it, but takes seconds each time.
            if granted.len() == 1 {
                let direct = of.direct_bootstrap();
                let words = [&["--bootstrap-server", &direct], rest].concat();
                of.tool("org.apache.kafka.tools.AclCommand", &words).await;
            } else {
                acls::create(of, &rules_of(rest)).await;
            }
        }
        Err(format!("{bad:#?}"))
    })
    .await;
    granted
}

/// The ACLs that a `kafka-acls.sh --add` with these arguments creates.
fn rules_of(words: &[&str]) -> Vec<Rule> {
    // In the order of Kafka's codes, from Read (3) on.
    const OPERATIONS: [&str; 9] = [
        "Read",
        "Write",
        "Create",
        "Delete",
        "Alter",
        "Describe",
        "ClusterAction",
        "DescribeConfigs",
        "AlterConfigs",
    ];
    let (mut user, mut operations, mut resources) = ("", Vec::new(), Vec::new());
    let mut words = words.iter();
    while let Some(word) = words.next() {
        let mut value = || *words.next().unwrap();
        match *word {
            "--add" => {}
            "--allow-principal" => user = value().strip_prefix("User:").unwrap(),
            "--operation" => {
                let name = value();
                let place = OPERATIONS.iter().position(|known| *known == name);
                operations.push(3 + place.unwrap_or_else(|| panic!("{name}")) as i8);
            }
            "--cluster" => resources.push((acls::CLUSTER, "kafka-cluster", acls::LITERAL)),
            "--topic" => resources.push((acls::TOPIC, value(), acls::LITERAL)),
            "--group" => resources.push((acls::GROUP, value(), acls::LITERAL)),
            other => panic!("{other}"),
        }
    }
    let of = |resource| {
        let rules = operations.iter();
        rules.map(move |operation| acls::rule(resource, user, "*", *operation, acls::ALLOW))
    };
    resources.into_iter().flat_map(of).collect()
}

fn unquoted(word: &str) -> &str {
    word.trim_matches('\'')
}

/// For `tests/run full`: the test starts two secured clusters.
mod long {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn every_job_has_the_rights_that_check_asks_for_and_is_right_whatever_is_killed_or_frozen()
     {
        let _turn = quotas::TURN.lock().await;
        let authority = Authority::new("jobs");
        let side = async |name: &str| {
            let cluster = connections::cluster(name, "SASL_SSL", |options| {
                let broker = authority.issue("broker", &["127.0.0.1", "localhost"]);
                with_sasl(with_tls(options, &broker)).with(
                    "authorizer.class.name",
                    "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
                )
            })
            .await;
            add_scram_user(&cluster, "mirror", PASSWORD).await;
            cluster
        };
        let (source, destination) = tokio::join!(side("jobs-source"), side("jobs-destination"));
        let mut around = Around::new();
        let topics = around.topics();
        for topic in &topics {
            source.create_topic(topic, 1, 1, &[]).await;
            produce(&source, topic, 0, &records(1, 100)).await;
        }
        around.change(&source).await;
        let names: Vec<&str> = topics.iter().map(String::as_str).collect();
        let keys =
            connections::tls(&authority) + &connections::password("SCRAM-SHA-512", &authority);
        let keys = format!("protocol = \"SASL_SSL\"\n{keys}");
        let text = connections::secured(&source, &destination, &names, &keys);
        let text = text.replace(
            "[mirror.source.security]",
            &format!(
                "[mirror.groups]\ninterval = \"200ms\"\ninclude = [\"{id}.*\"]\n\
                 [mirror.acls]\ninclude = [\"TOPIC;*;*;*;User:{id}.*\"]\n\
                 [mirror.quotas]\nsync = true\n\n[mirror.source.security]",
                id = around.id
            ),
        );
        let text = text
            .replace("interval = \"1s\"", "interval = \"200ms\"")
            .replacen(
                "[destination]\n",
                "[destination]\nrequest_timeout = \"5s\"\n",
                1,
            );
        let one = member(&text, "one", SHORT_SESSION);
        let mut one = Daemon::start(&one);

        let granted = grant_what_is_asked_for(&one.config_file(), [&source, &destination]).await;
        eprintln!("{granted:#?}");
        assert!(granted.values().all(|times| *times == 1), "{granted:#?}");
        arrives(&source, &destination, &names).await;
        around.is_there(&destination).await;

        // The sidecar that runs the jobs is killed while they run.
        let before = one.log().len();
        let mut two = Daemon::start(&member(&text, "two", SHORT_SESSION));
        wait_mirroring(&mut [&mut one, &mut two], TOPICS).await;
        for round in 0..scaled(6, 60) {
            around.change(&source).await;
            let pause = rand::random_range(0..400);
            sleep(Duration::from_millis(pause)).await;
            let killed = if round % 2 == 0 { &mut one } else { &mut two };
            killed.kill();
            killed.start_again();
            around.is_there(&destination).await;
        }

        // And the source does not answer for a while, which each of them says.
        source.pause(1);
        let frozen = scaled(Duration::from_secs(8), Duration::from_secs(60));
        let resumed = Instant::now() + frozen;
        poll_until("the source is missed", async || {
            let missed = |daemon: &Daemon| daemon.log_lines_with(&["WARN", "side=source"]);
            let all = [&one, &two].iter().all(|daemon| !missed(daemon).is_empty());
            let enough = all && Instant::now() >= resumed;
            enough.then_some(()).ok_or_else(|| "not yet".into())
        })
        .await;
        source.resume(1);
        around.change(&source).await;
        around.is_there(&destination).await;
        for (daemon, from) in [(&one, before), (&two, 0)] {
            let lines = daemon.log().split_off(from);
            let errors: Vec<_> = lines
                .iter()
                .filter(|line| line.contains(" ERROR "))
                .collect();
            assert!(errors.is_empty(), "{errors:#?}");
            let warned = lines.iter().filter(|line| line.contains(" WARN "));
            eprintln!("{:#?}", warned.collect::<Vec<_>>());
        }
        poll_until("no job has anything to say any more", async || {
            let shown = done(&mut one, &["describe", "--mirror", "test"]).await;
            let said = shown.contains("mirror test, ");
            (!said).then_some(()).ok_or(shown)
        })
        .await;
    }
}
