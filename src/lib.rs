//! truemirror mirrors topics of a source Kafka cluster to a destination cluster with identical offsets, from outside, on
//! unmodified brokers. This page is the map of the code. `docs/` is the manual for operators; `docs/design.md` has the promises, the
//! append algorithm and the facts about Kafka's protocol behind it.
//!
//! # The way of a batch
//!
//! ```text
//! source leader --Fetch--> fetcher --> plan --> queue --> append machine --> lane --Produce--> destination leader
//! ```
//!
//! 1. A fetcher (`mirror/fetch`) sends one request to a source broker for all partitions that one destination broker leads. The response has
//!    raw batches up to the last stable offset. Partitions that are behind have requests of their own (`mirror/fetch/backlog.rs`).
//! 2. [`domain::plan`] compares the batches of a partition with the next offset to fetch: append the batch, encode it again, or fill a hole.
//!    Workers encode batches again (`mirror/fetch/recoder.rs`).
//! 3. The queue of the partition (`mirror/partition/queue.rs`) holds batches and holes. `limits.memory` bounds it.
//! 4. [`domain::append`] decides the next request: a batch with the next sequence, control records for a hole, or a read of the
//!    destination's log first.
//! 5. Small batches of a partition that wait together become a single batch (`mirror/append/join.rs`).
//! 6. A lane (`mirror/append`) sends one Produce request for many partitions. The responses go back to the append machines. A backlog waits
//!    while the broker responds late ([`domain::back_off`]).
//!
//! One task for each mirror owns all of its partitions ([`mirror`]). Its parts have private state and do not call each other:
//! `mirror/mod.rs` routes their effects. A slow broker delays only its own partitions, and no partition needs a lock.
//!
//! # The way of a state change
//!
//! ```text
//! operator --> server --> coordinator: decide, append, apply, respond -> __mirror_state --> read model of every process
//!                              ^                                                                     |
//!                              +------------- owner: writes the states of its partitions <-----------+
//! ```
//!
//! 1. `truemirror pause` reaches any process ([`server`]). The process forwards it to the coordinator of the mirror.
//! 2. The coordinator makes records of the request ([`domain::shard`]), appends them to the state topic, applies them and responds
//!    ([`coordinator`]).
//! 3. Every process reads the whole state topic. The owner of a partition sees the new desired state (`mirror/state_reader.rs`).
//! 4. `Lifecycle::on` (`domain/partition/lifecycle.rs`) takes this event, changes the [state](domain::partition::State) of the partition,
//!    and returns effects: write PAUSING first, await the last responses, write PAUSED. No other code can change this state.
//! 5. `mirror/state_writer.rs` sends the writes. Their responses are the next events.
//!
//! A state is written before its effect. FAILED is the exception: the partition stands still first.
//!
//! # Around the records
//!
//! The process that coordinates a mirror also prepares its topics ([`sync::topics`]) and copies configs, group offsets, ACLs and quotas, each in
//! a loop of its own ([`sync::jobs`]). All processes are members of one Kafka group ([`kafka::group`]). [`domain::assign`] gives each partition
//! to the process beside its leader.
//!
//! # Where to find it
//!
//! | subject | file |
//! |---|---|
//! | Offsets without records are left out, filled in bulk or filled with control records | `domain/fill.rs`; `mirror/partition/fill.rs` finds the stretch ahead |
//! | The time and disk space that `init`, `check` and `plan` announce | `cli/survey/cost.rs`; `stretches.rs` and `samples.rs` beside it read the clusters |
//! | A backlog backs off, or does not | `domain/throughput/other_producers.rs` decides; `mirror/append/other_producers.rs` sends the requests |
//! | The memory of a container | `domain/memory.rs`; `mirror/memory.rs` keeps the records within `limits.memory` |
//! | The memory that a distant source needs | `domain/throughput/memory_need.rs`; `cli/survey/distance.rs` measures the round trip for `check` and `init` |
//! | An open transaction is held back | `mirror/fetch/transactions.rs` |
//! | A batch is encoded again | `mirror/fetch/recoder.rs` gives it to `host/workers.rs`; `wire/recode.rs` encodes |
//! | Compressed batches are joined, or not | `domain/throughput/joining.rs` decides; `mirror/append/join.rs` gives them to workers; `wire/join.rs` and `wire/inflater.rs` do the work |
//! | A stop finds the source dead | `mirror/stop/source_liveness.rs` |
//! | A stop writes a control record, or none | `domain/partition/late.rs`; `mirror/ownership.rs` holds back the appends of a former owner |
//! | A stop copies new partitions first | `domain/failover/additions.rs` |
//! | A stop raises the leader epochs | `domain/failover/epochs.rs`; `sync/epochs` holds the elections |
//! | Producers write to the source after a stop | `sync/source_watch`; `domain/failover/forgotten_producers.rs` decides |
//! | A switch proves that the copy is complete | `domain/failover/switch.rs`; `sync/switch` does its steps, `domain/shard/switches.rs` records them |
//! | A gap is filled like a prefix | `mirror/gaps.rs`; `kafka/readers.rs` finds the groups that read the topic |
//! | Holes of a compacted topic are filled in bulk | `domain/partition/bulk.rs` decides, `scans.rs` beside it waits for the cleaners; `mirror/partition/bulk.rs` writes the stages, `mirror/bulk` sends the requests; `wire/fillers.rs` makes the bytes, on a worker (`mirror/bulk/encoder.rs`) |
//! | The topic configs of a bulk fill | `domain/topics/cleaning.rs`; `sync/fill_configs.rs` sets them, `kafka/cleaner.rs` observes the brokers |
//! | A partition leaves out offsets in a turn as a broker | `mirror/turns` gathers the partitions, `feed.rs` reads the source, `chunks.rs` makes the bytes; `mirror/partition/turn.rs` holds the partition still; `domain/partition/turn_failures.rs` pauses its turns |
//! | A topic of a share group is not joined | `mirror/share_groups.rs` |
//! | The state topic takes no writes | `coordinator/writable.rs` finds the cause, `app/state_watch.rs` reports it; `move_states.rs` is the command |
//! | A topic is created | `sync/topics/create.rs` |
//! | A group offset is committed | `sync/groups/commit.rs`; `sync/groups/inherited.rs` moves groups back after a truncation, `invalid_commits.rs` beside it to the log start at a stop |
//! | The commits at the destination that are truemirror's own | `domain/groups/own_commits.rs` |
//! | The rights that a configuration needs | `cli/check/grants/needed.rs`; `kafka/tools.rs` writes the commands of Kafka's tools |
//! | A new SASL login | `kafka/login`; its messages go into `wire/sasl`, its keys into `config/security.rs` |
//! | The tokens of Amazon MSK and Google | `kafka/login/cloud`; only `environment.rs` has the clouds' addresses, and a build for unit tests has none |
//! | The sizes of reads and writes with TLS | `kafka/read_ahead.rs`, `kafka/dial.rs` |
//! | A key of `client.properties` | `config/client_properties.rs`; `security/store.rs` opens JKS and PKCS12 |
//! | The writer of each offset, and the end of an earlier mirror | `domain/failback/history.rs`; `coordinator/earlier.rs` reads both state topics |
//! | Whose turn it is in a pair of mirrors | `domain/failback/turns.rs`; `coordinator/turns.rs` claims and starts |
//! | The brokers get a jump or batches with holes from truemirror | `domain/takeover/served_log.rs` decides; `takeover/serve.rs` checks the logs, `takeover/logs.rs` responds |
//! | The partitions of a killed process go back to their brokers | `takeover/strays.rs` finds them, `takeover/group.rs` takes the steps |
//! | An existing topic continues | `verify/alignment.rs`; `bounds.rs` beside it reads the ends of many logs together |
//! | The records that `on_divergence` would remove, and the rights for every later step | `removal` |
//! | The write fence of a switch | `sync/write_fence.rs`; `sync/topics/hand_over.rs` takes it over on the way back |
//! | The configs of the source that another mirror holds | `coordinator/upstream.rs` |
//!
//! # Laws
//!
//! 0. **Decide, append, apply, respond.** A pure function makes records of a request. State changes only through records in the log. No response
//!    leaves before.
//! 1. **Ask the destination where to resume.** A cursor advances only on an acknowledged append.
//! 2. **The log owns the truth; memory is a cache.** After an append with an unknown outcome: forget, ask, go on.
//! 3. **Never a guess.** A partition that cannot stay identical becomes FAILED, with the offset and the reason.
//! 4. **[`domain`] and [`wire`] are pure.** No sockets, tasks, clocks, randomness or globals. Time and randomness are arguments.
//! 5. **Every task has an owner, every queue a bound, every wait a deadline or a cancellation token.**
//!
//! # Who may import whom
//!
//! `tests/repository/tidy` enforces this table.
//!
//! | module | duty | may import |
//! |---|---|---|
//! | `main`, `move_states` | command line, logging, exit code; a command that the library does not export | everything |
//! | [`app`] | builds, starts and stops the parts | everything below but [`cli`] and [`verify`] |
//! | [`cli`] | the commands, one file or directory for each; `survey` reads both clusters for `check`, `plan` and `init` | [`config`], [`coordinator`] (reads the state topic), [`domain`], [`kafka`], `removal`, [`security`], [`takeover`], [`verify`], [`wire`] |
//! | [`http`] | metrics, health, status, the status page; changes nothing | [`config`], [`domain`], [`metrics`], [`security`], [`wire`] |
//! | [`mirror`] | the data path of one mirror | [`config`], [`coordinator`], [`domain`], [`kafka`], [`metrics`], [`takeover`], [`verify`], [`wire`] |
//! | [`sync`] | topics, partitions, configs, groups, ACLs, quotas | [`config`], [`coordinator`], [`domain`], [`kafka`], [`metrics`], `removal`, [`rescue`], [`takeover`], [`verify`], [`wire`] |
//! | `removal` | which records `on_divergence` would remove, and whether every later step is allowed; changes nothing | [`config`], [`domain`], [`kafka`], [`rescue`], [`takeover`], [`verify`], [`wire`] |
//! | [`rescue`] | saves the records that only the destination has, before their log is deleted | [`domain`], [`kafka`], [`wire`] |
//! | [`coordinator`] | the state topic: who decides, and what it says | [`domain`], [`kafka`], [`metrics`], [`wire`] |
//! | [`server`] | the listener for other processes and operators | [`config`], [`coordinator`], [`domain`], [`metrics`], [`security`], [`wire`] |
//! | [`takeover`] | as a broker for a moment: removes the end of logs at the destination, starts them later, or adds batches with holes | [`config`], [`domain`], [`kafka`], [`security`], [`wire`] |
//! | [`verify`] | compares two clusters as their consumers see them | [`domain`], [`kafka`], [`wire`] |
//! | [`kafka`] | the client: connections, logins, leaders, requests | [`config`], [`domain`], [`security`], [`wire`] |
//! | [`security`] | secrets, certificates and users in files that change; TLS | [`config`], [`domain`], [`wire`] |
//! | [`wire`] | bytes to values and back | [`domain`] |
//! | [`config`] | TOML to checked values, every default | [`domain`] |
//! | [`metrics`] | all metrics | [`domain`] |
//! | `host` | ports, clocks, random numbers, workers and standard streams, which a simulation replaces; every module but [`domain`] and [`wire`] may import it | nothing |
//! | [`domain`] | decisions; std and thiserror only | nothing |
//!
//! # Glossary
//!
//! | word | meaning |
//! |---|---|
//! | source, destination | the cluster copied from, the cluster copied to |
//! | mirror | one source and its copied topics; a table in the configuration |
//! | owner | the process that copies a partition |
//! | coordinator | the process that writes a part of the state topic |
//! | cursor | the next offset that the destination needs |
//! | `_end` offset | exclusive: the next offset; `_start` and `first_` are inclusive |
//! | last stable offset | all transactions of the source below this offset are decided; a fetcher reads nothing beyond it |
//! | hole, filler | offsets at which consumers of the source see no record; the control record at such an offset, or the record without a key of a bulk fill |
//! | prefix | the offsets in front of a source log that begins above 0 |
//! | gap | offsets whose records the source removed before they were copied |
//! | stretch | the prefix, the gap or the holes that lie ahead of a partition |
//! | undecided | offsets behind the last stable offset |
//! | lag | offsets from the destination's high watermark to the source's last stable offset |
//! | backlog | records of a partition that did not fit into the response to a long poll |
//! | horizon | the latest time that a segment with the fillers of a bulk fill may have |
//! | resume | to ask the destination's leader where a partition stands |
//! | alignment | the comparison of both logs before the first append |
//! | lease | the right to decide: two thirds of the session timeout, from the sending of the last heartbeat that was answered well |
//! | revoking | a partition that goes to another process and is not released yet |
//! | hold | to set the configs under which brokers neither refuse nor change nor delete copied records |
//! | lane | a connection to a broker for one purpose |
//! | fetcher | one loop of Fetch requests, for one source broker and one destination broker |
//! | listener | the port with the mirror calls of KIP-1279, for operators and other processes |
//! | sidecar, member | one process of truemirror |
//! | fence | a control record with a raised producer epoch, after which brokers refuse late requests; the first filler is one, and most stops need none |
//! | write fence | the ACL of `switch --fence`, which denies Write on a source topic |
//! | pair, turn | two mirrors in opposite directions; the time in which one of them copies a topic |
//! | turn as a broker | one registration of truemirror at the destination, in which it leads partitions to leave out offsets |
//! | foreign writer | another program that writes to a mirrored topic at the destination |
//!
//! # Pitfalls
//!
//! Facts about Kafka's protocol are in `docs/design.md`. These are about the code:
//!
//! - **Simulations test the decisions.** `domain/append/model.rs` has one broker partition and finds faults of the append algorithm.
//!   `mirror/simulation` has up to three partitions with elections, frozen brokers and frozen processes. `journey` has whole processes, commands and applications,
//!   through failovers and ways back. `domain/takeover/model.rs` has the replicas of a truncation, a jump and a served log.
//! - **Sequence and log end are read under one leader epoch.** An election can remove the tail of a log, and a late request can grow it again:
//!   an old sequence then fits by chance.
//! - **The first batch after a resume goes alone.** A late request can slip in between the two reads, and the broker can take our batch for a
//!   repetition of it. A second batch in flight would then land at a wrong offset.
//! - **The sequence of an unknown producer starts at the offset, not at 0.** A leader that rebuilds its memory from the log could otherwise take
//!   a new batch for an old one.
//! - **A [`bytes::Bytes`] of ten bytes keeps its whole frame alive.** Names are copied before they are stored, and memory is accounted by frame.
//! - **A fetcher serves one destination broker.** The frame that it holds is charged to this broker, so a slow broker does not stop the others.
//! - **A closed socket with unread bytes is reset**, and the reset removes the last responses. The listener shuts down its half first and reads the
//!   rest.
//! - **Somebody can delete the state topic.** Then memory is all that is left: see [`coordinator`].
//! - **The log says STOPPED before everybody may write.** The ACL that denies writes goes when all partitions of a topic have stopped. Until then
//!   they are shown as STOPPING.
//! - **A mirror call has its own error names.** Numbers 134 and 136 of KIP-1279 mean something else in Kafka 4.4: `ErrorCode::mirror_name`.
//!
//! # Decisions
//!
//! Two codecs write and read Kafka's messages. [`wire::api::admin`] uses those of the crate kafka-protocol: metadata, topics, configs, offsets
//! of groups, ACLs, quotas. Records, logins, the group of the processes and the mirror calls have our own ([`wire::schema`]), which never
//! reserves more than the bytes can hold. Both decode equally fast, but the crate trusts an announced length: 9 damaged bytes
//! can request 412 GB. The crate is also the oracle of the tests: both codecs must write
//! the same bytes.
//!
//! The client is our own, not the crate rskafka: its releases have no deadlines, loop without end after a leader has moved, and know neither raw
//! batches nor idempotence nor topic configs.
//!
//! The logins at Amazon and Google are our own, on ring, hyper and serde_json. They need a signature and a few HTTP requests. aws-config and
//! aws-sigv4 bring Amazon's runtime, its STS client and a second HMAC; reqsign brings three crates of its own and an XML parser.
//!
//! The group's protocol type is "consumer", with an assignor "truemirror": `kafka-consumer-groups.sh --describe` refuses groups of any other
//! type, and shows the partitions of each process. Addresses, broker ids and fingerprints travel in the user data of the subscriptions.
//!
//! The purpose of each dependency, and its alternatives:
//!
//! | crate | purpose | alternatives |
//! |---|---|---|
//! | base64, ring | SCRAM: text, HMAC and PBKDF2 | rsasl: 44 crates, and no login that is renewed; hmac, sha2, pbkdf2: the same as ring, which TLS brings |
//! | bytes | one buffer from socket to socket | `Vec`: a copy at every step |
//! | bytesize, humantime | sizes and durations as text in the configuration | numbers with units in key names |
//! | clap | the command line | lexopt: help by hand |
//! | comfy-table | tables of `check` and `verify` | tabled: more derive than needed |
//! | crc32c | checksums of batches, in hardware, 30 GB/s | crc-fast: twice that, for what is never the bottleneck; crc: 0.6 GB/s |
//! | flate2, lz4, lz4_flex, snap, zstd | records of batches that `verify` and alignment compare, and of batches that are encoded again, always through a bound; flate2 with zlib-rs; lz4 (C) encodes, and decodes the small batches that are joined | ruzstd: a seventh of the speed; miniz_oxide: slower |
//! | futures | `FuturesUnordered` as the event loop's list of waits | tokio's JoinSet: a task for each request |
//! | http-body-util, hyper, hyper-util | a few paths over HTTP/1.1 | axum: 16 crates more for them |
//! | indexmap, rustc-hash | tables of partitions that are read whole several times a second | `HashMap`: a cache miss for each partition |
//! | indicatif | progress of `verify` | own escape sequences |
//! | kafka-protocol | messages of the calls without records; oracle of our own codec | 1,400 lines of definitions by hand |
//! | mimalloc | allocator that reserves lazily | the system's: slower here; jemalloc: ten times the build |
//! | p12-keystore | PKCS12 stores, with old and new ciphers | openssl: C. JKS has its own reader: the crate jks reserves any announced length, and misreads passwords outside of ASCII |
//! | pkcs8 | private keys that are encrypted | openssl: C, for one kind of file |
//! | prometheus | metrics, without protobuf | prometheus-client: no process metrics; metrics: a facade with a global |
//! | rand | jitter | fastrand: the same |
//! | regex | names of topics | globset: less than what people write for Kafka |
//! | regex-syntax | the names and prefixes in a pattern, for ACLs; regex brings it | by hand: wrong for some pattern |
//! | rustix | CLOCK_BOOTTIME, no huge pages, and passwords typed without echo, without unsafe code of ours | nix: more of libc; libc: unsafe; boot-time: one author, unsafe; rpassword: a crate for twenty lines |
//! | rustls, tokio-rustls | TLS 1.2 and 1.3, with ring | openssl: C; aws-lc-rs: twice the build |
//! | rustls-native-certs | the system's authorities | webpki-roots: a list of its own, which no administrator can change |
//! | serde, serde_json, toml | configuration, status, `--json` | basic-toml: no places in errors |
//! | strsim | "did you mean" for unknown keys | nothing: less help |
//! | thiserror | error enums | by hand; anyhow: no enums to choose by |
//! | tokio, tokio-util | sockets, tasks, time, cancellation | async-std and smol: fewer eyes |
//! | tracing, tracing-subscriber | logs as text or JSON | log: no fields |
//! | uuid | topic ids in the messages of kafka-protocol | – |
//! | x509-parser | the name in a certificate, and until when it holds | x509-cert: the same |
//! | zeroize | memory that held a secret is wiped | secrecy: a type for the same, which shows less of what it does |
//! | dev: clap_complete, clap_mangen | man pages and shell completions of the packages | written by hand: wrong after the next option |
//! | dev: proptest | any bytes, any schedule | quickcheck: weaker shrinking |
//! | dev: rcgen | certificates of the tests | openssl as a command: one more tool to install |
//! | dev: rdkafka | independent client of the checker | rskafka: no zstd, no null headers |
//! | dev: serde-saphyr | the alert rules are YAML | serde_yaml_ng: C translated to unsafe Rust, no release since 2024 |
//! | dev: socket2, tempfile | listeners that do not answer; directories | – |

/// The simulations spend a sixth of their time in the system's allocator.
#[cfg(test)]
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Keeps the released name of a renamed type.
macro_rules! renamed {
    ($old:ident $(<$parameter:ident>)? = $new:ty) => {
        #[doc = concat!("The former name of `", stringify!($new), "`.")]
        #[deprecated(since = "0.2.0", note = "renamed")]
        pub type $old $(<$parameter>)? = $new;
    };
}

pub mod app;
pub mod cli;
pub mod config;
pub mod coordinator;
pub mod domain;
pub(crate) mod host;
pub mod http;
mod journey;
pub mod kafka;
pub mod metrics;
pub mod mirror;
pub(crate) mod removal;
pub mod rescue;
pub mod security;
pub mod server;
pub mod sync;
pub mod takeover;
pub mod verify;
pub mod wire;
