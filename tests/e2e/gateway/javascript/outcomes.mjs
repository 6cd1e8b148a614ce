// Tests what the JavaScript client reports after a lost attempt, with the tables that the other clients also pass, and
// with responses that a real cluster cannot be made to send. A function takes the place of fetch().

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { Refused, Unknown } from "raftd";
import { putCursor } from "../../../../client/javascript/consumer.js";
import { Gateways } from "../../../../client/javascript/gateways.js";
import { TIMEOUT_MS, collect, connect, refused } from "./common.mjs";

const GATEWAY = "http://gateway.invalid";
const STATUSES = { precondition: 412, superseded: 412, not_found: 404, conflict: 409, fenced: 409, denied: 403,
  unavailable: 503, key_changed: 412, unknown_outcome: 504, expired: 409, sequence_reused: 409, too_large: 413 };

function readTable(name) {
  const lines = readFileSync(new URL(`../../../support/${name}`, import.meta.url), "utf8").split("\n");
  return lines.filter((line) => /^\w/.test(line)).map((line) => line.split(/ +/));
}

/** Responds with `answers`, which are the words of the tables or functions that return a status and a document. */
function script(answers) {
  globalThis.fetch = async (url) => {
    const answer = answers.shift();
    if (answer === "lost") throw new TypeError("fetch failed");
    const error = { code: answer, message: answer, precondition: /precondition|superseded/.test(answer) && "1.1" };
    let [status, document] = typeof answer === "function" ? answer() : [STATUSES[answer] ?? 200, { first_lsn: 1 }];
    if (status !== 200) document = { error: { ...error, ...document } };
    if (url.includes("/v1/appends")) [status, document] = [200, { results: [{ item: 1, status, ...document }] }];

    // A last temporary status asks for a pause beyond the deadline, which ends the call like a timeout.
    const retryAfterS = answers.length === 0 ? TIMEOUT_MS : 0;
    const text = JSON.stringify({ schema: 1, ...document }).replace('"item"', `"retry_after_s":${retryAfterS},"item"`);
    return new Response(text, { status, headers: { "Content-Type": "application/json", "Retry-After": retryAfterS } });
  };
}

const outcomeOf = (promise) => promise.then(() => "success", (error) => {
  assert.ok(error instanceof Refused || error instanceof Unknown, error);
  return error instanceof Unknown ? "unknown" : error.code;
});
const opened = (epoch, sequence) => () => [200, { id: 7, key: "k", epoch, last_sequence: sequence }];

test("changes have the outcomes of lost_attempts.txt", async () => {
  const gateways = new Gateways([GATEWAY], {}, TIMEOUT_MS);
  const setCursor = () => putCursor(gateways, gateways.startCall(), "/v1/cursors/c", { lsn: 1 });
  // An append with an ID is repeatable in the same way as the creation of a topic. The client has no other changes.
  const appendWithId = () => connect(GATEWAY).append("x", { id: "1" });
  const createTopic = () => connect(GATEWAY).createTopic("t");
  const changes = { set_cursor: [setCursor], swap_cursor: [setCursor], create_topic: [createTopic, appendWithId] };

  const rows = readTable("lost_attempts.txt").filter(([change]) => change in changes);
  assert.ok(rows.length >= 10);
  for (const row of rows) {
    for (const change of changes[row[0]]) {
      const answers = row.slice(1, -2);
      script(answers);
      assert.deepEqual([await outcomeOf(change()), answers], [row.at(-1), []], row.join(" "));
    }
  }
});

test("lost batches have the outcomes of producer_outcomes.txt", async () => {
  // Nobody else appends as an anonymous producer, and the client asks only by ending the epoch.
  const rows = readTable("producer_outcomes.txt").filter(([epoch, sequence, current, last, end]) =>
    current === "-" || (current !== epoch && (last === end || Number(last) < Number(sequence))));
  assert.ok(rows.length >= 6);

  for (const row of rows) {
    const [epoch, sequence, current, last] = row.map(Number), log = connect(GATEWAY);
    script([opened(epoch, sequence - 1), "lost", "key_changed", "unavailable"]);
    const unknown = await log.append("x").catch((error) => error);

    const fenced = () => [409, { code: "fenced", epoch: current, last_sequence: last }];
    const reopened = current === epoch + 1 ? opened(current, last) : fenced;
    script([current ? reopened : "not_found", "success"]);
    const expected = { committed: "success", aborted: "aborted", forgotten: "unknown" }[row.at(-1)];
    assert.equal(await outcomeOf(log.resolve(unknown)), expected, row.join(" "));
  }
});

