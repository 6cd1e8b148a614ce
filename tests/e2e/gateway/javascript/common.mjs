// Helpers for the tests of the JavaScript client. javascript_test.py runs each other file of this directory in the
// directory of a cluster, with the URLs of the gateways as arguments.
//
// No file ends its process, and many tests leave their Log open, so a file hangs if the client keeps Node.js alive.

import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { once } from "node:events";
import http from "node:http";
import { setTimeout as sleep } from "node:timers/promises";
import { promisify } from "node:util";
import { Log } from "raftd";

export const TIMEOUT_MS = 60_000;
export const urls = process.argv.slice(2);

export const connect = (targets = urls, options = {}) => new Log(targets, { timeoutMs: TIMEOUT_MS, ...options });
export const range = (count, first = 0) => Array.from({ length: count }, (_, index) => first + index);
export const raftctl = async (...words) => (await promisify(execFile)("raftctl", words.map(String))).stdout;
export const refused = (promise, code) => assert.rejects(promise, { name: "Refused", code });

/** Makes a request without the client, and returns the document of its response. */
export async function admin(method, path, url = urls.at(-1)) {
  const text = await (await fetch(url + path, { method })).text();
  return text && JSON.parse(text);
}

export async function collect(records, convert = (record) => record.text()) {
  const found = [];
  for await (const record of records) found.push(convert(record));
  return found;
}

export async function until(condition) {
  for (const end = performance.now() + TIMEOUT_MS; !(await condition()); await sleep(10)) {
    assert.ok(performance.now() < end, `timed out waiting for ${condition}`);
  }
}

/**
 * Starts a proxy for `target` that ends with the test `context`. `proxy.choose(request)` returns the fault to inject:
 *   request    the connection is closed without forwarding the request
 *   response   the request is forwarded, and the connection is closed
 *   hold       the connection is closed, and the request is forwarded when the test calls `proxy.held[i]()`
 *   hang       the request is forwarded, and gets no response
 *   duplicate  the request is forwarded twice
 *   a number   that status with an HTML page; for a 5xx status, the request is forwarded first
 *   {bytes}    the response ends normally after that many bytes
 */
export async function startProxy(context, target = urls[0]) {
  const proxy = { choose: () => null, requests: [], held: [], target };
  const server = http.createServer(async (request, response) => {
    const chunks = [];
    for await (const chunk of request) chunks.push(chunk);
    const { method, url } = request, headers = { ...request.headers, connection: "close" };
    const seen = { method, url, isAppend: /^POST \/v1\/(appends|records)/.test(`${method} ${url}`) };
    proxy.requests.push(seen);

    const forward = async () =>
      (await once(http.request(proxy.target + url, { method, headers }).end(Buffer.concat(chunks)), "response"))[0];
    const execute = async () => once((await forward()).resume(), "end");
    const fault = await proxy.choose(seen);
    if (fault === "hold") proxy.held.push(execute);
    if (["response", "hang", "duplicate"].includes(fault) || fault >= 500) await execute();
    if (["request", "response", "hold"].includes(fault)) return response.destroy();
    if (typeof fault === "number") return response.writeHead(fault, { "Content-Type": "text/html" }).end("<html>");
    if (fault !== "hang") await relay(await forward(), response, fault?.bytes ?? Infinity);
  });

  await once(server.listen(0, "127.0.0.1"), "listening");
  context.after(() => {
    server.close();
    server.closeAllConnections();
  });
  proxy.url = `http://127.0.0.1:${server.address().port}`;
  return proxy;
}

/** Copies at most `bytes` of a response. Hides an abort, and drops the gateway's own headers, as some proxies do. */
async function relay(source, response, bytes) {
  response.writeHead(source.statusCode, { "Content-Type": source.headers["content-type"] ?? "text/plain" });
  response.on("close", () => source.destroy());
  try {
    for await (const chunk of source) {
      response.write(chunk.subarray(0, bytes));
      bytes -= chunk.length;
      if (bytes <= 0) break;
    }
  } catch {
    // The gateway or the client has disconnected.
  }
  response.end();
}
