//! A simulated scenario in which a mirror runs on three hosts, and network paths between hosts and
//! brokers fail. One host keeps all its connectivity, so mirroring, a planned switch to the other
//! cluster and a failover must work as if that host ran alone.

use tokio::time::sleep;
use tracing::info;

use super::Operator;
use crate::chance::{below, chance, millis_below, one_of};
use crate::journey::deployment::Outcome;
use crate::journey::world::World;
use crate::network::{self, Cut};

impl<'w> Operator<'w> {
    pub(in crate::journey) async fn lose_paths(world: &'w World) {
        network::start();
        let mut operator = Self::new(world);
        let mirror = &world.mirrors[0];
        let mut hosts = mirror.borrow_mut().use_three_hosts();
        hosts.rotate_left(below(3));

        operator.start_applications();
        world.mirrors[1].borrow_mut().is_installed = true;
        if chance(15) {
            cut(world, hosts);
        }
        Box::pin(operator.start_mirrors()).await;

        for _ in 0..=below(3) {
            if chance(20) {
                info!("all paths are back");
                network::change(std::collections::BTreeMap::clear);
            }
            cut(world, hosts);
            sleep(millis_below(one_of(&[1_000, 20_000]))).await;
            operator.judge_chain("after a cut").await;
        }

        if chance(60) {
            Box::pin(operator.await_equal_copies()).await;
            operator
                .repeat_command(mirror, "describe", |shown: &Outcome| {
                    shown.is_done() && !shown.output.contains("b: the source is unreachable")
                })
                .await;
        }

        let repairs = mirror.borrow().settings().on_divergence != "fail";
        if repairs && chance(50) {
            Box::pin(operator.lose_active_cluster()).await;
        } else {
            Box::pin(operator.switch()).await;
        }
        Box::pin(operator.await_equal_copies()).await;
    }
}

/// Breaks random network paths, except those of the first host.
fn cut(world: &World, hosts: [u16; 3]) {
    let brokers = |at: usize| world.clusters[at].ports();
    let host = one_of(&hosts[1..]);
    let kind = one_of(&[Cut::Silent, Cut::Refused]);
    let paths: Vec<_> = match below(4) {
        0 => brokers(0).into_iter().map(|port| (host, port)).collect(),
        1 => vec![(host, one_of(&brokers(below(2))))],
        2 => vec![(host, one_of(&hosts))],
        _ => hosts.map(|from| (from, host)).into(),
    };

    info!(?paths, ?kind, "a path is cut");
    network::change(|cuts| {
        cuts.extend(
            paths
                .into_iter()
                .filter(|(from, to)| from != to)
                .map(|path| (path, kind)),
        )
    });
}
