// Reads the verdicts on readiness: the names of the clusters, the direction that copies, and its state. Must not touch the document.

/* exported areFinished, findingsOf, flowOf, hasOldCommits, hasUnsyncedGroups, isExplained, isInFinding, lacksCommitAge, leads, namesOf, withRates */
/* global CODES, LAG_SECONDS, STATES, count, countStates, isKnown, isLate, isSlowFill, isUnderRepair, quoted */

/** True if this mirror should copy now. A pair has no direction before its first topic. @param {Verdict} verdict */
const leads = ({ source, destination, pair }) =>
  source.active_topics > 0 || (destination.active_topics === 0 && !pair && !source.finished_topics && !destination.finished_topics);

/** True if `truemirror finish` has left nothing to copy. @param {Verdict[]} verdicts */
function areFinished(verdicts) {
  const clusters = verdicts.flatMap((one) => [one.source, one.destination]);
  return clusters.some((one) => one.finished_topics) && clusters.every((one) => one.active_topics === 0);
}

/** @param {Verdict} verdict @param {string} code */
const hasFinding = (verdict, code) => verdict.findings.some((finding) => finding.code === code);

/** A cluster without a name has its address in that place. @param {Cluster | undefined} cluster */
const nameOf = (cluster) => (cluster?.name.includes(":") ? undefined : cluster?.name);

/** The words for a mirror and its clusters, and the flags of a failover of all its topics. @param {string} mirror @param {Verdict[]} verdicts */
function namesOf(mirror, verdicts) {
  const verdict = verdicts.find((one) => one.mirror === mirror);
  const source = nameOf(verdict?.source);
  const destination = nameOf(verdict?.destination);
  // Several mirrors of a process have the same destination, so only their own names tell them apart.
  const isOnlyMirror = verdicts.filter((one) => one.is_local).length === 1;
  const site = verdict?.pair && source && isOnlyMirror ? destination : undefined;

  return {
    source: source ?? "the source",
    destination: destination ?? "the destination",
    site,
    title: site ? `Mirroring from ${source} to ${site}` : `Mirror ${mirror}`,
    flags: site ? `--to ${quoted(site)}` : `--mirror ${quoted(mirror)} --all`,
  };
}

/** Gives each verdict the offsets a second since `before`. @param {Verdict[]} verdicts @param {Verdict[]} before @param {number} time */
function withRates(verdicts, before, time) {
  return verdicts.map((one) => {
    const old = before.find(({ mirror, source }) => mirror === one.mirror && source.active_topics === one.source.active_topics);
    if (!isKnown(old?.copied) || !isKnown(one.copied) || one.copied < old.copied || time <= old.time) {
      return { ...one, time, rate: null, progressedAt: time };
    }

    const rate = Math.round(((one.copied - old.copied) * 1000) / (time - old.time));
    const standsStill = one.copied === old.copied && [old, one].every(({ loss }) => loss?.least_records);
    return { ...one, time, rate, progressedAt: standsStill ? old.progressedAt : time };
  });
}

/** True if no record can be copied, whatever the states of the partitions say. @param {Verdict} verdict */
const isInterrupted = ({ source, destination, processes }) => source.answers === false || destination.answers === false || processes?.length === 0;

/** @param {Verdict} verdict */
const hasOldCommits = ({ commit_age_seconds: age }) => isKnown(age) && age > LAG_SECONDS;

/** True if this site cannot tell whether the standby of a pair has the commits. @param {Verdict} verdict */
const lacksCommitAge = (verdict) => Boolean(verdict.pair) && !isKnown(verdict.commit_age_seconds);

/**
 * The partitions of one direction. The verdict has the recorded states at both sites, and `partitions` has those that the processes
 * of this site report. Either can be the first to show a fault, so the larger number counts.
 * @param {Verdict} verdict @param {Partition[]} partitions
 */
function countsOf(verdict, partitions) {
  const reported = partitions.filter((one) => one.mirror === verdict.mirror && one.state !== "STOPPED");
  const recorded = verdict.partitions ?? { by_state: {}, under_repair: 0 };

  const byState = countStates(reported);
  const underRepair = reported.filter(isUnderRepair).length;
  const failed = Math.max((byState.FAILED ?? 0) - underRepair, (recorded.by_state.FAILED ?? 0) - recorded.under_repair);
  for (const [state, number] of Object.entries(recorded.by_state)) byState[state] = Math.max(number, byState[state] ?? 0);

  const slow = reported.filter((one) => isLate(one) || isSlowFill(one)).length;
  return { byState, failed, underRepair: Math.max(underRepair, recorded.under_repair), slow };
}

