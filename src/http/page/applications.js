// The tables of topics and of groups, each with its cluster. Must not ask for data.

/* exported groupRows, groupTable, topicRows, topicTable */
/* global STATES, count, element, groupsOf, isInterrupted, isKnown, lagInWords, lagOf, listInWords, reasonLines, statesInWords, table */

/** @template Row @param {Column<Row>[]} columns @param {Row} row */
const tableRow = (columns, row) => element("tr", {}, columns.map(([name, kind, cell]) => element("td", { class: kind, "data-label": name }, cell(row))));

/** @param {number} total @param {Limit} limit */
const moreButton = (total, { table, rows }) => (total > rows ? element("button", { type: "button", "data-more": table }, `Show more: ${count(total - rows)} left`) : null);

/** A table of the first rows, and a button for more. @template Row @param {Column<Row>[]} columns @param {Row[]} rows @param {Limit} limit @param {(row: Row) => unknown} linesOf */
function limitedTable(columns, rows, limit, linesOf = (row) => tableRow(columns, row)) {
  if (!rows.length) return [];

  const head = element("thead", {}, element("tr", {}, columns.map(([name, kind]) => element("th", { class: kind }, name))));
  return [element("table", {}, head, element("tbody", {}, rows.slice(0, limit.rows).flatMap(linesOf))), moreButton(rows.length, limit)];
}

/** The states that findings stand for. Only the standby's site has the states themselves. @type {Record<string, string>} */
const STATE_OF_CODE = { "partition-failed": "FAILED", "topic-paused": "PAUSED" };

/**
 * One row for each topic, with problems first.
 * @param {Applications[]} applications @param {Partition[]} partitions @param {Finding[] | null} findings @param {Verdict[]} verdicts
 */
function topicRows(applications, partitions, findings, verdicts) {
  /** @type {Map<string, TopicRow>} */
  const rows = new Map();
  const rowOf = (/** @type {string} */ mirror, /** @type {string} */ name) => {
    const id = `${mirror}/${name}`;
    const row = rows.get(id) ?? { id, mirror, name, set: [], partitions: [], hasVerdicts: Boolean(findings) };
    rows.set(id, row);
    return row;
  };

  for (const { mirror, topics, sets } of applications) {
    for (const topic of topics) rowOf(mirror, topic.name).topic = topic;
    for (const set of sets) for (const name of set) rowOf(mirror, name).set = set;
  }
  for (const same of groupsOf(partitions, ({ mirror, topic }) => [mirror, topic])) rowOf(same[0].mirror, same[0].topic).partitions = same;

  for (const verdict of verdicts) {
    const mirror = verdict.is_local ? verdict.mirror : verdict.pair;
    for (const name of verdict.topics) Object.assign(rows.get(`${mirror}/${name}`) ?? {}, { verdict });
  }

  // The worst finding comes first, and must stay. No two mirrors of a site share a topic.
  const open = (findings ?? []).filter(({ severity }) => severity !== "note");
  const worst = new Map(open.flatMap((finding) => finding.topics.map((name) => /** @type {const} */ ([name, finding]))).reverse());
  for (const row of rows.values()) row.finding = worst.get(row.name);

  // Healthy topics keep the order of their names, so that a row does not move under the pointer.
  const order = Object.keys(STATES);
  const ranked = [...rows.values()].map((row) => {
    const states = ["MIRRORING", STATE_OF_CODE[row.finding?.code ?? ""] ?? "MIRRORING", ...row.partitions.map(({ state }) => state)];
    return { row, ofState: order.findIndex((state) => states.includes(state)), ofFinding: row.finding ? open.indexOf(row.finding) : open.length };
  });
  return ranked.sort((a, b) => a.ofState - b.ofState || a.ofFinding - b.ofFinding).map(({ row }) => row);
}

/** @param {TopicRow} row */
const isCopiedHere = ({ partitions }) => partitions.some((one) => one.state !== "STOPPED");

/** @param {TopicRow} row */
const partitionIndexes = ({ topic }) => [...new Set(Object.values(topic?.end_offsets ?? {}).flatMap(Object.keys))];

