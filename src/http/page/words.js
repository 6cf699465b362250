// Figures and states in the words of `truemirror describe`. Must not touch the document.

/** In the order of their urgency. The meanings are those of docs/reference/monitoring.md. Only this page has WAITING. */
const STATES = {
  FAILED: "mirroring has failed",
  WAITING: "MIRRORING, but a cluster or a process is unreachable",
  UNKNOWN: "not started yet",
  LOG_TRUNCATION: "comparing source and destination, or removing fillers",
  EPOCH_FENCING: "checking the log of the new source leader",
  PAUSING: "waiting for the last acknowledgements",
  PAUSED: "an operator paused the topic",
  STOPPING: "mirroring the remaining records",
  MIRRORING: "records are being mirrored",
  STOPPED: "writable, no longer mirrored",
};

const grouped = new Intl.NumberFormat("en");

const isKnown = (number) => number !== null && number !== undefined;

/** An unknown figure is never 0. */
const count = (number) => (isKnown(number) ? grouped.format(number) : "unknown");

const plural = (number, word) => `${count(number)} ${word}${number === 1 ? "" : "s"}`;

/** "0.4 s", "42 s", "2m 5s", "1h 12m": nobody needs more. */
function duration(seconds) {
  if (!isKnown(seconds)) return "unknown";
  if (seconds < 10) return `${seconds.toFixed(1)} s`;
  const whole = Math.round(seconds);
  if (whole < 60) return `${whole} s`;
  const parts = [["d", 86400], ["h", 3600], ["m", 60], ["s", 1]];
  const first = parts.findIndex(([, length]) => whole >= length);
  const [[large, length], [small, rest]] = parts.slice(first, first + 2);
  const left = Math.floor((whole % length) / rest);
  return `${Math.floor(whole / length)}${large}${left ? ` ${left}${small}` : ""}`;
}

const ago = (seconds) => (isKnown(seconds) ? `${duration(Math.max(10, seconds))} ago` : "unknown");

/** As in the alerts: a cluster that is well may have nothing to answer for half a minute. */
const SILENT_SECONDS = 60;

const answers = (cluster) => cluster.reachable && !(cluster.last_contact_seconds >= SILENT_SECONDS);

/** The words for a mirror and its clusters. A cluster without a name has its address in that place. */
function namesOf({ name, pair }, pictures) {
  const clusters = pictures.find(({ mirror }) => mirror === name)?.clusters ?? [];
  const [source, destination] = clusters.map(([cluster]) => (cluster.includes(":") ? undefined : cluster));
  // Several mirrors of a process have the same destination, so only their own names tell them apart.
  const isNamedPair = Boolean(pair && source && destination) && pictures.length === 1;
  const title = isNamedPair ? `Mirroring from ${source} to ${destination}` : `Mirror ${name}`;
  return { source: source ?? "the source", destination: destination ?? "the destination", isNamedPair, title };
}

/** The answers of the other processes for a mirror, each with the name of its process. */
const sharesOf = (mirror, peers) =>
  peers.flatMap(({ sidecar, mirrors }) => mirrors.filter(({ name }) => name === mirror.name).map((share) => ({ ...share, sidecar })));

/** Only the process that coordinates a mirror has its jobs. */
const jobsOf = (mirror, peers) => [mirror, ...sharesOf(mirror, peers)].find(({ jobs }) => jobs.length)?.jobs ?? [];

/** All partitions, in order. The state topic alone does not prove that a partition mirrors: its owner must say so. */
function partitionsOf(status) {
  const reached = answers(status.destination);
  return status.mirrors.flatMap((mirror) => {
    const all = new Map();
    const add = (owner, sourceAnswers) => (one) => {
      const id = `${mirror.name}/${one.topic}/${one.partition}`;
      const mirrors = one.state === "MIRRORING" && owner !== null && reached && sourceAnswers;
      const state = one.state === "MIRRORING" && !mirrors ? "WAITING" : one.state;
      all.set(id, { ...one, id, state, owner, mirror: mirror.name, names: mirror.names, sourceAnswers, destinationAnswers: reached });
    };
    mirror.other_partitions.forEach(add(null, answers(mirror.source)));
    for (const share of sharesOf(mirror, status.peers)) share.partitions.forEach(add(share.sidecar, share.source_reachable));
    mirror.partitions.forEach(add(status.sidecar, answers(mirror.source)));
    // In a pair a STOPPED partition is an original, which the other site copies.
    const copies = [...all.values()].filter((one) => !mirror.pair || one.state !== "STOPPED");
    return copies.sort((a, b) => (a.topic === b.topic ? a.partition - b.partition : a.topic < b.topic ? -1 : 1));
  });
}

const isStalled = (one) => one.state === "WAITING";

/** Why a partition is WAITING. */
function silenceInWords(one) {
  if (!one.destinationAnswers) return `${one.names.destination} is unreachable`;
  return one.sourceAnswers ? "no process is reporting on this partition" : `${one.names.source} is unreachable`;
}

