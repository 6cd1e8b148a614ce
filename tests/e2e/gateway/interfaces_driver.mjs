// Makes the requests of interfaces.txt through the JavaScript client, for interfaces_test.py.
//
// usage: node interfaces_driver.mjs URL
//
// The first line of the output lists the methods of a Log. Each line of standard input is then a request, such as
// `read at=3 topic=t`. For each, the program prints a line with `ok` and the words of the result, or the error's code.

import { createInterface } from "node:readline";
import { setImmediate as nextTurn } from "node:timers/promises";
import { Log, RaftdError } from "raftd";

const log = new Log(process.argv[2], { timeoutMs: 60_000 });
let trimWarningCount = 0;
process.removeAllListeners("warning").on("warning", (warning) => {
  if (warning.code === "RAFTD_TRIMMED") trimWarningCount++;
  else console.error(warning);
});

// Each operation returns the words of its outcome.
const operations = {
  async append({ data, expect, ...options }) {
    const condition = expect === undefined ? {} : { expectKeyLsn: expect };
    return ["ok", (await log.append(data, { ...options, ...condition })).firstLsn];
  },
  async create_topic({ topic, ...options }) {
    await log.createTopic(topic, options);
    return ["ok"];
  },
  async get({ at, ...options }) {
    const record = await log.get(at, options);
    return record ? ["ok", record.text()] : ["not_found"];
  },
  async read({ at, ...options }) {
    const words = ["ok"], records = log.tail({ start: at, allowGaps: !options.topic, ...options });
    trimWarningCount = 0;
    for await (const record of records) words.push(record.text());
    await nextTurn(); // Node.js delivers a warning asynchronously.
    return [...words, ...Array(trimWarningCount).fill("(trimmed)")];
  },
};

function describeError(error) {
  if (error instanceof RaftdError) return [error.code];
  if (error instanceof TypeError || error instanceof RangeError) return ["bad_input"];
  throw error;
}

console.log(Object.getOwnPropertyNames(Log.prototype).join(" "));
for await (const line of createInterface(process.stdin)) {
  const [name, ...words] = line.split(" ");
  const pairs = words.map((word) => word.split("=")).map(([key, text]) => [key, /^\d+$/.test(text) ? +text : text]);
  console.log((await operations[name](Object.fromEntries(pairs)).catch(describeError)).join(" "));
}
await log.close();
