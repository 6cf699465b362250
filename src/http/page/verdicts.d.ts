// The types of verdicts.js: /api/v1/readiness, and the functions of files without types.

type Cluster = { name: string; bootstrap_servers?: string[]; answers: boolean | null; is_hindered?: boolean; active_topics: number; finished_topics?: number };
type Process = { host: string; host_name: string | null; page: string | null };
type Finding = { severity: string; code: string; topics: string[]; text: string; remedy: string };
type Verdict = {
  mirror: string;
  pair: string | null;
  is_local: boolean;
  source: Cluster;
  destination: Cluster;
  topics?: string[];
  lag: number | null;
  loss: { text: string; least_records: number } | null;
  commit_age_seconds: number | null;
  has_offsets_left_behind?: boolean;
  copied: number | null;
  partitions: { by_state: Record<string, number>; under_repair: number } | null;
  processes: Process[] | null;
  last_command: { kind: string; to: string; time: string } | null;
  findings: Finding[];
  // The page adds these fields.
  time: number;
  rate: number | null;
  progressedAt: number;
};
type Subject = { mirror: string; topic?: string };
type Partition = { mirror: string; state: string };
/** The state of one direction. `tone` is the class of its colour. */
type Flow = { tone: "good" | "warn" | "still" | "bad" | "broken" | "unsure"; word: string };

declare const CODES: { leftOut: string[]; offsetsDiffer: string[] };
declare const LAG_SECONDS: number;
declare const STATES: Record<string, string>;
declare function count(number: number | null): string;
declare function countsInWords(counts: Record<string, number>): string;
declare function countStates(partitions: Partition[]): Record<string, number>;
declare function duration(seconds: number): string;
declare function groupsOf<T>(items: T[], keyOf: (item: T) => unknown): T[][];
declare function isKnown(number: number | null | undefined): number is number;
declare function isLate(partition: Partition): boolean;
declare function isSlowFill(partition: Partition): boolean;
declare function isUnderRepair(partition: Partition): boolean;
declare function listInWords(names: string[], most: number): string;
declare function plural(number: number, word: string): string;
declare function quoted(word: string): string;
