//! The step of `truemirror init` that warns if the latency to the source is too high for
//! `limits.memory`: a distant source needs more data in flight for the same throughput. It does not
//! raise the limit itself, because operators size their containers by it.

use truemirror_config::{Config, Mirror};
use truemirror_inventory::Endpoint;
use truemirror_preflight::survey::connect;
use truemirror_preflight::survey::distance::measure;

use super::names::ClusterName;
use super::{InitError, print};

/// Measures the latency and prints the warning. Prints nothing if the limit is enough, or if the
/// source does not respond.
pub(super) async fn report(
    config: &Config,
    mirror: &Mirror,
    name: &ClusterName,
) -> Result<(), InitError> {
    let Ok(source) = connect(Endpoint::source(config, mirror)).await else {
        return Ok(());
    };
    let shortage = measure(config, mirror, &source).await;
    source.cluster.close().await;

    let Some(shortage) = shortage else {
        return Ok(());
    };
    print(&format!(
        "{name} has a high latency from this host:\n  {}\n  {}\n",
        shortage.found, shortage.remedy
    ))
}
