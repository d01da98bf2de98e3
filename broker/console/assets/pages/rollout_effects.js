// The effects of rollouts and jobs on twins (docs/features/configurations.md). `confirmation/configurations.rs` of the command line has the same rules.

import { countRows } from "../parts/api.js";
import { count } from "../parts/format.js";

const DESIRED = "properties.desired";
/** The most properties that a sentence names. */
const NAMES_MAX = 8;

/** Explains the forms of the search box, which the hub would refuse or misread. @param {string} condition */
export function checkSyntax(condition) {
  const bare = condition.replace(/'(?:[^'\\]|\\.)*'|"(?:[^"\\]|\\.)*"|\[\[.*?\]\]/g, "''");
  const [, name, value] = bare.match(/(?:tags\.)?([\w.]+):(\S+)/) ?? [];
  const date = bare.match(/\d{4}-\d\d-\d\d\S*/);
  if (date) throw new Error(`Put quotes around the date: \`'${date[0]}'\`.`);
  if (name)
    throw new Error(`This field needs a condition of the query language, such as \`tags.${name} = '${value}'\`.`);
  if (/^\s*(select|where)\s/i.test(bare)) throw new Error("This field needs only the condition that follows `WHERE`.");
}

/** The twins that the condition of a rollout or job selects. @param {string} text */
export function readTarget(text, isOfModules = false) {
  const [, from, modules, rest] = text.trim().match(/^(from\s+devices(\.modules)?(?:\s+where)?(?:\s+|$))?(.*)$/is);
  const condition = rest === "*" || (from && !rest) ? "true" : rest || "false";
  return modules || isOfModules
    ? { source: "devices.modules", noun: "module", condition }
    : { source: "devices", noun: "device", condition };
}

/** @param {string} text the condition of a job @param {AbortSignal} signal */
export async function describeJob(text, signal) {
  const { source, noun, condition } = readTarget(text);
  return `This applies to ${count(await countRows(condition, signal, source), noun)} now.`;
}

/** @param {any} before null for a new rollout @param {any} after null if it is deleted, else with the same content @param {AbortSignal} signal */
export async function describeRollout(before, after, signal) {
  const { content, plan } = before ?? after;
  const [old, next] = [before, after].map((it) => {
    const target = readTarget(it?.targetCondition ?? "", Boolean(content.moduleContent));
    if (isForGateways(content)) target.condition = `(${target.condition}) AND capabilities.iotEdge = true`;
    return target;
  });
  const isApplied = `configurations.[[${before?.id}]].status = 'Applied'`;
  const [applied, staying, targeted] = await Promise.all([
    before ? countRows(isApplied, signal, old.source) : 0,
    // A twin for which the condition is undefined does not stay either, so NOT would miss it.
    before && after ? countRows(`${isApplied} AND (${next.condition})`, signal, old.source) : 0,
    after ? countRows(next.condition, signal, next.source) : 0,
  ]);
  const leaving = count(applied - staying, old.noun);
  const names = listProperties(content).map((name) => `\`${name}\``);
  const named =
    names.slice(0, NAMES_MAX).join(", ") + (names.length > NAMES_MAX ? ` and ${names.length - NAMES_MAX} more` : "");
  const isBase = isBaseDeployment(content);
  const isLosing = applied > staying || !after;
  if (plan && !after && !applied) return "No twin has its values, so no device changes.";
  return [
    after && `This applies to ${count(targeted, next.noun)} now.`,
    plan &&
      !before &&
      targeted > 0 &&
      `The first stage updates ${count(Math.ceil((targeted * plan.stages[0]) / 100), next.noun)}. The rollout halts above ${plan.maxFailedPercent} % failed.`,
    plan &&
      before &&
      after &&
      targeted > staying &&
      "Stages that have begun do not repeat: their share of any new devices gets the values at once.",
    after && isBase && targeted > 0 && "It can replace their modules.",
    isLosing &&
      named &&
      (plan
        ? `This takes ${named} back from ${leaving}. Each twin gets its earlier value, or that of another rollout, so devices can return to old firmware. A twin that had no value loses the property.`
        : `This removes ${named} from ${leaving}. Earlier values do not return, unless another rollout sets them.`),
    isLosing && isBase && `The deployment ends on ${leaving}. Its modules stay until another deployment applies.`,
  ]
    .filter(Boolean)
    .join(" ");
}

/** @param {any} content of a rollout */
function isForGateways({ modulesContent }) {
  return Boolean(modulesContent?.$edgeAgent || modulesContent?.$edgeHub);
}

/** @param {any} content of a rollout */
export function isBaseDeployment(content) {
  const modules = content.modulesContent ?? {};
  // A layer for IoT Edge can set the whole twin of a module, but not that of the agent.
  if (isForGateways(content)) return DESIRED in (modules.$edgeAgent ?? {});
  return Object.values(modules).some((settings) => DESIRED in settings);
}

/** The properties that end with a rollout. Those of a base deployment do not. @param {any} content */
function listProperties({ deviceContent, moduleContent, modulesContent }) {
  const leaves = ([name, value]) => {
    const members = value?.constructor === Object ? Object.entries(value) : [];
    return members.length ? members.flatMap(([member, it]) => leaves([`${name}.${member}`, it])) : [name];
  };
  const layers = isBaseDeployment({ modulesContent }) ? [] : Object.entries(modulesContent ?? {});
  return [
    ...Object.entries(deviceContent ?? moduleContent ?? {})
      .flatMap(leaves)
      .map((name) => name.slice(DESIRED.length + 1))
      .filter(Boolean),
    ...layers.flatMap(([module, settings]) => Object.keys(settings).map((name) => module + name.slice(DESIRED.length))),
  ];
}
