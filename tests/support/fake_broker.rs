//! A fake broker that a test scripts. It accepts real TCP connections on a free loopback port, and
//! a closure supplies the response to each request.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use bytes::{Buf, Bytes};
use kafka_protocol::messages::api_versions_response::ApiVersion;
use kafka_protocol::messages::metadata_response::{
    MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use kafka_protocol::messages::{ApiVersionsRequest, ApiVersionsResponse};
use kafka_protocol::messages::{MetadataRequest, MetadataResponse};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use truemirror_wire::api::admin::text;
use truemirror_wire::bounded::Reader;
use truemirror_wire::frame::{RequestHeader, SegmentedFrame, encode_response};
use truemirror_wire::schema::Request;

/// A request as it was received.
#[derive(Debug)]
pub(crate) struct Asked {
    /// Its header.
    pub(crate) header: RequestHeader,
    /// The bytes after the common part of the header.
    pub(crate) rest: Bytes,
}

impl Asked {
    /// True if it is an `R`.
    pub(crate) fn is<R: Request>(&self) -> bool {
        self.header.api_key == R::API_KEY
    }

    /// The request's body.
    pub(crate) fn body<R: Request>(&self) -> R {
        self.header
            .decode_body(&mut Reader::new(self.rest.clone()))
            .unwrap()
    }

    /// The frame that answers it with `response`.
    pub(crate) fn answer<R: Request>(&self, response: &R::Response) -> Reply {
        let frame = encode_response::<R>(response, self.header.version, self.header.correlation_id);
        Reply::Bytes(flat(frame.unwrap()))
    }

    /// A response frame with these bytes after the correlation id.
    pub(crate) fn answer_raw(&self, body: &[u8]) -> Reply {
        let mut frame = i32::try_from(body.len() + 4)
            .unwrap()
            .to_be_bytes()
            .to_vec();
        frame.extend_from_slice(&self.header.correlation_id.to_be_bytes());
        frame.extend_from_slice(body);
        Reply::Bytes(frame.into())
    }
}

/// The fake broker's reaction to a request.
#[derive(Debug)]
pub(crate) enum Reply {
    /// These bytes are sent.
    Bytes(Bytes),
    /// Nothing is sent, and the connection stays open.
    NoResponse,
    /// The connection is closed.
    Close,
}

/// A frame as one contiguous buffer.
pub(crate) fn flat(mut frame: SegmentedFrame) -> Bytes {
    let length = frame.len();
    frame.copy_to_bytes(length)
}

/// The ApiVersions response of a broker that supports every version we use.
pub(crate) fn all_versions() -> ApiVersionsResponse {
    let api_keys = (0..100).map(|api_key| {
        ApiVersion::default()
            .with_api_key(api_key)
            .with_min_version(0)
            .with_max_version(20)
    });
    ApiVersionsResponse::default().with_api_keys(api_keys.collect())
}

/// Serves one stream. ApiVersions is answered with [`all_versions`] unless `reply` handles it.
pub(crate) async fn serve<S, F>(mut stream: S, mut reply: F)
where
    S: AsyncRead + AsyncWrite + Unpin,
    F: FnMut(&Asked) -> Option<Reply>,
{
    loop {
        let Ok(length) = stream.read_i32().await else {
            return;
        };
        let mut frame = vec![0; usize::try_from(length).unwrap()];
        if stream.read_exact(&mut frame).await.is_err() {
            return;
        }
        let mut r = Reader::new(frame.into());
        let header = RequestHeader::decode(&mut r).unwrap();
        let asked = Asked {
            header,
            rest: r.rest(),
        };
        let said = match reply(&asked) {
            Some(said) => said,
            None if asked.is::<ApiVersionsRequest>() => {
                asked.answer::<ApiVersionsRequest>(&all_versions())
            }
            None => Reply::NoResponse,
        };
        match said {
            Reply::NoResponse => {}
            Reply::Close => return,
            Reply::Bytes(bytes) => {
                if stream.write_all(&bytes).await.is_err() {
                    return;
                }
            }
        }
    }
}

/// A closure that responds to requests; `None` selects the default behavior.
pub(crate) type Script = Box<dyn FnMut(&Asked) -> Option<Reply> + Send>;

/// A broker on a port of its own. Ends when it is dropped.
#[derive(Debug)]
pub(crate) struct FakeBroker {
    /// Where it listens.
    pub(crate) address: SocketAddr,
    connections: Arc<AtomicUsize>,
    _tasks: JoinSet<()>,
}

impl FakeBroker {
    /// A broker that answers by `script`.
    pub(crate) async fn start(script: Script) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let connections = Arc::new(AtomicUsize::new(0));
        let counted = Arc::clone(&connections);
        let script = Arc::new(Mutex::new(script));
        let mut tasks = JoinSet::new();
        tasks.spawn(async move {
            let mut open = JoinSet::new();
            loop {
                let (stream, _) = listener.accept().await.unwrap();
                counted.fetch_add(1, Ordering::SeqCst);
                let script = Arc::clone(&script);
                open.spawn(async move {
                    serve(stream, |asked| (script.lock().unwrap())(asked)).await;
                });
            }
        });
        Self {
            address,
            connections,
            _tasks: tasks,
        }
    }

    /// Connections that were accepted so far.
    pub(crate) fn connections(&self) -> usize {
        self.connections.load(Ordering::SeqCst)
    }
}

/// A Metadata response with these brokers and one topic whose partitions have the listed leaders,
/// in epoch 1.
pub(crate) fn metadata(
    cluster_id: &str,
    brokers: &[(i32, SocketAddr)],
    topic: &str,
    leaders: &[i32],
) -> MetadataResponse {
    let brokers = brokers.iter().map(|(id, at)| {
        MetadataResponseBroker::default()
            .with_node_id((*id).into())
            .with_host(at.ip().to_string().into())
            .with_port(at.port().into())
    });
    let partitions = (0..).zip(leaders).map(|(index, leader)| {
        MetadataResponsePartition::default()
            .with_partition_index(index)
            .with_leader_id((*leader).into())
            .with_leader_epoch(1)
    });
    let topic = MetadataResponseTopic::default()
        .with_name(Some(text(topic)))
        .with_partitions(partitions.collect());
    MetadataResponse::default()
        .with_brokers(brokers.collect())
        .with_cluster_id(Some(text(cluster_id)))
        .with_topics(vec![topic])
}

/// Replies with `response` if `asked` is a Metadata request, and returns `None` otherwise.
pub(crate) fn answer_metadata(asked: &Asked, response: &MetadataResponse) -> Option<Reply> {
    asked
        .is::<MetadataRequest>()
        .then(|| asked.answer::<MetadataRequest>(response))
}
