// A kafkajs producer or group member for kafka_net_test.py. It runs until standard input closes, and prints the
// partition, offset and value of each record that was acknowledged or processed.
const {Kafka, Partitioners, logLevel} = require("kafkajs");

const role = process.argv[2], settings = JSON.parse(process.argv[3]), {topic} = settings;
const retry = {retries: 1000, initialRetryTime: 100, maxRetryTime: 1000};
const common = {brokers: settings.brokers.split(","), retry: {...retry, retries: 5}, logLevel: logLevel.NOTHING};
let isRunning = true;
const stdinClosed = new Promise((resolve) => process.stdin.on("end", resolve).resume()).then(() => isRunning = false);

async function produce() {
  const kafka = new Kafka({...common, requestTimeout: settings.request_timeout_ms});
  // A request that times out does not make the client refresh its metadata.
  const producer = kafka.producer({idempotent: true, retry, metadataMaxAge: 2000,
                                   createPartitioner: Partitioners.DefaultPartitioner});
  await producer.connect();
  await Promise.all(Array.from({length: settings.partitions}, async (_, partition) => {
    for (let value = 0; isRunning; ++value) {
      const [result] = await producer.send({topic, messages: [{partition, value: String(value)}]});
      console.log(`${partition} ${result.baseOffset} ${value}`);
      await new Promise((resolve) => setTimeout(resolve, 50));
    }
  }));
  await producer.disconnect();
}

// The client commits after each batch. Its request timeout also applies to JoinGroup, so it keeps the default.
async function consume() {
  const kafka = new Kafka(common);
  const consumer = kafka.consumer({groupId: topic, sessionTimeout: settings.session_timeout_ms, heartbeatInterval: 500,
                                   maxWaitTimeInMs: 200, retry: {...retry, retries: 5}});
  consumer.on(consumer.events.CRASH, ({payload}) => {
    if (!payload.restart) throw payload.error;
  });
  await consumer.connect();
  await consumer.subscribe({topics: [topic], fromBeginning: true});
  await consumer.run({eachMessage: async ({partition, message}) => {
    console.log(`${partition} ${message.offset} ${message.value}`);
  }});
  await stdinClosed;
  await consumer.disconnect();
}

role === "producer" ? produce() : consume();
