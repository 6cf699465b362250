//! Detects whether a cluster has tiered storage enabled, and computes the configs that a mirrored
//! topic on that cluster needs to be tiered like its source. It changes no topic.

use tokio::sync::OnceCell;
use truemirror_config::NamePatterns;
use truemirror_domain::topics::desired::{SourceConfigs, Values};
use truemirror_domain::topics::tiering::{is_tiered, missing_tiering};

use super::broker_settings::broker_settings;
use crate::cluster::Cluster;

/// The tiered storage support of a cluster. It queries a broker at most once, and only when a topic
/// is tiered.
pub struct TieredStorage {
    cluster: Cluster,
    is_enabled: OnceCell<Option<bool>>,
}

impl TieredStorage {
    pub fn of(cluster: &Cluster) -> Self {
        Self {
            cluster: cluster.clone(),
            is_enabled: OnceCell::new(),
        }
    }

    /// Whether the cluster has tiered storage enabled. `None` if the brokers do not show their
    /// configs.
    pub async fn is_enabled(&self) -> Option<bool> {
        let ask = async || {
            let settings = broker_settings(&self.cluster).await?;
            let setting = settings.get("remote.log.storage.system.enable");
            Some(setting.is_some_and(|setting| setting.value.as_deref() == Some("true")))
        };
        *self.is_enabled.get_or_init(ask).await
    }

    /// Returns the configs that a mirrored topic on this cluster still needs to be tiered like its
    /// source. `copy` has the topic's current values. The result is empty if the cluster is known
    /// to have no tiered storage. If that is unknown, the configs are still returned, and a
    /// rejection of them is reported like any other.
    #[truemirror_host::boxed]
    pub async fn missing_configs(
        &self,
        source: &SourceConfigs,
        copy: &Values,
        config_exclude: &NamePatterns,
    ) -> Values {
        let mut missing = missing_tiering(source, copy, |key| config_exclude.matches(key));
        if !missing.is_empty() && !is_tiered(copy) && self.is_enabled().await == Some(false) {
            missing.clear();
        }
        missing
    }
}
