#include "sim/actors/topic_reader.h"

#include <algorithm>
#include <array>

namespace raftd::sim {

static std::string describe(const Location& start) {
    if (const auto number = start.number()) return fmt::format("position {}", *number);
    if (const auto count = start.count()) return fmt::format("{} before the end", *count);
    if (const auto time_ms = start.time_ms()) return fmt::format("time {}", *time_ms);
    return start == From::first() ? "first" : "end";
}

std::string topic_name(uint64_t number) {
    static constexpr std::array kNames = {"t1", "t2", "t1:1", "u1", "t21", "t2:1"};
    return kNames.at(number - 1);
}

std::string random_topic_name(Random& random, uint32_t count) {
    return topic_name(1 + random.below(1 + random.below(count)));
}

client::TailRequest TopicReader::random_options(Random& random, const std::string& name) const {
    constexpr uint64_t kRecordsMax = 200;  // most reads are short, so that their cost does not grow with the log
    const TopicId id = oracle_.topics().find(name);
    const Position end = id == kNoTopic ? Position{1} : oracle_.topics().at(id).next_position();
    const Position position = random.chance(0.5) ? Position{random.between(1, raw(end))}
                                                 : end + 3 - random.below(std::min(raw(end), uint64_t{30}));

    client::TailRequest options;
    options.scope = {name, random.chance(0.2) ? id : kNoTopic};
    options.wait_for_topic = false;  // the refusal is checked against the model

    switch (random.between(0, 4)) {
        case 0: options.from = position; break;
        case 1: options.from = From::first(); break;
        case 2: options.from = From::end(); break;
        case 3: options.from = From::last(random.below(kRecordsMax)); break;
        default:
            options.from = From::unix_ms(position < end ? oracle_.topics().at(id).times_ms[position - Position{1}] +
                                                              random.below(2)
                                                        : oracle_.committed_time_ms() + random.below(1000));
    }

    const Position start = options.from == From::first() ? Position{1} : position;
    const bool is_long = options.from != From::end() && start + kRecordsMax < end;
    if (random.chance(is_long ? 0.9 : 0.3)) options.to = start + random.below(kRecordsMax);

    options.follow = random.chance(0.4);
    options.linearizable = !options.follow && random.chance(0.8);
    if (options.follow && random.chance(0.3)) options.max_lag_ms = 50;
    if (random.chance(0.3)) options.window_bytes = 2048;
    return options;
}

std::optional<client::TailRequest> TopicReader::continuation(Random& random) const {
    const bool has_read_range = !tail_ && next_ != Position{} && options_.to;
    if (!has_read_range || *options_.to + 1 >= topic().next_position()) return std::nullopt;
    client::TailRequest options{.from = *options_.to + 1, .linearizable = false, .scope = {options_.scope.name(), id_}};
    options.to = *options_.to + 1 + random.below(60);
    options.wait_for_topic = false;
    return options;
}

void TopicReader::open(const client::TailRequest& options) {
    if (tail_) session_.close_tail(*tail_);
    options_ = options;
    options_.scope = options.scope.as_partition();  // the topic may have partitions
    tail_ = session_.open_tail(options_);
    opened_at_ = oracle_.commit_mark();
    opened_ms_ = oracle_.committed_time_ms();
    visible_ = options.linearizable ? opened_at_ : CommitMark{};
    id_ = options.scope.id() != kNoTopic ? options.scope.id() : session_.topics().find_cached(options_.scope);
    next_ = {};
    successors_end_ = {};
    is_complete_ = false;
}

void TopicReader::require(bool holds, std::string_view problem) const {
    if (!holds)
        fail_run("a tail of topic {} ({}) {}; its start is {} and its next position is {}", options_.scope.name(), id_,
                 problem, describe(options_.from), next_);
}

/// Returns the position at which the tail starts if the member's log has the extent `mark`.
Position TopicReader::start_at(const CommitMark& mark) const {
    const Position first = oracle_.first_position(id_, mark), end = topic().position_at(mark.lsn_end);
    if (const auto number = options_.from.number()) return *number;
    if (const auto count = options_.from.count()) return std::max(first, end - std::min(raw(end), *count));
    if (const auto time_ms = options_.from.time_ms()) return std::max(first, topic().position_at_time(*time_ms));
    return options_.from == From::end() ? end : first;
}

/// Returns the first position from `from` on that must have a record, but at most `end` unless `from` exceeds that.
Position TopicReader::skip_gap(Position from, Position end) const {
    const RetentionChecker* model = oracle_.retention();
    for (; model != nullptr && from < std::min(end, topic().next_position()); ++from) {
        const Lsn lsn = topic().lsns[from - Position{1}];
        if (!table_.skip(model->compaction(), lsn, oracle_.committed_time_ms())) break;
        coverage_.hit(CoveragePoint::gap_read);
    }
    return from;
}

/// Fails with `problem` unless the tail may omit the positions in [from, end).
void TopicReader::pass(Position from, Position end, std::string_view problem) {
    const RetentionChecker* model = oracle_.retention();
    if (const Position required = skip_gap(from, end); required < end) {
        const bool is_known = model != nullptr && required < topic().next_position();
        require(false, fmt::format("{}: it omitted the positions from {} to {}, but must return position {} {}",
                                   problem, from, end - 1, required,
                                   is_known ? "at " + model->describe(topic().lsns[required - Position{1}]) : "too"));
    }

    // A gap must come from compaction. If the member knew that an omitted record was dead, it had to report the loss
    // instead.
    for (; from < end; ++from) {
        const Lsn lsn = topic().lsns[from - Position{1}];
        const bool is_known_dead = model->is_dead(lsn, visible_.index) && !model->is_passed_by_trim(lsn);
        if (is_known_dead || model->has_died_first(lsn))
            require(false, "did not report the loss of " + model->describe(lsn));

        // A reader that skips a value must later get the record that supersedes it. See check_end().
        const CompactionChecker::Record& record = model->compaction().at(lsn);
        if (record.is_tombstone || model->is_dead(lsn, model->committed())) continue;
        successors_end_ = std::max(successors_end_, oracle_.topics().locate(record.next).position + 1);
    }
}

bool TopicReader::poll() {
    if (!tail_) return false;
    const Position next_before = next_;
    client::TailStream& tail = session_.tail(*tail_);
    if (tail.topic_id() != kNoTopic) id_ = tail.topic_id();

    std::array<client::StreamRecord, 64> records;
    while (const size_t count = tail.next(records))
        for (size_t i = 0; i < count; ++i) check_record(records[i]);

    if (!tail.has_ended()) return next_ != next_before;
    check_end(tail);
    session_.close_tail(*std::exchange(tail_, std::nullopt));
    return false;
}

void TopicReader::check_record(const client::StreamRecord& record) {
    require(record.topic == id_ && topic().name == options_.scope.name(), "returned a record of another topic");
    oracle_.on_delivered(record);

    // The tail's member may have had any state from `visible_` up to the present, so the first record must lie between
    // the starts that those two states give.
    if (next_ == Position{}) {
        require(topic().exists_at(visible_.index), "ignored the topic's deletion");
        const Position first = oracle_.first_position(id_, visible_);
        require(record.position >= first,
                fmt::format("returned position {}, but as of entry {} the first live one is {}", record.position,
                            visible_.index, first));
        coverage_.hit(CoveragePoint::kept_read, record.lsn < visible_.first_lsn);
        require(record.position >= start_at(visible_), "started too early");
        pass(start_at(oracle_.commit_mark()), record.position, "started too late");
        coverage_.hit(CoveragePoint::topic_start_trimmed,
                      options_.from == From::first() && record.position > Position{1});
        next_ = record.position;
    }

    if (record.position < next_) require(false, fmt::format("went back to position {}", record.position));
    pass(next_, record.position, "has a gap");
    require(!options_.to || record.position <= *options_.to, "passed its end");

    if (oracle_.retention() != nullptr) table_.apply(oracle_.retention()->compaction(), record.lsn, opened_ms_);
    next_ = record.position + 1;
}

/// Checks that the way in which `tail` has ended, with or without an error, agrees with the model of the topic.
void TopicReader::check_end(const client::TailStream& tail) {
    const std::optional<Error>& failure = tail.failure();
    const CommitMark now = oracle_.commit_mark();
    const Position nearest = tail.nearest_position();
    is_complete_ = !failure || failure->reason == Reason::no_topic;
    if (!failure) {
        const Position end = options_.follow ? Position{UINT64_MAX} : topic().position_at(visible_.lsn_end);
        const Position stop = options_.to ? std::min(end, *options_.to + 1) : end;
        Position passed = next_ != Position{} ? next_ : start_at(now);
        pass(passed, stop, "ended too early");
        // A read without a bound yields the right table only if it reaches the successor of each value that it skipped.
        passed = std::max(passed, stop);
        while (!options_.to && passed < successors_end_) {
            const Position needed = successors_end_;
            pass(passed, needed, "ended before the records that supersede the values that it had skipped");
            passed = needed;
        }
    } else if (failure->reason == Reason::no_topic) {
        oracle_.topics().check_missing(options_.scope.name(), tail.topic_id(), opened_at_);
        coverage_.hit(CoveragePoint::topic_read_deleted, next_ != Position{});
    } else if (failure->reason == Reason::trimmed) {
        // A member that has yet to apply the topic's deletion can have a snapshot that a later trim has shortened.
        const Position first = topic().exists_at(now.index)
                                   ? oracle_.first_position(id_, now)
                                   : std::max(oracle_.first_position(id_, now), topic().position_at(now.first_lsn));
        const Position visible_first = oracle_.first_position(id_, visible_);
        const Position unread = tail.next_position();

        // The report is right if the reader has really lost its next record, and if the position that the error
        // suggests was the first live one at some time during the read, apart from gaps.
        const RetentionChecker* model = oracle_.retention();
        const bool may_be_dead = unread < first || (model != nullptr && model->may_lack_marks(id_, unread));
        const bool has_lost = unread != Position{} && unread < nearest && may_be_dead;
        const bool is_nearest_right =
            skip_gap(nearest, visible_first) >= visible_first && skip_gap(first, nearest) >= nearest;
        require(has_lost && is_nearest_right,
                fmt::format("reported at position {} that the records before position {} were trimmed, but the first "
                            "live position is between {} and {}",
                            unread, nearest, visible_first, first));
        coverage_.hit(CoveragePoint::topic_read_trimmed);
    } else if (failure->code == Errc::not_found && failure->reason != Reason::unknown_member) {
        // The start must really be beyond the end, and the reported end must not be stale.
        require(options_.from.number() > nearest && nearest + 1 >= topic().position_at(visible_.lsn_end) &&
                    nearest < topic().next_position(),
                fmt::format("wrongly reported that the last position is {}", nearest));
    } else {
        // Faults can make a tail fail in other ways. The request is always valid, however, and corruption must have
        // been injected.
        require(failure->code != Errc::bad_input && (failure->code != Errc::damaged || expects_corruption_),
                "failed: " + failure->message);
    }
}

void TopicReader::check_caught_up() const {
    // A tail that is tied to a removed member is never updated again.
    if (!tail_ || !options_.member.empty() || !session_.tail(*tail_).is_caught_up()) return;
    require(topic().deleted_at == Index{}, "did not end when the topic was deleted");
    const Position end = topic().next_position();
    const Position awaited = skip_gap(next_ != Position{} ? next_ : start_at(oracle_.commit_mark()), end);
    require(awaited >= end, fmt::format("is caught up, but has not returned position {}", awaited));
}

}  // namespace raftd::sim
