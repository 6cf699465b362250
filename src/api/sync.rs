//! Released Rust API: the jobs that sync everything other than records, namely topics, configs,
//! consumer offsets, ACLs and quotas. This file only re-exports items.

pub mod acls {
    pub use crate::legacy::tasks::run_acls as run;
}

pub mod configs {
    pub use crate::legacy::tasks::run_configs as run;
}

pub mod context {
    pub use truemirror_sync::jobs::context::MirrorContext;
}

pub mod forecast {
    pub use crate::legacy::tasks::Forecaster;
}

pub mod groups {
    pub use truemirror_sync::groups::LastRound;

    pub use crate::legacy::tasks::run_groups as run;
}

pub mod jobs {
    pub use truemirror_sync::jobs::{Jobs, RoundError};
}

pub mod quotas {
    pub use truemirror_sync::access::quotas::run;
}

pub mod read_only {
    pub use truemirror_sync::access::fences::{StandbyFences as ReadOnly, run};
}

pub mod topics {
    pub use truemirror_sync::topics::TopicsError;

    pub use crate::legacy::tasks::{TopicsOptions, run_topics as run};
}
