// The remedies of docs/reference/reasons.md, of slow copies and of the alerts. Must not touch the document.

/** The cause and the remedy below the heading of each code. */
function readRemedies(markdown) {
  const plain = markdown.replaceAll(/\[([^\]]*)\]\([^)]*\)/g, "$1").replaceAll("**", "");
  const sections = plain.matchAll(/^#### (.+)$[^]*?^- Cause: (.+)\s+- Remedy: (.+)/gm);
  return new Map([...sections].map(([, code, cause, remedy]) => [code, { cause, remedy }]));
}

const remedyOf = (one, rows) => rows.get(one.reason_code) ?? { cause: "", remedy: "fix the reported cause" };

/** True if the repair of the partition goes on without an operator. */
const isUnderRepair = (one) => one.state === "FAILED" && Boolean(one.under_repair);

/** FAILED partitions, together where they have a remedy in common. Each failure has a list of partitions for each of its reasons. */
function failuresOf(partitions, rows) {
  const failed = partitions.filter((one) => one.state === "FAILED");
  const reasons = groupsOf(failed, (one) => [one.mirror, one.permanent, shapeOf(sharedReason(one) ?? "")]);
  const rowOf = ([one]) => remedyOf(one, rows);
  const keyOf = (same) => [same[0].mirror, same[0].permanent, rowOf(same).remedy, rowOf(same).cause || reasons.indexOf(same)];
  return groupsOf(reasons, keyOf).map((same) => ({ ...rowOf(same[0]), reasons: same }));
}

const isSlowFill = (one) => one.state !== "FAILED" && CODES.slowFills.includes(one.reason_code);

/** A transaction that is open for longer is an alert. */
const OPEN_MINUTES = 15;
const LAG_SECONDS = 60;

const isLate = (one) => one.mirrors && one.lag_seconds > LAG_SECONDS && !isSlowFill(one);

const isOverdue = (one, now) => isKnown(one.open_transaction?.started_at_ms) && now - one.open_transaction.started_at_ms > OPEN_MINUTES * 60000;

