#include "daemon/tails/topic_set_tail.h"

#include <algorithm>

#include "proto/frame.h"

namespace raftd::daemon {
namespace {

// The costs of the work that sends nothing, in bytes of a turn's budget.
constexpr uint64_t kBudgetPerSetStart = 256;         // for the start of each topic
constexpr uint64_t kBudgetPerSetTopic = 64;          // for each check of a topic
constexpr uint64_t kBudgetPerSetSearch = 64u << 10;  // for each search of the index in memory

}  // namespace

void TopicSetTail::seek(uint64_t& budget) {
    budget -= std::min(budget, reads_.size() * kBudgetPerSetStart);

    // The tail starts with the oldest of its topics.
    Index first = state_.applied() + 1;
    for (TopicRead& read : reads_) {
        const std::optional<state::NamedTopic> topic = start_read(read);
        if (!topic) return;
        read.stop_at_end_of(*topic);
        first = std::min(first, read.index_min);
    }

    drop_finished_topics();
    start_streaming(first);
}

bool TopicSetTail::serve(uint64_t& budget) {
    while (is_streaming()) {
        if (!unreported_ends_.empty()) report_gaps();
        if (reads_.empty()) {
            end(proto::TailCode::end);
            return false;
        }

        if (!can_send()) return false;
        if (budget == 0) return true;
        budget -= std::min(budget, reads_.size() * kBudgetPerSetTopic);
        if (!check_topics()) continue;

        if (next_ > found_.upto)
            find_ranges(budget);
        else
            read_ranges(budget);
    }
    return false;
}

/// Updates the floors, and skips the files that are below all of them. Returns true if the tail can read on from there.
/// Otherwise the tail has ended, has moved back or has finished a topic.
bool TopicSetTail::check_topics() {
    Lsn live_min{UINT64_MAX};
    Index last_index_min{UINT64_MAX};
    TopicRead* ends_first = nullptr;
    for (TopicRead& read : reads_) {
        const std::optional<state::NamedTopic> topic = refresh(read);
        if (!topic) return false;
        live_min = std::min(live_min, state::live_range_of(topic->details, shared_.trim_point()).begin);
        if (topic->record.last_index >= last_index_min) continue;
        last_index_min = topic->record.last_index;
        ends_first = &read;
    }

    // If the tail has passed the last batch of a topic that is not finished, the remaining positions of that topic have
    // no records.
    next_ = shared_.topic_index.skip_files(next_, live_min);
    if (next_ <= last_index_min) return true;
    const Position topic_end = state_.topics().find(ends_first->id)->next_position;
    if (skip_gap(*ends_first, topic_end)) finish_in_gap(*ends_first);
    return false;
}

bool TopicSetTail::can_use_index() const { return std::ranges::all_of(reads_, &TopicRead::uses_index); }

void TopicSetTail::find_ranges(uint64_t& budget) {
    if (shared_.topic_index.needs_files(next_))
        return queue_file_search(
            [this](std::function<void()> on_done) { return start_file_search(std::move(on_done)); });

    budget -= std::min(budget, kBudgetPerSetSearch);
    if (!can_use_index()) return select_all_entries();
    search(reads_);
}

/// Starts the search that has waited for its turn. Returns false if the tail no longer needs it.
bool TopicSetTail::start_file_search(std::function<void()> on_done) {
    if (!check_topics() || !shared_.topic_index.needs_files(next_)) return false;
    if (!can_use_index()) {
        select_all_entries();
        return false;
    }
    search(reads_, std::move(on_done));
    return true;
}

bool TopicSetTail::revalidate() {
    return std::ranges::all_of(reads_, [this](TopicRead& read) { return refresh(read).has_value(); });
}

bool TopicSetTail::filter(const LogPoint& before, const std::vector<Slice>& entries, Frame& frame) {
    uint64_t previous_chain = before.chain;
    for (const Slice& slice : entries)
        for (EntryCursor cursor(slice.view()); const EntryHeader* header = cursor.next();) {
            const auto read = std::ranges::lower_bound(reads_, header->topic, {}, &TopicRead::id);
            const bool is_wanted = read != reads_.end() && read->id == header->topic && !read->is_finished();
            const Verdict verdict = is_wanted ? judge_batch(*read, *header, cursor.entry(), frame) : Verdict::skip;

            if (verdict == Verdict::stop && read->is_finished()) finish_in_gap(*read);
            if (verdict == Verdict::stop) return false;

            if (verdict == Verdict::take) {
                const auto skipped =
                    static_cast<uint32_t>(std::max(read->position, header->position) - header->position);
                frame.descriptions.put(
                    proto::PatternBatch{visible_chain(previous_chain), skipped, read->floor.has_gaps});
                frame.topics.push_back(read->id);
                take_batch(*read, *header, cursor.entry(), frame);
            }

            previous_chain = header->chain;
            next_ = Index{header->index} + 1;
            if (frame.bytes >= frame.bytes_max) return false;
        }
    return true;
}

void TopicSetTail::send(const Frame& frame) {
    const uint64_t extra_bytes = frame.descriptions.view().size() + frame.topics.size() * sizeof(Position);
    ByteWriter fixed;
    fixed.put(proto::TopicSetData{static_cast<uint32_t>(sizeof(proto::TopicSetData) + extra_bytes), 0,
                                  state_.point().lsn_next - 1});
    fixed.put_bytes(frame.descriptions.view());
    for (TopicId topic : frame.topics) fixed.put(state_.topics().find(topic)->next_position - 1);

    send_batches(fixed.view(), frame);
    on_sent(frame.bytes + extra_bytes, false);
    drop_finished_topics();
}

/// Removes `read`, which has reached its stop without a record. Invalidates all references to the reads.
void TopicSetTail::finish_in_gap(const TopicRead& read) {
    unreported_ends_.push_back({read.id, read.position});
    drop_finished_topics();
}

void TopicSetTail::report_gaps() {
    const ByteView ends = std::as_bytes(std::span(unreported_ends_));
    ByteWriter fixed;
    fixed.put(proto::TopicSetData{static_cast<uint32_t>(sizeof(proto::TopicSetData) + ends.size()),
                                  static_cast<uint32_t>(unreported_ends_.size()), state_.point().lsn_next - 1});
    fixed.put_bytes(ends);
    send_batches(fixed.view(), {});
    on_sent(0, false);
    unreported_ends_.clear();
}

void TopicSetTail::drop_finished_topics() {
    std::erase_if(reads_, [](const TopicRead& read) { return read.is_finished(); });
}

void TopicSetTail::end_for(const TopicRead& read, proto::TailCode code, Position position) {
    const proto::TopicSetEnd fixed{{sizeof fixed, code, raw(position)}, read.id};
    shared_.clients.send(key_.first,
                         proto::make_frame(proto::FrameType::tail_end, key_.second, proto::fixed_bytes(fixed)));
    is_done_ = true;
}

bool TopicSetTail::check_invariants() const {
    CHECK(reads_.size() < 2 || reads_.front().id < reads_.back().id);
    if (is_streaming() && !reads_.empty()) CHECK(!reads_.front().is_finished() && !reads_.back().is_finished());
    return FilteredTail::check_invariants();
}

}  // namespace raftd::daemon
