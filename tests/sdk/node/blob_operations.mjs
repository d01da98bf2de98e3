// Uploads, copies, lists, downloads, leases and deletes blobs with @azure/storage-blob.
//
// in:  { storage, container, file }: connection string, name of a container that does not exist, file with the content
// out: the result of each step. Content is shown as its SHA-256 digest, and a refusal as its error code.
import { createHash } from "node:crypto";
import { createReadStream } from "node:fs";
import { buffer } from "node:stream/consumers";
import { answer, request, require } from "./sdk.mjs";

const { ContainerClient } = require("@azure/storage-blob");

const digest = (content) => createHash("sha256").update(content).digest("hex");
const errorCode = (promise) =>
  promise.then(
    () => "no error",
    (error) => error.code,
  );

const { storage, container, file } = request();
const blobs = new ContainerClient(storage, container);
await blobs.create();
const whole = blobs.getBlockBlobClient("whole");
await whole.uploadFile(file);
const blocks = blobs.getBlockBlobClient("a folder/blocks ä#1");
await blocks.uploadStream(createReadStream(file), 1 << 20, 4);
const copy = await blobs.getBlobClient("copy").beginCopyFromURL(blocks.url);
const results = {
  blocks: (await blocks.getBlockList("committed")).committedBlocks.length,
  copy: (await copy.pollUntilDone()).copyStatus,
  range: digest(await buffer((await blocks.download(1_000_000, 500_001)).readableStreamBody)),
  pages: [],
};
for await (const { segment } of blobs.listBlobsFlat().byPage({ maxPageSize: 2 })) {
  const page = {};
  for (const { name } of segment.blobItems) {
    page[name] = digest(await blobs.getBlobClient(name).downloadToBuffer(0, undefined, { blockSize: 1 << 19 }));
  }
  results.pages.push(page);
}
const owner = whole.getBlobLeaseClient();
await owner.acquireLease(60);
results.lease = [await errorCode(whole.getBlobLeaseClient().acquireLease(60)), await errorCode(whole.delete())];
await owner.renewLease();
await owner.changeLease("00000000-0000-0000-0000-000000000001");
await owner.releaseLease();
await whole.delete();
results.deleted = await errorCode(whole.download());
await blobs.delete();
answer(results);
process.exit(0);
