// The properties of a twin: their differences, and patches.

/** @param {any} value */
function isObject(value) {
  return typeof value === "object" && value !== null && !Array.isArray(value);
}

/** A section without `$metadata` and `$version`. @param {any} section */
export function content(section) {
  return Object.fromEntries(Object.entries(section ?? {}).filter(([name]) => !name.startsWith("$")));
}

/** The values of a section as JSON, by their path. @param {any} section @returns {Map<string, string>} */
export function leaves(section, prefix = "", found = new Map()) {
  for (const [name, value] of Object.entries(content(section))) {
    if (isObject(value) && Object.keys(value).length) leaves(value, `${prefix}${name}.`, found);
    else found.set(prefix + name, JSON.stringify(value));
  }
  return found;
}

/** The value at a path such as `tags.site`. @param {any} json @param {string} path */
export function valueAt(json, path) {
  const names = path.replace(/\[\[|]]/g, "").split(".");
  return names.reduce((value, name) => (isObject(value) && Object.hasOwn(value, name) ? value[name] : undefined), json);
}

/** Desired and reported properties side by side. Those that the device reports with another value come first. @param {any} twin */
export function compareProperties({ properties }) {
  const desired = leaves(properties?.desired);
  const reported = leaves(properties?.reported);
  const rows = [...new Set([...desired.keys(), ...reported.keys()])].map((path) => {
    // IoT Plug and Play confirms a property with {"value": …, "ac": 200}.
    const confirmed = reported.get(path) ?? reported.get(`${path}.value`);
    const since = valueAt(properties.desired?.$metadata, `${path}.$lastUpdated`);
    // Devices do not report everything, such as the URL of their firmware.
    const differs = desired.has(path) && confirmed !== undefined && desired.get(path) !== confirmed;
    return { path, desired: desired.get(path), reported: confirmed, differs, since };
  });
  return rows.sort((a, b) => Number(b.differs) - Number(a.differs));
}

/** Whether two paths are equal, or one is below the other. @param {string} path @param {string} other */
export function overlaps(path, other) {
  return `${path}.`.startsWith(`${other}.`) || other.startsWith(`${path}.`);
}

/** The rollouts that set a property, or one above or below it. @param {Record<string, string>} controlled by path @param {string} path */
export function findRollouts(controlled, path) {
  return [
    ...new Set(
      Object.keys(controlled)
        .filter((other) => overlaps(path, other))
        .map((other) => controlled[other]),
    ),
  ];
}

/** The merge patch that turns `before` into `after`, or undefined if they are equal. @param {any} before @param {any} after */
export function createPatch(before, after) {
  if (!isObject(before) || !isObject(after))
    return JSON.stringify(before) === JSON.stringify(after) ? undefined : after;
  const own = (/** @type {any} */ object, /** @type {string} */ name) =>
    Object.hasOwn(object, name) ? object[name] : null;
  const changes = [...new Set([...Object.keys(before), ...Object.keys(after)])]
    .map((name) => [name, createPatch(own(before, name), own(after, name))])
    .filter(([, change]) => change !== undefined);
  return changes.length ? Object.fromEntries(changes) : undefined;
}
