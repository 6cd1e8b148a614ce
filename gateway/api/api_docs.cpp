// docs/http.md, out of the table of routes.
#include "conf/units.h"
#include "gateway/api/routes.h"

namespace raftd::gateway {
namespace {

constexpr std::string_view kIntroSection = R"(# The log over HTTP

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

constexpr std::string_view kUsageSections = R"(## Appending exactly once

An append that gets no response may have been committed. A client that numbers its batches can send them again, through
any gateway, and each batch is committed once:

1. `POST /v1/producers?name=job` returns `id`, `key`, `epoch` and `last_sequence`, and fences the name's previous user.
   A process that does not need to resume after a crash omits `name` and closes its producer when it is done.
2. `POST /v1/records?producer=ID&key=KEY&epoch=E&sequence=N` appends the next batch, where N starts at
   `last_sequence` + 1. If there is no response, or status 504, repeat the request. `"repeated":true` means that an
   earlier request committed the batch. If you sent no earlier request, another process is using your producer.
3. To find out what was committed, reopen the producer with `id`, `key` and `epoch`. No earlier batch can be committed
   after that. If another client has taken the name, the response is 409 `fenced` and that client keeps the name.

The `key` proves that the producer was opened over HTTP and in this cluster. After a restore from a backup, requests
with an old key get 409 `wrong_cluster`. In a cluster with TLS, keys and receipts are signed with a secret that
`raftctl` derives from the clients' certificate authority and stores in each `gate.key`. Replacing that authority
invalidates them. Without TLS, no caller is authenticated and keys can be forged, so they only guard against mistakes.

Responses with records, cursors or the retention policy have the header `Raftd-Cluster`, which contains the first eight
digits of the cluster's ID. If that value changes, LSNs from earlier responses may refer to different records.

## Large bodies and partial results

A body with `format` is committed atomically if you pass `atomic` or `sequence`. It must then fit in one batch of
`batch_bytes_max` bytes (1 MiB by default), in which **each record takes its length plus 4 bytes**. Without these
parameters, a body that is larger or has no `Content-Length` is split into batches. The response then has `batches`, and
`interleaved` if other records were committed between them. A busy gateway or cluster slows an upload down, and fails it
only after five minutes without progress.

The committed records are always the first records of the body. If an append without a `sequence` fails, the status
says how many there are:

| status | committed records | what to do |
|---|---|---|
| 422 | exactly `committed`; `cause` says why the rest failed | send the rest |
| 424 | `committed`, and up to `unknown` more | send the request in `resolve`, then send the rest |
| any other from the gateway | none | fix the cause, then send the body again |

The `resolve` request works through any gateway and returns the final value of `committed`. Its `outcome` describes the
unknown records: `committed`, `partial`, `never`, or `forgotten` if the cluster has dropped the gateway's producer in
the meantime. Neither `curl --retry` nor common proxies retry 422 or 424. However, they may retry after a timeout, a
lost connection or a proxy's own error, and only a `sequence` makes that safe.

The gateway does not decompress bodies. It rejects headers that it would otherwise have to ignore, such as
`Content-Encoding`, `Content-Range`, `Idempotency-Key` and `If-Match`, and multipart bodies.

## Retrying changes

A request that timed out can still take effect later, for example when a paused gateway resumes. It could then move a
cursor back or fence a producer's newer user. The `precondition` parameter prevents this:

1. Send the request with `precondition=new`. Nothing changes, and the 412 response contains a `precondition`.
2. Send the request with that value, and use the same value for retries. The value expires when the cursor or name is
   changed, so once a request has succeeded, its delayed copies have no effect.
3. Another 412 contains a new value. If its code is `precondition_expired`, continue with that value. If its code is
   `superseded`, another client has made a change in the meantime, and continuing would overwrite that change.

The Python and C++ clients do this automatically.

## Streams

With `Accept: text/event-stream`, each record is an event, whose `data` is the line that `jsonl` has. A client that
sends the last `id` unchanged as `Last-Event-ID`, as browsers do, resumes at the same position through any gateway.

- If the start is relative or no record is available yet, the stream begins with an `id` without data.
- A stream with `count` or `to` ends with the comment `: end`. Resuming a finished stream returns 204, which stops an
  `EventSource`.
- An `EventSource` closes permanently after an error status. Instead of 429 or 5xx, an event stream therefore gets
  status 200 and a body with only `retry:` and the error as a comment. Reconnect, preferably to another gateway. If
  `from` is `end` or a time, the body also has an `id` with that time, so that the next attempt skips no records. For
  `end`, this relies on the gateway's clock. `last` is counted from the end of the log when the stream finally opens.

Every 15 seconds without a record, an event stream gets a comment, and `follow` with `jsonl` gets a space before the
next line. The other formats have no heartbeat. The gateway aborts a stream when it stops, when it has not reached the
leader for 10 to 25 seconds, and when the client has accepted no data for a minute.

**Detecting truncation.** Once records have been sent, a response ends normally only if it is complete. Otherwise the
last chunk is missing or, with HTTP/1.0, the connection is reset, so `curl` exits with an error. Because some proxies
hide an abort, a read without `follow` also announces its number of records in the `Raftd-Count` header.

)";

constexpr std::string_view kErrorsSection = R"(## Errors

`{"schema":1,"error":{"code":…,"message":…,"hint":…,"exit":…}}`: `exit` is what `raftctl` would end with
(`raftctl help exit-codes`), and further fields hold what a program may go on with.

| status | `code` | what happened |
|---|---|---|
| 400 | `bad_input` | a parameter, a header or the body is wrong; nothing was appended |
| 400, 415 | `unsupported_header` | the gateway cannot honor the header that the message names |
| 401 | `denied` | with HTTPS: nobody has said who asks, or the token isn't known |
| 403 | `denied` | the right is missing that the message names; or a page of another origin asks |
| 421 | `denied` | without HTTPS: a `Host` that isn't this machine |
| 404, 405 | `not_found`, `bad_input` | no such path, cursor or producer; not that method |
| 408, 431 | `bad_input` | sent too slowly; headers over 8 KiB or 128 lines |
| 409 | `fenced`, `out_of_order`, `sequence_reused`, `expired` | the producer is elsewhere: `epoch`, `last_sequence` |
| 409 | `wrong_cluster` | `Last-Event-ID`, `key`, `receipt` or `precondition` is from before a restore |
| 410 | `trimmed` | the record is gone; `first_lsn` is the first there is |
| 411 | `bad_input` | an append without a body; `Content-Length: 0` is an empty record |
| 412 | `condition_failed` | `expect_lsn` isn't `next_lsn` |
| 412 | `precondition_expired`, `superseded` | nothing changed; `precondition` has a new value |
| 413 | `too_large` | a record or batch over the limit; `record` says which one |
| 416 | `beyond_end` | the record isn't there yet; `last_lsn` is the last |
| 422 | `partially_committed` | only the first `committed` records of the body were appended |
| 424 | `unknown_outcome` | the request may have taken effect, and repeating it is **not safe** |
| 429, 503, 507 | `busy`, `unavailable`, `disk_full` | **nothing happened**; try again after `Retry-After` |
| 504 | `unknown_outcome` | the request may have taken effect; it can be repeated |
)";

std::string describe_permission(const Route& route) {
    if (!route.permission) return "Open to everybody.";
    if (*route.permission == Permission::any) return "Needs any right.";
    return "Needs the right `" + std::string(name_of(*route.permission)) + "`.";
}

}  // namespace

std::string render_api_docs() {
    std::string page(kIntroSection);
    page += "## Requests\n\n`URL` stands for the gate's address.\n";
    for (const Route& route : routes()) {
        page += "\n### " + std::string(route.method) + " " + std::string(route.path) + "\n\n";
        page +=
            conf::wrap_list_item(std::string(route.description)) + "\n" + describe_permission(route) + "\n";
        if (!route.parameters.empty()) page += "\n";
        for (const Parameter& parameter : route.parameters)
            page += conf::wrap_list_item("- `" + std::string(parameter.name) + "`" +
                                         (parameter.is_required ? " (required)" : "") + ": " +
                                         std::string(parameter.description));
        page += "\n```\ncurl " + std::string(route.example) + "\n```\n";
    }
    return page + "\n" + std::string(kUsageSections) + std::string(kErrorsSection);
}

}  // namespace raftd::gateway
