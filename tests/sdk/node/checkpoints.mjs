// Consumers of @azure/event-hubs that share the partitions, with @azure/eventhubs-checkpointstore-blob.
//
// in:  { connectionString, group, storage, container, consumers }: reads from the checkpoints, or else from the beginning,
//      up to the current end of every partition, and checkpoints every batch
// out: { shares, bodies, errors }: `shares` is the number of partitions of each consumer at the end
import { answer, request, require, until } from "./sdk.mjs";

const { EventHubConsumerClient, earliestEventPosition } = require("@azure/event-hubs");
const { BlobCheckpointStore } = require("@azure/eventhubs-checkpointstore-blob");
const { ContainerClient } = require("@azure/storage-blob");

const wanted = request();
const store = new BlobCheckpointStore(new ContainerClient(wanted.storage, wanted.container));
const bodies = [];
const errors = [];
const clients = [];
const subscriptions = [];

for (let number = 0; number < wanted.consumers; number++) {
  const client = new EventHubConsumerClient(wanted.group, wanted.connectionString, store, {
    loadBalancingOptions: {
      strategy: "balanced",
      updateIntervalInMs: 500,
      partitionOwnershipExpirationIntervalInMs: 5000,
    },
  });
  clients.push(client);
  subscriptions.push(
    client.subscribe(
      {
        processEvents: async (batch, context) => {
          if (batch.length === 0) return;
          for (const event of batch) bodies.push(event.body);
          await context.updateCheckpoint(batch[batch.length - 1]);
        },
        // This error is expected when the other consumer takes a partition.
        processError: async (error) => {
          if (error.code !== "ReceiverDisconnectedError") errors.push(`${error.code ?? error.name}: ${error.message}`);
        },
      },
      { startPosition: earliestEventPosition, maxBatchSize: 10, maxWaitTimeInSeconds: 1 },
    ),
  );
}

const [client] = clients;
const { fullyQualifiedNamespace: namespace, eventHubName: entity } = client;
const last = {};
const partitions = await client.getPartitionIds();
for (const id of partitions) {
  const properties = await client.getPartitionProperties(id);
  if (!properties.isEmpty) last[id] = properties.lastEnqueuedSequenceNumber;
}

let shares = [];
let checkpoints = {};
let updating = false;
async function update() {
  const owners = {};
  for (const one of await store.listOwnership(namespace, entity, wanted.group)) {
    if (one.ownerId) owners[one.ownerId] = (owners[one.ownerId] ?? 0) + 1;
  }
  shares = Object.values(owners).sort();
  const found = await store.listCheckpoints(namespace, entity, wanted.group);
  checkpoints = Object.fromEntries(found.map((one) => [one.partitionId, one.sequenceNumber]));
  updating = false;
}
await until(() => {
  if (!updating) {
    updating = true;
    update().catch((error) => errors.push(error.message));
  }
  const claimed = shares.reduce((sum, share) => sum + share, 0) === partitions.length;
  const even = shares.length === wanted.consumers && shares[shares.length - 1] - shares[0] <= 1;
  return claimed && even && Object.entries(last).every(([id, number]) => checkpoints[id] === number);
}, `${wanted.consumers} consumers share the partitions and reach their ends`);
for (const subscription of subscriptions) await subscription.close();
for (const one of clients) await one.close();
answer({ shares, bodies, errors });
process.exit(0);
