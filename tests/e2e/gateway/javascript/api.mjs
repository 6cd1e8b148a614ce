// Tests each method of the JavaScript client against a healthy cluster.

import assert from "node:assert/strict";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { Log } from "raftd";
import { TIMEOUT_MS, admin, collect, connect, range, refused, startProxy, until, urls } from "./common.mjs";

const log = connect();
const bytes = (text) => new TextEncoder().encode(text);

test("records are bytes", async () => {
  const all = Uint8Array.from(range(256)), large = Uint8Array.from(range(300_000), (index) => index % 251);
  const inputs = ["\ufeffé\n", "", all.buffer, new DataView(all.buffer, 1, 2), large];
  const expected = [bytes("\ufeffé\n"), new Uint8Array(), all, Uint8Array.of(1, 2), large];
  assert.deepEqual(await log.append(inputs, { topic: "bytes" }),
    { firstLsn: 1, lastLsn: 5, count: 5, firstPosition: 1, lastPosition: 5, isRepeated: false });
  await log.append(inputs.map((data) => ({ data, key: all, headers: [["a", all], ["a", null]] })), { topic: "bytes" });

  const records = await collect(log.tail(), (record) => record);
  assert.deepEqual(records.map(({ data }) => data), [...expected, ...expected]);
  assert.deepEqual([records[0].text(), records[0].key, records[0].headers], ["\ufeffé\n", null, []]);
  assert.throws(() => records[2].text(), TypeError);
  assert.deepEqual(records.map(({ isContinued }) => isContinued).slice(3, 6), [true, false, true]);

  await refused(log.append(new Uint8Array(20 << 20)), "too_large");
  await log.append(records[7], { topic: "copy" });
  const { topic, position, key, headers, data } = await log.get("end", { topic: "copy", key: all });
  assert.deepEqual([topic, position, key, headers, data], ["copy", 1, all, [["a", all], ["a", null]], all]);
});

test("conditions, keys and IDs", async () => {
  const ann = { topic: "users", key: "ann" };
  assert.equal(await log.get("end", ann), null);
  const { lastLsn } = await log.append("free", { ...ann, expectKeyLsn: 0 });
  const stale = await log.append("x", { ...ann, expectKeyLsn: 0 }).catch((error) => error);
  assert.deepEqual([stale.name, stale.code, stale.details.keyLsn], ["Refused", "key_changed", lastLsn]);

  const upgrade = (data) => log.append(data, { ...ann, expectKeyLsn: lastLsn, id: "a b&c" });
  assert.deepEqual({ ...(await upgrade("paid")), isRepeated: true }, await upgrade("paid"));
  await refused(upgrade("other"), "id_reused");
  await refused(log.append("x", { expectLsn: lastLsn }), "condition_failed");
  await refused(log.append("x", { topic: "users", expectPosition: 2 }), "condition_failed");

  const move = (position, lsn) => log.append([{ ...ann, isTombstone: true }, { topic: "audit", data: "gone" }],
    { expect: [{ topic: "audit", position }, { ...ann, lsn }] });
  await refused(move(1, lastLsn), "key_changed");
  assert.equal((await move(1, lastLsn + 1)).firstLsn, lastLsn + 2);
  assert.equal(await log.get("end", ann), null);
  const history = await collect(log.tail(ann), (record) => record.isTombstone || record.text());
  assert.deepEqual(history, ["free", "paid", true]);

  // A position must not match in a newer topic with the same name.
  await admin("DELETE", "/v1/topics/audit");
  await connect().append("new", { topic: "audit" });
  await refused(log.append("x", { topic: "audit", expectPosition: 2 }), "no_topic");
});

test("concurrent appends share requests, and keep their order and their own results", async (context) => {
  const proxy = await startProxy(context), shared = connect(proxy.url);
  const results = await Promise.allSettled(range(600).map((index) => shared.append(`${index}`,
    { topic: `many/${index % 3}`, ...(index === 300 && { expectPosition: 7 }) })));
  const failures = results.flatMap(({ reason }, index) => (reason ? [index, reason.code] : []));
  assert.deepEqual(failures, [300, "condition_failed"]);
  assert.ok(proxy.requests.filter(({ isAppend }) => isAppend).length <= 5);

  const records = await collect(shared.tail({ topic: "many/*" }), (record) => record);
  assert.equal(records.length, 599);
  for (const record of records) {
    const index = Number(record.text()), { firstLsn, lastPosition } = results[index].value;
    const position = Math.floor(index / 3) + (index > 300 && index % 3 === 0 ? 0 : 1);
    assert.deepEqual([firstLsn, lastPosition, record.position], [record.lsn, position, position]);
  }

  // A condition on the LSN keeps its place among all topics, and close() waits for every append.
  const expectLsn = records.at(-1).lsn + 3;
  const calls = [{ topic: "a", id: "1" }, { topic: "a", id: "2" }, { expectLsn }, { topic: "b" }]
    .map((options) => shared.append("x", options));
  await shared.close();
  assert.deepEqual((await Promise.all(calls)).map(({ firstLsn }) => firstLsn), range(4, expectLsn - 2));
  await assert.rejects(shared.append("x"), /closed/);
  assert.equal(proxy.requests.at(-1).method, "DELETE");
});

