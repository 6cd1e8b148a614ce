// Tests which members `start`, `stop` and `destroy` select, for the states of a machine that operators produce by
// editing cluster.toml and by copying directories. Without these tables, a command could leave a member running, or act
// on the members of another cluster directory.
#include "cli/local/plans.h"

#include <gtest/gtest.h>

#include "base/format.h"
#include "conf/settings.h"

namespace raftd::cli {
namespace {

const ProcessState kOwnProcess = VisibleProcess{100};
const ProcessState kProcessOfOriginal = VisibleProcess{100, "/original/n2/raftd.toml"};

/// A directory with the data of the member `name`.
struct SurveyedDir {
    std::string path, name;
    ProcessState daemon{}, gateway{};
    uint64_t id = 1;
    std::string link_to{};  // another `path`, which leads to the same directory
};

/// A state of the machine, the arguments of a command, and the plan or a part of the error.
struct PlanCase {
    const char* what;
    std::vector<std::string> file;  // NAME, NAME=DATA or NAME#ID
    std::vector<SurveyedDir> dirs;
    std::vector<std::string> names;
    std::string expected;
    std::vector<LockHolder> holders{};
};

DirKey key_of_path(const std::string& path) { return DirKey({1, std::hash<std::string>{}(path)}); }

LocalMember member_at_path(const std::string& name, const std::string& path, uint64_t id) {
    const conf::MemberSpec spec{.id = NodeId{id}, .name = name, .peer = "host:1", .client = "host:2", .data = path};
    return {spec, "/demo/" + path, "/demo/" + path + "/data"};
}

Survey make_survey(const PlanCase& row) {
    Survey survey;
    survey.lock_holders = row.holders;
    for (const SurveyedDir& dir : row.dirs) {
        const LocalMember member = member_at_path(dir.name, dir.path, dir.id);
        const std::string real = dir.link_to.empty() ? dir.path : dir.link_to;
        survey.on_disk.push_back(member);
        survey.dirs[member.dir] = {.dir = key_of_path(real),
                                   .data_dir = key_of_path(real + "/data"),
                                   .daemon = dir.daemon,
                                   .gateway = dir.gateway,
                                   .is_outside = dir.path.starts_with("../")};
    }

    survey.cluster.spec.emplace().name = "demo";
    for (const std::string& entry : row.file) {
        const size_t equals = entry.find('='), hash = entry.find('#');
        const std::string name = entry.substr(0, std::min(equals, hash));
        const std::string path = equals == std::string::npos ? name : entry.substr(equals + 1);
        const uint64_t id = hash == std::string::npos ? 1 : std::stoull(entry.substr(hash + 1));
        const LocalMember member = member_at_path(name, path, id);
        survey.cluster.spec->members.push_back(member.spec);
        survey.listed.push_back({member, survey.dirs.contains(member.dir)});
    }
    return survey;
}

std::string join_paths(const std::vector<LocalMember>& members) {
    std::vector<std::string> paths;
    for (const LocalMember& member : members) paths.push_back(member.spec.data);
    return fmt::format("[{}]", fmt::join(paths, " "));
}

void expect_plans(const std::vector<PlanCase>& rows, Result<std::string> (*describe)(const Survey&, const PlanCase&)) {
    for (const PlanCase& row : rows) {
        const Result<std::string> plan = describe(make_survey(row), row);
        if (plan)
            EXPECT_EQ(*plan, row.expected) << row.what;
        else
            EXPECT_NE((plan.error().message + "\n" + plan.error().hint).find(row.expected), std::string::npos)
                << row.what << ": " << plan.error().message;
    }
}

LockHolder holder_of(const std::string& name, const std::string& path, bool is_of_other_cluster_dir = false) {
    return {7, "raftd", path + "/raftd.toml", name, key_of_path(path + "/data"), is_of_other_cluster_dir};
}

const SurveyedDir kStoppedN1{"n1", "n1"}, kRunningN1{"n1", "n1", kOwnProcess};
const SurveyedDir kStoppedN2{"n2", "n2"}, kRunningN2{"n2", "n2", kOwnProcess};
const SurveyedDir kReplacedN2{"n2-2", "n2", kOwnProcess}, kOutsideN2{"../far", "n2", kOwnProcess};

TEST(Plans, StopFindsEachRunningMemberOnce) {
    const SurveyedDir link{.path = "link", .name = "n2", .daemon = kOwnProcess, .link_to = "n2-2"};
    const std::vector<PlanCase> rows{
        {"all", {"n1", "n2"}, {kRunningN1, kStoppedN2}, {}, "[n1 n2]"},
        {"by name", {"n1", "n2"}, {kRunningN1, kRunningN2}, {"n2"}, "[n2]"},
        {"an unlisted member that runs", {"n1"}, {kRunningN1, kRunningN2}, {}, "[n2 n1]"},
        {"an unlisted member that is hidden", {"n1"}, {kRunningN1, {"n2", "n2", HiddenProcess{}}}, {}, "[n2 n1]"},
        {"an unlisted gateway", {"n1"}, {kRunningN1, {"n2", "n2", NoProcess{}, kOwnProcess}}, {}, "[n2 n1]"},
        {"a stopped former member", {"n1"}, {kRunningN1, kStoppedN2}, {}, "[n1]"},
        {"an unlisted member by name", {"n1"}, {kRunningN1, kRunningN2}, {"n2"}, "[n2]"},
        {"the old directory is listed", {"n1", "n2"}, {kRunningN1, kStoppedN2, kReplacedN2}, {"n2"}, "[n2-2 n2]"},
        {"the member is outside", {"n1", "n2"}, {kOutsideN2, kRunningN1, kStoppedN2}, {}, "[../far n1 n2]"},
        {"a mistyped directory", {"n2=typo"}, {kRunningN2}, {"n2"}, "[n2]"},
        {"no listed member is local", {"n1="}, {kRunningN2}, {}, "[n2]"},
        {"a link to the directory", {"n2=n2-2"}, {link, kReplacedN2}, {}, "[link]"},
        {"a copy that uses the data", {"n2"}, {{"copy", "n2", kProcessOfOriginal}, kRunningN2}, {}, "[n2]"},
        {"an unknown name", {"n1"}, {kRunningN1}, {"n9"}, "has no member named `n9`"},
        {"a remote member", {"n1", "n2="}, {kRunningN1}, {"n2"}, "n2 is not on this machine"},
        {"nothing is local", {"n1="}, {}, {}, "no member of demo is on this machine"},
    };
    expect_plans(rows, [](const Survey& survey, const PlanCase& row) -> Result<std::string> {
        TRY(members, plan_stop(survey, row.names));
        return join_paths(members);
    });
}

TEST(Plans, DestroyRequiresEverythingToBeStopped) {
    const SurveyedDir with_gateway{"n2", "n2", NoProcess{}, kOwnProcess};
    const std::vector<PlanCase> rows{
        {"all stopped", {"n1", "n2"}, {kStoppedN1, kStoppedN2}, {}, "remove [n1 n2] keep []"},
        {"a former member", {"n1"}, {kStoppedN1, kStoppedN2}, {}, "remove [n1] keep [n2]"},
        {"a running member", {"n1", "n2"}, {kStoppedN1, kRunningN2}, {}, "n2 is still running"},
        {"a hidden member", {"n2"}, {{"n2", "n2", HiddenProcess{}}}, {}, "n2 is still running"},
        {"an unlisted member", {"n1"}, {kStoppedN1, kRunningN2}, {}, "n2 is still running"},
        {"an unlisted gateway", {"n1"}, {kStoppedN1, with_gateway}, {}, "the gateway for n2 is still running"},
        {"a listed gateway", {"n2"}, {with_gateway}, {}, "remove [n2] keep []", {holder_of("n2", "n2")}},
        {"a copied cluster", {"n2"}, {{"n2", "n2", kProcessOfOriginal}}, {}, "belongs to another cluster"},
        {"a member without a known directory", {"n1"}, {kStoppedN1}, {}, "(raftd, pid 7)", {holder_of("n2", "/x")}},
        {"another cluster directory", {"n1"}, {kStoppedN1}, {}, "remove [n1] keep []", {holder_of("n2", "/x", true)}},
    };
    expect_plans(rows, [](const Survey& survey, const PlanCase&) -> Result<std::string> {
        TRY(plan, plan_destroy(survey));
        return fmt::format("remove {} keep {}", join_paths(plan.members), join_paths(plan.former));
    });
}

TEST(Plans, StartSelectsStoppedMembersAndRejectsWrongDirectories) {
    const SurveyedDir third{"n3", "n3"};
    const std::vector<PlanCase> rows{
        {"all", {"n1", "n2"}, {kRunningN1, kStoppedN2}, {}, "start [n2] keep [n1] quorum"},
        {"a hidden member", {"n1"}, {{"n1", "n1", HiddenProcess{}}}, {}, "start [] keep [n1] quorum"},
        {"one of three", {"n1", "n2", "n3"}, {kStoppedN1, kStoppedN2, third}, {"n1"}, "start [n1] keep []"},
        {"the second of three",
         {"n1", "n2", "n3"},
         {kRunningN1, kStoppedN2, third},
         {"n2"},
         "start [n2] keep [] quorum"},
        {"remote voters", {"n1", "n2=", "n3="}, {kStoppedN1}, {}, "start [n1] keep [] quorum"},
        {"a missing directory", {"n1", "n2"}, {kStoppedN1}, {}, "start [n1] keep [] quorum"},
        {"a missing directory by name", {"n1", "n2"}, {kStoppedN1}, {"n2"}, "n2 for member n2 is missing"},
        {"the member is outside", {"n1", "n2"}, {kOutsideN2, kStoppedN1}, {}, "start [n1] keep [] quorum"},
        {"a mistyped directory", {"n1", "n2=typo"}, {kStoppedN1, kStoppedN2}, {}, "the data directory for n2 is n2"},
        {"the path of the data", {"n2=n2/data"}, {kStoppedN2}, {}, "the data directory for n2 is n2"},
        {"a mistyped ID", {"n1#7"}, {kStoppedN1}, {}, "n1 has ID 1, not 7; nothing was changed\nif n1 was replaced"},
        {"a mistake in another block",
         {"n1", "n2=typo"},
         {kStoppedN1, kStoppedN2},
         {"n1"},
         "start [n1] keep [] quorum"},
        {"a renamed member",
         {"new=n1"},
         {kStoppedN1},
         {},
         "for new is the data directory for n1, and members cannot be renamed"},
        {"an interrupted replacement",
         {"n1"},
         {{.path = "n1", .name = "n1", .id = 4}},
         {},
         "start [n1] keep [] quorum"},
    };
    expect_plans(rows, [](const Survey& survey, const PlanCase& row) -> Result<std::string> {
        TRY(plan, plan_start(survey, row.names));
        return fmt::format("start {} keep {}{}", join_paths(plan.stopped), join_paths(plan.running),
                           plan.can_form_quorum ? " quorum" : "");
    });
}

TEST(Plans, StartDistinguishesUnknownUnlistedAndRemovedMembers) {
    const Survey survey = make_survey({"n2 has a directory", {"n1"}, {kStoppedN1, kStoppedN2}, {}, ""});
    const struct {
        const char* name;
        std::optional<std::string> client;
        std::string message, hint;
    } cases[] = {
        {"n6", {}, "demo has no member named `n6`; the members are n1", "raftctl member add n6 --local"},
        {"n 6", {}, "demo has no member named `n 6`", "raftctl status"},
        {"n6", "h:1", "n6 is a member of demo at h:1", "on the member's machine, run raftctl start n6"},
        {"n2", "h:1", "n2 is a member of demo at h:1", "raftctl member apply --rebase && raftctl start n2"},
        {"n2", {}, "n2 was removed from demo or was never added", "raftctl member list"},
    };
    for (const auto& test : cases) {
        const Error failure = unlisted_member_error(survey.cluster, survey.on_disk, test.name, test.client);
        EXPECT_EQ(failure.message.substr(0, test.message.size()), test.message);
        EXPECT_EQ(failure.hint, test.hint);
    }
}

}  // namespace
}  // namespace raftd::cli
