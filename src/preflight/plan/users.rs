//! The part of `truemirror plan` that lists SCRAM users that exist only on the source. Kafka does
//! not expose credentials, so truemirror cannot sync them. Each row has the command with which an
//! operator creates the user.

use std::collections::BTreeMap;
use std::sync::Arc;

use truemirror_domain::reasons::Code;
use truemirror_kafka::admin::AdminError;
use truemirror_kafka::admin::quotas::describe_scram_users;
use truemirror_kafka::cluster::tools::{Tools, quoted};
use truemirror_kafka::network::connection::RequestError;
use truemirror_readiness::Finding;

use super::rows::{Action, Row};
use crate::survey::{Connected, MirrorClusters, blocker};

const WHAT: &str = "SCRAM user";

/// Users with the names of their mechanisms.
type Users = BTreeMap<Arc<str>, Vec<&'static str>>;

/// Returns one row for each missing user. If a cluster cannot list its users, returns a single row
/// with the reason.
pub(super) async fn rows(clusters: &MirrorClusters<'_>) -> Vec<Row> {
    let (source, destination) = tokio::join!(
        read_users(clusters.source),
        read_users(clusters.destination)
    );
    match (source, destination) {
        (Ok(source), Ok(destination)) => {
            let tools = &clusters.destination.tools;
            missing_users(&clusters.mirror.name, &source, &destination, tools)
        }
        (Err(error), _) | (_, Err(error)) => {
            let remark = format!("not compared: {}", error.in_one_line());
            vec![clusters.note(WHAT, Action::Leave, remark)]
        }
    }
}

async fn read_users(connected: &Connected) -> Result<Users, Finding> {
    let users = describe_scram_users(&connected.any().await?, connected.time_limit).await;
    users.map_err(|error| match error {
        AdminError::Request(RequestError::UnsupportedVersion(_)) => {
            let name = connected.name();
            let text = format!("{name}: it is older than Kafka 2.7 and cannot list SCRAM users");
            blocker(Code::NotChecked, text, "")
        }
        error => connected.refused(&error, "Describe"),
    })
}

fn missing_users(mirror: &str, source: &Users, destination: &Users, tools: &Tools) -> Vec<Row> {
    let mut rows = Vec::new();
    for (user, mechanisms) in source {
        let present = destination.get(user).map_or(&[][..], Vec::as_slice);
        let is_missing = |mechanism: &&&str| !present.contains(*mechanism);
        let missing: Vec<&str> = mechanisms.iter().filter(is_missing).copied().collect();
        if missing.is_empty() {
            continue;
        }

        let credentials: Vec<String> = missing
            .iter()
            .map(|mechanism| format!("{mechanism}=[password=PASSWORD]"))
            .collect();
        let row = Row::new(mirror, WHAT, &**user, Action::ByHand);
        rows.push(row.to(missing.join(", ")).remark(format!(
            "{} --alter --entity-type users --entity-name {} --add-config '{}'",
            tools.command("kafka-configs.sh"),
            quoted(user),
            credentials.join(",")
        )));
    }
    rows
}

#[cfg(test)]
mod tests {
    use truemirror_domain::side::Side;

    use super::*;

    #[test]
    fn a_missing_credential_shows_the_command_that_creates_it() {
        let users = |all: &[(&str, &[&'static str])]| -> Users {
            let all = all.iter();
            all.map(|(user, mechanisms)| ((*user).into(), mechanisms.to_vec()))
                .collect()
        };
        let source = users(&[
            ("alice", &["SCRAM-SHA-256", "SCRAM-SHA-512"]),
            ("bob", &["SCRAM-SHA-512"]),
            ("carol", &["SCRAM-SHA-512"]),
        ]);
        let destination = users(&[
            ("alice", &["SCRAM-SHA-256"]),
            ("carol", &["SCRAM-SHA-512"]),
            ("dave", &["SCRAM-SHA-512"]),
        ]);
        let tools = Tools::example(Side::Destination);
        let rows = missing_users("m", &source, &destination, &tools);
        let named: Vec<_> = rows
            .iter()
            .map(|row| (row.name.as_str(), row.to.as_deref()))
            .collect();
        let wanted = Some("SCRAM-SHA-512");
        assert_eq!(named, [("alice", wanted), ("bob", wanted)]);
        assert_eq!(
            rows[1].remark,
            "kafka-configs.sh --bootstrap-server b:9092 --alter --entity-type users --entity-name \
             bob --add-config 'SCRAM-SHA-512=[password=PASSWORD]'"
        );
    }
}
