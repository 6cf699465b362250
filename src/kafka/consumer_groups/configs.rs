//! The requests that read and change group-level configs, which exist in Kafka 4.0 and later. The
//! caller decides which configs to sync.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::try_join_all;
use kafka_protocol::messages::{DescribeGroupsRequest, ListConfigResourcesRequest};
use truemirror_domain::topics::desired::{ConfigChange, Values};
use truemirror_wire::error_code::ErrorCode;

use crate::admin::{
    AdminError, AlterMode, ConfigSource, Configs, Refusal, alter_configs, describe, left_out,
};
use crate::cluster::{Cluster, Lane};
use crate::consumer_groups::offsets::{GroupCallError, list_groups};
use crate::network::connection::{Connection, RequestError};

/// `ConfigResource.Type.GROUP`.
const GROUP: i8 = 32;

/// `DYNAMIC_GROUP_CONFIG`.
const SET_FOR_GROUP: ConfigSource = ConfigSource(8);

/// No request reveals whether a broker supports group configs, but this version of DescribeGroups
/// came with the same release.
const DESCRIBE_GROUPS_OF_KAFKA_4: i16 = 6;

/// The configs that are explicitly set for each group, or the broker's error.
pub type GroupConfigs = BTreeMap<Arc<str>, Result<Values, Refusal>>;

/// Reads the configs of the selected groups that have any, or that are in `further_groups`. `None`
/// if the cluster is too old.
///
/// # Errors
/// [`GroupCallError`].
pub async fn find_group_configs(
    cluster: &Cluster,
    is_selected: impl Fn(&str) -> bool + Send,
    further_groups: impl Iterator<Item = Arc<str>> + Send,
    timeout: Duration,
) -> Result<Option<GroupConfigs>, GroupCallError> {
    let connection = cluster.any(Lane::Groups).await?;
    if !knows_group_configs(&connection) {
        return Ok(None);
    }

    let mut groups = match groups_with_configs(&connection, timeout).await? {
        Some(groups) => groups,
        None => configurable_groups(cluster, timeout).await?,
    };
    groups.extend(further_groups);
    let groups: Vec<_> = groups
        .into_iter()
        .filter(|group| is_selected(group))
        .collect();
    Ok(Some(read_own_configs(&connection, &groups, timeout).await?))
}

/// Reads the configs of these groups. `None` if the cluster is too old.
///
/// # Errors
/// [`GroupCallError`].
pub async fn read_group_configs(
    cluster: &Cluster,
    groups: &[Arc<str>],
    timeout: Duration,
) -> Result<Option<GroupConfigs>, GroupCallError> {
    let connection = cluster.any(Lane::Groups).await?;
    if !knows_group_configs(&connection) {
        return Ok(None);
    }
    Ok(Some(read_own_configs(&connection, groups, timeout).await?))
}

/// True from Kafka 4.0 on.
pub fn knows_group_configs(connection: &Connection) -> bool {
    connection.offers::<DescribeGroupsRequest>(DESCRIBE_GROUPS_OF_KAFKA_4)
}

/// Lists the groups that have configs. `None` before Kafka 4.1, or if truemirror lacks the
/// DescribeConfigs permission on the cluster.
async fn groups_with_configs(
    connection: &Connection,
    timeout: Duration,
) -> Result<Option<BTreeSet<Arc<str>>>, RequestError> {
    if connection
        .version_of::<ListConfigResourcesRequest>()
        .is_err()
    {
        return Ok(None);
    }

    let request = ListConfigResourcesRequest::default().with_resource_types(vec![GROUP]);
    let response = connection.call(&request, timeout).await?;
    if !ErrorCode(response.error_code).is_none() {
        return Ok(None);
    }

    let resources = response.config_resources.iter();
    let groups = resources.map(|resource| resource.resource_name.as_str().into());
    Ok(Some(groups.collect()))
}

/// The existing groups on which configs have an effect: all but classic groups.
async fn configurable_groups(
    cluster: &Cluster,
    timeout: Duration,
) -> Result<BTreeSet<Arc<str>>, GroupCallError> {
    let leaders = cluster.leaders();
    let requested = leaders.brokers.keys().map(async |broker| {
        list_groups(&cluster.broker(*broker, Lane::Groups).await?, timeout).await
    });
    let listed = try_join_all(requested).await?.into_iter().flatten();
    Ok(listed
        .filter(|group| {
            !group.group_type.is_empty() && !group.group_type.eq_ignore_ascii_case("classic")
        })
        .map(|group| group.group_id.as_str().into())
        .collect())
}

async fn read_own_configs(
    connection: &Connection,
    groups: &[Arc<str>],
    timeout: Duration,
) -> Result<GroupConfigs, RequestError> {
    let described = describe(connection, GROUP, groups, None, timeout).await?;
    let own = described.into_iter();
    Ok(own
        .map(|(group, configs)| (group, configs.map(own_values)))
        .collect())
}

fn own_values(configs: Configs) -> Values {
    configs
        .into_iter()
        .filter(|(_, entry)| entry.source == SET_FOR_GROUP)
        .filter_map(|(key, entry)| Some((key, entry.value?)))
        .collect()
}

/// Sets configs of a group, `None` for the broker's default. The broker makes all changes or none.
///
/// # Errors
/// See [`AdminError`].
pub async fn alter_group_configs(
    connection: &Connection,
    group: &Arc<str>,
    changes: &[ConfigChange],
    timeout: Duration,
) -> Result<Result<(), Refusal>, AdminError> {
    let resources = [(group, changes)];
    let mut results =
        alter_configs(connection, GROUP, resources, AlterMode::Apply, timeout).await?;

    let response = results.remove(group);
    response.ok_or_else(|| left_out("IncrementalAlterConfigs", group))
}

/// The groups among these whose configs the principal may not change. Changes nothing.
///
/// # Errors
/// [`GroupCallError`].
pub async fn denied_to_alter(
    cluster: &Cluster,
    groups: &[Arc<str>],
    timeout: Duration,
) -> Result<Vec<Arc<str>>, GroupCallError> {
    let connection = cluster.any(Lane::Control).await?;
    let unchanged: Vec<(_, &[ConfigChange])> =
        groups.iter().map(|group| (group, &[][..])).collect();
    let results = alter_configs(
        &connection,
        GROUP,
        unchanged,
        AlterMode::ValidateOnly,
        timeout,
    )
    .await?;

    let denied = results.into_iter().filter(|(_, response)| {
        let refusal = response.as_ref().err();
        refusal.is_some_and(|refusal| refusal.code == ErrorCode::GROUP_AUTHORIZATION_FAILED)
    });
    Ok(denied.map(|(group, _)| group).collect())
}
