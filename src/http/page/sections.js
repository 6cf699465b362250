// The parts of the page, each made of a status and of the reader's choices. Must not ask for data nor keep any.

/** The first line: whether it mirrors, and the loss of a failover now. */
function headline(partitions) {
  return [mirrorsInWords(partitions), lossInWords(partitions)].filter(Boolean).join(" ");
}

/** Figures that the first line leaves out. */
function notes(partitions) {
  const { undecided } = lagOf(partitions);
  const failed = partitions.find((one) => one.state === "FAILED");
  return [
    undecided ? element("p", {}, `${plural(undecided, "more record")} wait for open transactions of the source.`) : null,
    failed
      ? element("p", {}, marked(`A FAILED partition also lacks all records since its failure. \`truemirror stop --dry-run --mirror ${quoted(failed.mirror)} --all\` counts them and changes nothing.`))
      : null,
  ];
}

/** At most so many entries of a list that can have thousands. */
const LISTED = 20;

const more = (all) => (all.length > LISTED ? element("li", {}, `${count(all.length - LISTED)} more`) : null);

/** The work of the operator: failures with their remedies first. */
function toDo(partitions, obstacles, remedies) {
  const failures = failuresOf(partitions);
  const order = [...obstacles.filter((one) => one.isBad), null, ...obstacles.filter((one) => !one.isBad)];
  const entries = order.flatMap((one) => (one ? [obstacle(one)] : [...failures.slice(0, LISTED).map((one) => failure(one, remedies)), more(failures)]));
  const isNothing = !failures.length && !obstacles.length;
  return isNothing ? element("p", { class: "quiet" }, "Nothing.") : element("ul", { class: "entries" }, entries);
}

function obstacle({ words, remedy, isBad }) {
  return element("li", { class: isBad ? "bad" : "warn" }, element("p", { class: "reason" }, words), remedy && element("p", {}, element("b", {}, "Remedy: "), marked(remedy), "."));
}

function failure({ key, first, indexes }, remedies) {
  const { cause, remedy } = remedyOf(first.reason ?? "", remedies);
  const numbers = indexes.length > 12 ? `${indexes.slice(0, 12).join(", ")}, ...` : indexes.join(", ");
  const planned = first.permanent ? ["not tried again until ", element("code", {}, recover(first))] : retryInWords(first);
  const retry = remedy.includes("goes on by itself") ? "no command is needed" : planned;
  return element(
    "li",
    { class: "bad", "data-key": key },
    element(
      "p",
      {},
      element("b", {}, `${first.topic}: ${plural(indexes.length, "partition")} FAILED`),
      ` (partition${indexes.length === 1 ? "" : "s"} ${numbers}), mirror ${first.mirror}`,
    ),
    cause ? element("p", {}, "Cause: ", marked(cause), ".") : null,
    element("p", {}, element("b", {}, "Remedy: "), marked(remedy), "."),
    element("p", { class: "reason quiet" }, "Reason: ", withCommand(first.reason ?? "no reason is known", first)),
    first.owner
      ? element("p", { class: "quiet" }, "Retry: ", retry, ".")
      : null,
  );
}

/** A mirror: its clusters, charts, tasks, and how far its copy is compared. */
function mirrorSection(mirror, status, partitions, history, choices, now) {
  const own = partitions.filter((one) => one.mirror === mirror.name);
  // The samples are those of this process.
  const here = own.filter((one) => one.owner === status.sidecar);
  const look = { ...choices, lag: lagWithTime(lagOf(here)), whose: status.peers.length ? ` of process ${status.sidecar}` : "" };
  const compared = own.filter((one) => isKnown(one.verified_offset));
  const oldest = compared.reduce((most, one) => Math.max(most, one.last_verified_seconds), 0);
  const servers = (cluster) => cluster.bootstrap_servers.join(", ");
  const tasks = jobsOf(mirror, status.peers).map(({ name, last_success_ms: at, last_error }) => {
    const [subject, done] = JOBS[name] ?? [name, "done"];
    const when = isKnown(at) ? `${done} ${ago((now - at) / 1000)}` : "no round yet";
    return element("li", { class: last_error ? "bad" : null }, `${subject}: ${last_error ? "failed, " : ""}${when}`);
  });
  return element(
    "section",
    { class: "mirror", "data-key": mirror.name },
    element("h2", {}, `Mirror ${mirror.name}`),
    element("p", { class: "quiet" }, `from ${servers(mirror.source)}`, mirror.deleting ? "; is being deleted" : ""),
    history ? element("div", { class: "charts" }, chart(history, "lag", look), chart(history, "throughput", look)) : null,
    element(
      "ul",
      { class: "facts" },
      // The map says it for a single mirror.
      own.length < partitions.length ? element("li", {}, `${plural(own.length, "partition")}: ${statesInWords(own) || "none yet"}; lag ${lagInWords(lagOf(own))}`) : null,
      element(
        "li",
        {},
        compared.length
          ? `samples compared and equal: ${plural(compared.length, "partition")} so far, the oldest ${ago(oldest)}`
          : "samples compared and equal: none yet",
      ),
      tasks,
    ),
  );
}

