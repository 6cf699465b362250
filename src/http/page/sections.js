// The parts of the page, each made of a status and of the reader's choices. Must not ask for data nor keep any.

const standingFences = (mirrors) =>
  mirrors
    .filter((mirror) => mirror.write_fence)
    .map((mirror) => element("details", {}, element("summary", {}, `A write fence is set on ${mirror.names.source}`), withCommands(mirror.write_fence)));

/** At most so many entries of a list that can have thousands. */
const LISTED = 20;

const more = (all) => (all.length > LISTED ? element("li", {}, `${count(all.length - LISTED)} more`) : null);

/** Names the partition whose reason stands for those of others, which can have other numbers. */
function whoseReason(partitions) {
  const [first] = partitions;
  return `${first.topic}-${first.partition}${partitions.length > 1 ? ` and ${count(partitions.length - 1)} more like it` : ""}`;
}

/** A mirror: its clusters, charts, tasks, and how far its copy is compared. */
function mirrorSection(mirror, status, partitions, samples, choices, now) {
  const own = partitions.filter((one) => one.mirror === mirror.name);
  // The samples are those of this process.
  const here = own.filter((one) => one.owner === status.sidecar);
  const look = { ...choices, lag: lagWithTime(lagOf(here)), whose: status.peers.length ? ` of process ${status.sidecar}` : "" };
  const compared = own.filter((one) => isKnown(one.verified_offset));
  const oldest = compared.reduce((most, one) => Math.max(most, one.last_verified_seconds), 0);
  // The rows of the status have the age of the consumer offsets.
  const jobs = jobsOf(mirror, status.peers).filter(({ name, last_error }) => name !== "groups" || last_error);
  const tasks = jobs.map(({ name, last_success_ms: at, last_error }) => {
    const [subject, done] = JOBS[name] ?? [name, "done"];
    const when = isKnown(at) ? `${done} ${ago((now - at) / 1000)}` : "not run yet";
    return element("li", { class: last_error ? "bad" : null }, withCommands(`${subject}: ${when}${last_error ? `; failed: ${last_error}` : ""}`));
  });
  return element(
    "section",
    { class: "mirror", "data-key": mirror.name },
    element("h2", {}, mirror.names.title),
    mirror.names.isNamedPair ? null : element("p", { class: "quiet" }, `from ${serversInWords(mirror.source)} to ${serversInWords(status.destination)}`),
    mirror.deleting ? element("p", { class: "quiet" }, "This mirror is being deleted.") : null,
    samples && lagOf(own).partitions ? element("div", { class: "charts" }, chart(mirror.name, samples, "lag", look), chart(mirror.name, samples, "throughput", look)) : null,
    element(
      "ul",
      { class: "facts" },
      // The map says it for a single mirror.
      own.length < partitions.length ? element("li", {}, `${plural(own.length, "partition")}: ${statesInWords(own) || "none yet"}`) : null,
      element(
        "li",
        {},
        compared.length
          ? `Verification: samples of ${plural(compared.length, "partition")} matched within the last ${duration(Math.max(10, oldest))}`
          : "Verification: no samples yet",
      ),
      tasks,
    ),
  );
}

/** A button for each state that there is. */
function legend(partitions, chosen) {
  const counts = countStates(partitions);
  return Object.keys(STATES)
    .filter((state) => counts[state] || state === chosen)
    .map((state) =>
      element(
        "button",
        { type: "button", "data-state": state, "aria-pressed": String(state === chosen), title: STATES[state], "data-key": state },
        element("i", { class: `swatch ${state}` }),
        `${count(counts[state] ?? 0)} ${state}`,
      ),
    );
}

/** All that is known of one partition. */
function details(one, status, now) {
  const open = one.open_transaction;
  const owner = one.owner === status.sidecar ? `${one.owner} (this process)` : (one.owner ?? "unknown");
  const figure = (number) => (isKnown(number) ? String(number) : one.state === "STOPPED" ? "-" : "unknown");
  const reason = reasonInWords(one);
  const rows = [
    ["State", `${one.state}: ${STATES[one.state]}`],
    ["Reason", reason && withCommands(reason)],
    ["Owner", owner],
    [`Offset on ${one.names.source}`, figure(one.source_last_stable_offset)],
    [`Offset on ${one.names.destination}`, figure(one.destination_high_watermark)],
    ["Lag", isKnown(one.lag_records) ? `${plural(one.lag_records, "record")}, ${duration(one.lag_seconds)}` : figure(null)],
    ["Verified", verifiedInWords(one)],
    ["Open transaction", open ? transactionInWords(open, now) : ""],
  ];
  return element(
    "div",
    { class: "details" },
    element("h3", {}, `${one.topic}-${one.partition}`),
    element("dl", {}, rows.filter(([, value]) => value.length).flatMap(([name, value]) => [element("dt", {}, name), element("dd", {}, value)])),
  );
}

/** FAILED first, then the largest lag. */
function byUrgency(partitions) {
  const rank = Object.fromEntries(Object.keys(STATES).map((state, index) => [state, index]));
  return [...partitions].sort((a, b) => rank[a.state] - rank[b.state] || (b.lag_records ?? -1) - (a.lag_records ?? -1));
}

/** The line above the rows of a partition and its like. Reasons that another section has are not repeated. */
const headingOf = (one) => (one.open_transaction && one.state === "MIRRORING" ? 'see "Open transactions" below' : reasonInWords(one));

const byReason = (partitions) => groupsOf(partitions, (one) => [one.mirror, one.state, shapeOf(headingOf(one))]);

/** The line of a table for partitions with the same reason. */
function reasonLine(same, words, colspan, subject = "") {
  const whose = same.some((one) => headingOf(one) !== headingOf(same[0])) ? `${whoseReason(same)}: ` : subject;
  return element("tr", {}, element("th", { class: "reason", colspan, scope: "rowgroup" }, whose, withCommands(words)));
}

