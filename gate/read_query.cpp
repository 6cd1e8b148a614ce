#include "gate/read_query.h"

#include <algorithm>
#include <charconv>

#include "conf/units.h"
#include "gate/requests.h"
#include "view/place.h"

namespace raftd::gate {
namespace {

using client::From;
using view::DataAs;
using view::Framing;
using Shape = RecordForm::Shape;

constexpr uint64_t kUsualCount = 10;
constexpr std::string_view kAnyClusterPrefix = "any-@";

/// Removes a number below 2^53 from the front of `text`. Returns false if the text does not start with one.
bool consume_number(std::string_view& text, uint64_t& number) {
    const auto [end, failed] = std::from_chars(text.data(), text.data() + text.size(), number);
    text.remove_prefix(static_cast<size_t>(end - text.data()));
    return failed == std::errc() && number < uint64_t{1} << 53;
}

/// Removes "-" and an optional number from the front of `text`. Returns false if the text starts otherwise.
bool consume_bound(std::string_view& text, uint64_t& bound) {
    if (!text.starts_with('-')) return false;
    text.remove_prefix(1);
    return text.empty() || text.starts_with('-') || consume_number(text, bound);
}

}  // namespace

ReadQuery::ReadQuery(const Call& call, const io::HttpRequest& request, int64_t now_ms)
    : is_single(call.route->does == Does::record) {
    const bool events = wants_events(request, call.route);
    const std::string format = call.text("format");
    if (!format.empty() && format != "jsonl") form.shape = Shape::framed;
    if (events) form.shape = Shape::events;
    if (events && !format.empty() && format != "jsonl")
        reject("format=" + format + " has no place in a stream of events", "leave out format, or Accept");
    form.framing = format == "nul"      ? Framing::nul
                   : format == "length" ? Framing::length
                   : format == "raw"    ? Framing::raw
                                        : Framing::lines;
    form.data = call.text("data") == "text"     ? DataAs::text
                : call.text("data") == "base64" ? DataAs::base64
                                                : DataAs::automatic;
    tail.follow = events || call.flag("follow");
    tail.linearizable = !call.flag("local") && !tail.follow;
    if (call.has("max_lag")) {
        if (!call.flag("local") || tail.follow) reject("max_lag is for local reads", "local=true");
        tail.max_lag_ms = static_cast<uint32_t>(conf::parse_duration(call.text("max_lag"))->ns / 1'000'000);
    }
    if (call.has("bytes")) form.bytes_max = call.number("bytes");
    if (call.has("count")) count = call.number("count");
    is_single ? set_single(call.item) : set_range(call, now_ms);
    if (tail.from == From::last_n && !tail.follow) count = std::min(count, tail.value);
}

void ReadQuery::reject(std::string what, std::string hint) {
    problem = Problem{400, error(Errc::bad_input, std::move(what), std::move(hint))};
}

void ReadQuery::set_single(const std::string& text) {
    uint64_t lsn = 0;
    const auto [end, failed] = std::from_chars(text.data(), text.data() + text.size(), lsn);
    if (failed != std::errc() || end != text.data() + text.size() || lsn == 0) {
        reject("`" + text.substr(0, 200) + "` is no LSN", "LSNs are numbers from 1 on");
        return;
    }
    tail.from = From::lsn;
    tail.value = lsn;
    tail.to = Lsn{lsn};
    count = 1;
}

void ReadQuery::set_range(const Call& call, int64_t now_ms) {
    if (call.has("from") && call.has("last"))
        reject("from and last both say where to begin", "leave out one of them");
    tail.from = From::last_n;
    tail.value = call.has("last") ? call.number("last") : kUsualCount;
    using Kind = view::LogPosition::Kind;
    if (call.has("from")) {
        const auto from = view::parse_place(call.text("from"), now_ms);
        tail.value = from->value;
        tail.from = from->kind == Kind::lsn     ? From::lsn
                    : from->kind == Kind::first ? From::first
                    : from->kind == Kind::end   ? From::end
                                                : From::time_ms;
    }
    if (!call.has("to") || call.text("to") == "end") {
        if (call.has("to") && tail.follow) reject("to=end stops at the last record, and following goes on");
        return;
    }
    if (!call.has("from")) reject("to needs from: where to begin", "from=first");
    const auto to = view::parse_place(call.text("to"), now_ms);
    if (to->kind == Kind::first) reject("to needs an LSN, end, or a time");
    if (to->kind == Kind::time) to_ms = to->value;
    if (to->kind == Kind::lsn) tail.to = Lsn{to->value};
    const bool backwards = (tail.from == From::lsn && tail.to && raw(*tail.to) < tail.value) ||
                           (tail.from == From::time_ms && to_ms < tail.value);
    if (backwards) reject("to is before from");
}

std::string ReadQuery::id_suffix(uint64_t count_left) const {
    if (count_left == kUnbounded && to_ms == kUnbounded) return {};
    const auto text = [](uint64_t bound) { return bound == kUnbounded ? "-" : "-" + std::to_string(bound); };
    return text(count_left) + text(to_ms);
}

std::string ReadQuery::retry_id(int64_t now_ms) const {
    if (problem || (tail.from != From::end && tail.from != From::time_ms)) return {};
    const uint64_t start_ms = tail.from == From::end ? static_cast<uint64_t>(now_ms) : tail.value;
    return std::string(kAnyClusterPrefix) + std::to_string(start_ms) + id_suffix(count);
}

bool ReadQuery::resume(const std::string& id) {
    const size_t prefix_bytes = id.find('-') + 1;
    std::string_view rest = std::string_view(id).substr(prefix_bytes);
    const bool is_time = rest.starts_with('@');
    rest.remove_prefix(is_time);
    uint64_t position = 0;
    if (prefix_bytes == 0 || !consume_number(rest, position) ||
        !(rest.empty() || (consume_bound(rest, count) && consume_bound(rest, to_ms) && rest.empty()))) {
        reject("invalid Last-Event-ID `" + id.substr(0, 100) + "`",
               "send the ID of the last event unchanged");
        return false;
    }
    if (id.substr(0, prefix_bytes) != form.id_prefix && !id.starts_with(kAnyClusterPrefix)) {
        problem =
            Problem{409, error(Errc::conflict,
                               "Last-Event-ID is of another cluster: this one may have other records there",
                               "GET /v1/records?from=first shows what is there")};
        problem->error.reason = Reason::wrong_cluster;
        return false;
    }
    tail.from = is_time ? From::time_ms : From::lsn;
    tail.value = is_time ? position : position + 1;
    if (!is_time && tail.to && position >= raw(*tail.to)) count = 0;
    return true;
}

}  // namespace raftd::gate
