//! The operator's commands, such as `list`, `pause`, `switch` and `failover`. They inspect and
//! change mirrors by sending requests to the listener of a running truemirror process. They work
//! without a configuration file, and leave it to that process to decide whether a request is
//! allowed.
//!
//! A command that fails without returning an error has already printed the reason.

mod arguments;
pub(crate) mod cancel;
mod change;
pub(crate) mod command_report;
mod confirmation;
mod connection;
mod failover;
pub(crate) mod finish;
pub(crate) mod inspect;
mod output;
mod removals;
pub(crate) mod routing;
mod stop;
mod switch;
mod topics;

use truemirror_domain::failover::loss::UNNAMED_CLUSTERS;
use truemirror_wire::mirror_rpc::{DeleteClusterMirrorRequest, ListClusterMirrorsRequest};

pub use self::arguments::{
    ChangeFlags, DeleteArgs, DescribeArgs, DescribeFlags, DirectionArgs, FailoverArgs,
    FailoverFlags, FinishArgs, FinishFlags, LimitArgs, ListArgs, MirrorArgs, PauseArgs,
    RemovalFlags, RouteArgs, StartArgs, StatusArgs, SwitchArgs, SwitchFlags,
};
pub(crate) use self::change::Change;
use self::change::TopicCommand;
pub use self::connection::invocation::Invocation;
use self::connection::members::gather;
pub use self::connection::server::{OperateError, ServerArgs, duration};
pub use self::failover::fail_over;
pub(crate) use self::failover::print_cancelled;
pub use self::inspect::describe::describe;
use self::output::console::print;
pub use self::output::summary::{CommandSummary, Outcome};
use self::output::{json, list, show};
pub use self::routing::target::Target;
pub use self::switch::{SwitchDetails, switch};
pub use self::topics::TopicArgs;

/// Prints the mirrors.
///
/// # Errors
/// See [`OperateError`].
pub async fn list(listener: &ServerArgs, as_json: bool) -> Result<bool, OperateError> {
    let request = ListClusterMirrorsRequest {
        include_topic_names: as_json,
    };
    let listed = listener.call("list", &request).await?;

    let gathered = gather(listener, None).await?;
    let summaries = list::summaries(listed.mirrors, &gathered.mirrors);

    let text = if as_json {
        json::mirrors(&summaries)
    } else {
        let unreachable_sources = gathered
            .mirrors
            .iter()
            .filter_map(|mirror| show::unreachable_source_line(mirror, UNNAMED_CLUSTERS.source));
        list::table(&summaries) + &unreachable_sources.collect::<String>()
    };
    print(&text)?;
    Ok(true)
}

/// Starts, resumes or recovers topics, after the operator has confirmed any removal of records.
/// Returns true if no topic was rejected.
///
/// # Errors
/// See [`OperateError`].
pub(crate) async fn change_topics(
    change: Change,
    target: &Target,
    args: &StartArgs,
) -> Result<bool, OperateError> {
    let command = TopicCommand::new(change, target, &args.change);
    command.run_confirmed(args.removal).await
}

/// Pauses topics. Returns true if no topic was rejected.
///
/// # Errors
/// See [`OperateError`].
pub async fn pause(target: &Target, flags: &ChangeFlags) -> Result<bool, OperateError> {
    let command = TopicCommand::new(Change::Pause, target, flags);
    let (resolved, _) = command.resolve().await?;
    if resolved.topics.is_empty() {
        return command.print_nothing_to_do(&resolved);
    }

    let outcome = command.send(&resolved.topics).await?;
    command.print_outcome(&outcome)
}

/// Deletes a mirror. True if the mirror is deleted.
///
/// # Errors
/// See [`OperateError`].
pub async fn delete(target: &Target, dry_run: bool) -> Result<bool, OperateError> {
    let request = DeleteClusterMirrorRequest {
        mirror_name: target.mirror.as_str().into(),
        state_validation_offset: -1,
        dry_run,
    };

    let subject = format!("mirror {}", target.mirror);
    target.server.call(&subject, &request).await?;

    let would_be = if dry_run { "would be " } else { "" };
    print(&format!("{subject}: {would_be}deleted\n"))?;
    Ok(true)
}
