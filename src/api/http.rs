//! Released Rust API: the HTTP endpoint for health checks, status and Prometheus metrics. This file
//! only re-exports items.

pub use truemirror_http::{
    MetricsRefresh, PeerResponse, PeersSource, Readiness, ReadinessSource, StatusSource,
};

pub use crate::legacy::http::{Access, BearerToken, Sources, serve};
pub use crate::legacy::renamed::PeerAnswer;
