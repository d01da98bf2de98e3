// Builds elements from descriptions, and updates them in place, so that they keep their focus, selection and typed text.
// Text is only ever set as text. Nothing here parses HTML, and the content security policy forbids it.

const SVG = new Set(["svg", "path", "circle"]);

/** Only `h` creates these, so JSON from a device can never pass for an element. */
class Description {
  /** @param {string} tag @param {Record<string, any>} props @param {(Description | string)[]} children */
  constructor(tag, props, children) {
    this.tag = tag;
    this.props = props;
    this.children = children;
  }
}

/** @type {WeakMap<Node, Description>} */
const descriptions = new WeakMap();

/**
 * Describes an element: `h("td.quiet", {title: "…"}, "text", h("b", "more"))`. The attributes are optional. `key` identifies
 * the element among its siblings, `on…` are listeners, and `style` is an object. Null, undefined and false are left out.
 * @param {string} selector the tag, followed by classes
 * @param {...any} content
 */
export function h(selector, ...content) {
  const [tag, ...classes] = selector.split(".");
  const props = content[0]?.constructor === Object ? { ...content.shift() } : {};
  props.class = [...classes, props.class].filter(Boolean).join(" ") || null;
  return new Description(tag, props, flatten(content));
}

/** @param {any[]} content */
function flatten(content) {
  const present = content.flat(Infinity).filter((child) => child != null && child !== false && child !== "");
  return present.map((child) => (child instanceof Description ? child : String(child)));
}

/** Makes the children of `parent` match the content. @param {Element} parent @param {...any} content */
export function render(parent, ...content) {
  // An element without a key matches the next one of its kind.
  const unused = new Map();
  for (const node of parent.childNodes) {
    const name = identify(descriptions.get(node) ?? "");
    unused.has(name) ? unused.get(name).push(node) : unused.set(name, [node]);
  }
  const nodes = flatten(content).map((child) => update(unused.get(identify(child))?.shift(), child));
  for (const rest of unused.values()) rest.forEach((node) => node.remove());
  let place = parent.firstChild;
  for (const node of nodes) {
    if (node === place) place = place.nextSibling;
    else parent.insertBefore(node, place);
  }
}

/** @param {Description | string} child */
function identify(child) {
  if (typeof child === "string") return "#text";
  return `${child.tag} ${child.props.key ?? child.props.class?.split(" ")[0] ?? ""}`;
}

/** @param {any} node @param {Description | string} child */
function update(node, child) {
  if (typeof child === "string") {
    if (node && node.data !== child) node.data = child;
    return node ?? document.createTextNode(child);
  }
  const { tag, props } = child;
  node ??= SVG.has(tag) ? document.createElementNS("http://www.w3.org/2000/svg", tag) : document.createElement(tag);
  const before = descriptions.get(node);
  if (before === child) return node;
  descriptions.set(node, child);
  for (const name of Object.keys({ ...before?.props, ...props })) {
    if (name === "checked" || props[name] !== before?.props[name]) setAttribute(node, name, props[name]);
  }
  render(node, child.children);
  return node;
}

/** @param {any} node @param {string} name @param {any} value */
function setAttribute(node, name, value) {
  if (name === "key") return;
  if (name.startsWith("on") || name === "checked") {
    node[name] = value ?? null;
  } else if (name === "style") {
    for (const [property, text] of Object.entries(value ?? {})) node.style.setProperty(property, text);
  } else if (value == null || (value === false && !name.startsWith("aria-"))) {
    node.removeAttribute(name);
  } else if (name === "href" && !/^(\/console\/|#)/.test(value)) {
    throw new Error("a link must stay in the console");
  } else {
    node.setAttribute(name, value === true && !name.startsWith("aria-") ? "" : value);
  }
}
