#include "sim/checks/name_checker.h"

#include "state/command.h"

namespace raftd::sim {
namespace {

// These repeat the documented numbers, so that a change of the constants in state/ fails the run.
constexpr uint32_t kHolderLevel = 6, kRememberedEpochs = 64;

}  // namespace

NameChecker::NameChecker(InvariantChecker& log, Coverage& coverage, const Options& options)
    : log_(log), coverage_(coverage), options_(options), applied_(log.committed()) {
    CHECK(!log_.on_created);
    log_.on_created = std::bind_front(&NameChecker::on_created, this);
}

std::string NameChecker::record_of(uint64_t line) { return fmt::format("{}{}", kRecordPrefix, line); }

NameChecker::SessionId NameChecker::add_session() {
    sessions_.emplace_back();
    return SessionId{sessions_.size() - 1};
}

void NameChecker::on_opened(SessionId id, EpochId epoch) {
    catch_up();
    const auto found = epochs_.find(epoch);
    if (found == epochs_.end())
        fail_run("session {} got epoch {} of producer {}, which no entry has begun", raw(id), epoch.second,
                 epoch.first);

    Epoch& opened = found->second;
    if (opened.session && opened.session != id)
        fail_run("epoch {} of producer {} was returned to sessions {} and {}", epoch.second, epoch.first,
                 raw(*opened.session), raw(id));
    opened.session = id;

    Session& session = session_of(id);
    if (session.opened_at != Index{}) return coverage_.hit(CoveragePoint::name_reopened);
    session.opened_at = opened.opened_at;
    session.may_be_fenced = !opened.has_facts;
}

void NameChecker::on_outcome(SessionId id, InputLines lines, const client::AppendReceipt& receipt) {
    catch_up();
    if (receipt.outcome == Outcome::refused) return reject(id, lines);
    if (receipt.outcome == Outcome::unknown) return coverage_.hit(CoveragePoint::name_append_unknown);
    check_committed(id, lines, {receipt.first_lsn, {receipt.producer, receipt.epoch}, receipt.sequence});
}

void NameChecker::on_fenced(SessionId id) {
    catch_up();
    const Session& session = session_of(id);
    if (opened_by_name_at_ > session.opened_at) return coverage_.hit(CoveragePoint::name_taken_over);
    if (!session.may_be_fenced)
        fail_run("session {} is fenced, but nobody has opened its name since entry {}", raw(id), session.opened_at);
}

void NameChecker::on_resolved(Doubt& doubt, const Resolution& resolution) {
    catch_up();
    const client::AppendReceipt& sent = doubt.receipt;
    const EpochId epoch{sent.producer, sent.epoch};

    if (resolution.status == ResolutionStatus::committed) {
        const Lsn lsn = resolution.first_lsn ? *resolution.first_lsn + sent.offset : Lsn{};
        check_committed(doubt.session, doubt.lines, {lsn, epoch, sent.sequence});
        coverage_.hit(CoveragePoint::name_resolved_committed);
    } else if (resolution.status == ResolutionStatus::aborted) {
        reject(doubt.session, doubt.lines);
        coverage_.hit(CoveragePoint::name_resolved_aborted);
    } else if (resolution.status == ResolutionStatus::forgotten) {
        if (is_remembered(epoch))
            fail_run("line {} of session {} is forgotten too early", doubt.lines.first, raw(doubt.session));
        coverage_.hit(CoveragePoint::name_resolved_forgotten);
    } else if (doubt.is_settled) {
        fail_run("line {} of session {} is pending after a final answer", doubt.lines.first, raw(doubt.session));
    }
    doubt.is_settled |= resolution.status != ResolutionStatus::pending;
}

/// Returns true if the cluster must still know the outcome of every batch of `epoch`.
bool NameChecker::is_remembered(EpochId epoch) const {
    const auto [producer, number] = epoch;
    if (producer != current_.first || current_.second - number > kRememberedEpochs) return false;
    return epoch == current_ || epochs_.at({producer, number + 1}).has_facts;
}

/// The LSN in `claimed` is that of the first line, or 0 if the cluster no longer knows it.
void NameChecker::check_committed(SessionId id, InputLines lines, const LoggedLine& claimed) {
    const Session& session = session_of(id);
    for (uint64_t line = lines.first; line < lines.end(); ++line) {
        const auto found = session.logged.find(line);
        if (found == session.logged.end())
            fail_run("session {} was told that line {} is committed at LSN {}, but no entry of its epochs has it",
                     raw(id), line, claimed.lsn);

        const LoggedLine& logged = found->second;
        const bool is_same_batch = logged.epoch == claimed.epoch && logged.sequence == claimed.sequence;
        if (!is_same_batch || (claimed.lsn != Lsn{} && logged.lsn != claimed.lsn + (line - lines.first)))
            fail_run("session {} was told the wrong batch or LSN for line {}, which is at LSN {}", raw(id), line,
                     logged.lsn);
    }
}

void NameChecker::reject(SessionId id, InputLines lines) {
    Session& session = session_of(id);
    for (uint64_t line = lines.first; line < lines.end(); ++line) {
        if (const auto found = session.logged.find(line); found != session.logged.end())
            fail_run("line {} of session {} was refused or aborted, but is at LSN {}", line, raw(id),
                     found->second.lsn);
        session.rejected.insert(line);
    }
}

void NameChecker::on_created(ByteView entry) {
    EntryCursor cursor(entry);
    const EntryHeader& header = *cursor.next();
    const bool has_lines = header.kind == EntryKind::batch &&
                           as_text(*RecordReader(header, cursor.body()).next()).starts_with(kRecordPrefix);
    if (has_lines || header.kind == EntryKind::command)
        uncommitted_[header.chain] = {header, std::string(as_text(cursor.body()))};
}

void NameChecker::catch_up() {
    while (applied_ < log_.committed()) {
        ++applied_;
        const auto entry = uncommitted_.extract(log_.commit_chain(applied_));
        if (entry.empty()) continue;

        const auto& [header, body] = entry.mapped();
        if (header.kind == EntryKind::batch)
            apply_batch(header, as_bytes(body));
        else
            apply_command(Index{header.index}, state::decode_command(as_bytes(body)));
    }
}

void NameChecker::apply_command(Index index, const pb::Command& command) {
    if (command.request().has_raise_feature()) options_.feature_level = feature_level_max();
    if (std::ranges::count(command.evict(), current_.first) != 0) {
        current_ = {};
        coverage_.hit(CoveragePoint::name_evicted);
    }

    const pb::OpenProducer& open = command.request().open_producer();
    const bool is_by_name = open.id() == 0 && open.name() == kName;
    const bool is_reopen = open.id() != 0 && open.id() == current_.first;
    if (!is_by_name && !is_reopen) return;

    // The ID of a new producer is the index of its first entry.
    if (current_.first == 0) {
        current_.first = raw(index);
        is_new_producer_ = true;
    }
    ++current_.second;
    epochs_[current_] = {index, options_.feature_level >= kHolderLevel};
    if (is_by_name) opened_by_name_at_ = index;
}

void NameChecker::apply_batch(const EntryHeader& header, ByteView body) {
    RecordReader records(header, body);
    for (Lsn lsn{header.lsn_first}; const std::optional<ByteView> record = records.next(); ++lsn)
        open_append_.emplace_back(std::stoull(std::string(as_text(*record).substr(kRecordPrefix.size()))), lsn);

    // Only the last batch of an atomic append names the producer.
    if (batches_after(header) != 0) return;
    check_append(header);
    next_line_ = open_append_.back().first + 1;
    is_new_producer_ = false;
    open_append_.clear();
}

/// Attributes `open_append_`, whose last batch is `last`, to a session.
void NameChecker::check_append(const EntryHeader& last) {
    const EpochId epoch{last.producer, last.producer_epoch};
    if (epoch != current_ || !epochs_.at(epoch).session)
        fail_run("entry {} has epoch {} of producer {}, which has ended or was returned to no session", last.index,
                 epoch.second, epoch.first);

    const SessionId id = *epochs_.at(epoch).session;
    Session& session = session_of(id);
    if (session.opened_at < opened_by_name_at_)
        fail_run("session {} appended entry {}, although entry {} had opened the name again", raw(id), last.index,
                 opened_by_name_at_);

    // The input starts again if the cluster has forgotten how far the name had come.
    const uint64_t first_line = open_append_.front().first;
    const bool may_start_again = first_line == 0 && is_new_producer_ && options_.may_forget_names;
    if (options_.resumes && first_line != next_line_ && !may_start_again)
        fail_run("entry {} continues the input at line {} instead of {}", last.index, first_line, next_line_);

    for (const auto& [line, lsn] : open_append_) {
        if (session.rejected.contains(line))
            fail_run("line {} of session {} was refused or aborted, but is at LSN {}", line, raw(id), lsn);
        if (!session.logged.try_emplace(line, LoggedLine{lsn, epoch, last.sequence}).second)
            fail_run("line {} of session {} is in the log again at LSN {}", line, raw(id), lsn);
    }
}

}  // namespace raftd::sim
