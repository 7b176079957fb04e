// Updates the page by changing only what differs, so that focus, selection, typed text and scroll positions survive.

const HANDLERS = ["onclick", "onchange", "onsubmit", "onpointermove", "onkeyup"];

/** @param {Node | null} node */
const keyOf = (node) => (node instanceof Element ? node.getAttribute("data-key") : null);

/** @param {Element} parent */
const keyed = (parent) => new Map([...parent.children].filter((child) => keyOf(child) !== null).map((child) => [keyOf(child), child]));

/** @param {Map<string | null, Element>} rows */
const failing = (rows) => [...rows].flatMap(([key, row]) => (row.querySelector(".error") ? [key] : [])).sort().join();

/** @type {(old: Node, next: Node) => void} */
function morph(old, next) {
  if (!(old instanceof Element && next instanceof Element)) {
    if (old.nodeValue !== next.nodeValue) old.nodeValue = next.nodeValue;
    return;
  }

  if (old instanceof HTMLDetailsElement) next.toggleAttribute("open", old.open);
  if (old instanceof HTMLInputElement && next instanceof HTMLInputElement && old.defaultValue !== next.defaultValue) old.value = next.value;
  for (const name of HANDLERS) Reflect.set(old, name, Reflect.get(next, name));
  for (const { name, value } of [...next.attributes]) if (old.getAttribute(name) !== value) old.setAttribute(name, value);
  for (const { name } of [...old.attributes]) if (!next.hasAttribute(name)) old.removeAttribute(name);

  const chosen = next instanceof HTMLSelectElement ? next.value : "";
  morphChildren(old, next);
  if (old instanceof HTMLSelectElement && old.value !== chosen) old.value = chosen;
}

/**
 * Children with the attribute `data-key` keep their elements when their order changes.
 * @type {(old: Element, next: Element) => void}
 */
function morphChildren(old, next) {
  const [before, after] = [keyed(old), keyed(next)];
  for (const [key, child] of before) if (!after.has(key)) child.remove();

  const children = [...next.childNodes];
  if (old.nodeName === "TBODY" && old.matches(":hover") && failing(before) === failing(after)) {
    // Rows do not move away from the pointer, unless a failure begins or ends.
    const positions = new Map([...before.keys()].map((key, position) => [key, position]));
    children.sort((one, other) => (positions.get(keyOf(one)) ?? positions.size) - (positions.get(keyOf(other)) ?? positions.size));
  }

  let at = old.firstChild;
  for (const child of children) {
    const key = keyOf(child);
    const match = key !== null ? before.get(key) : keyOf(at) === null ? at : null;
    before.delete(key);
    if (match?.nodeName !== child.nodeName) {
      old.insertBefore(child, at);
      continue;
    }
    if (match === at) at = match.nextSibling;
    else old.insertBefore(match, at);
    morph(match, child);
  }
  while (at?.nextSibling) at.nextSibling.remove();
  at?.remove();
}

/**
 * Gives an element of the page the children of `next`.
 * @type {(element: Element, next: Element) => void}
 */
export function show(element, next) {
  const focused = document.activeElement;
  morphChildren(element, next);
  if (focused !== document.activeElement && focused instanceof HTMLElement) focused.focus({ preventScroll: true });
}
