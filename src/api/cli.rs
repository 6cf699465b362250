//! The commands and their arguments.

pub use truemirror_cli::{CheckArgs, Command, Flags};
pub use truemirror_terminal::arguments::{ConfigArgs, DEFAULT_CONFIG};

pub use crate::legacy::cli::{Cli, parse};

pub mod check {
    pub use truemirror_preflight::check::{
        CheckReport, Findings, GrantFlags, Grants, Row, Verdict, grants,
    };

    pub use crate::legacy::cli::{check, check_with};
}

pub mod drill {
    pub use truemirror_cli::drill::{DrillArgs, DrillError, DrillReport, Loss, drill};
}

pub mod exit {
    pub use truemirror_cli::exit::{ABOVE_LIMIT, BAD_CONFIG, DONE, FAILED, USAGE};
}

pub mod init {
    pub use truemirror_setup::init::{InitArgs, InitError, InitFlags, init as init_with};

    pub use crate::legacy::cli::init;
}

pub mod mirrors {
    pub use truemirror_preflight::mirrors::{NotOneMirror, UnknownMirror};
}

pub mod operate {
    pub use truemirror_cli::operate::{
        ChangeArgs, DeleteArgs, DescribeArgs, LimitArgs, ListArgs, MirrorArgs, OperateError,
        RemovalFlags, ServerArgs, StartArgs, StopArgs, SwitchArgs, TopicArgs, delete, list, pause,
        recover as recover_with, resume as resume_with, start as start_with, stop, switch,
    };

    pub use crate::legacy::cli::{describe, recover, resume, start};
}

pub mod plan {
    pub use truemirror_preflight::plan::{Action, Plan, PlanArgs, Row};

    pub use crate::legacy::cli::plan;
}

pub mod reverse {
    pub use truemirror_setup::reverse::{ReverseArgs, ReverseError, reverse};
}

pub mod stdin {
    pub use truemirror_terminal::stdin::StdinError;

    pub use crate::legacy::renamed::TypedError;
}

pub mod strimzi {
    pub use truemirror_setup::strimzi::{StrimziArgs, StrimziError, strimzi};
}

pub mod typed {
    pub use truemirror_terminal::stdin::StdinError;

    pub use crate::legacy::renamed::TypedError;
}

pub mod user {
    pub use truemirror_cli::user::{UserArgs, UserError, user};
}

pub mod verify {
    pub use truemirror_cli::verify::{VerifyArgs, VerifyCommandError, run};
}