/** The lines below the row of a topic that say why its partitions wait. Each names the topic, or it would look like the heading of the next row. */
function reasonLines(partitions, colspan) {
  // The action items explain the failures.
  const waiting = partitions.filter((one) => one.state !== "STOPPED" && one.state !== "FAILED" && headingOf(one));
  return byReason(waiting).map((same) => reasonLine(same, headingOf(same[0]), colspan, `${same[0].topic}: `));
}

/** The columns are those of `truemirror describe`. Partitions with the same reason stand together, below this reason. */
function table(partitions, limit) {
  if (!partitions.length) return [];
  const { names } = partitions[0];
  const source = partitions.every((one) => one.names.source === names.source) ? names.source : "the source";
  const none = (one) => (one.state === "STOPPED" ? "-" : "unknown");
  const figure = (one, number, words = String) => (isKnown(number) ? words(number) : none(one));
  const columns = [
    ["Topic", "title", (one) => element("a", { href: "#", "data-partition": one.id }, one.topic)],
    ["Partition", "figure", (one) => String(one.partition)],
    [`Offset on ${source}`, "figure", (one) => figure(one, one.source_last_stable_offset)],
    [`Offset on ${names.destination}`, "figure", (one) => figure(one, one.destination_high_watermark)],
    ["Lag", "figure", (one) => figure(one, one.lag_records, count)],
    ["Seconds", "figure", (one) => figure(one, one.lag_seconds, (seconds) => seconds.toFixed(1))],
    ["State", "name", (one) => element("span", { class: `word ${one.state}` }, one.state)],
    ["Verified", "name", verifiedInWords],
  ];
  if (partitions.some((one) => one.mirror !== partitions[0].mirror)) columns.unshift(["Mirror", "name", (one) => one.mirror]);
  const row = (one) => element("tr", {}, columns.map(([name, kind, cell]) => element("td", { class: kind, "data-label": name }, cell(one))));
  const group = (same, index) => {
    // Rows without a reason must not seem to belong to the line above them.
    const words = headingOf(same[0]) || (index ? STATES[same[0].state] : "");
    return element("tbody", {}, words ? reasonLine(same, words, columns.length) : null, same.map(row));
  };
  const groups = byReason(byUrgency(partitions).slice(0, limit.rows));
  return [
    element(
      "table",
      {},
      element("thead", {}, element("tr", {}, columns.map(([name, kind]) => element("th", { class: kind }, name)))),
      groups.map(group),
    ),
    moreButton(partitions.length, limit),
  ];
}

/** Transactions of the source that hold partitions back. */
function transactions(partitions, now) {
  const open = partitions.filter((one) => one.open_transaction);
  const { undecided } = lagOf(partitions);
  const none = undecided ? `${plural(undecided, "record")} held back. Long-running transactions are shown with their partitions.` : "No transaction is blocking a partition.";
  if (!open.length) return element("p", { class: "quiet" }, none);
  const entry = (one) =>
    element(
      "li",
      {},
      element("p", {}, element("b", {}, `${one.topic}-${one.partition}`), `: ${transactionInWords(one.open_transaction, now)}; ${plural(one.undecided_records, "record")} held back`),
      one.reason && element("p", {}, withCommands(one.reason)),
    );
  return element("ul", { class: "entries" }, open.slice(0, LISTED).map(entry), more(open));
}

/** Topics with other configs than they will have at STOPPED, folded. Topics with the same changes stand together. */
function heldTopics(status, isWanted) {
  const config = ({ name, restored_value }) => (isKnown(restored_value) ? `${name}=${restored_value}` : `${name} (broker default)`);
  const changesOf = ({ held_configs, write_denied }) =>
    [held_configs.filter((one) => one.differs).map(config).join(", "), write_denied ? "the ACL that denies Write to all users except superusers is removed" : ""]
      .filter(Boolean)
      .join("; ");
  const held = status.mirrors.flatMap((mirror) => mirror.held_topics.filter((one) => isWanted(one.topic) && changesOf(one)));
  if (!held.length) return element("p", { class: "quiet" }, "No topic has config overrides.");
  const groups = groupsOf(held, changesOf);
  const entry = (same) => element("li", {}, element("b", {}, listInWords(topicsOf(same), LISTED)), `: ${changesOf(same[0])}`);
  return element(
    "details",
    {},
    element("summary", {}, `${plural(held.length, "topic")} will have configs restored on switch or failover`),
    element("ul", { class: "entries" }, groups.slice(0, LISTED).map(entry), more(groups)),
  );
}

/** The processes that share the work, and who has how much. */
function processes(status, partitions) {
  const has = ({ sidecar }) => {
    const error = status.peers.find((peer) => peer.sidecar === sidecar)?.error;
    return error ? element("span", { class: "late" }, `unknown: ${error}`) : count(partitions.filter((one) => one.owner === sidecar).length);
  };
  const members = status.group.members;
  if (!members.length) return element("p", { class: "quiet" }, `${status.sidecar} (this process) is not in its consumer group yet.`);
  const names = ["Process", "Broker", "Address", "Version", "Partitions"];
  const row = (member) =>
    element(
      "tr",
      {},
      [
        `${member.sidecar}${member.sidecar === status.sidecar ? " (this process)" : ""}`,
        isKnown(member.broker_id) ? String(member.broker_id) : "-",
        member.address,
        member.version,
        has(member),
      ].map((cell, index) => element("td", { "data-label": names[index] }, cell)),
    );
  return element("table", {}, element("thead", {}, element("tr", {}, names.map((name) => element("th", {}, name)))), element("tbody", {}, members.slice(0, 100).map(row)));
}
