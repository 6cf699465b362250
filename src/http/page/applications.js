// The tables of topics and of groups, each with its cluster. Must not ask for data.

/* exported groupTable, topicRows, topicTable */
/* global STATES, count, element, groupsOf, isInterrupted, isKnown, lagInWords, lagOf, listInWords, plural, reasonLines, statesInWords, table */

/** @template Row @param {Column<Row>[]} columns @param {Row} row */
const tableRow = (columns, row) => element("tr", {}, columns.map(([name, kind, cell]) => element("td", { class: kind, "data-label": name }, cell(row))));

/** A table of the first rows, and a button for more. @template Row @param {Column<Row>[]} columns @param {Row[]} rows @param {number} limit @param {(row: Row) => unknown} linesOf */
function limitedTable(columns, rows, limit, linesOf = (row) => tableRow(columns, row)) {
  if (!rows.length) return [];

  const head = element("thead", {}, element("tr", {}, columns.map(([name, kind]) => element("th", { class: kind }, name))));
  const rest = rows.length - limit;
  return [
    element("table", {}, head, element("tbody", {}, rows.slice(0, limit).flatMap(linesOf))),
    rest > 0 ? element("button", { type: "button", "data-more": "" }, `Show more: ${count(rest)} left`) : null,
  ];
}

/** One row for each topic, with topics that are not well first. @param {Applications[]} applications @param {TopicPartition[]} partitions @param {Verdict[]} verdicts */
function topicRows(applications, partitions, verdicts) {
  /** @type {Map<string, TopicRow>} */
  const rows = new Map();
  const rowOf = (/** @type {string} */ mirror, /** @type {string} */ name) => {
    const id = `${mirror}/${name}`;
    const row = rows.get(id) ?? { id, mirror, name, set: [], partitions: [] };
    rows.set(id, row);
    return row;
  };

  for (const { mirror, topics, sets } of applications) {
    for (const topic of topics) rowOf(mirror, topic.name).topic = topic;
    for (const set of sets) for (const name of set) rowOf(mirror, name).set = set;
  }
  for (const same of groupsOf(partitions, ({ mirror, topic }) => [mirror, topic])) rowOf(same[0].mirror, same[0].topic).partitions = same;

  for (const verdict of verdicts.filter((one) => !one.is_local)) {
    const blocking = verdict.findings.filter(({ severity }) => severity === "obstacle" || severity === "wait");
    const unready = new Set(blocking.flatMap(({ topics }) => topics));
    for (const name of [...(verdict.topics ?? []), ...unready]) {
      const row = rows.get(`${verdict.pair}/${name}`);
      if (row) row.otherSite = { name: verdict.destination.name, isReady: !unready.has(name) && !isInterrupted(verdict) };
    }
  }

  // Healthy topics keep the order of their names, so that a row does not move under the pointer.
  const order = Object.keys(STATES);
  const rank = (/** @type {TopicRow} */ row) => row.partitions.reduce((worst, one) => Math.min(worst, order.indexOf(one.state)), order.indexOf("MIRRORING"));
  return [...rows.values()].sort((a, b) => rank(a) - rank(b));
}

/** @param {TopicRow} row */
const isCopiedHere = ({ partitions }) => partitions.some((one) => one.state !== "STOPPED");

/** @param {TopicRow} row */
const partitionIndexes = ({ topic }) => [...new Set(Object.values(topic?.end_offsets ?? {}).flatMap(Object.keys))];

/** @param {TopicRow} row */
function copyInWords(row) {
  if (row.topic?.is_finished) return "finished";
  if (row.otherSite && !isCopiedHere(row)) {
    const { name, isReady } = row.otherSite;
    return isReady ? `mirrored to ${name}` : element("span", { class: "word late" }, `not ready on ${name}`);
  }
  if (row.topic?.active && !isCopiedHere(row)) return row.partitions.length ? "moved, no longer mirrored" : "not mirrored";

  const worst = Object.keys(STATES).find((state) => row.partitions.some((one) => one.state === state));
  return element("span", { class: `word ${worst}` }, statesInWords(row.partitions));
}

