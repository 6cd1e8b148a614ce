#include "sim/gateways/checker.h"

#include "base/kafka_numbers.h"

namespace raftd::sim {
namespace {

constexpr std::string_view kGatewayCheckNames[] = {
    "lost_record",      "duplicate_record", "record_order", "refused_record",     "wrong_record", "skipped_record",
    "recreated_topic",  "lost_commit",      "lost_change",  "commit_after_close", "commit_epoch", "commit_order",
    "shared_partition", "revoked_token",    "valid_token",  "protocol",           "progress",     "election",
    "rolling_restart",  "leaked_memory",    "idle_write"};
static_assert(std::size(kGatewayCheckNames) == static_cast<size_t>(GatewayCheck::idle_write) + 1);

}  // namespace

std::optional<GatewayCheck> parse_gateway_check(std::string_view text) {
    const auto* found = std::ranges::find(kGatewayCheckNames, text);
    if (found == std::end(kGatewayCheckNames)) return std::nullopt;
    return static_cast<GatewayCheck>(found - kGatewayCheckNames);
}

GatewayChecker::GatewayChecker(SimContext& context, Cluster& cluster, double rate_spread, std::set<std::string> skipped)
    : kernel_(context.kernel),
      coverage_(context.coverage),
      log_(cluster.checker()),
      cluster_id_(cluster.id()),
      // A lease lasts four election timeouts on a slow clock, and a heartbeat may wait for part of another.
      token_delay_max_{
          static_cast<int64_t>(static_cast<double>((cluster.election_timeout() * 5).ns) / (1 - rate_spread))},
      skipped_(std::move(skipped)) {
    log_.topics->on_entry = std::bind_front(&GatewayChecker::on_committed, this);
    log_.on_applied = std::bind_front(&GatewayChecker::on_applied, this);
    log_.on_request = [this](uint32_t from, ByteView payload) {
        if (from > GatewayFleet::host_of(0)) on_forwarded(payload);
    };
}

GatewayChecker::~GatewayChecker() {
    log_.topics->on_entry = nullptr;
    log_.on_applied = nullptr;
    log_.on_request = nullptr;
}

void GatewayChecker::report(GatewayCheck check, const std::string& message) const {
    const std::string name(kGatewayCheckNames[static_cast<size_t>(check)]);
    if (skipped_.contains(name)) return;
    throw Violation(check == GatewayCheck::progress ? FailureKind::liveness : FailureKind::correctness,
                    name + ": " + message);
}

// Records

std::string GatewayChecker::create_record(uint32_t client, bool is_idempotent, uint64_t padding_bytes) {
    const uint64_t serial = records_.size() + 1;
    std::string value = fmt::format("{}{}-{}{:.<{}};", kGatewayRecordPrefix, client, serial, "", padding_bytes);
    records_.emplace(value, Record{client, serial, kernel_.now(), is_idempotent});
    return value;
}

void GatewayChecker::on_committed(const EntryHeader& header, ByteView body) {
    if (header.kind == EntryKind::command) {
        pb::Command command;
        CHECK(command.ParseFromArray(body.data(), static_cast<int>(body.size())));
        evicted_.insert(command.evict().begin(), command.evict().end());
        const pb::CommitOffsets& request = command.request().commit_offsets();
        if (Commit* commit = find_commit(request)) {
            commit->epoch = request.coordinator_epoch();
            applied_commits_.try_emplace(request.name());
        }
        return;
    }

    RecordReader reader(header, body);
    for (auto offset = to_offset(header.position); const auto record = reader.next(); ++offset) {
        const std::string_view text = as_text(*record);
        if (const size_t start = text.find(kGatewayRecordPrefix); start != text.npos)  // skips the metadata
            on_stored(std::string(text.substr(start)), {header.topic, offset, header.producer});
    }
}

void GatewayChecker::on_stored(const std::string& value, const Location& location) {
    const auto found = records_.find(value);
    if (found == records_.end()) return fail(GatewayCheck::wrong_record, "{} is stored, but no client sent it", value);
    Record& record = found->second;
    if (record.is_refused) fail(GatewayCheck::refused_record, "{} was refused but is stored", value);
    if (!record.previous.empty() && records_.at(record.previous).copies.empty())
        fail(GatewayCheck::record_order, "{} is stored, but not the preceding line {}", value, record.previous);

    // A retry may store a record twice unless its producer is idempotent. Even then, a second copy is legitimate if the
    // cluster has evicted the producer and thus forgotten its sequence numbers, or if the copy is in another topic,
    // such as a recreated one.
    for (const Location& copy : record.copies) {
        if (copy.topic != location.topic) continue;
        coverage_.hit(CoveragePoint::kafka_record_repeated);
        if (record.is_idempotent && !evicted_.contains(copy.producer))
            fail(GatewayCheck::duplicate_record, "{} is stored at the offsets {} and {} of {}", value, copy.offset,
                 location.offset, log_.topics->at(copy.topic).name);
    }

    coverage_.hit(CoveragePoint::kafka_producer_evicted, record.is_idempotent && !evicted_.empty());
    record.copies.push_back(location);
}

/// Returns the latest matching copy of a record, or the one in the topic `expected`. Returns null if there is none.
const GatewayChecker::Location* GatewayChecker::locate(const std::string& value, const std::string& partition,
                                                       int64_t offset, TopicId expected) const {
    const auto record = records_.find(value);
    if (record == records_.end()) return nullptr;
    const Location* found = nullptr;
    for (const Location& copy : record->second.copies) {
        const bool matches = (offset < 0 || copy.offset == offset) && log_.topics->at(copy.topic).name == partition;
        if (matches && (found == nullptr || found->topic != expected)) found = &copy;
    }
    return found;
}

void GatewayChecker::on_acked(const std::string& partition, int64_t offset, const std::vector<std::string>& values) {
    for (const std::string& value : values) {
        const Location* copy = locate(value, partition, offset, kNoTopic);
        if (copy == nullptr)
            return fail(GatewayCheck::lost_record, "{} was acknowledged at offset {} of {}, but is not stored there",
                        value, offset, partition);
        offset += offset >= 0;

        // The records of an idempotent producer must be stored in the order of their creation. Acknowledgments can
        // arrive in any order, so both neighbors are compared.
        const Record& record = records_.at(value);
        if (!record.is_idempotent) continue;
        auto& offsets = acked_[{record.client, copy->topic}];
        const auto entry = offsets.insert_or_assign(record.serial, copy->offset).first;
        const bool precedes_earlier = entry != offsets.begin() && std::prev(entry)->second > copy->offset;
        const bool follows_later = std::next(entry) != offsets.end() && std::next(entry)->second < copy->offset;
        if (precedes_earlier || follows_later)
            fail(GatewayCheck::record_order, "{} is out of order at offset {} of {}", value, copy->offset, partition);
    }
}

void GatewayChecker::on_refused(const std::string& value) {
    Record& record = records_.at(value);
    record.is_refused = true;
    if (!record.copies.empty()) fail(GatewayCheck::refused_record, "{} was refused but is stored", value);
}

TopicId GatewayChecker::on_read(const std::string& partition, int64_t offset, const std::string& value,
                                TopicId expected) const {
    if (const Location* copy = locate(value, partition, offset, expected)) return copy->topic;
    fail(GatewayCheck::wrong_record, "{} was read at offset {} of {}, but is not stored there", value, offset,
         partition);
    return kNoTopic;
}

bool GatewayChecker::is_trimmed(TopicId topic, int64_t offset) const {
    return offset < 0 || log_.topics->at(topic).lsns.at(static_cast<size_t>(offset)) < log_.first_lsn();
}

void GatewayChecker::on_processed(const std::string& group, TopicId topic, int64_t offset) {
    int64_t& end = processed_ends_[{group, topic}];
    // A group may process a record again, but may skip only records that were trimmed.
    if (offset > end && !is_trimmed(topic, offset - 1))
        fail(GatewayCheck::skipped_record, "group {} skipped from offset {} to {} of {}", group, end, offset,
             log_.topics->at(topic).name);
    repeated_count_ += offset < end;
    end = std::max(end, offset + 1);
}

TopicId GatewayChecker::find_topic(const std::string& name) const { return log_.topics->find(name); }

// Tokens

void GatewayChecker::track_tokens(const pb::TokenTable& table) {
    for (const pb::TokenInfo& token : table.tokens()) tokens_.try_emplace(token.hash());
    for (auto& [hash, token] : tokens_) {
        const auto previous_hash_of = [](const pb::TokenInfo& row) { return row.previous().hash(); };
        token.is_previous = std::ranges::count(table.tokens(), hash, previous_hash_of) != 0;
        const bool is_listed = token.is_previous || std::ranges::count(table.tokens(), hash, &pb::TokenInfo::hash) != 0;
        if (token.is_valid != is_listed) token.changed_at = kernel_.now();
        token.is_valid = is_listed;
    }
}

bool GatewayChecker::is_valid(const std::string& secret) const {
    const auto token = tokens_.find(conf::hash_token(secret));
    return token != tokens_.end() && token->second.is_valid;
}

void GatewayChecker::on_token_used(const std::string& secret, uint32_t gateway, Instant began_at,
                                   bool is_accepted) const {
    if (secret.empty()) return;
    const auto found = tokens_.find(conf::hash_token(secret));
    const Token token = found != tokens_.end() ? found->second : Token{false, kDistantPast};
    coverage_.hit(CoveragePoint::revoked_token_refused, !is_accepted && !token.is_valid && found != tokens_.end());
    coverage_.hit(CoveragePoint::previous_token_accepted, is_accepted && token.is_previous);

    // A gateway may act on the old state of a token until its lease ends, but no longer.
    if (is_accepted == token.is_valid || began_at <= token.changed_at + token_delay_max_) return;
    fail(is_accepted ? GatewayCheck::revoked_token : GatewayCheck::valid_token,
         "g{} {} the token {} more than a lease period after its {}", gateway, is_accepted ? "accepted" : "refused",
         secret, is_accepted ? "revocation" : "creation");
}

// Groups

int64_t GatewayChecker::create_commit() {
    commits_.emplace_back();
    return std::ssize(commits_) - 1;
}

void GatewayChecker::on_commit_sent(int64_t serial, std::shared_ptr<const GatewayConnection> connection) {
    Commit& commit = commits_.at(static_cast<size_t>(serial));
    commit.end_offset = connection->sent_bytes;
    commit.connection = std::move(connection);
}

/// Returns the commit that `request` belongs to, or null if the request has no mark.
GatewayChecker::Commit* GatewayChecker::find_commit(const pb::CommitOffsets& request) {
    for (const pb::CommitOffsets::Cursor& cursor : request.cursors())
        if (TopicId{cursor.topic()} == log_.topics->find(kMarkTopic)) return &commits_.at(cursor.lsn() - 1);
    return nullptr;
}

void GatewayChecker::on_forwarded(ByteView payload) {
    const ByteView message = proto::extract_message(payload);
    pb::Request request;
    CHECK(request.ParseFromArray(message.data(), static_cast<int>(message.size())));

    Commit* commit = find_commit(request.commit_offsets());
    if (commit == nullptr) return;
    if (commit->forward_order == 0) commit->forward_order = ++forwarded_commits_;
    commit->is_after_close = commit->connection->socket->is_closed_by_client;
}

void GatewayChecker::on_commit_acked(int64_t serial) const {
    if (commits_.at(static_cast<size_t>(serial)).epoch == 0)
        fail(GatewayCheck::lost_commit, "commit {} was acknowledged but is not in the log", serial);
    coverage_.hit(CoveragePoint::offset_committed);
}

/// Inspects the state of the member that has applied the most entries. Of several commits of one group that a member
/// applies in one turn, only the last is checked.
void GatewayChecker::on_applied(const state::State& state) {
    if (state.applied() <= applied_) return;
    applied_ = state.applied();
    feature_level_ = state.feature_level();

    const pb::GatewayState& shared = state.gateways().contents(cluster_id_);
    if (tokens_version_ != shared.tokens().version()) {
        tokens_version_ = shared.tokens().version();
        track_tokens(shared.tokens());
    }

    const uint64_t epoch = shared.table().epoch();
    coordinator_ = static_cast<uint32_t>(shared.table().coordinator());
    if (epoch != 0 && epoch_starts_.try_emplace(epoch, kernel_.now()).second)
        coverage_.hit(CoveragePoint::coordinator_moved, epoch_starts_.size() > 1);

    for (auto& [name, serial] : applied_commits_) {
        const auto* cursor = state.retention().cursors().find(log_.topics->find(kMarkTopic), name);
        if (cursor == nullptr || static_cast<uint64_t>(to_offset(cursor->position)) == serial) continue;
        const uint64_t previous = std::exchange(serial, static_cast<uint64_t>(to_offset(cursor->position)));
        check_applied_commit(name, serial, previous);
    }

    epoch_ = epoch;
}

void GatewayChecker::check_applied_commit(const std::string& cursor, uint64_t serial, uint64_t previous) {
    const Commit& commit = commits_.at(serial);
    const std::string subject = fmt::format("commit {} of {} through g{}", serial, cursor, commit.connection->gateway);

    // Each of the following bugs could let a consumer that has lost its partitions overwrite the offsets of their new
    // owner.
    if (commit.is_after_close)
        fail(GatewayCheck::commit_after_close, "{} was forwarded after its connection had closed, and was applied",
             subject);
    if (commit.epoch < epoch_)
        fail(GatewayCheck::commit_epoch, "{} was applied although its epoch {} had ended", subject, commit.epoch);

    const auto started = epoch_starts_.find(commit.epoch);
    const auto read = commit.connection->read_at.lower_bound(commit.end_offset);
    CHECK(read != commit.connection->read_at.end());
    if (started != epoch_starts_.end() && started->second > read->second)
        fail(GatewayCheck::commit_epoch, "{} was applied under epoch {}, which began after the gateway had read it",
             subject, commit.epoch);

    if (commit.forward_order < commits_.at(previous).forward_order)
        fail(GatewayCheck::commit_order, "{} has overwritten the later commit {}", subject, previous);
}

}  // namespace raftd::sim
