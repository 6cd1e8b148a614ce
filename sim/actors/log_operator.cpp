#include "sim/actors/log_operator.h"

#include <algorithm>

#include "base/format.h"
#include "sim/checks/live_records.h"

namespace raftd::sim {
namespace {

constexpr Duration kLogOperatorPoll = milliseconds(50), kLogOperatorTimeout = seconds(12);
constexpr size_t kHoldsMax = 3;

}  // namespace

LogOperator::LogOperator(SimContext& context, Cluster& cluster, uint32_t host, Lsn first)
    : SimActor(context), cluster_(cluster), client_(context.kernel, context.network, host), initial_first_(first) {}

/// Each operation runs in a new process, like an invocation of raftctl.
void LogOperator::start_operation(Schedule::Event& event) {
    if (phase_ != Phase::idle) return;

    event_ = &event;
    random_ = Random(event.seed);
    client_.restart(cluster_.committed_addresses());

    pb::Request request;
    request.mutable_retention();
    send(Phase::query, std::move(request));
    if (!ticking_) kernel_.schedule_in(kLogOperatorPoll, actor_, 0, 0);
    ticking_ = true;
}

void LogOperator::fire(uint32_t, uint64_t) {
    check_holds();
    if (is_stopped_) {
        ticking_ = false;
        client_.restart({});
        return;
    }

    if (kernel_.now() >= deadline_) {
        finish();
    } else if (phase_ != Phase::idle && !client_.is_pending()) {
        if (auto response = client_.take_response()) on_response(*response);
    }
    kernel_.schedule_in(kLogOperatorPoll, actor_, 0, 0);
}

void LogOperator::finish() {
    phase_ = Phase::idle;
    fetch_.reset();
    tar_.reset();
}

void LogOperator::send(Phase phase, pb::Request request) {
    static constexpr const char* kPhaseNames[] = {
        "", "look", "trim", "policy", "hold", "checkpoint", "delete checkpoint", "snapshot", "backup", "backup"};
    event_->description = kPhaseNames[static_cast<size_t>(phase)];
    phase_ = phase;
    deadline_ = kernel_.now() + kLogOperatorTimeout;

    const pb::RetentionChange& policy = request.change_retention();
    const bool sets_limit = policy.records() != 0 || policy.bytes() != 0 || policy.age_ms() != 0;
    if (request.has_trim() || sets_limit) allow_trims();
    client_.send(std::move(request));
}

void LogOperator::check_trims() const {
    const Lsn first = cluster_.checker().first_lsn();
    if (!are_trims_allowed_ && first > initial_first_)
        fail_run("the records before LSN {} were deleted, but no operator has trimmed the log or set a policy", first);
}

void LogOperator::allow_trims() {
    check_trims();
    are_trims_allowed_ = true;
}

/// P5, P7: checks that no record protected by a hold has been trimmed or may be missing.
void LogOperator::check_holds() const {
    const uint64_t gapless = raw(cluster_.checker().gapless_lsn());
    for (const auto& [name, lsn] : holds_)
        if (gapless > lsn)
            fail_run("the log is complete only from LSN {} on, but cursor {} has a hold at LSN {}", gapless, name, lsn);
}

/// Handles the response to the request of the current phase, and either continues or finishes the operation.
void LogOperator::on_response(const pb::Response& response) {
    const Phase phase = phase_;
    if (phase == Phase::begin_backup || phase == Phase::fetch_backup) return on_backup_response(response);
    if (phase == Phase::drop_checkpoint) checkpoint_ids_.erase(std::prev(checkpoint_ids_.end()));

    if (response.has_error()) {
        if (trace_.enabled) trace_.print(kernel_.now(), "operator", response.error().message());
        return finish();
    }

    switch (phase) {
        case Phase::query: return choose_operation(response.retained());
        case Phase::trim:
            if (response.retained().first_lsn() > lsn_) coverage_.hit(CoveragePoint::trimmed);
            if (response.retained().held_at() != 0) coverage_.hit(CoveragePoint::trim_held);
            break;
        case Phase::hold:
            holds_[cursor_name_] = lsn_;
            coverage_.hit(CoveragePoint::hold_kept);
            break;

        case Phase::snapshot: {
            const pb::SnapshotStarted& begun = response.snapshot_started();
            if (begun.index() == 0) break;  // there is no new data, or the last snapshot is too recent
            pb::Request request;
            request.mutable_begin_backup()->set_index_min(begun.index());
            return send(Phase::begin_backup, std::move(request));
        }
        case Phase::drop_checkpoint: coverage_.hit(CoveragePoint::checkpoint_deleted); break;
        case Phase::upload: return on_upload_response(response);
        default: break;
    }

    check_holds();
    finish();
}

/// Starts a random operation: a trim, a change of the policy or of a cursor, a checkpoint or its deletion, or a backup.
void LogOperator::choose_operation(const pb::RetentionInfo& retention) {
    pb::Request request;
    const uint64_t retained_count = retention.last_lsn() + 1 - retention.first_lsn();

    // The newest checkpoint stops the cleaning of all later archives, so a checkpoint must not stay for long.
    if (!checkpoint_ids_.empty() && random_.chance(0.3)) return delete_checkpoint();

    // The choices 0 to 2 trim, 3 changes the policy, and 4 to 6 change a cursor. If the policy is fixed, the choices
    // 0 to 3 all set it, because a trim or another policy would delete records that it keeps.
    uint64_t choice = random_.below(10);
    if (!sets_holds && choice >= 4 && choice <= 6) choice = 0;
    if (fixed_policy && choice <= 3) {
        *request.mutable_change_retention() = *fixed_policy;
        return send(Phase::policy, std::move(request));
    }

    switch (choice) {
        case 0:
        case 1:
        case 2: {
            // The response is compared with this LSN to count the trims that had an effect.
            lsn_ = retention.first_lsn();
            request.mutable_trim()->set_before(retention.first_lsn() + random_.below(retained_count + 1));
            return send(Phase::trim, std::move(request));
        }
        case 3:
            request.mutable_change_retention()->set_records(random_.chance(0.4) ? 0 : random_.between(20, 400));
            request.mutable_change_retention()->set_bytes(
                random_.chance(0.5) ? 0 : random_.below(retention.data_bytes() + 1));
            // No run lasts this long, so only a jump of the clocks can make a record look that old.
            request.mutable_change_retention()->set_age_ms(random_.chance(0.5) ? 0 : 900'000);
            return send(Phase::policy, std::move(request));
        case 4:
        case 5:
        case 6: return change_cursor(retention);
        case 7: return put_checkpoint(retention);
        default: return start_backup();
    }
}

/// Creates, advances or removes a hold. Cursor names are never reused, because a request that timed out may
/// still be executed much later.
void LogOperator::change_cursor(const pb::RetentionInfo& retention) {
    pb::Request request;
    pb::CursorChange& change = *request.mutable_change_cursor();
    const uint64_t lowest = random_.chance(0.2) ? retention.first_lsn() : retention.gapless_lsn();
    lsn_ = random_.between(lowest, retention.last_lsn() + 1);

    if (holds_.size() < kHoldsMax && random_.chance(0.6)) {
        cursor_name_ = "hold" + std::to_string(++cursor_count_);
        change.set_op(pb::CursorChange::SET);
        change.set_hold(true);
    } else if (holds_.empty()) {
        return finish();
    } else {
        auto it = std::next(holds_.begin(), static_cast<std::ptrdiff_t>(random_.below(holds_.size())));
        cursor_name_ = it->first;
        const bool advances = random_.chance(0.5) && lsn_ >= it->second;
        change.set_op(advances ? pb::CursorChange::ADVANCE : pb::CursorChange::REMOVE);
        holds_.erase(it);  // the old hold may disappear at any time from now on
    }

    change.set_name(cursor_name_);
    change.set_lsn(lsn_);
    send(change.op() == pb::CursorChange::REMOVE ? Phase::policy : Phase::hold, std::move(request));
}

void LogOperator::put_checkpoint(const pb::RetentionInfo& retention) {
    upload_.assign(1 + random_.below(3000), static_cast<char>('a' + random_.below(26)));
    part_.set_upto(retention.last_lsn() - random_.below(retention.last_lsn() + 2 - retention.gapless_lsn()) / 2);
    part_.set_name(random_.chance(0.1) ? "intruder" : "application");
    part_.set_size(upload_.size());
    part_.set_sha256(std::string(32, upload_.front()));
    put_checkpoint_part(0);
}

/// Deletes the newest checkpoint or upload, unless a trim has already dropped it.
void LogOperator::delete_checkpoint() {
    pb::Request request;
    request.mutable_delete_checkpoint()->set_id(*checkpoint_ids_.rbegin());
    send(Phase::drop_checkpoint, std::move(request));
}

void LogOperator::put_checkpoint_part(uint64_t offset) {
    part_.set_offset(offset);
    part_.set_data(upload_.substr(offset, 1000));
    pb::Request request;
    *request.mutable_put_checkpoint() = part_;
    send(Phase::upload, std::move(request));
}

void LogOperator::on_upload_response(const pb::Response& response) {
    if (response.retained().checkpoints_size() != 1) return finish();
    const pb::CheckpointInfo& info = response.retained().checkpoints(0);
    if (!info.name().empty() && info.name() != part_.name())
        fail_run("the checkpoints have the name {}, but a part with the name {} was accepted", info.name(),
                 part_.name());
    checkpoint_ids_.insert(info.id());
    if (info.committed_index() == 0) return put_checkpoint_part(info.received());
    coverage_.hit(CoveragePoint::checkpoint_put);
    finish();
}

/// Takes a snapshot first, as raftctl does, so that the backup contains every record committed so far.
void LogOperator::start_backup() {
    backup_lsn_min_ = cluster_.checker().committed_lsn_end();
    pb::Request request;
    request.mutable_take_snapshot();
    send(Phase::snapshot, std::move(request));
}

void LogOperator::on_backup_response(const pb::Response& response) {
    if (phase_ == Phase::begin_backup) {
        if (!response.has_backup_started()) return finish();
        backup_member_ = static_cast<uint32_t>(raw(client_.responder()));
        tar_ = std::make_unique<MemoryBackupSink>();
        fetch_ = std::make_unique<client::BackupFetcher>(response.backup_started(), *tar_);
        if (!fetch_->start()) return finish();
        return fetch_next_part();
    }

    // The leader changed, and the new leader does not know this backup.
    if (response.has_error() && static_cast<uint32_t>(raw(client_.responder())) != backup_member_) return finish();
    if (!fetch_->on_response(response)) return finish();
    fetch_next_part();
}

void LogOperator::fetch_next_part() {
    if (!fetch_->is_done())
        if (auto request = fetch_->next_request()) return send(Phase::fetch_backup, std::move(*request));
    if (!fetch_->is_done() || !tar_->tar.finish()) return finish();

    if (!cluster_.is_corrupt_or_stale(backup_member_))
        check_backup();  // raftctl would reject a corrupt backup when it verifies it
    coverage_.hit(CoveragePoint::saved);

    pb::Request request;
    request.mutable_end_backup()->set_id(fetch_->info().id());
    send(Phase::policy, std::move(request));
}

/// Checks that the backup is intact and ends with the committed chain value, which implies that all of its
/// entries match the committed log.
void LogOperator::check_backup() {
    SimStorage storage;
    SimFiles files(storage);
    int error_code = 0;
    const io::FileId file = files.open("/save", io::OpenMode::truncate, error_code);
    files.write(file, 0, as_bytes(tar_->bytes));
    files.close(file);

    auto backup = backup::BackupReader::open(files, "/save");
    if (!backup) fail_run("invalid backup: {}", backup.error().message);
    if (auto verified = backup->verify(); !verified) fail_run("invalid backup: {}", verified.error().message);

    const InvariantChecker& checker = cluster_.checker();
    const LogPoint& at = backup->snapshot().at;
    if (raw(at.index) > checker.committed() || checker.commit_chain(raw(at.index)) != at.chain)
        fail_run("invalid backup: entry {} differs from the committed entry", at.index);

    // A backup that is served from an older snapshot would be intact, but would silently lack recent records.
    if (at.lsn_next < backup_lsn_min_)
        fail_run(
            "invalid backup: records below LSN {} were committed before the backup was requested, but some "
            "are missing",
            backup_lsn_min_);

    cluster_.checker().check_archives(backup_member_, backup->snapshot().archives);
    if (checker.retention) check_live_records(*checker.retention, *backup);
    coverage_.hit(CoveragePoint::kept_saved, !backup->snapshot().kept.empty());
}

}  // namespace raftd::sim
