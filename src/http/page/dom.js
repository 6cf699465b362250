// Elements, and changes of a document that leave alone whatever is the same. Must not know what is shown.

/** An element. Children are nodes or text; nothing is ever read as markup. */
function element(name, attributes = {}, ...children) {
  return fill(document.createElement(name), attributes, children);
}

function svg(name, attributes = {}, ...children) {
  return fill(document.createElementNS("http://www.w3.org/2000/svg", name), attributes, children);
}

function fill(node, attributes, children) {
  for (const [name, value] of Object.entries(attributes)) {
    if (value !== null && value !== undefined && value !== false) node.setAttribute(name, value === true ? "" : value);
  }
  node.append(...children.flat().filter((child) => child !== null && child !== undefined && child !== ""));
  return node;
}

/** A command. A click selects all of it. Each word has an element, so that a line does not break at the hyphen of an option. */
const pasteable = (command) =>
  element("code", { class: "command" }, command.split(" ").flatMap((word, index) => [index ? " " : null, element("span", {}, word)]));

/** A gap parts the lines of a text, because on a phone each of them wraps. */
const inLines = (text) => text.split("\n").flatMap((line, index) => (index ? [element("span", { class: "gap" }), line] : [line]));

const withCommands = (text) => splitAtCommands(text).flatMap((part, index) => (index % 2 ? pasteable(part) : inLines(part)));

/** Makes the children of `at` equal to `wanted`. Equal nodes stay, so that selected text and the focus stay. */
function show(at, ...wanted) {
  const now = wanted.flat().filter((node) => node !== null && node !== undefined && node !== "");
  const before = [...at.childNodes];
  now.forEach((given, index) => {
    const node = typeof given === "string" ? document.createTextNode(given) : given;
    const was = before[index];
    if (!was) at.append(node);
    else if (was.nodeName !== node.nodeName || was.dataset?.key !== node.dataset?.key) was.replaceWith(node);
    else if (node.nodeType === Node.TEXT_NODE) {
      if (was.data !== node.data) was.data = node.data;
    } else {
      adopt(was, node);
      show(was, [...node.childNodes]);
    }
  });
  before.slice(now.length).forEach((node) => node.remove());
}

function adopt(was, node) {
  for (const { name, value } of node.attributes) {
    if (was.getAttribute(name) !== value) was.setAttribute(name, value);
  }
  for (const { name } of [...was.attributes]) {
    // The reader opens and closes.
    if (name !== "open" && !node.hasAttribute(name)) was.removeAttribute(name);
  }
}
