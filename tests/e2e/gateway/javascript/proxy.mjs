// Tests the JavaScript client behind a proxy that loses, delays, repeats and truncates messages.

import assert from "node:assert/strict";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { admin, collect, connect, raftctl, range, refused, startProxy, until } from "./common.mjs";

const direct = connect();
const read = (topic) => collect(direct.tail({ topic }));

/** Returns the options of an append whose records a read of `source` gets. */
const targetOf = ({ topic }) => (topic ? { topic: topic.replace("*", "") } : {});

/** Returns a function for `proxy.choose` that gives the `faults` to the next requests that match. */
const inject = (faults, matches = ({ isAppend }) => isAppend) => (request) => matches(request) && faults.shift();

/** Returns a Log and the Unknown of its append of "lost", which has met `fault` and then an outage. */
async function loseAppend(proxy, topic, fault) {
  const log = connect(proxy.url);
  await log.append("first", { topic });
  proxy.choose = () => {
    proxy.choose = () => 403;
    return fault;
  };
  const unknown = await log.append("lost", { topic }).catch((error) => error);
  assert.equal(unknown.name, "Unknown");
  await assert.rejects(log.resolve(unknown), (error) => error === unknown);
  proxy.choose = () => null;
  return { log, unknown };
}

test("no fault creates a duplicate or a wrong result", async (context) => {
  const proxy = await startProxy(context), log = connect(proxy.url), topic = "faults";
  const faults = ["request", "response", "duplicate", 502, 503, 429, { bytes: 20 }];
  for (const [index, fault] of faults.entries()) {
    proxy.choose = inject([fault, fault]);
    const position = 3 * index + 1;
    const results = await Promise.all([{ expectPosition: position }, {}, { id: `${index}` }].map((options, offset) => {
      return log.append(`${position + offset}`, { topic, ...options });
    }));
    assert.deepEqual(results.map(({ firstPosition }) => firstPosition), range(3, position), `${fault}`);
  }

  proxy.choose = inject(["response"]);
  assert.equal((await log.append("22", { topic, id: "last" })).isRepeated, true);
  proxy.choose = inject(["response"]);
  await refused(log.append("x", { topic, expectPosition: 1 }), "condition_failed");
  assert.deepEqual(await read(topic), range(22, 1).map(String));
});

test("resolve() finds a committed append", async (context) => {
  const { log, unknown } = await loseAppend(await startProxy(context), "committed", "response");
  await log.append("next", { topic: "committed" });
  assert.equal((await log.resolve(unknown)).firstPosition, 2);
  assert.deepEqual(await read("committed"), ["first", "lost", "next"]);
});

test("a delayed append cannot be committed after the next one, or after resolve()", async (context) => {
  for (const topic of ["next", "resolve"]) {
    const proxy = await startProxy(context), { log, unknown } = await loseAppend(proxy, topic, "hold");
    await (topic === "next" ? log.append("next", { topic }) : refused(log.resolve(unknown), "aborted"));
    await proxy.held[0]();
    await refused(log.resolve(unknown), "aborted");
    assert.deepEqual(await read(topic), topic === "next" ? ["first", "next"] : ["first"]);
  }
});

test("a signal ends only its own append", async (context) => {
  const proxy = await startProxy(context), log = connect(proxy.url), stop = new AbortController();
  const topic = "signal", { signal } = stop;
  proxy.choose = ({ isAppend }) => isAppend && stop.abort();
  const calls = [{}, { signal }, ...range(20).map((id) => ({ signal, id: `${id}` }))]
    .map((options, index) => log.append(`${index}`, { topic, ...options }));
  const [kept, sent, ...waiting] = await Promise.allSettled(calls);

  assert.deepEqual([kept.value.firstPosition, sent.reason.name], [1, "Unknown"]);
  assert.deepEqual(new Set(waiting.map(({ reason }) => `${reason.name} ${reason.code}`)), new Set(["Refused aborted"]));
  assert.equal((await log.resolve(sent.reason)).firstPosition, 2);
  await log.close();
  assert.deepEqual(await read(topic), ["0", "1"]);
});

test("close() does not wait for an append that was aborted before it was sent", async (context) => {
  const proxy = await startProxy(context), log = connect(proxy.url), stop = new AbortController();
  proxy.choose = () => {
    stop.abort();
    return "hang";
  };
  await refused(log.append("x", { signal: stop.signal }), "aborted");
  await log.close();
  assert.equal(proxy.requests.length, 1);
});

