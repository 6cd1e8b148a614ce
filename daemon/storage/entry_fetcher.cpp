#include "daemon/storage/entry_fetcher.h"

#include <charconv>

#include "base/check.h"
#include "base/checksum.h"
#include "base/format.h"
#include "proto/frame.h"

namespace raftd::daemon {
namespace {
constexpr std::string_view kRangeNamePrefix = "entries-";
}

std::string range_name(Index first, Index last) { return fmt::format("{}{}-{}", kRangeNamePrefix, first, last); }

std::optional<RequestedRange> parse_range_name(std::string_view name) {
    if (!name.starts_with(kRangeNamePrefix)) return std::nullopt;
    name.remove_prefix(kRangeNamePrefix.size());

    uint64_t first = 0, last = 0;
    const char* end = name.data() + name.size();
    auto parsed = std::from_chars(name.data(), end, first);
    if (parsed.ec != std::errc() || parsed.ptr == end || *parsed.ptr != '-') return std::nullopt;
    parsed = std::from_chars(parsed.ptr + 1, end, last);
    if (parsed.ec != std::errc() || parsed.ptr != end) return std::nullopt;

    if (first == 0 || last < first) return std::nullopt;
    return RequestedRange{Index{first}, Index{last}};
}

bool EntryRange::append(const Slice& entries) {
    const LogPoint before = at;
    const size_t runs_before = runs.size(), configs_before = configs.size();
    if (validate_and_advance(entries)) {
        slices.push_back(entries);
        return true;
    }

    at = before;
    runs.resize(runs_before);
    configs.resize(configs_before);
    return false;
}

bool EntryRange::validate_and_advance(const Slice& entries) {
    EntryCursor cursor(entries.view());
    while (const EntryHeader* header = cursor.next()) {
        if (at.index >= to.index || check_continuity(at, *header) != EntryError::none ||
            check_body(*header, cursor.body()) != EntryError::none)
            return false;

        // The core needs the terms and the configurations of these entries, which the hole may have hidden.
        at = point_after(*header);
        if (runs.empty() || runs.back().term != at.term) runs.push_back({at.term, at.index});
        if (header->kind != EntryKind::membership) continue;
        if (auto config = decode_cluster_config(at.index, cursor.body())) configs.push_back(std::move(*config));
    }

    // The chain must arrive at the known end of the range. Only that proves that the entries are the right ones.
    return cursor.remaining() == 0 && (at.index != to.index || at == to);
}

void EntryFetcher::begin(NodeId from, EntryRange range) {
    CHECK(!is_busy());
    range_ = std::move(range);
    outcome_.reset();
    conn_ = peers_.dial_bulk(from);
    last_progress_at_ = context_.now;
}

void EntryFetcher::disconnect() {
    if (conn_ != io::kNoConn) peers_.close_bulk(std::exchange(conn_, io::kNoConn));
    range_.reset();
}

void EntryFetcher::finish(bool definitive, std::string reason) {
    Outcome outcome{
        .complete = reason.empty(), .definitive = definitive, .reason = std::move(reason), .range = *range_};
    disconnect();
    outcome_ = std::move(outcome);
}

void EntryFetcher::on_bulk_event(const Peers::BulkEvent& change) {
    if (change.conn != conn_ || !is_busy()) return;
    if (change.up) return send_request();
    conn_ = io::kNoConn;
    finish(false, "the connection was closed");
}

void EntryFetcher::send_request() {
    const std::string name = range_name(range_->at.index + 1, range_->to.index);
    peers_.request_file(conn_, ++request_id_, name, context_.options.transfer_chunk_bytes);
    last_progress_at_ = context_.now;
}

void EntryFetcher::on_frame(io::ConnId conn, const io::Frame& frame) {
    if (conn != conn_ || !is_busy()) return;

    proto::FileChunk chunk;
    const bool valid = static_cast<proto::FrameType>(frame.type) == proto::FrameType::file_chunk &&
                       proto::read_fixed(frame.bytes.view(), chunk) && chunk.request_id == request_id_;
    if (!valid) return finish(false, "unexpected response from the source");
    switch (static_cast<proto::FileCode>(chunk.code)) {
        case proto::FileCode::ok: break;
        case proto::FileCode::failed: return finish(true, "the source cannot read the entries");
        default: return finish(true, "the source does not have the entries");
    }

    // Copy the entries, because they may not be aligned within the frame.
    const Slice entries = Slice::copy_of(frame.bytes.suffix(proto::fixed_size(frame.bytes.view())).view());
    if (entries.empty() || checksum(entries.view()) != chunk.checksum)
        return finish(false, "checksum mismatch in a chunk");

    if (!range_->append(entries)) return finish(true, "the source's entries do not match the hash chain");
    if (range_->is_complete()) return finish(true, {});
    send_request();
}

Instant EntryFetcher::deadline() const { return is_busy() ? last_progress_at_ + context_.progress_timeout() : kNever; }

void EntryFetcher::tick(Instant now) {
    if (is_busy() && now >= deadline()) finish(false, "the request timed out");
}

}  // namespace raftd::daemon
