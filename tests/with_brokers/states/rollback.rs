//! Tests a rollback by one release. The previous release and this version take turns on one pair,
//! and each continues from the state that the other has written.

mod long {
    use std::collections::BTreeSet;
    use std::mem::swap;

    use tokio::process::Command;

    use crate::eventually;
    use crate::failback::rescue::{only_at, rescue_topics, restored, topics_with_prefix};
    use crate::security::acls::{
        ALL, ALLOW, CLUSTER, DENY, LITERAL, TOPIC, WRITE, all, create, guarded_pair, rule,
    };
    use crate::security::read_only::{allow, deny};
    use crate::support::checker::read_all;
    use crate::support::daemon::{Daemon, config, program};
    use crate::support::kafka::{KafkaCluster, unique};
    use crate::support::operate::text;
    use crate::support::process::free_port;
    use crate::support::producer::records;
    use crate::support::released::{PREVIOUS_RELEASE, released_program};
    use crate::support::settings::Settings;
    use crate::support::steps::{arrives, end, produce, reconfigure};

    const POLICY: &str = "[mirror.policy]\nfence_standby = true\non_divergence = \"recreate\"";

    /// A cluster, and the process that mirrors into it.
    struct Site {
        kafka: &'static KafkaCluster,
        mirror: &'static str,
        daemon: Daemon,
    }

    struct Pair {
        active: Site,
        standby: Site,
        topic: String,
        /// The program of both processes and of the commands.
        program: String,
        /// Makes the records of each write differ from all others.
        seed: u64,
        /// The records that the failovers have left behind.
        unmirrored: BTreeSet<String>,
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn the_previous_release_and_this_version_take_turns_to_switch_fail_over_and_repair() {
        let (previous, current) = (released_program(PREVIOUS_RELEASE).await, program());
        let lent = guarded_pair().await;
        let mut pair = Pair::start(lent.source, lent.destination, &previous).await;

        for next in [&current, &previous, &current, &current] {
            pair.switch().await;
            pair.fail_over().await;
            pair.repair_with(next).await;
        }

        // Each round has written 5 records after its switch, and 5 after its failover.
        let active = pair.active.kafka.direct_bootstrap();
        let readable = read_all(&active, &pair.topic, "read_committed").await;
        assert_eq!(readable.len(), 5 + 4 * 10);
    }

    impl Site {
        /// Runs a command of `program` at this site. Returns its output, as an error if it fails.
        async fn run(&mut self, program: &str, command: &[&str]) -> Result<String, String> {
            let server = self.daemon.addr_of("listener ready").await.to_string();
            let mut process = Command::new(program);
            process.args(command).args(["--server", &server]);

            let output = process.output().await.unwrap();
            let printed = text(&[output.stdout, output.stderr].concat());
            match output.status.success() {
                true => Ok(printed),
                false => Err(printed),
            }
        }
    }

    impl Pair {
        async fn start(
            east: &'static KafkaCluster,
            west: &'static KafkaCluster,
            program: &str,
        ) -> Self {
            let topic = unique("rollback");
            east.create_topic(&topic, 1, 1, &[]).await;
            // This permission distinguishes truemirror from the topic's producers.
            let cluster = (CLUSTER, "kafka-cluster", LITERAL);
            let own_permission = rule(cluster, "ANONYMOUS", "*", ALL, ALLOW);
            for kafka in [east, west] {
                create(kafka, &[allow(&topic), own_permission.clone()]).await;
            }

            let site = |kafka: &'static KafkaCluster, source: &KafkaCluster, mirror, pair| {
                let (source, destination) = (source.direct_bootstrap(), kafka.direct_bootstrap());
                let file = config(&source, &destination, &[&topic], POLICY);
                let file = file.set("mirror.name", mirror).set("mirror.pair", pair);
                Site {
                    kafka,
                    mirror,
                    daemon: Daemon::start_program(program, &file, &[]),
                }
            };
            let mut pair = Self {
                active: site(east, west, "to-east", "to-west"),
                standby: site(west, east, "to-west", "to-east"),
                topic: topic.clone(),
                program: program.to_owned(),
                seed: 0,
                unmirrored: BTreeSet::new(),
            };

