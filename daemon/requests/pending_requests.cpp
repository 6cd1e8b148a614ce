#include "daemon/requests/pending_requests.h"

#include <algorithm>

#include "base/check.h"
#include "base/features.h"
#include "base/format.h"
#include "daemon/log/disk_monitor.h"
#include "proto/control.pb.h"
#include "proto/requests.h"

namespace raftd::daemon {
namespace {

/// Limits the total size of unapplied large changes, of which one client may have half. Checkpoint uploads share the
/// log with appends and must be throttled first.
constexpr uint64_t kChangeBytesMax = 8u << 20, kSmallChangeBytes = 4096;
constexpr uint64_t kResponseBytesPerTurn = 1u << 20;
constexpr size_t kQueriesPerTurn = 16;  // even a query with a short response may scan all cursors
/// Forgetting sorts all subjects, so it makes room for many at once.
constexpr size_t kSubjectsMax = 4096, kSubjectsKept = kSubjectsMax / 2;

}  // namespace

PendingRequests::PendingRequests(Context& context, Replica& replica, const DiskAdmission& disk,
                                 const DiskMonitor& monitor, const state::State& state, Clients& clients)
    : Component(context),
      LogListener(context),
      replica_(replica),
      disk_(disk),
      monitor_(monitor),
      state_(state),
      clients_(clients),
      shares_(context, state),
      change_bytes_(
          {.name = "changes", .limit = kChangeBytesMax, .is_buffer = true, .urgent_reserve = kChangeBytesMax / 2},
          context.delays()),
      ready_("queries", context.delays()) {}

bool PendingRequests::check_accepting(const Requester& from) {
    if (!context_.stopping && replica_.core().accepts_proposals()) return true;
    send_error(clients_, from,
               error(Errc::unavailable, context_.dir.identity.name + " is temporarily not accepting requests"));
    return false;
}

/// Returns why `command` cannot be accepted. Otherwise sets `claim` to its size. Only a large command must
/// fit in the share.
std::optional<Error> PendingRequests::check_capacity(const Requester& from, const pb::Command& command,
                                                     Shares::Claim& claim) const {
    const pb::Request& request = command.request();
    const uint64_t bytes = command.ByteSizeLong();
    const proto::RequestProperties properties = proto::properties_of(request);
    const uint64_t bytes_max =
        properties.may_be_large ? context_.options.settings.raft.batch_bytes_max : kSmallChangeBytes;
    if (bytes > bytes_max) return error(Errc::bad_input, fmt::format("the request is longer than {} bytes", bytes_max));

    // Commands and appends that have been proposed may not be on disk yet, so they count against the free space.
    const uint64_t proposed_bytes = change_bytes_.used() + clients_.admitted_bytes();
    if (auto refusal = disk_.check(*clients_.find(from.conn), from, request, proposed_bytes)) return refusal;
    if (bytes > kSmallChangeBytes && !claim.admits(bytes)) return busy_error();
    claim.set(bytes);
    return std::nullopt;
}

std::optional<EntryHeader> PendingRequests::propose(
    const Requester& from, pb::Command command,
    std::function<void(const Requester&, const state::ApplyResult&)> callback) {
    if (!check_accepting(from)) return std::nullopt;

    // The shares are checked first, because that adds the owner to the command and thus changes its size.
    std::unique_ptr<TableShares::Claim> claim;
    if (from.permissions().is_limited()) {
        auto admitted = shares_.admit(*from.caller, command, replica_.core().term());
        if (!admitted) {
            send_error(clients_, from, admitted.error(), context_.dir.identity.id);
            return std::nullopt;
        }
        claim = std::move(*admitted);
    }

    Shares::Claim bytes(change_bytes_, from.client());
    if (auto err = check_capacity(from, command, bytes)) {
        send_error(clients_, from, *err, context_.dir.identity.id);  // do not redirect the client
        return std::nullopt;
    }

    const EntryHeader entry = replica_.propose(context_, command);
    count_command(from, command.request(), entry);
    changes_.push_back({Index{entry.index}, std::move(bytes), from, std::move(callback), std::move(claim),
                        TopicId{command.request().change_settings().topic()}});
    return entry;
}

/// Attributes the size of `entry`, which contains `request`, to the clients that have caused it.
void PendingRequests::count_command(const Requester& from, const pb::Request& request, const EntryHeader& entry) {
    if (!request.has_store_groups()) return clients_.count_written(from.client(), encoded_bytes(entry));

    // The coordinator stores the groups of several callers with one request of its own.
    for (const pb::StoredGroup& group : request.store_groups().groups())
        clients_.count_written({.name = group.caller()}, group.ByteSizeLong());
}

state::ChangeId precondition_of(const pb::Request& request) {
    return {request.precondition().term(), request.precondition().serial()};
}

bool PendingRequests::check_precondition(const Requester& from, const pb::Request& request, const std::string& subject,
                                         std::optional<state::ChangeId> applied) {
    const Term term = replica_.core().term();
    // No precondition is valid beyond its term.
    if (precondition_term_ != term) subjects_.clear();
    precondition_term_ = term;

    SubjectRecord& record = use_subject(subject, from.client());
    const state::ChangeId presented = precondition_of(request);
    const auto note_change = [&] {
        record.expired_upto = last_serial_;
        record.changed_by = presented;
    };

    // A precondition is valid if this leader issued it after the subject's last change.
    const bool was_issued = presented.term == raw(term) && presented.serial <= last_serial_;
    const bool is_valid = was_issued && presented.serial > record.expired_upto;
    if (is_valid || !request.has_precondition()) {
        note_change();
        return true;
    }

    // A client that presents an outdated precondition is retrying, and must learn whether another change has superseded
    // its own. If this leader does not remember the last change, it must first apply that change.
    const bool is_retry = presented.term != 0;
    const bool was_changed = record.changed_by.has_value();
    const bool may_have_unapplied_change = !was_changed && state_.applied() < record.known_after;
    if (is_retry && applied && may_have_unapplied_change) {
        send_error(clients_, from, not_applied_error());
        return false;
    }

    // If the last change was the client's own, the client will repeat it. Expire the preconditions of other clients, so
    // that a change in between has a greater ID than the precondition in this response.
    const bool is_latest = (was_changed ? record.changed_by : applied) == presented;
    if (is_retry && is_latest) note_change();

    // Refuse the request, and issue a precondition for the next attempt.
    pb::Response response;
    pb::Error& refusal = *response.mutable_error();
    refusal.set_code(static_cast<uint32_t>(Errc::conflict));
    refusal.set_message("the precondition is not valid");
    refusal.mutable_precondition()->set_term(raw(term));
    refusal.mutable_precondition()->set_serial(++last_serial_);
    refusal.set_superseded(is_retry && !is_latest && (was_changed || applied > presented));
    send_precondition(from, TopicId{request.change_settings().topic()}, std::move(response));
    return false;
}

/// A client may compute a change of settings from a read that follows the arrival of its precondition. An uncommitted
/// change would neither be visible to that read nor invalidate the precondition, so the response waits for it.
void PendingRequests::send_precondition(const Requester& to, TopicId settings_of, pb::Response response) {
    const auto last = std::ranges::find(changes_.rbegin(), changes_.rend(), settings_of, &PendingChange::settings_of);
    if (settings_of == kNoTopic || last == changes_.rend()) return send_response(clients_, to, response);

    const auto send = [this, response](const Requester& requester, Index) {
        send_response(clients_, requester, response);
    };
    confirmed_.emplace(last->index, PendingQuery{to, send, last->index});
}

/// Returns the record of `subject`, and makes it the newest one of `client`.
PendingRequests::SubjectRecord& PendingRequests::use_subject(const std::string& subject, const ClientId& client) {
    if (subjects_.size() >= kSubjectsMax) forget_subjects();

    // A subject without a record may have been changed at any time until now.
    const SubjectRecord unknown{.expired_upto = last_serial_, .known_after = replica_.buffer().last()};
    SubjectRecord& record = subjects_.try_emplace(subject, unknown).first->second;

    record.client = client;
    record.used_at = ++subject_uses_;
    return record;
}

/// Keeps the newest subject of each client, then the second newest, and so on, up to kSubjectsKept. A client that names
/// many subjects thus loses only its own, and cannot keep an operator from revoking its credential.
void PendingRequests::forget_subjects() {
    struct Candidate {
        decltype(subjects_)::iterator subject;
        size_t rank = 0;  // the number of newer subjects of the same client
    };
    std::vector<Candidate> candidates;
    for (auto subject = subjects_.begin(); subject != subjects_.end(); ++subject) candidates.push_back({subject});
    std::ranges::sort(candidates, std::greater(), [](const Candidate& item) { return item.subject->second.used_at; });

    std::map<ClientId, size_t> counts;
    for (Candidate& candidate : candidates) candidate.rank = counts[candidate.subject->second.client]++;
    std::ranges::stable_sort(candidates, {}, &Candidate::rank);

    for (size_t index = kSubjectsKept; index < candidates.size(); ++index) subjects_.erase(candidates[index].subject);
}

void PendingRequests::read(const Requester& from, std::function<void(const Requester&, Index)> callback) {
    if (!check_accepting(from)) return;
    const ReadId read = context_.next_read_id();
    queries_.emplace(read, PendingQuery{from, std::move(callback)});
    replica_.step(context_.now, raft::ev::Read{read});
}

void PendingRequests::on_read_confirmed(ReadId read, Index index) {
    auto node = queries_.extract(read);
    if (node.empty()) return;
    node.mapped().upto = index;

    // The query must see every entry that was committed before it arrived.
    if (index <= state_.applied())
        add_ready(std::move(node.mapped()));
    else
        confirmed_.emplace(index, std::move(node.mapped()));
}

void PendingRequests::add_ready(PendingQuery query) {
    const ClientId& client = query.from.client();  // is in the shares, so the move does not affect it
    ready_.push(client, std::move(query));
}

void PendingRequests::on_read_failed(ReadId read) {
    if (auto node = queries_.extract(read))
        send_error(clients_, node.mapped().from, error(Errc::unavailable, "a leader change is in progress"));
}

void PendingRequests::on_applied(const EntryHeader& header, const state::ApplyResult& effects) {
    const Index index{header.index};
    while (!changes_.empty() && changes_.front().index < index) {  // skipped by an installed snapshot
        refuse_unknown(changes_.front());
        changes_.pop_front();
    }

    if (!changes_.empty() && changes_.front().index == index) {
        const PendingChange change = std::move(changes_.front());
        changes_.pop_front();
        change.callback(change.from, effects);
    }

    while (!confirmed_.empty() && confirmed_.begin()->first <= index)
        add_ready(std::move(confirmed_.extract(confirmed_.begin()).mapped()));
}

void PendingRequests::on_leadership_lost(Index index) {
    for (; !changes_.empty() && changes_.back().index > index; changes_.pop_back()) refuse_unknown(changes_.back());
    refuse_confirmed_after(index);
}

void PendingRequests::refuse_confirmed_after(Index index) {
    for (auto query = confirmed_.upper_bound(index); query != confirmed_.end(); query = confirmed_.erase(query))
        send_error(clients_, query->second.from, error(Errc::unavailable, "a leader change is in progress"));
}

void PendingRequests::refuse_unknown(const PendingChange& change) {
    send_error(clients_, change.from,
               error(Errc::unknown, "the leader changed; the request may or may not have been applied"));
}

/// Refuses the requests that wait for committed entries to be applied, so that their clients turn to the new leader.
void PendingRequests::refuse_unapplied() {
    for (; !changes_.empty(); changes_.pop_front()) refuse_unknown(changes_.front());
    refuse_confirmed_after(Index{});
}

// A list of all cursors can exceed a megabyte, and any client with the read permission can request it. Limit
// the response bytes per turn, so that the leader still sends its heartbeats on time.
void PendingRequests::end_turn() {
    // A member applies only the entries that are on its own disk, even if the others have committed more. A former
    // leader with a stalled disk would therefore keep its clients waiting indefinitely.
    if (monitor_.is_stalled() && replica_.core().role() != raft::Role::leader) refuse_unapplied();

    const uint64_t upto = clients_.response_bytes() + kResponseBytesPerTurn;
    for (queries_left_ = kQueriesPerTurn; queries_left_ != 0 && !ready_.empty() && clients_.response_bytes() < upto;) {
        --queries_left_;
        const PendingQuery query = ready_.take().value();
        // Only bytes that are sent count toward the limit, so queries from closed connections must be
        // skipped.
        if (clients_.owns(query.from.conn)) query.callback(query.from, query.upto);
    }
}

bool PendingRequests::check_invariants() const {
    CHECK(std::ranges::is_sorted(changes_, {}, &PendingChange::index));
    CHECK_LE(subjects_.size(), std::min<uint64_t>(subject_uses_, kSubjectsMax));
    CHECK_IMPLIES(!subjects_.empty(), precondition_term_ <= replica_.core().term());
    return true;
}

}  // namespace raftd::daemon
