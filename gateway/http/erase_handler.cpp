// Implements POST /v1/erase. The gateway keeps no state about an erasure and draws no conclusions: it converts the
// leader's ticket to text and back, so a client can ask any gateway. See daemon/retention/erasure_judge.h.
#include "base/format.h"
#include "gateway/http/fiber_handler.h"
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

}  // namespace

Served serve_erase(FiberHandler& handler) {
    const ParsedRequest& request = handler.request;
    const Signer& signer = handler.signer();
    const std::string text = request.text("ticket");
    if (request.has("superseded") && text != "new")
        return bad_request("`superseded` requires `ticket=new`", "a ticket already states what it covers");

    pb::EraseRequest erase;
    erase.set_omits_superseded(request.text("superseded") == "false");
    if (request.has("ticket") && text != "new") {
        if (auto http_error = signer.check_cluster("ticket", text)) return *http_error;
        const std::optional<pb::ErasureTicket> ticket = parse_ticket(text.substr(signer.prefix().size()));
        if (!ticket) return bad_request("invalid value for `ticket`", "pass `new` or the `ticket` from a response");
        *erase.mutable_ticket() = *ticket;
    }

    TRY(state, client::request_erasure(handler, erase));
    if (!request.has("ticket")) return handler.respond_no_content();

    const pb::Erasure& erasure = state->erasure();
    const std::string ticket = signer.prefix() + format_ticket(erasure.ticket());
    const bool needs_operator = erasure.wait_ms() == proto::kWaitForOperatorMs;

    view::Json json = view::Json::object();
    view::add_erasure(json, erasure);
    return handler.respond(json.add("remnants", view::remnants_to_json(erasure))
                               .add("ticket", ticket)
                               .add("progress", erasure.progress())
                               .add("wait_ms", needs_operator ? std::nullopt : std::optional(erasure.wait_ms())));
}

}  // namespace raftd::gateway
