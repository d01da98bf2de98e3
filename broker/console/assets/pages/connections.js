// The open connections of devices and modules.

import { call, path } from "../parts/api.js";
import { button, head, recordList } from "../parts/controls.js";
import { openForm } from "../parts/dialog.js";
import { readIpAddress } from "../parts/finder.js";
import { clock, command, count } from "../parts/format.js";
import { continuedList } from "../parts/paging.js";
import { h } from "../parts/render.js";
import { address, announce, app, go } from "../parts/state.js";
import { PROTOCOLS } from "./device.js";

/** @param {import("../parts/state.js").Visit} visit @returns {import("../parts/state.js").Page} */
export function connections(visit) {
  const ip = visit.params.address;
  const list = listConnections(visit, ip);
  const onsubmit = (/** @type {any} */ event) => {
    event.preventDefault();
    const text = event.target.elements.ip.value.trim();
    if (text && !readIpAddress(text)) announce("Enter a whole IP address, such as 192.0.2.7.");
    else go(address("connections", { address: readIpAddress(text) }));
  };
  const view = () => {
    const total = list.total ?? (ip ? undefined : app.status.data?.figures.connected);
    const from = ip && [" from ", h("span.mono", ip)];
    return [
      head(
        total == null
          ? ["Connections", from]
          : [total ? count(total, "connection") : "No connection", from, total > 1 ? " are open." : " is open."],
        ip
          ? h(
              "a.link",
              { href: address("address", { id: ip }) },
              "Show the earlier connections and refusals of this address",
            )
          : [
              "Devices that use HTTPS keep no connection. ",
              h("a.link", { href: address("topics", { tab: "sessions" }) }, "Show the connections of accounts"),
            ],
        h(
          "form.actions",
          { onsubmit },
          h("input", { name: "ip", value: ip, "aria-label": "IP address", placeholder: "IP address" }),
          h("button", { type: "submit" }, "Search"),
        ),
      ),
      connectionsView(list, visit.refresh),
    ];
  };
  return {
    title: "Connections",
    command: () => command("connection list", [], { address: ip }),
    keys: [["j k", "move"]],
    view,
  };
}

/** A search for an address reads all connections, so it is not repeated. @param {import("../parts/state.js").Visit} visit @param {string} [ip] */
export function listConnections(visit, ip) {
  return continuedList(visit, "/connections", "connections", { address: ip }, ip ? Infinity : undefined);
}

/** @param {ReturnType<typeof listConnections>} list @param {() => void} refresh */
export function connectionsView(list, refresh) {
  return list.view((rows) =>
    recordList(
      "Connections",
      ["Device", "Address", "Protocol", "Node", "Since", "~Action"],
      rows.map((it) => row(it, refresh)),
      "No device is connected.",
    ),
  );
}

/** @param {any} connection @param {() => void} refresh */
function row({ deviceId: id, moduleId: module, address: ip, port, protocol, node, connectedTime }, refresh) {
  const name = module ? `${id}/${module}` : id;
  const line = command("connection disconnect", [name]);
  const disconnect = () =>
    openForm({
      title: `Disconnect ${name}`,
      text: "It can connect again at once. To lock it out, disable the device on its page.",
      submit: "Disconnect",
      isDangerous: true,
      command: () => line,
      run: async () => {
        const { wasConnected } = await call(
          "POST",
          module ? path`/devices/${id}/modules/${module}/disconnect` : path`/devices/${id}/disconnect`,
        );
        refresh();
        return wasConnected ? "The connection is closed." : "The connection had already ended.";
      },
    });
  return {
    key: name,
    href: address("device", { id, module }),
    cells: [
      name,
      ip && [h("a.link", { href: address("address", { id: ip }) }, ip), h("span.quiet", ` port ${port}`)],
      PROTOCOLS[protocol] ?? protocol,
      node,
      clock(connectedTime),
      button("Disconnect…", disconnect, {
        role: "operator",
        style: "small plain",
        name: `Disconnect ${name}`,
        command: line,
      }),
    ],
  };
}
