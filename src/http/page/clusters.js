// Draws the clusters of each mirror or pair, with the throughput, the age of the consumer offsets and a link to the other site. Must not ask for data.

/* exported otherPages, pictures */
/* global areFinished, duration, element, flowOf, groupsOf, hasFinding, hasOldCommits, hasUnsyncedGroups, isInterrupted, isKnown, leads, listInWords, nameOf, plural */

/** @param {Cluster} cluster @param {Verdict[]} both @param {boolean} hasConflict */
function clusterBox(cluster, both, hasConflict) {
  const is = (/** @type {"source" | "destination"} */ side) => both.some((one) => leads(one) && one[side].name === cluster.name);
  const isActive = cluster.active_topics > 0 || is("source");
  const finished = cluster.finished_topics;
  const isDead = cluster.answers === false;
  const noRole = finished ? "in use" : both[0].pair && !areFinished(both) ? "role unknown" : "not in use";
  const role = isActive ? `active, ${plural(cluster.active_topics, "topic")}` : is("destination") ? "standby" : noRole;

  return element(
    "div",
    { class: ["cluster", isActive && "active", (isDead || hasConflict) && "bad"].filter(Boolean).join(" ") },
    element("b", {}, cluster.name),
    element("span", {}, role),
    finished ? element("span", {}, plural(finished, "finished topic")) : null,
    isDead ? element("span", {}, cluster.is_hindered ? "up, but not accessible" : "unreachable") : null,
    nameOf(cluster) ? element("small", {}, listInWords(cluster.bootstrap_servers ?? [], 1)) : null,
  );
}

/** @param {Verdict} verdict @param {Cluster} left @param {Partition[]} partitions */
function arrow(verdict, left, partitions) {
  const { source, destination, rate } = verdict;
  const { tone, word } = flowOf(verdict, partitions);
  return element(
    "div",
    { class: `flow ${tone}${source.name === left.name ? "" : " back"}` },
    element("b", {}, word),
    element("i", { role: "img", "aria-label": `from ${source.name} to ${destination.name}` }),
    isKnown(rate) && !isInterrupted(verdict) ? element("span", {}, `${plural(rate, "record")}/s`) : null,
  );
}

/** @param {Verdict} verdict */
function commitAgeInWords(verdict) {
  const age = verdict.commit_age_seconds;
  const standby = nameOf(verdict.destination) ?? "the destination";
  const commits = `Consumer offsets on ${standby}`;

  if (verdict.has_offsets_left_behind) return `Consumer offsets differ on ${standby} for groups that have not moved with their topics.`;
  if (hasUnsyncedGroups(verdict)) return `${commits} are out of sync for some groups.`;
  if (hasFinding(verdict, "first-copy")) return `${commits} may be behind until the initial sync completes.`;
  if (isKnown(age) && age > 0) return `${commits} are up to ${duration(age)} behind.`;
  // An age of 0 is the result of the last round, which says nothing about the time since an outage.
  if (isKnown(age) && !isInterrupted(verdict)) return `${commits} are in sync.`;
  if (!verdict.is_local && verdict.processes && !isInterrupted(verdict)) {
    return `To check the consumer offsets on ${standby}, open the status page at ${standby}.`;
  }
  return `${commits} may be stale.`;
}

/** Any member of the Kafka group can name a page, so only a web address counts. @param {Process} process */
function pageOf({ page }) {
  try {
    const url = new URL(page ?? "");
    return ["http:", "https:"].includes(url.protocol) && url.port !== "0" ? url : null;
  } catch {
    return null;
  }
}

/** @param {URL | Location} url */
const isLoopback = ({ hostname }) => /^(127(\.\d+){3}|\[::1\]|localhost)$/.test(hostname);

/** A link to the page of the other site, or else its host. @param {Verdict} local @param {Verdict} other */
function otherPage(local, other) {
  const site = other.destination.name;
  if (!other.processes) return `The host of truemirror at ${site} is currently unknown.`;
  if (!other.processes.length) return `truemirror at ${site} is not running, so its status page is unavailable.`;

  // A loopback address leads to the other site only if both sites share a host, and the browser has reached this page by loopback.
  const sharesHost = (/** @type {Process} */ { host_name }) => local.processes?.every((own) => own.host_name === host_name);
  for (const process of other.processes) {
    const url = pageOf(process);
    if (!url || url.origin === location.origin) continue;
    if (!isLoopback(url) || (sharesHost(process) && isLoopback(location))) {
      return [`Status page at ${site}: `, element("a", { href: `${url.origin}/` }, url.origin)];
    }
  }

  const [first] = other.processes;
  const url = pageOf(first);
  const page = url ? ` Its status page is reachable only from that host, at ${url.origin}` : "";
  return `truemirror at ${site} runs on the host ${first.host_name ?? first.host}.${page}`;
}

/** @param {Verdict[]} verdicts */
const otherPages = (verdicts) =>
  verdicts.flatMap((local) => {
    const other = verdicts.find((one) => !one.is_local && one.mirror === local.pair);
    return other ? element("p", {}, otherPage(local, other)) : [];
  });

/** The clusters of a pair stand in the order of their names, so both sites show the same picture. @param {Verdict[]} both @param {Partition[]} partitions */
function picture(both, partitions) {
  const [{ source: left, destination: right }] = both.sort((a, b) => (a.source.name < b.source.name ? -1 : 1));
  const hasConflict = both.some((one) => hasFinding(one, "conflict"));
  const copying = hasConflict ? [] : both.filter(leads);

  const box = (/** @type {Cluster} */ cluster) => clusterBox(cluster, both, hasConflict);
  const noArrow = element("div", { class: `flow ${hasConflict ? "bad" : "unsure"}` }, element("b", {}, hasConflict ? "conflict" : "not mirroring"));
  const flows = copying.length ? copying.map((one) => arrow(one, left, partitions)) : noArrow;
  return [
    element("div", { class: "clusters" }, box(left), element("div", { class: "flows" }, flows), box(right)),
    ...copying.map((one) => element("p", { class: hasOldCommits(one) ? "late" : null }, commitAgeInWords(one))),
  ];
}

/** @param {Verdict[]} verdicts @param {Partition[]} partitions */
const pictures = (verdicts, partitions) => groupsOf(verdicts, ({ mirror, pair }) => [mirror, pair].sort()).flatMap((both) => picture(both, partitions));
