// Serves the producer routes. See control_handler.h for the steps of a request.
#include "base/format.h"
#include "base/text.h"
#include "gateway/http/control_handler.h"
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

/// Opens, describes and closes producers, and resolves receipts.
class ProducerHandler final : public ControlHandler {
public:
    using ControlHandler::ControlHandler;

private:
    std::optional<HttpError> start() override {
        if (request_.route->operation == Operation::open_producer) return start_open();
        if (request_.route->operation == Operation::get_producer) return start_query();

        if (auto http_error = signer_->check_key(parse_id(request_.path_param), request_.text("key")))
            return http_error;
        send(client::close_producer_request(parse_id(request_.path_param), parse_epoch(request_)));
        return std::nullopt;
    }

    std::optional<HttpError> start_open() {
        const int reopen_params = request_.has("id") + request_.has("key") + request_.has("epoch");
        const bool is_valid =
            request_.has("name") ? reopen_params == 0 : reopen_params % 3 == 0 && !request_.has("precondition");
        if (!is_valid || (request_.has("holder") && reopen_params == 0))
            return bad_request("invalid combination of parameters",
                               "pass `name` with an optional `precondition`; or `id`, `key` and `epoch` with an "
                               "optional `holder`; or no parameters");
        if (request_.text("name").starts_with(kKafkaProducerPrefix))
            return bad_request("this producer name is reserved for Kafka clients");
        if (reopen_params != 0)
            if (auto http_error = signer_->check_key(request_.number("id"), request_.text("key"))) return http_error;

        pb::Request request;
        request.ParseFromString(client::open_producer_request(request_.text("name"), request_.number("id"),
                                                              parse_epoch(request_), parse_epoch(request_, "holder")));
        return start_change(std::move(request));
    }

    std::optional<HttpError> start_query() {
        if (request_.params.size() - request_.has("epoch") > 1)
            return bad_request("pass only one of `sequence`, `batches` and `receipt`");

        const uint64_t id = parse_id(request_.path_param);
        if (request_.has("epoch") && (id == 0 || !request_.has("sequence")))
            return bad_request("`epoch` requires `sequence`, and the producer's ID instead of its name");

        if (request_.has("receipt")) {
            if (auto http_error = signer_->decode(id, request_.text("receipt"), receipt_.emplace())) return http_error;
            // Reopening fences the batches that are still in flight, which makes the result final. The producer is the
            // gateway's own, and the signature shows that the gateway no longer uses it for new batches.
            leader_call_.start(client::open_producer_request({}, id, 0));
        } else {
            send(client::query_producer_request(id == 0 ? request_.path_param : "", id, request_.number("sequence"), 0,
                                                parse_epoch(request_)));
        }
        return std::nullopt;
    }

    bool handle_response(std::optional<LeaderResponse> response, Instant now) override {
        if (!receipt_) return ControlHandler::handle_response(std::move(response), now);
        if (response && (!response->error || response->error->code != Errc::unknown)) return resolve_receipt(*response);

        // The caller has asked a question, so it does not matter whether the producer was reopened.
        const Error cause = response ? *response->error : leader_call_.give_up();
        return respond_error(error(Errc::unavailable, "cannot resolve the receipt: " + cause.message));
    }

    bool respond_success(LeaderResponse response, Instant /*now*/) override {
        if (response.fenced) return respond_fenced(response);
        if (request_.route->operation == Operation::get_producer) return respond_producer(response);
        if (request_.route->operation == Operation::close_producer) return respond_no_content();

        view::Json json = to_json(response.producer).add("key", signer_->make_key(response.producer.id));
        if (response.holder != 0) json.add("holder", response.holder);
        if (response.epoch_end) json.add("epoch_end", *response.epoch_end);
        return respond_json(json);
    }

    /// Counts the receipt's committed records after the producer was reopened, then looks up their last LSN.
    bool resolve_receipt(const LeaderResponse& response) {
        if (response.error && response.error->code != Errc::not_found) return respond_error(*response.error);

        // This function runs for the response to the reopening, and again for the query that follows it.
        const bool is_reopened = !std::exchange(has_followed_up_, true);
        if (is_reopened && !response.error) last_sequence_ = response.producer.last_sequence;

        // A batch of the receipt was committed if the producer's last sequence number has reached it.
        uint64_t committed = receipt_->committed, sequence = 0, end_offset = 0;
        for (const auto& batch : receipt_->unknown) {
            if (batch.sequence > last_sequence_) break;
            committed += batch.count;
            sequence = batch.sequence;
            end_offset = batch.offset + batch.count;
        }

        if (is_reopened && sequence != 0) {
            leader_call_.start(client::query_producer_request({}, receipt_->producer, sequence));
            return false;
        }

        const char* outcome = "partial";
        if (response.error)
            outcome = "forgotten";
        else if (sequence == 0)
            outcome = "aborted";
        else if (sequence == receipt_->unknown.back().sequence)
            outcome = "committed";

        const uint64_t last_lsn = response.batch ? raw(response.batch->first_lsn) + end_offset - 1 : 0;
        return respond_json(view::Json::object()
                                .add("outcome", outcome)
                                .add("committed", committed)
                                .add("last_lsn", view::null_if_empty(last_lsn)));
    }

