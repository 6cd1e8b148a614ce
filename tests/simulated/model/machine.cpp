#include "tests/simulated/model/machine.h"

#include <algorithm>

#include "base/checksum.h"
#include "base/codec.h"
#include "raft/recording.h"
#include "raft/state.h"
#include "raft/text.h"

namespace raftd::raft::model {

namespace {
constexpr Instant kNow{seconds(1000).ns};

std::vector<EntryMeta> entry_metas(const std::vector<Entry>& entries) {
    std::vector<EntryMeta> out;
    for (const Entry& entry : entries) out.push_back({entry.id, 100, entry.members ? &*entry.members : nullptr});
    return out;
}

// --- Fingerprints

void put(ByteWriter& out, const Configuration& members) {
    out.put(uint64_t{members.auto_leave});
    for (const auto* voter_set : {&members.current, &members.incoming}) {
        out.put(uint64_t{voter_set->size()});
        for (const Member& member : *voter_set) {
            out.put(member.id);
            out.put(uint64_t{(member.learner ? 1u : 0u) + (member.promote ? 2u : 0u)});
        }
    }
}
void put(ByteWriter& out, const std::vector<Entry>& entries) {
    out.put(uint64_t{entries.size()});
    for (const Entry& entry : entries) {
        out.put(entry.id), out.put(entry.creator), out.put(entry.boot);
        out.put(uint64_t{entry.members.has_value()});
        if (entry.members) put(out, *entry.members);
    }
}
void put(ByteWriter& out, std::string_view text_value) {
    out.put(uint64_t{text_value.size()});
    for (char c : text_value) out.put(c);
}
Fingerprint fingerprint_of(const ByteWriter& out) { return {checksum(out.view(), 1), checksum(out.view(), 2)}; }

// --- Normalization of counters and timers

/// Resets the heartbeat round, which is irrelevant because the model has no reads.
void normalize_round(msg::Any& message) {
    if (auto* append = std::get_if<msg::AppendEntries>(&message)) append->round = 1;
    if (auto* ack = std::get_if<msg::AppendAck>(&message)) ack->round = 1;
    if (auto* reject = std::get_if<msg::AppendReject>(&message)) reject->round = 1;
}

/// A visitor for Log::serialize() that resets the configuration version and optionally permutes member IDs.
struct LogNormalizer {
    const Permutation* permutation;
    template <class... T>
    void operator()(T&... fields) {
        (visit(fields), ...);
    }
    void visit(uint64_t& version) const { version = 1; }
    void visit(std::vector<ConfigEntry>& configs) const {
        for (ConfigEntry& config : configs)
            if (permutation != nullptr) config.members = permuted(config.members, *permutation);
    }
    template <class T>
    void visit(T&) const {}
};

void normalize_leader(Leader& leader, const Options& options) {
    leader.round = 1;
    leader.heartbeat_at = kNow + options.heartbeat;
    leader.priority_transfer_at = kNever;
    if (leader.transfer) leader.transfer->deadline = kNow + options.election_timeout;
    if (leader.write_check) leader.write_check->deadline = kNever;
    for (Progress& to : leader.followers) {
        to.last_contact = to.unacked_since = kNow;
        to.paused_until = to.paused_until > kNow ? kNow + options.heartbeat : Instant{0};
        to.remove_at = to.remove_at == kNever ? kNever : kNow + options.election_timeout;
        to.round = std::min<uint64_t>(to.round, 1);
        to.match_round = 1;
        to.lag_meter = {};
        to.caught_up_rounds = std::min(to.caught_up_rounds, 2u);
    }
}
}  // namespace

Configuration permuted(const Configuration& members, const Permutation& permutation) {
    Configuration out = members;
    for (auto* voter_set : {&out.current, &out.incoming}) {
        for (Member& member : *voter_set) member.id = permutation[raw(member.id)];
        std::sort(voter_set->begin(), voter_set->end(), [](const Member& a, const Member& b) { return a.id < b.id; });
    }
    return out;
}
Entry permuted(Entry entry, const Permutation& permutation) {
    entry.creator = permutation[raw(entry.creator)];
    if (entry.members) entry.members = permuted(*entry.members, permutation);
    return entry;
}
SentMessage permuted(SentMessage sent, const Permutation& permutation) {
    sent.from = permutation[raw(sent.from)];
    sent.to = permutation[raw(sent.to)];
    for (Entry& entry : sent.entries) entry = permuted(entry, permutation);
    return sent;
}
Fingerprint fingerprint_of(const SentMessage& sent) {
    ByteWriter out;
    out.put(sent.from), out.put(sent.to);
    put(out, to_text(sent.message));
    put(out, sent.entries);
    return fingerprint_of(out);
}
Fingerprint fingerprint_of(const std::vector<Entry>& entries, const std::vector<uint64_t>& extra_words) {
    ByteWriter out;
    put(out, entries);
    for (uint64_t word : extra_words) out.put(word);
    return fingerprint_of(out);
}

// --- Machine

std::vector<Entry> first_entries(uint64_t count) {
    std::vector<Entry> entries;
    for (uint64_t index = 1; index <= count; ++index) entries.push_back({{Term{1}, Index{index}}, {}, 0, std::nullopt});
    return entries;
}

Machine::Machine(NodeId id, const MachineConfig& config) : id_(id), config_(config) {
    if (config.initial_entries.empty()) return;
    durable_ = first_entries(config.initial_entries[raw(id) - 1]);
    hard_.term = Term{1};
}

bool Machine::has_durable(const Entry& entry) const {
    const uint64_t at = raw(entry.id.index);
    return at <= durable_.size() && durable_[at - 1] == entry;
}

void Machine::start(std::vector<SentMessage>& out) {
    std::vector<TermRun> runs;
    std::vector<ConfigEntry> configs{{Index{}, config_.genesis}};
    for (const Entry& entry : durable_) {
        if (runs.empty() || runs.back().term != entry.id.term) runs.push_back({entry.id.term, entry.id.index});
        if (entry.members) configs.push_back({entry.id.index, *entry.members});
    }
    ++boot_;
    log_ = durable_;
    const RecoveredState restart{hard_, {}, runs, Index{durable_.size()}, configs, {}, 0, {}};
    core_.emplace(config_.options, id_, restart, 1, kNow);
    core_->set_invariant_checks(true);
    turn(out);
}

void Machine::crash() {
    core_.reset();
    log_.clear(), writes_.clear(), parked_.clear();
}

void Machine::step(decltype(Event::payload) event, const std::vector<Entry>& entries) {
    const std::vector<EntryMeta> metas = entry_metas(entries);
    if (auto* message = std::get_if<ev::Message>(&event)) message->entries = metas;
    if (auto* proposal = std::get_if<ev::Propose>(&event)) proposal->entries = metas;
    const bool tick = std::holds_alternative<ev::Tick>(event);
    const Core::AppendResult result = core_->step({tick ? core_->deadline() : kNow, std::move(event)});
    log_.resize(std::min<size_t>(log_.size(), raw(result.keep_upto)));
    for (const Entry& entry : entries)
        if (entry.id.index > result.keep_upto && entry.id.index <= result.last) log_.push_back(entry);
    check();
}

void Machine::check() const {
    if (log_.size() != raw(core_->last())) throw Violation("log and core differ in length");
    const Configuration* newest = &config_.genesis;
    for (const Entry& entry : log_)
        if (entry.members) newest = &*entry.members;
    if (core_->status().membership.members != *newest)
        throw Violation(to_text(id_) + " uses configuration " + to_text(core_->status().membership.members) +
                        ", but its log contains " + to_text(*newest));
}

void Machine::tick(std::vector<SentMessage>& out) {
    if (core_->deadline() == kNever) return;
    step(ev::Tick{}, {});
    turn(out);
}
void Machine::deliver(const SentMessage& sent, std::vector<SentMessage>& out) {
    step(ev::Message{sent.from, sent.message, {}}, sent.entries);
    turn(out);
}
void Machine::propose(std::vector<SentMessage>& out) {
    const Entry entry{core_->next_id(), id_, boot_, std::nullopt};
    step(ev::Propose{}, {entry});
    turn(out);
}
void Machine::propose_membership(const Configuration& target, std::vector<SentMessage>& out) {
    step(ev::ProposeMembership{target}, {});
    turn(out);
}

void Machine::turn(std::vector<SentMessage>& out) {
    Output output;
    for (int iteration = 0;; ++iteration) {
        if (iteration > 20) throw Violation("a turn did not terminate");
        core_->collect_output(output);
        perform(output, out);
        if (output.diverged) throw Violation(to_text(id_) + " found a conflict below its commit index");
        if (output.proposal) {
            Entry entry{core_->next_id(), id_, boot_, std::nullopt};
            if (output.proposal->kind == EntryKind::membership) entry.members = output.proposal->membership;
            step(ev::Propose{}, {entry});
            continue;
        }
        for (const Output::FetchRequest& fetch : output.fetch)
            step(ev::Fetched{fetch.id, fetch.to, fetch.first, core_->last(), 100 * (core_->last() - fetch.first + 1),
                             ev::FetchStatus::ok},
                 {});
        if (!output.fetch.empty()) continue;
        if (config_.slow_disk || writes_.empty()) break;
        const WriteId upto = writes_.front().id;
        persist_oldest_write();
        step(ev::Durable{upto}, {});
    }
    normalize();
}

void Machine::perform(const Output& output, std::vector<SentMessage>& out) {
    if (output.write) {
        const Index keep = output.write->keep_upto;
        writes_.push_back({output.write->id,
                           output.write->hard,
                           keep,
                           {log_.begin() + static_cast<std::ptrdiff_t>(raw(keep)), log_.end()}});
    }
    for (const OutgoingMessage& outgoing : output.send) {
        if (outgoing.after_write == WriteId{})
            send(outgoing, out);
        else
            parked_.push_back(outgoing);
    }
    while (!parked_.empty() && (writes_.empty() || parked_.front().after_write < writes_.front().id)) {
        const OutgoingMessage ready = parked_.front();
        parked_.erase(parked_.begin());
        const Term message_term = std::visit([](const auto& any) { return any.term; }, ready.message);
        if (message_term >= core_->term()) send(ready, out);
    }
}

void Machine::send(const OutgoingMessage& outgoing, std::vector<SentMessage>& out) const {
    if (const auto* vote = std::get_if<msg::VoteResponse>(&outgoing.message)) {
        const bool is_durable = hard_.term > vote->term || (hard_.term == vote->term && hard_.vote == outgoing.to);
        if (vote->granted && !vote->pre_vote && !is_durable)
            throw Violation(to_text(id_) + " granted a vote that is not durable");
    }
    if (const auto* ack = std::get_if<msg::AppendAck>(&outgoing.message))
        if (raw(ack->match) > durable_.size())
            throw Violation(to_text(id_) + " acknowledged entries that are not durable");
    SentMessage sent{id_, outgoing.to, outgoing.message, {}};
    normalize_round(sent.message);
    if (const auto* append = std::get_if<msg::AppendEntries>(&outgoing.message))
        sent.entries.assign(log_.begin() + static_cast<std::ptrdiff_t>(raw(append->prev.index)),
                            log_.begin() + static_cast<std::ptrdiff_t>(raw(append->last)));
    out.push_back(std::move(sent));
}

void Machine::persist_oldest_write() {
    const Write& write = writes_.front();
    if (write.hard.term < hard_.term || raw(write.keep) > durable_.size())
        throw Violation(to_text(id_) + " writes out of order");
    hard_ = write.hard;
    durable_.resize(raw(write.keep));
    durable_.insert(durable_.end(), write.entries.begin(), write.entries.end());
    writes_.erase(writes_.begin());
}

void Machine::sync(std::vector<SentMessage>& out) {
    const WriteId upto = writes_.front().id;
    persist_oldest_write();
    step(ev::Durable{upto}, {});
    turn(out);
}

void Machine::normalize() {
    auto state = std::make_unique<Core::State>(core_->state());
    Core::State& s = *state;
    s.now = kNow;
    std::ranges::sort(s.deferred_to);
    s.random = Random(1);
    s.fetch_counter = s.read_counter = 0;
    s.term_leader = NodeId{};  // only ev::Receiving reads it, which acts like a heartbeat and is not explored
    const Duration timeout = s.election_timeout_min();
    if (auto* follower = s.as<Follower>())
        follower->last_contact = kNow, follower->timeout = timeout, follower->election_at = kNow + timeout;
    if (auto* pre = s.as<PreCandidate>()) pre->retry_at = kNow + timeout;
    if (auto* candidate = s.as<Candidate>()) candidate->retry_at = kNow + timeout;
    if (auto* leader = s.as<Leader>()) normalize_leader(*leader, s.options);
    LogNormalizer fields{nullptr};
    s.log.serialize(fields);
    s.reported_config_version = 1;
    // Renumber write IDs relative to the last durable write.
    const uint64_t before = raw(s.durable_write);
    auto rebase = [&](WriteId& id) { id = WriteId{raw(id) > before ? raw(id) - before : 0}; };
    for (size_t at = 0; at < s.pending_writes.size(); ++at)
        rebase(s.pending_writes[at].id), s.pending_writes[at].progress_at = kNow;
    rebase(s.hard_write), rebase(s.last_write), rebase(s.durable_write);
    for (Write& write : writes_) rebase(write.id);
    for (OutgoingMessage& outgoing : parked_) rebase(outgoing.after_write);
    core_ = Core(std::move(state));
}

Fingerprint Machine::fingerprint() const {
    ByteWriter out;
    out.put(id_), out.put(boot_), out.put(hard_.term), out.put(hard_.vote);
    put(out, durable_);
    out.put(uint64_t{is_up()});
    if (!is_up()) return fingerprint_of(out);
    const std::vector<std::byte> state = save_core(*core_);
    out.put(checksum(state, 1)), out.put(checksum(state, 2));
    put(out, log_);
    for (const Write& write : writes_) {
        out.put(write.id), out.put(write.hard.term), out.put(write.hard.vote), out.put(write.keep);
        put(out, write.entries);
    }
    for (const OutgoingMessage& outgoing : parked_) {
        out.put(outgoing.after_write), out.put(outgoing.to);
        put(out, to_text(outgoing.message));
    }
    return fingerprint_of(out);
}

Machine Machine::permuted(const Permutation& permutation) const {
    auto permute_id = [&](NodeId& id) { id = permutation[raw(id)]; };
    auto permute_entries = [&](std::vector<Entry>& entries) {
        for (Entry& entry : entries) entry = model::permuted(entry, permutation);
    };
    Machine out = *this;
    permute_id(out.id_), permute_id(out.hard_.vote);
    permute_entries(out.durable_), permute_entries(out.log_);
    for (Write& write : out.writes_) permute_id(write.hard.vote), permute_entries(write.entries);
    for (OutgoingMessage& outgoing : out.parked_) permute_id(outgoing.to);
    if (!is_up()) return out;
    auto state = std::make_unique<Core::State>(core_->state());
    Core::State& s = *state;
    permute_id(s.self), permute_id(s.hard.vote), permute_id(s.reported_role.leader);
    LogNormalizer fields{&permutation};
    s.log.serialize(fields);
    auto votes = [&](Votes& tally) {
        for (auto& vote : tally.received) permute_id(vote.from);
        std::sort(tally.received.begin(), tally.received.end(),
                  [](const auto& a, const auto& b) { return a.from < b.from; });
    };
    if (auto* follower = s.as<Follower>()) permute_id(follower->leader);
    if (auto* pre = s.as<PreCandidate>()) votes(pre->votes);
    if (auto* candidate = s.as<Candidate>()) votes(candidate->votes);
    if (auto* leader = s.as<Leader>()) {
        for (Progress& to : leader->followers) permute_id(to.id);
        std::sort(leader->followers.begin(), leader->followers.end(),
                  [](const Progress& a, const Progress& b) { return a.id < b.id; });
        if (leader->transfer) permute_id(leader->transfer->to);
        if (auto& pending = leader->write_check) pending->target = model::permuted(pending->target, permutation);
    }
    out.core_ = Core(std::move(state));
    return out;
}

}  // namespace raftd::raft::model