/** All other obstacles, each in words, with the remedy of docs/runbook/alerts.md. Backticks mark commands. */
function obstaclesOf(status, partitions, now, rows, verdicts) {
  const all = [];
  const add = (words, remedy, isBad = false, about = {}) => all.push({ words, remedy, isBad, about });
  const error = (cluster) => (cluster.last_error ? `: ${cluster.last_error}` : "");
  const silence = (cluster) =>
    isKnown(cluster.last_contact_seconds) ? `has not responded for ${duration(cluster.last_contact_seconds)}` : "has not responded yet";
  const { destination, group } = status;
  if (status.state_topic_error) add(status.state_topic_error, "fix the cause now, before you need a failover. Test the topic: `truemirror check`", true);
  // Either verdict of a pair can have the finding about a silent cluster.
  const hasSilenceFinding = (verdict, side) =>
    verdict?.is_local && verdict[side].answers === false && [verdict.mirror, verdict.pair].some((mirror) => isInFinding(verdicts, "cluster-silent", { mirror }));
  if (!answers(destination) && !verdicts.some((one) => hasSilenceFinding(one, "destination"))) {
    add(
      `This process is not mirroring: ${status.mirrors[0]?.names.destination ?? "the destination"} (${serversInWords(destination)}) ${silence(destination)}${error(destination)}.`,
      "mirroring resumes when the cluster is reachable. Test the brokers and the network: `truemirror check`",
      true,
    );
  }
  for (const mirror of status.mirrors) {
    const { names } = mirror;
    const own = partitions.filter((one) => one.mirror === mirror.name);
    const isStopped = own.length > 0 && own.every((one) => one.state === "STOPPED");
    const verdict = verdicts.find((one) => one.mirror === mirror.name);
    // After a failover only a pair still needs the old source, as its standby.
    const needsSource = !isStopped && !verdict?.is_finished && !hasSilenceFinding(verdict, "source");
    const subject = names.site ? `truemirror at ${names.site}` : names.title;
    const isAlive = sharesOf(mirror, status.peers).some((share) => share.source_reachable);
    if (needsSource && !answers(mirror.source) && isAlive) {
      add(`${subject}: process ${status.sidecar} cannot reach ${names.source}, although other processes can.`, "on its host, run `truemirror check`");
    } else if (needsSource && (!answers(mirror.source) || verdict?.source.answers === false)) {
      const standby = isIdle(mirror, partitions) && mirror.pair.active !== "source";
      add(
        `${subject}: ${names.source} ${silence(mirror.source)}${error(mirror.source)}.`,
        `mirroring resumes when ${names.source} is reachable. Find out if it is down or only unreachable from here: \`truemirror check\`\n` +
          (standby
            ? `Clients of ${names.destination} are not affected, but have no standby until then`
            : `If it stays down, fail over. This may lose its latest records${mirror.pair ? "" : ", and cannot be undone"}: \`truemirror failover ${names.flags}\``),
        !standby,
      );
    }
    for (const { sidecar, source_reachable } of sharesOf(mirror, status.peers)) {
      if (source_reachable || !needsSource || !answers(mirror.source)) continue;
      add(`${subject}: ${names.source} is unreachable from process ${sidecar}.`, "on the host of that process, run `truemirror check`", true);
    }
    for (const { topic, reason } of mirror.writes_after_stop) {
      if (isInFinding(verdicts, "writes-after-stop", { mirror: mirror.name, topic })) continue;
      add(
        `${subject}, topic ${topic}: ${reason}. truemirror does not mirror them.`,
        `move the producers to ${names.destination}. If these records are not needed, dismiss them: \`truemirror recover\``,
        true,
        { mirror: mirror.name, topics: [topic] },
      );
    }
    // FAILED partitions say the same as their topic.
    const failed = new Set(topicsOf(partitions.filter((one) => one.mirror === mirror.name && one.state === "FAILED")));
    const errors = mirror.topic_errors.filter(({ topic }) => !failed.has(topic) && !isExplained(verdicts, { mirror: mirror.name, topic }));
    const reasonOf = (error) => sharedReason({ ...error, mirror: mirror.name });
    for (const same of groupsOf(errors, reasonOf)) {
      const topics = topicsOf(same);
      const words = `truemirror does not mirror topic${topics.length === 1 ? "" : "s"} ${listInWords(topics, 5)}: ${reasonOf(same[0])}`;
      add(`${subject}: ${words}`, null, true, { mirror: mirror.name, topics });
    }
    for (const same of groupsOf(own.filter(isSlowFill), (one) => one.reason_code)) {
      const [first] = same;
      const [{ remedy }, isBad] = [remedyOf(first, rows), CODES.blockedFills.includes(first.reason_code)];
      const others = same.length > 1 ? ` and ${count(same.length - 1)} more like it` : "";
      const about = { mirror: mirror.name, topics: topicsOf(same) };
      add(`${subject}, ${first.topic}-${first.partition}${others}: ${first.reason}`, remedy, isBad, about);
    }
    const hasSwitchFinding = isInFinding(verdicts, "switch-runs", { mirror: mirror.name });
    if (mirror.switch && !hasSwitchFinding) add(`${subject}: ${mirror.switch}`, `wait for it to complete before you start clients on ${names.destination}`);
    if (mirror.write_fence && !hasMovedTopics(mirror, partitions)) add(`${subject}: ${mirror.write_fence}`, `remove the fence if producers need to write to ${names.source} now`);
    for (const { name: job, last_error } of jobsOf(mirror, status.peers)) {
      if (last_error && !verdict) add(`${subject}, ${job}: ${last_error}`, "fix the reported cause. Records are still being mirrored");
    }
  }
  for (const peer of status.peers.filter((one) => one.error)) {
    add(
      `Process ${peer.sidecar} is unreachable: ${peer.error}.`,
      "if the process is down, start it. The other processes take over its partitions after `group.session_timeout`. " +
        "If it is running, check the network to its listener, and `[peers.security]` in the configuration",
    );
  }
  const ownerless = partitions.filter((one) => isStalled(one) && !one.owner);
  if (ownerless.length && !status.peers.some((one) => one.error)) {
    add(
      `No process is assigned to ${plural(ownerless.length, "partition")}, such as ${ownerless[0].topic}-${ownerless[0].partition}.`,
      "wait a few seconds if a process has just joined or left. Otherwise make sure that `mirror.topics` includes the topic",
    );
  }
  for (const { sidecar, age_seconds } of status.missing) {
    if (group.members.some((member) => member.sidecar === sidecar)) continue;
    add(
      `Process ${sidecar} is missing: it left ${ago(age_seconds)}. Its work has moved to ${group.members.length === 1 ? "the remaining process" : `${count(group.members.length)} other processes`}.`,
      "start it again. If you removed it intentionally, this message clears after six hours",
    );
  }
  const hasLagFinding = (one) => ["first-copy", "log-differs"].some((code) => isInFinding(verdicts, code, one));
  const late = partitions.filter((one) => isLate(one) && !hasLagFinding(one));
  if (late.length) {
    add(
      `${plural(late.length, "partition")} lag${late.length === 1 ? "s" : ""} by more than ${LAG_SECONDS} s.`,
      "watch the lag. If it keeps growing, raise `limits.memory` or add a process",
    );
  }
  for (const one of partitions) {
    const open = one.open_transaction;
    if (!isOverdue(one, now) || isInFinding(verdicts, "log-differs", one)) continue;
    add(
      `${one.topic}-${one.partition}, ${transactionInWords(open, now)}: ${one.reason ?? ""}`,
      "make sure that the producer is dead, then run the command in the reason",
    );
  }
  if (group.members.length && !group.may_decide && answers(destination)) {
    add(
      "This process cannot reach its group coordinator. Other processes will take over its work.",
      "look for `cannot join the group` in its log. Run `truemirror check`",
    );
  }
  const different = group.members.filter((member) => member.config_differs).map((member) => member.sidecar);
  if (different.length) {
    add(`These processes have different [[mirror]] sections: ${different.join(", ")}.`, "give all processes the same sections");
  }
  return all;
}
