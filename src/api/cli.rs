//! Released Rust API: the commands of the `truemirror` program and their arguments, with one module
//! for each command or group of commands. This file only re-exports items. Those from `legacy` are
//! frozen copies of types that have changed since their release.

pub use truemirror_terminal::arguments::{ConfigArgs, DEFAULT_CONFIG};

pub use crate::legacy::cli::command_line::{Cli, Command, Flags, parse};
pub use crate::legacy::cli::preflight::CheckArgs;

pub mod check {
    pub use truemirror_preflight::check::{
        CheckResult as Verdict, Findings, GrantFlags, Grants, Table as CheckReport, TableRow as Row,
    };

    pub use crate::legacy::cli::preflight::{check, check_with, grants};
}

pub mod drill {
    pub use truemirror_cli::drill::{DrillArgs, DrillError, DrillReport, Loss};

    pub use crate::legacy::cli::configured::drill;
}

pub mod exit {
    pub use truemirror_cli::exit::{ABOVE_LIMIT, BAD_CONFIG, DONE, FAILED, USAGE};
}

pub mod init {
    pub use truemirror_setup::init::InitError;

    pub use crate::legacy::cli::init::{InitArgs, InitFlags, init, init_with};
}

pub mod mirrors {
    pub use truemirror_preflight::mirrors::{NotOneMirror, UnknownMirror};
}

pub mod operate {
    pub use truemirror_cli::operate::{LimitArgs, OperateError, RemovalFlags, TopicArgs};

    pub use crate::legacy::cli::operate::{
        ChangeArgs, DeleteArgs, DescribeArgs, ListArgs, MirrorArgs, ServerArgs, StartArgs,
        StopArgs, SwitchArgs, delete, describe, list, pause, recover, recover_with, resume,
        resume_with, start, start_with, stop, switch,
    };
}

pub mod plan {
    pub use truemirror_preflight::plan::{Action, Plan, Row};

    pub use crate::legacy::cli::preflight::{PlanArgs, plan};
}

pub mod reverse {
    pub use truemirror_setup::reverse::{ReverseArgs, ReverseError};

    pub use crate::legacy::cli::configured::reverse;
}

pub mod stdin {
    pub use truemirror_terminal::stdin::StdinError;

    pub use crate::legacy::renamed::TypedError;
}

pub mod strimzi {
    pub use truemirror_setup::strimzi::{StrimziArgs, StrimziError};

    pub use crate::legacy::cli::configured::strimzi;
}

pub mod typed {
    pub use truemirror_terminal::stdin::StdinError;

    pub use crate::legacy::renamed::TypedError;
}

pub mod user {
    pub use truemirror_cli::user::{UserArgs, UserError, user};
}

pub mod verify {
    pub use truemirror_cli::verify::{VerifyArgs, VerifyCommandError};

    pub use crate::legacy::cli::configured::verify as run;
}
