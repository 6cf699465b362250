// Finds the commands in reasons and remedies, and completes them for a paste into a shell. Must not touch the document.

/* exported inParts, serverOf, shapeOf, sharedReason */
/* global quoted */

/** The address that commands use without `--server`. */
const DEFAULT_SERVER = "127.0.0.1:9494";

/** The address of this process's listener, if a command must name it. */
function serverOf(status) {
  // A command for a pair can belong to either site, and finds its listener in the configuration.
  if (status.mirrors.some(({ names }) => names.site)) return undefined;

  const address = status.group.members.find((member) => member.sidecar === status.sidecar)?.address;
  return address === DEFAULT_SERVER ? undefined : address;
}

const SWITCH = "--(?:abandon-source|add|all|alter|cluster|create|delete|describe|dry-run|execute|failed|fence|force|grants|groups|json|list|raise-epochs|remove|reset-offsets|to-earliest|to-latest|verbose|wait|yes)(?![\\w-])";
/** No value makes a shell run code or a terminal act, because reasons also contain names that any client can choose. */
const VALUE = String.raw`(?:"User:\$\{[A-Z_]+:\?\}"|\$'(?:[\w.:@/-]|\\\d{3})*'|(?:'[^'\p{Cc}]*'|\\'|[\w.,:@%+=/-])+(?<![.,:]))`;
const PROGRAM = "truemirror (?:check|delete|describe|failover|finish|pause|plan|recover|replay|resume|run|start|status|stop|switch|verify)|kafka-[a-z-]+\\.sh(?= --)";
const ARGUMENT = ` (?:${SWITCH}|(?!${SWITCH})--[a-z-]+ (?!--)${VALUE}|--(?:entity-name|group|topic) (?=--)${VALUE}|abort)`;
/** A command that does not fit up to its end stays text, because a part of a command has another effect. */
const END = "(?=[.,:;)]*(?:$|\\s))(?![.,:]* --)";
/**
 * Reasons show keys and values of records in double quotes. The first alternative skips them: a producer must not offer commands.
 * The second skips shell comments, whose commands are not safe to run yet.
 */
const COMMAND = new RegExp(`"(?:[^"\\\\]|\\\\.)*"|^# .*|(?<![\\w-])((?:${PROGRAM})(?:${ARGUMENT})*)${END}`, "gmu");

/** Splits a text. The parts with odd indexes are commands. */
function split(text) {
  const parts = [];
  let from = 0;
  for (const { 1: command, index } of text.matchAll(COMMAND)) {
    if (!command) continue;
    parts.push(text.slice(from, index), command);
    from = index + command.length;
  }
  return [...parts, text.slice(from)];
}

const option = (name, value) => ` --${name}${value.startsWith("-") ? "=" : " "}${quoted(value)}`;

/** The command with the options that it lacks, or null if `scope` does not have their values. */
function completed(command, { mirror, topics, server }) {
  const [program, verb, ...options] = command.split(" ");
  if (program !== "truemirror") return command;
  let whole = command;
  if (!options.length && !["check", "describe", "plan", "run", "status"].includes(verb)) {
    // These commands move clients or send records, so the page does not choose their topics.
    if (["delete", "failover", "finish", "replay", "stop", "switch"].includes(verb) || !topics) return null;
    whole += option("mirror", mirror) + option("topics", topics.join(","));
  }
  const readsConfig = ["check", "plan", "replay", "run", "verify"].includes(verb) || options.includes("--config");
  return server && !readsConfig && !options.includes("--server") ? whole + option("server", server) : whole;
}

/** A text as strings and `{ command }`s. `scope` has `server`, and may have the `mirror` and the `topics` that the text is about. */
function inParts(text, scope) {
  return split(text).map((part, index) => {
    const command = index % 2 ? completed(part, scope) : null;
    return command ? { command } : part;
  });
}

/** The reason of a partition without the topic in `truemirror recover`, so that several topics can share it. */
const sharedReason = ({ reason, mirror, topic }) =>
  reason?.replaceAll(`truemirror recover --mirror ${mirror} --topics ${topic}`, "truemirror recover");

/** Equal for reasons that differ only in their numbers. Numbers in commands count, because each command is needed. */
const shapeOf = (reason) => split(reason).map((part, index) => (index % 2 ? part : part.replaceAll(/\d+/g, "#"))).join("");