/** A button for each state that there is. */
function legend(partitions, chosen) {
  const counts = countStates(partitions);
  const stalled = partitions.filter(isStalled).length;
  return Object.keys(STATES)
    .filter((state) => counts[state] || state === chosen)
    .map((state) =>
      element(
        "button",
        { type: "button", "data-state": state, "aria-pressed": String(state === chosen), title: STATES[state], "data-key": state },
        element("i", { class: `swatch ${state}` }),
        `${count(counts[state] ?? 0)} ${state}${state === "MIRRORING" && stalled ? `, ${count(stalled)} of them wait` : ""}`,
      ),
    );
}

/** All that is known of one partition. */
function details(one, status, remedies, now) {
  const open = one.open_transaction;
  const owner = one.owner === status.sidecar ? `${one.owner} (this process)` : (one.owner ?? "unknown");
  const figure = (number) => (isKnown(number) ? String(number) : one.state === "STOPPED" ? "-" : "unknown");
  const rows = [
    ["State", `${one.state}: ${isStalled(one) ? silenceInWords(one, "it") : STATES[one.state]}`],
    ["Reason", reasonInWords(one)],
    ["Remedy", one.state === "FAILED" ? marked(remedyOf(one.reason ?? "", remedies).remedy) : ""],
    ["Owner", owner],
    ["Source offset", figure(one.source_last_stable_offset)],
    ["Destination offset", figure(one.destination_high_watermark)],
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

/** The columns are those of `truemirror describe`. */
function table(partitions, limit) {
  const none = (one) => (one.state === "STOPPED" ? "-" : "unknown");
  const figure = (one, number, words = String) => (isKnown(number) ? words(number) : none(one));
  const columns = [
    ["Topic", "name", (one) => element("a", { href: "#", "data-partition": one.id }, one.topic)],
    ["Partition", "figure", (one) => String(one.partition)],
    ["Source offset", "figure", (one) => figure(one, one.source_last_stable_offset)],
    ["Destination offset", "figure", (one) => figure(one, one.destination_high_watermark)],
    ["Lag", "figure", (one) => figure(one, one.lag_records, count)],
    ["Seconds", "figure", (one) => figure(one, one.lag_seconds, (seconds) => seconds.toFixed(1))],
    ["State", "name", (one) => element("span", { class: isStalled(one) ? "quiet" : `word ${one.state}` }, one.state)],
    ["Verified", "name", verifiedInWords],
    ["Reason", null, reasonInWords],
  ];
  if (partitions.some((one) => one.mirror !== partitions[0].mirror)) columns.unshift(["Mirror", "name", (one) => one.mirror]);
  const row = (one) => element("tr", {}, columns.map(([name, kind, cell]) => element("td", { class: kind, "data-label": name }, cell(one))));
  const rest = partitions.length - limit;
  return [
    element(
      "table",
      {},
      element("thead", {}, element("tr", {}, columns.map(([name, kind]) => element("th", { class: kind }, name)))),
      element("tbody", {}, byUrgency(partitions).slice(0, limit).map(row)),
    ),
    rest > 0 ? element("button", { type: "button", "data-more": "" }, `Show more: ${count(rest)} left`) : null,
  ];
}

/** Transactions of the source that hold partitions back. */
function transactions(partitions, now) {
  const open = partitions.filter((one) => one.open_transaction);
  const { undecided } = lagOf(partitions);
  const none = undecided ? `${plural(undecided, "record")} wait. The reasons of the partitions name old transactions.` : "None holds a partition back.";
  if (!open.length) return element("p", { class: "quiet" }, none);
  const entry = (one) =>
    element(
      "li",
      {},
      element("p", {}, element("b", {}, `${one.topic}-${one.partition}`), `: ${transactionInWords(one.open_transaction, now)}; ${plural(one.undecided_records, "record")} wait`),
      one.reason ? element("p", { class: "reason" }, one.reason) : null,
    );
  return element("ul", { class: "entries" }, open.slice(0, LISTED).map(entry), more(open));
}

/** Topics with other configs than they will have at STOPPED. */
function heldTopics(status, isWanted) {
  const held = status.mirrors.flatMap((mirror) => mirror.held_topics.filter(({ topic }) => isWanted(mirror.name, topic)));
  if (!held.length) return element("p", { class: "quiet" }, "None.");
  const config = ({ name, restored_value }) => (isKnown(restored_value) ? `${name}=${restored_value}` : `${name} as the broker's default`);
  const entry = ({ topic, held_configs, write_denied }) =>
    element(
      "li",
      {},
      element("b", {}, topic),
      held_configs.length ? `: held while mirrored, at STOPPED: ${held_configs.map(config).join(", ")}` : "",
      write_denied ? "; read-only while mirrored: an ACL denies Write to everybody but super users until STOPPED" : "",
    );
  return element("ul", { class: "entries" }, held.slice(0, LISTED).map(entry), more(held));
}

/** The processes that share the work, and who has how much. */
function processes(status, partitions) {
  const has = ({ sidecar }) =>
    status.peers.some((peer) => peer.sidecar === sidecar && peer.error) ? "unknown" : count(partitions.filter((one) => one.owner === sidecar).length);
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
