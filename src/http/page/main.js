// Keeps the reader's choices in the address, and shows the current data with them. Must not change anything but the page.

const at = (id) => document.getElementById(id);
const quiet = (words) => element("p", { class: "quiet" }, words);

/** The reader's choices; links carry them. `topic` is the filter, which also finds groups. */
const choices = { topic: "", state: "", open: "", partition: "", hours: 6 };
/** The rows that "Show more" has added, by table. */
const added = {};
let [status, partitions, histories, observed] = [null, [], new Map(), new Map()];
let [cursor, plan, shown, historyAt] = [null, null, [], -Infinity];

const figures = { read: readFigures, pauses: [2000, 20000] };
const readiness = { read: readVerdicts, pauses: [3000, 15000], isInTitle: true };
const applications = { read: () => ask("applications"), pauses: [5000, 30000] };

async function readFigures() {
  const answer = await ask("status");
  const arrived = Date.now();
  answer.peers = answer.group.members.length > 1 ? await ask("peers") : [];
  if (arrived - historyAt > 15000) {
    const { mirrors } = await ask("history");
    [histories, historyAt] = [new Map(mirrors.map((one) => [one.name, { ...one, time: Date.now() }])), arrived];
  }

  for (const mirror of answer.mirrors) mirror.names = namesOf(mirror, link.overview.pictures);
  const all = partitionsOf(answer);
  const here = (name) => all.filter((one) => one.mirror === name && one.owner === answer.sidecar);
  observed = new Map(answer.mirrors.map(({ name }) => [name, observe(observed.get(name), here(name), answer.started_at_seconds, arrived)]));
  figures.pauses[0] = Math.max(2000, 2 * all.length);

  // The headline must not keep telling of states that the tables no longer have.
  if (status && statesInWords(all) !== statesInWords(partitions)) readiness.due = Math.min(readiness.due ?? 0, Date.now());
  return { status: answer, partitions: all };
}

async function readVerdicts() {
  const before = currentReply(readiness);
  const report = await ask("readiness");
  return { ...report, mirrors: withRates(report.mirrors, before?.value?.mirrors ?? [], (Date.now() - before?.at) / 1000) };
}

function readAddress() {
  const given = new URLSearchParams(location.hash.slice(1));
  for (const name of ["topic", "state", "open", "partition"]) choices[name] = given.get(name) ?? "";
  choices.hours = given.get("hours") === "1" ? 1 : 6;
  at("topic").value = choices.topic;
}

function choose(changes) {
  Object.assign(choices, changes);
  const given = new URLSearchParams();
  for (const name of ["topic", "state", "open", "partition"]) if (choices[name]) given.set(name, choices[name]);
  if (choices.hours !== 6) given.set("hours", choices.hours);
  history.replaceState(null, "", given.size ? `#${given}` : location.pathname);
  render();
}

const filter = () => choices.topic.trim().toLowerCase();
const isWanted = (name) => name.toLowerCase().includes(filter());

/** The rows of a table. A filter shows few at first, so that the results of both tables fit on the screen. */
const limitOf = (table) => ({ table, rows: (innerWidth <= 640 || filter() ? 5 : 20) + (added[table] ?? 0) });

/** The words in place of a part that has no current data. */
function absence(part, subject) {
  const error = currentReply(part)?.error;
  if (error) return quiet(`This page cannot get ${subject}: ${error}.`);
  return quiet(link.trouble ? "Unknown." : `Waiting for ${subject}…`);
}

function render() {
  const report = currentReply(readiness)?.value;
  const overview = report?.overview ?? link.overview;
  ({ status, partitions } = currentReply(figures)?.value ?? { status: null, partitions: [] });

  at("login").hidden = !link.needsToken;
  show(at("refused"), sessionStorage.getItem("token") ? "Invalid token." : null);
  at("data").hidden = !overview;
  renderHeadline(overview);
  if (!overview) return;

  const verdicts = report?.mirrors ?? [];
  document.body.classList.toggle("filtered", Boolean(filter()));
  renderOverview(overview, verdicts);
  renderTables(overview.findings, verdicts);
  renderFigures();
}

