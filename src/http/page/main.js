// Asks for the status, keeps the reader's choices in the address, and shows both. Must not change anything but the page.

const at = (id) => document.getElementById(id);
const remedies = readRemedies(at("failures").textContent);

const LOADING = at("news").textContent;

/** The reader's choices; links carry them. */
const choices = { topic: "", state: "", open: "", partition: "", hours: 6 };
let [status, partitions, histories, observed] = [null, [], new Map(), new Map()];
/** The server's time, and the time of its last answer here. */
let [now, heardAt, trouble] = [Date.now(), null, ""];
const isPhone = () => innerWidth <= 640;
let [listed, cursor, plan, shown] = [isPhone() ? 5 : 20, null, null, []];

let [verdicts, verdictsDue, isLoading] = [[], 0, true];
let [applications, applicationsDue] = [[], 0];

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

const isWanted = (mirror, topic) => `${mirror}/${topic}`.toLowerCase().includes(choices.topic.toLowerCase());

/** Old figures are never shown as those of now. */
function renderAge() {
  const silence = heardAt === null ? null : (Date.now() - heardAt) / 1000;
  const isOld = Boolean(trouble) || silence > 30;
  document.body.classList.toggle("old", isOld && status !== null);
  const words = !isOld ? (status ? "live" : "") : status ? `disconnected for ${duration(silence)}` : "disconnected";
  show(at("age"), words);
  const told = `${trouble || "no response"}.${status ? ` The figures below are from ${clock(heardAt)}.` : ""}`;
  show(at("trouble"), isOld ? element("p", { class: "bad" }, `This page cannot reach truemirror: ${told}`) : null);
  if (!status) show(at("news"), isOld || !at("login").hidden ? null : LOADING);
}

function render() {
  renderAge();
  if (!status) return;
  const all = partitions;
  const wanted = all.filter((one) => isWanted(one.mirror, one.topic));
  shown = choices.state ? wanted.filter((one) => one.state === choices.state) : wanted;
  const obstacles = [...obstaclesOf(status, all, now, remedies, verdicts), ...findingsOf(verdicts)];
  const health = healthOf(status, all, verdicts, obstacles);
  const news = isLoading ? LOADING : worstNews(verdicts, all, obstacles.length);
  const site = status.mirrors[0]?.names.site;
  const atSite = site ? ` at ${site}` : "";
  document.body.dataset.health = health;
  document.title = `${health === "bad" ? "! " : ""}${news} truemirror${atSite || ` ${status.sidecar}`}`;
  show(at("site"), `truemirror${atSite}`);
  show(at("process"), `process ${status.sidecar}, version ${status.version}`);
  show(at("news"), news);
  show(at("last-command"), lastCommandsInWords(verdicts, now));
  show(at("clusters"), pictures(verdicts, all));
  show(at("headline"), headline(all, status, verdicts));
  const server = serverOf(status);
  show(at("notes"), notes(all, server), standingFences(status, all, server), otherPages(verdicts));
  const unreported = all.filter((one) => one.state === "FAILED" && !isExplained(verdicts, one));
  show(at("to-do"), toDo(unreported, obstacles, remedies, server) ?? element("p", { class: "quiet" }, isLoading ? LOADING : "No action needed."), noteList(verdicts, server));

  const hasNoCopy = standsBy(status, all);
  for (const part of document.querySelectorAll("[data-of-copy]")) part.hidden = hasNoCopy;
  renderMirrors();
  // Both choices show the same in the first hour.
  at("hours").hidden = !lagOf(all).partitions || ![...histories.values()].some((one) => one.age_seconds[0] > 3600);
  for (const button of document.querySelectorAll("[data-hours]")) {
    button.setAttribute("aria-pressed", String(Number(button.dataset.hours) === choices.hours));
  }

  show(at("summary"), choices.topic ? `Showing ${count(wanted.length)} of ${plural(all.length, "partition")}` : null);
  show(at("legend"), legend(wanted, choices.state));
  plan = layout(shown, at("map").clientWidth - 4);
  show(at("map"), shown.length ? map(shown, plan, choices.partition) : null);
  const selected = all.find((one) => one.id === choices.partition);
  show(at("selected"), selected ? details(selected, status, remedies, now) : null);
  const topics = topicRows(applications, all, verdicts).filter((row) => isWanted(row.mirror, row.name));
  show(at("partitions"), choices.state && !hasNoCopy ? table(shown, listed, server) : topicTable(topics, choices.open, listed, server));
  show(at("groups"), groupTable(applications, isWanted, listed));
  show(at("transactions"), transactions(wanted, now, server));
  show(at("held"), heldTopics(status, isWanted));
  show(at("processes-title"), `Processes${atSite}`);
  show(at("processes"), processes(status, all));
}

