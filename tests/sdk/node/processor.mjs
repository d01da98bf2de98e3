// An event processor. It prints partition and sequence number of each event.
//
// arguments: connection string, consumer group, connection string of the storage, container
import { require } from "./sdk.mjs";

const { EventHubConsumerClient, earliestEventPosition } = require("@azure/event-hubs");
const { BlobCheckpointStore } = require("@azure/eventhubs-checkpointstore-blob");
const { ContainerClient } = require("@azure/storage-blob");

const [events, group, storage, container] = process.argv.slice(2);
const store = new BlobCheckpointStore(new ContainerClient(storage, container));
new EventHubConsumerClient(group, events, store, { loadBalancingOptions: { strategy: "greedy" } }).subscribe(
  {
    processEvents: async (batch, context) => {
      for (const event of batch) console.log(`${context.partitionId} ${event.sequenceNumber}`);
      if (batch.length) await context.updateCheckpoint(batch.at(-1));
    },
    processError: async (error) => console.error(error.message),
  },
  { startPosition: earliestEventPosition, maxBatchSize: 100, maxWaitTimeInSeconds: 5 },
);
