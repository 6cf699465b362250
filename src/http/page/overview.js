// Prints the daemon's overview: the clusters, the rows and findings of `truemirror status`, and a link to the other site. Must not judge.

/* exported actionItems, isInterrupted, noteList, otherPages, picture, statusRows, withRates */
/* global countsInWords, element, groupsOf, isKnown, listInWords, plural, withCommands */

/** Gives each verdict the offsets a second since `before`. @param {Verdict[]} verdicts @param {Verdict[]} before @param {number} seconds */
const withRates = (verdicts, before, seconds) =>
  verdicts.map((one) => {
    const old = before.find(({ mirror, topics }) => mirror === one.mirror && topics.length === one.topics.length);
    const hasGrown = isKnown(old?.copied) && isKnown(one.copied) && one.copied >= old.copied;
    return hasGrown ? { ...one, rate: Math.round((Number(one.copied) - Number(old.copied)) / seconds) } : one;
  });

/** True if the recorded states of the partitions are those from before an outage. @param {Verdict} verdict */
const isInterrupted = ({ source, destination, processes }) => source.answers === false || destination.answers === false || processes?.length === 0;

/** @param {[string, string]} role @param {Verdict[]} verdicts */
function clusterBox([name, role], verdicts) {
  const cluster = verdicts.flatMap((one) => [one.source, one.destination]).find((one) => one.name === name);
  const isDown = cluster?.answers === false;
  const servers = listInWords(cluster?.bootstrap_servers ?? [], 1);

  return element(
    "div",
    { class: isDown ? "cluster bad" : "cluster", "data-role": role },
    element("b", {}, name),
    element("span", {}, role),
    isDown ? element("span", {}, cluster.is_hindered ? "up, but not accessible" : "unreachable") : null,
    name.includes(":") ? null : element("small", {}, servers),
  );
}

/** @param {Verdict} verdict @param {string} left */
function arrow(verdict, left) {
  const { source, destination, partitions, rate } = verdict;
  const states = partitions ? countsInWords(partitions.by_state) || "no topics" : "state unknown";
  const isBroken = isInterrupted(verdict);

  return element(
    "div",
    { class: `flow${isBroken ? " broken" : ""}${source.name === left ? "" : " back"}` },
    element("b", {}, isBroken ? "not mirroring" : states),
    element("i", { role: "img", "aria-label": `from ${source.name} to ${destination.name}` }),
    isKnown(rate) && !isBroken ? element("span", {}, `${plural(rate, "record")}/s`) : null,
  );
}

/** The clusters stand in the order of their names, so both sites of a pair show the same picture. @param {Picture} picture @param {Verdict[]} all */
function picture({ mirror, clusters }, all) {
  const verdicts = all.filter((one) => one.mirror === mirror || one.pair === mirror);
  const [left, right] = [...clusters].sort();
  const copying = verdicts.filter(({ source }) => clusters.some(([name, role]) => name === source.name && role === "active"));

  const flows = element("div", { class: "flows" }, copying.map((one) => arrow(one, left[0])));
  return element("div", { class: "clusters" }, clusterBox(left, verdicts), flows, clusterBox(right, verdicts));
}

/** @param {Overview} overview */
const statusRows = ({ sections }) =>
  sections.map((rows) => element("dl", {}, rows.flatMap(({ label, text }) => [element("dt", {}, label), element("dd", {}, withCommands(text))])));

/** As in `truemirror status`, findings with the same remedy stand together. @param {Finding[]} findings */
function findingList(findings) {
  const paragraphs = (/** @type {Finding} */ { text, code }) => {
    const [fact, ...details] = text.split("\n");
    return [element("p", {}, element("b", {}, withCommands(fact)), " ", element("small", { class: "quiet" }, `[${code}]`)), element("p", {}, withCommands(details.join("\n")))];
  };
  const entry = (/** @type {Finding[]} */ same) => {
    const distinct = groupsOf(same, ({ text }) => text).map(([first]) => first);
    return element("li", { class: same[0].severity }, distinct.flatMap(paragraphs), element("p", {}, element("b", {}, "What to do: "), withCommands(same[0].remedy)));
  };
  return element("ul", { class: "entries" }, groupsOf(findings, ({ remedy }) => remedy).map(entry));
}

/** Null if there are none. @param {Finding[]} findings */
function actionItems(findings) {
  const open = findings.filter(({ severity }) => severity !== "note");
  return open.length ? findingList(open) : null;
}

/** @param {Finding[]} findings */
function noteList(findings) {
  const notes = findings.filter(({ severity }) => severity === "note");
  return notes.length ? element("details", {}, element("summary", {}, plural(notes.length, "note")), findingList(notes)) : null;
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
