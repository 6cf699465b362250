//! Provides the clusters `east` and `west` from the manual, with SASL and ACLs, and simulates their
//! outages. truemirror has no permissions until a step of a page grants them.

use std::os::unix::fs::PermissionsExt;
use std::time::Duration;

use super::bystander::{Access, Bystander};
use super::terminal::{CONFIG, Running, Terminal};
use crate::security::acls::{ALLOW, LITERAL, TOPIC, WRITE, create, rule};
use crate::support::kafka::{ClusterOptions, KafkaCluster};
use crate::support::process::free_port;
use crate::support::producer::{Producer, ProducerOptions, records};
use crate::support::proxy::Mode;
use crate::support::security::{PASSWORD, add_scram_user, with_sasl};
use crate::support::settings::Settings;

pub(super) const ORDERS: &str = "orders";
pub(super) const CANARY: &str = "canary";

pub(super) struct Site {
    name: &'static str,
    process: Option<Running>,
    bystander: Option<Bystander>,
    pub(super) kafka: KafkaCluster,
}

pub(super) struct SecuredPair {
    pub(super) east: Site,
    pub(super) west: Site,
    pub(super) terminal: Terminal,
}

impl SecuredPair {
    /// east has both topics, which the user `app` may write. Both clusters have the bystander.
    pub(super) async fn start() -> Self {
        Self::start_with(Access::OwnAcls).await
    }

    /// `on_east` also decides whether east is open by default.
    pub(super) async fn start_with(on_east: Access) -> Self {
        let default_access = |options: ClusterOptions| {
            if on_east == Access::OpenByDefault {
                return options.with("allow.everyone.if.no.acl.found", "true");
            }
            options
        };
        let (mut east, mut west) = tokio::join!(
            Site::start_with("east", &["app"], default_access),
            Site::start("west", &["app"])
        );
        tokio::join!(
            east.add_bystander(on_east),
            west.add_bystander(Access::OwnAndTesterAcls)
        );

        let mut terminal = Terminal::new(&east.kafka);
        east.add_to(&mut terminal).await;
        west.add_to(&mut terminal).await;

        for topic in [ORDERS, CANARY] {
            east.kafka.create_topic(topic, 1, 1, &[]).await;
            let may_write = rule((TOPIC, topic, LITERAL), "app", "*", WRITE, ALLOW);
            create(&east.kafka, &[may_write]).await;
        }
        Self {
            east,
            west,
            terminal,
        }
    }

    pub(super) async fn check_bystander(&mut self) {
        tokio::join!(self.east.check_bystander(), self.west.check_bystander());
    }

    /// Replaces the ports in the file of `init`, which another program of this host may have.
    pub(super) fn use_free_ports(&mut self) {
        for (site, table, port) in [
            ("west", "listener", 9494),
            ("west", "http", 9495),
            ("east", "listener", 9496),
            ("east", "http", 9497),
        ] {
            let address = format!("127.0.0.1:{}", free_port());
            self.terminal.alias(&format!("127.0.0.1:{port}"), &address);
            let setting = format!("site.{site}.{table}.bind");
            self.terminal
                .edit(CONFIG, |file| file.set(&setting, address));
        }
    }
}

impl Site {
    /// `plain_users` are for librdkafka, which is built without SCRAM.
    pub(super) async fn start(name: &'static str, plain_users: &[&str]) -> Self {
        Self::start_with(name, plain_users, |options| options).await
    }

    pub(super) async fn start_with(
        name: &'static str,
        plain_users: &[&str],
        change: impl FnOnce(ClusterOptions) -> ClusterOptions,
    ) -> Self {
        let logins = Vec::from_iter(
            plain_users
                .iter()
                .map(|user| format!("user_{user}=\"{PASSWORD}\"")),
        );
        let plain = format!(
            "org.apache.kafka.common.security.plain.PlainLoginModule required {};",
            logins.join(" ")
        );
        let authorizer = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";
        let options = with_sasl(ClusterOptions {
            client_protocol: "SASL_PLAINTEXT".into(),
            ..ClusterOptions::new(&format!("manual-{name}")).proxied()
        })
        .with("listener.name.client.plain.sasl.jaas.config", &plain)
        .with("authorizer.class.name", authorizer)
        .with("super.users", "User:ANONYMOUS;User:admin");

        Self {
            name,
            process: None,
            bystander: None,
            kafka: KafkaCluster::start(change(options)).await,
        }
    }

    pub(super) async fn add_bystander(&mut self, access: Access) {
        self.bystander = Some(Box::pin(Bystander::move_in(&self.kafka, access)).await);
    }

    /// Fails if the bystander was affected since the last call, and lets it work.
    pub(super) async fn check_bystander(&mut self) {
        let bystander = self.bystander.as_mut().unwrap();
        Box::pin(bystander.check_and_work(&self.kafka)).await;
    }

    /// Gives the terminal the address and the credentials of this cluster.
    pub(super) async fn add_to(&self, terminal: &mut Terminal) {
        let (name, address) = (self.name, self.kafka.bootstrap());
        self.create_users(terminal).await;
        terminal.alias(&format!("kafka-{name}:9093"), &address);
    }

    async fn create_users(&self, terminal: &Terminal) {
        for (user, suffix) in [("truemirror", ""), ("admin", "-admin"), ("app", "-app")] {
            add_scram_user(&self.kafka, user, PASSWORD).await;

            let properties = format!(
                "security.protocol=SASL_PLAINTEXT\n\
                 sasl.mechanism=SCRAM-SHA-512\n\
                 sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule \
                 required username=\"{user}\" password=\"{PASSWORD}\";\n"
            );
            let file = terminal.path(&format!("{}{suffix}.properties", self.name));
            std::fs::write(&file, properties).unwrap();
            std::fs::set_permissions(&file, PermissionsExt::from_mode(0o600)).unwrap();
        }
    }

    pub(super) fn start_truemirror(&mut self, terminal: &Terminal, command: &str) {
        self.process = Some(terminal.start(command, &format!("{}.log", self.name)));
    }

    pub(super) fn kill_truemirror(&mut self) {
        self.process = None;
    }

    /// From now on only the test reaches the cluster. So it can write records that nobody copies.
    pub(super) fn go_down(&mut self) {
        self.kill_truemirror();
        self.kafka.proxy().set_mode_of_all(Mode::Refuse);
    }

    /// Does not start truemirror.
    pub(super) fn come_back(&self) {
        self.kafka.proxy().set_mode_of_all(Mode::Pass);
    }

    /// The count is also the seed, so calls with different counts write different records.
    pub(super) async fn write_orders(&self, count: usize) {
        // The manual shows the size of these records. It depends on the differences between their
        // timestamps and on the number of batches, so neither may vary with the machine's load.
        let mut orders = records(count as u64, count);
        let now = truemirror_host::wall_clock_ms();
        for order in &mut orders {
            order.timestamp = Some(now);
        }
        let one_batch = ProducerOptions {
            linger: Duration::from_secs(10),
            batch_num_messages: count,
            ..ProducerOptions::default()
        };

        let producer = Producer::new(&self.kafka.direct_bootstrap(), &one_batch).await;
        producer.produce(ORDERS, 0, &orders).await;
    }
}
