// The types of overview.js: /api/v1/overview and /api/v1/readiness, and the functions of files without types.

/// <reference lib="dom" />

type Cluster = { name: string; bootstrap_servers: string[]; answers: boolean | null; is_hindered: boolean };
type Process = { host: string; host_name: string | null; page: string | null };
type Finding = { severity: string; code: string; topics: string[]; text: string; remedy: string };
type Verdict = {
  mirror: string;
  pair: string | null;
  is_local: boolean;
  source: Cluster;
  destination: Cluster;
  topics: string[];
  copied: number | null;
  partitions: { by_state: Record<string, number> } | null;
  processes: Process[] | null;
  /** The page adds this field. */
  rate?: number;
};
/** The source and the destination of a mirror, each with its role. */
type Picture = { mirror: string; clusters: [string, string][] };
type Overview = { moment: string; headline: string; tone: string; pictures: Picture[]; sections: { label: string; text: string }[][]; findings: Finding[] | null };

declare function countsInWords(counts: Record<string, number>): string;
declare function element(name: string, attributes: Record<string, string | null>, ...children: unknown[]): object;
declare function groupsOf<T>(items: T[], keyOf: (item: T) => unknown): T[][];
declare function isKnown(number: number | null | undefined): number is number;
declare function listInWords(names: string[], most: number): string;
declare function plural(number: number, word: string): string;
declare function withCommands(text: string): unknown[];