function renderMirrors() {
  const width = at("mirrors").clientWidth;
  const look = { hours: choices.hours, now, width: width > 700 ? Math.floor((width - 32) / 2) : width };
  const section = (mirror) => {
    const age = cursor?.mirror === mirror.name ? cursor.age : null;
    const recorded = histories.get(mirror.name);
    const samples = recorded && samplesOf(recorded, observed.get(mirror.name), heardAt);
    return mirrorSection(mirror, status, partitions, samples, { ...look, cursor: age }, now);
  };
  show(at("mirrors"), status.mirrors.filter((mirror) => !isIdle(mirror, partitions)).map(section));
}

/** The answer as JSON, or null if it needs the token. */
async function ask(path) {
  const token = sessionStorage.getItem("token");
  const headers = token ? { Authorization: `Bearer ${token}` } : {};
  const response = await fetch(path, { headers, cache: "no-store", signal: AbortSignal.timeout(15000) });
  at("login").hidden = response.status !== 401;
  if (response.status === 401) {
    show(at("refused"), token ? "Invalid token." : null);
    return null;
  }
  if (!response.ok) throw new Error(`HTTP ${response.status}`);
  now = Date.parse(response.headers.get("date")) || Date.now();
  return response.json();
}

let [historyAt, missing, timer] = [-Infinity, [], null];

/** Only the verdicts have the names of the clusters, and they arrive before or after the status. */
function takeStatus(answer) {
  for (const mirror of answer.mirrors) mirror.names = namesOf(mirror.name, verdicts);
  partitions = partitionsOf(answer);
  status = answer;
}

/** A silent cluster delays the verdicts, so the other figures do not wait for them. */
async function pollVerdicts() {
  const begun = performance.now();
  if (begun < verdictsDue) return;
  verdictsDue = Infinity;
  const report = await ask("api/v1/readiness").catch(() => null);
  verdicts = withRates(report?.mirrors ?? [], verdicts, begun);
  isLoading = false;
  verdictsDue = begun + Math.min(15000, Math.max(3000, 10 * (performance.now() - begun)));
  if (status) takeStatus(status);
  render();
}

/** This reads all groups of both clusters, so it is asked least often. */
async function pollApplications() {
  const begun = performance.now();
  if (begun < applicationsDue) return;
  applicationsDue = Infinity;
  applications = (await ask("api/v1/applications").catch(() => null)) ?? [];
  applicationsDue = begun + Math.min(30000, Math.max(5000, 20 * (performance.now() - begun)));
  render();
}

async function poll() {
  clearTimeout(timer);
  const begun = performance.now();
  try {
    const answer = await ask("api/v1/status");
    if (answer) {
      const arrived = Date.now();
      pollVerdicts();
      if (begun - historyAt > 15000) {
        const found = await ask("api/v1/history");
        histories = new Map(found.mirrors.map((one) => [one.name, { ...one, time: Date.now() }]));
        [historyAt, missing] = [begun, found.missing_processes];
      }
      answer.missing = missing;
      answer.peers = answer.group.members.length > 1 ? await ask("api/v1/peers") : [];
      takeStatus(answer);
      [heardAt, trouble] = [Date.now(), ""];
      const here = (name) => partitions.filter((one) => one.mirror === name && one.owner === status.sidecar);
      observed = new Map(status.mirrors.map(({ name }) => [name, observe(observed.get(name), here(name), status.started_at_seconds, arrived)]));
    }
  } catch (error) {
    trouble = error.message;
  }
  render();
  // A slow line or a large cluster is asked less often. Nobody looks at a hidden page.
  const pause = Math.min(20000, Math.max(2000, 2 * partitions.length, 10 * (performance.now() - begun)));
  clearTimeout(timer);
  if (!document.hidden && at("login").hidden) timer = setTimeout(poll, pause);
  // This large response comes last, so that it does not delay the status or lengthen the pause.
  if (status && at("login").hidden) pollApplications();
}

document.addEventListener("visibilitychange", () => document.hidden || poll());
addEventListener("hashchange", () => (readAddress(), render()));
addEventListener("resize", render);
at("topic").addEventListener("input", (event) => choose({ topic: event.target.value }));
at("login").addEventListener("submit", (event) => {
  event.preventDefault();
  sessionStorage.setItem("token", at("token").value.trim());
  at("token").value = "";
  poll();
});

document.addEventListener("click", (event) => {
  const { state, open, partition, hours, more } = event.target.closest("[data-state],[data-open],[data-partition],[data-hours],[data-more]")?.dataset ?? {};
  if (state) choose({ state: choices.state === state ? "" : state });
  if (hours) choose({ hours: Number(hours) });
  if (more !== undefined) (listed += 100, render());
  if (open) {
    event.preventDefault();
    choose({ open: choices.open === open ? "" : open });
  }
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

setInterval(renderAge, 5000);
readAddress();
poll();
