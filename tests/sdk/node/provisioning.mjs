// Registers devices with the provisioning SDK at the same time, and sends a message from each with the same transport.
//
// in:  { host, scope, devices: [{ id, transport, key } or { id, transport, cert, certificateKey }] }
// out: [{ state } or { error, message }], in the same order
import { answer, request, require } from "./sdk.mjs";

const { Client, Message } = require("azure-iot-device");
const { ProvisioningDeviceClient } = require("azure-iot-provisioning-device");
const { SymmetricKeySecurityClient } = require("azure-iot-security-symmetric-key");
const { X509Security } = require("azure-iot-security-x509");

const { host, scope, devices } = request();

async function register({ id, transport, key, cert, certificateKey }) {
  const protocol = transport.replace("Ws", "").toLowerCase();
  const Transport = require(`azure-iot-provisioning-device-${protocol}`)[transport];
  const x509 = { cert, key: certificateKey };
  const security = key ? new SymmetricKeySecurityClient(id, key) : new X509Security(id, x509);
  const state = await ProvisioningDeviceClient.create(host, scope, new Transport(), security).register();

  const credential = key ? `SharedAccessKey=${key}` : "x509=true";
  const client = Client.fromConnectionString(
    `HostName=${state.assignedHub};DeviceId=${state.deviceId};${credential}`,
    require(`azure-iot-device-${protocol}`)[transport],
  );
  // Over HTTPS, the SDK never reports that the options are set.
  if (!key) client.setOptions(x509, () => {});
  await client.sendEvent(new Message("registered"));
  await client.close();
  return { state };
}

// Over AMQP, the SDK returns the error of the protocol.
const describe = (error) => ({ error: error.name ?? error.condition, message: error.message ?? error.description });
answer(await Promise.all(devices.map((device) => register(device).catch(describe))));
process.exit(0);
