//! Simulated scenarios in which the repair of a diverged topic waits for an operator's approval for
//! longer than the retention of either cluster. The records that only the standby has must not be
//! lost during the wait.

use std::time::Duration;

use tokio::time::sleep;
use tracing::info;
use truemirror_domain::types::TopicPartition;

use super::Life;
use crate::chance::chance;
use crate::journey::world::Events;

/// Within this time, truemirror detects a divergence and saves the diverged records to a rescue
/// topic, if no faults are injected.
const REACTION_TIME: Duration = Duration::from_secs(90);

/// A record that is written to the failed cluster this long after a failover is clearly not one of
/// the records that the failover has lost.
const AFTER_FAILOVER: Duration = Duration::from_secs(30);

impl Life<'_> {
    /// Writes a record to the standby as a superuser. Then retention moves the active cluster's log
    /// start offset past the offset of that record.
    pub(super) async fn outlive_retention_of_active_cluster(&mut self, name: &str) {
        let active = self.used[name].side;
        self.settle().await;
        let standby = &self.world.clusters[1 - active];
        if !standby.state().topics.contains_key(name) {
            return;
        }

        self.produce(&TopicPartition::new(name, 0), 1 - active);
        self.leave_unattended().await;
        for _ in 0..3 {
            self.write(name, active);
        }
        self.apply_retention_up_to(name, active, |_, end| end);

        if chance(50) {
            self.world.mirrors[active].borrow_mut().kill_all();
        }
        self.settle().await;
    }

    /// Lets a failed cluster return with two records that the other one lacks: one written just
    /// before it failed, and one written well after the failover. Then its own retention deletes
    /// both.
    pub(super) async fn outlive_retention_of_standby(&mut self, name: &str) {
        let failed = self.main;
        let partition = TopicPartition::new(name, 0);
        self.settle().await;

        let lost = self.produce(&partition, failed);
        self.kill(failed).await;
        self.fail_over(1 - failed).await;
        sleep(AFTER_FAILOVER).await;
        let late = self.produce(&partition, failed);
        self.revive(failed).await;
        self.leave_unattended().await;

        let reverse_mirror = &self.world.mirrors[1 - failed];
        let describing = reverse_mirror.borrow().command("describe --json");
        let awaits_approval = describing.await.output.contains("repair-given-up");
        let is_protected = awaits_approval && reverse_mirror.borrow().settings().rescue;
        self.apply_retention_up_to(name, failed, |_, end| end);

        let kept = self.world.records();
        assert!(
            !is_protected || lost.iter().chain(&late).all(|record| kept.contains(record)),
            "records of {name} have expired while their repair was waiting"
        );
    }

    async fn leave_unattended(&self) {
        info!("no operator responds");
        let events = self.world.events.replace(Events::None);
        sleep(REACTION_TIME).await;
        self.world.events.set(events);
    }
}
