// Tests the JavaScript client while members and gateways are killed and paused. The cluster has three of each.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { TIMEOUT_MS, collect, connect, raftctl, range, refused, until, urls } from "./common.mjs";

const pidOf = (member, program) => parseInt(readFileSync(`${member}/${program}.pid`, "utf8"));
const findLeader = async () => JSON.parse(await raftctl("status", "-o", "json").catch(({ stdout }) => stdout)).leader;

async function whilePaused(pid, action) {
  process.kill(pid, "SIGSTOP");
  try {
    await action();
  } finally {
    process.kill(pid, "SIGCONT");
  }
}

async function whileDead(pid, action) {
  process.kill(pid, "SIGKILL");
  await action();
  await raftctl("start");
}

test("every append is stored once, and every reader gets it once", async (context) => {
  const log = connect(), acknowledged = new Map(), tailed = [], consumed = [];
  context.after(() => log.close());
  let isStopped = false;

  // Each kind of append has a writer. A failure, even an unknown outcome, fails the test.
  const writers = range(6).map(async (writer) => {
    for (let number = 1, version = 0; !isStopped; number++) {
      const text = `${writer}-${number}`, topic = `load/${writer % 4}`;
      const kinds = { 2: { expectPosition: number }, 3: { id: text, key: "k", expectKeyLsn: version } };
      version = (await log.append(text, { topic, ...kinds[writer] })).firstLsn;
      acknowledged.set(version, text);
      await sleep(20);
    }
  });
  const readers = [collect(log.tail({ follow: true }), (record) => tailed.push(record.text())),
    log.consume("all", (record) => consumed.push(record.text()), { topic: "load/*" })];
  const failure = Promise.all([...writers, ...readers]);
  const progress = (count = acknowledged.size + 30) =>
    Promise.race([failure, until(() => Math.min(acknowledged.size, tailed.length, consumed.length) >= count)]);

  try {
    await progress();
    await whilePaused(pidOf("n1", "raftgate"), progress);
    await whileDead(pidOf("n2", "raftgate"), progress);
    await whileDead(pidOf(await findLeader(), "raftd"), progress);
    await whilePaused(pidOf(await findLeader(), "raftd"), progress);
    await whileDead(pidOf("n3", "raftgate"), progress);
  } finally {
    isStopped = true;
  }

  await Promise.all(writers);
  await progress(acknowledged.size);
  const expected = range(acknowledged.size, 1).map((lsn) => acknowledged.get(lsn));
  assert.deepEqual([await collect(log.tail()), tailed, consumed], [expected, expected, expected]);
});

test("an idle tail leaves a frozen gateway long before a heartbeat is missing", async (context) => {
  const { mock } = context.mock.method(globalThis, "fetch");
  const requests = () => mock.calls.map((call) => call.arguments[0]);
  const log = connect(), topic = "idle";
  context.after(() => log.close());
  await log.append("a", { topic });
  const tail = log.tail({ topic, follow: true });
  await tail.next();

  // Without health checks, the tail would wait for 40 seconds and make no request meanwhile.
  const index = urls.indexOf(new URL(requests().findLast((url) => url.includes("follow"))).origin);
  await whilePaused(pidOf(`n${index + 1}`, "raftgate"), async () => {
    mock.resetCalls();
    await connect(urls[(index + 1) % 3]).append("b", { topic });
    assert.equal((await tail.next()).value.text(), "b");
  });
  assert.ok(requests().includes(`${urls[index]}/healthz`));
});

test("an outage ends each append with a true outcome", async () => {
  const log = connect(urls[0], { timeoutMs: 2000 }), topic = "outage";
  const resolve = async (unknown) => {
    for (const end = performance.now() + TIMEOUT_MS; performance.now() < end; ) {
      const outcome = await log.resolve(unknown).catch((error) => error);
      if (outcome !== unknown) return outcome;
    }
  };
  await until(() => log.append("", { topic: "warm" }).catch(() => false));
  await connect().append("first", { topic });

  let errors;
  await whilePaused(pidOf("n1", "raftgate"), async () => {
    const calls = [{}, { id: "waits" }].map((options) => log.append("second", { topic, ...options }));
    errors = await Promise.all(calls.map((call) => call.then(assert.fail, (error) => error)));
    await refused(log.get("end"), "unavailable");
  });
  assert.deepEqual(errors.map(({ name }) => name), ["Unknown", "Refused"]);

  const outcome = await resolve(errors[0]);
  const records = await collect(connect().tail({ topic }));
  assert.deepEqual(records, outcome.code === "aborted" ? ["first"] : ["first", "second"]);

  // A connection that is refused has carried no request, so even an append with an ID has a known outcome.
  await raftctl("stop");
  await refused(connect(urls[0], { timeoutMs: 500 }).append("x", { id: "1" }), "unavailable");
});
