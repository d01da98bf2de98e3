// Calls methods of the provisioning service SDK, one after the other.
//
// in:  { connectionString, calls: [[method, ...arguments]] }; a method that creates a query returns all its pages
// out: [{ result } or { error, status }]
import { answer, request, require } from "./sdk.mjs";

const { ProvisioningServiceClient } = require("azure-iot-provisioning-service");

const { connectionString, calls } = request();
const client = ProvisioningServiceClient.fromConnectionString(connectionString);
const call = (target, method, ...values) =>
  new Promise((resolve, reject) =>
    target[method](...values, (error, result) => (error ? reject(error) : resolve(result))),
  );

async function run(method, ...values) {
  if (!method.endsWith("Query")) return call(client, method, ...values);
  const query = client[method](...values);
  const pages = [];
  while (query.hasMoreResults) pages.push(await call(query, "next"));
  return pages;
}

const results = [];
for (const one of calls) {
  results.push(
    await run(...one).then(
      (result) => ({ result: result ?? null }),
      (error) => ({ error: error.name, status: error.response?.statusCode }),
    ),
  );
}
answer(results);
