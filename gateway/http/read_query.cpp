#include "gateway/http/read_query.h"

#include <algorithm>
#include <charconv>

#include "base/format.h"
#include "base/key_scope.h"
#include "conf/units.h"
#include "gateway/http/middleware.h"
#include "view/location.h"

namespace raftd::gateway {
namespace {

using view::DataEncoding;
using view::Framing;
using FormatKind = RecordFormat::Kind;

constexpr uint64_t kDefaultRecordCount = 10;
constexpr std::string_view kAnyClusterPrefix = "any-@";

/// Removes a number below 2^53 from the front of `text`. Returns false if the text does not start with one.
bool consume_number(std::string_view& text, uint64_t& number) {
    const auto [end, parse_status] = std::from_chars(text.data(), text.data() + text.size(), number);
    text.remove_prefix(static_cast<size_t>(end - text.data()));
    return parse_status == std::errc() && number < uint64_t{1} << 53;
}

/// Removes "-" and an optional number from the front of `text`. Returns false if the text is malformed.
bool consume_bound(std::string_view& text, uint64_t& bound) {
    if (!text.starts_with('-')) return false;
    text.remove_prefix(1);
    return text.empty() || text.starts_with('-') || consume_number(text, bound);
}

}  // namespace

ReadQuery::ReadQuery(const ParsedRequest& parsed, const io::HttpRequest& request, int64_t now_ms)
    : is_single(parsed.route->operation == Operation::get_record) {
    const bool is_event_stream = accepts_event_stream(request, parsed.route);
    const std::string format = parsed.text("format");
    is_bare_record = is_single && format.empty();
    if (!format.empty() && format != "jsonl") record_format.kind = FormatKind::framed;
    if (format == "packed") record_format.kind = FormatKind::packed;
    if (is_event_stream) record_format.kind = FormatKind::event_stream;

    if (is_event_stream && !format.empty() && format != "jsonl")
        parse_error = bad_request(fmt::format("cannot use format={} with an event stream", format),
                                  "remove `format` or the Accept header");
    for (const char* name : {"data", "bytes"})
        if (parsed.has(name) && !format.empty() && format != "jsonl")
            parse_error = bad_request(fmt::format("`{}` applies only to format=jsonl", name));
    if (!is_event_stream && !request.header("last-event-id").empty())
        parse_error = bad_request("Last-Event-ID applies only to an event stream",
                                  "send `Accept: text/event-stream`, or pass the start as `from`");

    record_format.framing = view::find_framing(format).value_or(Framing::lines);
    record_format.encoding = view::find_encoding(parsed.text("data")).value_or(DataEncoding::automatic);

    tail.scope = parsed.scope();
    tail.allow_gaps = parsed.text("allow_gaps") != "false";
    tail.accepted_loss = Lsn{parsed.number("accepted_loss")};
    tail.as_of = Index{parsed.number("as_of")};
    tail.follow = is_event_stream || parsed.flag("follow");
    // An event stream with an end reads a range, although it waits for records that do not exist yet.
    const bool is_range = !parsed.flag("follow") && (!is_event_stream || parsed.has("to"));
    tail.omits_deleted = tail.allow_gaps && is_range && tail.scope.is_log();
    tail.linearizable = !parsed.flag("stale") && (!tail.follow || tail.omits_deleted);

    if (parsed.has("max_lag")) {
        if (!parsed.flag("stale") || tail.follow)
            parse_error = bad_request("`max_lag` applies only to stale reads without `follow`", "pass stale=true");
        tail.max_lag_ms = static_cast<uint32_t>(conf::parse_duration(parsed.text("max_lag"))->ms());
    }

    if (parsed.has("bytes")) record_format.bytes_max = parsed.number("bytes");
    if (parsed.has("count")) count = parsed.number("count");
    if (is_single)
        set_single(parsed.path_param, now_ms);
    else
        set_range(parsed);
    if (!tail.follow) count = std::min(count, tail.from.count().value_or(kUnbounded));
}

void ReadQuery::set_single(const std::string& text, int64_t now_ms) {
    const auto at = view::parse_location(text, now_ms);
    if (!at) {
        parse_error =
            bad_request(fmt::format("invalid {} `{}`", tail.scope.unit(), text.substr(0, 200)), at.error().hint);
        return;
    }

    tail.from = client::start_of_single_read(*at);
    tail.to = at->number();
    count = 1;
}

void ReadQuery::set_range(const ParsedRequest& parsed) {
    if (parsed.has("from") && parsed.has("last"))
        parse_error = bad_request("cannot combine `from` and `last`", "remove one of them");
    tail.from = From::last(parsed.has("last") ? parsed.number("last") : kDefaultRecordCount);
    // Without a start, a read that ends returns all that the log has, or the complete history of a topic or an error. A
    // pattern can count back from its end only with a key.
    if (tail.scope.is_pattern() && !parsed.has("last")) tail.from = Lsn{1};
    const bool reads_all = !tail.follow && !parsed.has("last");
    if (reads_all && tail.scope.is_topic()) tail.from = Position{1};
    if (reads_all && tail.scope.is_log()) tail.from = From::first();
    if (tail.from == From::last(0)) tail.from = From::end();
    if (parsed.has("from")) tail.from = parsed.locations.at("from");

    if (!parsed.has("to") || parsed.text("to") == "end") {
        if (parsed.has("to") && tail.follow) parse_error = bad_request("cannot use to=end when following the log");
        return;
    }

    const Location to = parsed.locations.at("to");
    if (!parsed.has("from") && tail.follow)
        parse_error = bad_request("`to` requires `from` in a read that follows the log",
                                  "pass from=first to start at the oldest record");
    if (to == Location::first())
        parse_error = bad_request("invalid value for `to`: expected a number, `end` or a time");
    to_ms = to.time_ms().value_or(kUnbounded);
    tail.to = to.number();
    if (to.time_ms() && client::is_reversed(tail.from, to)) parse_error = bad_request("`to` is before `from`");
}

std::string ReadQuery::id_suffix(uint64_t count_left) const {
    if (count_left == kUnbounded && to_ms == kUnbounded) return {};
    const auto text = [](uint64_t bound) { return bound == kUnbounded ? "-" : "-" + std::to_string(bound); };
    return text(count_left) + text(to_ms);
}

std::string ReadQuery::retry_id(int64_t now_ms) const {
    if (parse_error || (tail.from != From::end() && !tail.from.time_ms())) return {};
    const uint64_t start_ms = tail.from.time_ms().value_or(static_cast<uint64_t>(now_ms));
    return std::string(kAnyClusterPrefix) + std::to_string(start_ms) + id_suffix(count);
}

std::string ReadQuery::start_in_future_topic() {
    const Location start = tail.from.in_new_topic();
    if (tail.from == start) return {};
    tail.from = start;
    return std::string(kAnyClusterPrefix) + "0" + id_suffix(count);
}

void ReadQuery::set_source(const std::string& cluster, const Scope& source) {
    const Scope scope = with_record_key(source, tail.scope.record_key());
    record_format.scope = tail.scope = scope;
    if (record_format.kind != FormatKind::event_stream) return;
    record_format.id_prefix = scope.is_topic() ? fmt::format("{}.{}-", cluster, scope.id()) : cluster + "-";
    if (scope.is_pattern()) record_format.id_prefix = fmt::format("{}.{}p{}-", cluster, tail.accepted_loss, tail.as_of);
}

bool ReadQuery::resume(const std::string& id, const std::string& cluster) {
    const size_t prefix_bytes = id.find('-') + 1, cluster_bytes = id.find_first_of(".-");
    std::string_view rest = std::string_view(id).substr(prefix_bytes);
    const bool is_time = rest.starts_with('@');
    rest.remove_prefix(is_time);
    uint64_t number = 0;  // a time, or the position of the last record that the client has received
    bool is_valid = prefix_bytes != 0 && consume_number(rest, number);
    if (is_valid && !rest.empty()) is_valid = consume_bound(rest, count) && consume_bound(rest, to_ms) && rest.empty();

    if (!is_valid) {
        parse_error = bad_request(fmt::format("invalid Last-Event-ID `{}`", id.substr(0, 100)),
                                  "send the last event's ID exactly as it was received");
        return false;
    }

    if (id.substr(0, cluster_bytes) != cluster && !id.starts_with(kAnyClusterPrefix)) {
        parse_error = HttpError{
            409, error(Errc::conflict, "Last-Event-ID belongs to a different cluster, whose records may differ",
                       "GET /v1/records?from=first returns this cluster's records")};
        parse_error->error.reason = Reason::wrong_cluster;
        return false;
    }

    if (!id.starts_with(kAnyClusterPrefix) && !resume_topic(id.substr(cluster_bytes, prefix_bytes - cluster_bytes)))
        return false;

    tail.from = is_time ? From::unix_ms(number) : From::position(number + 1);
    if (!is_time && tail.to && Position{number} >= *tail.to) count = 0;
    return true;
}

/// `text` is the part of an event ID between the cluster and the position: ".TOPIC-", ".LOSSpINDEX-" or "-".
bool ReadQuery::resume_topic(std::string_view text) {
    uint64_t number = 0;
    if (text.starts_with('.')) {
        text.remove_prefix(1);
        if (!consume_number(text, number)) text = {};
    }

    if (tail.scope.is_pattern() && text.starts_with('p')) {
        text.remove_prefix(1);
        uint64_t as_of = 0;
        if (consume_number(text, as_of) && text == "-") {
            tail.accepted_loss = std::max(tail.accepted_loss, Lsn{number});
            tail.as_of = Index{as_of};
            return true;
        }
    }

    const Scope sent(TopicId{number});
    const bool has_other_id = tail.scope.id() != kNoTopic && tail.scope.id() != sent.id();
    const bool has_other_kind = tail.scope.is_pattern() || sent.is_topic() != tail.scope.is_topic();
    if (text != "-" || has_other_kind || has_other_id) {
        parse_error = bad_request("Last-Event-ID belongs to a stream with a different `topic` or `topic_id`",
                                  "resume a stream with its original URL");
        return false;
    }

    if (sent.is_topic()) tail.scope = {tail.scope.name(), sent.id()};
    return true;
}

}  // namespace raftd::gateway
