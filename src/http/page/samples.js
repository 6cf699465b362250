// The samples of a chart: those of the process, and in its first minutes those of this page. Must not touch the document.

/* exported observe, samplesOf */
/* global lagOf */

/** The process makes a sample every 15 s. Until it has this many seconds of them, each status that the page gets is a sample too. */
const YOUNG_SECONDS = 600;
/** After a longer pause, as in a hidden tab, the samples of the process are the better ones. */
const PAUSE_MS = 30000;

/** Adds a sample of a mirror's partitions in this process to the page's earlier samples. The rules are those of history.rs. */
function observe(earlier, partitions, started, time) {
  const last = earlier?.samples.at(-1);
  const goesOn = last && earlier.started === started && time - last.time <= PAUSE_MS;
  // Two responses in quick succession give no useful rate.
  if (goesOn && time - last.time < 1000) return earlier;
  const copied = (one) => {
    const before = earlier.counts.get(one.id) ?? 0;
    return one.records_mirrored - (before <= one.records_mirrored ? before : 0);
  };
  const lag = lagOf(partitions);
  const sample = {
    time,
    records: lag.partitions && (lag.records || !lag.isMinimum) ? lag.records : null,
    isMinimum: lag.isMinimum,
    seconds: lag.seconds,
    rate: goesOn ? Math.round((partitions.reduce((sum, one) => sum + copied(one), 0) * 10000) / (time - last.time)) / 10 : undefined,
  };
  const kept = goesOn ? earlier.samples.filter((one) => time - one.time <= YOUNG_SECONDS * 1000) : [];
  return { started, samples: [...kept, sample], counts: new Map(partitions.map((one) => [one.id, one.records_mirrored])) };
}

/**
 * All samples with their `age` in seconds at `time`, the oldest first. `history` arrived at `history.time`.
 * A `rate` holds for the time since the sample before. It is undefined if nothing was measured there.
 */
function samplesOf(history, observed, time) {
  const recorded = history.age_seconds.map((age, index) => ({
    time: history.time - age * 1000,
    records: history.lag_records[index],
    isMinimum: history.lag_is_minimum[index],
    seconds: history.lag_seconds[index],
    rate: history.records_per_second[index] ?? undefined,
  }));
  const own = history.age_seconds[0] > YOUNG_SECONDS ? [] : (observed?.samples ?? []);
  const earlier = recorded.filter((one) => !own.length || one.time < own[0].time);
  return [...earlier, ...own].map((one) => ({ ...one, age: Math.max(0, (time - one.time) / 1000) }));
}