test("an append is refused only if no attempt can be committed", async () => {
  for (const [expected, ...answers] of [
    ["unavailable", "unavailable"],
    ["unavailable", "unknown_outcome"], // Only the opening of the producer is in doubt.
    ["key_changed", "lost", opened(1, 0), "key_changed"],
    ["key_changed", opened(1, 0), "lost", "key_changed", opened(2, 0)],
    ["success", opened(1, 0), "lost", "denied", opened(2, 1), "success"],
    ["unknown", opened(1, 0), "unknown_outcome", "denied", "denied"],
    ["success", opened(1, 0), "expired", opened(1, 0), "success"],
    ["unknown", opened(1, 0), "lost", "expired", "not_found"],
    ["unknown", opened(1, 0), "sequence_reused"],
  ]) {
    const title = answers.join(" ");
    script(answers);
    assert.deepEqual([await outcomeOf(connect(GATEWAY).append("x")), answers], [expected, []], title);
  }
});

test("a producer whose key has become invalid is replaced", async () => {
  const invalid = () => [403, { code: "denied", parameter: "key" }], log = connect(GATEWAY);
  for (const [expected, ...answers] of [
    ["success", opened(1, 0), "success"],
    ["denied", "denied"],
    ["success", invalid, opened(1, 0), "success"],
    ["denied", invalid, opened(1, 0), invalid],
    ["unknown", "lost", invalid, invalid],
    ["success", opened(1, 0), "success"],
  ]) {
    script(answers);
    assert.deepEqual([await outcomeOf(log.append("x")), answers], [expected, []]);
  }
});

test("an invalid record fails only its own append", async () => {
  const log = connect(GATEWAY);
  script([opened(1, 0), "too_large", "success", "too_large", "too_large", "success"]);
  const outcomes = await Promise.all(["a", "large", "c"].map((data) => outcomeOf(log.append(data))));
  assert.deepEqual(outcomes, ["success", "too_large", "success"]);
});

test("a number is never rounded", async () => {
  script([opened(1, 0), () => [200, { first_lsn: 2 ** 53 - 1 }]]);
  assert.equal((await connect(GATEWAY).append("x")).lastLsn, 2 ** 53 - 1);
  script([() => [200, { first_lsn: 2 ** 53 - 1 }]]);
  const log = connect(GATEWAY), unknown = await log.append(["x", "y"], { id: "1" }).catch((error) => error);
  await assert.rejects(log.resolve(unknown),
    { name: "Unknown", message: /exactly.*cannot find out; repeat the append with the same ID/ });
  script([() => [416, { code: "beyond_end", last_lsn: 2 ** 53 }]]);
  await assert.rejects(connect(GATEWAY).get(1), RangeError);

  const item = new DataView(new ArrayBuffer(40));
  item.setBigUint64(16, 2n ** 53n + 1n, true);
  globalThis.fetch = async () => new Response(item, { headers: { "Content-Type": "application/x-raftd-packed" } });
  await assert.rejects(collect(connect(GATEWAY).tail()), RangeError);
});

test("a timeout may exceed the range of a timer", async () => {
  const headers = { "Content-Type": "application/json" };
  globalThis.fetch = () => sleep(20, new Response('{"schema":1,"first_lsn":1}', { headers }));
  const options = { id: "1", signal: AbortSignal.timeout(TIMEOUT_MS) };
  await connect(GATEWAY, { timeoutMs: Number.MAX_SAFE_INTEGER }).append(new Uint8Array(70_000), options);
});

test("a health check that fails does not refuse an append in flight", async () => {
  // After a change of the certificate, only new connections fail.
  const checked = new AbortController(), headers = { "Content-Type": "application/json" };
  globalThis.fetch = async (url) => {
    if (url.endsWith("/healthz")) {
      checked.abort();
      throw new TypeError("fetch failed", { cause: { code: "CERT_HAS_EXPIRED" } });
    }
    await sleep(TIMEOUT_MS, null, { signal: checked.signal }).catch(() => sleep(20));
    return new Response('{"schema":1,"first_lsn":1}', { headers });
  };
  assert.equal(await outcomeOf(connect(GATEWAY).append(new Uint8Array(70_000), { id: "1" })), "success");
});

test("a Log finds its cluster again after all gateways have named another one", async () => {
  const log = connect([GATEWAY, "http://second.invalid", "http://third.invalid"], { cluster: "11111111" });
  const foreign = () => [409, { code: "wrong_cluster" }];
  script([foreign, foreign, foreign, foreign, "not_found"]);
  await refused(log.get(1), "wrong_cluster");
  assert.equal(await log.get(1), null);
});

test("the URLs of two clusters are refused", async () => {
  globalThis.fetch = async (url) => new Response("ok", { headers: { "Raftd-Cluster": new URL(url).host.slice(0, 8) } });
  await refused(connect(["http://11111111.invalid", "http://22222222.invalid"]).append("x"), "wrong_cluster");
});
