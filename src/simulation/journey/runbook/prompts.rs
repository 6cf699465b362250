//! Switches whose operator takes time at the prompt, while anything may change and a second operator
//! may run any move. Three laws must hold:
//!
//! 1. After a fenced switch, no topic is writable on both clusters.
//! 2. A config that its owner has set before the confirmation is in force afterwards.
//! 3. Exit code 0 means that the named cluster is writable.

use std::time::Duration;

use tokio::time::sleep;
use tracing::info;
use truemirror_domain::side::{BySide, Side};
use truemirror_host::simulated::Terminal;

use super::Operator;
use super::switches::switch_words;
use crate::chance::{below, chance, millis_below, one_of};
use crate::journey::deployment::Outcome;
use crate::kafka::{APPLICATIONS, State};

const MOVES: [&str; 2] = ["switch --all --yes --timeout 20s", "failover --all --yes"];

impl Operator<'_> {
    /// Runs a command without its `--yes`. Time passes at the prompt, and `meanwhile` runs right
    /// before the confirmation.
    pub(super) async fn confirm_later(
        &self,
        words: &str,
        meanwhile: impl AsyncFnOnce(),
    ) -> Outcome {
        let terminal = Terminal::with_keyboard();
        let words = words.replace(" --yes", "");
        let mut running = Box::pin(self.copying().borrow().command_on(terminal.clone(), &words));
        tokio::select! {
            outcome = &mut running => return outcome,
            () = terminal.until_prompt() => {}
        }

        sleep(millis_below(one_of(&[100, 3_000, 15_000]))).await;
        meanwhile().await;
        info!("the operator confirms");
        terminal.type_line("yes");
        running.await
    }

    pub(super) fn change_anything(&self) {
        self.surprise_mirror();
        (0..below(3)).for_each(|_| self.world.applications.borrow_mut().change_config());
    }

    /// Runs a switch, and a second operator's move at its prompt or at one of its steps. The
    /// applications are stopped and their records mirrored, so no outcome may lose anything.
    pub(super) async fn switch_beside_second_operator(&mut self) {
        self.world.may_grow.set(false);
        Box::pin(self.await_equal_copies()).await;
        self.stop_applications();
        Box::pin(self.await_equal_copies()).await;

        let old = self.clusters().source;
        let fences = old.state().has_authorizer && chance(80);
        let words = one_of(&MOVES);
        let named = one_of(&[Side::Source, Side::Source, Side::Destination]);
        let is_at_prompt = chance(20);
        info!(fences, words, %named, is_at_prompt, "two operators move the applications");

        let log_start = self.world.story.len();
        let at_prompt = async || {
            if is_at_prompt {
                self.run_move(words, named).await;
            } else {
                self.world.applications.borrow_mut().change_config();
            }
        };
        let first = async {
            let outcome = self.confirm_later(&switch_words(fences), at_prompt).await;
            self.check_exit_code(&outcome, Side::Destination);
            outcome
        };
        let second = async {
            if !is_at_prompt && self.until_some_step(log_start).await {
                self.run_move(words, named).await;
            }
        };
        let (first, ()) = tokio::join!(Box::pin(first), Box::pin(second));

        // A second operator who names the new cluster may have moved the topics without a fence.
        let is_fenced_switch = fences && first.is_done() && named == Side::Source;
        if self.settled_side().await == Side::Destination && is_fenced_switch {
            let fenced = self.denials(old, APPLICATIONS);
            assert!(
                !fenced.contains(&false),
                "a topic is writable on both clusters"
            );
        }

        // Whichever command has won, the applications move.
        Box::pin(self.repeat_switch(false, None, None)).await;
        self.check(self.copying(), |clusters| {
            let lost = clusters.missing();
            assert!(lost.is_empty(), "two operators lose records: {lost:?}");
            clusters.has_owners_configs()
        })
        .unwrap_or_else(|fault| panic!("after the moves of two operators {fault}"));

        self.move_applications();
        Box::pin(self.await_turn()).await;
        self.world.may_grow.set(true);
    }

    /// Waits until a switch has begun since `log_start`, and has made some more changes. False if
    /// none begins.
    async fn until_some_step(&self, log_start: usize) -> bool {
        let new = self.clusters().destination;
        let has_begun = |_: &mut State| {
            let story = self.world.story.since(log_start);
            story.contains(r#"result="begun""#).then_some(())
        };
        if new
            .wait_for(Duration::from_secs(30), has_begun)
            .await
            .is_none()
        {
            return false;
        }

        let changes = new.state().changes + one_of(&[0, 0, 1, 2, 3, 4, 6, 8, 12]);
        let is_reached = |state: &mut State| (state.changes >= changes).then_some(());
        new.wait_for(Duration::from_secs(4), is_reached).await;
        true
    }

    async fn run_move(&self, words: &str, named: Side) {
        let mirrors = BySide {
            source: self.standby(),
            destination: self.copying(),
        };
        let running = mirrors[named].borrow().command(words);
        self.check_exit_code(&running.await, named);
    }

    fn check_exit_code(&self, outcome: &Outcome, named: Side) {
        let denials = self.denials(self.clusters()[named], APPLICATIONS);
        assert!(
            !outcome.is_done() || !denials.contains(&true),
            "a command exits with 0, and its cluster denies writes: {outcome:?}"
        );
    }

    /// Waits until the moves have ended, and returns the side of the active cluster.
    async fn settled_side(&self) -> Side {
        let side_of = |outcome: &Outcome| {
            Side::BOTH.into_iter().find(|side| {
                let address = &self.clusters()[*side].bootstrap_servers()[0];
                outcome
                    .output
                    .contains(&format!("The active cluster is {address}"))
            })
        };
        let has_settled = |outcome: &Outcome| {
            side_of(outcome).is_some() && !outcome.output.contains("a switch is in progress")
        };
        let described = self.repeat_command(self.copying(), "describe", has_settled);
        side_of(&described.await).unwrap()
    }
}
