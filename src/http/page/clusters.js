// Draws the clusters of each mirror or pair, and finds the worst news, from the verdicts on readiness. Must not ask for data.

/* exported findingsOf, lossInWords, pictures, withRates, worstNews */
/* global count, element, groupsOf, isKnown, listInWords, plural */

/** True if a switch would use this mirror. @param {Verdict} verdict */
const leads = ({ source, destination, is_local }) => source.active_topics > 0 || (destination.active_topics === 0 && is_local);

/** Gives each verdict the offsets a second since `before`. @param {Verdict[]} verdicts @param {Verdict[]} before @param {number} time */
function withRates(verdicts, before, time) {
  return verdicts.map((one) => {
    const old = before.find(({ mirror, source }) => mirror === one.mirror && source.active_topics === one.source.active_topics);
    if (!isKnown(old?.copied) || !isKnown(one.copied) || one.copied < old.copied || time <= old.time) return { ...one, time, rate: null };
    return { ...one, time, rate: Math.round(((one.copied - old.copied) * 1000) / (time - old.time)) };
  });
}

/** @param {Cluster} cluster @param {boolean} isActive @param {boolean} isCopiedTo */
function clusterBox(cluster, isActive, isCopiedTo) {
  const isDead = cluster.answers === false;
  const role = isActive ? `active, ${plural(cluster.active_topics, "topic")}` : isCopiedTo ? "standby" : "not in use";
  const kind = ["cluster", isActive && "active", isDead && "dead"].filter(Boolean).join(" ");
  return element("div", { class: kind }, element("b", {}, cluster.name), element("span", {}, role), isDead ? element("span", {}, cluster.is_hindered ? "alive, but not usable" : "does not answer") : null);
}

/** @param {Verdict} verdict @param {Cluster} left */
function arrow({ source, destination, processes, rate, lag }, left) {
  const isBroken = source.answers === false || destination.answers === false || processes?.length === 0;
  return element(
    "div",
    { class: `flow${source.name === left.name ? "" : " back"}${isBroken ? " broken" : ""}` },
    element("span", {}, isBroken ? "no copy" : isKnown(rate) ? `${count(rate)} records/s` : "copying"),
    element("i", { role: "img", "aria-label": `from ${source.name} to ${destination.name}` }),
    element("span", {}, `lag ${count(lag)}`),
  );
}

/** The clusters of a pair stand in the order of their names, so both sites show the same picture. @param {Verdict[]} verdicts */
function pictures(verdicts) {
  return groupsOf(verdicts, ({ mirror, pair }) => [mirror, pair].sort()).map((both) => {
    both.sort((a, b) => (a.source.name < b.source.name ? -1 : 1));
    const [{ source: left, destination: right }, copying] = [both[0], both.filter(leads)];
    /** @param {"source" | "destination"} side @param {Cluster} cluster */
    const has = (side, { name }) => copying.some((one) => one[side].name === name);
    const box = (/** @type {Cluster} */ cluster) => clusterBox(cluster, cluster.active_topics > 0 || has("source", cluster), has("destination", cluster));
    const hasConflict = both.some(({ findings }) => findings.some(({ code }) => code === "conflict"));
    const flows = hasConflict ? "conflict" : copying.length ? copying.map((one) => arrow(one, left)) : "stopped";
    return element("div", { class: "clusters" }, box(left), element("div", { class: "flows" }, flows), box(right));
  });
}

/** The loss of a failover now, in a sentence for each mirror that copies. @param {Verdict[]} verdicts */
function lossInWords(verdicts) {
  if (!verdicts.length) return "The loss of a failover is not known yet.";
  const copying = verdicts.filter(leads);
  const sentences = copying.map(({ source, loss }) => {
    const name = copying.length > 1 ? source.name : "the source";
    const when = source.answers === false ? `If you failed over${copying.length > 1 ? ` from ${name}` : ""} now` : `If ${name} died now`;
    return `${when}, ${loss?.text ?? "an unknown number of records"} would be missing.`;
  });
  return sentences.join(" ");
}

/** The page has its own entries for these findings of its mirrors. */
const OWN_ENTRIES = ["partition-failed", "sync-failed", "writes-after-stop", "switch-runs", "not-copied", "topic-paused"];

/** The findings as entries of "To do". @param {Verdict[]} verdicts */
const findingsOf = (verdicts) =>
  verdicts.flatMap(({ findings, is_local }) =>
    findings
      .filter(({ code, severity }) => severity !== "note" && code !== "cluster-silent" && !(is_local && OWN_ENTRIES.includes(code)))
      .map(({ text, remedy, severity }) => ({ words: `${text}; ${remedy}`, isBad: severity === "obstacle", about: {} })),
  );

/** One short sentence; empty until the verdicts arrive. @param {Verdict[]} verdicts @param {Array<{state: string}>} partitions @param {number} tasks */
function worstNews(verdicts, partitions, tasks) {
  const copying = verdicts.filter(leads);
  /** @param {Verdict[]} all @param {(cluster: Cluster) => boolean} fits */
  const names = (all, fits) => [...new Set(all.flatMap((one) => [one.source, one.destination]).filter(fits).map(({ name }) => name))].sort();
  const [dead, active] = [names(copying, (one) => one.answers === false && !one.is_hindered), names(verdicts, (one) => one.active_topics > 0)];
  const failed = partitions.filter((one) => one.state === "FAILED").length;
  const withFinding = (/** @type {string} */ wanted) => copying.find(({ findings }) => findings.some(({ severity }) => severity === wanted))?.destination.name;
  const conflict = verdicts.find(({ findings }) => findings.some(({ code }) => code === "conflict"));
  if (conflict) return `Conflict: ${names([conflict], () => true).join(" and ")} have both taken over.`;
  if (dead.length) return `${listInWords(dead, 2)} ${dead.length > 1 ? "do" : "does"} not answer.`;
  if (failed) return `${plural(failed, "partition")} ${failed > 1 ? "are" : "is"} FAILED.`;
  if (withFinding("obstacle")) return `A switch to ${withFinding("obstacle")} would be refused.`;
  if (withFinding("wait")) return `${withFinding("wait")} is not ready yet.`;
  if (tasks) return `${plural(tasks, "task")} ${tasks > 1 ? "are" : "is"} open.`;
  if (!active.length) return "";
  if (active.length > 1) return `Clients use ${active.length > 2 ? plural(active.length, "cluster") : active.join(" and ")}.`;
  return `Clients use ${active[0]}${copying.length ? ", and the standby is ready" : ""}.`;
}
