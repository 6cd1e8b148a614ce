#include "gateway/http/append_list_handler.h"

#include <algorithm>
#include <deque>

#include "base/check.h"
#include "base/format.h"
#include "gateway/api/append_list.h"
#include "gateway/backend/append_queue.h"
#include "gateway/http/auth.h"

namespace raftd::gateway {
namespace {

/// One append of the list. For its handler, the item takes the place of the HTTP server.
///
/// Invariant: an item has a handler exactly until it has a response.
class Item final : public io::Http {
public:
    Item(const Context& shared, std::string_view body)
        : context_{*this,         shared.clock, shared.session, shared.append_queue, shared.poller,
                   shared.fanout, shared.probe, shared.quotas,  shared.rejections},
          body_(body) {}

    /// Creates the handler, and gives it the body if it is ready for that. Submits nothing yet.
    void start(const ParsedRequest& parsed, const std::string& caller, Instant now) {
        io::HttpRequest request;
        request.body_bytes = body_.size();
        request.headers.emplace_back("content-length", std::to_string(body_.size()));
        handler_ = make_append_handler(context_, {}, parsed, request, caller);
        step(now);
    }

    /// Advances the append. Returns true once it has a response.
    bool run(Instant now) {
        if (step(now)) step(now);
        return handler_ == nullptr;
    }

    /// Returns the response's document, with the item's `number` and the facts from the head of the response in front.
    std::string result_json(size_t number) const {
        std::string json = fmt::format("{{\"item\":{},\"status\":{},", number, response_.status);
        for (const auto& [name, value] : response_.headers)
            if (name == "Retry-After") json += fmt::format("\"retry_after_s\":{},", value);
        return json.append(document_, 1, document_.size() - 2);  // without the opening brace and the newline
    }

    int status() const { return response_.status; }
    const std::string& document() const { return document_; }
    Instant deadline() const { return handler_ ? handler_->deadline() : kNever; }
    uint64_t buffered_bytes() const { return document_.size() + (handler_ ? handler_->buffered_bytes() : 0); }
    bool check_invariants() const {
        CHECK_EQ(handler_ != nullptr, document_.empty());
        return handler_ == nullptr || handler_->check_invariants();
    }

    void read_body(io::HttpId) override { is_reading_ = true; }
    void respond(io::HttpId, const io::HttpResponse& response, std::string body) override {
        response_ = response;
        document_ = std::move(body);
    }

    // The handler of an append polls no events and streams no response.
    bool take_event(io::HttpEvent&) override { return false; }
    void begin_response(io::HttpId, const io::HttpResponse&) override { CHECK(false); }
    void send_body(io::HttpId, std::string_view) override { CHECK(false); }
    void end_response(io::HttpId) override { CHECK(false); }
    void abort_response(io::HttpId) override { CHECK(false); }
    uint64_t queued_bytes(io::HttpId) override { return 0; }

private:
    /// Runs the handler once. Returns true if it has asked for the body and received it.
    bool step(Instant now) {
        if (handler_ && handler_->run(now)) handler_.reset();
        if (!handler_ || !is_reading_) return false;

        is_reading_ = false;
        io::HttpBodyChunk chunk{.id = {}, .bytes = std::string(body_), .is_last = true};
        handler_->on_body(chunk);
        return true;
    }

    Context context_;
    const std::string_view body_;
    HandlerPtr handler_;
    bool is_reading_ = false;
    io::HttpResponse response_;
    std::string document_;
};

HttpError too_large_error() {
    return {413,
            error(Errc::bad_input, Reason::too_large, fmt::format("the body exceeds {} bytes", kAppendListBytesMax),
                  "send large appends with POST /v1/records")};
}

/// Collects the body, runs all of its items side by side, and responds once each of them has a result.
///
/// Invariant: there are items only if the body is complete and the request as a whole has no error.
class AppendListHandler final : public RequestHandler {
public:
    AppendListHandler(Context& context, Middleware& middleware, io::HttpId id, const ParsedRequest& parsed,
                      const io::HttpRequest& request, std::string caller)
        : RequestHandler(context, id), middleware_(middleware), principal_(parsed.caller), caller_(std::move(caller)) {
        if (request.body_bytes.value_or(0) > kAppendListBytesMax)
            error_ = too_large_error();
        else
            context_.http.read_body(id_);
    }

