// The page changes nothing. It offers the command for each action instead.

import { button, h } from "./elements.js";

/**
 * One word of a shell. Any client chooses the names of groups, and a terminal would act on their control characters.
 * @param {string} text
 */
function quoted(text) {
  if (/^[\w.:/+-][\w.:/+=-]*$/.test(text)) return text;
  /** @param {string} character */
  const escaped = (character) => Array.from(new TextEncoder().encode(character), (byte) => `\\x${byte.toString(16).padStart(2, "0")}`).join("");
  return /[\p{C}\\]/u.test(text) ? `$'${text.replace(/[\p{C}\\'!]/gu, escaped)}'` : `'${text.replaceAll("'", "'\\''")}'`;
}

/**
 * @param {{bootstrap_server: string | null}} cluster
 * @param {string} words
 * @param {string[]} names
 * @param {import("./types.js").Query} options Empty values are left out.
 */
export function command(cluster, words, names = [], options = {}) {
  const given = Object.entries(options).filter(([, value]) => value !== "" && value !== false);
  const flags = given.map(([name, value]) => (value === true ? `--${name}` : `--${name}${`${value}`.startsWith("-") ? "=" : " "}${quoted(`${value}`)}`));
  // Without an address, the command could use the saved connection of another cluster.
  flags.push(`-b ${cluster.bootstrap_server ?? "HOST:PORT"}`);
  const rest = names.some((name) => name.startsWith("-")) ? [...flags, "--", ...names.map(quoted)] : [...names.map(quoted), ...flags];
  return ["millrace", words, ...rest].join(" ");
}

/**
 * Browsers have a clipboard only at localhost and with TLS. Elsewhere, the user copies the text from a dialog.
 * @type {(label: string, text: string) => Element}
 */
export function copyButton(label, text) {
  return button(label, async ({ target }) => {
    try {
      await navigator.clipboard.writeText(text);
      /** @type {Element} */ (target).textContent = "Copied";
    } catch {
      prompt("Copy this text:", text);
    }
  });
}

/** @type {(label: string | null, text: string) => Element} */
export function commandLine(label, text) {
  const words = text.split(" ").map((word, at) => [at > 0 && " ", h("span", null, word)]);
  return h("div", { class: "command" }, label && h("span", { class: "muted" }, label), h("code", null, words), copyButton("Copy", text));
}

/** @type {(name: string, content: unknown) => Element} */
export const menu = (name, content) => h("details", { class: "menu", "data-key": name }, h("summary", null, name), h("div", null, content));

/** @param {Record<string, string>} commands By what they do. */
export const commandMenu = (commands) => menu("Commands", Object.entries(commands).map(([label, text]) => commandLine(label, text)));

/** @param {import("./types.js").Problem} problem */
export const problemBox = ({ level, what, help, command }) =>
  h("div", { class: `problem ${level}` }, h("strong", null, what), " ", h("span", null, help), command && commandLine(null, command));
