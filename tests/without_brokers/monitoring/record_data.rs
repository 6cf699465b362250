//! Tests that the HTTP endpoint serves no keys or values of records, although the reasons that it
//! receives quote them.

use std::sync::Arc;

use bytes::Bytes;
use truemirror_domain::reasons::{Code, Reason};
use truemirror_http::{Access, PeerResponse, ReportSource};
use truemirror_kafka::record_format::describe;
use truemirror_wire::records::Record;

use super::status_page::{Reports, healthy, served_with};
use crate::support::daemon::get;

#[tokio::test]
async fn no_path_serves_the_data_of_a_record() {
    let record = Record {
        offset: 17,
        timestamp: 1_000,
        key: Some(Bytes::from_static(b"\0secret")),
        value: Some("a \"secret\" ".repeat(10).into()),
        headers: Vec::new(),
    };
    let reason = format!("source has {}", describe(&record));

    let mut status = healthy(1);
    status.mirrors[0].partitions[0].reason = Some(Reason::new(Code::RecordsDiffer, &reason).into());
    let peer = PeerResponse {
        sidecar: "other".into(),
        mirrors: Err(reason.clone()),
    };
    let json = serde_json::to_vec(&[reason]).unwrap();
    let report: ReportSource = Arc::new(move || Box::pin(std::future::ready(json.clone())));
    let reports = Reports {
        verdicts: Some(Arc::clone(&report)),
        applications: Some(report),
    };
    let (_server, address) = served_with(status, vec![peer], Access::default(), reports).await;

    for name in ["status", "peers", "readiness", "applications"] {
        let request = move || get(address, "", &format!("/api/v1/{name}"));
        let (_, body) = tokio::task::spawn_blocking(request).await.unwrap().unwrap();

        for kept in [
            "source has key hidden",
            ", value hidden",
            ", timestamp 1000",
        ] {
            assert!(body.contains(kept), "{name}: {body}");
        }
        for data in ["secret", "736563726574", "CRC"] {
            assert!(!body.contains(data), "{name}: {body}");
        }
    }
}
