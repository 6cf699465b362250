//! The HTTP endpoint for people and Prometheus.

pub use truemirror_http::{
    MetricsRefresh, PeerResponse, PeersSource, Readiness, ReadinessSource, StatusSource,
};

pub use crate::legacy::http::{Access, BearerToken, Sources, serve};
pub use crate::legacy::renamed::PeerAnswer;