test("the timeout of an append starts when its caller yields", async () => {
  const now = performance.now.bind(performance), calls = range(2).map(() => log.append("x", { topic: "busy" }));
  Object.defineProperty(performance, "now", { value: () => now() + TIMEOUT_MS }); // The clock must not go back later.
  await Promise.all(calls);
});

test("concurrent reads share connections, and a tail that waits does not delay them", async (context) => {
  const proxy = await startProxy(context), shared = connect(proxy.url), stop = new AbortController(), topic = "wide";
  await log.append("a", { topic });
  let active = 0, activeMax = 0;
  proxy.choose = async () => {
    activeMax = Math.max(activeMax, ++active);
    await sleep(100);
    active--;
  };

  const tails = range(100).map(() => shared.tail({ topic, follow: true }).next());
  const stopped = range(100).map(() => shared.get(1, { topic, signal: stop.signal }).catch((error) => error));
  const reads = range(100).map(() => shared.get(1, { topic }));
  stop.abort("stopped");
  await Promise.all([...tails, ...reads]).finally(() => shared.close());
  assert.deepEqual(new Set(await Promise.all(stopped)), new Set(["stopped"]));
  assert.ok(activeMax <= 64, `${activeMax}`);
});

test("an absent key is a statement of one cluster", async () => {
  const own = connect(), absent = { topic: "users", key: "absent" };
  assert.deepEqual([await own.get("end", absent), own.cluster], [null, log.cluster]);
  await refused(connect(`${urls[0]}/v1`).get("end", absent), "bad_input");
});

test("ranges", async () => {
  const topic = "range";
  await log.append(["a", "b", "c"], { topic });
  for (const [options, expected] of [[{ start: 2 }, "bc"], [{ to: 2 }, "ab"], [{ last: 2 }, "bc"], [{ start: 4 }, ""],
    [{ start: "end" }, ""], [{ start: "-1h" }, "abc"], [{ start: 3, to: 2 }, ""], [{ key: "none" }, ""],
    [{ follow: true, to: 2 }, "ab"], [{ follow: true, start: "-1h", to: 3 }, "abc"], [{ to: "end" }, "abc"],
    [{ follow: true, last: 1, to: 2 }, "b"], [{ follow: true, last: 0, to: 2 }, ""], [{ follow: true, to: "-1h" }, ""],
    [{ follow: true, start: 9, to: 2 }, ""], [{ follow: true, last: 1, to: "-1h" }, ""]]) {
    assert.equal((await collect(log.tail({ topic, ...options }))).join(""), expected, JSON.stringify(options));
  }

  await admin("POST", "/v1/trim?topic=range&before=2");
  await assert.rejects(collect(log.tail({ topic })), { code: "trimmed", message: /pass start: "first"/ });
  await refused(collect(log.tail({ topic, start: 9 })), "beyond_end");
  await refused(log.get(1, { topic: "missing" }), "no_topic");
  assert.deepEqual(await collect(log.tail({ topic, start: "first" })), ["b", "c"]);
});

test("a start by time warns once of trimmed records", async (context) => {
  const { mock } = context.mock.method(process, "emitWarning", () => {}), topic = "clipped";
  const { lastLsn } = await log.append(["a", "b", "c"].map((data) => ({ data, key: "k" })), { topic });
  const check = async (options, records, warnings) => {
    mock.resetCalls();
    const found = (await collect(log.tail(options))).join("");
    assert.deepEqual([found, mock.calls.map((call) => call.arguments[1].code)], [records, warnings],
      JSON.stringify(options));
  };
  const timed = [{ topic, to: 3 }, { topic, key: "k", to: lastLsn }, { topic: "clip*", to: lastLsn }]
    .flatMap((source) => ["-1h", "@1000000000"].map((start) => ({ ...source, start })))
    .flatMap((options) => [options, { ...options, follow: true }]);

  for (const options of timed) await check(options, "abc", []);
  await admin("POST", "/v1/trim?topic=clipped&before=2");
  for (const options of timed) await check(options, "bc", ["RAFTD_TRIMMED"]);
  for (const options of [{ start: "first" }, { last: 9 }]) await check({ topic, ...options }, "bc", []);
});

