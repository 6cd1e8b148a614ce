#include "daemon/log/replica.h"

#include <cstring>

#include "base/check.h"
#include "base/format.h"
#include "base/sha256.h"
#include "daemon/context.h"
#include "proto/control.pb.h"
#include "state/command.h"
#include "state/history_id.h"

namespace raftd::daemon {
namespace {

/// A larger command offers no history ID, because the ID could take it beyond the size limit that it has passed.
constexpr size_t kOfferingCommandBytesMax = 1024;

/// Returns a nonzero number that differs between processes. The hash keeps the log from revealing the seed.
uint64_t draw_history_number(uint64_t seed) {
    const Sha256 hash = sha256_of(as_bytes(fmt::format("history {}", seed)));
    uint64_t number = 0;
    std::memcpy(&number, hash.data(), sizeof number);
    return number | 1;
}

}  // namespace

Replica::Replica(raft::Core core, const LogPoint& log_end, ConfigHistory members, uint32_t chunk_bytes, bool black_box)
    : core_(std::move(core)),
      black_box_(black_box),
      buffer_(log_end, chunk_bytes),
      config_history_(std::move(members)) {}

raft::Core::AppendResult Replica::step_core(const raft::Event& event) {
    black_box_.record_step(core_, event);
    return core_.step(event);
}

void Replica::collect(raft::Output& output) {
    black_box_.record_collect(core_);
    core_.collect_output(output);
}

raft::Core::AppendResult Replica::step(Instant now, decltype(raft::Event::payload) event) {
    flush_proposals();
    return step_core({now, std::move(event)});
}

const LogClock& Replica::read_clock(Context& context) const {
    const Term led_term = core_.role() == raft::Role::leader ? core_.term() : Term{};
    context.log_clock.advance(context.now, context.wall_time(), buffer_.end(), led_term);
    return context.log_clock;
}

void Replica::propose_due_note(Context& context) {
    if (!read_clock(context).is_note_due()) return;
    const LogClock::Note note = context.log_clock.open(buffer_.last() + 1);
    pb::Command command;
    pb::ClockNote::Open& open = *command.mutable_request()->mutable_note_clock()->mutable_open();
    open.set_steady_ms(raw(note.steady));
    open.set_idle_ms(note.idle_ms);
    propose_at(context.now, command, note.time);
}

LogTime Replica::next_timestamp(Context& context) {
    propose_due_note(context);
    return context.log_clock.stamp();
}

EntryHeader Replica::propose(Instant now, const EntryHeader& draft, ByteView body, LogTime time) {
    EntryHeader header = buffer_.append(draft, body, core_.term(), time);
    proposals_.push_back(
        {id_of(header), static_cast<uint32_t>(encoded_bytes(header)), nullptr, batches_after(header) != 0});
    proposed_at_ = now;
    return header;
}

EntryHeader Replica::propose_atomic(Instant now, std::span<const Draft> batches, LogTime time) {
    uint64_t bytes = 0;
    for (const Draft& batch : batches) bytes += encoded_bytes(batch.header);
    CHECK_LE(bytes, kAtomicBytesMax);
    buffer_.make_room(static_cast<uint32_t>(bytes));

    EntryHeader header{};
    for (size_t at = 0; at < batches.size(); ++at) {
        CHECK_EQ(batches_after(batches[at].header), batches.size() - 1 - at);
        header = propose(now, batches[at].header, batches[at].body, time);
    }
    return header;
}

EntryHeader Replica::propose(Context& context, const pb::Command& command) {
    const LogTime time = next_timestamp(context);

    // A raise ends an archive, and that first snapshot of the new level should already have the ID.
    const bool needs_id = context.lacks_history_id || command.request().raise_feature().to() >= state::kHistoryIdLevel;
    if (!needs_id || command.ByteSizeLong() > kOfferingCommandBytesMax) return propose_at(context.now, command, time);

    pb::Command offer = command;
    offer.set_history_genesis(context.genesis);
    offer.set_history_number(draw_history_number(context.world.seed));
    return propose_at(context.now, offer, time);
}

EntryHeader Replica::propose_at(Instant now, const pb::Command& command, LogTime time) {
    const std::string body = command.SerializeAsString();
    // Every member would exit at such an entry, and again after each restart.
    CHECK(state::is_supported(state::decode_command(as_bytes(body))));

    EntryHeader draft = make_batch_header(0, as_bytes(body));
    draft.kind = EntryKind::command;
    return propose(now, draft, as_bytes(body), time);
}

EntryHeader Replica::propose_in_place(Instant now, const Slice& header_and_body, const EntryHeader& draft,
                                      LogTime time) {
    EntryHeader header = buffer_.append_in_place(header_and_body, draft, core_.term(), time);
    proposals_.push_back({id_of(header), static_cast<uint32_t>(encoded_bytes(header)), nullptr});
    proposed_at_ = now;
    return header;
}

EntryHeader Replica::propose_membership(Instant now, const Configuration& membership, LogTime time) {
    flush_proposals();  // the proposal will point to `membership`, so it cannot be batched
    const std::vector<std::byte> body = encode_cluster_config(membership, config_history_.infos_for(membership));

    // The leader uses the configuration as its followers and its own restart will decode it.
    std::optional<ClusterConfig> config = decode_cluster_config(buffer_.last() + 1, body);
    CHECK(config.has_value());

    EntryHeader draft = make_batch_header(0, body);
    draft.kind = EntryKind::membership;
    EntryHeader header = propose(now, draft, body, time);
    proposals_.back().membership = &membership;
    flush_proposals();
    config_history_.push(std::move(*config));
    return header;
}

void Replica::flush_proposals() {
    if (proposals_.empty()) return;
    // The core cannot reject these proposals, because every other event flushes them first.
    Index last = proposals_.back().id.index;
    auto result = step_core({proposed_at_, raft::ev::Propose{proposals_}});
    CHECK_EQ(result.last, last);
    proposals_.clear();
}

Replica::AcceptResult Replica::accept_append(Instant now, NodeId from, const PeerMessage& message) {
    flush_proposals();
    const auto& append = std::get<raft::msg::AppendEntries>(message.message);

    // This log must never stop inside an atomic append, because this member could be elected with it (H31).
    if (!message.entries.empty() && message.entries.back().is_continued) return AcceptResult::split_append;

    // Verify the entries that the core would accept before it sees them, because the core cannot take an acceptance
    // back.
    std::optional<Index> keep = core_.preview_append(append, message.entries);
    uint64_t offset = 0;
    if (keep && *keep < append.last) {
        AcceptResult checked = validate_new_entries(*keep, message, offset);
        if (checked != AcceptResult::accepted) return checked;
    }

    auto result = step_core({now, raft::ev::Message{from, message.message, message.entries}});
    if (result.last > result.keep_upto) {
        CHECK(keep.has_value());
        CHECK_EQ(result.keep_upto, *keep);
        CHECK_EQ(result.last, append.last);
        store_entries(result, message, offset);
    }
    return AcceptResult::accepted;
}

Replica::AcceptResult Replica::validate_new_entries(Index keep, const PeerMessage& message, uint64_t& offset) {
    std::optional<LogPoint> point = point_at(keep);
    if (!point) {
        needed_point_ = keep;
        return AcceptResult::needs_point;
    }

    // Entries up to `keep` are in the log already. `offset` ends up at the first new one.
    EntryCursor cursor(message.entry_bytes.view());
    offset = 0;
    while (const EntryHeader* header = cursor.next()) {
        if (Index{header->index} <= keep) {
            offset = cursor.offset();
            continue;
        }
        if (check_continuity(*point, *header) != EntryError::none) return AcceptResult::bad_chain;
        if (check_body(*header, cursor.body()) != EntryError::none) return AcceptResult::bad_body;
        point = point_after(*header);
    }
    return AcceptResult::accepted;
}

void Replica::store_entries(const raft::Core::AppendResult& result, const PeerMessage& message, uint64_t offset) {
    if (result.keep_upto + 1 < buffer_.first())
        buffer_.reset(*provided_point_);  // the truncation point precedes the buffer
    else
        buffer_.truncate_after(result.keep_upto);
    provided_point_.reset();
    buffer_.adopt(message.entry_bytes.suffix(static_cast<uint32_t>(offset)));

    // A configuration takes effect when it is appended, and is undone when its entry is truncated (thesis 4.1).
    config_history_.truncate_after(result.keep_upto);
    for (const ClusterConfig& config : message.configurations)
        if (config.index > result.keep_upto) config_history_.push(config);
    CHECK_EQ(buffer_.last(), result.last);
}

bool Replica::install(Instant now, const LogPoint& at, ClusterConfig config, NodeId ids_used_upto) {
    flush_proposals();

    // The core does not say whether it keeps the log, so the same conditions are evaluated before the event changes
    // them.
    const bool is_obsolete = at.index <= core_.commit();  // the core's criterion; CURRENT is already renamed
    const Index last = core_.last();
    const bool in_log = at.index <= last && core_.term_at(at.index) == at.term;
    step_core({now, raft::ev::SnapshotInstalled{at.id(), config.membership, ids_used_upto}});

    // If the log is kept, take the snapshot's configuration anyway. The local membership entry may be corrupt, and it
    // will no longer be repaired.
    if (in_log) config_history_.insert(config);
    if (is_obsolete || in_log || core_.role() == raft::Role::leader) return false;  // a leader keeps its log

    buffer_.reset(at);
    provided_point_.reset();
    config_history_.reset(std::move(config));
    installed_ = at;
    return true;
}

std::optional<LogPoint> Replica::point_at(Index index) const {
    if (auto point = buffer_.point_at(index)) return point;
    if (provided_point_ && provided_point_->index == index) return provided_point_;
    return std::nullopt;
}

bool Replica::check_invariants() const {
    CHECK(buffer_.check_invariants());
    CHECK_EQ(core_.last() + proposals_.size(), buffer_.last());
    if (proposals_.empty()) return true;
    CHECK(proposals_.back().id == buffer_.end().id());
    CHECK(core_.role() == raft::Role::leader);
    return true;
}

}  // namespace raftd::daemon
