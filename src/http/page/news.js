// The headline and the sentences below it, from the verdicts on readiness. Must not touch the document.

/* exported lastCommandsInWords, lossInWords, otherSiteInWords, worstNews */
/* global areFinished, count, countsInWords, countsOf, duration, flowOf, hasFinding, hasOldCommits, isInterrupted, lacksCommitAge, leads, listInWords, nameOf, plural */

/** @param {Verdict[]} verdicts @param {(cluster: Cluster) => boolean} fits */
function clusterNames(verdicts, fits) {
  const clusters = verdicts.flatMap((one) => [one.source, one.destination]);
  return [...new Set(clusters.filter(fits).map(({ name }) => name))].sort();
}

/** A site that cannot read the record of a command knows only that the clients have moved. @param {string} kind */
const actInWords = (kind) => (kind === "move" ? "switch or failover" : kind);

/** "west is active after the failover" @param {string} name @param {Verdict[]} verdicts */
function activeInWords(name, verdicts) {
  const command = verdicts.find(({ last_command }) => last_command?.to === name)?.last_command;
  return `${name} is active${command ? ` after the ${actInWords(command.kind)}` : ""}`;
}

/** "2 topics are active on new, 5 on old" @param {string[]} active @param {Verdict[]} verdicts */
function sharesInWords(active, verdicts) {
  if (active.length > 2) return `${plural(active.length, "cluster")} are active`;

  const clusters = verdicts.filter((one) => one.is_local).flatMap((one) => [one.source, one.destination]);
  const [first, second] = active.map((name) => clusters.reduce((sum, one) => sum + (one.name === name ? one.active_topics : 0), 0));
  return `${plural(first, "topic")} ${first === 1 ? "is" : "are"} active on ${active[0]}, ${count(second)} on ${active[1]}`;
}

/** A silent active cluster calls for a failover, and a silent standby does not. @param {Verdict[]} verdicts */
function silenceNews(verdicts) {
  const copying = verdicts.filter(leads);
  // After a failover only a pair still needs the old cluster.
  const inUse = verdicts.filter((one) => one.pair || leads(one));
  const silent = clusterNames(inUse, (one) => one.answers === false && !one.is_hindered);
  if (!silent.length) return "";
  if (silent.length > 1) return `${listInWords(silent, 2)} are unreachable.`;

  const [name] = silent;
  if (copying.some(({ source }) => source.name === name)) return `The active cluster ${name} is unreachable.`;
  if (!copying.some(({ destination }) => destination.name === name)) return `${name} is unreachable.`;
  const active = copying.length === 1 ? `${activeInWords(copying[0].source.name, copying)}. ` : "";
  return `${active}The standby ${name} is unreachable.`;
}

/** The news about one direction in the order of urgency; false for each that does not apply. @param {Verdict} verdict @param {Partition[]} partitions */
function copyNews(verdict, partitions) {
  const standby = verdict.destination.name;
  const { byState, failed, underRepair } = countsOf(verdict, partitions);
  const hindered = [verdict.source, verdict.destination].find((one) => one.is_hindered);
  const has = (/** @type {string} */ severity) => verdict.findings.some((one) => one.severity === severity);
  const are = (/** @type {number} */ number) => `${plural(number, "partition")} ${number > 1 ? "are" : "is"}`;

  return [
    hindered !== undefined && `truemirror cannot access ${hindered.name}.`,
    verdict.processes?.length === 0 && `truemirror is not running at ${standby}, so nothing is being mirrored.`,
    failed > 0 && `${are(failed)} FAILED on ${standby}.`,
    hasFinding(verdict, "switch-runs") && `A switch to ${standby} is in progress.`,
    underRepair > 0 && `${activeInWords(verdict.source.name, [verdict])}. The standby ${standby} is being repaired.`,
    byState.PAUSED > 0 && `${are(byState.PAUSED)} PAUSED on ${standby}.`,
    has("obstacle") && `A switch to ${standby} is blocked.`,
    hasFinding(verdict, "first-copy") && `The initial sync to ${standby} is in progress.`,
    has("wait") && `The standby ${standby} is not ready yet.`,
    flowOf(verdict, partitions).tone === "warn" && `The standby ${standby} is lagging.`,
    hasOldCommits(verdict) && `Consumer offsets on ${standby} are up to ${duration(verdict.commit_age_seconds ?? 0)} behind.`,
  ];
}