/** A page without its process says nothing about the clusters. */
function renderHeadline(overview) {
  const isStale = Boolean(link.trouble);
  const lost = link.needsToken ? "This page needs a token." : "This page cannot reach truemirror.";
  const headline = isStale ? lost : (overview?.headline ?? "Loading…");
  const sites = new Set(overview?.pictures.map(({ clusters: [, [destination]] }) => destination));
  const name = sites.size === 1 ? `truemirror at ${[...sites]}` : "truemirror";

  document.body.dataset.health = isStale ? "stale" : (overview?.tone ?? "unknown");
  document.title = `${isStale || overview?.tone === "bad" ? "! " : ""}${headline} ${name}`;
  show(at("site"), name);
  show(at("news"), headline);
  show(at("age"), !isStale ? overview && "live" : overview ? `disconnected for ${duration((Date.now() - link.heardAt) / 1000)}` : "disconnected");

  const since = overview ? ` Everything below is from ${clock(link.heardAt, "2-digit")}, and may no longer be true.` : "";
  show(at("trouble"), isStale && (overview || !link.needsToken) ? element("p", {}, `The last request has failed: ${link.trouble}.${since}`) : null);
}

function renderOverview(overview, verdicts) {
  const { findings } = overview;
  const unknown = (cause) => element("p", {}, withCommands(`Unknown, because ${cause}. To find out, run: truemirror status`));
  const error = currentReply(readiness)?.error;
  const items = actionItems(findings ?? []);

  let notice = items ? null : quiet("No action needed.");
  if (link.trouble) notice = unknown("this page has lost its process");
  else if (error) notice = unknown(`the request for the verdict has failed (${error})`);
  else if (!findings) notice = quiet("Unknown until truemirror has checked the clusters.");

  show(at("clusters"), overview.pictures.map((one) => picture(one, verdicts)));
  show(at("to-do"), notice, items, noteList(findings ?? []));
  show(at("rows"), statusRows(overview));
  show(at("notes"), standingFences(status?.mirrors ?? []), otherPages(verdicts));
}

function renderTables(findings, verdicts) {
  const listed = currentReply(applications)?.value;
  const topics = topicRows(listed ?? [], partitions, findings, verdicts).filter(({ name }) => isWanted(name));
  const groups = groupRows(listed ?? [], isWanted);
  const none = (noun) => quiet(filter() ? `No ${noun} matches the filter.` : `There is no ${noun}.`);

  const wanted = partitions.filter((one) => isWanted(one.topic));
  shown = choices.state ? wanted.filter((one) => one.state === choices.state) : wanted;
  const rows = choices.state && shown.length ? table(shown, limitOf("partitions")) : topicTable(topics, choices.open, limitOf);
  show(at("partitions"), rows.length ? rows : listed ? none("topic") : absence(applications, "the topics"));

  const errors = listed?.flatMap(({ errors }) => errors) ?? [];
  const warnings = errors.map((error) => element("p", { class: "late" }, `Groups may be missing: ${error}`));
  const found = groupTable(groups, errors.length > 0, limitOf("groups"));
  show(at("groups"), warnings, found.length ? found : listed ? none("group") : absence(applications, "the consumer groups"));

  const groupCount = new Set(groups.map(({ group }) => group)).size;
  show(at("summary"), filter() ? `The filter finds ${plural(topics.length, "topic")}${listed ? ` and ${plural(groupCount, "group")}` : ""}.` : null);
  show(at("legend"), legend(wanted, choices.state));
  show(at("transactions"), transactions(wanted, link.now));
}