    void on_body(io::HttpBodyChunk& chunk) override {
        if (chunk.parse_error != io::HttpParseError::none) error_ = body_error(chunk.parse_error);
        if (body_.size() + chunk.bytes.size() > kAppendListBytesMax) error_ = too_large_error();
        if (error_) return;

        body_ += chunk.bytes;
        if (!chunk.is_last) return context_.http.read_body(id_);

        // The items decode their bodies here, so that the middleware charges the resulting buffers.
        is_body_complete_ = true;
        const Result<std::vector<AppendListItem>> list = parse_append_list(body_);
        if (!list) {
            error_ = HttpError{list.error().reason == Reason::too_large ? 413 : 400, list.error()};
            return;
        }
        const Instant now = context_.clock.now();
        for (const AppendListItem& item : *list) add_item(item, now);
    }

    bool run(Instant now) override {
        if (!is_body_complete_ && now >= context_.append_queue.read_deadline())
            error_ = to_http_error(error(Errc::unavailable, "the gateway is shutting down"));
        if (error_) return respond_error(*error_);

        bool is_finished = is_body_complete_;
        for (Item& item : items_) is_finished &= item.run(now);
        return is_finished && respond_with_results();
    }

    Instant deadline() const override {
        Instant earliest = is_body_complete_ ? kNever : context_.append_queue.read_deadline();
        for (const Item& item : items_) earliest = std::min(earliest, item.deadline());
        return earliest;
    }
    uint64_t buffered_bytes() const override {
        uint64_t bytes = body_.size();
        for (const Item& item : items_) bytes += item.buffered_bytes();
        return bytes;
    }
    bool check_invariants() const override {
        CHECK_IMPLIES(!items_.empty(), is_body_complete_ && !error_);
        return std::ranges::all_of(items_, &Item::check_invariants);
    }

private:
    /// Starts an item, or gives it the error with which the gateway would have refused it as a request of its own.
    void add_item(const AppendListItem& source, Instant now) {
        ParsedRequest parsed;
        parsed.caller = principal_;
        std::optional<HttpError> refusal =
            parse_request("POST", fmt::format("/v1/records?{}", source.query), context_.clock.wall(), parsed);
        if (!refusal) refusal = authorize_item(parsed);
        // The request itself has been charged for the first item.
        if (!refusal && !items_.empty()) refusal = middleware_.admit_item(id_);

        Item& item = items_.emplace_back(context_, source.body);
        if (refusal)
            send_error(item, {}, *refusal);
        else
            item.start(parsed, caller_, now);
    }

    bool respond_with_results() {
        std::string results = "[";
        for (size_t index = 0; index < items_.size(); ++index) {
            const Item& item = items_[index];
            if (item.status() != 200) middleware_.count_rejected_item(id_, item.status(), item.document());
            results.append(index == 0 ? "" : ",").append(item.result_json(index + 1));
        }
        return respond_json(view::Json::object().add_serialized("results", results + "]"));
    }

    Middleware& middleware_;
    const std::shared_ptr<const Principal> principal_;
    const std::string caller_;
    std::string body_;
    bool is_body_complete_ = false;
    std::optional<HttpError> error_;
    std::deque<Item> items_;  // Their handlers refer to them, so they must not move.
};

}  // namespace

HandlerPtr make_append_list_handler(Context& context, Middleware& middleware, io::HttpId id,
                                    const ParsedRequest& parsed, const io::HttpRequest& request,
                                    const std::string& caller) {
    return std::make_unique<AppendListHandler>(context, middleware, id, parsed, request, caller);
}

}  // namespace raftd::gateway
