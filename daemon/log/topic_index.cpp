#include "daemon/log/topic_index.h"

#include <algorithm>

#include "snapshot/archive_reader.h"

namespace raftd::daemon {
namespace {

using snapshot::TopicQuery;
using snapshot::TopicRow;

constexpr size_t kRowsPerPage = 4096;
constexpr size_t kPagesMax = (32u << 20) / (kRowsPerPage * sizeof(TopicRow));
/// A row in memory grows up to these limits. A read of one of its records starts at its first entry.
constexpr uint64_t kRowEntriesMax = 64, kRowBytesMax = 256u << 10;
constexpr size_t kRowsPerSearch = 256, kArchivesPerSearch = 32;
/// Limits the work of a search for many topics. A lookup searches one page or one archive for one topic.
constexpr size_t kLookupsPerSearch = 1024;
constexpr uint64_t kRebuildReadBytes = 1u << 20;

/// Ranges must be added in order of their first entries, and may overlap. Only ranges that touch are joined, because a
/// single entry between two ranges can have megabytes.
void add_range(TopicRanges& found, const IndexRange& range) {
    if (!found.ranges.empty() && range.first <= found.ranges.back().last + 1)
        found.ranges.back().last = std::max(found.ranges.back().last, range.last);
    else
        found.ranges.push_back(range);
}

/// Returns true if one of `queries`, which are in order of topic, selects a record of `row`.
bool is_selected(const TopicRow& row, const TopicIndex::Queries& queries) {
    const auto query = std::ranges::lower_bound(queries, row.topic, {}, &TopicQuery::topic);
    return query != queries.end() && query->topic == row.topic && !query->is_after(row);
}

/// Returns true if a search may end with the selected `row`. A search for several topics may not, because their rows
/// overlap.
bool reaches_stop(const TopicRow& row, const TopicIndex::Queries& queries) {
    return queries.size() == 1 && row.end >= queries.front().stop;
}

}  // namespace

void TopicRanges::cut_after(Index last) {
    upto = std::min(upto, last);
    while (!ranges.empty() && ranges.back().first > last) ranges.pop_back();
    if (!ranges.empty()) ranges.back().last = std::min(ranges.back().last, last);
}

Lsn find_compact_before(const state::State& state, TopicId topic) {
    const state::PlanRow* row = state.has_plan() ? state.cleaning().plan()->find(topic) : nullptr;
    return row != nullptr ? row->compact_before : Lsn{};
}

void PatternExtent::add(const state::State& state, const state::NamedTopic& topic, Lsn trim_point) {
    const state::Loss own = state.loss_of(topic, trim_point);
    loss_end = std::max(loss_end, own.end);
    if (own.stamp > accepted_loss) loss.extend(own);
    if (topic.details.has_gaps != 0)
        compact_before = std::max(compact_before, find_compact_before(state, topic.record.id));

    // A topic without live records does not affect where a read starts or ends.
    const Lsn live = std::max(state::floor_of(topic, trim_point).lsn, topic.details.begin_lsn);
    if (live >= topic.details.end_lsn) return;
    begin = std::min(begin, live);
    end = std::max(end, topic.details.end_lsn);
    last_index = std::max(last_index, topic.record.last_index);
}

PatternExtent find_extent(const state::State& state, const Pattern& pattern, Lsn accepted_loss) {
    PatternExtent extent{.accepted_loss = accepted_loss, .begin = state.point().lsn_next};
    extent.work = state.topics().visit(pattern.literal(), [&](const state::NamedTopic& topic) {
        if (pattern.covers(topic.name)) extent.add(state, topic, state.trim_point());
    });
    return extent;
}

/// A background job for io::WorkQueue::read that searches archives until one of them has selected rows.
struct TopicIndex::ArchiveSearch {
    std::string dir;
    std::vector<snapshot::ArchiveInfo> archives;
    Queries queries;
    std::shared_ptr<snapshot::ArchiveCache> cache;
    TopicRanges found;
    std::optional<std::string> corrupt_archive;

