// The types of clusters.js: /api/v1/readiness, and the functions of other files.

type Cluster = { name: string; answers: boolean | null; is_hindered?: boolean; active_topics: number };
type Verdict = {
  mirror: string;
  pair: string | null;
  is_local: boolean;
  source: Cluster;
  destination: Cluster;
  lag: number | null;
  loss: { text: string } | null;
  copied: number | null;
  processes: unknown[] | null;
  findings: { severity: string; code: string; text: string; remedy: string }[];
  time: number;
  rate: number | null;
};

declare function count(number: number | null): string;
declare function element(name: string, attributes: Record<string, string>, ...children: unknown[]): object;
declare function groupsOf<T>(items: T[], keyOf: (item: T) => unknown): T[][];
declare function isKnown(number: number | null | undefined): number is number;
declare function listInWords(names: string[], most: number): string;
declare function plural(number: number, word: string): string;
