// Serves the producer routes. They run on fibers; read fiber_handler.h first.
#include "base/format.h"
#include "base/text.h"
#include "gateway/http/fiber_handler.h"
#include "proto/client.h"
#include "proto/control.pb.h"
#include "proto/requests.h"
#include "view/records.h"

namespace raftd::gateway {
namespace {

view::Json to_json(const ProducerInfo& info) {
    return view::Json::object()
        .add("id", info.id)
        .add("name", view::null_if_empty(info.name))
        .add("epoch", info.epoch)
        .add("last_sequence", info.last_sequence)
        .add("records", info.records)
        .add("uncertain", info.is_uncertain);
}

/// Returns the parameter `name`. Saturates, because an epoch truncated to 32 bits could be the current one.
uint32_t parse_epoch(const ParsedRequest& parsed, std::string_view name = "epoch") {
    return static_cast<uint32_t>(std::min<uint64_t>(parsed.number(name), UINT32_MAX));
}

HttpError producer_fenced_error(const client::LeaderResponse& response) {
    const ProducerInfo& info = response.producer;
    HttpError http_error =
        to_http_error(error(Errc::conflict, Reason::fenced,
                            fmt::format("producer {} was reopened and now has epoch {}", info.id, info.epoch)));
    http_error.number_fields = {{"epoch", info.epoch}, {"last_sequence", info.last_sequence}};
    if (response.epoch_end) http_error.number_fields.emplace_back("epoch_end", *response.epoch_end);
    return http_error;
}

Served open_producer(FiberHandler& handler) {
    const ParsedRequest& request = handler.request;
    const int reopen_params = request.has("id") + request.has("key") + request.has("epoch");
    const bool is_valid =
        request.has("name") ? reopen_params == 0 : reopen_params % 3 == 0 && !request.has("precondition");
    if (!is_valid || (request.has("holder") && reopen_params == 0))
        return bad_request("invalid combination of parameters",
                           "pass `name` with an optional `precondition`; or `id`, `key` and `epoch` with an "
                           "optional `holder`; or no parameters");
    if (request.text("name").starts_with(kKafkaProducerPrefix))
        return bad_request("this producer name is reserved for Kafka clients");
    if (reopen_params != 0)
        if (auto http_error = handler.signer().check_key(request.number("id"), request.text("key"))) return *http_error;

    TRY(response, handler.call(client::open_producer_request(request.text("name"), request.number("id"),
                                                             parse_epoch(request), parse_epoch(request, "holder"))));
    if (response.fenced) return producer_fenced_error(response);

    view::Json json = to_json(response.producer).add("key", handler.signer().make_key(response.producer.id));
    if (response.holder != 0) json.add("holder", response.holder);
    if (response.epoch_end) json.add("epoch_end", *response.epoch_end);
    return handler.respond(json);
}

Served close_producer(FiberHandler& handler, uint64_t id) {
    if (auto http_error = handler.signer().check_key(id, handler.request.text("key"))) return *http_error;
    TRY(response, handler.call(client::close_producer_request(id, parse_epoch(handler.request))));
    if (response.fenced) return producer_fenced_error(response);
    return handler.respond_no_content();
}

/// Counts the receipt's committed records, and looks up their last LSN.
Served resolve_receipt(FiberHandler& handler, uint64_t id) {
    Signer::Receipt receipt;
    if (auto http_error = handler.signer().decode(id, handler.request.text("receipt"), receipt)) return *http_error;

    // Reopening fences the batches that are still in flight, which makes the result final. The producer is the
    // gateway's own, and the signature shows that the gateway no longer uses it for new batches.
    auto response = handler.call(client::open_producer_request({}, id, 0), client::Authority::program);

    // A batch of the receipt was committed if the producer's last sequence number has reached it.
    uint64_t committed = receipt.committed, sequence = 0, end_offset = 0;
    for (const auto& batch : receipt.unknown) {
        if (!response || batch.sequence > response->producer.last_sequence) break;
        committed += batch.count;
        sequence = batch.sequence;
        end_offset = batch.offset + batch.count;
    }
    if (sequence != 0)
        response =
            handler.call(client::query_producer_request({}, receipt.producer, sequence), client::Authority::program);

    // The caller has asked a question, so it does not matter whether the producer was reopened.
    if (!response && (response.error().code == Errc::unknown || response.error().code == Errc::unavailable))
        return error(Errc::unavailable, "cannot resolve the receipt: " + response.error().message);
    if (!response && response.error().code != Errc::not_found) return response.error();

    const char* outcome = "partial";
    if (!response)
        outcome = "forgotten";
    else if (sequence == 0)
        outcome = "aborted";
    else if (sequence == receipt.unknown.back().sequence)
        outcome = "committed";

    const uint64_t last_lsn = response && response->batch ? raw(response->batch->first_lsn) + end_offset - 1 : 0;
    return handler.respond(view::Json::object()
                               .add("outcome", outcome)
                               .add("committed", committed)
                               .add("last_lsn", view::null_if_empty(last_lsn)));
}

/// Responds with `producer` and its latest batches.
Served list_batches(FiberHandler& handler, const ProducerInfo& producer) {
    const uint64_t last = producer.last_sequence;
    const auto count =
        static_cast<uint32_t>(std::min<uint64_t>(handler.request.number("batches"), proto::kProducerInFlightMax));
    TRY(batches,
        last != 0 ? client::query_batches(handler, producer.id, last, count) : std::vector<client::BatchInfo>());

    view::Json list = view::Json::array();
    for (size_t age = batches.size(); age > 0; --age)
        list.add(view::Json::object()
                     .add("sequence", last - age + 1)
                     .add("first_lsn", raw(batches[age - 1].first_lsn))
                     .add("count", batches[age - 1].count));
    return handler.respond(to_json(producer).add("batches", list));
}

/// Responds with the producer, or with the outcome of the batch that `sequence` names. `id` is 0 for a name.
Served describe_producer(FiberHandler& handler, uint64_t id) {
    const ParsedRequest& request = handler.request;
    const uint64_t sequence = request.number("sequence");
    TRY(response, handler.call(client::query_producer_request(id == 0 ? request.path_param : "", id, sequence, 0,
                                                              parse_epoch(request))));
    const ProducerInfo& info = response.producer;

    // An all-digit path is tried as an ID first, and then as a name, unless an epoch shows that it is an ID.
    if (info.id == 0 && id != 0 && !request.has("epoch")) {
        TRY(named, handler.call(client::query_producer_request(request.path_param, 0, 0)));
        response = std::move(named);
        // Other clients can give a producer an all-digit name. Reporting a batch of that producer when the caller
        // meant an ID would describe the wrong producer.
        if (info.id != 0 && sequence != 0)
            return error(
                Errc::conflict,
                fmt::format("no producer has the ID {}, but a producer with that name exists", request.path_param),
                fmt::format("GET /v1/producers/{}?sequence={}", info.id, sequence));
    }

    if (info.id == 0 && (sequence == 0 || id == 0))
        return error(Errc::not_found,
                     fmt::format("producer {} does not exist", escape_invalid_utf8(request.path_param)),
                     "POST /v1/producers?name=NAME opens a producer");
    if (sequence == 0) return request.has("batches") ? list_batches(handler, info) : handler.respond(to_json(info));

    const client::SequenceStatus resolution = client::resolve_sequence(response, sequence, parse_epoch(request));
    view::Json json = view::Json::object()
                          .add("producer", info.id == 0 ? id : info.id)
                          .add("sequence", sequence)
                          .add("outcome", client::status_name(resolution.status))
                          .add("first_lsn", view::null_if_empty(raw(resolution.first_lsn.value_or(Lsn{}))))
                          .add("count", view::null_if_empty(resolution.count));
    if (resolution.first_position) json.add("first_position", *resolution.first_position);
    if (response.epoch_end) json.add("epoch_end", *response.epoch_end);
    return handler.respond(json);
}

}  // namespace

Served serve_producer(FiberHandler& handler) {
    const ParsedRequest& request = handler.request;
    const uint64_t id = parse_id(request.path_param);
    if (request.route->operation == Operation::open_producer) return open_producer(handler);
    if (request.route->operation == Operation::close_producer) return close_producer(handler, id);

    if (request.params.size() - request.has("epoch") > 1)
        return bad_request("pass only one of `sequence`, `batches` and `receipt`");
    if (request.has("epoch") && (id == 0 || !request.has("sequence")))
        return bad_request("`epoch` requires `sequence`, and the producer's ID instead of its name");
    return request.has("receipt") ? resolve_receipt(handler, id) : describe_producer(handler, id);
}

}  // namespace raftd::gateway
