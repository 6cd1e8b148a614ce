// Runs the loads of javascript_client.py. Reads lines with the name of a load and its seconds, and prints the results.
//
// usage: node javascript_load.mjs URL CALLERS RECORD

import { createInterface } from "node:readline";
import { Log } from "raftd";

const [url, callers, text] = process.argv.slice(2);
const log = new Log(url), data = Buffer.from(text);

async function repeat(step, end) {
  let count = 0;
  while (performance.now() < end) count += await step(end);
  return count;
}

// Each step returns the number of records that it has written or read.
const steps = {
  append: async () => (await log.append(data, { topic: "written" })).count,
  get: async () => Number(data.equals((await log.get("end", { topic: "values", key: "k" })).data)),
  async concurrent(end) {
    const counts = await Promise.all(Array.from({ length: Number(callers) }, () => repeat(steps.append, end)));
    return counts.reduce((sum, count) => sum + count);
  },
  async replay() {
    let count = 0;
    for await (const record of log.tail({ topic: "stored" })) count += record.data.length === data.length;
    return count;
  },
};

for await (const line of createInterface(process.stdin)) {
  const [load, seconds] = line.split(" "), start = performance.now(), before = process.cpuUsage();
  const count = await repeat(steps[load], start + 1000 * seconds);
  const { user, system } = process.cpuUsage(before);
  console.log(JSON.stringify({ count, seconds: (performance.now() - start) / 1000, cpu_s: (user + system) / 1e6 }));
}
