#include "raft/text.h"

namespace raftd::raft {

namespace {
std::string number_text(uint64_t value) { return std::to_string(value); }
template <Tagged E>
std::string number_text(E value) {
    return std::to_string(raw(value));
}
std::string term_text(Term value) { return " t" + number_text(value); }
const char* name_of(msg::RejectReason reason) {
    switch (reason) {
        case msg::RejectReason::conflict: return "conflict";
        case msg::RejectReason::disk_full: return "no-room";
        case msg::RejectReason::repairing: return "repairing";
        case msg::RejectReason::stale_term: return "stale-term";
    }
    return "?";
}
const char* name_of(Output::TransferResult result) {
    switch (result) {
        case Output::TransferResult::done: return "done";
        case Output::TransferResult::timed_out: return "timed-out";
        case Output::TransferResult::ineligible: return "unfit";
        case Output::TransferResult::lost_leadership: return "lost-leadership";
    }
    return "?";
}
const char* name_of(ev::FetchStatus status) {
    switch (status) {
        case ev::FetchStatus::ok: return "ok";
        case ev::FetchStatus::dropped: return "gone";
        case ev::FetchStatus::corrupt: return "damaged";
    }
    return "?";
}
std::string members_text(const std::vector<Member>& members) {
    std::string out = "{";
    for (const Member& member : members) {
        if (out.size() > 1) out += ' ';
        out += number_text(member.id);
        if (member.learner) out += '?';
        if (member.promote) out += '!';
        if (member.priority != 0) out += '*' + std::to_string(member.priority);
    }
    return out + "}";
}

struct MessageFormatter {
    std::string operator()(const msg::AppendEntries& m) const {
        return "append" + term_text(m.term) + " prev=" + to_text(m.prev) + " last=" + number_text(m.last) +
               " commit=" + number_text(m.commit) + " round=" + number_text(m.round);
    }
    std::string operator()(const msg::AppendAck& m) const {
        return "append-ok" + term_text(m.term) + " match=" + number_text(m.match) + " round=" + number_text(m.round) +
               (m.readers_waiting ? " readers" : "") + (m.is_advancing ? " advancing" : "");
    }
    std::string operator()(const msg::AppendReject& m) const {
        return "append-no" + term_text(m.term) + " " + name_of(m.reason) + " hint=" + to_text(m.hint) +
               " last=" + number_text(m.last) + " round=" + number_text(m.round);
    }
    std::string operator()(const msg::RequestVote& m) const {
        return (m.pre_vote ? "pre-vote" : "vote") + term_text(m.term) + " last=" + to_text(m.last) +
               (m.transfer ? " transfer" : "");
    }
    std::string operator()(const msg::VoteResponse& m) const {
        return (m.pre_vote ? "pre-vote-ok" : "vote-ok") + term_text(m.term) + (m.granted ? " granted" : " refused") +
               (m.removed_at == Index{} ? "" : " removed-at=" + number_text(m.removed_at));
    }
    std::string operator()(const msg::InstallSnapshot& m) const {
        return "snapshot" + term_text(m.term) + " at=" + to_text(m.last_included);
    }
    std::string operator()(const msg::TimeoutNow& m) const { return "timeout-now" + term_text(m.term); }
    std::string operator()(const msg::ReadIndex& m) const {
        return "read-index" + term_text(m.term) + " id=" + number_text(m.id);
    }
    std::string operator()(const msg::ReadIndexResponse& m) const {
        return "read-index-ok" + term_text(m.term) + " id=" + number_text(m.id) +
               (m.ok ? " index=" + number_text(m.index) : " refused");
    }
};

struct EventFormatter {
    std::string operator()(const ev::Tick&) const { return "tick"; }
    std::string operator()(const ev::Propose& e) const { return "propose " + to_text(e.entries); }
    std::string operator()(const ev::ProposeMembership& e) const { return "propose-membership " + to_text(e.target); }
    std::string operator()(const ev::Message& e) const {
        return "from " + to_text(e.from) + " " + to_text(e.message) +
               (e.entries.empty() ? "" : " " + to_text(e.entries));
    }
    std::string operator()(const ev::Receiving& e) const { return "receiving from " + to_text(e.from); }
    std::string operator()(const ev::SendWindow& e) const {
        return "window " + to_text(e.to) + " bytes=" + number_text(e.bytes);
    }
    std::string operator()(const ev::Durable& e) const { return "durable #" + number_text(e.id); }
    std::string operator()(const ev::Fetched& e) const {
        return "fetched " + number_text(e.id) + " for " + to_text(e.to) + " " + number_text(e.first) + ".." +
               number_text(e.last) + " bytes=" + number_text(e.bytes) + " " + name_of(e.status);
    }
    std::string operator()(const ev::SnapshotProgress& e) const {
        return "heard " + to_text(e.from) + term_text(e.term);
    }
    std::string operator()(const ev::SnapshotInstalled& e) const {
        return "installed " + to_text(e.last_included) + " " + to_text(e.members);
    }
    std::string operator()(const ev::Dropped& e) const { return "dropped " + to_text(e.upto); }
    std::string operator()(const ev::LinkChanged& e) const {
        return "link " + to_text(e.peer) + (e.up ? " up" : " down");
    }
    std::string operator()(const ev::PeerHealth& e) const {
        return "peer " + to_text(e.id) + (e.can_lead ? " fit" : " unfit");
    }
    std::string operator()(const Health& e) const {
        return std::string("health") + (e.can_vote ? "" : " no-vote") + (e.can_lead ? "" : " no-lead") +
               (e.can_ack ? "" : " no-ack") + (e.can_accept_appends ? "" : " no-appends") +
               (e.hole_first == Index{} ? "" : " hole=" + number_text(e.hole_first)) +
               (e.terms_known_from == Index{} ? "" : " known-from=" + number_text(e.terms_known_from));
    }
    std::string operator()(const ev::TransferLeadership& e) const { return "transfer " + to_text(e.to); }
    std::string operator()(const ev::Read& e) const { return "read " + number_text(e.id); }
    std::string operator()(const ev::ChainMismatch& e) const {
        return "contradicted by " + to_text(e.from) + " at " + number_text(e.index);
    }
    std::string operator()(const ev::Repaired& e) const {
        return "repaired " + number_text(e.first) + ".." + number_text(e.last);
    }
    std::string operator()(const ev::ReadersWaiting& e) const {
        return std::string("readers ") + (e.waiting ? "waiting" : "none");
    }
};

void add_line(std::vector<std::string>& out, std::string line) { out.push_back(std::move(line)); }
}  // namespace

std::string to_text(NodeId id) { return "n" + number_text(id); }
std::string to_text(EntryId id) { return number_text(id.index) + "@" + number_text(id.term); }
std::string to_text(Role role) {
    switch (role) {
        case Role::follower: return "follower";
        case Role::pre_candidate: return "pre-candidate";
        case Role::candidate: return "candidate";
        case Role::leader: return "leader";
    }
    return "?";
}
std::string to_text(FollowerMode mode) {
    switch (mode) {
        case FollowerMode::probe: return "probe";
        case FollowerMode::stream: return "stream";
        case FollowerMode::snapshot: return "snapshot";
    }
    return "?";
}
std::string to_text(ChangeRefusal refusal) {
    switch (refusal) {
        case ChangeRefusal::not_leader: return "not-leading";
        case ChangeRefusal::no_commit_in_term: return "no-own-commit";
        case ChangeRefusal::in_progress: return "in-progress";
        case ChangeRefusal::would_lose_quorum: return "would-lose-quorum";
        case ChangeRefusal::not_caught_up: return "not-caught-up";
        case ChangeRefusal::id_reused: return "id-used";
        case ChangeRefusal::too_many_members: return "too-many";
        case ChangeRefusal::malformed: return "malformed";
        case ChangeRefusal::would_stop_appends: return "would-stop-appends";
    }
    return "?";
}
std::string to_text(const Configuration& membership) {
    return members_text(membership.current) + (membership.is_joint() ? "->" + members_text(membership.incoming) : "");
}
std::string to_text(std::span<const EntryMeta> entries) {
    std::string out = "[";
    for (size_t first = 0; first < entries.size();) {
        size_t last = first;
        while (last + 1 < entries.size() && entries[last + 1].id.term == entries[first].id.term &&
               entries[last + 1].id.index == entries[last].id.index + 1)
            ++last;

        if (out.size() > 1) out += ' ';
        if (last > first) out += number_text(entries[first].id.index) + "..";
        out += to_text(entries[last].id);
        first = last + 1;
    }
    return out + "]";
}
std::string to_text(const msg::Any& message) { return std::visit(MessageFormatter{}, message); }
std::string to_text(const Event& event) { return std::visit(EventFormatter{}, event.payload); }

std::vector<std::string> to_text(const Output& output) {
    std::vector<std::string> out;
    if (output.role)
        add_line(out, std::string("role ") + (output.role->is_leader ? "leader" : "follower") +
                          term_text(output.role->term) +
                          " leader=" + (output.role->leader == NodeId{} ? "?" : to_text(output.role->leader)));

    if (output.reset) add_line(out, "reset " + to_text(*output.reset));
    if (output.write)
        add_line(out, "write #" + number_text(output.write->id) + term_text(output.write->hard.term) +
                          " vote=" + (output.write->hard.vote == NodeId{} ? "-" : to_text(output.write->hard.vote)) +
                          " keep=" + number_text(output.write->keep_upto) + " last=" + number_text(output.write->last));

    if (output.proposal)
        add_line(out, std::string("want ") + (output.proposal->kind == EntryKind::noop
                                                  ? "noop"
                                                  : "membership " + to_text(output.proposal->membership)));

    for (const OutgoingMessage& send : output.send)
        add_line(out, "send " + to_text(send.to) + " " + to_text(send.message) +
                          (send.after_write == WriteId{} ? "" : " after #" + number_text(send.after_write)));
    for (const Output::FetchRequest& fetch : output.fetch)
        add_line(out, "fetch " + number_text(fetch.id) + " for " + to_text(fetch.to) +
                          " first=" + number_text(fetch.first) + " bytes<=" + number_text(fetch.bytes_max));

    if (output.install)
        add_line(out, "install " + to_text(output.install->last_included) + " from " + to_text(output.install->from));
    if (output.membership)
        add_line(out,
                 "membership " + to_text(output.membership->members) + " of " + number_text(output.membership->index));

    if (output.in_doubt_after) add_line(out, "lost-after " + number_text(*output.in_doubt_after));
    for (const auto& [id, index] : output.reads) add_line(out, "read " + number_text(id) + " at " + number_text(index));
    for (ReadId id : output.reads_failed) add_line(out, "read " + number_text(id) + " failed");
    if (output.transfer) add_line(out, std::string("transfer ") + name_of(*output.transfer));
    if (output.diverged) add_line(out, "diverged " + number_text(*output.diverged));

    add_line(out, "commit=" + number_text(output.commit) + " durable=" + number_text(output.durable));
    return out;
}

std::string to_text(const Status& status) {
    std::string out = to_text(status.role) + term_text(status.term) +
                      " vote=" + (status.vote == NodeId{} ? "-" : to_text(status.vote)) +
                      " leader=" + (status.leader == NodeId{} ? "?" : to_text(status.leader)) +
                      " commit=" + number_text(status.commit) + " durable=" + number_text(status.durable) +
                      " last=" + number_text(status.last) + " base=" + to_text(status.base);
    if (status.membership.index != Index{} || status.membership.members.is_joint())
        out += " members=" + to_text(status.membership.members);

    for (const Status::Follower& follower : status.followers) {
        out += " | " + to_text(follower.id) + " " + to_text(follower.mode) + " " + number_text(follower.match) + "->" +
               number_text(follower.next);
        if (follower.in_flight_bytes > 0) out += " in-flight=" + number_text(follower.in_flight_bytes);
        if (follower.regressed) out += " regressed";
    }
    return out;
}

}  // namespace raftd::raft