/** The state of the worst partition of a direction. @param {Verdict} verdict @param {Partition[]} partitions @returns {Flow} */
function flowOf(verdict, partitions) {
  if (isInterrupted(verdict)) return { tone: "broken", word: "not mirroring" };

  const { byState, failed, underRepair, slow } = countsOf(verdict, partitions);
  if (failed) return { tone: "bad", word: `${count(failed)} FAILED` };
  if (underRepair) return { tone: "warn", word: `${count(underRepair)} under repair` };

  const worst = Object.keys(STATES).find((state) => state !== "MIRRORING" && byState[state]);
  const isPaused = worst === "PAUSED" || worst === "PAUSING";
  if (hasFinding(verdict, "first-copy") && !isPaused && worst !== "WAITING") return { tone: "warn", word: "initial sync" };
  if (worst) return { tone: isPaused ? "still" : "warn", word: `${count(byState[worst])} ${worst}` };
  if (slow) return { tone: "warn", word: `${count(slow)} lagging` };
  if (verdict.time - verdict.progressedAt > LAG_SECONDS * 1000) return { tone: "warn", word: "no progress" };

  const isKnownToCopy = verdict.partitions && isKnown(verdict.lag) && (verdict.is_local || verdict.processes);
  if (!isKnownToCopy) return { tone: "unsure", word: "state unknown" };
  return byState.MIRRORING ? { tone: "good", word: "mirroring" } : { tone: "unsure", word: "no topics" };
}

/** @param {Verdict[]} verdicts @param {Subject} subject */
function findingsAbout(verdicts, { mirror, topic }) {
  const findings = verdicts.find((one) => one.mirror === mirror)?.findings ?? [];
  return findings.filter((one) => !topic || one.topics.includes(topic));
}

/** The page makes an entry of its own only for a cause that has no finding. @param {Verdict[]} verdicts @param {string} code @param {Subject} subject */
const isInFinding = (verdicts, code, subject) => findingsAbout(verdicts, subject).some((one) => one.code === code);

/** True if a finding says why a topic is not being mirrored. @param {Verdict[]} verdicts @param {Subject} subject */
const isExplained = (verdicts, subject) =>
  findingsAbout(verdicts, subject).some(({ code, severity }) => severity === "obstacle" || CODES.leftOut.includes(code)) ||
  ["other-source-cluster", "prefix-changed"].some((code) => isInFinding(verdicts, code, { mirror: subject.mirror }));

/** Like `status`, the page leaves out an initial sync that only waits for a repair. @param {Verdict} verdict @param {Finding} finding */
const followsFromFailure = (verdict, { code, topics }) =>
  code === "first-copy" && topics.every((topic) => isInFinding([verdict], "partition-failed", { mirror: verdict.mirror, topic }));

/** True if a finding says that some groups are not in sync, whatever the age of the last sync. @param {Verdict} verdict */
const hasUnsyncedGroups = ({ findings }) => findings.some(({ code }) => CODES.offsetsDiffer.includes(code));

/** A pause and a repair are obstacles to a switch, but no faults. A forgotten producer is the reverse. @param {Verdict} verdict @param {Finding} finding */
function isFault(verdict, { code, severity }) {
  if (code === "writes-after-stop") return true;

  const { failed, underRepair } = countsOf(verdict, []);
  const isRepair = code === "partition-failed" && underRepair > 0 && !failed;
  return severity === "obstacle" && code !== "topic-paused" && !isRepair;
}

/** The findings as entries of "Action items". @param {Verdict[]} verdicts */
const findingsOf = (verdicts) =>
  verdicts.flatMap((verdict) =>
    verdict.findings
      .filter((finding) => finding.severity !== "note" && !followsFromFailure(verdict, finding))
      .map((finding) => {
        const [title, ...details] = finding.text.split("\n");
        return { title, words: details.join("\n"), plainRemedy: finding.remedy, isBad: isFault(verdict, finding), about: {} };
      }),
  );
