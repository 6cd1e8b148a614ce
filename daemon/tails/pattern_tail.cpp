#include "daemon/tails/pattern_tail.h"

#include <algorithm>

namespace raftd::daemon {
namespace {

constexpr uint64_t kBudgetPerWork = 32;    // in bytes; a turn visits about 65,000 topics, or those of one pattern
constexpr uint64_t kTopicsPerRecord = 64;  // scanning a record is assumed to cost as much as visiting this many topics
constexpr uint64_t kBudgetPerQuery = 64;   // in bytes, for each topic in a search of the index
/// A scan continues while it examines at most this many bytes for each byte that matches. The index of many interleaved
/// topics has up to a third of the size of their entries.
constexpr uint64_t kScanRatioMax = 4;
/// Limits the memory of a tail and the work of a search. A tail with unread batches in more topics scans the log.
constexpr size_t kPatternTopicsMax = 4096;

}  // namespace

using proto::TailCode;
using proto::TailFrom;

PatternTail::PatternTail(TailContext& shared, const TailRequest& request, Pattern pattern, Lsn accepted_loss,
                         Index as_of)
    : FilteredTail(shared, request),
      pattern_(std::move(pattern)),
      from_(request.open.from),
      from_value_(request.open.value),
      to_(Lsn{request.open.to_lsn}),
      accepted_loss_(accepted_loss),
      as_of_(as_of) {}

void PatternTail::seek(uint64_t&) {
    const Lsn log_end = state_.point().lsn_next;

    // A new reader disregards the deletions so far. One that resumes presents the entry at which its read began.
    if (as_of_ == Index{}) as_of_ = state_.applied();
    deletions_checked_ = as_of_;

    next_lsn_ = Lsn{from_ == TailFrom::lsn ? from_value_ : 1};
    if (from_ == TailFrom::end) next_lsn_ = log_end;
    if (from_ == TailFrom::lsn && next_lsn_ >= log_end && !follows_) return end_at(TailCode::beyond_end, log_end - 1);
    is_start_open_ = from_ == TailFrom::first || from_ == TailFrom::time_ms;
    if (from_ == TailFrom::time_ms) time_ms_ = from_value_;

    if (!follows_) stop_ = log_end;
    if (to_ != Lsn{} && to_ < stop_) stop_ = to_ + 1;
    start_streaming(Index{1});
}

bool PatternTail::serve(uint64_t& budget) {
    while (is_streaming() && send_capacity() != 0) {
        if (budget == 0) return true;
        if (!check_losses(budget)) return false;

        // Skip what cannot have a requested record. At the end of the log, only a start time that is still ahead keeps
        // the start open.
        if (!is_in_extent_) skip_to_extent(budget);
        next_ = shared_.topic_index.skip_files(next_, next_lsn_, LogTime{time_ms_});
        if (!is_scanning_) advance_past_files();
        if (next_ > listed_upto_) topics_ = std::vector<TopicId>();
        if (next_ > state_.applied()) {
            advance(state_.point());
            is_start_open_ = time_ms_ != 0;
        }

        report_progress();
        if (is_finished())
            finish(budget);
        else if (next_ > state_.applied() || credit_ == 0 || is_lingering())
            return false;
        else
            read_next(budget);
    }
    return false;
}

void PatternTail::finish(uint64_t&) { end_at(TailCode::end, last_lsn()); }

void PatternTail::read_next(uint64_t& budget) {
    // A search may also replace the rest of a scan.
    const bool is_in_scan = is_scanning_ && !found_.ranges.empty() && next_ <= found_.ranges.back().last;
    if (next_ > found_.upto || (is_in_scan && should_search()))
        find_ranges(budget);
    else
        read_ranges(budget);
}

void PatternTail::restart(const state::LsnRange& lsns) {
    next_lsn_ = lsns.begin;
    stop_ = lsns.end;
    reported_lsn_ = {};
    is_start_open_ = true;
    is_in_extent_ = false;
    extent_version_ = {};

    // The first read is a scan, which finds the entry for the LSN.
    examined_bytes_ = matched_bytes_ = 0;
    listed_upto_ = {};
    resume_scan();
    start_streaming(Index{1});
}

void PatternTail::resume_scan() {
    is_scanning_ = true;
    is_located_ = false;
    found_ = {};
}

void PatternTail::visit_topics(uint64_t& budget, const std::function<void(const state::NamedTopic&)>& visitor) const {
    if (only_topic_ != kNoTopic) {
        if (const std::optional<state::NamedTopic> topic = state_.topics().describe(only_topic_)) visitor(*topic);
        return;
    }
    const uint64_t work = state_.topics().visit(pattern_.literal(), [&](const state::NamedTopic& topic) {
        if (pattern_.covers(topic.name)) visitor(topic);
    });
    budget -= std::min(budget, work * kBudgetPerWork);
}

void PatternTail::update_extent(uint64_t& budget) {
    const std::pair now(shared_.floors_changed(), shared_.trim_point());
    if (extent_version_ == now) return;
    extent_version_ = now;
    extent_ = {.accepted_loss = accepted_loss_, .begin = state_.point().lsn_next};
    visit_topics(budget, [&](const state::NamedTopic& topic) { extent_.add(state_, topic, now.second); });
}

void PatternTail::accept_losses(uint64_t& budget) {
    update_extent(budget);
    accepted_loss_ = std::max(accepted_loss_, extent_.loss.stamp);
    clipped_end_ = std::max(clipped_end_, extent_.loss_end);
}

/// Returns true if the files lack unread records because of trims that this member has yet to apply again after a
/// restart, and only the stamps of those trims can tell whether the client has accepted them.
bool PatternTail::lacks_stamps() const {
    const Lsn trim_point = shared_.trim_point();
    const bool is_unapplied = trim_point > std::max(state_.trim_point(), next_lsn_);
    return is_unapplied && !is_start_open_ && accepted_loss_ > next_lsn_;
}

/// Moves the end of the tail to the end of the log if compaction has passed it, unless the client has set the end. The
/// records that supersede the omitted ones would otherwise not be sent.
void PatternTail::extend_past_compaction(uint64_t& budget) {
    if (is_counting_) return;
    if (to_ != Lsn{} || !state_.has_plan()) return;
    // Compaction does not go beyond the plan, so the topics need not be visited.
    if (state_.cleaning().plan()->upto.lsn <= stop_) return;
    update_extent(budget);
    if (extent_.compact_before > stop_) stop_ = state_.point().lsn_next;
}

bool PatternTail::check_deletions() {
    const state::DeletedTopics::Reader reader{next_lsn_, stop_, deletions_checked_, accepted_loss_};
    const Lsn stamp = state_.retention().deleted_topics().find_loss(pattern_, reader).stamp;
    deletions_checked_ = std::max(deletions_checked_, state_.applied());
    if (stamp != Lsn{}) end_at(TailCode::trimmed, stamp);
    return stamp == Lsn{};
}

/// Returns true if the tail may skip the entries that files omit after its position. Otherwise ends the tail.
bool PatternTail::check_losses(uint64_t& budget) {
    if (is_finished()) return true;

    // A tail that has not found its first record yet has missed nothing, so it accepts all losses so far.
    if (is_start_open_) accept_losses(budget);

    extend_past_compaction(budget);
    if (!check_deletions()) return false;

    // Before the gapless point, the files may omit dead records, so only the loss ends can reveal a loss. From there
    // on, add_batch() sees every dead record.
    if (shared_.is_lagging_at(next_lsn_) || lacks_stamps()) {
        end(TailCode::lagging);
    } else if (next_lsn_ < shared_.gapless_lsn() || !sees_dead_records_) {
        update_extent(budget);
        if (has_unaccepted_loss()) end_at(TailCode::trimmed, extent_.loss.stamp);
    }
    return !is_done_;
}

/// Limits the scan of the applied entries to those from the first to the last live record of the matching topics,
/// unless the scan has to tell whether a lost record was requested. Requires that the tail has not computed its extent
/// in an earlier turn.
void PatternTail::skip_to_extent(uint64_t& budget) {
    const Lsn log_end = state_.point().lsn_next;
    const uint64_t records_left = log_end - std::min(next_lsn_, log_end);

    // Visiting the topics is not worthwhile if few records remain. In particular, a gateway that is short of memory
    // reopens its followers after every append.
    const bool is_near_end =
        next_lsn_ >= shared_.gapless_lsn() && records_left <= state_.topics().size() / kTopicsPerRecord;
    Index last = state_.applied();
    if (!is_near_end) update_extent(budget);
    if (!is_near_end && !has_unaccepted_loss()) {
        next_lsn_ = std::max(next_lsn_, std::min(extent_.begin, stop_));
        last = extent_.last_index;
    }
    found_ = {{{Index{1}, last}}, state_.applied()};
    is_in_extent_ = true;
    locate_in_memory();
}

void PatternTail::locate_in_memory() {
    const LogBuffer& buffer = shared_.replica.buffer();
    std::optional<Index> start = time_ms_ != 0 ? buffer.index_at(LogTime{time_ms_}) : std::nullopt;
    if (!start) start = buffer.index_of(next_lsn_);
    if (next_lsn_ >= state_.point().lsn_next) start = state_.applied() + 1;
    if (start) next_ = std::min(*start, state_.applied() + 1);
}

/// Records that the tail has handled all entries up to `point`.
void PatternTail::advance(const LogPoint& point) {
    next_lsn_ = std::max(next_lsn_, std::min(point.lsn_next, stop_));
    if (point.timestamp_ms < LogTime{time_ms_})
        start_min_ = point.lsn_next;
    else
        time_ms_ = 0;
}

/// Advances to the last boundary of a file before `next_`, so that the tail makes progress and reaches its stop even if
/// it reads no entries. Requires that check_losses() has just succeeded, because the files may omit lost records.
void PatternTail::advance_past_files() {
    const LogReader& reader = shared_.reader;
    const Index handled = next_ - 1;
    const snapshot::ArchiveInfo* file =
        snapshot::find_archive(handled <= reader.base().index ? reader.kept_files() : reader.archives(), handled);
    if (file != nullptr) advance(file->last() == handled ? file->end : file->before);
}

/// Returns true if the index is likely to be cheaper than a scan for the entries from `next_` on.
bool PatternTail::should_search() const {
    // Only a scan finds the first LSN of the requested time, on which the report of earlier losses depends.
    if (time_ms_ != 0 || next_ <= scan_upto_) return false;
    // A search has to visit the topics, which a tail that follows the log must not do for each append.
    if (shared_.reader.is_in_memory(next_) && state_.applied() - next_ < state_.topics().size()) return false;
    return examined_bytes_ > matched_bytes_ * kScanRatioMax;
}

void PatternTail::find_ranges(uint64_t& budget) {
    if (next_ > listed_upto_ && should_search()) list_topics(budget);
    is_scanning_ = !should_search();
    if (is_scanning_) return select_all_entries();

    is_located_ = true;
    found_ = {};
    budget -= std::min(budget, topics_.size() * kBudgetPerQuery);
    if (topics_.empty()) {
        found_.upto = listed_upto_;
    } else if (!shared_.topic_index.needs_files(next_)) {
        search({});
    } else {
        queue_file_search([this](std::function<void()> on_done) {
            // The files may have changed while the tail has waited.
            next_ = shared_.topic_index.skip_files(next_, next_lsn_);
            if (next_ > listed_upto_ || !shared_.topic_index.needs_files(next_)) return false;
            search(std::move(on_done));
            return true;
        });
    }
}

/// Lists the matching topics for the applied entries from `next_` on. A topic is listed even if all its records are
/// dead, because add_batch() has to see those. A topic that is created later has no batch among these entries.
void PatternTail::list_topics(uint64_t& budget) {
    std::vector<TopicId> topics;
    Index last{};
    visit_topics(budget, [&](const state::NamedTopic& topic) {
        if (topic.record.last_index >= next_) {
            topics.push_back(topic.record.id);
            last = std::max(last, topic.record.last_index);
        }
    });

    if (topics.size() > kPatternTopicsMax) {
        scan_upto_ = state_.applied();
        return;
    }

    // The files after the last batch are not searched, because the next list is empty.
    std::ranges::sort(topics);
    topics_ = std::move(topics);
    listed_upto_ = topics_.empty() ? state_.applied() : std::min(last, state_.applied());
}

void PatternTail::search(std::function<void()> on_done) {
    TopicIndex::Queries queries;
    for (TopicId topic : topics_) queries.push_back({.topic = topic, .from = next_});
    ++shared_.topic_index.counts.by_patterns;
    search_index(queries, listed_upto_, std::move(on_done));
}

/// Reads by index, except that the first read looks up the requested time or LSN.
void PatternTail::read_range_from_files(Index last) {
    using By = wal::ReadRequest::By;
    if (is_located_) return FilteredTail::read_range_from_files(last);
    is_located_ = true;
    if (time_ms_ != 0) return read_any_files({By::time_ms, time_ms_, UINT64_MAX, last}, next_);
    read_any_files({By::lsn, raw(next_lsn_), UINT64_MAX, last, raw(last_requested_lsn())}, next_);
}

void PatternTail::on_unreadable() {
    if (is_scanning_) return end(TailCode::damaged);

    // The index has no LSNs, so the unreadable range may be after the stop. A scan from the last known LSN decides.
    resume_scan();
    scan_upto_ = state_.applied();
    start_streaming(Index{1});
}

bool PatternTail::revalidate() {
    uint64_t no_budget = 0;
    return check_losses(no_budget);
}

bool PatternTail::filter(const LogPoint& before, const std::vector<Slice>& entries, Frame& frame) {
    uint64_t previous_chain = before.chain;
    advance(before);
    for (const Slice& slice : entries)
        for (EntryCursor cursor(slice.view()); const EntryHeader* header = cursor.next();) {
            if (!add_batch(*header, previous_chain, cursor.entry(), frame)) return false;
            // The ranges from the index tell nothing about how much of the log matches.
            if (is_scanning_) examined_bytes_ += cursor.entry().size();
            advance(point_after(*header));
            previous_chain = header->chain;
            next_ = Index{header->index} + 1;
            if (is_finished() || frame.bytes >= frame.bytes_max) return false;
        }
    return true;
}

/// Adds the entry to `frame` if it has a requested record. Returns false if the tail has ended because of a loss.
bool PatternTail::add_batch(const EntryHeader& header, uint64_t previous_chain, ByteView entry, Frame& frame) {
    const Lsn first{header.lsn_first};
    const Lsn wanted = std::max(first, next_lsn_);
    const Lsn stop = std::min(first + header.record_count, stop_);
    if (header.topic == kNoTopic || wanted >= stop || header.timestamp_ms < time_ms_) return true;

    if (only_topic_ != kNoTopic && header.topic != only_topic_) return true;
    const std::optional<state::NamedTopic> topic = state_.topics().describe(header.topic);
    if (!topic || !pattern_.covers(topic->name)) return true;

    // A requested record that is dead is a loss, unless the client has accepted it. The batches before it are still
    // delivered.
    const Lsn trim_point = shared_.trim_point();
    const Lsn live = std::max(wanted, first + state::floor_of(*topic, trim_point).count_dead(header));
    if (live > wanted && state_.loss_of(*topic, trim_point).stamp > accepted_loss_) {
        send(frame);
        frame.batches.clear();
        uint64_t no_budget = 0;
        update_extent(no_budget);
        end_at(TailCode::trimmed, extent_.loss.stamp);
        return false;
    }
    if (live >= stop) return true;

    if (is_scanning_) matched_bytes_ += entry.size();
    return take_batch(header, entry,
                      {visible_chain(previous_chain), static_cast<uint32_t>(live - first), topic->details.has_gaps},
                      frame);
}

bool PatternTail::take_batch(const EntryHeader& header, ByteView entry, proto::PatternBatch description, Frame& frame) {
    frame.descriptions.put(description);
    frame.topics.push_back(header.topic);
    frame.batches.push_back(entry);
    frame.bytes += entry.size();
    is_start_open_ = false;
    return true;
}

void PatternTail::report_progress() {
    const bool has_caught_up = next_ > state_.applied() && !was_caught_up_;
    const bool is_report_due = has_unreported_progress() && (context_.now >= report_at_ || is_finished());
    if (!is_announced_ || has_caught_up || is_report_due) send({});
}

void PatternTail::send(const Frame& frame) {
    reported_lsn_ = next_lsn_;
    report_at_ = context_.now + kProgressInterval;
    was_caught_up_ = !is_counting_ && next_lsn_ >= state_.point().lsn_next;

    // Tell a client that did not name an LSN if records may have been lost after its requested start.
    const bool has_start = time_ms_ == 0 && !is_counting_;
    const bool is_clipped = has_start && from_ != TailFrom::lsn && clipped_end_ > start_min_;
    const uint32_t flags = (was_caught_up_ ? proto::kTailCaughtUp : 0) | (is_clipped ? proto::kTailClipped : 0);

    ByteWriter names;
    put_topic_names(frame.topics, names);
    const uint64_t extra_bytes = frame.descriptions.view().size() + names.view().size();
    ByteWriter fixed;
    fixed.put(proto::PatternData{static_cast<uint32_t>(sizeof(proto::PatternData) + extra_bytes), flags,
                                 frame.batches.size(), has_start ? next_lsn_ : Lsn{}, last_lsn(), accepted_loss_,
                                 as_of_});
    fixed.put_bytes(frame.descriptions.view());
    fixed.put_bytes(names.view());

    send_batches(fixed.view(), frame);
    on_sent(frame.bytes + extra_bytes, was_caught_up_);
}

Instant PatternTail::deadline() const {
    const bool is_report_delayed = has_unreported_progress() && context_.now < report_at_;
    return std::min(Tail::deadline(), is_report_delayed ? report_at_ : kNever);
}

std::optional<TailWait> PatternTail::find_wait() const {
    if (!is_following_at_end()) return std::nullopt;
    if (send_capacity() == 0) return std::nullopt;  // serve() has skipped its checks
    TailWait wait{.lsn_next = raw(stop_), .pattern = pattern_, .reports_progress = true};
    if (time_ms_ != 0) wait.timestamp_ms = time_ms_;
    return wait;
}

void PatternTail::skip_to(const LogPoint& point) {
    next_ = std::max(next_, point.index + 1);
    advance(point);
}

bool PatternTail::check_invariants() const {
    CHECK(reported_lsn_ <= next_lsn_);
    CHECK(!is_streaming() || as_of_ <= deletions_checked_);
    CHECK(is_scanning_ || time_ms_ == 0);
    return FilteredTail::check_invariants();
}

}  // namespace raftd::daemon
