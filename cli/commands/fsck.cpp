// `raftctl fsck`: the files of stopped members, checked and repaired without the others' help.
#include <filesystem>

#include "cli/cluster/discover.h"
#include "cli/cluster/local.h"
#include "cli/files/files.h"
#include "cli/files/fsck_check.h"
#include "cli/text/flags.h"
#include "snapshot/leveldb_store.h"
#include "view/alarms.h"

namespace raftd::cli {
namespace fs = std::filesystem;
namespace {

struct FsckOptions {
    std::vector<std::string> dirs;  // data directories, or members' folders; empty: all local members'
    bool repair = false;
};

Result<std::vector<std::string>> chosen(const Context& context, const FsckOptions& options) {
    std::vector<std::string> dirs;
    for (const std::string& given : options.dirs) {
        TRY(path, resolve_data_path(context, given));
        dirs.push_back(data_dir_of(path));
    }
    if (!options.dirs.empty()) return dirs;
    TRY(found, find_local_cluster(context));
    TRY(members, local_members(found, {}));
    for (const LocalMember& member : members) dirs.push_back(member.data_dir);
    return dirs;
}

/// Locks all of them before it reads any: a running member's files would change under the reader.
Result<std::vector<io::asio::DirectoryLock>> lock_all(const std::vector<std::string>& dirs) {
    std::vector<io::asio::DirectoryLock> locks;
    for (const std::string& dir : dirs) {
        auto lock = lock_data(dir);
        if (lock) {
            locks.push_back(std::move(*lock));
            continue;
        }
        Error why = lock.error();
        if (why.code == Errc::conflict)
            why.hint = "raftctl stop that member; raftctl verify --deep reads back a running one";
        return why;
    }
    return locks;
}

std::string place_of(const Find& find) {
    std::string place = find.file.empty() ? find.part : find.file;
    if (find.offset) place += " at byte " + std::to_string(*find.offset);
    return place;
}

std::string text_of(const FsckReport& report) {
    std::string text = report.dir + "\n";
    auto line = [&text](std::string head, const std::string& rest) {
        head.resize(std::max<size_t>(head.size() + 1, 10), ' ');
        text += "  " + head + rest + "\n";
    };
    for (const auto& [part, what] : report.facts) line(part, what);
    for (const Find& find : report.finds)
        line(text_of(find.weight),
             place_of(find) + ": " + find.what + (find.done.empty() ? "" : " [" + find.done + "]"));
    const uint64_t left = report.damages(), repaired = report.repaired();
    line("result", (left == 0 ? std::string("good") : counted(left, "damage")) +
                       (repaired == 0 ? "" : ", " + std::to_string(repaired) + " repaired"));
    return text;
}

Json json_of(const Find& find) {
    Json json = Json::object();
    json.add("weight", text_of(find.weight)).add("part", find.part).add("file", find.file);
    return json.add("offset", find.offset).add("what", find.what).add("repaired", if_any(find.done));
}

Json json_of(const FsckReport& report, bool with_finds) {
    Json facts = Json::object(), finds = Json::array();
    for (const auto& [part, what] : report.facts) facts.add(part, what);
    for (const Find& find : report.finds) finds.add(json_of(find));
    Json json = Json::object();
    json.add("dir", report.dir)
        .add("name", report.name)
        .add("cluster", report.cluster)
        .add("good", report.damages() == 0)
        .add("damages", report.damages())
        .add("repaired", report.repaired())
        .add("facts", facts);
    if (with_finds) json.add("finds", finds);
    return json;
}

void print(const Context& context, const std::vector<FsckReport>& reports) {
    if (context.output == Output::text) {
        for (const FsckReport& report : reports) write_text(text_of(report));
        return;
    }
    Json dirs = Json::array();
    for (const FsckReport& report : reports) {
        if (context.output == Output::json) {
            dirs.add(json_of(report, true));
            continue;
        }
        for (const Find& find : report.finds)
            print_json(Json::object().add("kind", "find").add("dir", report.dir).add("find", json_of(find)));
        print_json(Json::object().add("kind", "directory").add("directory", json_of(report, false)));
    }
    if (context.output == Output::json) print_json(Json::object().add("directories", dirs));
}

/// What to do next, for people.
void advise(const Context& context, const std::vector<FsckReport>& reports, bool repair) {
    bool repairable = false, damaged = false, alone = false;
    std::string name = "NODE";
    for (const FsckReport& report : reports)
        for (const Find& find : report.finds) {
            if (!find.done.empty()) continue;
            repairable |= find.weight == Weight::repairable;
            damaged |= find.weight == Weight::damaged;
            if (find.weight == Weight::damaged && !report.name.empty()) name = report.name;
            alone |= find.weight == Weight::damaged && report.alone;
        }
    if (damaged && alone)
        note_hint(context, view::hint_of(view::describe_alarm(AlarmKind::damaged), name, true) +
                               "; if only the end of the log is lost, raftctl recover --force-new-cluster " +
                               name + " keeps the rest");
    else if (damaged)
        note_hint(context, "only the other members have intact copies: raftctl start " + name +
                               " fetches them where it can; if it exits with 21, raftctl member replace " +
                               name);
    if (repairable && !repair)
        note_hint(context, "raftctl fsck --repair rebuilds what this directory has the data for");
}

Exit fsck(const Context& context, const FsckOptions& options) {
    auto dirs = chosen(context, options);
    if (!dirs) return fail(context, dirs.error());
    auto locks = lock_all(*dirs);
    if (!locks) return fail(context, locks.error());
    io::asio::FileTable table;
    OwnersFiles files(table);
    std::vector<FsckReport> reports;
    uint64_t damages = 0;
    for (const std::string& dir : *dirs) {
        const OwnersRights rights{fs::path(dir)};  // also for the state's store, which has files of its own
        std::error_code fault;
        snapshot::LevelDbMaker store(dir + "/state");
        FsckTools tools{files, fs::is_directory(dir + "/state", fault) ? &store : nullptr, options.repair,
                        [&](const std::string& path) {
                            if (shows_progress(context)) note(context, "reading " + path);
                            return !interrupted();
                        }};
        reports.push_back(fsck_directory(tools, dir));
        damages += reports.back().damages();
        if (interrupted()) return Exit::interrupted;
    }
    print(context, reports);
    advise(context, reports, options.repair);
    return finish_output(context, damages == 0 ? Exit::done : Exit::damaged);
}

}  // namespace

void add_fsck(Command& raftctl) {
    Command& command = raftctl.add({.name = "fsck",
                                    .arguments = "[DIR...] [--repair]",
                                    .group = "diagnostics",
                                    .summary = "check the files of stopped members",
                                    .examples = "raftctl fsck\nraftctl fsck n1/data --repair"});
    FsckOptions& options = command.runs(fsck);
    command.text(
        "DIR", options.dirs,
        "member names or data directories, such as n1 or n1/data; default: all members on this machine");
    command.flag("--repair", options.repair,
                 "rebuild what this directory has the data for (footers, seals, the state's store), and "
                 "remove what crashes left behind; the rest comes from the other members");
}

}  // namespace raftd::cli
