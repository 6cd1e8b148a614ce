// A change-feed consumer that uses only the HTTP API and Node.js 18 or newer. It prints each record at least once and
// stores its position in a cursor. It exits on any error, and continues at the cursor when it is started again.
//
// usage: node change_feed.mjs URL CURSOR [TIMEOUT_SECONDS]

// An idle stream has a heartbeat every 15 seconds, so the default timeout expires after two missing ones.
const [url, name, timeoutSeconds = 40] = process.argv.slice(2);
if (!name) {
  console.error("usage: node change_feed.mjs URL CURSOR [TIMEOUT_SECONDS]");
  process.exit(2);
}

// Replace this function with your own processing. If it throws, the record is delivered again after a restart.
async function handle(lsn, data) {
  await new Promise((resolve, reject) =>
    process.stdout.write(`${lsn} ${data}\n`, (error) => (error ? reject(error) : resolve())));
}

// Returns the result of `promise`, or fails after the timeout. The connection of a frozen gateway stays open.
function withTimeout(promise) {
  let timer;
  const expiry = new Promise((_, reject) => {
    timer = setTimeout(reject, timeoutSeconds * 1000, new Error(`the gateway was silent for ${timeoutSeconds} s`));
  });
  return Promise.race([promise, expiry]).finally(() => clearTimeout(timer));
}

async function request(method, path, allowedStatus) {
  const response = await withTimeout(fetch(url + path, { method }));
  if (response.ok || response.status === allowedStatus) return response;
  throw new Error(`${method} ${path}: status ${response.status}: ${await withTimeout(response.text())}`);
}

const getJson = async (path, allowedStatus) => withTimeout((await request("GET", path, allowedStatus)).json());

const cursorPath = `/v1/cursors/${encodeURIComponent(name)}`;
let position = (await getJson(cursorPath, 404)).lsn ?? 0; // 0 if the cursor does not exist yet

// Moves the cursor with compare-and-set, which fails if another process has moved it.
async function advance(lsn) {
  await request("PUT", `${cursorPath}?lsn=${lsn}&advance=true&expect_lsn=${position}`);
  position = lsn;
}

if (position === 0) {
  // This program reads the entire log, so the name of a topic's cursor is probably a mistake.
  for (let query = ""; ;) {
    const page = await getJson(`/v1/cursors${query}`);
    const namesake = page.cursors.find((cursor) => cursor.name === name && cursor.topic);
    if (namesake) throw new Error(`cursor ${name} belongs to topic ${namesake.topic}; choose another name`);
    if (!page.next_page) break;
    query = `?page=${encodeURIComponent(page.next_page)}`;
  }
  await advance((await getJson("/v1/retention")).first_lsn);
}

const feed = await request("GET", `/v1/records?from=${position}&follow=true&data=base64`);
const reader = feed.body.pipeThrough(new TextDecoderStream()).getReader();
let partialLine = "";
for (;;) {
  // A heartbeat is a space, which ends this wait too. The time that handle() takes does not count.
  const { value: text, done } = await withTimeout(reader.read());
  if (done) throw new Error("the gateway ended the stream");

  const lines = (partialLine + text).split("\n");
  partialLine = lines.pop();
  const records = lines.map((line) => JSON.parse(line));
  for (const record of records) await handle(record.lsn, Buffer.from(record.data_base64, "base64"));
  if (records.length > 0) await advance(records.at(-1).lsn + 1);
}
