//! Builds the parts of ApiVersions (KIP-35, KIP-511), the first request on every connection.

use kafka_protocol::messages::ApiVersionsRequest;
use kafka_protocol::messages::api_versions_response::ApiVersion;

use super::admin::text;
use crate::schema::Request;

/// The request, with the name and version of this program.
pub fn versions_request() -> ApiVersionsRequest {
    ApiVersionsRequest::default()
        .with_client_software_name(text("truemirror"))
        .with_client_software_version(text(env!("CARGO_PKG_VERSION")))
}

/// The versions of the request `R` that this codec supports.
pub fn versions_of<R: Request>() -> ApiVersion {
    ApiVersion::default()
        .with_api_key(R::API_KEY)
        .with_min_version(*R::VERSIONS.start())
        .with_max_version(*R::VERSIONS.end())
}