    /// Reports that the producer was fenced.
    bool respond_fenced(const LeaderResponse& response) {
        const ProducerInfo& info = response.producer;
        HttpError http_error = to_http_error(
            error(Errc::conflict, fmt::format("producer {} was reopened and now has epoch {}", info.id, info.epoch)));
        http_error.error.reason = Reason::fenced;
        http_error.number_fields = {{"epoch", info.epoch}, {"last_sequence", info.last_sequence}};
        if (response.epoch_end) http_error.number_fields.emplace_back("epoch_end", *response.epoch_end);
        return respond_error(http_error);
    }

    /// Lists the latest batches. That takes a second query, because the first one finds the last sequence.
    bool respond_batches(const LeaderResponse& response) {
        if (!has_followed_up_ && response.producer.last_sequence != 0) {
            has_followed_up_ = true;
            last_sequence_ = response.producer.last_sequence;
            const uint64_t count = std::min<uint64_t>(request_.number("batches"), proto::kProducerInFlightMax);
            send(client::query_producer_request({}, response.producer.id, last_sequence_,
                                                static_cast<uint32_t>(count - 1)));
            return false;
        }

        std::vector<client::BatchInfo> batches(response.earlier_batches.rbegin(), response.earlier_batches.rend());
        if (response.batch) batches.push_back(*response.batch);
        view::Json list = view::Json::array();
        uint64_t sequence = last_sequence_ - batches.size();
        for (const client::BatchInfo& batch : batches)
            list.add(view::Json::object()
                         .add("sequence", ++sequence)
                         .add("first_lsn", raw(batch.first_lsn))
                         .add("count", batch.count));
        return respond_json(to_json(response.producer).add("batches", list));
    }

    /// Responds with the producer, or with the outcome of the batch that `sequence` names. Returns false if it has sent
    /// another query instead.
    bool respond_producer(const LeaderResponse& response) {
        const uint64_t sequence = request_.number("sequence");
        const ProducerInfo& info = response.producer;
        // An all-digit path is tried as an ID first, and then as a name, unless an epoch shows that it is an ID.
        const bool may_be_name = !has_tried_name_ && !request_.has("epoch");
        if (info.id == 0 && parse_id(request_.path_param) != 0 && may_be_name) {
            has_tried_name_ = true;
            send(client::query_producer_request(request_.path_param, 0, 0));
            return false;
        }

        // Other clients can give a producer an all-digit name. Reporting a batch of that producer when the
        // caller meant an ID would describe the wrong producer.
        if (has_tried_name_ && info.id != 0 && sequence != 0)
            return respond_error(error(
                Errc::conflict,
                fmt::format("no producer has the ID {}, but a producer with that name exists", request_.path_param),
                fmt::format("GET /v1/producers/{}?sequence={}", info.id, sequence)));

        if (info.id != 0 && sequence == 0)
            return request_.has("batches") ? respond_batches(response) : respond_json(to_json(info));
        if (info.id == 0 && (sequence == 0 || parse_id(request_.path_param) == 0))
            return respond_error(error(
                Errc::not_found, fmt::format("producer {} does not exist", escape_invalid_utf8(request_.path_param)),
                "POST /v1/producers?name=NAME opens a producer"));

        const client::SequenceStatus resolution = client::resolve_sequence(response, sequence, parse_epoch(request_));
        view::Json json = view::Json::object()
                              .add("producer", info.id == 0 ? parse_id(request_.path_param) : info.id)
                              .add("sequence", sequence)
                              .add("outcome", client::status_name(resolution.status))
                              .add("first_lsn", view::null_if_empty(raw(resolution.first_lsn.value_or(Lsn{}))))
                              .add("count", view::null_if_empty(resolution.count));
        if (resolution.first_position) json.add("first_position", *resolution.first_position);
        if (response.epoch_end) json.add("epoch_end", *response.epoch_end);
        return respond_json(json);
    }

    std::optional<Signer::Receipt> receipt_;
    bool has_followed_up_ = false;  // the first of two responses from the leader has been handled
    uint64_t last_sequence_ = 0;    // from that first response
    bool has_tried_name_ = false;
};

}  // namespace

HandlerPtr make_producer_handler(Context& context, io::HttpId id, const ParsedRequest& parsed,
                                 const std::string& caller) {
    return std::make_unique<ProducerHandler>(context, id, parsed, caller);
}

}  // namespace raftd::gateway
