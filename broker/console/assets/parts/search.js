// Translates the text of the search box to a condition of the query language (docs/QUERIES.md).

const STATES = {
  connected: "connectionState = 'Connected'",
  offline: "connectionState = 'Disconnected'",
  disabled: "status = 'disabled'",
  enabled: "status = 'enabled'",
  edge: "capabilities.iotEdge = true",
};
/** The states that have an index in every hub. */
const INDEXED_STATES = ["connected", "disabled"];
const TERM = /^([\w$.-]+)(:|!=|<=|>=|=|<|>)(.*)$/s;
const NUMBER = /^-?\d+(\.\d+)?$/;

export const EXAMPLES = [
  ["pump-1", "ids that start with it"],
  ["*lyon", "ids that contain it"],
  ["is:offline", `also ${Object.keys(STATES).filter((state) => state !== "offline").join(", ")}`],
  ["site:lyon", "a tag or reported property; also tags.site, reported.site, desired.site"],
  ["firmware<4.10", "numbers and versions; also <=, >, >=, !="],
  ["where NOT IS_DEFINED(tags.site)", "any condition of the query language"],
];

/** @param {string} text */
export function isDeviceId(text) {
  return /^[\w\-:.+%#*?!(),=@;$']{1,128}$/.test(text);
}

/** A text in the query language. @param {string} text */
export function literal(text) {
  return `'${text.replace(/['\\]/g, "\\$&")}'`;
}

/** The condition for exactly these devices. @param {string[]} ids */
export function oneOf(ids) {
  return `deviceId IN [${ids.map(literal).join(", ")}]`;
}

/** The places in a twin that a name can mean. @param {string} name @param {string[]} indexedTags */
export function findPaths(name, indexedTags) {
  const [, section, rest] = name.match(/^(?:(tags|(?:properties\.)?(?:reported|desired))\.)?(.*)$/s);
  const steps = rest.split(".").map((step) => (/^[a-z_]\w*$/i.test(step) ? step : `[[${step}]]`)).join(".");
  const sections = section ? [section] : indexedTags.includes(rest) ? ["tags"] : ["tags", "reported"];
  return sections.map((it) => `${it.replace(/^(reported|desired)/, "properties.$1")}.${steps}`);
}

/** Compares texts with the numbers in them as numbers, so that 4.10 follows 4.3. @param {string} a @param {string} b */
export function compareVersions(a, b) {
  return a.localeCompare(b, "en", { numeric: true });
}

/**
 * @param {string} text @param {string[]} indexedTags
 * @returns {{prefix: string | null, index: string | null, names: string[], build: (readValues: (path: string) => Promise<string[]>) => Promise<string>}}
 * `prefix` is set if the list of devices is enough for the search. `index` names the index that the hub can use. `build`
 * returns the condition, which is empty for all devices.
 */
export function parseSearch(text, indexedTags) {
  const raw = text.match(/^\s*where\s+(.*)$/is);
  if (raw) return { prefix: null, index: null, names: [], build: async () => raw[1] };
  const terms = (text.match(/(?:[^\s"]+|"[^"]*"?)+/g) ?? []).map((term) => parseTerm(term, indexedTags));
  const needsValues = terms.some((term) => term.needsValues);
  return {
    prefix: terms.length === 0 ? "" : terms.length === 1 ? (terms[0].prefix ?? null) : null,
    index: needsValues ? null : (terms.find((term) => term.index)?.index ?? null),
    names: [...new Set(terms.map((term) => term.name).filter(Boolean))],
    build: async (readValues) => {
      const conditions = await Promise.all(terms.map((term) => term.build(readValues)));
      return conditions.join(" AND ");
    },
  };
}

/** @param {string} term @param {string[]} indexedTags @returns {any} */
function parseTerm(term, indexedTags) {
  const [, name, operator, quoted] = term.match(TERM) ?? [];
  const value = (quoted ?? term).replaceAll('"', "");
  const fixed = (/** @type {string} */ condition) => async () => condition;
  if (!name && /^\*./.test(term)) {
    return { build: fixed(`CONTAINS(LOWER(deviceId), ${literal(value.replace(/^\*|\*$/g, "").toLowerCase())})`) };
  }
  if (!name || name === "id") return { prefix: value, build: fixed(`STARTS_WITH(deviceId, ${literal(value)})`) };
  if (name === "is") {
    if (!Object.hasOwn(STATES, value)) throw new Error(`After \`is:\` comes one of: ${Object.keys(STATES).join(", ")}.`);
    return { index: INDEXED_STATES.includes(value) && `the state ${value}`, build: fixed(STATES[value]) };
  }
  const paths = findPaths(name, indexedTags);
  const any = (/** @type {string[]} */ parts) => (parts.length > 1 ? `(${parts.join(" OR ")})` : (parts[0] ?? "false"));
  if (!/[<>]/.test(operator)) {
    // People do not know whether a device reports 5 or "5".
    const forms = [literal(value), ...(/^(-?(0|[1-9]\d*)(\.\d+)?|true|false)$/.test(value) ? [value] : [])];
    const isEqual = operator !== "!=";
    const test = forms.length > 1 ? `${isEqual ? "IN" : "NIN"} [${forms.join(", ")}]` : `${isEqual ? "=" : "!="} ${forms[0]}`;
    const isIndexed = isEqual && indexedTags.includes(name.replace(/^tags\./, ""));
    return { name, index: isIndexed && paths[0], build: fixed(any(paths.map((path) => `${path} ${test}`))) };
  }
  // The hub compares texts letter by letter, so the console chooses among the versions that exist.
  const isMet = (/** @type {number} */ order) => (order === 0 ? operator.includes("=") : operator.includes(order < 0 ? "<" : ">"));
  const build = async (/** @type {(path: string) => Promise<string[]>} */ readValues) => {
    const parts = await Promise.all(paths.map(async (path) => {
      const texts = (await readValues(path)).filter((it) => isMet(compareVersions(it, value))).sort(compareVersions);
      const asText = texts.length ? [`${path} IN [${texts.map(literal).join(", ")}]`] : [];
      return NUMBER.test(value) ? [...asText, `${path} ${operator} ${Number(value)}`] : asText;
    }));
    return any(parts.flat());
  };
  return { name, needsValues: true, build };
}
