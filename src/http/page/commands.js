// Finds the commands in reasons and remedies, so that a click can select each. Must not touch the document.

/* exported shapeOf, splitAtCommands */

const SWITCH = "--(?:abandon-source|add|all|alter|cluster|create|delete|describe|dry-run|execute|failed|fence|force|grants|groups|json|list|raise-epochs|remove|reset-offsets|to-earliest|to-latest|verbose|wait|yes)(?![\\w-])";
/** No value makes a shell run code or a terminal act, because reasons also contain names that any client can choose. */
const VALUE = String.raw`(?:"User:\$\{[A-Z_]+:\?\}"|\$'(?:[\w.:@/-]|\\\d{3})*'|(?:'[^'\p{Cc}]*'|\\'|[\w.,:@%+=/-])+(?<![.,:]))`;
/** The second group of commands is incomplete without options. */
const PROGRAM = "truemirror (?:check|describe|plan|reverse|run|status|verify)|(?:truemirror (?:delete|failover|finish|pause|recover|replay|resume|start|stop|switch)|kafka-[a-z-]+\\.sh)(?= --)";
const ARGUMENT = ` (?:${SWITCH}|(?!${SWITCH})--[a-z-]+ (?!--)${VALUE}|--(?:entity-name|group|topic) (?=--)${VALUE}|abort)`;
/** A command that does not fit up to its end stays text, because a part of a command has another effect. */
const END = "(?=[.,:;)]*(?:$|\\s))(?![.,:]* --)";
/**
 * Reasons show keys and values of records in double quotes. The first alternative skips them: a producer must not offer commands.
 * The second skips shell comments, whose commands are not safe to run yet.
 */
const COMMAND = new RegExp(`"(?:[^"\\\\]|\\\\.)*"|^# .*|(?<![\\w-])((?:${PROGRAM})(?:${ARGUMENT})*)${END}`, "gmu");

/** Splits a text. The parts with odd indexes are commands. */
function splitAtCommands(text) {
  const parts = [];
  let from = 0;
  for (const { 1: command, index } of text.matchAll(COMMAND)) {
    if (!command) continue;
    parts.push(text.slice(from, index), command);
    from = index + command.length;
  }
  return [...parts, text.slice(from)];
}

/** Equal for reasons that differ only in their numbers. Numbers in commands count, because each command is needed. */
const shapeOf = (reason) => splitAtCommands(reason).map((part, index) => (index % 2 ? part : part.replaceAll(/\d+/g, "#"))).join("");
