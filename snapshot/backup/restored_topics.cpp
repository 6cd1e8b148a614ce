#include "snapshot/backup/restored_topics.h"

#include <algorithm>

#include "base/features.h"
#include "proto/control.pb.h"
#include "snapshot/backup/restored_state.h"

namespace raftd::snapshot {
namespace {

constexpr LsnRange kUnknownFloors{Lsn{}, Lsn{UINT64_MAX}};

/// The newest records of a topic that the backup has without a gap.
struct RecordRun {
    Position begin{}, end{};
    Index first{};  // the entry that contains `begin`
    Lsn lsn_max{};  // at least the LSN of `begin`
};

/// What the entries after the restore point have done to a topic.
struct TopicChanges {
    std::optional<Position> next_position, first_position;  // before the first change
    uint64_t appended_bytes = 0;
};

/// A topic as it was when it was deleted or when the backup ended.
struct FinalTopic {
    TopicRecord record;
    std::string name;
    TopicDetails details;
    Lsn first_lsn_min;  // less than `details.first_lsn` if that is only an upper bound
    Lsn raised_upto;    // no command after the restore point has raised the floor beyond this LSN
    bool is_deleted = false;
};

/// Undoes the entries after a restore point.
class TopicRollback {
public:
    TopicRollback(const BackupReader& backup, const LogPoint& at, Lsn log_first, const TopicRetention& keeping)
        : backup_(backup),
          at_(at),
          log_first_(log_first),
          keeping_(keeping),
          rules_(keeping.rules()),
          may_keep_(keeping.is_active()) {}

    /// Reads the archives from number `first` on, which must include all entries after the restore point.
    Result<void> read_entries(size_t first, const std::function<bool()>& should_continue);
    /// Finds out which records of the topics with a rule still exist. Call this after read_entries().
    Result<void> find_records(const std::function<bool()>& should_continue);
    /// Returns the result, given the topics at the end of the backup. Call this after find_records().
    RestoredTopics finish(const TopicTable& saved);

private:
    void add_earlier_command(Index index, const pb::Request& request);
    void add_later_command(const pb::Command& command);
    void add_settings_change(const pb::ChangeSettings& change);
    pb::TopicSettings find_changed_settings(std::string_view name) const;
    void add_deleted_topic(const pb::TopicInfo& deleted, Index read_at);
    Result<void> add_records(const ArchiveInfo& file, Index from);
    NamedTopic roll_back(const FinalTopic& last) const;
    bool lower_floor(const FinalTopic& last, NamedTopic& topic) const;

    const BackupReader& backup_;
    const LogPoint at_;
    const Lsn log_first_;  // the backup's trim point, which a restore does not move
    TopicRetention keeping_;
    TopicRetention::Rules rules_;
    bool may_keep_;  // false if no topic was kept at the restore point
    /// The values at the restore point of the settings that have changed since, by the topic that a change has named.
    std::map<std::string, pb::TopicSettings, std::less<>> changed_settings_;
    bool is_compacted_since_ = false;
    std::set<Pattern> restored_rules_;  // the patterns for which `rules_` already has the value at the restore point
    std::map<TopicId, TopicChanges> changes_;
    std::map<TopicId, FinalTopic> topics_;
    std::map<TopicId, RecordRun> runs_;

    // A command records floors as of an earlier entry. They are outdated if one of these commands came in between.
    Index last_raise_{};  // the last entry up to the restore point that raised an LSN floor
    std::map<TopicId, std::pair<Index, Position>> last_trims_;  // up to the restore point

