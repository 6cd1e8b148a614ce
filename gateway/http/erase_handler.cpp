// Implements POST /v1/erase. The gateway keeps no state about an erasure and draws no conclusions: it converts the
// leader's ticket to text and back, so a client can ask any gateway. See daemon/retention/erasure_judge.h.
#include "base/format.h"
#include "gateway/http/control_handler.h"
#include "proto/erasure.h"
#include "view/erasure.h"

namespace raftd::gateway {
namespace {

/// Returns the part of a ticket's text that follows the cluster's prefix.
std::string format_ticket(const pb::ErasureTicket& ticket) {
    return fmt::format("{}.{}.{}", ticket.index(), ticket.before(), ticket.omits_superseded() ? "dead" : "all");
}

/// Returns the ticket for which format_ticket() has returned `text`, or std::nullopt if there is none.
std::optional<pb::ErasureTicket> parse_ticket(const std::string& text) {
    const size_t first = text.find('.'), last = text.rfind('.');
    if (first == last) return std::nullopt;

    pb::ErasureTicket ticket;
    ticket.set_index(parse_id(text.substr(0, first)));
    ticket.set_before(parse_id(text.substr(first + 1, last - first - 1)));
    ticket.set_omits_superseded(text.substr(last + 1) == "dead");
    if (format_ticket(ticket) != text) return std::nullopt;
    return ticket;
}

class EraseHandler final : public ControlHandler {
public:
    using ControlHandler::ControlHandler;

private:
    std::optional<HttpError> start() override {
        const std::string text = request_.text("ticket");
        if (request_.has("superseded") && text != "new")
            return bad_request("`superseded` requires `ticket=new`", "a ticket already states what it covers");

        pb::Request request;
        pb::EraseRequest& erase = *request.mutable_erase();
        erase.set_omits_superseded(request_.text("superseded") == "false");
        if (!request_.has("ticket") || text == "new") return start_change(request);

        if (auto http_error = signer_->check_cluster("ticket", text)) return http_error;
        const std::optional<pb::ErasureTicket> ticket = parse_ticket(text.substr(signer_->prefix().size()));
        if (!ticket) return bad_request("invalid value for `ticket`", "pass `new` or the `ticket` from a response");
        *erase.mutable_ticket() = *ticket;
        return start_change(request);
    }

    bool respond_success(LeaderResponse response, Instant /*now*/) override {
        if (!request_.has("ticket")) return respond_no_content();

        const pb::Erasure& erasure = response.message->retained().erasure();
        std::optional<std::string> ticket;
        if (erasure.has_ticket()) ticket = signer_->prefix() + format_ticket(erasure.ticket());
        const bool needs_operator = erasure.wait_ms() == proto::kWaitForOperatorMs;

        view::Json json = view::Json::object();
        view::add_erasure(json, erasure);
        return respond_json(json.add("remnants", view::remnants_to_json(erasure))
                                .add("ticket", ticket)
                                .add("progress", erasure.progress())
                                .add("wait_ms", needs_operator ? std::nullopt : std::optional(erasure.wait_ms())));
    }
};

}  // namespace

HandlerPtr make_erase_handler(Context& context, io::HttpId id, const ParsedRequest& parsed, const std::string& caller) {
    return std::make_unique<EraseHandler>(context, id, parsed, caller);
}

}  // namespace raftd::gateway
