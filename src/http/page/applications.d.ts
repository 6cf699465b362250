// The types of applications.js: /api/v1/applications, and the functions of files without types.

/// <reference path="overview.d.ts" />

type MirroredTopic = { name: string; active: string | null; is_finished: boolean; end_offsets: Record<string, Record<string, number>> };
type ConsumedTopic = { name: string; active: string | null; reads_on: string | null; lag: number | null; behind: number | null };
type Group = { name: string; members: Record<string, { client_id: string; host: string }[]>; topics: ConsumedTopic[] };
type Applications = { mirror: string; topics: MirroredTopic[]; groups: Group[]; sets: string[][]; errors: string[] };

type Partition = { mirror: string; topic: string; state: string };
/** `partitions` has those that the processes of this site report. `verdict` is that of the mirror that copies the topic, and `finding` the worst one about it. */
type TopicRow = { id: string; mirror: string; name: string; topic?: MirroredTopic; set: string[]; partitions: Partition[]; verdict?: Verdict; finding?: Finding; hasVerdicts: boolean };
type GroupRow = ConsumedTopic & { group: Group };
/** How many rows the table of this name shows. */
type Limit = { table: string; rows: number };
/** The heading, the class and the content of the cells. */
type Column<Row> = [string, string, (row: Row) => unknown];
type Lag = { records: number };

declare const STATES: Record<string, string>;
declare function count(number: number | null): string;
declare function isInterrupted(verdict: Verdict): boolean;
declare function lagInWords(lag: Lag): string;
declare function lagOf(partitions: Partition[]): Lag;
declare function statesInWords(partitions: Partition[]): string;
declare function reasonLines(partitions: Partition[], colspan: number): unknown[];
declare function table(partitions: Partition[], limit: Limit): unknown[];