test("a tail follows until it is stopped", async () => {
  const own = connect(), stop = new AbortController(), topic = "live";
  const waiting = own.tail({ topic, follow: true }), first = waiting.next();
  await log.append(["a", "b"], { topic });
  assert.equal((await first).value.text(), "a");

  const last = own.tail({ topic, last: 1, follow: true, signal: stop.signal });
  assert.equal((await last.next()).value.text(), "b");
  await log.append("c", { topic });
  assert.equal((await last.next()).value.text(), "c");
  const pending = last.next();
  stop.abort(new Error("enough"));
  await assert.rejects(pending, /enough/);

  // Neither a loop that has ended nor an abandoned iterator keeps its connection.
  for await (const record of log.tail({ topic, follow: true })) if (record) break;
  await own.tail({ topic, follow: true }).next();
  await own.close();
  assert.equal((await waiting.next()).done, true);
});

test("a slow consumer saves inside an append, unless appends are whole", async (t) => {
  const topic = "import", clock = performance;
  await log.append(["a", "b", "c"], { topic });
  await log.append([{ topic, data: "d" }, { topic: "other", data: "the rest of the append" }]);
  let skippedMs = 0;
  globalThis.performance = { now: () => clock.now() + skippedMs, markResourceTiming() {} };
  t.after(() => (globalThis.performance = clock));

  for (const [wholeAppends, expected] of [[false, [1, 2, 3, 4]], [true, [1, 1, 1, 4]]]) {
    const name = `import-${wholeAppends}`, cursors = [];
    const cursor = async () => (await admin("GET", `/v1/cursors/${name}?topic=import`)).position;
    const handler = async () => {
      cursors.push(await cursor());
      skippedMs += 1000; // A save is due after each record.
    };
    await log.consume(name, handler, { topic, follow: false, wholeAppends });
    assert.deepEqual([cursors, await cursor()], [expected, 5]);
  }
});

test("a consumer continues at the first record that it has not processed", async () => {
  const topic = "work", seen = [], cursor = async () => (await admin("GET", "/v1/cursors/c%2F1?topic=work")).position;
  await log.append("a", { topic });
  await log.append(["b", "c"], { topic });
  const failAtC = async (record) => assert.notEqual(record.text(), "c");
  await assert.rejects(log.consume("c/1", failAtC, { topic, wholeAppends: true }), { name: "AssertionError" });
  assert.equal(await cursor(), 2);
  await assert.rejects(log.consume("c/1", failAtC, { topic }), { name: "AssertionError" });
  assert.equal(await cursor(), 3);

  const running = log.consume("c/1", (record) => seen.push(record.text()), { topic });
  await log.append([{ topic, data: "d" }, { topic: "other", data: "the rest of the append" }]);
  await until(async () => (await cursor()) === 5);
  await admin("PUT", "/v1/cursors/c%2F1?topic=work&position=1");
  await Promise.all([refused(running, "condition_failed"), log.append("e", { topic })]);
  assert.deepEqual([seen, await cursor()], [["c", "d", "e"], 1]);

  const own = connect();
  await own.consume("c/1", () => own.close(), { topic });
  assert.equal(await cursor(), 2);
});

test("a consumer accepts a loss only if it is told to", async () => {
  await log.append([{ topic: "loss/a", data: "1" }, { topic: "loss/b", data: "2" }, { topic: "loss/a", data: "3" }]);
  const consume = async (name, options) => {
    const seen = [];
    await log.consume(name, (record) => seen.push(record.text()), { follow: false, ...options });
    return seen.join("");
  };
  for (const topic of ["loss/*", "loss/a"]) await assert.rejects(log.consume("old", assert.fail, { topic }));
  await admin("POST", "/v1/trim?topic=loss/a&before=2");

  for (const [topic, expected] of [["loss/*", "23"], ["loss/a", "3"]]) {
    await refused(consume("old", { topic }), "trimmed");
    assert.equal(await consume("old", { topic, skipTrimmed: true }), expected);
    assert.equal(await consume("old", { topic }), "");
  }
  await refused(consume("old", {}), "conflict");

  // The failure of one task can be the reason for stopping another.
  const stop = new AbortController(), reason = await log.get(1, { topic: "loss/a" }).catch((error) => error);
  const options = { topic: "loss/a", skipTrimmed: true, signal: stop.signal };
  await assert.rejects(log.consume("new", () => stop.abort(reason), options), (error) => error === reason);

  await admin("POST", `/v1/trim?before=${(await log.append("4")).firstLsn}`);
  assert.equal(await consume("log", {}), "4");
});

