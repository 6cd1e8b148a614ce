// docs/http.md, out of the table of routes.
#include "conf/units.h"
#include "gate/routes.h"

namespace raftd::gate {
namespace {

constexpr std::string_view kBegin = R"(# The log over HTTP

This page is made from the table in `gate/routes.cpp`. `raftgate` serves it for everybody who has no C++ client. It
keeps nothing of its own, so any gate answers any request, and one that is killed is replaced by another.

```
$ raftctl init demo && cd demo && raftctl start     # says the address
$ curl --data-binary 'hello' http://127.0.0.1:7301/v1/records
{"schema":1,"first_lsn":1,"last_lsn":1,"count":1,"term":1,"timestamp_ms":1795168800000}
$ curl 'http://127.0.0.1:7301/v1/records?from=first'
{"schema":1,"lsn":1,"timestamp_ms":1795168800000,"data":"hello"}
```

`raftctl start` runs a gate beside each member that has `http` in `cluster.toml`. One of your own:
`raftgate --cluster demo --listen 127.0.0.1:7399`.

Without a certificate of its own it listens on loopback only. There it lets in everybody who asks for `localhost`, for a
loopback address, or for a name that `hosts` allows. A page of another origin can't write unless that origin is allowed.
[Configuring the gateway](gateway.md) describes these settings, the quotas, the timeout for uploads, and proxies.

## Who may come in

With a certificate ([how to get one](running.md#use-it-over-http)) a gate speaks HTTPS, on any address, and wants to
know who asks. That is told by a client's certificate or by a token, each with its rights:

```
$ raftctl tls token alice --rights append+read      # prints the token, this once
$ curl --cacert clients-ca.pem --oauth2-bearer $(cat token) https://log.example.org:7301/v1/records
$ curl --cacert clients-ca.pem --cert client.pem --key client.key https://log.example.org:7301/v1/records
```

Each request below names the right that it needs. The gate's own certificate needs it, too. A browser shows a
certificate also for pages elsewhere, so requests that such pages begin are refused unless they have a token. A cursor
with a hold is made, moved back and removed by admins alone. If the gate's certificate has the right `admin`, that goes
for every cursor, except that a reader moves on the one with its name.

)";

constexpr std::string_view kAppends = R"(## Appending exactly once

An append that gets no answer may have landed. A client that numbers its batches can send them again, through any gate,
and each lands once:

1. `POST /v1/producers?name=job` gives `id`, `epoch` and `last_sequence`. A client that used that name before can't
   append under it any more.
2. `POST /v1/records?producer=ID&epoch=E&sequence=N` appends the next batch, with N = `last_sequence` + 1, then + 2, and
   so on. Without an answer, send the same once more. Of a repetition the answer says `"repeated":true`.
3. To find out what landed, open the producer again, with the `id` and `epoch` that you have: from then on nothing sent
   before can land. If another client has that name now, the answer is `fenced`, and it keeps it.

An append without a number whose outcome is unknown gets 504, and `resolve` in its answer is the request that tells.

A body with `format` is one batch, all or nothing, if its length is known in advance and it fits (`batch_bytes_max`).
Otherwise it becomes several, in order, and an error says how many records before it are committed. Of those that were
sent together with what failed, some may land all the same: `committed_after` counts them. `interleaved` says that other
records came in between.

## Streams

With `Accept: text/event-stream`, each record is an event, whose `data` is the line that `jsonl` has. A client that
sends the last `id` unchanged as `Last-Event-ID`, as browsers do, resumes at the same position through any gateway.

- If the start is relative or no record is available yet, the stream begins with an `id` without data.
- A stream with `count` or `to` ends with the comment `: end`. Resuming a finished stream returns 204, which stops an
  `EventSource`.
- An `EventSource` closes permanently after an error status. Instead of 429 or 5xx, an event stream therefore gets
  status 200 and a body with only `retry:` and the error as a comment. Reconnect, preferably to another gateway.

Every 15 seconds without a record, an event stream gets a comment, and `follow` with `jsonl` gets a space before the
next line. The other formats have no heartbeat. The gateway aborts a stream when it stops, when it has not reached the
leader for 10 to 25 seconds, and when the client has accepted no data for a minute.

**Detecting truncation.** Once records have been sent, a response ends normally only if it is complete. Otherwise the
last chunk is missing or, with HTTP/1.0, the connection is reset, so `curl` exits with an error. Because some proxies
hide an abort, a read without `follow` also announces its number of records in the `Raftd-Count` header.

)";

constexpr std::string_view kErrors = R"(## Errors

`{"schema":1,"error":{"code":…,"message":…,"hint":…,"exit":…}}`: `exit` is what `raftctl` would end with
(`raftctl help exit-codes`), and further fields hold what a program may go on with.

| status | `code` | what happened |
|---|---|---|
| 400 | `bad_input` | a parameter, a header or the body is wrong; nothing was appended |
| 401 | `denied` | with HTTPS: nobody has said who asks, or the token isn't known |
| 403 | `denied` | the right is missing that the message names; or a page of another origin asks |
| 421 | `denied` | without HTTPS: a `Host` that isn't this machine |
| 404, 405 | `not_found`, `bad_input` | no such path, cursor or producer; not that method |
| 408, 431 | `bad_input` | sent too slowly; headers over 8 KiB or 128 lines |
| 409 | `fenced`, `out_of_order`, `sequence_reused`, `expired` | the producer is elsewhere: `epoch`, `last_sequence` |
| 409 | `wrong_cluster` | `Last-Event-ID` is of the cluster before a restore |
| 410 | `trimmed` | the record is gone; `first_lsn` is the first there is |
| 411 | `bad_input` | an append without a body; `Content-Length: 0` is an empty record |
| 412 | `condition_failed` | `expect_lsn` isn't `next_lsn` |
| 413 | `too_large` | a record or batch over the limit; `record` says which one |
| 416 | `beyond_end` | the record isn't there yet; `last_lsn` is the last |
| 429, 503, 507 | `busy`, `unavailable`, `disk_full` | **nothing happened**; try again after `Retry-After` |
| 504 | `unknown_outcome` | it may have been done or not; for an append, `resolve` tells |
)";

std::string needs_of(const Route& route) {
    if (!route.needs) return "Open to everybody.";
    if (*route.needs == Right::any) return "Needs any right.";
    return "Needs the right `" + std::string(name_of(*route.needs)) + "`.";
}

}  // namespace

std::string http_page() {
    std::string page(kBegin);
    page += "## Requests\n\n`URL` stands for the gate's address.\n";
    for (const Route& route : routes()) {
        page += "\n### " + std::string(route.method) + " " + std::string(route.path) + "\n\n";
        page += conf::filled(std::string(route.what)) + "\n" + needs_of(route) + "\n";
        if (!route.parameters.empty()) page += "\n";
        for (const Parameter& one : route.parameters)
            page += conf::filled("- `" + std::string(one.name) + "`" + (one.needed ? " (required)" : "") +
                                 ": " + std::string(one.what));
        page += "\n```\ncurl " + std::string(route.example) + "\n```\n";
    }
    return page + "\n" + std::string(kAppends) + std::string(kErrors);
}

}  // namespace raftd::gate