    void run(io::Files& files) noexcept {
        for (size_t i = 0, lookups = 0; i < archives.size() && lookups < kLookupsPerSearch; ++i) {
            if (i == 1) drop_later_queries(files);
            const snapshot::ArchiveInfo& archive = archives[i];
            found.upto = archive.last();
            if (queries.empty()) continue;
            lookups += queries.size();

            const Result<void> searched = search(files, archive);
            if (!searched) {
                // The reader scans a file whose index cannot be read.
                found.ranges.push_back({archive.first(), archive.last()});
                if (searched.error().code == Errc::damaged) corrupt_archive = archive.name();
            }
            if (!found.ranges.empty()) return;
        }
    }
    /// Adds at most one range for each frame of `archive`, which is decoded as a whole. Adds nothing after an error.
    Result<void> search(io::Files& files, const snapshot::ArchiveInfo& archive) {
        TRY(reader, snapshot::ArchiveReader::open(files, dir, archive, cache.get()));
        TRY(rows, reader.find_topic_rows(queries));

        std::vector<IndexRange> by_frame(rows.empty() ? 0 : reader.frames().size(), {Index{UINT64_MAX}, Index{}});
        for (const TopicRow& row : rows) {
            IndexRange& range = by_frame[reader.frame_of(row.first)];
            range = {std::min(range.first, row.first), std::max(range.last, row.last())};
            if (!reaches_stop(row, queries)) continue;
            found.upto = row.last();
            break;
        }

        for (const IndexRange& range : by_frame)
            if (range.first <= range.last) add_range(found, range);
        return {};
    }
    /// A search for many interleaved topics would read most rows of every archive before their positions. This function
    /// therefore leaves the last archive to the next search, and drops the queries that start in that archive or later.
    void drop_later_queries(io::Files& files) {
        if (queries.size() < 2 || archives.size() < 4) return;
        if (queries.front().position == Position{}) return;  // the queries of a pattern have no positions
        Queries all_rows;
        for (const TopicQuery& query : queries) all_rows.push_back({query.topic});
        const auto rows = read_rows(files, archives.back(), all_rows);
        if (!rows) return;
        archives.pop_back();
        std::erase_if(queries, [&](const TopicQuery& query) {
            const auto first = std::ranges::lower_bound(*rows, query.topic, {}, &TopicRow::topic);
            return first != rows->end() && first->topic == query.topic && first->position <= query.position;
        });
    }
    Result<std::vector<TopicRow>> read_rows(io::Files& files, const snapshot::ArchiveInfo& archive,
                                            const Queries& selection) const {
        TRY(reader, snapshot::ArchiveReader::open(files, dir, archive, cache.get()));
        return reader.find_topic_rows(selection);
    }
};

void TopicIndex::Rows::add(const EntryHeader& header) {
    upto = Index{header.index};
    if (header.topic == kNoTopic) return;

    if (pages.empty() || pages.back().is_sorted) pages.emplace_back();
    pages.back().last = upto;

    std::vector<TopicRow>& rows = pages.back().rows;
    const bool is_adjacent = !rows.empty() && rows.back().topic == header.topic && rows.back().last() + 1 == upto;
    const bool can_extend = is_adjacent && rows.back().entry_count < kRowEntriesMax && rows.back().bytes < kRowBytesMax;
    if (can_extend) return rows.back().extend(TopicRow::of(header));
    rows.push_back(TopicRow::of(header));
    if (rows.size() == kRowsPerPage) sort_last_page();
}

void TopicIndex::Rows::sort_last_page() {
    std::sort(pages.back().rows.begin(), pages.back().rows.end());
    pages.back().is_sorted = true;
}

void TopicIndex::Rows::drop_first_page() {
    after = pages.front().last;
    pages.pop_front();
}

Index TopicIndex::archived_upto() const {
    return reader_.archives().empty() ? reader_.base().index : reader_.archives().back().last();
}

/// An installed snapshot replaces the state without applying the entries before it.
void TopicIndex::reset_if_state_replaced() {
    if (recent_.upto == state_.applied()) return;
    recent_ = Rows(state_.applied());
    rebuilt_.reset();
}

void TopicIndex::on_applied(const EntryHeader& header, const state::ApplyResult&) {
    // A gap means that an installed snapshot has replaced the state.
    if (Index{header.index} != recent_.upto + 1) {
        recent_ = Rows(Index{header.index - 1});
        rebuilt_.reset();
    }
    recent_.add(header);
}

void TopicIndex::end_turn() {
    reset_if_state_replaced();

    // Drop the rows that an archive has by now. At the limit on memory, give up the rebuild first and then the oldest
    // rows.
    if (recent_.pages.size() + (rebuilt_ ? rebuilt_->pages.size() : 0) > kPagesMax) rebuilt_.reset();
    while (!recent_.pages.empty() && (recent_.pages.size() > kPagesMax || recent_.pages[0].last <= archived_upto()))
        recent_.drop_first_page();

    // The rebuild is attempted only once, in the first turn.
    if (needs_rebuild_ && state_.topics().size() != 0 && context_.options.rebuild_topic_rows)
        rebuilt_.emplace(archived_upto());
    needs_rebuild_ = false;
    if (rebuilt_ && !is_reading_) rebuild();
}

/// Reads the next part of the log that was applied before startup, or finishes the rebuild.
void TopicIndex::rebuild() {
    // The rebuild is pointless once the archives cover its entries.
    if (archived_upto() >= recent_.after || context_.stopping) return rebuilt_.reset();

    if (rebuilt_->upto == recent_.after) {
        if (!rebuilt_->pages.empty()) rebuilt_->sort_last_page();
        std::move(rebuilt_->pages.rbegin(), rebuilt_->pages.rend(), std::front_inserter(recent_.pages));
        recent_.after = rebuilt_->after;
        return rebuilt_.reset();
    }

    is_reading_ = true;
    reader_.read_from_files({wal::ReadRequest::By::index, raw(rebuilt_->upto) + 1, kRebuildReadBytes, recent_.after},
                            ReadFrom::segments_or_archives,
                            [this](const wal::ReadResult& result) { on_rebuild_read(result); });
}

/// Gives up after an error. Readers then scan those entries until they are archived.
void TopicIndex::on_rebuild_read(const wal::ReadResult& result) {
    is_reading_ = false;
    if (!rebuilt_ || result.code != wal::ReadCode::ok) return rebuilt_.reset();
    EntryCursor cursor(result.entries.view());
    while (const EntryHeader* header = cursor.next()) rebuilt_->add(*header);
}

Index TopicIndex::skip_files(Index from, Lsn lsn, LogTime time_ms) const {
    // Skip the archives whose records are all too early.
    const auto& marks = state_.archives().marks();
    const auto after = std::partition_point(marks.begin(), marks.end(), [&](const state::ArchiveMark& mark) {
        return mark.lsn_first <= lsn || mark.timestamp_ms < time_ms;
    });
    if (after != marks.begin()) from = std::max(from, std::prev(after)->first);

    // Before the first archive, only the kept files have entries.
    const Index log_first = reader_.base().index + 1;
    if (from >= log_first) return from;
    const auto file = std::ranges::partition_point(reader_.kept_files(), [&](const snapshot::ArchiveInfo& each) {
        return each.last() < from || each.end.lsn_next <= lsn || each.end.timestamp_ms < time_ms;
    });
    return file == reader_.kept_files().end() ? log_first : std::clamp(file->first(), from, log_first);
}

void TopicIndex::find(const Queries& queries, std::function<void(TopicRanges)> callback) {
    reset_if_state_replaced();
    const Index base = reader_.base().index, from = queries.at(0).from;
    if (from > recent_.after) {
        ++counts.in_memory;
        callback(find_in_memory(queries));
    } else if (from <= base) {
        ++counts.in_kept_files;
        find_in_files(snapshot::find_overlapping(reader_.kept_files(), from, base), queries, std::move(callback));
    } else if (from <= archived_upto()) {
        ++counts.in_archives;
        find_in_files(snapshot::find_overlapping(reader_.archives(), from, archived_upto()), queries,
                      std::move(callback));
    } else {
        // Neither memory nor a file has rows for these entries, so the reader scans them all.
        ++counts.scans;
        callback({{{from, recent_.after}}, recent_.after});
    }
}

std::vector<TopicRow> TopicIndex::find_recent_rows(TopicId topic) {
    reset_if_state_replaced();
    const auto is_wanted = [&](const TopicRow& row) { return row.topic == topic && row.last() > archived_upto(); };
    std::vector<TopicRow> rows;
    for (const Rows::Page& page : recent_.pages) {
        const std::span<const TopicRow> candidates = page.is_sorted ? TopicQuery{topic}.select(page.rows) : page.rows;
        std::ranges::copy_if(candidates, std::back_inserter(rows), is_wanted);
    }
    return rows;
}

/// Returns the ranges of entries that match `queries` among the recent rows, which are in memory.
TopicRanges TopicIndex::find_in_memory(const Queries& queries) const {
    const auto is_before = [from = queries.front().from](const TopicRow& row) { return row.last() < from; };
    TopicRanges found;
    std::vector<TopicRow> rows;
    size_t lookups = 0, row_count = 0;

    for (const Rows::Page& page : recent_.pages) {
        if (page.last < queries.front().from) continue;

        // A full page is sorted by topic, and the last page is still in log order.
        rows.clear();
        if (page.is_sorted) {
            for (const TopicQuery& query : queries)
                std::ranges::copy(query.select(page.rows), std::back_inserter(rows));
            std::ranges::sort(rows, {}, &TopicRow::first);
        } else {
            std::copy_if(std::ranges::partition_point(page.rows, is_before), page.rows.end(), std::back_inserter(rows),
                         [&](const TopicRow& row) { return is_selected(row, queries); });
        }

        // A search ends early once it has found or looked up enough. The caller continues after `found.upto`.
        for (const TopicRow& row : rows) {
            add_range(found, {row.first, row.last()});
            found.upto = row.last();
            if (reaches_stop(row, queries)) return found;
        }
        found.upto = page.last;
        lookups += queries.size();
        row_count += rows.size();
        if (row_count >= kRowsPerSearch || lookups >= kLookupsPerSearch) return found;
    }

    found.upto = recent_.upto;
    return found;
}

void TopicIndex::find_in_files(std::span<const snapshot::ArchiveInfo> files, const Queries& queries,
                               std::function<void(TopicRanges)> callback) {
    const std::span searched = files.first(std::min(files.size(), kArchivesPerSearch));
    auto job = std::make_unique<ArchiveSearch>();
    job->dir = context_.dir.path + "/snapshot";
    job->archives.assign(searched.begin(), searched.end());
    job->queries = queries;
    job->cache = reader_.cache();

    auto on_done = [this, then = std::move(callback)](std::unique_ptr<ArchiveSearch> done) {
        if (done->corrupt_archive && reader_.is_live_file(*done->corrupt_archive))
            reader_.corrupt_files().insert(*done->corrupt_archive);
        then(std::move(done->found));
    };
    context_.world.worker.submit(io::WorkQueue::read, std::move(job), std::move(on_done));
}

}  // namespace raftd::daemon
