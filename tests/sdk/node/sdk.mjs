// Loads the SDKs from the cache directory, and reads and writes JSON on standard input and output.
import { createRequire } from "node:module";
import { readFileSync, writeSync } from "node:fs";

export const require = createRequire(process.env.IRONHUB_SDK + "/node/");

export const request = () => JSON.parse(readFileSync(0, "utf8"));

export function answer(value) {
  const bytes = Buffer.from(JSON.stringify(value));
  for (let at = 0; at < bytes.length; ) {
    try {
      at += writeSync(1, bytes, at);
    } catch (error) {
      if (error.code !== "EAGAIN") throw error;
    }
  }
}

// Waits for a condition, like `until` in waiting.py.
export async function until(condition, description, limit = 60000) {
  const end = Date.now() + limit;
  for (;;) {
    const result = condition();
    if (result) return result;
    if (Date.now() > end) throw new Error(`waited ${limit} ms for: ${description}`);
    await new Promise((resolve) => setTimeout(resolve, 20));
  }
}
