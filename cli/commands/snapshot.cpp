// `raftctl snapshot`: takes one on all members and compares them, and lists what a member has.
#include <algorithm>

#include "cli/cluster/ask.h"
#include "cli/cluster/discover.h"
#include "cli/cluster/member_call.h"
#include "cli/cluster/membership.h"
#include "cli/cluster/snapshots.h"
#include "cli/cluster/view.h"
#include "cli/text/deadline.h"
#include "cli/text/flags.h"

namespace raftd::cli {
void add_snapshot_files(Command& snapshot);  // inspect, verify
void add_snapshot_save(Command& snapshot);
void add_snapshot_restore(Command& snapshot);

namespace {

struct SnapshotTakeOptions {
    std::vector<std::string> nodes;  // empty: all
};

struct SnapshotListOptions {
    std::string node;  // empty: one that answers
};

constexpr Duration kSnapshotInterval = milliseconds(100), kSnapshotAskTimeout = seconds(2);
constexpr size_t kShownHashDigits = 32;

struct Asked {
    std::string name, client;
    std::string failure;  // why it doesn't say
    std::optional<pb::Snapshots> has;
    const pb::Archive* archive = nullptr;  // the one that ends at the index
};

/// The members that are to have it: those named, or all.
Result<std::vector<Asked>> members_of(const Context& context, const LocatedCluster& found,
                                      const std::vector<std::string>& names) {
    TRY(list, settled_members(context, found));
    std::vector<Asked> members;
    for (const pb::MemberInfo& member : list.members())
        if (names.empty() || std::find(names.begin(), names.end(), member.name()) != names.end())
            members.push_back({member.name(), member.client(), {}, {}, nullptr});
    for (const std::string& name : names)
        if (std::none_of(members.begin(), members.end(), [&](const Asked& m) { return m.name == name; }))
            return error(Errc::not_found, Reason::unknown_member, "no member is called `" + name + "`",
                         "raftctl member list");
    return members;
}

/// True when every member that answers has a snapshot at `index` or later. Archives below `from` aren't asked
/// for.
bool look(std::vector<Asked>& members, uint64_t index, uint64_t from, Duration timeout) {
    std::vector<std::string> endpoints;
    for (const Asked& member : members) endpoints.push_back(member.client);
    const std::vector<MemberAnswer> answers = ask_snapshots(endpoints, from, timeout);
    bool all = true;
    for (size_t i = 0; i < members.size(); ++i) {
        Asked& member = members[i];
        member.has.reset();
        member.archive = nullptr;
        member.failure.clear();
        if (!answers[i].answer || !answers[i].answer->has_snapshots()) {
            member.failure = failure_of(answers[i]);
            continue;
        }
        member.has = answers[i].answer->snapshots();
        for (const pb::Archive& archive : member.has->archives())
            if (archive.last() == index) member.archive = &archive;
        all &= member.has->index() >= index;
    }
    return all;
}

uint64_t progress_of(const std::vector<Asked>& members) {
    uint64_t sum = 0;
    for (const Asked& member : members)
        if (member.has) sum += member.has->index();
    return sum;
}

Json json_of(const Asked& member) {
    Json one = Json::object();
    one.add("name", member.name);
    if (!member.has)
        return one.null("index").null("lsn").null("bytes").null("hash").add("error", member.failure);
    one.add("index", member.has->index()).add("lsn", member.has->lsn());
    if (member.archive == nullptr) return one.null("bytes").null("hash");
    return one.add("bytes", member.archive->bytes()).add("hash", member.archive->hash());
}

void print_taken(const Context& context, const std::vector<Asked>& members, bool identical) {
    if (context.output != Output::text) {
        Json list = Json::array();
        for (const Asked& member : members) list.add(json_of(member));
        print_json(Json::object().add("identical", identical).add("members", list));
        return;
    }
    for (const Asked& member : members) {
        if (!member.has) continue;
        std::string line = member.name + "  index " + std::to_string(member.has->index()) + "  LSN " +
                           std::to_string(member.has->lsn());
        if (member.archive != nullptr)
            line += "  " + text_of_bytes(member.archive->bytes()) + "  " +
                    member.archive->hash().substr(0, kShownHashDigits);
        write_summary(context, line + "\n");
    }
}

/// `named`: only some of the members were asked for.
Exit finish_take(const Context& context, const std::vector<Asked>& members, bool named) {
    std::vector<pb::Snapshots> all;
    for (const Asked& member : members)
        if (member.has) all.push_back(*member.has);
    const std::vector<std::string> differ = archive_differences(all);
    const auto missing = static_cast<size_t>(
        std::count_if(members.begin(), members.end(), [](const Asked& member) { return !member.has; }));
    print_taken(context, members, differ.empty() && missing == 0);
    if (!differ.empty()) {
        const Error found = error(Errc::damaged, "members have different archives: " + differ.front(),
                                  "raftctl snapshot verify on each machine shows whose files are damaged");
        return finish_output(context, context.output == Output::text ? fail(context, found) : Exit::damaged);
    }
    if (missing == 0) {
        if (context.output == Output::text)
            write_summary(context, members.size() == 1
                                       ? "taken on " + members.front().name + "; nothing was compared\n"
                                   : named ? "identical on these members\n"
                                           : "identical on all members\n");
        return finish_output(context, Exit::done);
    }
    for (const Asked& member : members)
        if (!member.has) note(context, "warning: " + member.name + ": " + member.failure);
    if (const size_t answered = members.size() - missing; answered > 1)
        note(context, "identical on the " + std::to_string(answered) + " members that answer");
    else
        note(context, "nothing was compared");
    return finish_output(context, Exit::degraded);
}

std::string table_of(const pb::Snapshots& snapshots) {
    if (snapshots.archives().empty()) return "";
    std::vector<std::vector<std::string>> rows{{"FIRST", "LAST", "LSN", "BYTES", "FILE", "HASH"}};
    for (const pb::Archive& archive : snapshots.archives()) {
        const bool none = archive.lsn_next() == archive.lsn_first();
        rows.push_back(
            {std::to_string(archive.first()), std::to_string(archive.last()),
             none ? "-" : std::to_string(archive.lsn_first()) + "-" + std::to_string(archive.lsn_next() - 1),
             text_of_bytes(archive.bytes()), text_of_bytes(archive.file_bytes()),
             archive.hash().substr(0, kShownHashDigits)});
    }
    return table_text(rows, "rrlrrl");
}

Json json_of(const pb::Snapshots& snapshots) {
    Json list = Json::array();
    for (const pb::Archive& archive : snapshots.archives())
        list.add(Json::object()
                     .add("first", archive.first())
                     .add("last", archive.last())
                     .add("lsn_first", archive.lsn_first())
                     .add("records", archive.lsn_next() - archive.lsn_first())
                     .add("bytes", archive.bytes())
                     .add("file_bytes", archive.file_bytes())
                     .add("hash", archive.hash()));
    const bool none = snapshots.index() == 0;
    return Json::object()
        .add("name", snapshots.name())
        .add("index", if_any(snapshots.index()))
        .add("lsn", none ? std::nullopt : std::optional(snapshots.lsn()))
        .add("first_lsn", snapshots.first_lsn())
        .add("state_bytes", snapshots.state_bytes())
        .add("trouble", if_any(snapshots.trouble()))
        .add("archives", list);
}

Exit snapshot_take(const Context& context, const SnapshotTakeOptions& options) {
    auto found = find_cluster(context);
    if (!found) return fail(context, found.error());
    auto members = members_of(context, *found, options.nodes);
    if (!members) return fail(context, members.error());
    auto index = begin_snapshot(context, *found);
    if (!index) return fail(context, index.error());
    if (*index == 0) {
        note(context, "nothing has been appended yet, so there is nothing to take");
        for (Asked& member : *members) member.has.emplace();
        print_taken(context, *members, true);
        return finish_output(context, Exit::done);
    }
    const Duration patience_for_one = std::min(context.timeout, kSnapshotAskTimeout);
    const std::map<std::string, std::string> stuck = who_cant_write(*found);
    const auto lacks = [&](const Asked& member) { return member.has && member.has->index() < *index; };
    uint64_t progress = 0;
    auto patience = std::make_unique<Deadline>(context.timeout);
    while (!look(*members, *index, *index, patience_for_one)) {
        if (const uint64_t now = progress_of(*members); now != progress)
            progress = now, patience = std::make_unique<Deadline>(context.timeout);
        if (interrupted() || !pause_for(kSnapshotInterval)) return Exit::interrupted;
        const bool vain = std::ranges::all_of(
            *members, [&](const Asked& member) { return !lacks(member) || stuck.contains(member.name); });
        if (!vain && !patience->over()) continue;
        std::string who, why;
        for (const Asked& member : *members) {
            if (!lacks(member)) continue;
            who += (who.empty() ? "" : ", ") + member.name +
                   (member.has->trouble().empty() ? "" : " (" + member.has->trouble() + ")");
            if (const auto known = stuck.find(member.name); known != stuck.end()) why += ": " + known->second;
        }
        return fail(context, error(Errc::unavailable,
                                   "no snapshot at entry " + std::to_string(*index) + " on " + who +
                                       (vain ? why : " after " + text_of_duration(context.timeout)),
                                   "raftctl why"));
    }
    look(*members, *index, 0, patience_for_one);  // all archives are compared
    return finish_take(context, *members, !options.nodes.empty());
}

Exit snapshot_list(const Context& context, const SnapshotListOptions& options) {
    auto found = find_cluster(context);
    if (!found) return fail(context, found.error());
    std::vector<std::string> endpoints = found->endpoints;
    if (!options.node.empty()) {
        auto address = address_of(context, *found, options.node);
        if (!address) return fail(context, address.error());
        endpoints = {*address};
    }
    const std::optional<ClusterId> cluster = found->spec ? std::optional(found->spec->id) : std::nullopt;
    if (auto first = first_to_answer(endpoints, cluster, context.timeout)) endpoints = {*first};
    std::vector<Tried> tried;
    for (MemberAnswer& answer : ask_snapshots(endpoints, 0, context.timeout)) {
        if (!answer.answer || !answer.answer->has_snapshots()) {
            tried.push_back({answer.endpoint, failure_of(answer)});
            continue;
        }
        const pb::Snapshots& snapshots = answer.answer->snapshots();
        write_out(context.output == Output::text ? table_of(snapshots) : json_of(snapshots).line());
        if (snapshots.archives().empty()) note(context, snapshots.name() + " has no snapshot yet");
        return finish_output(context, Exit::done);
    }
    return fail(context, or_denial(error(Errc::unreachable, "no member answered", "raftctl status")), tried);
}

}  // namespace

void add_snapshot(Command& raftctl) {
    Command& snapshot = raftctl.add({.name = "snapshot",
                                     .arguments = "take|list|save|restore|inspect|verify",
                                     .group = "running",
                                     .summary = "take, compare, save and restore snapshots",
                                     .examples = "raftctl snapshot take\nraftctl snapshot save backup.tar"});
    Command& take = snapshot.add({.name = "take",
                                  .summary = "take a snapshot on all members, and compare them",
                                  .examples = "raftctl snapshot take\nraftctl snapshot take n2 -o json"});
    take.text("NODE", take.runs(snapshot_take).nodes, "wait only for these members");
    Command& list = snapshot.add({.name = "list",
                                  .summary = "list a member's archives",
                                  .examples = "raftctl snapshot list\nraftctl snapshot list --node n2"});
    list.text("--node NAME", list.runs(snapshot_list).node,
              "of this member; default: the first that answers");
    add_snapshot_files(snapshot);
    add_snapshot_save(snapshot);
    add_snapshot_restore(snapshot);
}

}  // namespace raftd::cli