/** The second sentence of the headline, while the copy has no bad news. @param {Verdict[]} verdicts @param {Partition[]} partitions @param {number} tasks */
function standbyNews(verdicts, partitions, tasks) {
  const written = verdicts.find((one) => hasFinding(one, "writes-after-stop"));
  if (written) return `${written.source.name} has received late writes.`;
  const unstarted = verdicts.find((one) => hasFinding(one, "no-process"));
  if (unstarted) return `truemirror is not running at ${unstarted.destination.name}.`;
  if (tasks) return `${plural(tasks, "item")} ${tasks > 1 ? "need" : "needs"} attention.`;

  const copying = verdicts.filter(leads);
  if (copying.length !== 1) return "";
  const [verdict] = copying;
  const standby = verdict.destination.name;
  if (flowOf(verdict, partitions).tone !== "good") return `Mirroring to ${standby} could not be confirmed.`;
  if (verdict.destination.active_topics > 0) return "Ready for the next switch.";
  return lacksCommitAge(verdict) ? `Its records are being mirrored to ${standby}.` : `The standby ${standby} is ready.`;
}

/** The headline: at most two short sentences. @param {Verdict[]} verdicts @param {Partition[]} partitions @param {number} tasks */
function worstNews(verdicts, partitions, tasks) {
  if (!verdicts.length) return "The state of the clusters is unknown.";
  if (areFinished(verdicts) && !tasks) return "Mirroring is finished.";
  const conflict = verdicts.find((one) => hasFinding(one, "conflict"));
  if (conflict) return `Conflict: ${clusterNames([conflict], () => true).join(" and ")} are both active.`;

  const copying = verdicts.filter(leads);
  const ranked = copying.flatMap((one) => copyNews(one, partitions).map((text, rank) => ({ text, rank })));
  const bad = silenceNews(verdicts) || ranked.sort((a, b) => a.rank - b.rank).find(({ text }) => text)?.text;
  if (bad) return bad;

  const active = clusterNames(verdicts, (one) => one.active_topics > 0);
  if (!active.length) return `No topics are being mirrored yet. ${standbyNews(verdicts, partitions, tasks)}`.trim();

  const roles = active.length > 1 ? sharesInWords(active, verdicts) : activeInWords(active[0], verdicts);
  return `${roles}. ${standbyNews(verdicts, partitions, tasks)}`.trim();
}

/** The line below the headline. It stays while the headline has worse news. @param {Verdict[]} verdicts @param {number} now */
function lastCommandsInWords(verdicts, now) {
  const commands = verdicts.flatMap((one) => one.last_command ?? []);
  const sentences = commands.map(({ kind, to, time }) => {
    const age = duration(Math.max(0, now - Date.parse(time)) / 1000);
    const localTime = new Date(time).toLocaleString("en", { dateStyle: "medium", timeStyle: "long", hourCycle: "h23" });
    return `The last ${actInWords(kind)} to ${to} was ${age} ago (${localTime}).`;
  });
  return [...new Set(sentences)].sort().join(" ");
}

/** The states of the partitions that the other site of a pair copies. @param {Verdict[]} verdicts */
function otherSiteInWords(verdicts) {
  const copying = verdicts.filter((one) => !one.is_local && leads(one) && !isInterrupted(one));
  return copying.flatMap(({ destination, partitions }) => {
    const states = partitions ? countsInWords(partitions.by_state) : "unknown";
    return states ? `Partitions on ${destination.name}: ${states}.` : [];
  });
}

/** The loss of a failover now, in a sentence for each mirror that copies. @param {Verdict[]} verdicts */
function lossInWords(verdicts) {
  if (!verdicts.length) return "The potential data loss is not known yet.";

  // A conflict has no standby to fail over to. Its finding counts the records of both clusters.
  const inConflict = verdicts.filter((one) => hasFinding(one, "conflict")).flatMap(({ mirror, pair }) => [mirror, pair]);
  const copying = verdicts.filter((one) => leads(one) && !inConflict.includes(one.mirror));
  const sentences = copying.map(({ source, loss }) => {
    const name = copying.length > 1 ? source.name : (nameOf(source) ?? "the source");
    const when = source.answers === false ? `If you failed over${copying.length > 1 ? ` from ${name}` : ""} now` : `If ${name} went down now`;
    return `${when}, you would lose ${loss?.text ?? "an unknown number of records"}.`;
  });
  return sentences.join(" ");
}
