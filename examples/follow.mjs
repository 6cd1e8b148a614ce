// Follows a topic with EventSource, and leaves a gateway that has become silent (docs/recipes/follow.md).
//
// follow() calls onRecord() once for each record of `topic` from `position` on, in order. `urls` are the gateways.
// The returned promise is rejected if a gateway refuses the read or onRecord() throws, and never resolved. It is also
// rejected if the records come from another cluster or a recreated topic, where the position has another meaning.

export async function follow(urls, topic, position, onRecord, silenceMs = 40000) {
  let origin; // The start of an event's ID identifies the cluster and the topic.
  for (let attempt = 0; ; attempt++) {
    const query = new URLSearchParams({ topic, from: position });
    const source = new EventSource(`${urls[attempt % urls.length]}/v1/records?${query}`);
    let timer;

    await new Promise((reopen, fail) => {
      const reopenAfter = (ms) => {
        clearTimeout(timer);
        timer = setTimeout(reopen, ms);
      };
      const stop = (error) => {
        source.close();
        fail(error);
      };
      reopenAfter(silenceMs);

      source.onmessage = ({ data, lastEventId }) => {
        if (!data) return;
        try {
          const [current] = lastEventId.split("-");
          origin ??= current;
          if (current !== origin) throw new Error(`${topic} was recreated, or is from another cluster`);

          const record = JSON.parse(data);
          onRecord(record);
          position = record.position + 1;
          reopenAfter(silenceMs);
        } catch (error) {
          stop(error);
        }
      };

      source.onerror = () => {
        if (source.readyState === EventSource.CLOSED) return stop(new Error(`cannot read ${source.url}`));
        source.close(); // It would retry only the same gateway.
        reopenAfter(1000);
      };
    }).finally(() => clearTimeout(timer));
    source.close();
  }
}
