//! The part of `truemirror check` that covers the consumer group through which truemirror's own
//! processes share their work: its permissions, its current members and its session timeout.
//!
//! It neither joins the group nor sends FindCoordinator, which would make the brokers create
//! `__consumer_offsets`.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use humantime::format_duration;
use kafka_protocol::messages::describe_groups_response::{DescribedGroup, DescribedGroupMember};
use truemirror_config::{self as config, Scope};
use truemirror_domain::error_chain::chain;
use truemirror_domain::side::Side;
use truemirror_domain::types::BrokerId;
use truemirror_kafka::admin::{Configs, describe_group};
use truemirror_kafka::cluster::grants::Kind;
use truemirror_wire::consumer_protocol::{
    ConsumerProtocolSubscription, MemberData, PROTOCOL, PROTOCOL_TYPE, decode,
};

use super::grants::{Resource, When, required};
use super::report::CheckResult::Fail;
use super::report::{CheckReport, some};
use crate::survey::{Connected, unread};

const GROUP: &str = "group";
const SESSION: &str = "group.session_timeout";

/// Describes the group at every broker: only its coordinator responds without an error.
pub(super) async fn group(
    group: &config::Group,
    destination: &Connected,
    report: &mut CheckReport,
) {
    let id: Arc<str> = group.id.as_str().into();
    let needed = required(When::Always, Resource::OwnGroup, Side::Destination);
    let own_group = [Scope::Name(group.id.clone())];
    let text = format!("{id}: Read is missing, so no process can join the group");
    let denied = destination.missing_grant(&text, &needed, Kind::Group, &own_group);
    if let Some(finding) = denied.await.unwrap_or_else(|cause| Some(unread(&cause))) {
        report.add(GROUP, Fail, finding);
        return;
    }

    let describe = |connection| describe_group(connection, &id, destination.time_limit);
    let responses = destination.on_each_broker(describe).await;

    let mut last_error = None;
    for (broker, response) in responses {
        match response {
            Ok(described) => return check_described(&id, broker, &described, report),
            Err(error) => match error.code() {
                // This broker does not coordinate the group.
                Some(code) if code.is_coordinator_error() => {}
                _ => last_error = Some((broker, error)),
            },
        }
    }

    match last_error {
        Some((broker, error)) => {
            report.fail(
                GROUP,
                format!("{id}: broker {broker}: {}", chain(&error)),
                destination.see_log(),
            );
        }
        None => report.ok(GROUP, format!("{id}: the group has no coordinator yet")),
    }
}

/// Checks the group coordinator's description of the group.
fn check_described(id: &str, broker: BrokerId, group: &DescribedGroup, report: &mut CheckReport) {
    let members = group.members.len();
    let is_foreign = members > 0
        && (&*group.protocol_type != PROTOCOL_TYPE
            || !["", PROTOCOL].contains(&&*group.protocol_data));
    if is_foreign {
        let found = format!(
            "{id} has {members} members from another application, with protocol {} {}",
            group.protocol_type, group.protocol_data
        );
        let remedy = "set group.id to a group that only truemirror uses";
        report.fail(GROUP, found, remedy);
        return;
    }

    report.ok(
        GROUP,
        format!("{id}, coordinated by broker {broker}, current members: {members}"),
    );
    loopback(group, report);
}

/// Warns if members run on several hosts and some advertise a loopback address, which the other
/// hosts cannot use.
fn loopback(group: &DescribedGroup, report: &mut CheckReport) {
    const CHECK: &str = "listener.advertised";
    let hosts: BTreeSet<&str> = group
        .members
        .iter()
        .map(|member| &*member.client_host)
        .collect();
    let advertised = group.members.iter().filter_map(loopback_of);
    let advertised: Vec<String> = advertised.collect();
    if hosts.len() < 2 || advertised.is_empty() {
        return;
    }

    let found = format!(
        "truemirror runs on {} hosts, but other hosts cannot reach the loopback address that \
         these processes advertise: {}",
        hosts.len(),
        some(&advertised)
    );
    let remedy = "set listener.bind and listener.advertised of each process to an address that the \
                  other hosts can reach, then restart it";
    report.warn(CHECK, found, remedy);
}

/// Name and address of a member that advertises a loopback address.
fn loopback_of(member: &DescribedGroupMember) -> Option<String> {
    let subscription: ConsumerProtocolSubscription = decode(member.member_metadata.clone()).ok()?;
    let data: MemberData = decode(subscription.user_data?).ok()?;
    let address = data.host.parse::<IpAddr>();
    let is_loopback = &*data.host == "localhost" || address.is_ok_and(|ip| ip.is_loopback());
    is_loopback.then(|| format!("{} at {}:{}", data.sidecar_id, data.host, data.port))
}