/** The lag of all partitions that are not STOPPED. */
function lagOf(partitions) {
  const mirrored = partitions.filter((one) => one.state !== "STOPPED");
  let [records, seconds, undecided, isMinimum] = [0, null, 0, false];
  for (const one of mirrored) {
    if (isKnown(one.lag_records)) records += one.lag_records;
    // A FAILED partition fetches nothing, so its lag is an old figure.
    if (!isKnown(one.lag_records) || !one.sourceAnswers || one.state === "FAILED") isMinimum = true;
    if (isKnown(one.lag_seconds)) seconds = Math.max(seconds ?? 0, one.lag_seconds);
    undecided += one.undecided_records ?? 0;
  }
  return { records, seconds, undecided, isMinimum, partitions: mirrored.length };
}

/** "1,204 records", "at least 1,204 records" or "unknown". */
function lagInWords({ records, isMinimum, partitions }) {
  if (!partitions) return "-";
  if (!isMinimum) return plural(records, "record");
  return records ? `at least ${plural(records, "record")}` : "unknown";
}

/** The same with the time: "1,204 records (0.4 s)". */
const lagWithTime = (lag) =>
  `${lagInWords(lag)}${lag.records && isKnown(lag.seconds) && !lag.isMinimum ? ` (${duration(lag.seconds)})` : ""}`;

/** True for a mirror of a pair that copies no partition, as at the active site. */
const isIdle = (mirror, partitions) => Boolean(mirror.pair) && !partitions.some((one) => one.mirror === mirror.name);

/** Words for a state without a reason. */
const WAITS = {
  UNKNOWN: "not started yet",
  LOG_TRUNCATION: "comparing source and destination",
  EPOCH_FENCING: "checking the log of the new source leader",
  PAUSING: "waiting for the last acknowledgements",
  PAUSED: "paused until you resume it",
  STOPPING: "mirroring the remaining records",
  STOPPED: "writable, no longer mirrored",
  FAILED: "the reason is unknown",
};

/** "1 FAILED, 298 MIRRORING" */
const statesInWords = (partitions) => countsInWords(countStates(partitions));

function countsInWords(counts) {
  return Object.keys(STATES).filter((state) => counts[state]).map((state) => `${count(counts[state])} ${state}`).join(", ");
}

function countStates(partitions) {
  const counts = {};
  for (const { state } of partitions) counts[state] = (counts[state] ?? 0) + 1;
  return counts;
}

/** "orders, payments", or the first names and the number of the others. */
const listInWords = (names, most) =>
  names.length > most ? `${names.slice(0, most).join(", ")} and ${count(names.length - most)} more` : names.join(", ");

const topicsOf = (partitions) => [...new Set(partitions.map((one) => one.topic))];

/** Items with an equal key together, in the order of their first items. */
function groupsOf(items, keyOf) {
  const groups = new Map();
  for (const item of items) {
    const key = JSON.stringify(keyOf(item));
    if (!groups.has(key)) groups.set(key, []);
    groups.get(key).push(item);
  }
  return [...groups.values()];
}

const serversInWords = (cluster) => listInWords(cluster.bootstrap_servers, 3);

/** When truemirror tries a FAILED partition again. */
function retryInWords(one) {
  if (one.state !== "FAILED" || !one.owner) return "";
  if (one.permanent) return "not retried until you run truemirror recover";
  if (isKnown(one.next_retry_seconds)) return `attempt ${one.retry_attempt + 1} in ${Math.round(one.next_retry_seconds)} s`;
  return `retried ${one.retry_attempt} times`;
}

/** Why the partition is where it is. */
function reasonInWords(one) {
  const parts = [one.reason ?? WAITS[one.state], retryInWords(one)];
  if (isStalled(one)) parts.unshift(silenceInWords(one));
  if (one.state !== "FAILED" && one.undecided_records > 0) {
    parts.push(`${plural(one.undecided_records, "record")} held back by open transactions on ${one.names.source}`);
  }
  return parts.filter(Boolean).join("; ");
}

/** The age of the newest sample that was equal on both clusters. */
const verifiedInWords = (one) => (isKnown(one.verified_offset) ? `sample matched ${ago(one.last_verified_seconds)}` : "-");

/** The reason of the partition names the producer and the command that aborts it. */
const transactionInWords = (open, now) =>
  isKnown(open.started_at_ms) ? `transaction open for ${duration((now - open.started_at_ms) / 1000)}` : "transaction open for an unknown time";

const JOBS = {
  configs: ["Topic configs", "synced"],
  groups: ["Consumer offsets", "synced"],
  group_configs: ["Group configs", "synced"],
  acls: ["ACLs", "synced"],
  quotas: ["Client quotas", "synced"],
  read_only: ["Write protection", "checked"],
};
