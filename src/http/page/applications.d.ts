// The types of applications.js: /api/v1/applications, and the functions of files without types.

/// <reference path="clusters.d.ts" />

type MirroredTopic = { name: string; active: string | null; is_finished: boolean; end_offsets: Record<string, Record<string, number>> };
type ConsumedTopic = { name: string; active: string | null; reads_on: string | null; lag: number | null; behind: number | null };
type Group = { name: string; members: Record<string, { client_id: string; host: string }[]>; topics: ConsumedTopic[] };
type Applications = { mirror: string; topics: MirroredTopic[]; groups: Group[]; sets: string[][]; errors: string[] };

type TopicPartition = Partition & { topic: string };
/** `partitions` has those that the processes of this site report. `otherSite` is set if the other site of a pair mirrors the topic. */
type TopicRow = { id: string; mirror: string; name: string; topic?: MirroredTopic; set: string[]; partitions: TopicPartition[]; otherSite?: { name: string; isReady: boolean } };
/** The heading, the class and the content of the cells. */
type Column<Row> = [string, string, (row: Row) => unknown];
type Lag = { records: number };

declare function lagInWords(lag: Lag): string;
declare function lagOf(partitions: Partition[]): Lag;
declare function statesInWords(partitions: Partition[]): string;
declare function reasonLines(partitions: Partition[], colspan: number, server?: string): unknown[];
declare function table(partitions: Partition[], limit: number, server?: string): unknown[];
