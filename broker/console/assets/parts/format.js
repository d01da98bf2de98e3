// Numbers, times, commands and JSON as people read them.

import { h } from "./render.js";
import { now } from "./state.js";

const WORDS = ["no", "one", "two", "three", "four", "five", "six", "seven", "eight", "nine"];
/** Longer texts get no colors, because each color is an element. */
const COLORED_CHARS_MAX = 20_000;
/** A browser needs seconds to lay out a long text that changes its direction often. */
const SHOWN_CHARS_MAX = 8000;
/** A device could otherwise turn a few thousand brackets into megabytes of spaces. */
const INDENT_LEVELS_MAX = 12;
const JSON_TOKEN = /("(?:[^"\\]|\\.)*"?)(\s*:)?|-?\d+(?:\.\d+)?(?:[eE][+-]?\d+)?|true|false|null/g;

/** @param {number} value */
export function number(value) {
  return value.toLocaleString("en-US", { maximumFractionDigits: value < 10 ? 1 : 0 });
}

/** "1 device", "1,204 devices". @param {number} value @param {string} noun */
export function count(value, noun) {
  return `${number(value)} ${noun}${value === 1 ? "" : "s"}`;
}

/** A small number as a word, for headings. @param {number} value */
export function word(value) {
  return WORDS[value] ?? number(value);
}

/** @param {string} text */
export function capital(text) {
  return text.charAt(0).toUpperCase() + text.slice(1);
}

/** Whether a text contains each word of a search, in any letter case. @param {string} text @param {string} search */
export function hasWords(text, search) {
  return search
    .toLowerCase()
    .split(/\s+/)
    .every((part) => text.toLowerCase().includes(part));
}

/** @param {number} value */
export function bytes(value) {
  const power = Math.min(4, Math.floor(Math.log10(Math.max(1, value)) / 3));
  return `${number(value / 1000 ** power)} ${["bytes", "kB", "MB", "GB", "TB"][power]}`;
}

/** @param {number} seconds */
export function duration(seconds) {
  if (seconds > 0 && seconds < 1) return `${number(seconds * 1000)} ms`;
  if (seconds < 90) return `${Math.round(Math.max(0, seconds))} s`;
  if (seconds < 5400) return `${Math.round(seconds / 60)} min`;
  return seconds < 172_800 ? `${Math.round(seconds / 3600)} h` : `${Math.round(seconds / 86_400)} days`;
}

/** The hub writes "never" as a time in the year 1. @param {string} time */
export function ago(time) {
  const seconds = Math.round((now() - Date.parse(time)) / 1000);
  return Date.parse(time) > 0 ? (seconds < 1 ? "now" : `${duration(seconds)} ago`) : "never";
}

/** The local time of day, with the date unless it is today. @param {string | number} time @param {number} digits 4, 6 or 9 */
export function clock(time, digits = 4) {
  const date = new Date(time);
  const whole = `${date.toTimeString().slice(0, 8)}.${String(date.getMilliseconds()).padStart(3, "0")}`;
  const isToday = date.toDateString() === new Date(now()).toDateString();
  const day = isToday ? "" : date.toLocaleDateString("en-GB", { day: "numeric", month: "short" }) + " ";
  return day + whole.slice(0, { 4: 5, 6: 8, 9: 12 }[digits]);
}

/** Shows characters that would hide or reorder text, such as the right-to-left override, and cuts piles of combining marks. @param {string} text */
export function visible(text) {
  return text
    .replace(/(\p{M}{8})\p{M}+/gu, "$1…")
    .replace(/[^\P{C}\n\t]/gu, (char) => `\\u{${char.codePointAt(0).toString(16)}}`);
}

/** Shows the parts of a sentence in backticks as code. @param {string} text */
export function sentence(text) {
  return visible(text)
    .split("`")
    .map((part, index) => (index % 2 ? h("code", part) : part));
}

/** Colors a JSON text without parsing it, so that its numbers stay as they were sent. @param {string} source */
export function colored(source) {
  const text = visible(source);
  if (text.length > COLORED_CHARS_MAX || !/^\s*[[{"]/.test(text)) return text;
  const parts = [];
  let end = 0;
  for (const match of text.matchAll(JSON_TOKEN)) {
    const token = match[1] ?? match[0];
    parts.push(text.slice(end, match.index), h(match[2] ? "span.k" : match[1] ? "span.s" : "span.d", token));
    end = match.index + token.length;
  }
  return [parts, text.slice(end)];
}

/** Changes only the white space of JSON, so that its numbers stay as they were sent. Returns other texts as they are. @param {string} text */
export function indented(text) {
  try {
    JSON.parse(text);
  } catch {
    return text;
  }
  let depth = 0;
  const newLine = () => `\n${"  ".repeat(Math.min(depth, INDENT_LEVELS_MAX))}`;
  return text.replace(/"(?:[^"\\]|\\.)*"|\{\s*}|\[\s*]|[{}[\],:]|\s+/g, (token) => {
    const step = { "{": 1, "[": 1, ",": 0, "}": -1, "]": -1 }[token];
    if (step === undefined) return token === ":" ? ": " : token.trim();
    depth += step;
    return step < 0 ? newLine() + token : token + newLine();
  });
}

/** The start of a text that a device may have made very long. @param {string} text */
export function shorten(text) {
  return text.length > SHOWN_CHARS_MAX ? `${text.slice(0, SHOWN_CHARS_MAX)}…` : text;
}

/** The body of a message. @param {{body: string, bodyEncoding: string, isTruncated: boolean}} message */
export function messageBody({ body, bodyEncoding, isTruncated }, { isIndented = false } = {}) {
  if (body === undefined) return h("span.quiet", "not kept after its delivery");
  // After the cut, so that the spaces displace no content. A body that was cut is no JSON, and stays as it is.
  const text = isIndented ? indented(shorten(body)) : shorten(body);
  return [bodyEncoding === "hex" ? [h("span.quiet", "binary "), text] : colored(text), isTruncated && "…"];
}

/** Quotes a word for a shell. Ids come from strangers, and people paste these commands. @param {string} text */
export function quote(text) {
  // A pasted control character could end the line in the terminal.
  const safe = text.replace(/\s*\n\s*/g, " ").replace(/\p{C}/gu, "?");
  if (/^[\w@+:,./-][\w@%+=:,./-]*$/.test(safe)) return safe;
  // The shell fish reads backslashes as escapes also inside of single quotes.
  return safe.includes("'") && !/["$`\\!]/.test(safe) ? `"${safe}"` : `'${safe.replace(/['\\]/g, "'\\$&'")}'`;
}

/**
 * Builds a command: `command("twin update", [id], {desired: "{}"})`. Options without a value are left out, `true` is a flag,
 * and a list repeats the option.
 * @param {string} words @param {any[]} args @param {Record<string, any>} options
 */
export function command(words, args = [], options = {}) {
  const flags = Object.entries(options).flatMap(([name, values]) =>
    [values]
      .flat()
      .filter((value) => value != null && value !== "" && value !== false)
      .map((value) =>
        value === true ? `--${name}` : `--${name}${/^-/.test(value) ? "=" : " "}${quote(String(value))}`,
      ),
  );
  const values = args.map((value) => quote(String(value)));
  // An id must not pass for an option.
  const rest = args.some((value) => /^-/.test(value)) ? [...flags, "--", ...values] : [...values, ...flags];
  return ["ironhub", words, ...rest].join(" ");
}
