#include "daemon/clients/append.h"

#include <algorithm>

#include "base/check.h"
#include "daemon/log/disk_watch.h"
#include "proto/frame.h"
#include "raft/quorum.h"

namespace raftd::daemon {
namespace {

using proto::AppendCode;

// From here on a body stays in the chunk it was received in.
constexpr uint32_t kInPlaceMin = 64u << 10;

}  // namespace

Appends::Appends(Context& context, Replica& replica, wal::Wal& wal, const Compaction& compaction,
                 Peers& peers, Clients& clients, Producers& producers)
    : LogListener(context),
      context_(context),
      replica_(replica),
      wal_(wal),
      compaction_(compaction),
      peers_(peers),
      clients_(clients),
      producers_(producers),
      refusals_(context, replica) {}

bool Appends::frame(ClientConn& conn, const io::Frame& frame) {
    proto::Append append;
    if (!proto::read_fixed(frame.bytes.view(), append)) return false;
    ByteView body = frame.bytes.view().subspan(proto::fixed_size(frame.bytes.view()));
    if (body.size() != append.draft.body_bytes) return false;
    bool numbered = append.draft.producer != 0;
    auto code = form_refused(append, body.size());
    if (!code) code = leadership_refused(conn, append);
    if (!code && !numbered) code = room_refused(conn, body.size());
    if (code) {
        refuse(conn, frame.stream, or_under_way(*code, append.draft), numbered);
        return true;
    }
    if (check_body(append.draft, body) != EntryFault::none)
        refuse(conn, frame.stream, AppendCode::bad_batch, numbered);
    else
        admit(conn, frame, append, body);
    return true;
}

std::optional<AppendCode> Appends::form_refused(const proto::Append& append, uint64_t body_bytes) const {
    const auto& settings = context_.options.settings;
    const EntryHeader& draft = append.draft;
    bool numbered = draft.producer != 0;
    if ((append.flags & ~proto::kAppendRun) != 0 || draft.kind != EntryKind::batch ||
        check_form(draft) != EntryFault::none ||
        (!numbered && (draft.producer_epoch != 0 || draft.sequence != 0)))
        return AppendCode::bad_batch;
    // A batch is at most batch_bytes_max, or one record of at most record_bytes_max.
    uint64_t limit = std::max(settings.raft.batch_bytes_max, settings.log.record_bytes_max + 4);
    // One that the queue can't hold would be told "busy" for ever.
    limit = std::min(limit, settings.limits.append_queue_bytes_max);
    if (body_bytes > limit || (draft.record_count > 1 && body_bytes > settings.raft.batch_bytes_max))
        return AppendCode::too_large;
    return std::nullopt;
}

std::optional<AppendCode> Appends::leadership_refused(const ClientConn& conn, const proto::Append& append) {
    if (replica_.core().role() != raft::Role::leader) return AppendCode::not_leader;
    if (conn.run_ended && (append.flags & proto::kAppendRun) == 0) return AppendCode::retry;
    if (context_.stopping || !replica_.core().accepting()) return AppendCode::retry;
    if (append.draft.producer != 0 && !producers_.caught_up()) return AppendCode::retry;
    return std::nullopt;
}

/// The code of a refusal that isn't for the batch's form: nothing happened (H10). That can't be said when the
/// same batch is in this leader's log already and not committed yet.
AppendCode Appends::or_under_way(AppendCode code, const EntryHeader& draft) {
    const bool for_form = code == AppendCode::bad_batch || code == AppendCode::too_large;
    if (for_form || draft.producer == 0 || replica_.core().role() != raft::Role::leader ||
        !producers_.caught_up())
        return code;
    return producers_.look_up(draft).what == Verdict::What::pending ? AppendCode::unknown : code;
}

/// Whether the queue that all clients share is full. One more batch is kept free for operators.
bool Appends::full(const ClientConn& conn, uint64_t more_bytes) const {
    const auto& settings = context_.options.settings;
    const uint64_t kept = conn.admin ? settings.raft.batch_bytes_max : 0;
    return context_.admitted_bytes + more_bytes > settings.limits.append_queue_bytes_max + kept;
}

bool Appends::disks_full() const {
    // Room besides what is admitted and not committed: that isn't on their disks yet, and a disk that it
    // fills couldn't take votes either.
    return std::min(room_for_records(context_, wal_), majority_room_) <= context_.admitted_bytes;
}

std::optional<AppendCode> Appends::room_refused(const ClientConn& conn, uint64_t body_bytes) const {
    if (full(conn, body_bytes)) return AppendCode::busy;
    if (disks_full()) return AppendCode::disk_full;
    if (std::min(compaction_.room(), majority_archive_room_) <= context_.admitted_bytes)
        return AppendCode::busy;
    return std::nullopt;
}

std::string_view Appends::refused_for() const {
    const raft::Core& core = replica_.core();
    if (core.role() != raft::Role::leader) return {};
    if (context_.stopping) return "stopping";
    if (wal_.removed()) return "log_removed";
    if (!core.accepting()) return core.view().transfer_to != NodeId{} ? "transfer" : "disk_stalled";
    return disks_full() ? "disk_full" : std::string_view();
}

/// The body is good and this member leads. Looks for a repetition, then at room, then at the condition (H12).
void Appends::admit(ClientConn& conn, const io::Frame& frame, const proto::Append& append, ByteView body) {
    bool numbered = append.draft.producer != 0;
    if (numbered && answer_older(conn, frame, append.draft)) return;
    if (auto code = room_refused(conn, body.size())) return refuse(conn, frame.stream, *code, numbered);
    uint64_t next = raw(replica_.buffer().end().lsn_next);
    if (append.expect_lsn != 0 && append.expect_lsn != next)
        return refuse_later(conn, frame.stream, AppendCode::condition_failed, next, replica_.buffer().last());
    place(conn, frame, append, body);
}

/// True when the batch isn't its producer's next one: answered, or to be answered.
bool Appends::answer_older(ClientConn& conn, const io::Frame& frame, const EntryHeader& draft) {
    Verdict verdict = producers_.look_up(draft);
    auto refused = [&](AppendCode code) {
        refuse_later(conn, frame.stream, code, verdict.value, verdict.index);
    };
    switch (verdict.what) {
        case Verdict::What::fresh: return false;
        case Verdict::What::pending: wait_for_first(conn, frame, verdict.index); break;
        case Verdict::What::fenced: refused(AppendCode::fenced); break;
        case Verdict::What::expired: refused(AppendCode::expired); break;
        case Verdict::What::out_of_order: refused(AppendCode::out_of_order); break;
        case Verdict::What::reused: refused(AppendCode::sequence_reused); break;
        case Verdict::What::repeated: {
            conn.run_ended = false;
            ++context_.counters.appends_repeated;
            proto::AppendDoneItem item{frame.stream, AppendCode::repeated_forgotten, 0, 0, 0};
            if (const Answer* first = verdict.answer)
                item = {frame.stream, AppendCode::repeated, first->lsn_first, first->term,
                        first->timestamp_ms};
            answer(conn, item);
        }
    }
    return true;
}

/// The same batch is on its way already: this one gets its answer, whatever that will be.
void Appends::wait_for_first(ClientConn& conn, const io::Frame& frame, Index index) {
    if (!replica_.buffer().holds(index) || full(conn, frame.bytes.size()))
        return refuse(conn, frame.stream, AppendCode::unknown, true);
    conn.run_ended = false;
    ++context_.counters.appends_repeated;
    EntryHeader first = replica_.buffer().header(index);
    wait(conn, {index, conn.id, frame.stream, frame.bytes.size(), first.lsn_first, first.term,
                first.timestamp_ms, true});
}

void Appends::refuse_later(ClientConn& conn, uint32_t stream, AppendCode code, uint64_t value, Index rest) {
    ++context_.counters.appends_refused;
    conn.run_ended = true;  // at once: what is on its way after it must not land
    const Places waiting{conn.refusals_waiting, refusals_.waiting(), Refusals::kWaitingMax};
    if (!has_place(waiting, conn.admin)) return answer(conn, {stream, AppendCode::retry, 0, 0, 0});
    ++conn.refusals_waiting;
    refusals_.add({conn.id, {stream, code, value, 0, 0}, rest});
}

void Appends::take_refusals() {
    Refusals::Refusal refusal;
    while (refusals_.take(refusal)) {
        ClientConn* conn = clients_.find(refusal.conn);
        if (conn == nullptr) continue;
        --conn->refusals_waiting;
        answer(*conn, refusal.item);
    }
}

/// Of both halves while joint, by the members' last answers. Once a turn, since each append asks for it.
void Appends::look_for_room() {
    majority_room_ =
        raft::quorum_reaches(replica_.members().in_force().membership, [this](NodeId id) -> uint64_t {
            const auto& trailer = peers_.trailer(id);
            return trailer ? trailer->disk_room : kRoomUnknown;
        });
    majority_archive_room_ = archive_room_of_majority();
}

/// Only clients are held back, never entries on their way: a follower that lagged for the sake of its
/// archives would stop all commits once a majority needs it.
uint64_t Appends::archive_room_of_majority() const {
    bool behind = false;
    const uint64_t room = raft::quorum_reaches(replica_.members().in_force().membership, [&](NodeId id) {
        if (id == context_.dir.identity.id) return kRoomUnknown;
        if (!peers_.linked(id)) return uint64_t{0};
        const uint32_t flags = peers_.trailer(id) ? peers_.trailer(id)->flags : 0;
        if ((flags & proto::kTrailerBehind) == 0) return kRoomUnknown;
        behind = true;
        // So little that its next answer comes in time.
        return (flags & proto::kTrailerPause) != 0 ? 0 : context_.options.settings.raft.batch_bytes_max;
    });
    return behind ? room : kRoomUnknown;
}

void Appends::place(ClientConn& conn, const io::Frame& frame, const proto::Append& append, ByteView body) {
    conn.run_ended = false;
    EntryHeader draft{};
    draft.kind = EntryKind::batch;
    draft.body_bytes = append.draft.body_bytes;
    draft.record_count = append.draft.record_count;
    draft.body_checksum = append.draft.body_checksum;
    draft.producer = append.draft.producer;
    draft.producer_epoch = append.draft.producer_epoch;
    draft.sequence = append.draft.sequence;
    LogTime time = context_.stamp(replica_.buffer().end().timestamp_ms);
    EntryHeader placed;
    // In place all of the frame stays in memory, so nothing else may be in it.
    const bool bare = proto::fixed_size(frame.bytes.view()) == sizeof(proto::Append);
    if (bare && body.size() >= kInPlaceMin) {
        uint32_t at = proto::fixed_size(frame.bytes.view()) - kEntryHeaderBytes;
        placed = replica_.propose_in_place(context_.now, frame.bytes.from(at), draft, time);
    } else {
        placed = replica_.propose(context_.now, draft, body, time);
    }
    if (draft.producer != 0) producers_.placed(placed);
    if (!first_placed_) first_placed_ = context_.now;
    ++context_.counters.appends;
    context_.counters.append_bytes += encoded_bytes(placed);
    wait(conn, {Index{placed.index}, conn.id, frame.stream, static_cast<uint32_t>(encoded_bytes(placed)),
                placed.lsn_first, placed.term, placed.timestamp_ms, false});
}

void Appends::wait(ClientConn& conn, const PendingAppend& pending) {
    auto later = [](Index index, const PendingAppend& other) { return index < other.index; };
    auto at = pending_.end();  // except for a repetition it is the newest
    if (!pending_.empty() && pending.index < pending_.back().index)
        at = std::upper_bound(pending_.begin(), pending_.end(), pending.index, later);
    pending_.insert(at, pending)->taken = context_.now;
    context_.admitted_bytes += pending.bytes;
    conn.in_flight_bytes += pending.bytes;
    clients_.pace(conn);
}

void Appends::refuse(ClientConn& conn, uint32_t stream, AppendCode code, bool numbered) {
    ++context_.counters.appends_refused;
    // A bad batch is out for good. Any other is sent again, and nothing after it may overtake it. After a
    // batch with a sequence, nothing can be taken before the client has numbered them again.
    bool for_good = code == AppendCode::bad_batch || code == AppendCode::too_large;
    if (!for_good || numbered) conn.run_ended = true;
    answer(conn, {stream, code, 0, 0, 0});
}

void Appends::answer(ClientConn& conn, const proto::AppendDoneItem& item) {
    if (conn.done.empty()) touched_.push_back(conn.id);
    conn.done.push_back(item);
}

void Appends::finish(const PendingAppend& pending, AppendCode code) {
    context_.admitted_bytes -= pending.bytes;
    ClientConn* conn = clients_.find(pending.conn);
    if (conn == nullptr) return;
    conn->in_flight_bytes -= pending.bytes;
    clients_.pace(*conn);
    if (conn->done.empty() && code == AppendCode::committed) conn->first_held = context_.now - pending.taken;
    if (code == AppendCode::committed)
        answer(*conn, {pending.stream, pending.repeated ? AppendCode::repeated : code, pending.lsn_first,
                       pending.term, pending.timestamp_ms});
    else
        answer(*conn, {pending.stream, code, 0, pending.term, 0});
}

void Appends::committed(Index upto) {
    refusals_.committed(upto);
    while (!pending_.empty() && pending_.front().index <= upto) {
        CHECK_EQ(raw(replica_.core().term_at(pending_.front().index)), pending_.front().term);  // it is mine
        if (!pending_.front().repeated) times_.commits.add(context_.now - pending_.front().taken);
        finish(pending_.front(), AppendCode::committed);
        pending_.pop_front();
    }
}

void Appends::lost_leadership(Index index) {
    auto behind = [](Index bound, const PendingAppend& pending) { return bound < pending.index; };
    auto first = std::upper_bound(pending_.begin(), pending_.end(), index, behind);
    for (auto pending = first; pending != pending_.end(); ++pending) {
        ++context_.counters.appends_unknown;
        finish(*pending, AppendCode::unknown);
        // This member may lead again before the client's next frame: that one must not overtake.
        if (ClientConn* conn = clients_.find(pending->conn)) conn->run_ended = true;
    }
    pending_.erase(first, pending_.end());
    refusals_.lost_leadership();
}

void Appends::flush(NodeId leader) {
    if (replica_.core().role() == raft::Role::leader) look_for_room();
    if (const auto placed = std::exchange(first_placed_, std::nullopt))
        times_.turns.add(context_.now - *placed);
    for (io::ConnId id : touched_) {
        ClientConn* conn = clients_.find(id);
        if (conn == nullptr || conn->done.empty()) continue;
        auto items = static_cast<uint32_t>(conn->done.size() * sizeof(proto::AppendDoneItem));
        auto size = static_cast<uint32_t>(sizeof(proto::AppendDone)) + items;
        Slice frame = Chunk::make(proto::kFrameHeaderBytes + size);
        std::byte* payload = frame.data() + proto::kFrameHeaderBytes;
        const auto held_ns = static_cast<uint64_t>(std::exchange(conn->first_held, {}).ns);
        proto::AppendDone fixed{size, static_cast<uint32_t>(conn->done.size()), raw(leader), held_ns};
        std::memcpy(payload, &fixed, sizeof fixed);
        std::memcpy(payload + sizeof fixed, conn->done.data(), items);
        auto header = proto::make_header(proto::FrameType::append_done, 0, {payload, size}, size);
        std::memcpy(frame.data(), &header, sizeof header);
        clients_.send(id, frame);
        conn->done.clear();
    }
    touched_.clear();
}

}  // namespace raftd::daemon
