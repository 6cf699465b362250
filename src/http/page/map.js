// The map: a cell for each partition, a path for each state. Must not ask for data.

/** Cells are smaller where there are more; a free cell parts two topics. */
const cellSize = (total) => (total <= 400 ? 20 : total <= 1500 ? 13 : 9);

/** Where each partition has its cell. */
function layout(partitions, width) {
  const size = cellSize(partitions.length);
  const columns = Math.max(1, Math.floor(width / size));
  const [places, at] = [[], new Map()];
  let place = 0;
  partitions.forEach((one, index) => {
    const before = partitions[index - 1];
    const isNew = before && (before.topic !== one.topic || before.mirror !== one.mirror);
    if (isNew && place % columns) place += 1;
    places.push(place);
    at.set(place, index);
    place += 1;
  });
  return { size, columns, places, at, rows: Math.ceil(place / columns) };
}

/** The map, with the selected partition framed. */
function map(partitions, plan, selected) {
  const { size, columns, places, rows } = plan;
  const gap = size > 10 ? 2 : 1;
  const side = size - gap;
  const corner = (index) => [(places[index] % columns) * size, Math.floor(places[index] / columns) * size];
  const paths = {};
  partitions.forEach((one, index) => {
    const [x, y] = corner(index);
    // Other shapes than that of MIRRORING, for readers who see no difference between the colours.
    const cell = one.state === "MIRRORING" || one.state === "STOPPED" || one.state === "WAITING"
      ? `M${x},${y}h${side}v${side}h-${side}z`
      : one.state === "FAILED"
        ? `M${x},${y - gap}h${side}v${side + 2 * gap}h-${side}z`
        : `M${x + side / 2},${y}l${side / 2},${side / 2}l-${side / 2},${side / 2}l-${side / 2},-${side / 2}z`;
    paths[one.state] = (paths[one.state] ?? "") + cell;
  });
  const chosen = partitions.findIndex((one) => one.id === selected);
  const frame = chosen < 0 ? "" : `M${corner(chosen)}h${side}v${side}h-${side}z`;
  const [width, height] = [columns * size, rows * size];
  const label = `Map of ${plural(partitions.length, "partition")}: ${statesInWords(partitions)}. Arrow keys choose a partition.`;
  return svg(
    "svg",
    { viewBox: `-2 -2 ${width + 4} ${height + 4}`, width: width + 4, height: height + 4, role: "img", tabindex: "0", "aria-label": label },
    // FAILED lies on top.
    Object.keys(STATES).reverse().map((state) => svg("path", { class: `state ${state}`, d: paths[state] ?? "" })),
    svg("path", { class: "frame", d: frame }),
  );
}

/** The partition under a pointer. */
function partitionAt(plan, box, event) {
  const column = Math.floor((event.clientX - box.left - 2) / plan.size);
  const row = Math.floor((event.clientY - box.top - 2) / plan.size);
  if (column < 0 || column >= plan.columns) return undefined;
  return plan.at.get(row * plan.columns + column);
}

/** The partition that an arrow key leads to. */
function neighbour(plan, index, key) {
  const last = plan.places.length - 1;
  if (index < 0) return 0;
  const steps = { ArrowLeft: -1, ArrowRight: 1 };
  if (steps[key]) return Math.min(last, Math.max(0, index + steps[key]));
  const place = plan.places[index] + (key === "ArrowUp" ? -plan.columns : plan.columns);
  // A free cell has a neighbour.
  return plan.at.get(place) ?? plan.at.get(place - 1) ?? index;
}