test("a request that gets no response is repeated through another gateway", async (context) => {
  const proxies = [await startProxy(context), await startProxy(context)], faults = ["hang"];
  for (const proxy of proxies) proxy.choose = inject(faults);
  await connect(proxies.map(({ url }) => url), { timeoutMs: 16_000 }).append("once", { topic: "hang" });
  assert.deepEqual(await read("hang"), ["once"]);
  assert.ok(proxies.every(({ requests }) => requests.some(({ isAppend }) => isAppend)));
});

test("a backlog may take longer than the timeout while the cluster makes progress", async (context) => {
  const proxy = await startProxy(context), log = connect(proxy.url, { timeoutMs: 5000 });
  let active = 0, activeMax = 0;
  proxy.choose = async ({ isAppend }) => {
    if (!isAppend) return;
    activeMax = Math.max(activeMax, ++active);
    await sleep(500);
    active--;
  };

  // The large appends wait for a request, and those with IDs for each other.
  await Promise.all([...range(16).map((index) => log.append(new Uint8Array(70_000), { topic: `large/${index}` })),
    ...range(12).map((index) => log.append("x", { topic: "backlog", id: `${index}` }))]);
  assert.ok(activeMax <= 2);
});

test("a truncated read continues without a gap or a repeat, and keeps its end", async (context) => {
  const proxy = await startProxy(context), log = connect(proxy.url), topic = "cut";
  const records = range(30).map((index) => `${index}`.padEnd(100));
  await direct.append(records.map((data) => ({ data, key: "k" })), { topic });

  for (const options of [{ topic }, { topic: "cut*" }, { topic, key: "k" }, { topic, last: 30 }]) {
    proxy.choose = inject([0, 30, 700, 1000, 1100].map((bytes) => ({ bytes })), () => true);
    assert.deepEqual(await collect(log.tail(options)), records, JSON.stringify(options));
  }
  proxy.choose = inject([{ bytes: 200 }], () => true);
  assert.equal((await log.get("end", { topic, key: "k" })).text(), records[29]);

  proxy.choose = inject([{ bytes: 700 }], () => true);
  const tail = log.tail({ topic });
  await tail.next();
  await direct.append("later", { topic });
  assert.deepEqual(await collect(tail), records.slice(1));
});

test("a tail that follows up to a relative time keeps that time through a reconnection", async (context) => {
  const proxy = await startProxy(context), topic = "until", records = range(9).map(() => "x".repeat(100));
  await direct.append(records, { topic });
  proxy.choose = inject([{ bytes: 400 }], () => true);
  const tail = connect(proxy.url).tail({ topic, follow: true, to: "-0s" });
  await tail.next();
  const started = Date.now();
  await until(() => Date.now() > started);
  await direct.append("later", { topic });
  assert.deepEqual(await collect(tail), records.slice(1));
});

test("a tail that follows from the end keeps its start through a reconnection", async (context) => {
  const proxy = await startProxy(context), log = connect(proxy.url);
  await direct.append("old", { topic: "end", key: "k" });

  const sources = [{ topic: "end" }, { topic: "end*" }, { topic: "end", key: "k" }, {}, { topic: "future" },
    { topic: "future-key", key: "k" }];
  for (const [index, source] of sources.entries()) {
    const record = { data: `${index}`, key: "k", ...targetOf(source) };
    const records = [record];
    proxy.choose = async ({ url }) => url.includes("follow") && records.pop() && direct.append(record).then(() => 429);
    const tail = log.tail({ ...source, start: "end", follow: true });
    assert.equal((await tail.next()).value.text(), record.data);
    await tail.return();
  }
});

test("a tail that follows from the end includes the appends after the call", async (context) => {
  const proxy = await startProxy(context), log = connect(proxy.url);
  await log.append("old", { topic: "reply", key: "k" });
  proxy.choose = ({ url }) => url.includes("count") && sleep(50); // An append would overtake the search.

  for (const source of [{ topic: "reply" }, { topic: "reply*" }, { topic: "reply", key: "k" }, {}, { topic: "new" }]) {
    const tail = log.tail({ ...source, start: "end", follow: true, signal: AbortSignal.timeout(10_000) });
    const { firstLsn } = await log.append("x", { ...targetOf(source), key: "k" });
    assert.equal((await tail.next()).value.lsn, firstLsn);
    await tail.return();
  }

  // The search waits through an outage, but an append does not. Its failure concerns only the tail.
  const hasty = connect(proxy.url, { timeoutMs: 200 });
  proxy.choose = ({ url }) => url.includes("count") && 429;
  hasty.tail({ start: "end", follow: true });
  await refused(hasty.append("early"), "unavailable");
  await hasty.close();
  proxy.choose = () => null;
  const invalid = log.tail({ start: "yesterday", follow: true });
  await log.append("unaffected");
  await refused(invalid.next(), "bad_input");
});

