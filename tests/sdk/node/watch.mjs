// Receives events until standard input ends, and writes a JSON line for each event, error and change of state.
//
// argument: { connectionString, group, partition, options }
import { require } from "./sdk.mjs";

const { EventHubConsumerClient, earliestEventPosition, latestEventPosition } = require("@azure/event-hubs");

const wanted = JSON.parse(process.argv[2]);
const emit = (value) => process.stdout.write(JSON.stringify(value) + "\n");
const client = new EventHubConsumerClient(wanted.group ?? "$Default", wanted.connectionString, {
  retryOptions: { maxRetries: 0 },
});
const subscription = client.subscribe(
  wanted.partition,
  {
    processInitialize: async () => emit({ initialized: true }),
    processEvents: async (events) => {
      if (!events.length) emit({ idle: true });
      for (const event of events)
        emit({ event: event.sequenceNumber, device: event.systemProperties["iothub-connection-device-id"] });
    },
    processError: async (error) => emit({ error: error.code ?? error.name, message: error.message }),
    processClose: async (reason) => emit({ closed: reason }),
  },
  {
    startPosition: wanted.latest ? latestEventPosition : earliestEventPosition,
    maxWaitTimeInSeconds: 1,
    skipParsingBodyAsJson: true,
    ...wanted.options,
  },
);
process.stdin.resume();
process.stdin.on("end", async () => {
  await subscription.close().catch(() => {});
  await client.close().catch(() => {});
  process.exit(0);
});
