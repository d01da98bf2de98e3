// Translates the text of the search box to a condition of the query language (docs/features/queries.md).

import { now } from "./state.js";

const STATES = {
  connected: "connectionState = 'Connected'",
  offline: "connectionState = 'Disconnected'",
  refused: "trouble.kind = 'refused'",
  failing: "trouble.kind = 'failing'",
  disabled: "status = 'disabled'",
  enabled: "status = 'enabled'",
  edge: "capabilities.iotEdge = true",
};
/** The states that have an index in every hub. */
const INDEXED_STATES = ["connected", "disabled", "refused", "failing"];
const UNIT_SECONDS = { s: 1, m: 60, h: 3600, d: 86_400 };
/** The hub's own properties. A tag or reported property can have the same name. */
const OWN =
  /^(deviceId|status(Reason|UpdateTime)?|connectionState(UpdatedTime)?|lastActivityTime|cloudToDeviceMessageCount|authenticationType|modelId|capabilities\.iotEdge)$/i;
const QUOTED = /"[^"]*"?|(?<=[:=<>\s])'[^']*'?/g;
const TERM = /^([\w$.-]+)(:|!=|<=|>=|=|<|>)(.*)$/s;
const NUMBER = /^-?\d+(\.\d+)?$/;

export const EXAMPLES = [
  ["pump-1", "ids that start with it"],
  ["*lyon", "ids that contain it"],
  [
    "is:offline",
    `also ${Object.keys(STATES)
      .filter((state) => state !== "offline")
      .join(", ")}`,
  ],
  ["cause:wrong_key", "refused or failing with this cause; the tab Troubles has those that occur"],
  ["silent:1d", "active once, but not for a day; also 30m, 12h"],
  ["site:lyon", "a tag or reported property; also tags.site, reported.site, desired.site"],
  ["firmware<4.10", "numbers and versions; also <=, >, >=, !="],
  ["site:lyon OR site:oslo", "either of them"],
  ["lastActivityTime<2026-12-27", "times, in UTC"],
  ["where NOT IS_DEFINED(tags.site)", "any condition of the query language"],
  ["SELECT … FROM devices …", "any query"],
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
  const [, section, rest] = name.match(
    /^(?:(tags|trouble|configurations|(?:properties\.)?(?:reported|desired))\.)?(.*)$/s,
  );
  const steps = rest
    .split(".")
    .map((step) => (/^[a-z_]\w*$/i.test(step) ? step : `[[${step}]]`))
    .join(".");
  const sections = section ? [section] : indexedTags.includes(rest) ? ["tags"] : ["tags", "reported"];
  const paths = sections.map((it) => `${it.replace(/^(reported|desired)/, "properties.$1")}.${steps}`);
  return OWN.test(name) && !indexedTags.includes(name) ? [name, ...paths] : paths;
}

/** Compares texts with the numbers in them as numbers, so that 4.10 follows 4.3. @param {string} a @param {string} b */
export function compareVersions(a, b) {
  return a.localeCompare(b, "en", { numeric: true });
}

/** Whether a text is a query whose result is no plain list of devices. @param {string} text */
export function isOtherQuery(text) {
  return /^\s*select\s+\S/i.test(text) && !/^\s*select\s+\*\s+from\s+devices(\s+where\s|\s*$)/i.test(text);
}