test("a read does not continue in a new topic with the same name", async (context) => {
  const proxy = await startProxy(context), topic = "again", records = range(9).map(() => "x".repeat(100));
  await direct.append(records, { topic });
  proxy.choose = inject([{ bytes: 400 }], () => true);
  const tail = connect(proxy.url).tail({ topic, follow: true, to: 9 });
  await tail.next();
  await admin("DELETE", `/v1/topics/${topic}`);
  await direct.append(records, { topic });
  await refused(collect(tail), "no_topic");
});

test("a retry does not create a deleted topic again", async (context) => {
  const proxy = await startProxy(context), log = connect(proxy.url), topic = "erased";
  const both = [{ topic, data: "x" }, { topic: "kept", data: "x" }];
  for (const [records, options, expected] of [["x", { topic }, 1], [both, {}, 2], ["x", { topic, id: "1" }, "Unknown"],
    ["x", { topic, key: "k", expectKeyLsn: 0 }, 1]]) {
    await log.append(both); // After the first round, the Log remembers the ID of a deleted topic.
    proxy.choose = () => {
      proxy.choose = () => admin("DELETE", `/v1/topics/${topic}`).then(() => null);
      return "response";
    };
    assert.equal(await log.append(records, options).then(({ count }) => count, ({ name }) => name), expected);
    proxy.choose = () => null;
    await refused(read(topic), "no_topic");
  }
});

test("an interrupted read of a compacted topic misses no key", async (context) => {
  await raftctl("retention", "set", "--topic", "table", "--compact", "--yes");
  const put = (...keys) => direct.append(keys.map((key) => ({ key, data: "x".repeat(100) })), { topic: "table" });
  const proxy = await startProxy(context), keyOf = ({ key }) => String.fromCharCode(...key);
  await put("a", "b", "c", "d");

  proxy.choose = () => ({ bytes: 400 });
  const tails = ["table", "table*"].map((topic) => connect(proxy.url).tail({ topic }));
  for (const tail of tails) assert.equal(keyOf((await tail.next()).value), "a");
  proxy.choose = () => null;
  await put("d");
  const { ticket } = await admin("POST", "/v1/erase?ticket=new");
  await until(async () => (await admin("POST", `/v1/erase?ticket=${ticket}`)).state === "done");
  for (const tail of tails) assert.deepEqual(await collect(tail, keyOf), ["b", "c", "d"]);

  await refused(collect(direct.tail()), "trimmed");
  assert.equal((await collect(direct.tail({ allowGaps: true }), ({ position }) => position)).at(-1), 5);
});

test("the last records of a key end with its value despite interruptions and compaction", async (context) => {
  const proxy = await startProxy(context), source = { topic: "states", key: "k" };
  const put = () => direct.append("x".repeat(1000), source);
  for (let count = 0; count < 2; count++) await put();

  proxy.choose = () => ({ bytes: 1600 });
  const tail = connect(proxy.url).tail({ ...source, last: 2 });
  await tail.next();
  await raftctl("retention", "set", "--topic", "states", "--compact", "--yes");
  const { lastLsn: second } = await put();
  await raftctl("trim", "--erase", "--yes");

  // The records after the first range do not count as the last ones.
  await put();
  assert.equal((await tail.next()).value.lsn, second);
  proxy.choose = () => null;
  const { lastLsn } = await put();
  await raftctl("trim", "--erase", "--yes");
  assert.deepEqual(await collect(tail, ({ lsn }) => lsn), [lastLsn]);
});

test("a consumer knows its own saves", async (context) => {
  const proxy = await startProxy(context), stop = new AbortController(), topic = "saves", seen = [];
  const isSave = ({ method, url }) => method === "PUT" && !url.includes("precondition=new");
  const cursor = async () => (await admin("GET", `/v1/cursors/c?topic=${topic}`)).position;
  proxy.choose = inject(["response", "duplicate", 502, "hang"], isSave);

  // The save of "a" is still without a response when the signal arrives, and the last save must find it.
  const handler = (record) => seen.push(record.text());
  const running = connect(proxy.url).consume("c", handler, { topic, signal: stop.signal }).catch((error) => error);
  await direct.append("a", { topic });
  await until(async () => proxy.requests.filter(isSave).length >= 4 && (await cursor()) === 2);
  stop.abort("stopped");
  assert.deepEqual([await running, seen, await cursor()], ["stopped", ["a"], 2]);
});
