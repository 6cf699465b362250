// The types of clusters.js.

/// <reference path="verdicts.d.ts" />
/// <reference path="verdicts.js" />
/// <reference lib="dom" />

declare function element(name: string, attributes: Record<string, string | null>, ...children: unknown[]): object;