    std::optional<pb::Command> first_raise_;      // the first command after the point that may raise an LSN floor
    std::map<Pattern, LsnRange> rule_floors_;     // the lowest and the highest floor at the point, if they are known
    LsnRange self_kept_floors_ = kUnknownFloors;  // likewise for the topics without a rule
    Lsn raised_upto_{};                           // see FinalTopic
    Index first_replaced_{UINT64_MAX};            // no earlier batch has left the files since the point
};

bool may_raise_floors(const pb::Request& request) {
    return request.keep().has_expire() || request.has_change_settings() ||
           (request.has_change_rule() && request.change_rule().op() <= pb::RuleChange::REMOVE);
}

Error restore_interrupted_error() { return error(Errc::failed, "interrupted; nothing was created"); }

Result<void> TopicRollback::read_entries(size_t first, const std::function<bool()>& should_continue) {
    const std::span archives = std::span(backup_.snapshot().archives).subspan(first);
    last_raise_ = archives.front().before.index;
    for (const ArchiveInfo& archive : archives) {
        TRY(reader, backup_.open_archive(archive));
        for (size_t frame = 0; frame < reader.frames().size(); ++frame) {
            TRY(content, reader.read_frame(frame));
            for (EntryCursor cursor(content); const EntryHeader* header = cursor.next();) {
                const bool is_later = Index{header->index} > at_.index;
                if (header->topic != kNoTopic && is_later) {
                    TopicChanges& changes = changes_[header->topic];
                    if (!changes.next_position) changes.next_position = header->position;
                    changes.appended_bytes += encoded_bytes(*header);
                }
                if (header->kind != EntryKind::command) continue;
                pb::Command command;
                if (!command.ParseFromArray(cursor.body().data(), static_cast<int>(cursor.body().size()))) continue;
                if (is_later)
                    add_later_command(command);
                else
                    add_earlier_command(Index{header->index}, command.request());
            }
        }
        if (!should_continue()) return restore_interrupted_error();
    }
    const bool has_current_floors = first_raise_ && Index{first_raise_->floors_index()} >= last_raise_;
    if (has_current_floors && first_raise_->rule_floors_size() >= std::ssize(rules_)) {
        auto floors = first_raise_->rule_floors().begin();
        for (auto rule = rules_.begin(); rule != rules_.end(); ++rule, ++floors)
            rule_floors_[rule->first] = {Lsn{floors->lowest()}, Lsn{floors->highest()}};
        if (floors != first_raise_->rule_floors().end())
            self_kept_floors_ = {Lsn{floors->lowest()}, Lsn{floors->highest()}};
    }
    may_keep_ |= !rules_.empty();
    keeping_.roll_back(at_, backup_.snapshot().log_start().index + 1, std::move(rules_));
    return {};
}

void TopicRollback::add_earlier_command(Index index, const pb::Request& request) {
    if (may_raise_floors(request)) last_raise_ = index;
    if (request.has_trim_topic())
        last_trims_[TopicId{request.trim_topic().topic()}] = {index, Position{request.trim_topic().before()}};
}

void TopicRollback::add_later_command(const pb::Command& command) {
    const pb::Request& request = command.request();
    for (const pb::TopicInfo& deleted : request.delete_topics().topics())
        add_deleted_topic(deleted, Index{command.floors_index()});
    if (request.has_trim_topic())
        if (auto& first = changes_[TopicId{request.trim_topic().topic()}].first_position; !first)
            first = Position{request.trim_topic().previous()};
    if (request.keep().has_copy()) first_replaced_ = std::min(first_replaced_, Index{request.keep().copy().first()});
    is_compacted_since_ |= request.keep().copy().compacted_as_of() != 0;
    if (!may_raise_floors(request)) return;
    if (!first_raise_) first_raise_ = command;
    raised_upto_ = std::max(raised_upto_, Lsn{request.keep().expire().before()});
    const pb::RuleChange& change = request.change_rule();
    // All kept files are removed once no topic is kept.
    if (change.op() == pb::RuleChange::REMOVE || request.has_change_settings()) {
        raised_upto_ = log_first_;
        first_replaced_ = {};
    }
    if (request.has_change_settings()) add_settings_change(request.change_settings());
    const Result<Pattern> pattern = Pattern::parse(change.pattern());
    if (!pattern || !restored_rules_.insert(*pattern).second) return;
    if (change.has_previous_age_ms())
        rules_[*pattern] = {change.previous_age_ms(), change.previous_tombstone_ms()};
    else
        rules_.erase(*pattern);
}

/// Notes only the settings that `change` sets, because a partition's other settings may differ from `previous`.
void TopicRollback::add_settings_change(const pb::ChangeSettings& change) {
    if (creation_index(TopicId{change.topic()}) > at_.index) return;
    pb::TopicSettings previous = change.previous();
    if (!change.settings().has_cleanup()) previous.clear_cleanup();
    if (!change.settings().has_retention_ms()) previous.clear_retention_ms();
    if (!change.settings().has_tombstone_ms()) previous.clear_tombstone_ms();
    if (!change.settings().has_compaction_lag_ms()) previous.clear_compaction_lag_ms();
    previous.MergeFrom(find_changed_settings(change.name()));
    changed_settings_[change.name()] = previous;
    may_keep_ = true;
}

/// Returns the change that undoes the changes so far, of the topic `name` and of its base topic.
pb::TopicSettings TopicRollback::find_changed_settings(std::string_view name) const {
    pb::TopicSettings previous;
    for (const std::string_view named : {base_name_of(name), name})
        if (const auto found = changed_settings_.find(named); found != changed_settings_.end())
            previous.MergeFrom(found->second);
    return previous;
}

/// Adds a topic whose floors the leader has read from its state at the entry `read_at`.
void TopicRollback::add_deleted_topic(const pb::TopicInfo& deleted, Index read_at) {
    const TopicId id{deleted.id()};
    const ArchiveInfo* creation = find_archive(backup_.snapshot().archives, creation_index(id));
    TopicDetails details{.begin_lsn = creation != nullptr ? creation->before.lsn_next : Lsn{1},
                         .end_lsn = at_.lsn_next,
                         .bytes = deleted.appended_bytes(),
                         .last_write_ms = LogTime{deleted.last_write_ms()},
                         .first_position = Position{deleted.position_floor()},
                         .trimmed_end = at_.lsn_next,
                         .first_lsn = read_at >= last_raise_ ? Lsn{deleted.lsn_floor()} : log_first_,
                         .has_gaps = deleted.has_gaps(),
                         .settings = decode_settings(deleted.settings())};
    if (details.settings.keeps_records()) {
        may_keep_ = true;
        first_replaced_ = {};
    }
    // Later changes of its base topic do not apply to a deleted partition.
    details.settings = decode_settings(find_changed_settings(deleted.name()), details.settings);
    if (const auto trim = last_trims_.find(id); trim != last_trims_.end() && trim->second.first > read_at)
        details.first_position = std::max(details.first_position, trim->second.second);
    topics_.try_emplace(id, FinalTopic{{id, Position{deleted.next_position()}, at_.index},
                                       deleted.name(),
                                       details,
                                       Lsn{deleted.lsn_floor()},
                                       raised_upto_,
                                       true});
}

Result<void> TopicRollback::find_records(const std::function<bool()>& should_continue) {
    if (!may_keep_) return {};
    for (size_t number = 0; number < backup_.snapshot().file_count(); ++number) {
        const ArchiveInfo& file = backup_.snapshot().file(number);
        if (file.first() > at_.index) break;
        // Where an archive overlaps a kept file, the archive will be deleted without being copied.
        TRY_VOID(add_records(file, file.kind == ArchiveKind::kept ? Index{} : keeping_.record().uncopied));
        if (!should_continue()) return restore_interrupted_error();
    }
    return {};
}

/// Extends `runs_` with the batches of `file` from the entry `from` on.
Result<void> TopicRollback::add_records(const ArchiveInfo& file, Index from) {
    TRY(reader, backup_.open_archive(file));
    TRY(rows, reader.read_topic_rows());
    if (file.first() < from || backup_.has_corrupt_index(file)) {
        rows.clear();
        for (size_t frame = 0; frame < reader.frames().size(); ++frame) {
            TRY(content, reader.read_frame(frame));
            for (EntryCursor cursor(content); const EntryHeader* header = cursor.next();)
                if (header->topic != kNoTopic && Index{header->index} >= from) rows.push_back(TopicRow::of(*header));
        }
    }
    for (const TopicRow& row : rows) {
        if (row.first > at_.index) continue;
        RecordRun& run = runs_[row.topic];
        if (row.position != run.end) run = {row.position, {}, row.first, file.end.lsn_next};
        run.end = row.position + row.record_count;
    }
    return {};
}

/// Returns the topic at the restore point, except that it has its final LSN floor and policy.
NamedTopic TopicRollback::roll_back(const FinalTopic& last) const {
    const auto changed = changes_.find(last.record.id);
    const TopicChanges changes = changed != changes_.end() ? changed->second : TopicChanges{};
    const Position next = changes.next_position.value_or(last.record.next_position);
    const TopicSettings restored_settings =
        last.is_deleted ? last.details.settings
                        : decode_settings(find_changed_settings(last.name), last.details.settings);
    if (next == Position{1}) return {{last.record.id}, last.name, {.settings = restored_settings}};
    NamedTopic topic{{last.record.id, next, std::min(last.record.last_index, at_.index)}, last.name};
    TopicDetails& details = topic.details = last.details;
    details.settings = restored_settings;
    details.progress = {};
    details.end_lsn = std::min(details.end_lsn, at_.lsn_next);
    details.bytes -= std::min(details.bytes, changes.appended_bytes);
    details.last_write_ms = std::min(details.last_write_ms, at_.timestamp_ms);
    details.first_position = std::min(changes.first_position.value_or(details.first_position), next);
    return topic;
}

/// Lowers the floor of `topic`, which is kept, as far as the rule's floor at the restore point and the existing
/// records allow. Returns false if the topic may have had more records at that point.
bool TopicRollback::lower_floor(const FinalTopic& last, NamedTopic& topic) const {
    TopicDetails& details = topic.details;
    Lsn lowest = last.first_lsn_min;
    if (details.first_lsn <= last.raised_upto) {
        LsnRange floors = details.rule == 0 ? self_kept_floors_ : kUnknownFloors;
        if (const auto* rule = keeping_.rule_of(topic); rule != nullptr && rule_floors_.contains(rule->first))
            floors = rule_floors_.at(rule->first);
        lowest = floors.begin;
        details.first_lsn = std::min(details.first_lsn, floors.end);
    }
    const bool is_exact = std::max(lowest, details.begin_lsn) >= std::min(details.first_lsn, details.end_lsn);
    const bool was_live = !last.is_deleted && last.details.is_kept() && details.first_lsn == last.details.first_lsn &&
                          details.first_position >= last.details.first_position;
    if (was_live || details.first_lsn >= std::min(log_first_, details.end_lsn)) return is_exact;
    const Position next = topic.record.next_position;
    const auto found = runs_.find(topic.record.id);
    const bool has_end = found != runs_.end() && found->second.end >= next;
    const RecordRun run = has_end ? found->second : RecordRun{next, next, at_.index + 1, at_.lsn_next};
    if (run.begin <= std::max(details.first_position, Position{1})) return is_exact;
    details.first_position = run.begin;
    details.trimmed_end = std::min(run.lsn_max, log_first_);
    return is_exact && first_replaced_ >= run.first;
}

RestoredTopics TopicRollback::finish(const TopicTable& saved) {
    saved.visit({}, [&](const NamedTopic& topic) {
        topics_.try_emplace(topic.record.id, FinalTopic{topic.record, std::string(topic.name), topic.details,
                                                        topic.details.first_lsn, raised_upto_});
    });
    RestoredTopics result;
    std::vector<NamedTopic> restored;
    for (const auto& [id, last] : topics_) {
        if (creation_index(id) > at_.index) break;
        NamedTopic& topic = restored.emplace_back(roll_back(last));
        TopicDetails& details = topic.details;
        keeping_.on_creation(topic);
        const bool may_lack_versions = is_compacted_since_ && details.has_gaps != 0 && details.is_compacted == 0;
        if (details.is_kept() && (!lower_floor(last, topic) || may_lack_versions))
            result.incomplete.push_back(last.name);
        // Each record that remains takes up at least one LSN.
        const uint64_t remaining = std::min(raw(details.end_lsn), topic.record.next_position - details.first_position);
        details.trimmed_end =
            details.first_position > Position{1} ? std::min(details.trimmed_end, details.end_lsn - remaining) : Lsn{};
    }
    keeping_.update_activity(std::min(keeping_.record().files_changed, at_.index), {});
    std::ranges::sort(result.incomplete);
    result.table.add(restored);
    result.keeping = std::move(keeping_);
    return result;
}

Result<RestoredTopics> read_saved_topics(const BackupReader& backup) {
    TRY(state, backup.open_state());
    RestoredTopics saved;
    bool is_valid = true;
    TRY_VOID(state.for_each([&](std::string_view key, std::string_view value) {
        if (const auto first = parse_state_key(key, kTopicKeys))
            is_valid = is_valid && saved.table.decode_block(TopicId{*first}, value);
        if (const auto first = parse_state_key(key, kTopicDetailKeys))
            is_valid = is_valid && saved.table.decode_details(TopicId{*first}, value);
        if (TopicRetention::owns_key(key)) is_valid = is_valid && saved.keeping.decode_entry(key, value);
    }));
    if (!is_valid || !saved.keeping.is_consistent(backup.snapshot().at.index, saved.table))
        return corrupt_state_error(backup, "the topic table or the retention rules are invalid");
    if (backup.snapshot().kept_as_of != Index{})
        return error(Errc::conflict,
                     backup.path() +
                         ": the member has replaced some of its files with those of a snapshot that it "
                         "has not finished fetching",
                     "use the data directory of another member, or a backup");
    if (saved.keeping.files() != backup.snapshot().kept)
        return corrupt_state_error(backup, "the kept files do not match the manifest");
    return saved;
}

}  // namespace

Result<RestoredTopics> restore_topics(const BackupReader& backup, const std::optional<RestorePoint>& point,
                                      const std::function<bool()>& should_continue) {
    TRY(saved, read_saved_topics(backup));
    if (!point) return saved;
    TRY(log_first, read_first_lsn(backup));
    TopicRollback rollback(backup, point->at, log_first, saved.keeping);
    // The preceding archive has the commands that were not applied yet when the later ones were proposed.
    TRY_VOID(rollback.read_entries(std::max<size_t>(point->complete_archives, 1) - 1, should_continue));
    TRY_VOID(rollback.find_records(should_continue));
    RestoredTopics restored = rollback.finish(saved.table);
    if (!restored.keeping.is_consistent(point->at.index, restored.table))
        return corrupt_state_error(backup, "the retention rules do not match the log");
    return restored;
}

}  // namespace raftd::snapshot
