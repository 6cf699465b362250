//! Kafka ACLs and client quotas as values: how brokers evaluate ACLs, and which changes bring the
//! destination in line with the source. Nothing here sends requests.

pub mod acls;
pub mod authorizer;
pub mod deletions;
pub mod first_acls;
pub mod hosts;
pub mod own_principals;
pub mod privacy;
pub mod quotas;
