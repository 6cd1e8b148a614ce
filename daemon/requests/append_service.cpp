#include "daemon/requests/append_service.h"

#include <algorithm>

#include "base/check.h"
#include "daemon/log/disk_monitor.h"
#include "proto/frame.h"
#include "raft/quorum.h"

namespace raftd::daemon {
namespace {

using proto::AppendCode;

// Bodies of at least this size stay in their receive buffer instead of being copied.
constexpr uint32_t kInPlaceBytesMin = 64u << 10;
// The memory that one key condition or ID takes while its append waits, rounded up.
constexpr uint64_t kKeyCheckBytes = 320;
constexpr uint32_t kKnownFlags =
    proto::kAppendResume | proto::kAppendAtomic | proto::kAppendKeyConditions | proto::kAppendId;

ByteView body_of(const io::Frame& frame) { return frame.bytes.view().subspan(proto::fixed_size(frame.bytes.view())); }

/// Returns the fixed part of a frame that on_frame() has accepted.
proto::AppendRequest request_of(const io::Frame& frame) {
    proto::AppendRequest append;
    CHECK(proto::read_fixed(frame.bytes.view(), append));
    return append;
}

bool is_atomic(const proto::AppendRequest& append) { return (append.flags & proto::kAppendAtomic) != 0; }

/// Returns `refusal`, marked so that the client can tell a malformed `append` with an ID or key conditions from one
/// whose flags are unknown.
AppendRefusal mark_known_flags(AppendRefusal refusal, const proto::AppendRequest& append) {
    const bool are_flags_known = (append.flags & ~kKnownFlags) == 0;
    if (refusal.code == AppendCode::bad_batch && are_flags_known && has_key_checks(append)) refusal.value = 1;
    return refusal;
}

/// Returns false while a member cannot propose anything, so that no append needs to wait for a lookup.
bool can_propose(const Context& context, const raft::Core& core) {
    return core.role() == raft::Role::leader && !context.stopping && core.accepts_proposals();
}

/// Returns the header for a client's batch, with only the fields that a client may choose and without a producer.
EntryHeader sanitize(const EntryHeader& draft) {
    EntryHeader header{};
    header.kind = EntryKind::batch;
    header.flags = draft.flags;
    header.topic = draft.topic;
    header.position = draft.position;
    header.body_bytes = draft.body_bytes;
    header.record_count = draft.record_count;
    header.body_checksum = draft.body_checksum;
    return header;
}

}  // namespace

AppendService::AppendService(Context& context, Replica& replica, const state::State& state, const DiskMonitor& disk,
                             const Snapshotter& snapshotter, Peers& peers, Clients& clients, ProducerService& producers,
                             TopicService& topics, KeyChecker& keys)
    : LogListener(context),
      context_(context),
      replica_(replica),
      state_(state),
      disk_(disk),
      snapshotter_(snapshotter),
      peers_(peers),
      clients_(clients),
      producers_(producers),
      topics_(topics),
      keys_(keys),
      refusals_(context, replica),
      lookups_(context, clients),
      window_(context, clients),
      exempt_bytes_({.name = "exempt_appends"}, context.delays()) {}

bool AppendService::on_frame(ClientConn& conn, const io::Frame& frame) {
    proto::AppendRequest append;
    if (!proto::read_fixed(frame.bytes.view(), append)) return false;
    if (body_of(frame).size() != append.draft.body_bytes) return false;

    if (has_key_checks(append) || lookups_.has_waiting(conn))
        await_lookups(conn, frame, append);
    else
        enter_window(conn, {frame});
    return true;
}

/// Starts the lookups of an append, and queues it behind the appends of its connection that wait for theirs.
void AppendService::await_lookups(ClientConn& conn, const io::Frame& frame, const proto::AppendRequest& append) {
    // process() later refuses a frame that fails these checks.
    const bool is_open = can_propose(context_, replica_.core());
    const ByteView body = body_of(frame);
    ReceivedAppend received{frame};
    uint64_t bytes = frame.bytes.size();
    const bool needs_lookups = is_open && has_key_checks(append);
    if (needs_lookups && !check_format(append, body.size()) && !read_drafts(append, body)) {
        const ByteView fixed = frame.bytes.view().first(proto::fixed_size(frame.bytes.view()));
        received.checks = std::make_shared<KeyChecks>(parse_key_checks(fixed, drafts_, keys_.index()));
        bytes += received.checks->checks.size() * kKeyCheckBytes;
    }
    const bool has_lookups = received.checks && !received.checks->malformed;
    if (!has_lookups && !lookups_.has_waiting(conn)) return enter_window(conn, std::move(received));

    // An empty queue must have room for the append, or it would be refused forever.
    bytes = std::min(bytes, context_.options.settings.limits.append_queue_bytes_max);
    if (!is_queue_full(conn, bytes)) {
        if (has_lookups) keys_.start(conn, received.checks);
        return lookups_.push(conn, std::move(received), bytes);
    }

    // A producer's retry needs no lookup to get its result. Any other append with checks is refused.
    if (!lookups_.has_waiting(conn)) return enter_window(conn, {frame});

    // The earlier appends continue, so that a client which sends too much at once still makes progress. The run ends
    // after them.
    const bool was_broken = conn.pipeline_broken;
    refuse(conn, frame.stream, {unknown_if_pending(AppendCode::busy, append.draft)}, append.draft.producer != 0);
    conn.pipeline_broken = was_broken;
    lookups_.end_run(conn);
}

void AppendService::enter_window(ClientConn& conn, ReceivedAppend received) {
    // A batch waits while the window is full, unless it will be refused anyway.
    const uint64_t bytes = received.frame.bytes.size();
    if (window_.must_wait(conn, bytes) && !is_queue_full(conn, bytes) && refusal_reason().empty())
        return window_.add_waiting(conn, std::move(received));

    // A batch must not overtake the earlier batches of its connection, so those stop waiting too.
    for (const ReceivedAppend& earlier : window_.pop_waiting(conn)) process(conn, earlier);
    process(conn, received);
}

bool AppendService::admit_waiting(Index settled) {
    window_.on_settled(settled);
    bool has_admitted = false;
    while (window_.waiting_bytes() != 0) {
        // While all appends are refused, there is no point in waiting for room.
        const std::optional<ReceivedAppend> next =
            refusal_reason().empty() ? window_.pop_admitted() : window_.pop_any();
        if (!next) break;
        ClientConn& conn = *clients_.find(next->frame.conn);
        process(conn, *next);
        clients_.update_backpressure(conn);
        has_admitted = true;
    }

    const bool has_progress = keys_.take_progress();
    if (lookups_.waiting_bytes() == 0) return has_admitted;
    const bool is_open = can_propose(context_, replica_.core());
    if (is_open && !has_progress) return has_admitted;
    for (ReceivedAppend& next : is_open ? lookups_.pop_ready() : lookups_.pop_all()) {
        ClientConn& conn = *clients_.find(next.frame.conn);
        enter_window(conn, std::move(next));
        has_admitted = true;
    }
    return has_admitted;
}

/// Proposes or refuses a batch whose turn has come.
void AppendService::process(ClientConn& conn, const ReceivedAppend& received) {
    const proto::AppendRequest append = request_of(received.frame);
    const ByteView body = body_of(received.frame);
    bool sequenced = append.draft.producer != 0;

    // A batch with a producer or an ID may be a retry, which must get its original result even if there is no capacity.
    // admit() therefore checks its capacity later.
    const bool may_be_retry = sequenced || (received.checks && (append.flags & proto::kAppendId) != 0);
    auto code = check_format(append, body.size());
    if (!code) code = check_leadership(conn, append);
    if (!code && !may_be_retry) code = check_capacity(conn, body.size());

    // Verifying the body reads all of it, so this check comes after the cheap ones.
    std::optional<AppendRefusal> refusal =
        code ? AppendRefusal{unknown_if_pending(*code, append.draft)} : read_drafts(append, body);
    if (refusal)
        refuse(conn, received.frame.stream, mark_known_flags(*refusal, append), sequenced);
    else
        admit(conn, received, append);
    if (received.ends_run) conn.pipeline_broken = true;
}

/// Verifies the body of `append`, and sets drafts_ to its parts. An ordinary request has one.
std::optional<AppendRefusal> AppendService::read_drafts(const proto::AppendRequest& append, ByteView body) {
    if (!is_atomic(append)) {
        drafts_.assign(1, {append.draft, body});
        if (check_body(append.draft, body) != EntryError::none) return AppendRefusal{AppendCode::bad_batch};
        return std::nullopt;
    }

    if (const std::optional<DraftError> fault = parse_drafts(append.draft, body, drafts_))
        return AppendRefusal{fault->is_too_large ? AppendCode::too_large : AppendCode::bad_batch, 0, fault->draft};

    // As for a single batch, an expected LSN excludes expected positions. A Kafka client's sequence numbers count the
    // records of one partition, so they cannot describe an atomic append.
    const auto has_condition = [](const Draft& draft) { return draft.header.position != Position{}; };
    const bool has_two_conditions = append.expect_lsn != 0 && std::ranges::any_of(drafts_, has_condition);
    const bool is_from_kafka = append.draft.producer != 0 && producers_.is_proxied(append.draft.producer);
    if (has_two_conditions || is_from_kafka) return AppendRefusal{AppendCode::bad_batch};
    return std::nullopt;
}

std::optional<AppendCode> AppendService::check_format(const proto::AppendRequest& append, uint64_t body_bytes) const {
    const auto& settings = context_.options.settings;
    const EntryHeader& draft = append.draft;
    if ((append.flags & ~kKnownFlags) != 0) return AppendCode::bad_batch;
    if (draft.kind != EntryKind::batch || check_header_format(draft) != EntryError::none) return AppendCode::bad_batch;
    const bool has_two_conditions = draft.position != Position{} && append.expect_lsn != 0;
    const bool lacks_producer = draft.producer == 0 && (draft.producer_epoch != 0 || draft.sequence != 0);
    if (has_two_conditions || lacks_producer) return AppendCode::bad_batch;

    // Only the leader checks the size, because its limits may be higher than this member's.
    if (replica_.core().role() != raft::Role::leader) return std::nullopt;
    // A batch is at most batch_bytes_max, or one record of at most record_bytes_max.
    const uint64_t batch_bytes_max = settings.raft.batch_bytes_max;
    uint64_t limit = std::max(batch_bytes_max, settings.log.record_bytes_max + 4);
    if (is_atomic(append)) limit = std::min(batch_bytes_max, kAtomicBytesMax);
    // A batch larger than the append queue would be refused as `busy` forever.
    limit = std::min(limit, settings.limits.append_queue_bytes_max);
    if (body_bytes > limit || (draft.record_count > 1 && body_bytes > batch_bytes_max)) return AppendCode::too_large;
    return std::nullopt;
}

std::optional<AppendCode> AppendService::check_leadership(const ClientConn& conn, const proto::AppendRequest& append) {
    if (replica_.core().role() != raft::Role::leader) return AppendCode::not_leader;

    // After a refusal, the batches that were already on their way must not overtake the refused one. The client marks
    // the batch with which it resumes.
    if (conn.pipeline_broken && (append.flags & proto::kAppendResume) == 0) return AppendCode::retry;
    if (!can_propose(context_, replica_.core())) return AppendCode::retry;

    // Deduplication and the check of the owner need the producers' state at the end of the log.
    if (append.draft.producer != 0 && !producers_.catch_up()) return AppendCode::retry;
    if (append.draft.producer != 0 && !producers_.may_use(conn, *conn.caller, append.draft.producer))
        return AppendCode::denied;
    return std::nullopt;
}

/// Returns `unknown` instead of `code` if the same batch is already in this leader's log and not yet
/// committed. Any other code would promise that the batch was not appended (H10). Format and permission errors
/// are returned unchanged.
AppendCode AppendService::unknown_if_pending(AppendCode code, const EntryHeader& draft) {
    const bool is_malformed = code == AppendCode::bad_batch || code == AppendCode::too_large;
    if (is_malformed || code == AppendCode::denied) return code;
    if (draft.producer == 0 || replica_.core().role() != raft::Role::leader || !producers_.catch_up()) return code;
    return producers_.look_up(draft).kind == DedupResult::Kind::pending ? AppendCode::unknown : code;
}

/// Returns true if `more_bytes` do not fit into the append queue or into the client's share of it. The admin socket may
/// exceed the limit by one batch. A gateway's appends use its own share, because one batch can have the records of
/// several callers, whom the gateway serves in turn.
bool AppendService::is_queue_full(const ClientConn& conn, uint64_t more_bytes) const {
    if (!conn.appends.admits(more_bytes)) return true;
    const auto& settings = context_.options.settings;
    const uint64_t reserved = conn.is_admin_socket ? settings.raft.batch_bytes_max : 0;
    return clients_.admitted_bytes() + more_bytes > settings.limits.append_queue_bytes_max + reserved;
}

bool AppendService::is_out_of_capacity() const {
    // Admitted but uncommitted bytes may not be on disk yet, so they count against the free space. A full
    // disk could not even persist a vote.
    return std::min(disk_.capacity(), quorum_capacity_) <= pending_bytes();
}

/// Returns true if failed disks, and not full ones, are why there is no capacity.
bool AppendService::has_failed_disk() const {
    if (disk_.capacity() <= pending_bytes()) return disk_.failure() != 0;

    // The local disk has room, so the shortage is that of a majority.
    const auto is_working = [this](NodeId id) -> uint64_t {
        const auto& trailer = peers_.trailer(id);
        return !trailer || (trailer->flags & proto::kTrailerDiskFailed) == 0;
    };
    return raft::quorum_value(replica_.config_history().active().membership, is_working) == 0;
}

std::optional<AppendCode> AppendService::check_capacity(const ClientConn& conn, uint64_t body_bytes) const {
    if (is_queue_full(conn, body_bytes)) return AppendCode::busy;
    if (is_out_of_capacity()) return has_failed_disk() ? AppendCode::disk_failed : AppendCode::disk_full;
    return std::nullopt;
}

/// Returns false if an entry has to wait for archiving. Otherwise the entry may count against its client's exempt
/// bytes.
bool AppendService::pass_throttle(const ClientConn& conn, uint64_t entry_bytes) {
    const uint64_t write_budget = std::min(snapshotter_.write_budget(), quorum_write_budget_);

    // Within the budget, everybody may write, and the allowance of the small writers is renewed.
    if (write_budget > pending_bytes()) {
        exempted_.clear();
        return true;
    }

    // Beyond the budget, only small writers may go on, and only while archiving does not need the remaining disk space.
    if (!clients_.is_small_writer(conn, entry_bytes)) return false;
    if (snapshotter_.needs_remaining_space() || is_quorum_out_of_space()) return false;

    exempt_bytes_.set_limit(context_.options.settings.raft.message_bytes());
    // The entries of a turn are written as one group, which the log pads to whole blocks.
    const uint64_t padding_bytes = first_proposed_at_ ? 0 : wal::kBlockBytes;
    std::optional<Shares::Claim> claim = exempt_bytes_.try_claim(conn.client, entry_bytes + padding_bytes);
    if (claim) exempted_.push_back(std::move(*claim));
    return claim.has_value();
}

std::string_view AppendService::refusal_reason() const {
    const raft::Core& core = replica_.core();
    if (core.role() != raft::Role::leader) return {};
    if (context_.stopping) return "stopping";
    if (disk_.is_removed()) return "log_removed";
    if (disk_.failure() != 0) return "disk_failed";
    if (!core.accepts_proposals()) return core.status().transfer_to != NodeId{} ? "transfer" : "disk_stalled";
    if (!is_out_of_capacity()) return {};
    return has_failed_disk() ? "disk_failed" : "disk_full";
}

/// Checks for a producer's duplicate, for the feature level, for a known ID, for capacity, for the topics and for the
/// conditions (H12), in that order, and then proposes drafts_. A producer's retry therefore gets its result even if no
/// name is left to authorize. Requires leadership.
void AppendService::admit(ClientConn& conn, const ReceivedAppend& received, const proto::AppendRequest& append) {
    const io::Frame& frame = received.frame;
    const bool sequenced = append.draft.producer != 0;
    if (sequenced && deduplicate(conn, frame, append.draft)) return;
    const auto reject = [&](const AppendRefusal& refusal) {
        refuse(conn, frame.stream, mark_known_flags(refusal, append), sequenced);
    };

    // Until this leader has applied an entry of its own term, its state may lack a raise that is already committed.
    const bool has_checks = has_key_checks(append);
    const uint32_t key_level = has_checks ? kKeyIndexLevel : 0;
    if (state_.feature_level() < std::max(key_level, is_atomic(append) ? kAtomicAppendLevel : 0)) {
        if (state_.point().term != replica_.core().term()) return reject({AppendCode::retry});
        return reject({.code = AppendCode::needs_feature, .value = key_level, .depends_on = state_.applied()});
    }

    if (has_checks) {
        // The append has no lookups if the queue was full when it arrived.
        if (!received.checks) return reject({AppendCode::busy});
        if (auto refusal = keys_.check_id(conn.caller->permissions, *received.checks)) return reject(*refusal);
    }

    if (auto code = check_capacity(conn, append.draft.body_bytes)) return reject({*code});
    if (!pass_throttle(conn, encoded_bytes(append.draft))) return reject({AppendCode::busy});

    if (auto refusal = assign_positions(topics_, conn.caller->permissions, drafts_)) return reject(*refusal);
    const uint64_t next = raw(replica_.buffer().end().lsn_next);
    if (append.expect_lsn != 0 && append.expect_lsn != next)
        return reject({.code = AppendCode::condition_failed, .value = next, .depends_on = replica_.buffer().last()});
    if (auto refusal = has_checks ? keys_.check_keys(*received.checks) : std::nullopt) return reject(*refusal);

    propose(conn, frame, append);
}

/// Returns false if the batch is its producer's next batch. Otherwise queues or defers a response and returns
/// true.
bool AppendService::deduplicate(ClientConn& conn, const io::Frame& frame, const EntryHeader& draft) {
    DedupResult dedup = producers_.look_up(draft);
    auto defer = [&](AppendCode code) { refuse(conn, frame.stream, {code, dedup.value, 0, dedup.index}, true); };
    switch (dedup.kind) {
        case DedupResult::Kind::next: return false;
        case DedupResult::Kind::pending: wait_for_original(conn, frame, dedup.index); break;
        case DedupResult::Kind::fenced: defer(AppendCode::fenced); break;
        case DedupResult::Kind::expired: defer(AppendCode::expired); break;
        case DedupResult::Kind::out_of_order: defer(AppendCode::out_of_order); break;
        case DedupResult::Kind::sequence_reused: defer(AppendCode::sequence_reused); break;
        case DedupResult::Kind::duplicate: {
            conn.pipeline_broken = false;
            ++context_.counters.appends_duplicate;
            proto::AppendResponseItem item{frame.stream, AppendCode::repeated_forgotten, 0, 0, 0};
            if (const state::BatchResult* original = dedup.result)
                item = {frame.stream, AppendCode::repeated, original->lsn_first, original->term,
                        original->timestamp_ms};
            queue_response(conn, item, dedup.result != nullptr ? dedup.result->position : Position{});
        }
    }
    return true;
}

/// Gives a duplicate the same outcome as the uncommitted original at `index`.
void AppendService::wait_for_original(ClientConn& conn, const io::Frame& frame, Index index) {
    // If the duplicate cannot wait, its outcome is unknown, because the original may still be committed.
    if (!replica_.buffer().contains(index) || is_queue_full(conn, frame.bytes.size()))
        return refuse(conn, frame.stream, {AppendCode::unknown}, true);

    conn.pipeline_broken = false;
    ++context_.counters.appends_duplicate;
    add_pending(conn, frame.stream, index, frame.bytes.size(), true);
}

void AppendService::queue_ready_refusals() {
    for (const DeferredRefusals::Refusal& refusal : refusals_.take_ready())
        if (ClientConn* conn = clients_.find(refusal.conn)) queue_response(*conn, refusal.item, refusal.position);
}

/// Recomputes the free space and write budget of a quorum from the members' latest responses. Every append
/// needs these values, so they are cached once per turn.
void AppendService::update_quorum_capacity() {
    quorum_capacity_ = raft::quorum_value(replica_.config_history().active().membership, [this](NodeId id) -> uint64_t {
        const auto& trailer = peers_.trailer(id);
        return trailer ? trailer->disk_available_bytes : kCapacityUnknown;
    });
    quorum_write_budget_ = quorum_write_budget();
}

/// Returns the bytes that a quorum can accept before it has to archive more. Backpressure applies to clients
/// and never to replication: a throttled follower would block all commits once the majority depends on it.
uint64_t AppendService::quorum_write_budget() const {
    bool any_behind = false;
    const uint64_t budget = raft::quorum_value(replica_.config_history().active().membership, [&](NodeId id) {
        if (id == context_.dir.identity.id) return kCapacityUnknown;
        if (!peers_.is_connected(id)) return uint64_t{0};
        const uint32_t flags = peers_.trailer(id) ? peers_.trailer(id)->flags : 0;
        if ((flags & (proto::kTrailerArchiveLag | proto::kTrailerPauseAppends)) == 0) return kCapacityUnknown;
        any_behind = true;
        // Allow only one batch, so that the follower's next response arrives before the budget is overrun.
        return (flags & proto::kTrailerPauseAppends) != 0 ? 0 : context_.options.settings.raft.message_bytes();
    });

    // Followers that are merely disconnected do not cause backpressure.
    return any_behind ? budget : kCapacityUnknown;
}

/// Returns true if every majority includes a follower that needs its remaining disk space for archives.
bool AppendService::is_quorum_out_of_space() const {
    const auto accepts_entries = [this](NodeId id) -> uint64_t {
        if (id == context_.dir.identity.id) return true;
        if (!peers_.is_connected(id)) return false;
        const uint32_t flags = peers_.trailer(id) ? peers_.trailer(id)->flags : 0;
        return (flags & proto::kTrailerPauseAppends) == 0 || (flags & proto::kTrailerArchiveLag) != 0;
    };
    return raft::quorum_value(replica_.config_history().active().membership, accepts_entries) == 0;
}

/// Proposes the accepted batches in `drafts_`, and remembers to respond once their outcome is known.
void AppendService::propose(ClientConn& conn, const io::Frame& frame, const proto::AppendRequest& append) {
    conn.pipeline_broken = false;

    // Conditions are not logged. Each batch announces how many follow, except that the last one has the producer.
    std::erase_if(drafts_, [](const Draft& draft) { return !draft.has_records(); });
    uint64_t bytes = 0;
    for (size_t at = 0; at < drafts_.size(); ++at) {
        drafts_[at].header = sanitize(drafts_[at].header);
        drafts_[at].header.sequence = drafts_.size() - 1 - at;
        bytes += encoded_bytes(drafts_[at].header);
    }
    Draft& last = drafts_.back();
    last.header.producer = append.draft.producer;
    last.header.producer_epoch = append.draft.producer_epoch;
    last.header.sequence = append.draft.sequence;

    // Reading the time can propose a note about the clocks, which must not come between the batches.
    const LogTime time = replica_.next_timestamp(context_);

    // Proposing in place keeps the entire frame in memory, so the frame must not contain extra fields.
    const bool has_plain_header = proto::fixed_size(frame.bytes.view()) == sizeof(proto::AppendRequest);
    EntryHeader header;
    if (is_atomic(append)) {
        header = replica_.propose_atomic(context_.now, drafts_, time);
    } else if (has_plain_header && last.body.size() >= kInPlaceBytesMin) {
        const uint32_t at = proto::fixed_size(frame.bytes.view()) - kEntryHeaderBytes;
        header = replica_.propose_in_place(context_.now, frame.bytes.suffix(at), last.header, time);
    } else {
        header = replica_.propose(context_.now, last.header, last.body, time);
    }

    if (header.producer != 0) producers_.on_proposed(header);
    if (!first_proposed_at_) first_proposed_at_ = context_.now;

    ++context_.counters.appends;
    context_.counters.append_bytes += bytes;
    if (!conn.reports_writers) clients_.count_written(conn.client, bytes);
    window_.on_proposed(conn, Index{header.index}, bytes);
    add_pending(conn, frame.stream, Index{header.index}, static_cast<uint32_t>(bytes), false);
}

/// Makes the request on `stream` wait for the append that ends with the buffered entry `last`.
void AppendService::add_pending(ClientConn& conn, uint32_t stream, Index last, uint32_t bytes, bool is_duplicate) {
    // The result describes the first record. Several batches have no common position.
    const EntryHeader first = replica_.buffer().header(replica_.buffer().start_of_append(last));
    const Position position = Index{first.index} == last ? first.position : Position{};
    PendingAppend pending{.index = last,
                          .conn = conn.id,
                          .stream = stream,
                          .bytes = bytes,
                          .lsn_first = first.lsn_first,
                          .position = position,
                          .term = first.term,
                          .timestamp_ms = first.timestamp_ms,
                          .is_duplicate = is_duplicate};
    pending.admitted_at = context_.now;
    pending.claim = clients_.admit_append(conn, bytes);

    auto later = [](Index index, const PendingAppend& other) { return index < other.index; };
    auto at = pending_.end();  // only a duplicate can belong before the end
    if (!pending_.empty() && last < pending_.back().index)
        at = std::upper_bound(pending_.begin(), pending_.end(), last, later);
    pending_.insert(at, std::move(pending));
}

void AppendService::refuse(ClientConn& conn, uint32_t stream, const AppendRefusal& refusal, bool sequenced) {
    if (refusal.original)
        ++context_.counters.appends_duplicate;
    else
        ++context_.counters.appends_refused;

    // A refusal breaks the pipeline, because later batches must not overtake the batch when it is resent. An invalid
    // batch is never resent, so it breaks the pipeline only if it is sequenced: the client must renumber the others.
    const bool is_permanent = refusal.code == AppendCode::bad_batch || refusal.code == AppendCode::too_large;
    if (!is_permanent || sequenced) conn.pipeline_broken = true;

    proto::AppendResponseItem item{stream, refusal.code, refusal.value, refusal.draft, 0};
    if (refusal.code == AppendCode::disk_failed) item.lsn_first = static_cast<uint64_t>(disk_.failure());
    if (!refusal.depends_on) return queue_response(conn, item);

    Position position{};
    if (const std::optional<OriginalAppend>& original = refusal.original) {
        item.term = original->term;
        item.timestamp_ms = original->timestamp_ms;
        position = original->position;
    }

    // A refusal that rests on the contents of the log waits until those are committed (H12).
    const bool is_deferred = refusals_.try_add(conn.client, {conn.id, item, *refusal.depends_on, position});
    if (!is_deferred) queue_response(conn, {stream, AppendCode::retry, 0, 0, 0});
}

void AppendService::queue_response(ClientConn& conn, const proto::AppendResponseItem& item, Position position) {
    if (conn.append_responses.empty()) conns_to_flush_.push_back(conn.id);
    conn.append_responses.push_back(item);

    // Positions are sent only if a response in the frame has one. The others then get the position 0.
    if (position == Position{}) return;
    conn.append_positions.resize(conn.append_responses.size());
    conn.append_positions.back() = position;
}

void AppendService::finish(PendingAppend& pending, AppendCode code) {
    pending.claim.reset();
    ClientConn* conn = clients_.find(pending.conn);
    if (conn == nullptr) return;
    conn->in_flight_bytes -= pending.bytes;
    clients_.update_backpressure(*conn);

    if (conn->append_responses.empty() && code == AppendCode::committed)
        conn->first_commit_latency = context_.now - pending.admitted_at;
    if (code == AppendCode::committed)
        queue_response(*conn,
                       {pending.stream, pending.is_duplicate ? AppendCode::repeated : code, pending.lsn_first,
                        pending.term, pending.timestamp_ms},
                       pending.position);
    else
        queue_response(*conn, {pending.stream, code, 0, pending.term, 0});
}

void AppendService::on_committed(Index upto) {
    refusals_.on_committed(upto);
    while (!pending_.empty() && pending_.front().index <= upto) {
        CHECK_EQ(raw(replica_.core().term_at(pending_.front().index)),
                 pending_.front().term);  // not replaced

        if (!pending_.front().is_duplicate) {
            const Duration latency = context_.now - pending_.front().admitted_at;
            latencies_.commits.add(latency);
            latencies_.exported_commits.add(latency);
        }

        finish(pending_.front(), AppendCode::committed);
        pending_.pop_front();
    }
}

void AppendService::on_leadership_lost(Index index) {
    auto is_after = [](Index bound, const PendingAppend& pending) { return bound < pending.index; };
    auto first = std::upper_bound(pending_.begin(), pending_.end(), index, is_after);
    for (auto pending = first; pending != pending_.end(); ++pending) {
        ++context_.counters.appends_unknown;
        finish(*pending, AppendCode::unknown);
        // This member may be leader again when the client's next batch arrives. That batch must not overtake
        // the unresolved batch.
        if (ClientConn* conn = clients_.find(pending->conn)) conn->pipeline_broken = true;
    }
    pending_.erase(first, pending_.end());

    refusals_.on_leadership_lost();
    window_.on_leadership_lost();
}

void AppendService::flush(NodeId leader) {
    if (replica_.core().role() == raft::Role::leader) update_quorum_capacity();
    if (first_proposed_at_) latencies_.turns.add(context_.now - *first_proposed_at_);
    first_proposed_at_.reset();
    for (io::ConnId id : conns_to_flush_)
        if (ClientConn* conn = clients_.find(id); conn != nullptr && !conn->append_responses.empty())
            send_responses(*conn, leader);
    conns_to_flush_.clear();
}

void AppendService::send_responses(ClientConn& conn, NodeId leader) {
    // The frame has the fixed part, the items, and then either one position for each item or none.
    if (!conn.append_positions.empty()) conn.append_positions.resize(conn.append_responses.size());
    const ByteView items = std::as_bytes(std::span(conn.append_responses));
    const ByteView positions = std::as_bytes(std::span(conn.append_positions));
    const auto size = static_cast<uint32_t>(sizeof(proto::AppendResponse) + items.size() + positions.size());
    Slice frame = Chunk::allocate(proto::kFrameHeaderBytes + size);
    std::byte* payload = frame.data() + proto::kFrameHeaderBytes;

    const auto held_ns = static_cast<uint64_t>(std::exchange(conn.first_commit_latency, {}).ns);
    proto::AppendResponse fixed{size, static_cast<uint32_t>(conn.append_responses.size()), raw(leader), held_ns};
    std::memcpy(payload, &fixed, sizeof fixed);
    std::ranges::copy(positions, std::ranges::copy(items, payload + sizeof fixed).out);
    auto header = proto::make_header(proto::FrameType::append_response, 0, {payload, size}, size);
    std::memcpy(frame.data(), &header, sizeof header);

    clients_.send(conn.id, frame);
    conn.append_responses.clear();
    conn.append_positions.clear();
}

bool AppendService::check_invariants() const {
    CHECK(pending_.empty() == (pending_bytes() == 0));
    if (!pending_.empty()) {
        CHECK_GT(pending_.front().index, context_.committed.index);
        CHECK_LE(pending_.front().index, pending_.back().index);
    }
    CHECK(conns_to_flush_.empty() && !first_proposed_at_);
    return true;
}

}  // namespace raftd::daemon
