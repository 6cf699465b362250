//! The state transitions of the model checker for a pair. Each event is one atomic step of a
//! daemon, an operator or an application, and either gives a new state or violates an invariant.
//!
//! Each site has one daemon, and its mirror replicates into that site's cluster.

use std::sync::Arc;

use truemirror_domain::failback::planner::{Act, Plan, TopicPlan, plan};
use truemirror_domain::failback::snapshot::{
    self, Direction, HeldConfigs, Link, Snapshot, TopicFacts,
};
use truemirror_domain::shard::{Command, FenceChange, StopOptions};
use truemirror_domain::state_topic::commands::{Commands, PromotionCause};
use truemirror_domain::state_topic::notes::Note;
use truemirror_domain::state_topic::values::TopicValue;
use truemirror_domain::topics::ending::{has_ended, is_gone};
use truemirror_domain::types::TopicId;

use super::site::{Log, MIRROR, Site, TOPIC, Take};

pub(super) const REMOVES_RECORDS: &str =
    "a repair removes records at the cluster of the last command";
const LOCKS_OUT: &str = "a fence locks the applications out";
const FAILOVER_FAILS: &str = "a failover does not make the topic writable";
const TWO_MIRRORS: &str = "both mirrors have the topic";

/// The value of a record that was written to the standby by mistake.
const STRAY: u8 = u8::MAX;

/// How often each event may still happen.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Budget {
    pub(super) commands: u8,
    pub(super) writes: u8,
    pub(super) stray_writes: u8,
    pub(super) restarts: u8,
    /// How often the topic may be made writable manually.
    pub(super) releases: u8,
    pub(super) new_topics: u8,
    pub(super) rebuilds: u8,
}

