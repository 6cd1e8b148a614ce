// A payment service that never overdraws an account or books a payment twice, however many copies of it run.
//
// usage: raftctl topic create payments && raftctl retention set --topic payments --forever
//        node payments.mjs PORT GATEWAY...
//        curl -X POST -H 'Idempotency-Key: p1' 'http://127.0.0.1:PORT/ann?cents=-500'
import { createServer } from "node:http";
import { Log, Refused } from "raftd";

const [port, ...gateways] = process.argv.slice(2);
const log = new Log(gateways);

/** @param {string} key the account @param {string} id @param {number} cents @returns {Promise<[number, string]>} */
async function pay(key, id, cents) {
  for (;;) {
    let balance = 0, version = 0, isBooked = false;
    for await (const record of log.tail({ topic: "payments", key })) {
      const payment = record.json();
      balance += payment.cents;
      version = record.lsn;
      isBooked ||= payment.id === id;
    }
    if (!isBooked && balance + cents < 0) return [402, "insufficient funds"];

    try {
      const options = { topic: "payments", key, id: `${key}/${id}`, expectKeyLsn: version };
      return [200, `booked at LSN ${(await log.append(JSON.stringify({ id, cents }), options)).firstLsn}`];
    } catch (error) {
      if (error instanceof Refused && error.code === "id_reused") return [422, "the ID belongs to another payment"];
      if (!(error instanceof Refused && error.code === "key_changed")) throw error; // Otherwise, decide again.
    }
  }
}

createServer(async ({ method, url = "", headers }, response) => {
  const [, account, cents] = url.match(/^\/(\w{1,64})\?cents=(-?\d{1,12})$/) ?? [], id = headers["idempotency-key"];
  const [status, text] = method === "POST" && account && id
    ? await pay(account, String(id), Number(cents)).catch((error) => [503, `repeat the request: ${error.message}`])
    : [400, "expected POST /ACCOUNT?cents=N with an Idempotency-Key"];
  response.writeHead(Number(status)).end(`${text}\n`);
}).listen(Number(port), "127.0.0.1");
