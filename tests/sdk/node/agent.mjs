// Runs clients of the device and service SDKs. Standard input and output are JSON lines.
//
// in:  { id, op, client, … }: a request; `client` is the name of a client that `open` or `service` created
// out: { id, result } or { id, error, message }: the response; { event, client, … }: an event of a client
import { createInterface } from "node:readline";

import { devices } from "./device.mjs";
import { services } from "./service.mjs";

const emit = (value) => process.stdout.write(JSON.stringify(value) + "\n");
// All events that happened before a `ping` are written before its response.
const operations = { ping: () => null, ...devices(emit), ...services(emit) };

process.on("unhandledRejection", (error) =>
  emit({ event: "unhandled", client: null, message: `${error?.stack ?? error}` }),
);
process.on("uncaughtException", (error) =>
  emit({ event: "unhandled", client: null, message: `${error?.stack ?? error}` }),
);

const lines = createInterface({ input: process.stdin, crlfDelay: Infinity });
lines.on("line", async (line) => {
  const request = JSON.parse(line);
  try {
    emit({ id: request.id, result: (await operations[request.op](request)) ?? null });
  } catch (error) {
    emit({ id: request.id, error: error?.name ?? "Error", message: `${error?.message ?? error}` });
  }
});
lines.on("close", () => process.exit(0));
