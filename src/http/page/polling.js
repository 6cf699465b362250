// Asks the process for data, and knows which of it is still current. Must not touch the elements of the document.
//
// The overview is cheap, and names the present moment. The larger parts are asked less often. A part is shown only if the overviews
// before its request and after its reply have the same moment.

/* exported ask, currentReply, keepPolling, link, saveToken */

const OVERVIEW_TIMEOUT_MS = 5000;
const PART_TIMEOUT_MS = 60000;
const HIDDEN_PAUSE_MS = 30000;
/** The steps of a switch follow each other quickly, and a verdict for each of them would slow it down. */
const SETTLING_MS = 900;

/** The connection to the process. `now` is the time of its clock, and `outages` counts the interruptions. */
const link = { overview: /** @type {Overview | null} */ (null), now: Date.now(), heardAt: 0, trouble: "", needsToken: false, outages: 0 };

/** Ends the pause before the next overview. */
let wake = () => {};

/** Anything can have happened during an outage, so the replies from before it are of another moment. */
const presentMoment = () => `${link.overview?.moment}-${link.outages}`;

/** A header takes only bytes, and the process compares those of UTF-8. @param {string} token */
function saveToken(token) {
  sessionStorage.setItem("token", String.fromCharCode(...new TextEncoder().encode(token)));
  wake();
}

/** @param {string} path */
async function ask(path, timeout = PART_TIMEOUT_MS) {
  const token = sessionStorage.getItem("token");
  const headers = { "truemirror-moment": link.overview?.moment ?? "", ...(token && { Authorization: `Bearer ${token}` }) };
  const response = await fetch(`api/v1/${path}`, { headers, cache: "no-store", signal: AbortSignal.timeout(timeout) });

  link.needsToken = response.status === 401;
  if (!response.ok) throw new Error(`HTTP ${response.status}`);
  link.now = Date.parse(response.headers.get("date") ?? "") || Date.now();
  return response.json();
}

/** The reply that may be shown. A disconnected page keeps its last ones. @param {Part} part */
function currentReply({ reply, due = 0 }) {
  if (reply?.moment !== presentMoment()) return undefined;

  // Browsers wake a hidden tab only once a minute.
  const patience = (document.hidden ? 150000 : 15000) + 2 * reply.milliseconds;
  return link.heardAt < Math.max(due, reply.at) + patience ? reply : undefined;
}

/** @param {Part} part */
async function load(part) {
  const [moment, begun] = [presentMoment(), Date.now()];
  part.isLoading = true;
  const outcome = await part.read().then((value) => ({ value }), (error) => ({ value: null, error: error.message }));

  part.unconfirmed = { ...outcome, moment, at: Date.now(), milliseconds: Date.now() - begun };
  wake();
}

/** Asks for the overview, and takes the replies that arrived before it. @param {Part[]} parts */
async function hear(parts) {
  const arrived = parts.filter((part) => part.unconfirmed);
  const before = link.overview && presentMoment();
  try {
    link.overview = await ask("overview", OVERVIEW_TIMEOUT_MS);
    if (link.trouble) link.outages += 1;
    [link.heardAt, link.trouble] = [Date.now(), ""];
  } catch (error) {
    link.trouble = /** @type {Error} */ (error).name === "TimeoutError" ? "no response" : /** @type {Error} */ (error).message;
  }

  for (const part of arrived) {
    const reply = /** @type {Reply} */ (part.unconfirmed);
    [part.unconfirmed, part.isLoading] = [undefined, false];
    if (link.trouble || reply.moment !== presentMoment()) continue;

    // A slow line or a large cluster is asked less often.
    const [shortest, longest] = part.pauses;
    [part.reply, part.due] = [reply, reply.at + Math.min(longest, Math.max(shortest, 10 * reply.milliseconds))];
  }

  if (before && before !== presentMoment()) {
    for (const part of parts) part.due = document.hidden ? 0 : Date.now() + SETTLING_MS;
  }
}

/** Calls `render` after each overview. @param {Part[]} parts @param {() => void} render */
async function keepPolling(parts, render) {
  document.addEventListener("visibilitychange", () => wake());
  for (;;) {
    const begun = Date.now();
    await hear(parts);
    const pause = document.hidden ? HIDDEN_PAUSE_MS : Math.min(2000, Math.max(1000, 10 * (Date.now() - begun)));

    // An error in a section must not end the polling, or the page would stay "live" for ever.
    queueMicrotask(render);
    const isDue = (/** @type {Part} */ part) => !part.isLoading && Date.now() >= (part.due ?? 0) && (part.isInTitle || !document.hidden);
    if (!link.trouble) parts.filter(isDue).forEach(load);

    if (parts.some((part) => part.unconfirmed)) continue;
    await new Promise((resolve) => {
      wake = () => resolve(null);
      if (!link.needsToken) setTimeout(wake, pause);
    });
  }
}
