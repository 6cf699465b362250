// The charts of lag and throughput. Must not ask for data.

const CHART = { height: 132, left: 2, right: 2, top: 8, bottom: 20 };

/** A healthy lag is up to a second of traffic. Its scale covers at least this many seconds, so that such a lag looks small. */
const LAG_SCALE_SECONDS = 5;

/** The next round number: the scale ends there. It never ends below 100, so that a lag of one record looks small. */
function roundUp(number) {
  const unit = 10 ** Math.floor(Math.log10(Math.max(number, 100)));
  return [1, 2, 5, 10].map((factor) => factor * unit).find((limit) => limit >= number);
}

const clock = (time, second) => new Date(time).toLocaleTimeString("en", { hour: "2-digit", minute: "2-digit", second, hourCycle: "h23" });

const FIGURES = {
  lag: {
    title: "Lag",
    unit: "records",
    of: (sample) => sample.records,
    isMinimum: (sample) => sample.isMinimum,
    words: ({ records, isMinimum, seconds }) => {
      if (!isKnown(records)) return "unknown";
      return `${isMinimum ? "at least " : ""}${plural(records, "record")}${isMinimum ? "" : ` (${duration(seconds)})`}`;
    },
  },
  throughput: {
    title: "Throughput",
    unit: "records/s",
    of: (sample) => sample.rate,
    isMinimum: () => false,
    words: ({ rate }) => (isKnown(rate) ? `${count(rate >= 10 ? Math.round(rate) : rate)} records/s` : "unknown"),
  },
};

/** The sample under the pointer or the keyboard's cursor; the newest one without either. */
function sampleAt(samples, age) {
  if (age === null) return samples.at(-1);
  return samples.reduce((best, one) => (Math.abs(one.age - age) < Math.abs(best.age - age) ? one : best), samples[0]);
}

/** The time of a chart in seconds: that of its samples, at most `hours`. */
const spanOf = (samples, hours) => Math.min(hours * 3600, Math.max(3, samples[0]?.age ?? 0));

/** One chart of the `samples` of mirror `name`. `cursor` is an age in seconds, or null; `lag` is the lag of this moment in words. */
function chart(name, samples, kind, { hours, cursor, now, width, lag, whose }) {
  const figure = FIGURES[kind];
  const { height, left, right, top, bottom } = CHART;
  const span = spanOf(samples, hours);
  const x = (age) => (width - right - (age / span) * (width - left - right)).toFixed(1);
  const shown = samples.filter((one) => one.age <= span && figure.of(one) !== undefined);
  const highest = shown.reduce((most, one) => Math.max(most, figure.of(one) ?? 0), 0);
  const latestRate = shown.findLast((one) => isKnown(one.rate))?.rate ?? 0;
  const limit = roundUp(Math.max(highest, kind === "lag" ? latestRate * LAG_SCALE_SECONDS : 0));
  const floor = height - bottom;
  const y = (value) => (floor - (value / limit) * (floor - top)).toFixed(1);

  // Grey: the figure is unknown, or the process made no sample.
  let [line, area, unknown, open, last] = ["", "", "", null, Math.min(span, samples[0]?.age ?? 0)];
  const shade = (from, to) => (unknown += `M${x(from)},${top}H${x(to)}V${floor}H${x(from)}Z`);
  const close = () => {
    if (open !== null) area += `L${x(last)},${floor}L${x(open)},${floor}Z`;
    open = null;
  };
  const draw = (age, value) => {
    const point = `${x(age)},${y(value)}`;
    line += `${open === null ? "M" : "L"}${point}`;
    area += open === null ? `M${x(age)},${floor}L${point}` : `L${point}`;
    open ??= age;
  };
  for (const sample of shown) {
    const [age, value] = [sample.age, figure.of(sample)];
    const isGap = last - age > 60;
    if (isGap || !isKnown(value)) close();
    if (last > age && (isGap || !isKnown(value) || figure.isMinimum(sample))) shade(last, age);
    // A rate holds since the sample before.
    if (kind === "throughput" && open === null && !isGap) draw(last, value);
    if (isKnown(value)) draw(age, value);
    last = age;
  }
  close();

  const timeOf = (age) => clock(now - age * 1000, span < 600 ? "2-digit" : undefined);
  const at = sampleAt(shown, cursor);
  // The newest sample can be older than an outage.
  const isLive = cursor === null && kind === "lag";
  const words = isLive ? lag : at ? figure.words(at) : "unknown";
  const when = isLive || !at || at.age < 1 ? "now" : `at ${timeOf(at.age)}`;
  const step = span / 3;
  const marks = [0, 1, 2, 3].map((number) => {
    const age = number * step;
    const anchor = number === 0 ? "end" : number === 3 ? "start" : "middle";
    return svg("text", { x: x(age), y: height - 5, "text-anchor": anchor }, number ? timeOf(age) : "now");
  });
  const label = `${figure.title} of ${name}, last ${duration(span)}: ${words} ${when}, highest ${count(highest)}`;
  // The top of the page has the current figures.
  const reading = cursor === null ? null : [element("b", {}, words), ` ${when}`];
  return element(
    "figure",
    { class: "chart", "data-chart": name, "data-span": span },
    element("figcaption", {}, element("span", {}, `${figure.title}${whose} (${figure.unit})`), element("output", {}, reading)),
    svg(
      "svg",
      { viewBox: `0 0 ${width} ${height}`, width, height, role: "img", tabindex: "0", "aria-label": label },
      svg("path", { class: "unknown", d: unknown }, svg("title", {}, "unknown")),
      svg("path", { class: "grid", d: `M0,${top}H${width}M0,${floor}H${width}` }),
      svg("path", { class: "area", d: area }),
      svg("path", { class: "line", d: line }),
      cursor === null || !at ? null : svg("path", { class: "cursor", d: `M${x(at.age)},${top}V${floor}` }),
      line ? svg("text", { x: left, y: top + 12, class: "limit" }, count(limit)) : null,
      marks,
      // Without a word, a grey area looks like a high figure.
      line ? null : svg("text", { x: width / 2, y: height / 2, "text-anchor": "middle" }, "no data"),
    ),
  );
}

/** The age in seconds under a pointer. */
function ageAt(figure, event) {
  const box = figure.querySelector("svg").getBoundingClientRect();
  const part = (event.clientX - box.left) / box.width;
  return Math.min(1, Math.max(0, 1 - part)) * figure.dataset.span;
}
