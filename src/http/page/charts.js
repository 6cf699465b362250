// The charts of lag and throughput. Must not ask for data.

const CHART = { height: 132, left: 2, right: 2, top: 8, bottom: 20 };

/** The next round number: the scale ends there. */
function roundUp(number) {
  const unit = 10 ** Math.floor(Math.log10(Math.max(number, 1)));
  return [1, 2, 5, 10].map((factor) => factor * unit).find((limit) => limit >= number);
}

const clock = (time) => new Date(time).toLocaleTimeString("en", { hour: "2-digit", minute: "2-digit", hourCycle: "h23" });

const FIGURES = {
  lag: {
    title: "Lag",
    of: (history, index) => history.lag_records[index],
    isMinimum: (history, index) => history.lag_is_minimum[index],
    words: (history, index) => {
      const [records, isMinimum] = [history.lag_records[index], history.lag_is_minimum[index]];
      if (!isKnown(records)) return "unknown";
      const seconds = isMinimum ? "" : ` (${duration(history.lag_seconds[index])})`;
      return `${isMinimum ? "at least " : ""}${plural(records, "record")}${seconds}`;
    },
  },
  throughput: {
    title: "Throughput",
    of: (history, index) => history.records_per_second[index],
    isMinimum: () => false,
    words: (history, index) => {
      const rate = history.records_per_second[index];
      return isKnown(rate) ? `${count(rate >= 10 ? Math.round(rate) : rate)} records/s` : "unknown";
    },
  },
};

/** The sample under the pointer or the keyboard's cursor; the newest one without either. */
function sampleAt(history, age) {
  if (age === null) return history.age_seconds.length - 1;
  let best = 0;
  history.age_seconds.forEach((one, index) => {
    if (Math.abs(one - age) < Math.abs(history.age_seconds[best] - age)) best = index;
  });
  return best;
}

/** One chart of `history` over the last `hours`. `cursor` is an age in seconds, or null; `lag` is the lag of this moment in words. */
function chart(history, kind, { hours, cursor, now, width, lag, whose }) {
  const figure = FIGURES[kind];
  const { height, left, right, top, bottom } = CHART;
  const span = hours * 3600;
  const x = (age) => (width - right - (age / span) * (width - left - right)).toFixed(1);
  const shown = history.age_seconds.map((age, index) => index).filter((index) => history.age_seconds[index] <= span);
  const highest = shown.reduce((most, index) => Math.max(most, figure.of(history, index) ?? 0), 0);
  const limit = roundUp(highest);
  const floor = height - bottom;
  const y = (value) => (floor - (value / limit) * (floor - top)).toFixed(1);

  // Grey: the figure is unknown, or no sample was made, as before the start of the process.
  let [line, area, unknown, open, last] = ["", "", "", null, span];
  const shade = (from, to) => (unknown += `M${x(from)},${top}H${x(to)}V${floor}H${x(from)}Z`);
  const close = () => {
    if (open !== null) area += `L${x(last)},${floor}L${x(open)},${floor}Z`;
    open = null;
  };
  for (const index of shown) {
    const [age, value] = [history.age_seconds[index], figure.of(history, index)];
    const isGap = last - age > 60;
    if (isGap || !isKnown(value)) close();
    if (isGap || !isKnown(value) || figure.isMinimum(history, index)) shade(last, age);
    if (isKnown(value)) {
      const point = `${x(age)},${y(value)}`;
      line += `${open === null ? "M" : "L"}${point}`;
      area += open === null ? `M${x(age)},${floor}L${point}` : `L${point}`;
      open ??= age;
    }
    last = age;
  }
  close();

  const at = sampleAt(history, cursor);
  // The newest sample can be older than an outage.
  const isLive = cursor === null && kind === "lag";
  const words = isLive ? lag : at < 0 ? "unknown" : figure.words(history, at);
  const when = isLive || at < 0 ? "now" : `at ${clock(now - history.age_seconds[at] * 1000)}`;
  const step = span / 3;
  const marks = [0, 1, 2, 3].map((number) => {
    const age = number * step;
    const anchor = number === 0 ? "end" : number === 3 ? "start" : "middle";
    return svg("text", { x: x(age), y: height - 5, "text-anchor": anchor }, number ? clock(now - age * 1000) : "now");
  });
  const label = `${figure.title} of ${history.name}, last ${hours} h: ${words} ${when}, highest ${count(highest)}`;
  return element(
    "figure",
    { class: "chart", "data-chart": history.name },
    element("figcaption", {}, element("span", {}, figure.title + whose), element("output", {}, element("b", {}, words), ` ${when}`)),
    svg(
      "svg",
      { viewBox: `0 0 ${width} ${height}`, width, height, role: "img", tabindex: "0", "aria-label": label },
      svg("path", { class: "unknown", d: unknown }, svg("title", {}, "unknown")),
      svg("path", { class: "grid", d: `M0,${top}H${width}M0,${floor}H${width}` }),
      svg("path", { class: "area", d: area }),
      svg("path", { class: "line", d: line }),
      cursor === null || at < 0 ? null : svg("path", { class: "cursor", d: `M${x(history.age_seconds[at])},${top}V${floor}` }),
      svg("text", { x: left, y: top + 12, class: "limit" }, count(limit)),
      marks,
      // Without a word, a grey area looks like a high figure.
      history.age_seconds[0] < span / 3
        ? svg("text", { x: width / 3, y: height / 2, "text-anchor": "middle" }, `no figures before ${clock(now - history.age_seconds[0] * 1000)}`)
        : null,
    ),
  );
}

/** The age in seconds under a pointer. */
function ageAt(figure, event, hours) {
  const box = figure.querySelector("svg").getBoundingClientRect();
  const part = (event.clientX - box.left) / box.width;
  return Math.min(1, Math.max(0, 1 - part)) * hours * 3600;
}
