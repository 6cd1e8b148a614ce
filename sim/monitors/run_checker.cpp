#include "sim/monitors/run_checker.h"

#include <algorithm>

#include "base/layout.h"
#include "sim/world/files.h"

namespace raftd::sim {
namespace {

constexpr Duration kRunAuditInterval = milliseconds(250);

}  // namespace

/// Uses a scratch disk, because a call to a member's disk could trigger a fault.
RunContent RunContent::of(const std::string& path, ByteView bytes) {
    SimStorage storage;
    SimFiles files(storage);
    const std::string name = path.substr(path.rfind('/') + 1);
    int error_code = 0;
    files.create_dir("/copy");
    const io::FileId file = files.open("/copy/" + name, io::OpenMode::truncate, error_code);
    files.write(file, 0, bytes);
    files.close(file);

    RunContent content;
    const Result<snapshot::SharedKeyRun> run = snapshot::open_key_run(files, "/copy", name);
    if (!run) return content;
    content.run = *run;
    snapshot::KeyRunReader reader(files, *content.run);
    for (uint64_t number = 0; number < content.run->rows.count; ++number)
        if (const auto row = reader.read_row(number)) content.rows.push_back(row->unpack(content.run->before.lsn_next));
    return content;
}

std::string find_key_row(const SimStorage& storage, const RetentionChecker& model,
                         const std::function<bool(Lsn)>& is_due) {
    for (const std::string& path : storage.paths()) {
        if (!path.starts_with(layout::keys_dir(Cluster::kDataDir))) continue;
        for (const snapshot::KeyRow& row : RunContent::of(path, storage.visible_bytes(path)).rows)
            if (is_due(row.lsn)) return fmt::format("has a row in {} for {} (K4)", path, model.describe(row.lsn));
    }
    return {};
}

RunChecker::RunChecker(SimContext& context, Cluster& cluster, const KeyHistory& history)
    : SimActor(context), cluster_(cluster), history_(history), model_(history.retention()) {
    kernel_.schedule_in(kRunAuditInterval, actor_, 0, 0);
}

void RunChecker::fire(uint32_t, uint64_t) {
    kernel_.schedule_in(kRunAuditInterval, actor_, 0, 0);
    for (const uint32_t member : cluster_.machines())
        if (!cluster_.is_stale(member)) audit(member);
}

void RunChecker::audit(uint32_t member) {
    const SimStorage& storage = cluster_.storage(member);
    Member& known = members_[member];
    const Index purge = cluster_.is_serving(member) ? cluster_.node(member)->erased_index() : Index{};
    if (storage.call_count() == known.disk_calls && purge == known.purge) return;
    known.disk_calls = storage.call_count();
    known.purge = purge;
    if (cluster_.is_serving(member)) {
        const daemon::KeyIndexReport report = cluster_.node(member)->key_index_report();
        coverage_.hit(CoveragePoint::run_filtered,
                      std::ranges::any_of(report.sources, &daemon::KeyIndexReport::Source::has_filter));
    }

    // A power loss would bring back a file whose removal is not synced.
    std::vector<std::string> paths = storage.paths();
    if (storage.has_unsynced()) std::ranges::copy(storage.durable_paths(), std::back_inserter(paths));
    const std::string dir = layout::keys_dir(Cluster::kDataDir);

    for (const std::string& path : paths) {
        if (!path.starts_with(dir)) continue;
        // A run never changes, and its name is never reused.
        RunContent& content = known.runs[path];
        if (content.run == nullptr) {
            content =
                RunContent::of(path, storage.exists(path) ? storage.visible_bytes(path) : storage.durable_bytes(path));
            if (content.run != nullptr) check_rows(member, content);
        }
        if (!cluster_.is_corrupt_or_stale(member)) check_purged(member, content, purge);
    }
}

void RunChecker::check_rows(uint32_t member, const RunContent& content) {
    const snapshot::KeyRun& run = *content.run;
    if (run.last() > model_.committed()) fail_run("K3: {} of n{} covers uncommitted entries", run.name(), member);
    const bool is_intact = content.rows.size() == run.rows.count;
    std::set<snapshot::KeyRow> rows(content.rows.begin(), content.rows.end());

    for (Lsn lsn = run.before.lsn_next; lsn < run.end.lsn_next; ++lsn) {
        const TopicId topic = model_.topics().locate(lsn).topic;
        const auto expect = [&](snapshot::KeyKind kind, const std::string& text, bool is_tombstone) {
            const bool has_row =
                rows.erase({snapshot::hash_key(run.secret, kind, topic, text), lsn, is_tombstone}) != 0;
            if (!has_row && is_intact && !model_.may_be_missing(lsn, model_.committed()))
                fail_run("K3: {} of n{} lacks the row of `{}` for {}", run.name(), member, text, model_.describe(lsn));
        };
        const KeyHistory::Record& record = history_.at(lsn);
        if (record.key) expect(snapshot::KeyKind::key, *record.key, history_.is_tombstone(lsn));
        if (!record.stored_id.empty()) expect(snapshot::KeyKind::append_id, record.stored_id, false);
    }
    if (!rows.empty())
        fail_run("K3: {} of n{} has a wrong row for {}", run.name(), member, model_.describe(rows.begin()->lsn));

    const auto has_same_range = [&](const auto& known) {
        const snapshot::SharedKeyRun& other = known.second.run;
        return other != nullptr && other != content.run && other->first() == run.first() && other->last() == run.last();
    };
    const auto is_source = [&](const auto& known) {
        const snapshot::SharedKeyRun& other = known.second.run;
        return other != nullptr && other->first() >= run.first() && other->last() <= run.last() && other != content.run;
    };
    coverage_.hit(CoveragePoint::run_written, run.rows.count != 0);
    coverage_.hit(CoveragePoint::runs_merged, std::ranges::count_if(members_[member].runs, is_source) >= 4);
    coverage_.hit(CoveragePoint::run_rebuilt, std::ranges::any_of(members_[member].runs, has_same_range));
}

void RunChecker::check_purged(uint32_t member, const RunContent& content, Index purge) const {
    const Lsn before = model_.purge_end(purge);
    if (content.run == nullptr || content.run->before.lsn_next >= before) return;
    for (const snapshot::KeyRow& row : content.rows)
        if (row.lsn < before && model_.is_dead(row.lsn, purge))
            fail_run("K4: n{} reports that the purge of entry {} before LSN {} is complete, but {} has a row for {}",
                     member, purge, before, content.run->name(), model_.describe(row.lsn));
    coverage_.hit(CoveragePoint::run_survived_purge, !content.rows.empty());
}

}  // namespace raftd::sim
