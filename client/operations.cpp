#include "client/operations.h"

#include <algorithm>
#include <cstring>
#include <map>

#include "base/bare_name.h"
#include "base/pattern.h"
#include "base/sha256.h"
#include "base/topic.h"
#include "client/decode.h"
#include "client/partitions.h"
#include "client/retention.h"
#include "client/session/locator.h"
#include "proto/checkpoints.h"
#include "proto/serialize.h"

namespace raftd::client {
namespace {

Error unexpected_leader_error() {
    return error(Errc::failed, "a member sent an unexpected response", "compare the versions: raftctl version");
}

/// A tail that blocks through a Leader.
class BlockingTail {
public:
    BlockingTail(Leader& leader, TailRequest request, const ReadAllowance& allowance) : leader_(leader) {
        request.window_bytes = allowance.window_bytes;
        request.charged_to = allowance.charged_to;
        id_ = leader.borrow_session().open_tail(std::move(request));
    }
    ~BlockingTail() { leader_.borrow_session().close_tail(id_); }
    BlockingTail(const BlockingTail&) = delete;
    BlockingTail& operator=(const BlockingTail&) = delete;

    /// Stores the next record in `record`, whose data is valid until the next wait. Returns false at the end.
    Result<bool> next(StreamRecord& record) {
        TailStream& stream = leader_.borrow_session().tail(id_);
        bool has_record = false;
        TRY_VOID(leader_.wait_until([&] {
            has_record = has_record || stream.next({&record, 1}) != 0;
            return has_record || stream.has_ended();
        }));
        if (!has_record && stream.failure()) return *stream.failure();
        return has_record;
    }

private:
    Leader& leader_;
    TailId id_{};
};

/// Converts a checkpoint's metadata from its wire format.
Checkpoint decode_checkpoint(const pb::CheckpointInfo& info) {
    Checkpoint checkpoint;
    checkpoint.upto = Lsn{info.upto()};
    checkpoint.size = info.size();
    if (info.sha256().size() == checkpoint.sha256.size())
        std::memcpy(checkpoint.sha256.data(), info.sha256().data(), checkpoint.sha256.size());
    checkpoint.id = info.id();
    checkpoint.received_bytes = info.received();
    checkpoint.is_complete = info.committed_index() != 0;
    checkpoint.time_ms = info.time_ms();
    checkpoint.name = info.name();
    return checkpoint;
}

/// Returns the bytes of `checkpoint` from `offset` on that the log entry `command_bytes` stores. Returns an empty
/// string if the entry is an unrelated command, or a part that the members ignored.
std::string extract_checkpoint_part(const Checkpoint& checkpoint, uint64_t offset, ByteView command_bytes) {
    pb::Command command;
    if (!command.ParseFromArray(command_bytes.data(), static_cast<int>(command_bytes.size()))) return {};

    const pb::CheckpointChunk& part = command.request().put_checkpoint();
    const uint64_t end = part.offset() + part.data().size();
    const bool is_of_checkpoint = part.upto() == raw(checkpoint.upto) && part.size() == checkpoint.size &&
                                  part.sha256() == as_text(ByteView(checkpoint.sha256));
    const bool contains_offset = part.offset() <= offset && offset < end;
    if (!is_of_checkpoint || !contains_offset || end > checkpoint.size) return {};

    return part.data().substr(offset - part.offset());
}

}  // namespace

Result<LogState> call_retention(Leader& leader, const pb::Request& request, Authority authority) {
    TRY(response, leader.call(proto::serialize(request), authority));
    if (response.retention) return response.retention;
    return unexpected_leader_error();
}

// Topics

pb::Request make_topic_lookup(const std::vector<std::string>& names, bool with_partitions) {
    pb::Request request;
    request.mutable_get_topics()->mutable_names()->Add(names.begin(), names.end());
    request.mutable_get_topics()->set_with_partitions(with_partitions);
    return request;
}

Result<LeaderResponse> request_topics(Leader& leader, std::span<const std::string> names, bool may_create,
                                      Authority authority) {
    pb::Request request;
    auto& requested =
        may_create ? *request.mutable_create_topics()->mutable_names() : *request.mutable_get_topics()->mutable_names();
    for (const std::string& text : names) {
        TRY_VOID(may_create ? check_topic_name(text) : check_topic_text(text));
        *requested.Add() = Scope(text).name();
    }

    TRY(response, leader.call(proto::serialize(request), authority));
    const pb::Topics& found = response.message->topics();
    for (int i = 0; i < requested.size(); ++i) {
        if (i == found.topics_size() || found.topics(i).name() != requested[i])
            return no_topic_error(requested[i], found.closest());
        leader.borrow_session().topics().remember(requested[i], TopicId{found.topics(i).id()});
    }
    return response;
}

Result<std::vector<TopicInfo>> find_topics(Leader& leader, std::span<const std::string> names, bool may_create,
                                           Authority authority) {
    if (names.empty()) return std::vector<TopicInfo>();

    TRY(response, request_topics(leader, names, may_create, authority));
    std::vector<TopicInfo> topics = decode_topics(response.message->topics());
    for (size_t i = 0; i < names.size(); ++i) {
        topics[i].is_partition = Scope(names[i]).is_partition();
        topics[i].may_be_new = response.may_have_created && !topics[i].is_new;
    }
    return topics;
}

Result<LeaderResponse> list_topics(Leader& leader, const TopicPage& page) {
    pb::Request request;
    request.mutable_get_topics()->set_prefix(page.prefix);
    request.mutable_get_topics()->set_after(page.after);
    request.mutable_get_topics()->set_limit(page.limit);
    return leader.call(proto::serialize(request), Authority::caller);
}

Result<void> for_each_topic(Leader& leader, std::string prefix,
                            const std::function<void(const pb::TopicInfo&)>& visit) {
    for (TopicPage next{std::move(prefix)};;) {
        TRY(response, list_topics(leader, next));
        const pb::Topics& page = response.message->topics();
        for (const pb::TopicInfo& topic : page.topics()) visit(topic);
        if (!page.more() || page.topics().empty()) return {};
        next.after = page.topics().rbegin()->name();
    }
}

Result<TopicInfo> find_topic(Leader& leader, const Scope& scope) {
    const std::string name = scope.text();
    TRY(found, find_topics(leader, {&name, 1}, false, Authority::program));
    if (scope.id() != kNoTopic && scope.id() != found[0].id) return wrong_topic_id_error(scope.name(), scope.id());
    TRY_VOID(check_bare_name(scope, found[0].has_partitions));
    return found[0];
}

Result<Start> find_start(Leader& leader, const Location& location, const Scope& scope) {
    if (location.number() && !scope.is_pattern()) return Start{*location.number()};

    // The leader reports the extent of the scope. Some locations follow from it, and the locator reads to find the
    // others.
    Scope found = scope;
    Locator::Extent extent;
    if (scope.is_topic()) {
        TRY(info, find_topic(leader, scope));
        found = info.scope();
        extent.end = info.next_position;
    } else {
        TRY(log, query_log(leader, {}, Authority::program));
        extent = {Position{log->first_lsn()}, Position{log->last_lsn() + 1}};
    }

    TRY(allowance, leader.reserve_read(Locator::kWindowBytes));
    Locator locator(leader.borrow_session(), found, location, extent, allowance.charged_to);
    TRY_VOID(leader.wait_until([&] { return locator.poll().has_value(); }));
    TRY(position, *locator.poll());
    return Start{position, locator.accepted_loss(), locator.as_of()};
}

Result<Start> find_hold_start(Leader& leader) {
    TRY(log, query_log(leader, {}, Authority::program));
    const Start start{Position{log->gapless_lsn()}};
    if (log->first_lsn() >= log->gapless_lsn()) return start;

    // The hold must not skip a record that a reader would get.
    TRY(allowance, leader.reserve_read(Locator::kWindowBytes));
    TailRequest request{.from = Location::first(), .allow_gaps = true};
    request.omits_deleted = true;
    StreamRecord oldest;
    TRY(has_record, BlockingTail(leader, std::move(request), allowance).next(oldest));
    if (!has_record || raw(oldest.lsn) >= log->gapless_lsn()) return start;

    const std::string gapless = std::to_string(log->gapless_lsn());
    return error(Errc::not_found, Reason::trimmed,
                 "cannot hold the oldest record, LSN " + std::to_string(raw(oldest.lsn)) +
                     ": a hold needs the complete log, but records may be missing before LSN " + gapless,
                 "to skip the earlier records, set the hold at LSN " + gapless);
}

Result<std::vector<TopicInfo>> find_partitions(Leader& leader, const std::string& name) {
    const pb::Request request = make_topic_lookup({name}, check_partitioned_name(name).has_value());
    for (int attempt = 0; attempt < 2; ++attempt) {
        TRY(response, leader.call(proto::serialize(request), Authority::caller));
        if (!response.message->topics().topics().empty()) return decode_topics(response.message->topics());
        // Only a lookup without partitions suggests a similar name. It succeeds if the topic has just been created.
        TRY_VOID(find_topics(leader, {&name, 1}, false));
    }
    return no_topic_error(name);
}

Result<std::vector<TopicInfo>> create_partitioned_topics(Leader& leader, std::span<const std::string> names,
                                                         int64_t count) {
    pb::Request request;
    for (const std::string& name : names) add_partition_names(request, name, static_cast<uint64_t>(count));
    request.mutable_create_topics()->set_is_exclusive(true);
    TRY(response, leader.call(proto::serialize(request), Authority::caller));
    return decode_topics(response.message->topics());
}

// Deleting by ID makes the request safe to repeat: a delayed attempt cannot delete a newer topic of the same name.
Result<std::vector<TopicInfo>> delete_topics(Leader& leader, std::span<const std::string> names,
                                             std::vector<TopicInfo> topics) {
    if (topics.empty()) return topics;

    pb::Request request;
    for (const TopicInfo& topic : topics) {
        pb::TopicInfo& requested = *request.mutable_delete_topics()->add_topics();
        requested.set_id(raw(topic.id));
        if (std::ranges::find(names, topic.name) != names.end()) requested.set_name(topic.name);
    }

    const Result<LeaderResponse> response = leader.call(proto::serialize(request), Authority::caller);
    for (const TopicInfo& topic : topics) leader.borrow_session().topics().forget(topic.name, topic.id);
    if (!response) return response.error();

    // The response omits the topics that an earlier attempt or another client has deleted.
    std::map<TopicId, Lsn> ends;
    for (const pb::TopicInfo& topic : response->message->topics().topics())
        ends[TopicId{topic.id()}] = Lsn{topic.end_lsn()};
    for (TopicInfo& topic : topics) topic.end_lsn = ends.contains(topic.id) ? ends[topic.id] : Lsn{UINT64_MAX};
    return topics;
}

// Producers

Result<std::vector<BatchInfo>> query_batches(Leader& leader, uint64_t producer, uint64_t last, uint32_t count) {
    TRY(response, leader.call(query_producer_request({}, producer, last, count - 1), Authority::caller));
    if (response.batch) response.earlier_batches.insert(response.earlier_batches.begin(), *response.batch);
    return std::move(response.earlier_batches);
}

// Cursors

Result<LogState> query_cursor(Leader& leader, TopicId topic, std::string_view name) {
    pb::Request request;
    request.mutable_cursors()->set_topic(raw(topic));
    request.mutable_cursors()->set_name(std::string(name));
    return call_retention(leader, request);
}

Result<LogState> list_cursors(Leader& leader, TopicId topic, const std::string& page) {
    pb::Request request;
    request.mutable_cursors()->set_topic(raw(topic));
    request.mutable_cursors()->set_page(page);
    return call_retention(leader, request);
}

Result<Position> locate_cursor(Leader& leader, const Scope& scope, const Location& next, CursorMove& move) {
    // The lookup of a number only tests that the cluster supports patterns, which an existing cursor proves as well.
    if (next.number() && move.expected > Position{}) return *next.number();

    // If the topic is replaced after the lookup, the leader rejects the change.
    const bool is_first_hold = move.hold.value_or(false) && scope.is_log() && next == Location::first();
    TRY(start, is_first_hold ? find_hold_start(leader) : find_start(leader, next, scope));
    move.accepted_loss = std::max(move.accepted_loss, start.accepted_loss);
    // The lookup has not read from the cursor, so it must not let an advance pass a deletion.
    if (!move.is_advance) move.as_of = std::max(move.as_of, start.as_of);
    return start.position;
}

pb::Request make_cursor_change(const Scope& scope, std::string_view name, std::optional<Position> next,
                               const CursorMove& move) {
    pb::Request request;
    pb::CursorChange& change = *request.mutable_change_cursor();
    change.set_op(pb::CursorChange::REMOVE);
    change.set_topic(raw(scope.id()));
    change.set_name(std::string(name));
    if (scope.is_pattern()) change.set_pattern(scope.name());
    if (!next) return request;

    change.set_op(move.is_advance ? pb::CursorChange::ADVANCE : pb::CursorChange::SET);
    change.set_lsn(raw(*next));
    if (scope.is_pattern()) change.set_accepted_loss(raw(move.accepted_loss));
    if (scope.is_pattern()) change.set_as_of(raw(move.as_of));
    change.set_keeps_hold(!move.is_advance && scope.is_log() && !move.hold.has_value());
    change.set_hold(move.hold.value_or(false));
    change.set_hold_bytes_max(move.hold_bytes_max);
    if (move.expected) set_expected_position(request, *move.expected);
    return request;
}

Result<void> store_cursor(Leader& leader, const Scope& scope, std::string_view name, Position next,
                          const CursorMove& move) {
    TRY_VOID(call_retention(leader, make_cursor_change(scope, name, next, move)));
    return {};
}

Result<void> delete_cursor(Leader& leader, const Scope& scope, std::string_view name) {
    TRY_VOID(call_retention(leader, make_cursor_change(scope, name, std::nullopt, {})));
    return {};
}

// Retention

Result<LogState> query_log(Leader& leader, const LogQuery& query, Authority authority) {
    pb::Request request;
    request.mutable_retention()->set_with_rules(query.with_rules);
    request.mutable_retention()->set_before(raw(query.before));
    request.mutable_retention()->set_keep_bytes(query.keep_bytes);
    request.mutable_retention()->set_counts_all(query.counts_all);
    if (query.checked_time_ms) request.set_located_time_ms(*query.checked_time_ms);
    return call_retention(leader, request, authority);
}

Result<LogState> trim(Leader& leader, const Scope& scope, Position before, std::optional<uint64_t> time_ms) {
    pb::Request request;
    if (time_ms) request.set_located_time_ms(*time_ms);
    if (scope.is_log()) {
        request.mutable_trim()->set_before(raw(before));
    } else {
        request.mutable_trim_topic()->set_topic(raw(scope.id()));
        request.mutable_trim_topic()->set_before(raw(before));
    }
    return call_retention(leader, request);
}

Result<LogState> change_policy(Leader& leader, const RetentionChange& change) {
    pb::Request request;
    pb::RetentionChange& update = *request.mutable_change_retention();
    if (change.bytes) update.set_bytes(*change.bytes);
    if (change.age_ms) update.set_age_ms(*change.age_ms);
    if (change.records) update.set_records(*change.records);
    return call_retention(leader, request);
}

Result<LogState> change_rule(Leader& leader, pb::RuleChange::Op op, const RetentionRule& rule) {
    if (op != pb::RuleChange::RESUME) TRY_VOID(Pattern::parse(rule.pattern));

    pb::Request request;
    pb::RuleChange& change = *request.mutable_change_rule();
    change.set_op(op);
    change.set_pattern(rule.pattern);
    change.set_age_ms(rule.age ? static_cast<uint64_t>(rule.age->count()) : 0);
    change.set_bytes_max(rule.bytes.value_or(0));
    if (rule.compact) change.set_tombstone_ms(encode_tombstone_age(rule.tombstone_age));
    return call_retention(leader, request);
}

Result<LogState> request_erasure(Leader& leader, const pb::EraseRequest& erasure) {
    pb::Request request;
    *request.mutable_erase() = erasure;
    return call_retention(leader, request);
}

// Checkpoints

Checkpoint CheckpointList::find_progress(const Checkpoint& wanted) const {
    Checkpoint progress = wanted;
    for (const Checkpoint& entry : checkpoints)
        if (entry.upto == wanted.upto && entry.size == wanted.size && entry.sha256 == wanted.sha256) progress = entry;
    progress.name = wanted.name;
    return progress;
}

Result<CheckpointList> list_checkpoints(Leader& leader, std::optional<std::string_view> name, std::optional<Lsn> upto) {
    if (name) TRY_VOID(proto::check_checkpoint_name(*name));
    pb::Request request;
    request.mutable_checkpoints()->set_name(std::string(name.value_or(proto::kAnyCheckpointName)));
    TRY(log, call_retention(leader, request, Authority::program));

    CheckpointList list{{}, log};
    for (const pb::CheckpointInfo& entry : log->checkpoints())
        if (!upto || Lsn{entry.upto()} == upto) list.checkpoints.push_back(decode_checkpoint(entry));
    return list;
}

// An upload sends one part at a time and waits until it is committed, so that other clients' appends can interleave.
Result<Checkpoint> send_checkpoint_parts(Leader& leader, Checkpoint upload, uint64_t part_bytes,
                                         const ByteSource& read) {
    constexpr uint64_t kPartOverheadBytes = 192;  // upper bound on the encoding overhead of a part, with its name
    const uint64_t batch_bytes_max = leader.borrow_session().pool().limits().batch_bytes_max;
    const uint64_t part_bytes_max = std::min(part_bytes, batch_bytes_max - kPartOverheadBytes);

    pb::Request request;
    pb::CheckpointChunk& part = *request.mutable_put_checkpoint();
    part.set_name(upload.name);
    part.set_upto(raw(upload.upto));
    part.set_size(upload.size);
    part.set_sha256(std::string(as_text(ByteView(upload.sha256))));

    // An upload needs at least one request to get its ID, even if it has no data.
    for (uint64_t offset = upload.received_bytes; offset < part.size() || upload.id == 0;) {
        std::string& data = *part.mutable_data();
        data.resize(std::min(part_bytes_max, part.size() - offset));
        if (!data.empty()) TRY_VOID(read({reinterpret_cast<std::byte*>(data.data()), data.size()}));
        part.set_offset(offset);
        offset += data.size();

        if (upload.id != 0 && offset <= upload.received_bytes) continue;  // a concurrent upload is further along
        TRY(state, call_retention(leader, request, Authority::program));
        if (state->checkpoints_size() != 1) return unexpected_leader_error();
        upload = decode_checkpoint(state->checkpoints(0));
    }
    return upload;
}

Result<void> download_checkpoint(Leader& leader, const Checkpoint& checkpoint, uint64_t length, const ByteSink& write) {
    if (length == 0) return {};

    const TailRequest request{.commands_from = Index{checkpoint.id}};
    TRY(allowance, leader.reserve_read(request.window_bytes));
    BlockingTail commands(leader, request, allowance);
    for (uint64_t offset = 0; offset < length;) {
        StreamRecord command;
        TRY(has_command, commands.next(command));
        if (!has_command) return error(Errc::damaged, "the log ends before the last part of the checkpoint");

        // Other commands lie between the parts. They yield no data and are skipped.
        const std::string data = extract_checkpoint_part(checkpoint, offset, command.data);
        if (!data.empty()) TRY_VOID(write(as_bytes(data)));
        offset += data.size();
    }
    return {};
}

Result<void> download_verified(Leader& leader, const Checkpoint& checkpoint, const ByteSink& write) {
    Sha256Hasher hasher;
    TRY_VOID(download_checkpoint(leader, checkpoint, checkpoint.size, [&](ByteView bytes) {
        hasher.add(bytes);
        return write(bytes);
    }));

    if (hasher.finish() == checkpoint.sha256) return {};
    return error(Errc::damaged,
                 "the checkpoint for LSN " + std::to_string(raw(checkpoint.upto)) +
                     " does not match its SHA-256 checksum: different bytes were uploaded under that checksum",
                 "store a checkpoint for a later LSN");
}

Result<void> delete_checkpoint(Leader& leader, const Checkpoint& checkpoint) {
    pb::Request request;
    request.mutable_delete_checkpoint()->set_id(checkpoint.id);
    request.mutable_delete_checkpoint()->set_only_if_incomplete(!checkpoint.is_complete);
    TRY_VOID(call_retention(leader, request));
    return {};
}

Result<void> delete_checkpoints(Leader& leader, std::span<const Checkpoint> checkpoints) {
    for (const Checkpoint& checkpoint : checkpoints) {
        const Result<void> deleted = delete_checkpoint(leader, checkpoint);
        if (deleted || deleted.error().code == Errc::not_found) continue;
        return &checkpoint == checkpoints.data() ? deleted.error() : proto::unknown_outcome(deleted.error());
    }
    return {};
}

}  // namespace raftd::client
