// Creates, uses and deletes a container with @azure/storage-blob.
//
// in:  { storage, container }: connection string, and name of a container that does not exist
// out: the result of each step: a status, an error code, or the values that were read
import { answer, request, require } from "./sdk.mjs";

const { BlobServiceClient } = require("@azure/storage-blob");

const wanted = request();
const account = BlobServiceClient.fromConnectionString(wanted.storage);
const container = account.getContainerClient(wanted.container);
const code = (promise) =>
  promise.then(
    (done) => done._response.status,
    (error) => error.code ?? error.details?.errorCode,
  );
const all = async (iterator) => {
  const found = [];
  for await (const one of iterator) found.push(one);
  return found;
};
const results = {};

results.created = (await container.create({ metadata: { purpose: "test" } }))._response.status;
results.createdAgain = await code(container.create());
results.properties = (await container.getProperties()).metadata;
results.containers = (await all(account.listContainers())).some((one) => one.name === wanted.container);
for (const name of ["ä", "a/2", "a b", "a/1"]) {
  await container.getBlockBlobClient(name).upload(name, Buffer.byteLength(name), { metadata: { ownerid: "x" } });
}
const pages = await all(container.listBlobsFlat().byPage({ maxPageSize: 2 }));
results.pages = pages.map((page) => page.segment.blobItems.map((blob) => blob.name));
results.prefixed = (await all(container.listBlobsFlat({ prefix: "a/" }))).map((blob) => blob.name);
results.levels = (await all(container.listBlobsByHierarchy("/"))).map((entry) => entry.name);
const blob = container.getBlockBlobClient("a/1");
const old = (await blob.getProperties()).etag;
await blob.setMetadata({ ownerid: "" }, { conditions: { ifMatch: old } });
const listed = await all(container.listBlobsFlat({ includeMetadata: true }));
results.metadata = listed.flatMap((one) => Object.entries(one.metadata));
results.stale = await code(blob.setMetadata({ ownerid: "y" }, { conditions: { ifMatch: old } }));
results.missing = await code(container.getBlockBlobClient("nothing").setMetadata({}));
results.existing = await code(blob.upload("", 0, { conditions: { ifNoneMatch: "*" } }));
const lease = container.getBlobLeaseClient();
await lease.acquireLease(15);
results.leased = await code(container.delete());
results.lease = (await container.getProperties()).leaseState;
await lease.releaseLease();
const copy = container.getBlockBlobClient("copy");
await copy.stageBlockFromURL("AAAA", container.getBlockBlobClient("a/2").url, 1, 2);
await copy.commitBlockList(["AAAA"]);
results.copied = (await copy.downloadToBuffer()).toString();
results.content = (await container.getBlockBlobClient("ä").downloadToBuffer()).toString();
results.deleted = (await container.delete())._response.status;
results.deletedAgain = await code(container.delete());
answer(results);
process.exit(0);
