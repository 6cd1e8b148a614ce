#include "wal/segment.h"

#include <algorithm>

#include "base/checksum.h"
#include "base/codec.h"

namespace raftd::wal {

void SegmentIndex::add_entry(const LogPoint& before, Term term, bool is_config, uint64_t offset,
                             uint64_t group_offset) {
    if (term_runs.empty() || term_runs.back().term != term) term_runs.push_back({term, before.index + 1});
    if (is_config) configs.push_back({before.index + 1, offset, before.chain});
    if (seek_points.empty() || needs_seek_point || offset - seek_points.back().offset >= kSeekIntervalBytes)
        seek_points.push_back({before, offset, group_offset});
    needs_seek_point = false;
}

void SegmentIndex::add_hole(const LogPoint& from, const LogPoint& to) {
    auto add_run = [this](Term term, Index first) {
        if (term_runs.empty() || term_runs.back().term != term) term_runs.push_back({term, first});
    };
    if (to.index > from.index + 1) add_run(from.term, from.index + 1);
    add_run(to.term, to.index);
    needs_seek_point = true;  // lets later reads start after the hole
}

void SegmentIndex::truncate_after(Index last) {
    while (!seek_points.empty() && seek_points.back().before.index >= last) seek_points.pop_back();
    while (!term_runs.empty() && term_runs.back().first > last) term_runs.pop_back();
    while (!configs.empty() && configs.back().index > last) configs.pop_back();
}

void SegmentIndex::truncate_to(const LogPoint& base, const LogPoint& last) {
    truncate_after(last.index);
    // If the truncation point is inside a hole, the run for the last term was removed above.
    if (last.index > base.index && (term_runs.empty() || term_runs.back().term != last.term))
        term_runs.push_back({last.term, last.index});
}

uint64_t footer_bytes(const SegmentIndex& index) {
    return sizeof(FooterHeader) + index.seek_points.size() * sizeof(SeekPoint) +
           index.term_runs.size() * sizeof(TermRun) + index.configs.size() * sizeof(ConfigLocation);
}

std::vector<std::byte> encode_footer(uint64_t segment_id, const LogPoint& end, const SegmentIndex& index) {
    ByteWriter writer;
    FooterHeader header{};
    header.magic_version = kFooterMagic;
    header.segment_id = segment_id;
    header.end = end;
    header.seek_point_count = static_cast<uint32_t>(index.seek_points.size());
    header.term_run_count = static_cast<uint32_t>(index.term_runs.size());
    header.config_count = static_cast<uint32_t>(index.configs.size());

    writer.put(header);
    for (const SeekPoint& seek_point : index.seek_points) writer.put(seek_point);
    for (const TermRun& run : index.term_runs) writer.put(run);
    for (const ConfigLocation& location : index.configs) writer.put(location);
    return writer.take();
}

std::optional<Footer> decode_footer(ByteView bytes, SegmentKey key, const FooterLocation& location) {
    if (location.offset == 0 || bytes.size() != location.bytes || checksum(bytes, key.salt) != location.checksum)
        return std::nullopt;

    ByteReader reader(bytes);
    auto header = reader.get<FooterHeader>();
    if (header.magic_version != kFooterMagic || header.segment_id != key.id) return std::nullopt;

    Footer footer;
    footer.end = header.end;
    for (uint32_t i = 0; i < header.seek_point_count && reader.ok(); ++i)
        footer.index.seek_points.push_back(reader.get<SeekPoint>());
    for (uint32_t i = 0; i < header.term_run_count && reader.ok(); ++i)
        footer.index.term_runs.push_back(reader.get<TermRun>());
    for (uint32_t i = 0; i < header.config_count && reader.ok(); ++i)
        footer.index.configs.push_back(reader.get<ConfigLocation>());
    if (!reader.is_at_end()) return std::nullopt;
    return footer;
}

namespace {
/// Returns the last seek point that satisfies `is_before`, which must hold for a prefix of the vector.
template <class Early>
const SeekPoint* find_last_before(const std::vector<SeekPoint>& seek_points, Early is_before) {
    auto it = std::partition_point(seek_points.begin(), seek_points.end(), is_before);
    return it == seek_points.begin() ? nullptr : &*std::prev(it);
}
}  // namespace

const SeekPoint* seek_point_for_index(const std::vector<SeekPoint>& seek_points, Index index) {
    return find_last_before(seek_points, [&](const SeekPoint& seek_point) { return seek_point.before.index < index; });
}

const SeekPoint* seek_point_for_lsn(const std::vector<SeekPoint>& seek_points, Lsn lsn) {
    return find_last_before(seek_points,
                            [&](const SeekPoint& seek_point) { return seek_point.before.lsn_next <= lsn; });
}

const SeekPoint* seek_point_for_time(const std::vector<SeekPoint>& seek_points, LogTime time_ms) {
    return find_last_before(seek_points,
                            [&](const SeekPoint& seek_point) { return seek_point.before.timestamp_ms < time_ms; });
}

LogPoint lowest_base(const std::vector<Segment>& segments) {
    LogPoint lowest = segments.front().base;
    for (const Segment& segment : segments)
        if (segment.base.index < lowest.index) lowest = segment.base;
    return lowest;
}

void truncate_segments(std::vector<Segment>& segments, const LogPoint& point) {
    for (Segment& segment : segments) {
        if (segment.logical_end.index <= point.index) continue;
        segment.logical_end = segment.base.index < point.index ? point : segment.base;
    }
}

}  // namespace raftd::wal
