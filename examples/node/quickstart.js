const { Client: DeviceClient, Message } = require("azure-iot-device");
const { Mqtt } = require("azure-iot-device-mqtt");
const { Client: ServiceClient } = require("azure-iothub");
const { EventHubConsumerClient, earliestEventPosition } = require("@azure/event-hubs");

const commands = {
  // Sends a message, then waits for one.
  async device() {
    const client = DeviceClient.fromConnectionString(process.env.DEVICE_CONNECTION_STRING, Mqtt);
    await client.open();
    const received = new Promise((resolve) => client.on("message", resolve));
    await client.sendEvent(new Message("hello from Node"));
    const message = await received;
    console.log("device received:", message.getData().toString());
    await client.complete(message);
    await client.close();
  },

  // Sends a message to the device.
  async service() {
    const client = ServiceClient.fromConnectionString(process.env.IRONHUB_SERVICE_CONNECTION_STRING);
    await client.open();
    await client.send("dev1", "hello device");
    await client.close();
  },

  // Prints the messages of all devices, from the oldest on.
  async events() {
    const client = new EventHubConsumerClient("$Default", process.env.IRONHUB_EVENTHUB_CONNECTION_STRING);
    const options = {
      startPosition: earliestEventPosition,
      // Otherwise the SDK turns bodies in JSON into objects.
      skipParsingBodyAsJson: true,
      // With the default of 60 seconds, events stop for a minute after a node has failed.
      maxWaitTimeInSeconds: 5,
    };
    client.subscribe(
      {
        async processEvents(events) {
          for (const event of events) {
            console.log(event.systemProperties["iothub-connection-device-id"], "sent:", event.body.toString());
          }
        },
        async processError(error) {
          console.error(error.message);
        },
      },
      options,
    );
  },
};

commands[process.argv[2]]();