/** The condition in a text that has the query language, or else null. It is empty for all devices. @param {string} text */
export function readQuery(text) {
  if (isOtherQuery(text)) return text;
  const bare = text.replace(QUOTED, (it) => "_".repeat(it.length));
  const start = bare.match(/^\s*(select\s+\*\s+from\s+devices(\s+where\s|\s*$)|where\s)/i)?.[0];
  if (start) return text.slice(start.length).trim();
  // No id and no word of a search has brackets, arithmetic, or a comparison with null or with another path.
  if (/\[|\s[-+*/%]\s|\)\s+[=<>!]|(^|\s)rollouts\.\S+\s*!?=|[=<>]\s*(null\b|(tags|properties)\.)/.test(bare))
    return text;
  return /(^|\s)(not\s|(is_\w+|array_contains|(starts|ends)_?with|contains)\()|\s\(|^\s*\(.*\s|<>/i.test(bare)
    ? text
    : null;
}

/**
 * @param {string} text @param {string[]} indexedTags
 * @returns {{prefix: string | null, index: string | null, names: string[], build: (readValues: (path: string) => Promise<string[]>) => Promise<string>}}
 * `prefix` is set if the list of devices is enough for the search. `index` names the index that the hub can use. `build`
 * returns the condition, which is empty for all devices.
 */
export function parseSearch(text, indexedTags) {
  const raw = readQuery(text);
  if (raw !== null) return { prefix: raw ? null : "", index: null, names: [], build: async () => raw };
  const joined = text.replace(
    new RegExp(`(${QUOTED.source})|\\s*(!=|<=|>=|=|<|>)\\s*`, "g"),
    (_, quoted, operator) => operator ?? quoted.replace(/^'(.*?)'?$/s, '"$1"'),
  );
  const words = joined.match(/(?:[^\s"]+|"[^"]*"?)+/g) ?? [];
  const isOperator = (/** @type {number} */ at) => at > 0 && /^(and|or)$/i.test(words[at] ?? "");
  if (words.some((_, at) => isOperator(at) && (at === words.length - 1 || isOperator(at + 1))))
    throw new Error("`AND` and `OR` need a word on each side.");
  const parsed = words.map((word, at) => (isOperator(at) ? null : parseTerm(word, indexedTags)));
  const terms = parsed.filter(Boolean);
  const hasChoice = words.some((word, at) => isOperator(at) && /^or$/i.test(word));
  return {
    prefix: terms.length === 0 ? "" : terms.length === 1 ? (terms[0].prefix ?? null) : null,
    index:
      hasChoice || terms.some((term) => term.needsValues) ? null : (terms.find((term) => term.index)?.index ?? null),
    names: [...new Set(terms.map((term) => term.name).filter(Boolean))],
    build: async (readValues) => {
      const parts = await Promise.all(parsed.map((term, at) => term?.build(readValues) ?? words[at].toUpperCase()));
      // Words that only stand beside each other must all match, also beside an OR.
      const groups = [];
      parts.forEach((part, at) =>
        isOperator(at) || isOperator(at - 1) ? groups.at(-1).push(part) : groups.push([part]),
      );
      return groups
        .map((group) => (group.length > 1 && groups.length > 1 ? `(${group.join(" ")})` : group.join(" ")))
        .join(" AND ");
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
    if (!Object.hasOwn(STATES, value))
      throw new Error(`After \`is:\` comes one of: ${Object.keys(STATES).join(", ")}.`);
    return { index: INDEXED_STATES.includes(value) && `the state ${value}`, build: fixed(STATES[value]) };
  }
  if (name === "cause" && operator === ":")
    return { index: "troubles", build: fixed(`trouble.cause = ${literal(value.toLowerCase().replace(/[ -]/g, "_"))}`) };
  if (name === "silent" && operator === ":") {
    const [, amount, unit] = value.match(/^(\d{1,4})([smhd])$/) ?? [];
    if (!unit) throw new Error("After `silent:` comes a time such as `30m`, `12h` or `7d`.");
    const since = new Date(now() - Number(amount) * UNIT_SECONDS[unit] * 1000).toISOString();
    // The hub writes "never" as a time in the year 1.
    return { build: fixed(`(lastActivityTime > '1970' AND lastActivityTime < '${since}')`) };
  }
  const paths = findPaths(name, indexedTags);
  const any = (/** @type {string[]} */ parts) => (parts.length > 1 ? `(${parts.join(" OR ")})` : (parts[0] ?? "false"));
  if (!/[<>]/.test(operator)) {
    // People do not know whether a device reports 5 or "5".
    const forms = [literal(value), ...(/^(-?(0|[1-9]\d*)(\.\d+)?|true|false)$/.test(value) ? [value] : [])];
    const isEqual = operator !== "!=";
    const test =
      forms.length > 1 ? `${isEqual ? "IN" : "NIN"} [${forms.join(", ")}]` : `${isEqual ? "=" : "!="} ${forms[0]}`;
    const isIndexed = isEqual && indexedTags.includes(name.replace(/^tags\./, ""));
    return { name, index: isIndexed && paths[0], build: fixed(any(paths.map((path) => `${path} ${test}`))) };
  }
  // Times have a fixed format, so their order is that of their letters.
  if (/^\d{4}-\d\d-\d\d/.test(value))
    return { name, build: fixed(any(paths.map((path) => `${path} ${operator} ${literal(value)}`))) };
  if (OWN.test(name) && /time$/i.test(name))
    throw new Error(`After \`${name}\` comes a time such as \`2026-12-27\` or \`2026-12-27T14:30\`.`);
  // The hub compares texts letter by letter, so the console chooses among the versions that exist.
  const isMet = (/** @type {number} */ order) =>
    order === 0 ? operator.includes("=") : operator.includes(order < 0 ? "<" : ">");
  const build = async (/** @type {(path: string) => Promise<string[]>} */ readValues) => {
    const parts = await Promise.all(
      paths.map(async (path) => {
        const texts = (await readValues(path)).filter((it) => isMet(compareVersions(it, value))).sort(compareVersions);
        const asText = texts.length ? [`${path} IN [${texts.map(literal).join(", ")}]`] : [];
        return NUMBER.test(value) ? [...asText, `${path} ${operator} ${Number(value)}`] : asText;
      }),
    );
    return any(parts.flat());
  };
  return { name, needsValues: true, build };
}
