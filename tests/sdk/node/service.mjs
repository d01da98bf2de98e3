// Operations of service clients of azure-iothub.
import { require } from "./sdk.mjs";
import { makeMessage, readMessage } from "./device.mjs";

const { Amqp, AmqpWs, Client, Registry } = require("azure-iothub");
// The service SDK has its own class Message, which it does not export.
const { Message } = require("azure-iothub/dist/common-core/message.js");

const transports = { amqp: Amqp, "amqp-ws": AmqpWs };

export function services(emit) {
  const clients = new Map();

  // Reports each message. Abandons the first `abandon` messages and completes the others.
  function listen(name, event, receiver, abandon) {
    receiver.on("message", async (message) => {
      const outcome = abandon-- > 0 ? "abandon" : "complete";
      const data = message.getData();
      emit({
        event,
        client: name,
        outcome,
        records: JSON.parse(Buffer.from(data).toString()),
        message: readMessage(message),
      });
      await receiver[outcome](message).catch((error) => emit({ event: "error", client: name, message: `${error}` }));
    });
    receiver.on("errorReceived", (error) => emit({ event: "error", client: name, message: `${error}` }));
  }

  return {
    async service({ client: name, transport, connectionString }) {
      const client = Client.fromConnectionString(connectionString, transports[transport]);
      client.on("disconnect", () => emit({ event: "disconnect", client: name }));
      clients.set(name, { client, registry: Registry.fromConnectionString(connectionString) });
      await client.open();
    },
    async feedback({ client: name, abandon }) {
      const found = await clients.get(name).client.getFeedbackReceiver();
      listen(name, "feedback", found.result ?? found, abandon ?? 0);
    },
    async files({ client: name, abandon }) {
      const found = await clients.get(name).client.getFileNotificationReceiver();
      listen(name, "file", found.result ?? found, abandon ?? 0);
    },
    async serviceSend({ client, device, message }) {
      await clients.get(client).client.send(device, makeMessage(message, { Type: Message }));
    },
    async invoke({ client, device, module, method }) {
      const service = clients.get(client).client;
      const found = module
        ? await service.invokeDeviceMethod(device, module, method)
        : await service.invokeDeviceMethod(device, method);
      return found.result ?? found;
    },
    // Calls any method of the registry, also those for twins.
    async registry({ client, method, args }) {
      const found = await clients.get(client).registry[method](...args);
      const body = found?.responseBody ?? found;
      // Twins contain a reference to the registry.
      return JSON.parse(JSON.stringify(body ?? null, (key, value) => (key === "_registry" ? undefined : value)));
    },
    // Returns all pages of a query.
    async query({ client: name, text, size, twins }) {
      const query = clients.get(name).registry.createQuery(text, size);
      const pages = [];
      while (query.hasMoreResults) {
        const page = twins ? await query.nextAsTwin() : await query.next(query.continuationToken);
        pages.push(twins ? page.result.map((twin) => twin.deviceId) : page.result);
      }
      return pages;
    },
    async serviceClose({ client }) {
      const { client: open } = clients.get(client);
      clients.delete(client);
      await open.close();
    },
  };
}
