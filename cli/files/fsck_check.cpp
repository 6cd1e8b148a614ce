#include "cli/files/fsck_check.h"

#include <algorithm>
#include <cerrno>
#include <cstring>

#include "base/uuid.h"
#include "cli/files/fsck_parts.h"
#include "cli/text/command.h"
#include "snapshot/boots.h"
#include "snapshot/identity.h"

namespace raftd::cli {
namespace {

constexpr uint64_t kSmallFileBytesMax = 16u << 20;

/// What a data directory holds; nothing else belongs there.
constexpr std::string_view kNames[] = {"LOCK", "identity.toml", "boots",     "snapshot",
                                       "wal",  "state",         "admin.sock"};

/// A small file that must be there and that `parse` takes.
template <class T>
std::optional<T> look_at(FsckRun& run, const char* part, const std::string& name,
                         Result<T> (*parse)(std::string_view)) {
    std::string content;
    const io::FileResult got = io::read_file(run.tools.files, run.path(name), kSmallFileBytesMax, content);
    if (got.error != 0) {
        run.add(Weight::damaged, part, name,
                got.error == ENOENT ? std::string("is missing") : std::string(std::strerror(got.error)));
        return std::nullopt;
    }
    Result<T> parsed = parse(content);
    if (parsed) return std::move(*parsed);
    run.add(Weight::damaged, part, name, parsed.error().what, 0);
    return std::nullopt;
}

Result<snapshot::BootsFile> boots_in(std::string_view text) { return snapshot::parse_boots(as_bytes(text)); }

void fsck_names(FsckRun& run) {
    int failed = 0;
    const size_t first = run.report.finds.size();
    for (const std::string& name : run.tools.files.list(run.report.dir, failed)) {
        if (std::find(std::begin(kNames), std::end(kNames), name) != std::end(kNames)) continue;
        if (name.ends_with(".tmp"))
            run.add_removable("files", name, "was being written when the process ended");
        else
            run.add(Weight::leftover, "files", name, "isn't a file of a data directory; it is left alone");
    }
    run.remove(first, run.report.dir);
}

}  // namespace

const char* text_of(Weight weight) {
    switch (weight) {
        case Weight::leftover: return "leftover";
        case Weight::harmless: return "harmless";
        case Weight::repairable: return "repairable";
        case Weight::damaged: return "damaged";
    }
    return "damaged";
}

uint64_t FsckReport::damages() const {
    return static_cast<uint64_t>(std::count_if(finds.begin(), finds.end(), [](const Find& find) {
        return find.weight != Weight::leftover && find.done.empty();
    }));
}

uint64_t FsckReport::repaired() const {
    return static_cast<uint64_t>(
        std::count_if(finds.begin(), finds.end(), [](const Find& find) { return !find.done.empty(); }));
}

Find& FsckRun::add(Weight weight, const char* part, std::string file, std::string what,
                   std::optional<uint64_t> offset) {
    return report.finds.emplace_back(Find{weight, part, std::move(file), offset, std::move(what), {}});
}

Find& FsckRun::add(Weight weight, const char* part, const Error& error) {
    if (!error.file) return add(weight, part, std::string(), error.what);
    std::string file = error.file->path;
    if (file.starts_with(report.dir + "/")) file.erase(0, report.dir.size() + 1);
    return add(weight, part, std::move(file), error.file->description, error.file->offset);
}

void FsckRun::add_removable(const char* part, std::string file, std::string what) {
    add(Weight::leftover, part, std::move(file), std::move(what)).is_removable = true;
}

void FsckRun::remove(size_t first_find, const std::string& folder) {
    if (!repairs()) return;
    // A killed daemon may have left an unsynced rename. If a power loss undid it, the leftovers were needed.
    if (first_find < report.finds.size() && tools.files.sync_dir(folder).error != 0) return;
    bool removed = false;
    for (size_t i = first_find; i < report.finds.size(); ++i) {
        Find& find = report.finds[i];
        if (!find.is_removable) continue;
        const int failed = tools.files.remove(path(find.file)).error;
        if (failed != 0) {
            find.what += std::string("; can't be removed: ") + std::strerror(failed);
            continue;
        }
        find.done = "removed";
        removed = true;
    }
    if (removed) tools.files.sync_dir(folder);
}

void fsck_identity(FsckRun& run) {
    FsckReport& report = run.report;
    run.identity = look_at<snapshot::Identity>(run, "identity", "identity.toml", snapshot::parse_identity);
    if (run.identity) {
        report.name = run.identity->name;
        report.cluster = run.identity->cluster_name;
        report.facts.emplace_back("identity", report.name + " of " + report.cluster + ", id " +
                                                  std::to_string(raw(run.identity->id)) + ", cluster " +
                                                  to_hex(run.identity->cluster_id));
    }
    if (auto found = look_at<snapshot::BootsFile>(run, "boots", "boots", boots_in)) {
        report.facts.emplace_back("boots", counted(found->boots.mine.number, "start"));
        run.durable_end = found->boots.durable_end;
        if (found->version != 0 && found->is_copy_corrupt)
            run.add(Weight::repairable, "boots", "boots", "one of its two copies isn't whole");
    }
}

FsckReport fsck_directory(const FsckTools& tools, const std::string& dir) {
    FsckReport report;
    report.dir = dir;
    FsckRun run{tools, report, {}, {}, false, {}};
    fsck_identity(run);
    auto current = snapshot::read_current_as_meant(tools.files, dir + "/snapshot");
    if (current)
        run.current = std::move(*current);
    else
        run.add(Weight::damaged, "snapshot", current.error());
    if (current && !run.current->meant.empty())
        run.add(Weight::repairable, "snapshot", "snapshot/CURRENT",
                "a byte of it is damaged; the manifest that it names says which");
    const bool bad = std::any_of(report.finds.begin(), report.finds.end(),
                                 [](const Find& find) { return find.weight == Weight::damaged; });
    if (!bad) {
        auto all = snapshot::inspect(tools.files, dir);
        run.whole = all.has_value();
        if (!all) run.add(Weight::damaged, "identity", all.error());
        for (Find& find : report.finds) {
            if (!all || !run.repairs()) break;
            if (find.part == "boots" && snapshot::write_boots(tools.files, dir, all->boots))
                find.done = "written again from the other";
            if (find.file == "snapshot/CURRENT" &&
                snapshot::repair_current(tools.files, dir + "/snapshot", *run.current))
                find.done = "written again from the manifest";
        }
    }
    fsck_log(run);
    fsck_snapshot(run);
    fsck_state(run);
    fsck_names(run);
    return report;
}

}  // namespace raftd::cli
