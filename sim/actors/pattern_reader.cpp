#include "sim/actors/pattern_reader.h"

#include <algorithm>
#include <array>

namespace raftd::sim {
namespace {

constexpr Duration kPatternPoll = milliseconds(100), kPatternReadMax = seconds(3);
constexpr uint64_t kPatternLsnsMax = 400;  // most reads are short, so that their cost does not grow with the log

std::string random_pattern(Random& random) {
    static constexpr std::array kPatterns = {"*", "t*", "t1*", "t2*", "t1:*", "u*"};
    return kPatterns[random.below(1 + random.below(kPatterns.size()))];
}

}  // namespace

PatternReader::PatternReader(SimContext& context, Cluster& cluster, ClientOracle& oracle, uint32_t host,
                             bool expects_corruption)
    : SimActor(context),
      cluster_(cluster),
      oracle_(oracle),
      model_(*cluster.checker().retention),
      client_(context.kernel, context.network, host),
      random_(context.kernel.random.next()),
      expects_corruption_(expects_corruption),
      cursor_name_(fmt::format("projection{}", host)),
      cursor_pattern_(random_pattern(random_)),
      table_(host) {
    kernel_.schedule_in(kPatternPoll, actor_, 0, 0);
}

void PatternReader::read_all(uint32_t member) {
    full_read_member_ = member;
    begin();
}

void PatternReader::fire(uint32_t, uint64_t) {
    kernel_.schedule_in(kPatternPoll, actor_, 0, 0);
    if (!stamped_since_ && model_.replayed().feature_level() >= state::kLossStampsLevel)
        stamped_since_ = model_.committed();
    if (phase_ == Phase::read) return poll();
    if (has_read_all()) return;

    const bool has_response = phase_ != Phase::idle && !client_.is_pending();
    const std::optional<pb::Response> response = has_response ? client_.take_response() : std::nullopt;
    if (response && phase_ == Phase::load_cursor) return on_cursor_loaded(*response);
    if (response && static_cast<Errc>(response->error().code()) == Errc::bad_input)
        fail_run("cannot store the cursor of a pattern: {}", response->error().message());
    if (response || kernel_.now() >= deadline_) begin();
}

/// Each read runs in a new process.
void PatternReader::begin() {
    deadline_ = kernel_.now() + random_below(random_, kPatternReadMax);
    has_resumed_ = false;
    has_cursor_ = full_read_member_ == 0 && random_.chance(0.4);

    if (full_read_member_ != 0) {
        client_.restart({cluster_.client_address(full_read_member_)});
        return open({.member = cluster_.member_name(full_read_member_), .scope = "*"});
    }

    client_.restart(cluster_.committed_addresses());
    if (!has_cursor_) return open_random_tail();
    phase_ = Phase::load_cursor;
    pb::Request request;
    request.mutable_cursors()->set_name(cursor_name_);
    client_.send(request);
}

void PatternReader::open_random_tail() {
    const CommitMark now = oracle_.commit_mark();
    const Lsn lsn{random_.between(1, raw(random_.chance(0.6) ? now.first_lsn : now.lsn_end))};
    const auto [topic, position] = oracle_.topics().locate(lsn);
    client::TailRequest options{.from = lsn, .scope = random_pattern(random_)};

    const uint64_t start = random_.below(8);
    if (start == 0) options.from = From::first();
    if (start == 1) options.from = From::end();
    if (start == 2 && topic != kNoTopic)
        options.from = From::unix_ms(oracle_.topics().at(topic).times_ms[position - Position{1}] + random_.below(2));
    if (start == 3) options.accepted_loss = Lsn{random_.below(raw(now.lsn_end) + 1)};
    // A reader that has accepted the losses some time ago, and comes back.
    if (start >= 6 && !accepted_at_.empty())
        options.accepted_loss =
            std::next(accepted_at_.begin(), std::ptrdiff_t(random_.below(accepted_at_.size())))->first;

    if (start != 1 && random_.chance(0.8)) options.to = as_position(lsn + random_.below(kPatternLsnsMax));
    options.follow = random_.chance(0.3);
    options.linearizable = !options.follow && random_.chance(0.8);
    if (random_.chance(0.3)) options.window_bytes = 2048;

    const std::vector<uint32_t> machines = cluster_.machines();
    if (!machines.empty() && random_.chance(0.6))
        options.member = cluster_.member_name(machines[random_.below(machines.size())]);
    open(options);
}

/// Continues at the cursor. After a loss, store_cursor() accepts it like a consumer that skips trimmed records.
void PatternReader::on_cursor_loaded(const pb::Response& response) {
    client::TailRequest options{.from = Lsn{1}, .follow = true, .linearizable = false, .scope = cursor_pattern_};
    for (const pb::CursorInfo& cursor : response.retained().cursors()) {
        if (cursor.topic_name() != cursor_pattern_ || !stored_.contains({cursor.lsn(), cursor.accepted_loss()}))
            fail_run("cursor {} has LSN {} and accepts the loss before LSN {}, which its reader never stored",
                     cursor_name_, cursor.lsn(), cursor.accepted_loss());
        options.from = Lsn{cursor.lsn()};
        options.accepted_loss = Lsn{cursor.accepted_loss()};
        options.as_of = Index{cursor.as_of()};
        has_resumed_ = true;
        if (!cursor_since_) cursor_since_ = oracle_.commit_mark().index;
        coverage_.hit(CoveragePoint::pattern_resumed);
    }
    open(options);
}

void PatternReader::open(client::TailRequest options) {
    options_ = std::move(options);
    opened_at_ = oracle_.commit_mark();
    tail_since_.reset();
    opened_ms_ = oracle_.committed_time_ms();
    visible_ = options_.linearizable ? opened_at_ : CommitMark{};
    server_ = find_server();
    next_ = options_.from == From::end() ? Lsn{} : as_lsn(options_.from.number().value_or(Position{1}));
    tail_ = client_.session().open_tail(options_);
    phase_ = Phase::read;
}

/// A member that has replaced another has the same name.
std::optional<PatternReader::Server> PatternReader::find_server() const {
    std::vector<uint32_t> named;
    for (uint32_t member = 1; member <= cluster_.count(); ++member)
        if (cluster_.member_name(member) == options_.member) named.push_back(member);
    if (named.size() != 1 || !cluster_.is_serving(named[0]) || cluster_.is_stale(named[0])) return std::nullopt;
    return Server{named[0], cluster_.start_count(named[0]), cluster_.node(named[0])->state().applied()};
}

/// Returns an entry that the tail's member had applied before it sent any record.
Index PatternReader::find_applied() const {
    const std::optional<Server> now = find_server();
    const bool is_same_process = server_ && now && now->start_count == server_->start_count;
    return std::max(visible_.index, is_same_process ? server_->applied : Index{});
}

void PatternReader::poll() {
    client::TailStream& tail = client_.session().tail(tail_);
    if (!tail_since_ && tail.as_of() != Index{}) tail_since_ = oracle_.commit_mark().index;

    if (!options_.from.number()) note_acceptance(tail.accepted_loss());
    if (tail.failure() && tail.failure()->reason == Reason::trimmed) note_acceptance(as_lsn(tail.nearest_position()));

    std::array<client::StreamRecord, 64> records;
    while (const size_t count = tail.next(records))
        for (size_t i = 0; i < count; ++i) check_record(tail, records[i]);
    pass(tail, as_lsn(tail.next_position()));  // a consumer stores this progress in its cursor
    if (tail.has_ended()) check_end(tail);

    if (!tail.has_ended() && (full_read_member_ != 0 || kernel_.now() < deadline_)) return;
    if (has_cursor_) return store_cursor(tail);
    if (full_read_member_ != 0 && tail.failure()) return begin();
    phase_ = Phase::idle;
}

bool PatternReader::matches(const std::string& name) const {
    const std::string& pattern = options_.scope.name();
    return name.starts_with(pattern.substr(0, pattern.size() - 1));
}

void PatternReader::require(bool holds, std::string_view problem) const {
    if (!holds)
        fail_run("a tail of {} that was opened at entry {} {}; its next LSN is {}", options_.scope.name(),
                 opened_at_.index, problem, next_);
}

void PatternReader::check_record(const client::TailStream& tail, const client::StreamRecord& record) {
    oracle_.on_delivered(record);
    const TopicChecker::Topic& topic = oracle_.topics().at(record.topic);
    require(matches(topic.name), "returned a record of topic " + topic.name);
    require(record.lsn >= next_, fmt::format("went back to LSN {}", record.lsn));
    require(!options_.to || as_position(record.lsn) <= *options_.to, "passed its end");
    require(record.timestamp_ms >= options_.from.time_ms().value_or(0), "started too early");
    require(options_.from != From::end() || record.lsn >= visible_.lsn_end, "started before the end");

    // A member that has applied the death of a record must not serve it, even if its files still have it.
    if (const Index applied = find_applied(); model_.is_dead(record.lsn, applied))
        require(false, fmt::format("returned {} although its member had applied entry {}", model_.describe(record.lsn),
                                   applied));

    coverage_.hit(CoveragePoint::pattern_read_kept, record.lsn < visible_.first_lsn);
    pass(tail, record.lsn);
    table_.apply(model_.compaction(), record.lsn, opened_ms_);
    next_ = record.lsn + 1;
}

/// Checks that the tail may omit every record from next_ up to `end`.
void PatternReader::pass(const client::TailStream& tail, Lsn end) {
    if (next_ == Lsn{}) next_ = std::min(end, oracle_.commit_mark().lsn_end);
    if (options_.to) end = std::min(end, as_lsn(*options_.to) + 1);

    // A tail that starts at an LSN must not accept more than it was told to.
    const Lsn accepted_loss = options_.from.number() ? options_.accepted_loss : tail.accepted_loss();

    for (; next_ < end; ++next_) {
        const auto [id, position] = oracle_.topics().locate(next_);
        if (id == kNoTopic) continue;
        const TopicChecker::Topic& topic = oracle_.topics().at(id);
        if (!matches(topic.name) || may_omit_deleted(topic)) continue;
        if (topic.times_ms[position - Position{1}] < options_.from.time_ms().value_or(0)) continue;

        // A live record may be omitted only if compaction may have removed it. A dead record does not count as lost if
        // compaction could have removed it before it died, because a member cannot tell those two cases apart.
        const bool is_live = model_.is_live(next_, model_.committed());
        if (is_live ? table_.skip(model_.compaction(), next_, oracle_.committed_time_ms())
                    : !model_.has_died_first(next_)) {
            coverage_.hit(CoveragePoint::gap_read, is_live);
            continue;
        }

        // Any other live record must be returned. Any other dead record is a loss, which the tail must report unless
        // the reader has accepted it.
        if (is_live) require(false, "skipped " + model_.describe(next_));
        if (!has_accepted_next(accepted_loss))
            require(false, fmt::format("did not report the loss of {}, which its accepted loss {} does not include",
                                       model_.describe(next_), accepted_loss));
    }
}

void PatternReader::note_acceptance(Lsn accepted_loss) { accepted_at_.try_emplace(accepted_loss, model_.committed()); }

/// Returns true if `accepted_loss` includes the dead record at next_. A number that no member has reported, and any
/// number below the feature level with stamps, includes all earlier LSNs.
bool PatternReader::has_accepted_next(Lsn accepted_loss) const {
    if (next_ >= accepted_loss) return false;
    const auto accepted = accepted_at_.find(accepted_loss);
    if (!stamped_since_ || accepted == accepted_at_.end()) return true;
    return model_.is_dead(next_, std::max(accepted->second, *stamped_since_));
}

/// Returns true if the record at next_ does not concern the tail, because its `topic` was deleted early enough.
bool PatternReader::may_omit_deleted(const TopicChecker::Topic& topic) const {
    if (topic.deleted_at == Index{}) return false;
    if (tail_since_ && topic.deleted_at > *tail_since_) return false;
    if (!has_resumed_ || topic.deleted_at <= *cursor_since_) return true;
    // A delayed request may have taken the cursor back, after it had passed or accepted the deletion.
    return next_ < stored_upto_ || has_accepted_next(stored_loss_max_);
}

/// Returns true if a member may report that the tail has lost records of the topic. Without the marks, a member knows
/// only that the lost records precede the topic's first remaining record, or its end if none remains.
bool PatternReader::may_have_lost(const client::TailStream& tail, TopicId id) const {
    const TopicChecker::Topic& topic = oracle_.topics().at(id);
    if (!matches(topic.name) || topic.lsns.empty() || !topic.exists_at(visible_.index)) return false;

    // With stamps, a loss before the accepted LSN may be a later one.
    const bool has_stamps = model_.replayed().feature_level() >= state::kLossStampsLevel;
    const Lsn unread = has_stamps ? next_ : std::max(next_, options_.accepted_loss);
    if (topic.deleted_at > tail.as_of()) return topic.lsns.back() >= unread;
    const Position first = model_.first_position(id, model_.committed());
    if (topic.position_at(unread) < first) return true;

    if (!model_.may_lack_marks(id, topic.position_at(unread))) return false;
    const auto is_required = [&](Lsn lsn) { return !model_.may_be_missing(lsn, model_.committed()); };
    const auto remaining = std::ranges::find_if(topic.lsns, is_required);
    return unread < (remaining != topic.lsns.end() ? *remaining : topic.lsns.back() + 1);
}

void PatternReader::check_end(const client::TailStream& tail) {
    const std::optional<Error>& failure = tail.failure();
    if (!failure) {
        if (next_ != Lsn{}) pass(tail, options_.follow ? as_lsn(options_.to.value()) + 1 : visible_.lsn_end);
    } else if (failure->reason == Reason::trimmed) {
        // A false report of a loss would stop a consumer that has missed nothing.
        const auto has_loss = [&](const auto& topic) { return may_have_lost(tail, topic.first); };
        require(std::ranges::any_of(oracle_.topics().all(), has_loss),
                fmt::format("failed with `{}`, although no matching topic has lost a record from there on",
                            failure->message));
        require(as_lsn(tail.nearest_position()) > options_.accepted_loss, "reported a loss that it had accepted");
        coverage_.hit(CoveragePoint::pattern_trimmed);
    } else {
        require(failure->code != Errc::bad_input && (failure->code != Errc::damaged || expects_corruption_),
                "failed: " + failure->message);
    }
}

void PatternReader::store_cursor(const client::TailStream& tail) {
    const bool is_trimmed = tail.failure() && tail.failure()->reason == Reason::trimmed;
    pb::Request request;
    pb::CursorChange& change = *request.mutable_change_cursor();
    change.set_name(cursor_name_);
    change.set_pattern(cursor_pattern_);
    change.set_lsn(raw(next_));
    change.set_accepted_loss(raw(is_trimmed ? as_lsn(tail.nearest_position()) : options_.accepted_loss));

    stored_.emplace(change.lsn(), change.accepted_loss());
    stored_upto_ = std::max(stored_upto_, next_);
    stored_loss_max_ = std::max(stored_loss_max_, Lsn{change.accepted_loss()});

    client_.session().close_tail(tail_);
    client_.send(request);
    phase_ = Phase::store_cursor;
    deadline_ = kernel_.now() + kPatternReadMax;
}

}  // namespace raftd::sim
