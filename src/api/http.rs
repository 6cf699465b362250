//! The HTTP endpoint for people and Prometheus.

pub use truemirror_http::{
    Access, BearerToken, MetricsRefresh, PeerResponse, PeersSource, Readiness, ReadinessSource,
    Sources, StatusSource,
};

pub use crate::legacy::renamed::PeerAnswer;
pub use crate::legacy::tasks::serve_http as serve;
