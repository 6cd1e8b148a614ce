#include "sim/actors/client.h"

#include <algorithm>
#include <array>
#include <utility>

#include "base/format.h"

namespace raftd::sim {
namespace {

constexpr Duration kTailStallMax = seconds(8);

bool is_trimmed(const std::optional<Error>& failure) {
    return failure && (failure->reason == Reason::trimmed || failure->reason == Reason::gap);
}

}  // namespace

SimClient::SimClient(SimContext& context, ClientOracle& oracle, uint32_t number, std::vector<std::string> names,
                     const ClientLoad& load)
    : SimActor(context),
      oracle_(oracle),
      number_(number),
      names_(std::move(names)),
      load_(load),
      random_(context.kernel.random.next()) {
    for (const std::string& name : names_) addresses_.push_back(name + ":7002");
}

void SimClient::set_members(std::vector<std::string> names, std::vector<std::string> addresses) {
    names_ = std::move(names);
    addresses_ = std::move(addresses);
}

void SimClient::start() {
    machine_ = std::make_unique<Machine>(kernel_, storage_, disk_, clock_, network_, 100 + number_, random_.next());

    client::SessionOptions options;
    options.endpoints = addresses_;
    options.timeout = load_.timeout;
    if (has_seen_producer_ && (!load_.restarts_often || random_.chance(0.5))) options.producer = load_.producer;
    is_named_ = !options.producer.empty();
    options.seed = random_.next();
    options.starts_at_random_endpoint = true;

    // An idempotent producer resends an append until its outcome is known. Both modes are exercised.
    options.exactly_once = random_.chance(load_.producer_chance) || is_named_;
    options.automatic_batching = options.seed % 2 == 0;

    session_ = std::make_unique<client::Session>(machine_->io().network, machine_->io().clock, options);
    if (load_.topics != 0)
        topic_reader_.emplace(*session_, 100 + number_, oracle_, coverage_, load_.expects_corruption);
    machine_->set_handler(this);

    restart_pending_ = had_producer_ = false;
    producer_id_ = producer_epoch_ = 0;
    last_committed_ = {};

    Instant now = machine_->io().clock.now();
    next_append_ = now + random_interval(load_.appends_per_second);
    next_read_ = now + random_interval(load_.reads_per_second);
    machine_->io().clock.wake_at(now);
}

void SimClient::kill() {
    tail_.reset();
    read_.reset();
    full_read_.reset();
    topic_reader_.reset();
    session_.reset();
    machine_.reset();

    for (const PendingAppend& append : window_) {
        record_outcome(History::Outcome::unknown);
        oracle_.on_unknown(append.first, append.count);
    }
    window_.clear();
}

void SimClient::set_appending(bool on) {
    appending_ = on;
    if (on && machine_ != nullptr) machine_->io().clock.wake_at(machine_->io().clock.now());
}

void SimClient::set_paused(bool paused) {
    if (machine_ == nullptr || machine_->is_paused() == paused) return;
    machine_->set_paused(paused);
    if (!paused) last_outcome_at_ = kernel_.now();  // time spent paused does not count
}

// The session's timeout restarts at each outcome and when the producer is reopened, hence the factor of two.
void SimClient::check_deadline(Instant now) const {
    if (machine_ == nullptr || machine_->is_paused() || window_.empty()) return;
    Duration waited = now - std::max(last_outcome_at_, session_->pool().leader_progress_at());
    if (waited > load_.timeout * 2 + seconds(2))
        throw Violation(FailureKind::liveness,
                        fmt::format("client {} has an append with no outcome after {} ms, more than twice its timeout",
                                    number_, waited.ms()));
}

std::optional<SimClient::FollowPosition> SimClient::follow_position(const std::vector<std::string>& addresses) const {
    const bool is_following = tail_ && tail_opened_at_ && !session_->tail(*tail_).has_ended();
    if (!is_following || machine_->is_paused()) return std::nullopt;

    // The tail can be expected to fail over only to members that the session knows.
    for (const std::string& address : addresses)
        if (std::ranges::count(session_->pool().links(), address, &client::ConnectionPool::Link::address) == 0)
            return std::nullopt;
    return FollowPosition{oracle_.skip_gap(tail_next_), *tail_opened_at_};
}

Duration SimClient::random_interval(double per_second) {
    if (per_second <= 0) return seconds(1'000'000);
    return {static_cast<int64_t>(random_.below(static_cast<uint64_t>(2e9 / per_second)) + 1)};
}

const std::string& SimClient::random_member_name() { return names_[random_.below(names_.size())]; }

void SimClient::handle(io::Event& event) { session_->handle(event); }

void SimClient::end_turn(Instant now) {
    session_->end_turn(now);
    collect_outcomes();
    check_producer();

    // Submit the appends that are due.
    bool has_new_work = false;
    if (probe_pending_ && submit(true)) {
        probe_pending_ = false;
        has_new_work = true;
    }
    while (appending_ && now >= next_append_ && load_.appends_per_second > 0) {
        next_append_ = std::max(next_append_ + random_interval(load_.appends_per_second), now + microseconds(1));
        if (window_.size() < load_.window) has_new_work |= submit(false);
    }

    // Run the readers.
    size_t tails = tail_.has_value() + read_.has_value() + full_read_.has_value();
    has_new_work |= tail_ && session_->tail(*tail_).queued_bytes() != 0;  // consuming these bytes frees credit
    run_tail(now);
    run_read(now);
    if (topic_reader_) {
        has_new_work |= topic_reader_->poll();
        has_new_work |= full_read_member_.empty() ? open_topic_read(now) : open_full_topic_read(now);
    }
    run_full_read();
    has_new_work |= tails != size_t{tail_.has_value()} + read_.has_value() + full_read_.has_value();

    // The session has already ended its turn, so it needs another one to send what was queued since.
    if (has_new_work) session_->end_turn(now);
    if (appending_ && load_.appends_per_second > 0) machine_->io().clock.wake_at(next_append_);
    if (load_.reads_per_second > 0 && !read_) machine_->io().clock.wake_at(next_read_);
}

/// Submits a batch of new records, and returns false if the session does not take it. A probe is one record without a
/// topic.
bool SimClient::submit(bool is_probe) {
    if (!is_probe && load_.atomic.share > 0 && random_.chance(load_.atomic.share)) return submit_atomic();

    auto count = static_cast<uint32_t>(is_probe ? 1 : random_.between(1, load_.batch_max));
    std::array<ByteView, 64> views;
    count = std::min<uint32_t>(count, views.size());
    scratch_.resize(size_t{count} * load_.bytes_max);
    RecordId first{number_, seq_ + 1};

    if (load_.has_uneven_sizes && random_.chance(0.05)) size_shift_ = static_cast<uint32_t>(random_.below(10));
    const uint32_t bytes_max = std::max(ClientOracle::kRecordBytesMin, load_.bytes_max >> size_shift_);
    for (uint32_t i = 0; i < count; ++i) {
        const uint64_t bytes = random_.between(ClientOracle::kRecordBytesMin, bytes_max);
        MutableBytes record(scratch_.data() + size_t{i} * load_.bytes_max, bytes);
        ClientOracle::encode({number_, first.seq + i}, record, load_.is_incompressible);
        views[i] = record;
    }

    const std::span<const ByteView> records(views.data(), count);
    const bool has_keys = load_.has_keys && !is_probe && random_.chance(0.9);
    client::EncodedBatch batch =
        load_.topics != 0 && !is_probe ? make_topic_batch(records, has_keys) : client::EncodedBatch::encode(records);

    if (load_.topics != 0) oracle_.on_submitted(first, batch, has_keys);
    if (batch.topic_id != kNoTopic) batch.topic.clear();
    if (batch.has_keys && !batch.topic.empty()) batch.topic += "@0";  // the topic may have partitions
    if (session_->submit(std::move(batch)) == 0) return false;
    on_submitted(count, is_probe);
    return true;
}

bool SimClient::submit_atomic() {
    const RecordId first{number_, seq_ + 1};
    const AtomicSubmission append = make_atomic_append(random_, load_, oracle_, first);
    client::EncodedBatch batch = client::EncodedBatch::join(append.parts, append.expected_lsn).value();
    CHECK(batch.is_atomic);
    for (client::AtomicTopic& topic : batch.topics)
        if (topic.has_keys) topic.name += "@0";  // the topic may have partitions

    const uint32_t count = batch.count;
    if (session_->submit(std::move(batch)) == 0) return false;
    oracle_.on_submitted(first, append);
    on_submitted(count, false);
    return true;
}

void SimClient::on_submitted(uint32_t count, bool is_probe) {
    const RecordId first{number_, seq_ + 1};
    seq_ += count;
    if (is_named_) named_sent_ += count;
    if (window_.empty()) last_outcome_at_ = kernel_.now();
    window_.push_back({first, count, oracle_.acked_end(), is_probe});
    if (history_ != nullptr) history_->on_append_submitted(kernel_.now(), number_, count);
}

/// Consecutive batches usually have the same topic, or none, so that they can be combined. A condition expects the
/// topic's committed end, and therefore races with every append in flight.
client::EncodedBatch SimClient::make_topic_batch(std::span<const ByteView> records, bool has_keys) {
    std::vector<std::string> keys;
    while (has_keys && keys.size() < records.size())
        keys.push_back(ClientOracle::encode_key({number_, seq_ + 1 + keys.size()}));

    std::vector<ByteView> metadata;
    for (const std::string& item : keys) metadata.push_back(as_bytes(item));
    if (!has_keys && random_.chance(0.1))
        for (ByteView record : records) metadata.push_back(record.first(ClientOracle::kRecordBytesMin));
    client::EncodedBatch batch = client::EncodedBatch::encode(records, metadata);

    if (random_.chance(0.3)) topic_ = random_.chance(0.2) ? "" : random_topic_name(random_, load_.topics);
    batch.topic = topic_;
    const TopicId id = oracle_.topics().find(topic_);

    if (!topic_.empty() && random_.chance(0.1))
        batch.expected_position =
            id == kNoTopic ? Position{random_.between(1, 2)} : oracle_.topics().at(id).next_position();
    if (random_.chance(0.05)) batch.topic_id = id;
    return batch;
}

void SimClient::record_outcome(History::Outcome outcome, Lsn first) {
    if (history_ != nullptr) history_->on_append_outcome(kernel_.now(), number_, outcome, raw(first));
}

void SimClient::collect_outcomes() {
    client::AppendReceipt result;
    while (session_->take_result(result)) {
        CHECK(!window_.empty());
        PendingAppend append = window_.front();
        window_.pop_front();
        last_outcome_at_ = kernel_.now();

        CHECK_EQ(result.count, append.count);
        if (load_.topics != 0) oracle_.check_topic_result(append.first, result);
        switch (result.outcome) {
            case Outcome::committed:
                record_outcome(History::Outcome::committed, result.first_lsn);
                on_committed(append, result);
                break;
            case Outcome::refused:
                record_outcome(History::Outcome::refused);
                oracle_.on_refused(append.first, append.count);
                break;
            case Outcome::unknown:
                record_outcome(History::Outcome::unknown);
                oracle_.on_unknown(append.first, append.count);
                break;
        }
    }
}

void SimClient::on_committed(const PendingAppend& append, const client::AppendReceipt& result) {
    ++acked_;
    if (is_named_) named_acked_ += append.count;
    probes_acked_ += append.is_probe;
    if (network_.blocked_link_count() > 0) coverage_.hit(CoveragePoint::append_acked_while_cut);
    if (result.is_duplicate) coverage_.hit(CoveragePoint::append_repeated);
    if (result.first_lsn == Lsn{}) {
        coverage_.hit(CoveragePoint::append_repeated_forgotten);
        return oracle_.on_acked_without_lsn(append.first, append.count);
    }

    // The appends of one session must be committed in the order of their submission.
    if (result.first_lsn <= last_committed_)
        fail_run("client {} was assigned LSN {}, but an earlier append already has LSN {}", number_, result.first_lsn,
                 last_committed_);
    last_committed_ = result.last_lsn();
    oracle_.on_acked(append.first, append.count, result.first_lsn, append.lsn_min);
}

/// Schedules a restart if the producer can no longer send, for example because it was fenced. The client also
/// restarts to adopt its producer name once it knows that the cluster supports producers.
void SimClient::check_producer() {
    using State = client::Producer::State;
    const client::Producer& producer = session_->appender().producer();

    if (producer.id() != 0 && producer.id() != producer_id_) {
        producer_id_ = producer.id();
        if (had_producer_) coverage_.hit(CoveragePoint::producer_expired);
    }
    had_producer_ = producer_id_ != 0;
    if (producer.is_open() && producer.epoch() != producer_epoch_) {
        producer_epoch_ = producer.epoch();
        if (is_named_ && load_.has_unique_name) check_record_count(producer.info());
    }
    has_seen_producer_ |= producer.id() != 0;

    if (restart_pending_ || !window_.empty()) return;
    const State state = producer.state();
    bool ended = state == State::fenced || state == State::expired || state == State::refused;
    if (state == State::fenced) coverage_.hit(CoveragePoint::producer_fenced);

    const bool keeps_name = is_named_ || load_.producer.empty() || !has_seen_producer_;
    if (!ended && keeps_name && !load_.restarts_often) return;
    restart_pending_ = true;
    kernel_.schedule_in(random_below(random_, seconds(3)), actor_, 0, 0);
}

/// Checks the producer's record count, on which `append --resume` relies. A count that is too low would
/// duplicate records, and a count that is too high would skip records.
void SimClient::check_record_count(const ProducerInfo& info) {
    const bool is_new_id = named_id_ != info.id && named_acked_ != 0;
    named_id_ = info.id;

    if (info.is_uncertain) {  // the cluster's count restarts here
        coverage_.hit(CoveragePoint::producer_unsure, is_new_id);
        named_acked_ = named_sent_ = 0;
        for (const PendingAppend& append : window_) named_sent_ += append.count;
        return;
    }

    coverage_.hit(CoveragePoint::producer_returned, is_new_id);
    if (info.records < named_acked_ || info.records > named_sent_)
        fail_run(
            "client {} appended between {} and {} records under its producer name, "
            "but the cluster counts {}",
            number_, named_acked_, named_sent_, info.records);
}

void SimClient::fire(uint32_t, uint64_t) {
    if (!restart_pending_ || !is_running()) return;
    kill();
    start();
}

void SimClient::probe() {
    if (probe_pending_ || std::ranges::any_of(window_, &PendingAppend::is_probe)) return;
    probe_pending_ = true;
    machine_->io().clock.wake_at(machine_->io().clock.now());
}

void SimClient::follow_from(Lsn first) {
    load_.follow = true;
    appending_ = false;
    names_.clear();  // a tail that is reopened after a trim must not be tied to a member either
    client::TailRequest options{.from = first, .follow = true, .with_topic_names = load_.topics != 0};
    options.allow_gaps = true;
    tail_ = session_->open_tail(options);
    tail_allows_gaps_ = true;
    load_.has_slow_tails = false;
    tail_next_ = first;
    tail_opened_at_ = kernel_.now();
    tail_until_ = machine_->io().clock.now() + seconds(1'000'000);
    machine_->io().clock.wake_at(machine_->io().clock.now());
}

/// Opens a tail at or shortly before the end of the previous one. A slow tail lets the gapless LSN overtake it.
void SimClient::open_tail(Instant now) {
    client::TailRequest options{.with_topic_names = load_.topics != 0};
    // Some tails go back a little, so that different members must agree on the same records.
    if (random_.chance(0.2) && raw(tail_next_) > 1)
        tail_next_ = Lsn{raw(tail_next_) - random_.below(std::min<uint64_t>(raw(tail_next_), 50))};
    options.from = tail_next_;
    options.follow = true;
    options.allow_gaps = has_met_gap_ || (oracle_.retention() != nullptr && random_.chance(0.6));
    const bool is_slow = load_.has_slow_tails && appending_ && random_.chance(0.4);
    options.window_bytes = is_slow || random_.chance(0.3) ? 4096 : 1u << 20;
    if (options.window_bytes == 4096) options.max_lag_ms = 50;
    if (!names_.empty() && random_.chance(0.5)) options.member = random_member_name();

    tail_ = session_->open_tail(options);
    tail_allows_gaps_ = options.allow_gaps;
    has_met_gap_ = false;
    tail_start_ = tail_next_;
    tail_gapless_ = oracle_.commit_mark().gapless_lsn;
    tail_opened_at_ = options.member.empty() && !is_slow ? std::optional(kernel_.now()) : std::nullopt;
    tail_resumes_at_ = is_slow ? now + random_below(random_, kTailStallMax) : now;
    tail_until_ = tail_resumes_at_ + load_.tail_lifetime / 2 + random_below(random_, load_.tail_lifetime);
}

/// Closes the tail. If records were trimmed, the next tail continues after them.
void SimClient::close_tail() {
    const client::TailStream& tail = session_->tail(*tail_);
    if (tail.has_ended() && is_trimmed(tail.failure())) {
        oracle_.check_trimmed("a tail of the log", tail_next_, *tail.failure(), tail_allows_gaps_);
        coverage_.hit(CoveragePoint::read_trimmed, tail_next_ < oracle_.first_lsn());
        has_met_gap_ = tail.failure()->reason == Reason::gap;
        tail_next_ = std::max(tail_next_, oracle_.first_lsn());
    }
    session_->close_tail(*tail_);
    tail_.reset();
    coverage_.hit(CoveragePoint::tail_moved);
}

/// Tails the log and checks each record. Periodically reopens the stream, possibly on another member.
void SimClient::run_tail(Instant now) {
    if (!load_.follow) return;
    if (tail_ && (now >= tail_until_ || session_->tail(*tail_).has_ended())) close_tail();
    if (!tail_) return open_tail(now);
    if (now < tail_resumes_at_) return machine_->io().clock.wake_at(tail_resumes_at_);

    client::TailStream& tail = session_->tail(*tail_);
    std::array<client::StreamRecord, 64> records;
    while (size_t count = tail.next(records)) {
        for (const client::StreamRecord& record : std::span(records).first(count)) {
            oracle_.check_next("a tail of the log", tail_next_, record.lsn, tail_allows_gaps_);
            oracle_.on_delivered(record);
            coverage_.hit(CoveragePoint::first_phase_read, record.lsn < tail_gapless_);
            coverage_.hit(CoveragePoint::log_read_overtaken, record.lsn > tail_next_ && tail_start_ >= tail_gapless_);
            tail_next_ = record.lsn + 1;
        }
    }

    const bool has_found_corruption = tail.has_ended() && tail.failure() && tail.failure()->code == Errc::damaged;
    if (has_found_corruption && !load_.expects_corruption) fail_run("a tail failed: {}", tail.failure()->message);
    machine_->io().clock.wake_at(tail_until_);
}

/// Reads the highest acknowledged record, which a linearizable read that starts now must see.
void SimClient::run_read(Instant now) {
    if (load_.reads_per_second <= 0) return;
    if (!read_) {
        if (now < next_read_ || oracle_.acked_end() == Lsn{1}) {
            if (now >= next_read_) next_read_ = now + random_interval(load_.reads_per_second);
            return;
        }

        read_lsn_ = oracle_.acked_end() - 1;
        read_seen_ = false;
        client::TailRequest options{.with_topic_names = load_.topics != 0};
        options.from = read_lsn_;
        options.to = as_position(read_lsn_);
        if (random_.chance(0.7)) options.member = random_member_name();
        read_ = session_->open_tail(options);
        return;
    }

    client::TailStream& read = session_->tail(*read_);
    std::array<client::StreamRecord, 8> records;
    while (size_t count = read.next(records))
        for (size_t i = 0; i < count; ++i) {
            oracle_.on_delivered(records[i]);
            read_seen_ |= records[i].lsn == read_lsn_;
        }

    if (!read.has_ended()) return;
    // The read must return the record, or a member has served a stale state. Other failures, such as a timeout, say
    // nothing about the record.
    bool lost = read.failure() ? read.failure()->code == Errc::not_found : !read_seen_;
    // The member that was chosen for the read may have been removed from the cluster, which also gives `not_found`.
    if (lost && read.failure() && read.failure()->reason == Reason::unknown_member) lost = false;
    // The record may also have been trimmed or compacted since it was acknowledged.
    lost = lost && read_lsn_ >= oracle_.first_lsn() && oracle_.skip_gap(read_lsn_) == read_lsn_;
    if (lost) fail_run("a linearizable read missed LSN {}, which was acknowledged before the read began", read_lsn_);

    if (read_seen_) coverage_.hit(CoveragePoint::read_confirmed);
    session_->close_tail(*read_);
    read_.reset();
    next_read_ = now + random_interval(load_.reads_per_second);
}

/// Replaces the tail of a topic from time to time. Returns true if a tail was opened.
bool SimClient::open_topic_read(Instant now) {
    if (!appending_ || !load_.follow) return false;
    const bool is_due = now >= next_topic_read_;
    if (is_due) {
        client::TailRequest options = topic_reader_->random_options(random_, random_topic_name(random_, load_.topics));
        if (load_.has_keys && random_.chance(0.7)) options = topic_reader_->continuation(random_).value_or(options);
        if (random_.chance(0.6)) options.member = random_member_name();
        topic_reader_->open(options);
        next_topic_read_ = now + (options.follow ? random_below(random_, seconds(4)) : seconds(3));
    } else if (!topic_reader_->is_open()) {
        next_topic_read_ = std::min(next_topic_read_, now + milliseconds(300));
    }

    machine_->io().clock.wake_at(next_topic_read_);
    return is_due;
}

/// Opens a tail of an entire topic for read_all(), unless one is open or all have completed. Returns true if it did.
bool SimClient::open_full_topic_read(Instant now) {
    if (has_full_topic_read_ && topic_reader_->is_open()) return false;
    if (has_full_topic_read_ && topic_reader_->is_complete()) unread_topics_.pop_back();
    has_full_topic_read_ = false;

    if (unread_topics_.empty()) return false;
    topic_reader_->open({.member = full_read_member_, .scope = unread_topics_.back()});
    has_full_topic_read_ = true;
    machine_->io().clock.wake_at(now + milliseconds(200));  // the tail may fail without any event
    return true;
}

void SimClient::read_all(const std::string& name) {
    full_read_member_ = name;
    full_read_end_ = -1;
    has_full_topic_read_ = false;

    unread_topics_.clear();
    const bool reads_all_topics = oracle_.retention() != nullptr;
    for (uint32_t i = 1; i <= load_.topics && reads_all_topics; ++i) unread_topics_.push_back(topic_name(i));
    if (load_.topics != 0 && !reads_all_topics) unread_topics_.push_back(random_topic_name(random_, load_.topics));

    if (full_read_) session_->close_tail(*full_read_);
    full_read_.reset();
    machine_->io().clock.wake_at(machine_->io().clock.now());
}

/// Advances the read of the entire log from `full_read_member_`, and checks each record. A failed read starts again.
void SimClient::run_full_read() {
    if (full_read_member_.empty() || full_read_end_ >= 0 || !unread_topics_.empty()) return;

    if (!full_read_) {
        client::TailRequest options{.with_topic_names = load_.topics != 0};
        options.member = full_read_member_;
        options.allow_gaps = true;
        full_read_next_ = {};
        full_read_ = session_->open_tail(options);
        return;
    }

    client::TailStream& tail = session_->tail(*full_read_);
    std::array<client::StreamRecord, 64> records;
    const std::string reader = "a read of the log from " + full_read_member_;
    while (size_t count = tail.next(records))
        for (const client::StreamRecord& record : std::span(records).first(count)) {
            if (full_read_next_ == Lsn{}) full_read_next_ = std::min(record.lsn, oracle_.first_lsn());
            oracle_.check_next(reader, full_read_next_, record.lsn, true);
            oracle_.on_delivered(record);
            full_read_next_ = record.lsn + 1;
        }

    if (!tail.has_ended()) return;
    if (full_read_next_ != Lsn{} && is_trimmed(tail.failure()))
        oracle_.check_trimmed(reader, full_read_next_, *tail.failure(), true);

    // A read that ends without an error has also rightly skipped any gap at the end.
    const Lsn unread = oracle_.skip_gap(full_read_next_ != Lsn{} ? full_read_next_ : oracle_.first_lsn());
    if (!tail.failure()) full_read_end_ = static_cast<int64_t>(raw(unread)) - 1;

    session_->close_tail(*full_read_);
    full_read_.reset();
    if (full_read_end_ < 0) machine_->io().clock.wake_at(machine_->io().clock.now() + milliseconds(200));
}

}  // namespace raftd::sim