/// Checks that brokers accept the session timeout. `configs` are the configs of one broker.
pub(super) fn session(
    group: &config::Group,
    broker: BrokerId,
    configs: &Configs,
    report: &mut CheckReport,
) {
    const MIN: &str = "group.min.session.timeout.ms";
    const MAX: &str = "group.max.session.timeout.ms";
    let configured = group.session_timeout;
    let limit = |key: &str| {
        let value = configs.get(key)?.value.as_deref()?;
        value.parse().ok().map(Duration::from_millis)
    };

    let min = limit(MIN);
    let max = limit(MAX);
    let is_too_short = min.is_some_and(|min| configured < min);
    let is_too_long = max.is_some_and(|max| configured > max);

    let shown = |limit: Option<Duration>| {
        limit.map_or_else(
            || "unknown".to_owned(),
            |limit| format_duration(limit).to_string(),
        )
    };
    let range = format!(
        "{}; broker {broker} allows {} to {}",
        format_duration(configured),
        shown(min),
        shown(max)
    );

    if is_too_short || is_too_long {
        let key = if is_too_short { MIN } else { MAX };
        report.fail(
            SESSION,
            range,
            format!("change group.session_timeout, or {key} on all brokers"),
        );
    } else {
        report.ok(SESSION, range);
    }
}

#[cfg(test)]
mod tests {
    use truemirror_kafka::admin::{ConfigEntry, ConfigSource};
    use truemirror_wire::consumer_protocol::encode;

    use super::super::report::CheckResult;
    use super::*;

    fn configs(min: &str, max: &str) -> Configs {
        let entry = |value: &str| ConfigEntry {
            value: Some(value.into()),
            source: ConfigSource(5),
            default: None,
            read_only: true,
        };
        Configs::from([
            ("group.min.session.timeout.ms".into(), entry(min)),
            ("group.max.session.timeout.ms".into(), entry(max)),
        ])
    }

    #[test]
    fn the_session_timeout_must_be_within_the_brokers_limits() {
        for (configs, wanted, message) in [
            (configs("6000", "1800000"), CheckResult::Ok, "6s to 30m"),
            (configs("10000", "10000"), CheckResult::Ok, "10s to 10s"),
            (Configs::new(), CheckResult::Ok, "unknown to unknown"),
            (configs("10001", "1800000"), Fail, "10s 1ms"),
            (configs("6000", "9999"), Fail, "9s 999ms"),
        ] {
            let group = config::Group {
                id: "g".to_owned(),
                member_id: None,
                session_timeout: Duration::from_secs(10),
            };
            let mut report = CheckReport::new("m");
            session(&group, BrokerId(1), &configs, &mut report);
            let row = &report.rows[0];
            assert_eq!(row.result, wanted, "{row:?}");
            assert!(row.found.contains(message), "{row:?}");
        }
    }

    #[test]
    fn a_group_used_by_another_application_fails() {
        let group = |protocol: &'static str, members: usize| {
            DescribedGroup::default()
                .with_protocol_type("consumer".into())
                .with_protocol_data(protocol.into())
                .with_members(vec![DescribedGroupMember::default(); members])
        };
        for (group, wanted) in [
            (group("truemirror", 2), CheckResult::Ok),
            (group("", 0), CheckResult::Ok),
            (group("range", 0), CheckResult::Ok),
            (group("range", 1), Fail),
        ] {
            let mut report = CheckReport::new("m");
            check_described("g", BrokerId(1), &group, &mut report);
            assert_eq!(report.rows[0].result, wanted, "{group:?}");
        }
    }
    #[test]
    fn a_loopback_address_is_a_warning_if_members_run_on_several_hosts() {
        let member = |client_host: &'static str, host: &str| {
            let data = MemberData {
                sidecar_id: "one".into(),
                host: host.into(),
                port: 9494,
                ..MemberData::default()
            };
            let check_described = ConsumerProtocolSubscription {
                user_data: Some(encode(&data).unwrap()),
                ..ConsumerProtocolSubscription::default()
            };
            DescribedGroupMember::default()
                .with_client_host(client_host.into())
                .with_member_metadata(encode(&check_described).unwrap())
        };
        for (members, warns) in [
            ([("/10.0.0.1", "127.0.0.1"), ("/10.0.0.2", "b")], true),
            ([("/10.0.0.1", "::1"), ("/10.0.0.2", "b")], true),
            ([("/10.0.0.1", "localhost"), ("/10.0.0.2", "b")], true),
            ([("/10.0.0.1", "a"), ("/10.0.0.2", "b")], false),
            (
                [("/10.0.0.1", "127.0.0.1"), ("/10.0.0.1", "127.0.0.1")],
                false,
            ),
        ] {
            let members_there = members.map(|(from, host)| member(from, host));
            let group = DescribedGroup::default().with_members(members_there.into());
            let mut report = CheckReport::new("m");
            loopback(&group, &mut report);
            let found: Vec<CheckResult> = report.rows.iter().map(|row| row.result).collect();
            let wanted = if warns {
                vec![CheckResult::Warn]
            } else {
                vec![]
            };
            assert_eq!(found, wanted, "{members:?}");
        }
    }
}