            pair.write(5).await;
            pair.wait_until_protected().await;
            pair
        }

        async fn write(&mut self, count: usize) {
            self.seed += 1;
            let records = records(self.seed, count);
            produce(self.active.kafka, &self.topic, 0, &records).await;
        }

        /// Waits until the logs are equal, only the standby is fenced, and both sites say so.
        async fn wait_until_protected(&mut self) {
            let (active, standby) = (self.active.kafka, self.standby.kafka);
            for site in [&mut self.active, &mut self.standby] {
                eventually!(
                    "a switch is ready",
                    [status = site.run(&self.program, &["status"]).await],
                    format!("{status:?}").contains("Switch    ready")
                );
            }
            arrives(active, standby, &[&self.topic]).await;

            // A superuser keeps the fence of a switch, which denies all users.
            let of_standby = rule((TOPIC, &self.topic, LITERAL), "mirror", "*", WRITE, DENY);
            let fences = [vec![of_standby], vec![deny(&self.topic)]];
            let denials = async |kafka| {
                let rules = all(kafka).await.into_iter();
                Vec::from_iter(rules.filter(|rule| rule.6 == DENY))
            };
            eventually!(
                "only the standby denies writes",
                [
                    on_active = denials(active).await,
                    on_standby = denials(standby).await
                ],
                on_active.is_empty() && fences.contains(&on_standby)
            );
        }

        async fn make_standby_active(&mut self, command: &[&str]) {
            let selection = ["--mirror", self.standby.mirror, "--all", "--yes"];
            let command = [command, &selection].concat();
            let result = self.standby.run(&self.program, &command).await;
            assert!(result.is_ok(), "{command:?}: {}", result.unwrap_err());

            swap(&mut self.active, &mut self.standby);
            self.write(5).await;
        }

        async fn switch(&mut self) {
            self.make_standby_active(&["switch"]).await;
            self.wait_until_protected().await;
        }

        /// The active site becomes unreachable with 3 records that the standby does not have.
        async fn fail_over(&mut self) {
            end(&mut self.active.daemon).await;
            end(&mut self.standby.daemon).await;
            self.write(3).await;
            let left = only_at(self.active.kafka, self.standby.kafka, &self.topic).await;
            assert_eq!(left.len(), 3);
            self.unmirrored.extend(left);

            let nowhere = format!("127.0.0.1:{}", free_port());
            let daemon = &mut self.standby.daemon;
            reconfigure(daemon, |file| file.set_servers("mirror.source", &nowhere));
            daemon.start_again_with(&self.program);
            self.make_standby_active(&["failover", "--wait"]).await;
        }

        /// The old site returns, and both sites run `program`, which must repair it unasked.
        async fn repair_with(&mut self, program: &str) {
            program.clone_into(&mut self.program);
            let source = self.standby.kafka.direct_bootstrap();
            let daemon = &mut self.active.daemon;
            end(daemon).await;
            reconfigure(daemon, |file| file.set_servers("mirror.source", &source));

            for site in [&mut self.active, &mut self.standby] {
                site.daemon.start_again_with(program);
            }
            self.wait_until_protected().await;

            let mut rescued = BTreeSet::new();
            for kafka in [self.active.kafka, self.standby.kafka] {
                let of_previous = format!("{}.diverged.", self.topic);
                let mut names = topics_with_prefix(kafka, &of_previous).await;
                names.extend(rescue_topics(kafka, &self.topic).await);

                for rescue_topic in names {
                    rescued.extend(restored(kafka, &rescue_topic).await);
                }
            }
            assert_eq!(rescued, self.unmirrored);
        }
    }
}
