// Tests the JavaScript client with a gateway that has TLS, with and without its certificate authority.

import assert from "node:assert/strict";
import { test } from "node:test";
import { collect, connect, raftctl, refused } from "./common.mjs";

test("a gateway needs trust, and a call needs a token", async () => {
  if (!process.env.NODE_EXTRA_CA_CERTS) return refused(collect(connect().tail({ follow: true })), "untrusted");
  await refused(connect().append("x"), "denied");

  const token = await raftctl("token", "create", "app", "--allow", "append:app/*", "--allow", "read:app/*");
  const log = connect(undefined, { token }), seen = [];
  const results = await Promise.allSettled(["app/a", "other"].map((topic) => log.append("x", { topic })));
  assert.deepEqual(results.map(({ value, reason }) => value?.count ?? reason.code), [1, "denied"]);
  for await (const record of log.tail({ topic: "app/*" })) seen.push(record.topic);
  assert.deepEqual(seen, ["app/a"]);
});