test("a topic, key, ID or condition is neither undefined nor null", async () => {
  const before = (await log.get("end")).lsn, topic = "users";
  const conditions = ["expectLsn", "expectPosition", "expectKeyLsn", "expect"];
  const calls = [
    [["topic", "key", "id", ...conditions], (field) => log.append("x", { topic, key: "k", ...field })],
    [["topic", "key"], (field) => log.append(["x", { data: "x", ...field }], { topic })],
    [["topic", "key", "lsn"], (field) => log.append("x", { expect: [{ topic, key: "k", lsn: 0, ...field }] })],
    [["topic", "position"], (field) => log.append("x", { expect: [{ topic, position: 1, ...field }] })],
    [["topic", "key"], (field) => log.get("end", { topic, ...field })],
    [["topic", "key"], async (field) => log.tail({ topic, ...field })],
    [["topic"], (field) => log.consume("unset", () => {}, { follow: false, ...field })]];
  for (const [index, [names, call]] of calls.entries()) {
    for (const name of names) {
      await assert.rejects(call({ [name]: undefined }), TypeError, `${name} in ${call}`);
      const isRecordKey = name === "key" && index < 2;
      if (!isRecordKey) await assert.rejects(call({ [name]: null }), TypeError, `null as ${name} in ${call}`);
    }
  }

  const settings = Object.create(Object.defineProperty({}, "topic", { get: () => undefined })); // as of a class
  assert.throws(() => log.tail(settings), { message: /^topic is undefined in the options of tail.* omit the prop/ });
  assert.throws(() => log.tail({ topic, start: null }), TypeError);
  assert.equal((await log.get("end")).lsn, before);
  assert.equal((await admin("GET", "/v1/cursors/unset")).error.code, "not_found");
});

test("other options may be undefined, and a record's key may be null", async () => {
  const unset = (...names) => Object.fromEntries(names.map((name) => [name, undefined])), topic = "unset";
  await new Log(urls, unset("token", "cluster", "timeoutMs", "headers")).close();
  await log.append("a", { topic, key: null, ...unset("headers", "signal") });
  await log.append({ data: "b", key: null, ...unset("headers", "isTombstone") }, { topic });

  const options = { topic, ...unset("start", "last", "to", "follow", "allowGaps", "signal") };
  assert.deepEqual(await collect(log.tail(options), ({ key }) => key), [null, null]);
  assert.equal((await log.get("end", { topic, signal: undefined })).text(), "b");
  const seen = [], rest = unset("skipTrimmed", "allowGaps", "wholeAppends", "signal");
  await log.consume("unset", (record) => seen.push(record.text()), { topic, follow: false, ...rest });
  assert.deepEqual(seen, ["a", "b"]);
});

test("invalid arguments are not ignored", async () => {
  const before = (await log.get("end")).lsn, topic = "t";
  for (const [records, options] of [[[]], [5], [null], [{ amount: 5 }], [{ key: "k" }], [{ isTombstone: true }],
    ["\ud800"], ["x", topic], ["x", { signal: new AbortController() }], ["x", { headers: ["source", "web"] }],
    ["x", { expect_lsn: 1 }], ["x", { topic, key: "k", expectKeyLsn: undefined }], ["x", { expectLsn: 2 ** 53 }],
    ["x", { topic, expectKeyLsn: 0 }], ["x", { expectPosition: 1 }], [["x", "y"], { key: "k" }],
    ["x", { topic, expect: [{ topic, lsn: 1 }] }], [{ topic: "u", data: "x" }, { topic }]]) {
    await assert.rejects(log.append(records, options), /^(Type|Range)Error/, JSON.stringify([records, options]));
  }
  const expect = range(65).map((index) => ({ topic, key: `${index}`, lsn: 0 }));
  for (const [call, message] of [
    [() => log.append("x", { topic, expect: { k: 0 } }), /^expect must be an array/],
    [() => log.append("x", { topic, key: 17 }), /^key must be a string or bytes, got number/],
    [() => log.append("x", { topic, expect }), /^condition 65: .* at most 64 conditions/],
    [() => log.consume("c", async function* () {}, { follow: false }), /^handler cannot be a generator/],
    [() => log.get({ topic }), /^at must be a number, "first", "end"/],
    [() => log.get("end", { topic, key: "k".repeat(6145) }), /^the key takes 6145 bytes.* raftctl/],
    [() => log.get("end", { topic, key: "\0".repeat(2049) }), /^the key takes 6147 bytes/]]) {
    await assert.rejects(call, { message });
  }
  assert.equal(await log.get("end", { topic, key: "k".repeat(6144) }), null);
  assert.equal((await log.get("end")).lsn, before);
  assert.throws(() => log.tail({ from: 1 }), TypeError);
  assert.throws(() => new Log(urls, { token: "secret" }), /https/);
  await refused(connect(urls, { cluster: "00000000" }).append("x"), "wrong_cluster");
  await connect(urls, { cluster: log.cluster }).append("x");
});
