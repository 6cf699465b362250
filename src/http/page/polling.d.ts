// The types of polling.js.

/// <reference path="overview.d.ts" />

/** `moment` is the one in which the request was sent. `value` is null if it has failed. */
type Reply = { moment: string; value: unknown; error?: string; at: number; milliseconds: number };
type Part = {
  read: () => Promise<unknown>;
  /** The shortest and the longest pause between two requests, in milliseconds. */
  pauses: [number, number];
  /** A hidden tab reads only the parts on which its title depends. */
  isInTitle?: boolean;
  due?: number;
  isLoading?: boolean;
  /** The newest reply, until the next overview has shown that its moment still lasts. */
  unconfirmed?: Reply;
  reply?: Reply;
};
