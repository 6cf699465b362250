// The types of news.js.

/// <reference path="verdicts.d.ts" />
/// <reference path="verdicts.js" />