/** This site has no states for a topic that it does not copy, so the table has the ends of both logs. @param {TopicRow} row @param {number} limit */
function endsTable(row, limit) {
  /** @type {Column<string>[]} */
  const columns = [["Partition", "figure", (index) => index]];
  for (const [cluster, ends] of Object.entries(row.topic?.end_offsets ?? {})) {
    columns.push([`End offset on ${cluster}`, "figure", (index) => String(ends[index] ?? "-")]);
  }
  return limitedTable(columns, partitionIndexes(row), limit);
}

/** The topic with the id `open` shows its partitions. @param {TopicRow[]} rows @param {string} open @param {number} limit @param {string} [server] */
function topicTable(rows, open, limit, server) {
  /** @type {Column<TopicRow>[]} */
  const columns = [
    ["Topic", "title", ({ id, name }) => element("a", { href: "#", role: "button", "data-open": id, "aria-expanded": String(id === open) }, name)],
    ["Active cluster", "name", ({ topic }) => element("b", {}, topic ? (topic.active ?? "conflict") : "unknown")],
    ["Partitions", "figure", (row) => count(partitionIndexes(row).length || row.partitions.length || null)],
    ["State", "name", copyInWords],
    ["Lag", "figure", (row) => (isCopiedHere(row) ? lagInWords(lagOf(row.partitions)) : "")],
    ["Moves with", "list", ({ name, set }) => listInWords(set.filter((other) => other !== name), 3)],
  ];
  if (rows.some(({ mirror }) => mirror !== rows[0].mirror)) columns.splice(1, 0, ["Mirror", "name", ({ mirror }) => mirror]);

  return limitedTable(columns, rows, limit, (row) => {
    if (row.id !== open) return [tableRow(columns, row), ...reasonLines(row.partitions, columns.length, server)];

    const partitions = isCopiedHere(row) || !row.topic ? table(row.partitions, limit, server) : endsTable(row, limit);
    return [tableRow(columns, row), element("tr", { class: "opened" }, element("td", { colspan: String(columns.length) }, partitions))];
  });
}

/** @param {Group} group */
function membersInWords({ members }) {
  const clusters = Object.entries(members).map(([cluster, all]) => {
    const names = new Set(all.map(({ client_id, host }) => `${client_id} from ${host}`));
    return `on ${cluster}: ${listInWords([...names], 3) || "unnamed members"}`;
  });
  return clusters.join("; ") || "idle";
}

/** @param {Group} group */
const readsOldCluster = ({ topics }) => topics.some(({ active, reads_on }) => reads_on && active !== reads_on);

/** Groups that have not moved with a topic come first. @param {Applications[]} applications @param {(mirror: string, topic: string) => boolean} isWanted @param {number} limit */
function groupTable(applications, isWanted, limit) {
  if (!applications.length) return [element("p", { class: "quiet" }, "Loading consumer groups…")];

  const errors = applications.flatMap(({ errors }) => errors);
  const groups = applications.flatMap(({ mirror, groups }) => groups.filter(({ topics }) => topics.some(({ name }) => isWanted(mirror, name))));
  groups.sort((a, b) => Number(readsOldCluster(b)) - Number(readsOldCluster(a)));
  const rows = groups.flatMap((group) => group.topics.map((topic) => ({ ...topic, group })));

  const missing = errors.length ? "unknown" : "none";
  /** @type {Column<ConsumedTopic & { group: Group }>[]} */
  const columns = [
    ["Group", "title", ({ group }) => group.name],
    ["Topic", "list", ({ name }) => name],
    ["Active cluster", "name", ({ active }) => active ?? "not mirrored"],
    ["Consumes from", "name", ({ active, reads_on }) => reads_on && element("span", { class: active === reads_on ? null : "word late" }, reads_on)],
    ["Lag", "figure", ({ reads_on, lag }) => reads_on && count(lag)],
    ["Offsets on the other cluster", "name", ({ reads_on, behind }) => reads_on && (behind ? `${count(behind)} behind` : isKnown(behind) ? "in sync" : missing)],
    ["Members", "list", ({ group }) => membersInWords(group)],
  ];
  return [
    element("p", { class: "quiet" }, plural(groups.length, "group")),
    ...errors.map((error) => element("p", { class: "late" }, `Groups may be missing: ${error}`)),
    ...limitedTable(columns, rows, limit),
  ];
}
