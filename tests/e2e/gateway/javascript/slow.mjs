// Tests that the timeout of the JavaScript client measures the time without progress. Without this test, a large append
// could fail on a slow link, however often it is repeated. A function takes the place of fetch().

import assert from "node:assert/strict";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { connect } from "./common.mjs";

test("an append outlasts the timeout only while its upload or a commit may advance", async () => {
  // The first label of a gateway's name says how it responds to health checks.
  const checks = { healthy: {}, advancing: { headers: { "Raftd-Advancing": "true" } }, down: { status: 503 } };
  const headers = { "Content-Type": "application/json" }, timeoutMs = 4000;
  globalThis.fetch = async (url, { signal }) => {
    if (url.endsWith("/healthz")) return new Response("ok", checks[new URL(url).host.split(".")[0]]);
    const document = url.includes("/v1/appends") ? { results: [{ item: 1, status: 200, first_lsn: 1 }] } : {};
    const response = new Response(JSON.stringify({ schema: 1, first_lsn: 1, ...document }), { headers });
    return sleep(timeoutMs + 2000, response, { signal });
  };

  const cases = [["healthy", 1 << 20, "success"], ["down", 1 << 20, "unknown_outcome"],
    ["advancing", 1, "success"], ["healthy", 1, "unknown_outcome"]];
  await Promise.all(cases.map(async ([name, bytes, expected]) => {
    const appended = connect(`http://${name}.invalid`, { timeoutMs }).append(new Uint8Array(bytes), { id: "1" });
    const outcome = await appended.then(() => "success", (error) => error.code);
    assert.equal(outcome, expected, `${bytes} bytes to a gateway that is ${name}`);
  }));
});