function renderFigures() {
  for (const part of document.querySelectorAll("[data-of-copy]")) part.hidden = !partitions.length;
  // Both choices show the same in the first hour.
  at("hours").hidden = !lagOf(partitions).partitions || ![...histories.values()].some((one) => one.age_seconds[0] > 3600);
  for (const button of document.querySelectorAll("[data-hours]")) {
    button.setAttribute("aria-pressed", String(Number(button.dataset.hours) === choices.hours));
  }
  renderMirrors();
  show(at("processes"), status ? processes(status, partitions) : absence(figures, "the processes"));
  if (!status) return;

  const selected = partitions.find((one) => one.id === choices.partition);
  plan = layout(shown, at("map").clientWidth - 4);
  show(at("process"), `process ${status.sidecar}, version ${status.version}`);
  show(at("map"), shown.length ? map(shown, plan, choices.partition) : null);
  show(at("selected"), selected ? details(selected, status, link.now) : null);
  show(at("held"), heldTopics(status, isWanted));
}

function renderMirrors() {
  const width = at("mirrors").clientWidth;
  const { now, heardAt } = link;
  const look = { hours: choices.hours, now, width: width > 700 ? Math.floor((width - 32) / 2) : width };
  const section = (mirror) => {
    const age = cursor?.mirror === mirror.name ? cursor.age : null;
    const recorded = histories.get(mirror.name);
    const samples = recorded && samplesOf(recorded, observed.get(mirror.name), heardAt);
    return mirrorSection(mirror, status, partitions, samples, { ...look, cursor: age }, now);
  };
  show(at("mirrors"), status?.mirrors.filter((mirror) => !isIdle(mirror, partitions)).map(section));
}

addEventListener("hashchange", () => (readAddress(), render()));
addEventListener("resize", render);
at("topic").addEventListener("input", (event) => choose({ topic: event.target.value }));
at("login").addEventListener("submit", (event) => {
  event.preventDefault();
  saveToken(at("token").value.trim());
  at("token").value = "";
});

/** The button goes away with the last rows, and leaves the focus to their table. */
function showMore(table, button) {
  const holder = button.closest(".wide");
  added[table] = (added[table] ?? 0) + 100;
  render();
  if (!button.isConnected) holder.focus({ preventScroll: true });
}

document.addEventListener("click", (event) => {
  const { state, open, partition, hours, more } = event.target.closest("[data-state],[data-open],[data-partition],[data-hours],[data-more]")?.dataset ?? {};
  if (state) choose({ state: choices.state === state ? "" : state });
  if (hours) choose({ hours: Number(hours) });
  if (open) choose({ open: choices.open === open ? "" : open });
  if (more) showMore(more, event.target);
  if (partition) {
    event.preventDefault();
    choose({ partition });
    at("selected").scrollIntoView({ block: "nearest" });
  }
});

at("map").addEventListener("click", (event) => {
  const one = shown[partitionAt(plan, at("map").firstChild.getBoundingClientRect(), event)];
  choose({ partition: one && one.id !== choices.partition ? one.id : "" });
});
at("map").addEventListener("pointermove", (event) => {
  const one = shown[partitionAt(plan, at("map").firstChild.getBoundingClientRect(), event)];
  at("map").title = one ? `${one.topic}-${one.partition}: ${one.state}` : "";
});
at("map").addEventListener("keydown", (event) => {
  if (!event.key.startsWith("Arrow") || !shown.length) return;
  event.preventDefault();
  const index = shown.findIndex((one) => one.id === choices.partition);
  choose({ partition: shown[neighbour(plan, index, event.key)].id });
});

/** Shows the figures of another time than now: an age in seconds, or null. */
function point(target, ageOf) {
  const figure = target.closest?.("[data-chart]");
  const before = cursor;
  const mirror = figure?.dataset.chart;
  cursor = figure ? { mirror, age: ageOf(figure, before?.mirror === mirror ? before.age : 0) } : null;
  if (status && (before || cursor)) renderMirrors();
}
at("mirrors").addEventListener("pointermove", (event) => point(event.target, (figure) => ageAt(figure, event)));
at("mirrors").addEventListener("pointerleave", () => point(document, null));
at("mirrors").addEventListener("keydown", (event) => {
  const step = { ArrowLeft: 1, ArrowRight: -1 }[event.key];
  if (!step) return;
  event.preventDefault();
  point(event.target, ({ dataset: { span } }, age) => Math.min(span, Math.max(0, age + (step * span) / 60)));
});

readAddress();
keepPolling([figures, readiness, applications], render);