fn spend(count: &mut u8) -> Option<()> {
    *count = count.checked_sub(1)?;
    Some(())
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Event {
    /// The daemon reads the other site's state topic.
    ReadPair,
    /// The daemon starts the turn that it has claimed, or withdraws the claim.
    Settle,
    /// The daemon finds that the topic was made writable manually, and stops mirroring it.
    Release,
    /// The daemon makes the topic writable after mirroring has stopped.
    Restore,
    /// The daemon removes the state records of a topic that is gone.
    Forget,
    /// The daemon updates its records of commands, after reading the other site's.
    StoreCommands,
    Claim,
    Copy,
    /// The daemon adds the write fence on the standby.
    Fence,
    /// The daemon removes the records that only the standby has.
    Repair,

    /// The operator configures the new ID of the other cluster, which was rebuilt.
    AcceptCluster,
    /// The operator runs `truemirror start` at this site, which resolves a conflict by making the
    /// other site active.
    Start,

    Failover,
    Switch,
    Write,
    /// A producer writes to the standby.
    StrayWrite,
    Restart,
    /// The operator makes the topic writable without truemirror.
    ReleaseByHand,
    CreateTopicAgain,
    Rebuild,
}

impl Event {
    /// All events: first the steps of the daemon, then the operator's remedies, then commands and
    /// faults.
    pub(super) const ALL: [Self; 20] = [
        Self::ReadPair,
        Self::Settle,
        Self::Release,
        Self::Restore,
        Self::Forget,
        Self::StoreCommands,
        Self::Claim,
        Self::Copy,
        Self::Fence,
        Self::Repair,
        Self::AcceptCluster,
        Self::Start,
        Self::Failover,
        Self::Switch,
        Self::Write,
        Self::StrayWrite,
        Self::Restart,
        Self::ReleaseByHand,
        Self::CreateTopicAgain,
        Self::Rebuild,
    ];
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct World {
    pub(super) sites: [Site; 2],
    pub(super) budget: Budget,
    /// The site that the clients use: that of the last successful command.
    pub(super) clients: usize,
    /// The site that clients use for new topics: that of the last command for all topics.
    new_clients: usize,
    /// A logical clock that advances with each command.
    pub(super) now_ms: i64,
    /// How far the clock of each site is ahead.
    pub(super) clock_offsets_ms: [i64; 2],
    /// Counts the topics that administrators have created.
    generation: u8,
}

/// The next state, or the invariant that the event violates.
type Outcome = Result<World, &'static str>;

/// `None` if the event is not possible now.
type Applied = Option<Result<(), &'static str>>;

const DONE: Applied = Some(Ok(()));

fn require(condition: bool) -> Option<()> {
    condition.then_some(())
}

impl World {
    /// A pair before its first start. The first site has an empty topic.
    pub(super) fn new(budget: Budget) -> Self {
        let mut world = Self {
            sites: Default::default(),
            budget,
            clients: 0,
            new_clients: 0,
            now_ms: 0,
            clock_offsets_ms: [0; 2],
            generation: 0,
        };
        world.create_topic(0);
        world
    }

    /// True if the standby has the records of the active cluster, and the applications can write.
    pub(super) fn is_ready(&self) -> bool {
        let is_ready_with = |active: usize| {
            let source = &self.sites[active];
            let standby = &self.sites[1 - active];
            let records = |site: &Site| site.log.as_ref().map(|log| log.records.clone());
            standby.stored.is_copying()
                && !standby.has_lost_configs
                && !standby.is_halted
                && records(standby) == records(source)
                && !source.stored.is_unfinished()
                && !source.is_halted
                && !source.is_fenced
        };
        is_ready_with(self.clients)
    }

    /// Returns the next step if no more faults happen: the first step of a daemon that changes
    /// something, or else an operator's remedy. That operator knows where the clients are, and does
    /// not move them.
    pub(super) fn next_without_faults(&self) -> Option<(usize, Event, Outcome)> {
        for event in Event::ALL {
            for site_index in 0..2 {
                let moves_clients = event == Event::Start && site_index == self.clients;
                if let Some(outcome) = self.after(site_index, event)
                    && !moves_clients
                {
                    return Some((site_index, event, outcome));
                }
            }
        }
        None
    }

    /// Returns the outcome of an event at a site; `None` if the event is not possible, or changes
    /// nothing.
    pub(super) fn after(&self, site_index: usize, event: Event) -> Option<Outcome> {
        let mut next = self.clone();
        if let Err(law) = next.apply(site_index, event)? {
            return Some(Err(law));
        }

        let has_topic = |site: &Site| site.stored.is_unfinished() && !site.is_halted;
        if next.sites.iter().all(has_topic) {
            return Some(Err(TWO_MIRRORS));
        }
        (next != *self).then_some(Ok(next))
    }

    fn apply(&mut self, site_index: usize, event: Event) -> Applied {
        match event {
            Event::ReadPair => self.read_pair(site_index).and(DONE),
            Event::Claim => self.claim(site_index),
            Event::Start => self.start(site_index),
            Event::Settle => self.settle(site_index),
            Event::Copy => self.copy(site_index),
            Event::Restore => self.restore(site_index).and(DONE),
            Event::Fence => self.fence(site_index),
            Event::Repair => self.repair(site_index),
            Event::Release => self.release(site_index),
            Event::StoreCommands => self.store_commands(site_index),
            Event::Forget => self.forget(site_index),
            Event::AcceptCluster => self.accept_cluster(site_index),
            Event::Failover => self.move_clients(site_index, PromotionCause::Failover),
            Event::Switch => self.switch(site_index),
            Event::Write => self.write(site_index),
            Event::StrayWrite => self.write_stray(site_index),
            Event::ReleaseByHand => self.release_by_hand(site_index),
            Event::CreateTopicAgain => self.create_topic_again(site_index),
            Event::Rebuild => self.rebuild(site_index),
            Event::Restart => {
                spend(&mut self.budget.restarts)?;
                self.sites[site_index].restart();
                DONE
            }
        }
    }

    pub(super) fn snapshot(&self, site_index: usize) -> Snapshot {
        let here = &self.sites[site_index];
        let there = &self.sites[1 - site_index];
        let view = here.view.clone().unwrap_or_default();
        let link = match here.view {
            None => Link::Unreadable,
            Some(_) if there.is_halted => Link::OtherCluster,
            Some(_) => Link::Mutual,
        };

        let facts = TopicFacts {
            source: view.facts(there.log.as_ref()),
            destination: here.stored.facts(here.log.as_ref()),
            is_selected: true,
            held_configs: if here.stored.was_held() && here.has_lost_configs {
                HeldConfigs::Removed
            } else {
                HeldConfigs::Untouched
            },
            is_chosen: here.stored.is_chosen,
            has_permit: false,
            finished_on: None,
            is_deselected: false,
        };
        Snapshot {
            link,
            topics: [(Arc::clone(&TOPIC), facts)].into(),
            source_commands: view.new_topics,
            destination_commands: here.stored.new_topics,
            first_active: [Direction::Destination, Direction::Source][site_index],
            is_switching_all: false,
            state_topics: Default::default(),
        }
    }

    fn plan(&self, site_index: usize) -> Plan {
        plan(&self.snapshot(site_index))
    }

    fn topic_plan(&self, site_index: usize) -> TopicPlan {
        self.plan(site_index).topics[&*TOPIC]
    }

    pub(super) const fn clock_ms(&self, site_index: usize) -> i64 {
        self.now_ms + self.clock_offsets_ms[site_index]
    }

    /// Builds a command at this site. A real command does not fetch the source's topics, so the
    /// source's log is unknown to it.
    fn command(&mut self, site_index: usize, cause: PromotionCause) -> Command {
        let mut snapshot = self.snapshot(site_index);
        for facts in snapshot.topics.values_mut() {
            facts.source.log = snapshot::Log::Unknown;
        }

        self.now_ms += 1;
        let now_ms = self.clock_ms(site_index);
        Command {
            cause,
            now_ms,
            is_for_all: cause != PromotionCause::Release,
            generation: snapshot.next_generation(now_ms),

            snapshot,
        }
    }

    fn read_pair(&mut self, site_index: usize) -> Option<()> {
        require(!self.sites[site_index].is_halted)?;
        let theirs = self.sites[1 - site_index].stored.as_read_by_pair();

        let site = &mut self.sites[site_index];
        site.view = Some(theirs);
        if let Some(take) = &mut site.take {
            take.has_read = true;
        }
        Some(())
    }

    /// Returns the `Commands` state record for a new turn, if the process may start one according
    /// to its view of the other site.
    fn due_turn(&self, site_index: usize, is_by_operator: bool) -> Option<Commands> {
        let planned = self.topic_plan(site_index);
        require(is_by_operator || planned.act == Act::Claim)?;
        planned.next_turn
    }

    fn begin_take(&mut self, site_index: usize, is_by_operator: bool) -> Applied {
        let site = &mut self.sites[site_index];
        require(site.take.is_none())?;
        site.stored
            .decide(|draft| draft.claim_topic(&MIRROR, &TOPIC))?;
        site.take = Some(Take {
            is_by_operator,
            has_read: false,
        });
        DONE
    }

    /// The daemon claims the topic if its turn is due. It also does so if a killed process has left
    /// a claim behind, so that this claim is either confirmed or withdrawn.
    fn claim(&mut self, site_index: usize) -> Applied {
        let record = self.sites[site_index].stored.record.as_ref();
        let has_claim = record.is_some_and(|record| record.claim.is_some());
        require(has_claim || self.due_turn(site_index, false).is_some())?;
        self.begin_take(site_index, false)
    }

    fn start(&mut self, site_index: usize) -> Applied {
        require(
            self.sites[1 - site_index].log.is_some()
                && !self.sites[site_index].stored.is_unfinished(),
        )?;

        // The operator runs `start` only if `status`, which reads both state topics, suggests it.
        let mut read = self.clone();
        read.read_pair(0);
        read.read_pair(1);
        let prints_command = |site_index: usize| {
            let act = read.topic_plan(site_index).act;
            matches!(act, Act::Wait(reason) if reason.needs_operator())
        };
        require((0..2).any(prints_command))?;

        self.read_pair(site_index)?;
        self.due_turn(site_index, true)?;
        self.begin_take(site_index, true)
    }

    fn settle(&mut self, site_index: usize) -> Applied {
        let take = self.sites[site_index]
            .take
            .take()
            .filter(|take| take.has_read)?;
        let mut turn = self.due_turn(site_index, take.is_by_operator);
        if take.is_by_operator && turn.is_some() {
            self.now_ms += 1;
            let snapshot = self.snapshot(site_index);
            let generation = snapshot.next_generation(self.clock_ms(site_index));
            turn = turn.map(|turn| turn.raised_to(generation));
        }
        let continues = self.topic_plan(site_index).phase_of_pair.has_turn();

        let site = &mut self.sites[site_index];
        let theirs = site.view.as_ref().and_then(|view| view.record.clone());
        let is_started = site.stored.decide(|draft| {
            let is_started = draft.settle_claim(&MIRROR, &TOPIC, 0, turn);
            if let Some(theirs) = theirs
                && is_started
                && continues
            {
                draft.continue_topics(&MIRROR, &TOPIC, &theirs);
            }
            if is_started && take.is_by_operator {
                draft.set_note(&MIRROR, &TOPIC, Note::Chosen);
            }
            is_started
        });

        if is_started && take.is_by_operator {
            self.clients = 1 - site_index;
        }
        DONE
    }

    fn create_topic(&mut self, site_index: usize) {
        self.sites[site_index].log = Some(Log {
            id: TopicId([1 + self.generation * 2 + u8::from(site_index == 1); 16]),
            records: Vec::new(),
        });
    }

    /// Returns the logs of the mirror's source and destination. `None` if the process has not read
    /// the other site's state topic yet, or if the source topic has been replaced.
    fn copied_logs(&self, site_index: usize) -> Option<(&Log, Option<&Log>)> {
        let site = &self.sites[site_index];
        let source = self.sites[1 - site_index].log.as_ref()?;
        let is_replaced = |record: &TopicValue| {
            record.is_held() && is_gone(record.source_topic_id, Some(source.id))
        };

        require(site.view.is_some() && !site.stored.record.as_ref().is_some_and(is_replaced))?;
        Some((source, site.log.as_ref()))
    }

    fn copy(&mut self, site_index: usize) -> Applied {
        let site = &self.sites[site_index];
        let is_stopped = site.stored.record.is_some() && !site.stored.is_copying();
        require(!is_stopped)?;
        require(self.topic_plan(site_index).act == Act::Copy)?;

        let (source, destination) = self.copied_logs(site_index)?;
        require(destination.is_none_or(|copy| source.records.starts_with(&copy.records)))?;
        let source = source.clone();
        if destination.is_none() {
            self.create_topic(site_index);
        }

        let site = &mut self.sites[site_index];
        let copy = site.log.as_mut()?;
        copy.records = source.records;
        let held = TopicValue {
            source_topic_id: source.id,
            destination_topic_id: copy.id,
            restored_configs: vec![("retention.ms".into(), None)],
            ..TopicValue::default()
        };
        site.stored.decide(|draft| {
            draft.remember_within_turn(&MIRROR, &TOPIC, held);
            draft.note_held(&MIRROR, &TOPIC);
        });
        site.has_lost_configs = false;
        DONE
    }

    /// Completes a switch or failover by restoring the topic's configs and removing the ACLs that
    /// block producers. It needs nothing of the other site.
    fn restore(&mut self, site_index: usize) -> Option<()> {
        let site = &mut self.sites[site_index];
        let mut record = site
            .stored
            .record
            .clone()
            .filter(TopicValue::is_to_be_given_back)?;
        record.restored_configs.clear();

        site.stored.decide(|draft| {
            draft.remember_within_turn(&MIRROR, &TOPIC, record);
            let change = FenceChange::Removed(vec!["User:application".into()]);
            draft.change_fences(&MIRROR, vec![(Arc::clone(&TOPIC), change)]);
        });
        site.is_fenced = false;
        Some(())
    }

    fn fence(&mut self, site_index: usize) -> Applied {
        require(self.sites[site_index].stored.is_copying() && !self.sites[site_index].is_fenced)?;
        self.read_pair(site_index)?;
        let standby = self.topic_plan(site_index).fence.ok()?;

        let change = FenceChange::Deny(standby, vec!["User:application".into()]);
        let site = &mut self.sites[site_index];
        site.stored
            .decide(|draft| draft.change_fences(&MIRROR, vec![(Arc::clone(&TOPIC), change)]));
        site.is_fenced = true;

        if site_index == self.clients {
            return Some(Err(LOCKS_OUT));
        }
        DONE
    }

    /// Truncates the records that only this site has. The real safety checks on the logs are left
    /// out, so choosing the right direction alone must protect the records.
    fn repair(&mut self, site_index: usize) -> Applied {
        require(self.sites[site_index].stored.is_copying())?;
        self.read_pair(site_index)?;
        require(self.topic_plan(site_index).repair.is_ok())?;

        let (source, copy) = self.copied_logs(site_index)?;
        let copy = copy?;
        let pairs = copy.records.iter().zip(&source.records);
        let common = pairs
            .take_while(|(copied, original)| copied == original)
            .count();
        require(common < copy.records.len())?;

        self.sites[site_index]
            .log
            .as_mut()?
            .records
            .truncate(common);
        if site_index == self.clients {
            return Some(Err(REMOVES_RECORDS));
        }
        DONE
    }

    fn release(&mut self, site_index: usize) -> Applied {
        require(
            self.sites[site_index].has_lost_configs
                && self.topic_plan(site_index).act == Act::Release,
        )?;
        let command = self.command(site_index, PromotionCause::Release);
        let stored = &mut self.sites[site_index].stored;
        stored.decide(|draft| draft.release_topics(&MIRROR, vec![Arc::clone(&TOPIC)], &command));
        DONE
    }

    fn store_commands(&mut self, site_index: usize) -> Applied {
        self.read_pair(site_index)?;
        let updates = self.plan(site_index).updates;
        require(!updates.is_empty())?;
        self.sites[site_index]
            .stored
            .decide(|draft| draft.update_commands(&MIRROR, updates));
        DONE
    }

    /// Removes the state record of a topic that is gone. A second call removes the state record of
    /// its commands.
    fn forget(&mut self, site_index: usize) -> Applied {
        let source = self.sites[1 - site_index].log.as_ref().map(|log| log.id);
        let site = &mut self.sites[site_index];
        let destination = site.log.as_ref().map(|log| log.id);

        if let Some(record) = &site.stored.record {
            require(!site.is_halted && has_ended(record, Some(source), destination, true))?;
            site.forget_topic();
        } else {
            let commands = site.stored.commands.take()?;
            require(commands.own.is_none() || is_gone(commands.topic_id, destination))?;
        }
        DONE
    }

    fn accept_cluster(&mut self, site_index: usize) -> Applied {
        let site = &mut self.sites[site_index];
        require(site.is_halted && !site.stored.is_unfinished())?;
        site.is_halted = false;
        site.forget_topic();
        site.restart();
        DONE
    }

    fn move_clients(&mut self, site_index: usize, cause: PromotionCause) -> Applied {
        require(self.sites[site_index].log.is_some())?;
        spend(&mut self.budget.commands)?;

        let command = self.command(site_index, cause);
        let site = &mut self.sites[site_index];
        let options = StopOptions {
            seen_offset: None,
            dry_run: false,
            is_for_all: true,
            raise_epochs: false,
        };
        let outcomes = site.stored.decide(|draft| {
            draft.stop_topics(
                &MIRROR,
                &[(Arc::clone(&TOPIC), None)],
                options,
                Some(&command),
            )
        });
        let is_accepted = outcomes.iter().all(Result::is_ok);

        self.clients = site_index;
        self.new_clients = site_index;

        let mut completed = self.clone();
        completed.restore(site_index);
        let site = &completed.sites[site_index];
        if !is_accepted || site.is_fenced || site.stored.is_unfinished() {
            return Some(Err(FAILOVER_FAILS));
        }
        DONE
    }

    /// A switch needs both sites to be reachable. Either the logs must be equal, or the clients
    /// must be at this site already.
    fn switch(&mut self, site_index: usize) -> Applied {
        require(self.budget.commands > 0)?;
        self.read_pair(site_index)?;
        let records =
            |site_index: usize| self.sites[site_index].log.as_ref().map(|log| &log.records);
        let is_complete = self.sites[site_index].stored.is_copying() && records(0) == records(1);
        require(match self.topic_plan(site_index).direction {
            Direction::Source => is_complete,
            Direction::Destination => true,
            Direction::Conflict | Direction::Open => false,
        })?;

        // The cause affects only messages, and using a single cause halves the number of states.
        self.move_clients(site_index, PromotionCause::Failover)
    }

    fn write(&mut self, site_index: usize) -> Applied {
        let site = &mut self.sites[site_index];
        let is_writable = !site.stored.is_unfinished() || site.has_lost_configs;
        require(site_index == self.clients && is_writable)?;
        spend(&mut self.budget.writes)?;
        site.log.as_mut()?.records.push(self.budget.writes);
        DONE
    }

    fn write_stray(&mut self, site_index: usize) -> Applied {
        let site = &mut self.sites[site_index];
        require(site_index != self.clients && !site.is_fenced)?;
        spend(&mut self.budget.stray_writes)?;
        site.log.as_mut()?.records.push(STRAY);
        DONE
    }

    /// The operator makes the topic writable manually, by removing its config overrides and ACLs.
    /// This is the runbook's last resort, for when no process runs at this site.
    fn release_by_hand(&mut self, site_index: usize) -> Applied {
        let site = &mut self.sites[site_index];
        require(site.stored.was_held())?;
        spend(&mut self.budget.releases)?;

        site.restart();
        site.has_lost_configs = true;
        site.is_fenced = false;
        self.clients = site_index;
        DONE
    }

    /// An administrator deletes the topic at both clusters, and creates it for the applications.
    fn create_topic_again(&mut self, site_index: usize) -> Applied {
        let is_starting = |site: &Site| site.take.is_some_and(|take| take.is_by_operator);
        // After `start`, or after the topic was made writable manually, its active cluster can
        // differ from that for new topics. Leave that case out.
        require(
            site_index == self.clients
                && site_index == self.new_clients
                && !self.sites.iter().any(is_starting),
        )?;
        spend(&mut self.budget.new_topics)?;

        self.generation += 1;
        self.sites[1 - site_index].log = None;
        self.create_topic(site_index);
        DONE
    }

    /// The standby loses its disks and gets another cluster id.
    fn rebuild(&mut self, site_index: usize) -> Applied {
        require(site_index != self.clients)?;
        spend(&mut self.budget.rebuilds)?;

        self.generation += 1;
        self.sites[site_index] = Site::default();
        let other = &mut self.sites[1 - site_index];
        other.is_halted = true;
        other.restart();
        DONE
    }
}