/** @param {TopicRow} row */
function copyInWords(row) {
  const { topic, verdict, finding, partitions } = row;
  const state = STATE_OF_CODE[finding?.code ?? ""];
  if (topic?.is_finished) return "finished";

  if (isCopiedHere(row)) {
    const worst = Object.keys(STATES).find((state) => partitions.some((one) => one.state === state));
    return [element("span", { class: `word ${worst}` }, statesInWords(partitions)), finding && !state ? element("span", { class: "late" }, ` [${finding.code}]`) : null];
  }
  if (finding) return element("span", { class: `word ${state ?? "late"}` }, state ?? `[${finding.code}]`, verdict && ` on ${verdict.destination.name}`);
  if (verdict) return isInterrupted(verdict) ? element("span", { class: "word late" }, "not mirroring") : `mirrored to ${verdict.destination.name}`;
  if (partitions.length) return "moved, no longer mirrored";
  return row.hasVerdicts ? "not mirrored" : "unknown";
}

/** Only the site that copies a topic measures its lag. @param {TopicRow} row */
function lagOfTopic(row) {
  if (isCopiedHere(row)) return lagInWords(lagOf(row.partitions));
  return row.verdict?.is_local === false ? element("span", { class: "quiet" }, `shown at ${row.verdict.destination.name}`) : "";
}

/** This site has no states for a topic that it does not copy, so the table has the ends of both logs. @param {TopicRow} row @param {Limit} limit */
function endsTable(row, limit) {
  /** @type {Column<string>[]} */
  const columns = [["Partition", "figure", (index) => index]];
  for (const [cluster, ends] of Object.entries(row.topic?.end_offsets ?? {})) {
    columns.push([`End offset on ${cluster}`, "figure", (index) => String(ends[index] ?? "-")]);
  }
  return limitedTable(columns, partitionIndexes(row), limit);
}

/** The topic with the id `open` shows its partitions. @param {TopicRow[]} rows @param {string} open @param {(table: string) => Limit} limitOf */
function topicTable(rows, open, limitOf) {
  /** @type {Column<TopicRow>[]} */
  const columns = [
    ["Topic", "title", ({ id, name }) => element("button", { type: "button", "data-open": id, "aria-expanded": String(id === open) }, name)],
    ["Active cluster", "name", ({ topic }) => element("b", {}, topic ? (topic.active ?? "conflict") : "unknown")],
    ["Partitions", "figure", (row) => count(partitionIndexes(row).length || row.partitions.length || null)],
    ["State", "name", copyInWords],
    ["Lag", "figure", lagOfTopic],
    ["Moves with", "list", ({ name, set }) => listInWords(set.filter((other) => other !== name), 3)],
  ];
  if (rows.some(({ mirror }) => mirror !== rows[0].mirror)) columns.splice(1, 0, ["Mirror", "name", ({ mirror }) => mirror]);

  return limitedTable(columns, rows, limitOf("topics"), (row) => {
    if (row.id !== open) return [tableRow(columns, row), ...reasonLines(row.partitions, columns.length)];

    const limit = limitOf("partitions");
    const partitions = isCopiedHere(row) || !row.topic ? table(row.partitions, limit) : endsTable(row, limit);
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

/**
 * A row for each group and topic of which one name is wanted. Groups that have not moved with a topic come first.
 * @param {Applications[]} applications @param {(name: string) => boolean} isWanted
 */
function groupRows(applications, isWanted) {
  const groups = applications.flatMap(({ groups }) => groups).sort((a, b) => Number(readsOldCluster(b)) - Number(readsOldCluster(a)));
  const rows = groups.flatMap((group) => group.topics.map((topic) => ({ ...topic, group })));
  return rows.filter(({ name, group }) => isWanted(group.name) || isWanted(name));
}

/** @param {GroupRow[]} rows @param {boolean} hasErrors @param {Limit} limit */
function groupTable(rows, hasErrors, limit) {
  const missing = hasErrors ? "unknown" : "none";
  /** @type {Column<GroupRow>[]} */
  const columns = [
    ["Group", "title", ({ group }) => group.name],
    ["Topic", "list", ({ name }) => name],
    ["Active cluster", "name", ({ active }) => active ?? "not mirrored"],
    ["Consumes from", "name", ({ active, reads_on }) => reads_on && element("span", { class: active === reads_on ? null : "word late" }, reads_on)],
    ["Lag", "figure", ({ reads_on, lag }) => reads_on && count(lag)],
    ["Offsets on the other cluster", "name", ({ reads_on, behind }) => reads_on && (behind ? `${count(behind)} behind` : isKnown(behind) ? "in sync" : missing)],
    ["Members", "list", ({ group }) => membersInWords(group)],
  ];
  return limitedTable(columns, rows, limit);
}
