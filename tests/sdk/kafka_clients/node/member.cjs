// A member of a group, with KafkaJS. ../member_programs.py describes its input and output.
const { Kafka } = require("kafkajs");

const { KAFKA_SERVER, KAFKA_PASSWORD, KAFKA_TOPIC, KAFKA_GROUP } = process.env;
const report = (...words) => process.stdout.write(`${process.pid} ${words.join(" ")}\n`);

const consumer = new Kafka({
  brokers: [KAFKA_SERVER],
  ssl: true,
  sasl: { mechanism: "plain", username: "$ConnectionString", password: KAFKA_PASSWORD },
  logCreator: () => (entry) => console.error(JSON.stringify(entry.log)),
}).consumer({ groupId: KAFKA_GROUP, sessionTimeout: 10000 });

consumer.on(consumer.events.GROUP_JOIN, ({ payload }) => {
  for (const partition of payload.memberAssignment[KAFKA_TOPIC] ?? []) report("assigned", partition);
});
consumer.on(consumer.events.COMMIT_OFFSETS, ({ payload }) => {
  for (const { partition, offset } of payload.topics[0].partitions) {
    // The event of a join lacks the generation.
    report("owns", partition, payload.groupGenerationId);
    report("committed", partition, offset);
  }
});
consumer.on(consumer.events.CRASH, ({ payload }) => {
  if (!payload.restart) process.exit(1);
});
process.on("SIGTERM", () => consumer.disconnect().then(() => process.exit(0)));

async function main() {
  await consumer.connect();
  await consumer.subscribe({ topic: KAFKA_TOPIC, fromBeginning: true });
  await consumer.run({
    eachMessage: async ({ partition, message }) => report("read", partition, message.offset, message.value),
  });
}

main();
