// `raftctl append --resolve PRODUCER:SEQUENCE[-LAST][@CLUSTER][/EPOCH]` looks up batches whose outcome was unknown.
// Sequence numbers are reused by the next run of a named producer, and by a restored or recovered cluster. The suffix
// therefore names the sender's cluster and epoch.
#include <charconv>
#include <numeric>

#include "base/format.h"
#include "cli/cluster/connect.h"

namespace raftd::cli {
namespace {

using client::SequenceStatus;

constexpr size_t kClusterDigits = 8;
constexpr uint64_t kRangeBatchesMax = 65'536;  // the limit of --in-flight

/// Returns the start of the ID of the cluster to which `admin` is connected.
std::string abbreviate_cluster(const client::Admin& admin) {
    return to_hex(admin.cluster().id.value_or(ClusterId{})).substr(0, kClusterDigits);
}

struct SequenceRange : client::BatchRange {
    std::string cluster;  // the start of the ID of the sender's cluster; empty to accept any cluster
};

std::optional<SequenceRange> parse_sequence_range(const std::string& text) {
    const size_t colon = text.rfind(':');
    if (colon == std::string::npos || colon == 0) return std::nullopt;

    SequenceRange range;
    range.producer = text.substr(0, colon);
    const char *pos = text.data() + colon, *end = text.data() + text.size();
    // Reads the number after `separator`, if that comes next. Sequence numbers and epochs start at 1.
    const auto read_number = [&](char separator, auto& number) {
        if (pos == end || *pos != separator) return true;
        const auto [next, ec] = std::from_chars(pos + 1, end, number);
        pos = next;
        return ec == std::errc() && number != 0;
    };

    if (!read_number(':', range.first)) return std::nullopt;
    range.last = range.first;
    if (!read_number('-', range.last) || range.last < range.first) return std::nullopt;

    if (pos != end && *pos == '@') {
        const char* cluster_end = std::find(pos, end, '/');
        range.cluster.assign(pos + 1, cluster_end);
        if (range.cluster.size() != kClusterDigits) return std::nullopt;
        pos = cluster_end;
    }
    if (!read_number('/', range.epoch) || pos != end) return std::nullopt;
    return range;
}

std::string format_committed_lsns(const SequenceStatus& resolution) {
    if (resolution.count == 0) return "committed, but the batch's LSN is no longer known";

    const auto range = [&](const char* unit, uint64_t first) {
        return resolution.count == 1 ? fmt::format("{} {}", unit, first)
                                     : fmt::format("{}s {} to {}", unit, first, first + resolution.count - 1);
    };
    return "committed at " + range("LSN", raw(resolution.first_lsn.value_or(Lsn{}))) +
           (resolution.first_position ? ", " + range("position", raw(*resolution.first_position)) : "");
}

std::string format_resolution(const SequenceStatus& batch) {
    switch (batch.status) {
        case ResolutionStatus::committed: return format_committed_lsns(batch);
        case ResolutionStatus::aborted: return "aborted: the batch is not in the log and never will be";
        case ResolutionStatus::pending:
            return "pending: the batch is not in the log, but a process that uses this producer can still "
                   "send it";
        case ResolutionStatus::forgotten:
            return "forgotten: the cluster no longer knows whether the batch was committed, but it cannot be "
                   "committed later";
    }
    return "?";
}

/// Returns the outcome of the command: unknown if that of any batch is, and otherwise `not_found` if any was aborted.
Errc combined_outcome(const std::vector<SequenceStatus>& resolutions) {
    Errc outcome = Errc::ok;
    for (const SequenceStatus& batch : resolutions) {
        if (batch.status == ResolutionStatus::aborted)
            outcome = Errc::not_found;
        else if (batch.status != ResolutionStatus::committed)
            return Errc::unknown;
    }
    return outcome;
}

Json resolution_to_json(const SequenceRange& range, uint64_t sequence, const SequenceStatus& resolution) {
    Json json = Json::object()
                    .add("producer", range.producer)
                    .add("sequence", sequence)
                    .add("outcome", client::status_name(resolution.status))
                    .add("lsn", null_if_empty(raw(resolution.first_lsn.value_or(Lsn{}))))
                    .add("count", null_if_empty(resolution.count));
    if (resolution.first_position) json.add("position", *resolution.first_position);
    return json;
}

Report report_resolutions(const SequenceRange& range, const std::vector<SequenceStatus>& batches) {
    std::vector<size_t> offsets(batches.size());
    std::iota(offsets.begin(), offsets.end(), size_t{0});
    const auto batch_to_json = [&](size_t at) { return resolution_to_json(range, range.first + at, batches[at]); };
    const bool is_single = range.first == range.last;
    Report report = is_single ? Report(batch_to_json(0)) : Report::list("batches", offsets, batch_to_json);
    for (const size_t at : offsets)
        report.line("{}{}", is_single ? "" : std::to_string(range.first + at) + "  ", format_resolution(batches[at]));
    return report.set_outcome(combined_outcome(batches));
}

}  // namespace

std::string session_suffix(const client::Admin& admin, uint32_t epoch) {
    return "@" + abbreviate_cluster(admin) + (epoch == 0 ? "" : fmt::format("/{}", epoch));
}

Result<Report> append_resolve(const Context& context, const std::string& argument) {
    auto range = parse_sequence_range(argument);
    if (!range)
        return error(Errc::bad_input,
                     fmt::format("invalid batch `{}`: expected PRODUCER:SEQUENCE[-LAST][@CLUSTER][/EPOCH], such as "
                                 "job:42 or 17:42-45/3; remove a suffix .EPOCH, or use --resume",
                                 argument),
                     "raftctl append --resolve 17:42");
    if (range->last - range->first >= kRangeBatchesMax)
        return error(Errc::bad_input, fmt::format("a range can have at most {} batches", kRangeBatchesMax));

    TRY(connection, connect(context));
    if (!range->cluster.empty() && range->cluster != abbreviate_cluster(connection.admin))
        return error(Errc::unknown, "the batch was sent to another cluster, whose numbers this one may have reused",
                     "look for the records with `raftctl tail`, or omit the @ suffix if this cluster was recovered "
                     "from that one and no client has appended to it");

    TRY(batches, connection.admin.resolve(*range));
    return report_resolutions(*range, batches);
}

}  // namespace raftd::cli
