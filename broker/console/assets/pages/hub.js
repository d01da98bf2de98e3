// The hub's own affairs: backups, keys, certificates and files.

import { call, path } from "../parts/api.js";
import {
  button,
  currentTab,
  head,
  recordList,
  section,
  snippet,
  tabContent,
  tabs,
  whenLoaded,
} from "../parts/controls.js";
import { bytes, clock, command, count, duration, visible } from "../parts/format.js";
import { continuedList } from "../parts/paging.js";
import { h } from "../parts/render.js";
import { address, announce, go, now } from "../parts/state.js";
import { changesView, listChanges } from "./changes.js";
import { openAuthorities, openKeys } from "./hub_keys.js";

/** The view of each tab returns the `title` and the `text` of the heading, and its `content`. */
export const HUB_TABS = {
  backups: { label: "Backups", open: openBackups, command: () => "ironhub changes --kind backup" },
  keys: {
    label: "Keys and certificates",
    words: "ca.pem tls expiry",
    open: openKeys,
    command: () => "ironhub key list",
  },
  authorities: {
    label: "Certificate authorities",
    words: "certificates x509",
    open: openAuthorities,
    command: () => "ironhub ca list",
  },
  files: {
    label: "Files",
    words: "storage blobs containers uploads",
    open: openFiles,
    command: ({ container, prefix }) =>
      container ? command("storage blob list", [container], { prefix }) : "ironhub storage container list",
  },
};
const FILES_SECONDS = 30;

/** @param {import("../parts/state.js").Visit} visit @returns {import("../parts/state.js").Page} */
export function hub(visit) {
  const tab = () => HUB_TABS[currentTab(visit, HUB_TABS)];
  const tabView = tabContent(visit, HUB_TABS);
  const view = () => {
    const { title, text, content } = tabView();
    return [head(title || tab().label, text), tabs(visit, HUB_TABS), content];
  };
  return { title: "Backups, keys, files", command: () => tab().command(visit.params), view };
}

/** @param {import("../parts/state.js").Visit} visit */
function openBackups(visit) {
  const backups = visit.poll((signal) => call("GET", "/backups", { signal }), 5);
  const history = listChanges(visit, { kind: "backup" });
  const describe = ({ latest, running }) =>
    (latest
      ? `The newest backup is ${duration(Math.round((now() - Date.parse(latest)) / 1000))} old.`
      : "This hub has no backup yet.") + (running.length ? " A backup is running." : "");
  return () => ({
    title: backups.data && describe(backups.data),
    text: "A backup contains all devices, keys, events and files. The hub keeps running while you make one.",
    content: [
      whenLoaded(backups, () => null),
      h(
        "div.split",
        section("History", null, changesView(history, "No backup is recorded.")),
        section(
          "Make a backup",
          null,
          h(
            "ol.steps",
            h(
              "li",
              "Run this command. A browser gets no backup, because it contains all keys.",
              snippet("ironhub backup create hub.backup", "the command for a backup"),
            ),
            h(
              "li",
              "Check the file, and keep it on another machine.",
              snippet("ironhub backup verify hub.backup", "the command for the check"),
            ),
            h(
              "li",
              "Schedule a daily backup, with cron for example. This one is encrypted, and keeps the last seven.",
              snippet(
                "ironhub backup create s3://BUCKET/hub/ --keep 7 --recipient AGE_PUBLIC_KEY",
                "the command for daily backups",
              ),
            ),
          ),
        ),
      ),
    ],
  });
}

/** @param {import("../parts/state.js").Visit} visit */
function openFiles(visit) {
  const { container, prefix = "" } = visit.params;
  const list = continuedList(
    visit,
    container ? path`/storage/containers/${container}` : "/storage/containers",
    "entries",
    { prefix },
    FILES_SECONDS,
  );
  const folder = prefix.slice(0, prefix.lastIndexOf("/") + 1);
  const place = (/** @type {Record<string, string>} */ params) =>
    address("hub", { tab: "files", container, ...params });
  const parents = [
    ["All containers", place({ container: null })],
    [container, place({})],
    ...Array.from(folder.matchAll(/([^/]*)\//g), (match) => [
      match[1] || "(no name)",
      place({ prefix: folder.slice(0, match.index) + match[0] }),
    ]),
  ];
  const onsubmit = (/** @type {any} */ event) => {
    event.preventDefault();
    go(place({ prefix: folder + event.target.elements.start.value }));
  };
  const row = ({ name, bytes: size, modifiedTime }) => {
    const label = visible(name.slice(folder.length));
    const time = modifiedTime && clock(modifiedTime);
    if (size == null)
      return {
        key: name,
        href: place(container ? { prefix: name } : { container: name }),
        cells: [label, h("span.quiet", container ? "folder" : "container"), time, null],
      };
    // A device chooses the name, so it must not become the name of a local file.
    const line = command("storage blob download", [container, name, "download"]);
    const copy = () => navigator.clipboard.writeText(line).then(() => announce("Copied the command."));
    return {
      key: name,
      cells: [
        h("code.wrap", label),
        bytes(size),
        time,
        button("Copy download command", copy, { style: "small plain", command: line }),
      ],
    };
  };
  const describe = () => {
    const amount = list.total === undefined ? "many items" : count(list.total, container ? "item" : "container");
    return [
      container ? h("span.mono", visible(`${container}/${folder}`)) : "The hub's storage",
      ` has ${amount}${prefix === folder ? "" : " with such a name"}.`,
    ];
  };
  return () => ({
    title: (list.first || list.total === 0) && describe(),
    text: "The hub stores the uploads of devices, firmware, exports and routed messages.",
    content: [
      container &&
        h(
          "div.head",
          h(
            "p.crumbs",
            parents.map(([label, href]) => [h("a.link", { href }, visible(label)), " / "]),
          ),
          h(
            "form.actions",
            { onsubmit },
            h("input", {
              name: "start",
              value: prefix.slice(folder.length),
              "aria-label": "Start of a name",
              placeholder: "Start of a name",
            }),
            h("button", { type: "submit" }, "Search"),
          ),
        ),
      list.view((rows) =>
        recordList("Files", ["Name", ">Size", ">Changed", "~Action"], rows.map(row), [
          "Add one with ",
          h(
            "code",
            container ? command("storage blob upload", [container, "FILE"]) : "ironhub storage container create NAME",
          ),
        ]),
      ),
    ],
  });
}
