//! `truemirror replay` in a terminal: asks what becomes of each rescue topic, and then for a yes.

use truemirror_domain::replay::choice::Choice;
use truemirror_terminal::stdin::{reads_yes, write_prompt};

use super::ReplayCommandError;
use super::report::{self, Ending, Row};

/// Returns the confirmed choice for each of the previewed `rows`.
pub(super) async fn ask(rows: &[Row]) -> Result<Vec<Choice>, ReplayCommandError> {
    let mut choices = Vec::new();
    let mut replayed = Vec::new();
    for row in rows {
        write_prompt(&row.text())?;
        let choice = choose(proposal(row)).await?;
        if choice == Choice::Replay {
            replayed.push(row);
        }
        choices.push(choice);
    }

    let count = |wanted| choices.iter().filter(|choice| **choice == wanted).count();
    if count(Choice::Keep) == choices.len() {
        return Err(ReplayCommandError::Declined);
    }

    write_prompt(&format!(
        "{}\nRescue topics to replay: {}. To discard: {}.\n\
         Each is then deleted, unless it has a record that the replay has skipped.\n\
         Type yes to proceed: ",
        report::warning_text(&report::warnings(replayed)),
        count(Choice::Replay),
        count(Choice::Discard)
    ))?;
    if !reads_yes().await {
        return Err(ReplayCommandError::Declined);
    }
    Ok(choices)
}

fn proposal(row: &Row) -> Choice {
    match row.ending {
        Ending::LeftOut(cause) => cause.proposal(),
        Ending::Failed(_) => Choice::Keep,
        _ if row.outcome.is_produced_again => Choice::Keep,
        _ => Choice::Replay,
    }
}

/// Asks until the answer is the beginning of a choice. An empty line accepts the `proposal`.
async fn choose(proposal: Choice) -> Result<Choice, ReplayCommandError> {
    loop {
        write_prompt(&format!(
            "  replay, discard or keep? [{}] ",
            proposal.name()
        ))?;
        let line = truemirror_host::read_line().await.unwrap_or_default();
        if line.is_empty() {
            return Err(ReplayCommandError::Declined);
        }

        let answer = line.trim().to_lowercase();
        let mut choices = [proposal].into_iter().chain(Choice::ALL);
        if let Some(choice) = choices.find(|choice| choice.name().starts_with(&answer)) {
            return Ok(choice);
        }
    }
}
