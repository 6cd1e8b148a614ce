#include "daemon/clients/retention_requests.h"

#include <algorithm>

#include "proto/control.pb.h"

namespace raftd::daemon {
namespace {

using Refused = RetainEffects::Refused;

constexpr uint64_t kCursorsForAdmins = 100;  // one in so many is kept for them: readers can't take all

std::string number(Lsn lsn) { return std::to_string(raw(lsn)); }

/// Encoded bytes of all records below `lsn`: counted where an archive begins, estimated in between.
uint64_t bytes_below(const State& state, Lsn lsn) {
    const auto& marks = state.archives().marks();
    auto after = std::upper_bound(marks.begin(), marks.end(), lsn,
                                  [](Lsn a, const ArchiveMark& b) { return a < b.lsn_first; });
    const ArchiveMark& mark = after == marks.begin() ? marks.front() : *std::prev(after);
    const Lsn from = mark.lsn_first, to = after == marks.end() ? state.point().lsn_next : after->lsn_first;
    const uint64_t bytes = mark.record_bytes_before;
    const uint64_t next =
        after == marks.end() ? state.archives().record_bytes_total() : after->record_bytes_before;
    if (lsn <= from || to <= from) return bytes;
    const double part = static_cast<double>(std::min(lsn, to) - from) / static_cast<double>(to - from);
    return bytes + static_cast<uint64_t>(part * static_cast<double>(next - bytes));
}

/// Where the newest records of this size begin.
Lsn lsn_of_newest(const State& state, uint64_t keep_bytes) {
    const uint64_t total = state.archives().record_bytes_total();
    uint64_t keeps = raw(state.first_lsn()), beyond = raw(state.point().lsn_next) + 1;
    while (beyond - keeps > 1) {
        const uint64_t middle = keeps + (beyond - keeps) / 2;
        (total - bytes_below(state, Lsn{middle}) >= keep_bytes ? keeps : beyond) = middle;
    }
    return Lsn{keeps};
}

/// Without its bytes.
pb::CheckpointPart named_by(const pb::CheckpointPart& part) {
    pb::CheckpointPart name;
    name.set_upto(part.upto());
    name.set_size(part.size());
    name.set_sha256(part.sha256());
    return name;
}

}  // namespace

/// Why a change did nothing.
Error RetentionRequests::error_of(Refused refused, const std::string& cursor) const {
    const std::string first = number(state_.first_lsn()), last = number(state_.point().lsn_next - 1);
    switch (refused) {
        case Refused::unknown:
            return !cursor.empty()
                       ? error(Errc::not_found, "there is no cursor " + cursor, "raftctl cursor list")
                       : error(Errc::not_found, "the upload was dropped: trimmed past, or abandoned for long",
                               "raftctl checkpoint put again");
        case Refused::full:
            return error(Errc::unavailable,
                         "all " + std::to_string(state_.limits().retain.cursors_max) + " cursors are in use",
                         "raftctl cursor delete NAME");
        case Refused::trimmed:
            return error(Errc::not_found, Reason::trimmed, "the first record there is has LSN " + first);
        case Refused::beyond:
            return error(Errc::not_found, Reason::beyond_end, "the last record is LSN " + last);
        case Refused::not_rising:
            return error(Errc::conflict, "there is a checkpoint already that stands for as much, or more",
                         "raftctl checkpoint list");
        case Refused::misplaced: return error(Errc::conflict, "the part isn't the next one of its upload");
        case Refused::malformed:
        case Refused::none: break;
    }
    return error(Errc::failed, "the request made an entry that changes nothing");
}

void RetentionRequests::trim(const Requester& from, const pb::Request& request) {
    const Lsn before{request.trim().before()};
    if (const std::string other = context_.differing_member(); !other.empty())
        return refuse(clients_, from,
                      error(Errc::conflict,
                            other + " has another log or state than " + context_.dir.identity.name +
                                ": nothing is trimmed, so that the difference can be looked at",
                            "raftctl verify --deep says which member is wrong; raftctl member replace "
                            "puts a new one in its place"));
    if (before == Lsn{}) return refuse(clients_, from, error(Errc::bad_input, "the first LSN is 1"));
    if (before > replica_.buffer().end().lsn_next) return refuse(clients_, from, error_of(Refused::beyond));
    if (!pending_.admit_change(from, request, "trim")) return;
    auto done = [this](const Requester& to, const Effects& effects) {
        pb::Answer said = retained();
        said.mutable_retained()->set_held_at(raw(effects.retain->floor.lsn));
        said.mutable_retained()->set_held_by(effects.retain->floor.cursor);
        answer(clients_, to, said);
    };
    pending_.propose(from, command_of(request), done);
}

void RetentionRequests::policy(const Requester& from, const pb::Request& request) {
    pending_.read(
        from, [this, asked = request.retention()](const Requester& to, Index) { tell_policy(to, asked); });
}

void RetentionRequests::change_policy(const Requester& from, const pb::Request& request) {
    if (!pending_.admit_change(from, request, "policy")) return;
    pending_.propose(from, command_of(request),
                     [this](const Requester& to, const Effects&) { tell_policy(to, {}); });
}

void RetentionRequests::tell_policy(const Requester& to, const pb::RetentionRequest& asked) const {
    const RetentionPolicy& policy = state_.retained().policy();
    const uint64_t gone = bytes_below(state_, state_.first_lsn());
    pb::Answer said = retained();
    pb::Retained& facts = *said.mutable_retained();
    facts.set_bytes(policy.bytes);
    facts.set_age_ms(policy.age_ms);
    facts.set_records(policy.records);
    facts.set_time_ms(raw(context_.log_time(replica_.buffer().end().timestamp_ms)));
    facts.set_kept_bytes(state_.archives().record_bytes_total() - gone);
    facts.set_below_bytes(bytes_below(state_, std::max(Lsn{asked.before()}, state_.first_lsn())) - gone);
    if (asked.keep_bytes() != 0) facts.set_keep_lsn(raw(lsn_of_newest(state_, asked.keep_bytes())));
    answer(clients_, to, said);
}

void RetentionRequests::cursors(const Requester& from, const pb::Request& request) {
    pending_.read(from, [this, name = request.cursors().name()](const Requester& to, Index) {
        tell_cursors(to, name);
    });
}

/// Who may change a cursor depends on whether it holds records back, which was looked up in the applied
/// state. So that must include what an earlier leader answered, and any hold that is under way.
bool RetentionRequests::sees_holds() const {
    const raft::Core& core = replica_.core();
    if (core.term_at(state_.applied()) != core.term()) return false;
    return hold_.term != core.term() ||
           hold_.index <= state_.applied();  // of an older term: applied, or cut off
}

void RetentionRequests::change_cursor(const Requester& from, const pb::Request& request) {
    const pb::CursorChange& wanted = request.change_cursor();
    ClientConn& conn = *clients_.find(from.conn);
    std::string_view client = conn.certified ? std::string_view(conn.certified->name) : "";
    // Only gateways know the tokens, so members have to trust them to name the caller.
    if (conn.certified && conn.certified->is_gateway && !request.caller().empty()) client = request.caller();
    if (auto why = clients_.denial(conn, right_for(wanted, state_.retained(), client)))
        return refuse(clients_, from, *why);
    if (wanted.name().empty() || wanted.name().size() > kCursorNameBytesMax)
        return refuse(clients_, from,
                      error(Errc::bad_input,
                            "a cursor's name has 1 to " + std::to_string(kCursorNameBytesMax) + " bytes"));
    const bool remove = wanted.op() == pb::CursorChange::REMOVE;
    if (!remove && wanted.lsn() == 0)
        return refuse(clients_, from, error(Errc::bad_input, "the first LSN is 1"));
    // A part of them is kept for operators: readers can't take all.
    const auto& cursors = state_.retained().cursors();
    const uint64_t max = state_.limits().retain.cursors_max;
    if (!remove && !conn.may_administer() && !cursors.contains(wanted.name())) {
        const uint64_t room = max - max / kCursorsForAdmins;
        if (cursors.size() >= room) return refuse(clients_, from, error_of(Refused::full));
        if (cursors.size() + pending_.changes() >= room)  // some of these may be new cursors
            return refuse(clients_, from, error(Errc::unavailable, "busy: too much of this is under way"));
    }
    if (conn.certified && !conn.may_administer() && !sees_holds())
        return refuse(clients_, from,
                      error(Errc::unavailable, context_.dir.identity.name +
                                                   " has still to apply what was asked of it before this"));
    if (!pending_.admit_change(from, request, "cursor " + wanted.name())) return;
    auto done = [this, name = wanted.name()](const Requester& to, const Effects& effects) {
        if (effects.retain->refused != Refused::none)
            return refuse(clients_, to, error_of(effects.retain->refused, name));
        tell_cursors(to, name);
    };
    const auto placed = pending_.propose(from, command_of(request), done);
    if (placed && wanted.hold()) hold_ = {Term{placed->term}, Index{placed->index}};
}

void RetentionRequests::tell_cursors(const Requester& to, const std::string& name) const {
    pb::Answer said = retained();
    auto fill = [&](const std::string& called, const Cursor& cursor) {
        pb::CursorInfo& facts = *said.mutable_retained()->add_cursors();
        facts.set_name(called);
        facts.set_lsn(raw(cursor.lsn));
        facts.set_hold(cursor.hold);
        facts.set_hold_bytes_max(cursor.hold_bytes_max);
        facts.set_set_ms(cursor.set_ms);
        facts.set_hold_over(state_.retained().hold_over(cursor, state_.archives()));
    };
    const auto& cursors = state_.retained().cursors();
    if (name.empty()) {
        for (const auto& [called, cursor] : cursors) fill(called, cursor);
    } else if (auto found = cursors.find(name); found != cursors.end()) {
        fill(name, found->second);
    }
    answer(clients_, to, said);
}

void RetentionRequests::checkpoints(const Requester& from, const pb::Request&) {
    pending_.read(from, [this](const Requester& to, Index) { tell_checkpoints(to, 0); });
}

void RetentionRequests::put_checkpoint(const Requester& from, const pb::Request& request) {
    const pb::CheckpointPart& part = request.put_checkpoint();
    const pb::Command command = command_of(request);
    const uint64_t limit = context_.options.settings.raft.batch_bytes_max;
    if (part.upto() == 0 || part.sha256().size() != sizeof(Checkpoint::sha256))
        return refuse(clients_, from, error(Errc::bad_input, "a checkpoint has an LSN and a SHA-256"));
    if (command.ByteSizeLong() > limit)
        return refuse(clients_, from,
                      error(Errc::bad_input, "a part of a checkpoint has at most " + std::to_string(limit) +
                                                 " bytes, encoded"));
    auto done = [this, wanted = named_by(part)](const Requester& to, const Effects& effects) {
        if (effects.retain->refused != Refused::none)
            return refuse(clients_, to, error_of(effects.retain->refused));
        tell_checkpoints(to, state_.retained().id_of(wanted));
    };
    pending_.propose(from, command, done);
}

void RetentionRequests::tell_checkpoints(const Requester& to, uint64_t wanted) const {
    pb::Answer said = retained();
    for (const auto& [id, checkpoint] : state_.retained().checkpoints()) {
        if (wanted != 0 && id != wanted) continue;
        pb::CheckpointInfo& facts = *said.mutable_retained()->add_checkpoints();
        facts.set_id(id);
        facts.set_upto(raw(checkpoint.upto));
        facts.set_size(checkpoint.size);
        facts.set_received(checkpoint.received);
        facts.set_sha256(std::string(as_text(ByteView(checkpoint.sha256))));
        facts.set_committed_index(raw(checkpoint.committed));
        facts.set_time_ms(checkpoint.touched_ms);
    }
    answer(clients_, to, said);
}

/// Which records there are.
pb::Answer RetentionRequests::retained() const {
    pb::Answer said;
    said.mutable_retained()->set_first_lsn(raw(state_.first_lsn()));
    said.mutable_retained()->set_last_lsn(raw(state_.point().lsn_next) - 1);
    return said;
}

}  // namespace raftd::daemon
