// `raftctl why [LSN]`: what keeps the cluster, or one record, from being committed, and the step that helps.
#include <unistd.h>

#include <algorithm>
#include <filesystem>
#include <set>

#include "cli/cluster/address_check.h"
#include "cli/cluster/ending.h"
#include "cli/cluster/gates.h"
#include "cli/cluster/services.h"
#include "cli/cluster/view.h"
#include "cli/text/flags.h"
#include "conf/load.h"
#include "view/diagnosis.h"

namespace raftd::cli {
namespace {

struct WhyOptions {
    uint64_t lsn = 0;  // 0: in general
};

constexpr Duration kWhyAskTimeout = seconds(2);
constexpr size_t kLinesLookedAt = 50;

/// Of a member that runs here and doesn't answer where it should: its socket in the data directory leads to
/// it whatever its address is. Empty: it doesn't answer there, either.
std::string own_address(const LocalMember& member, const LocatedCluster& found) {
    pb::Request request;
    request.mutable_status();
    const std::string socket = "unix:" + member.data_dir + "/admin.sock";
    const MemberAnswer told = ask_each({socket}, request, kWhyAskTimeout, found.spec->id).front();
    if (told.has_status())
        for (const pb::MemberInfo& info : told.answer->status().members())
            if (info.id() == told.answer->status().node_id()) return info.client();
    return {};
}

/// What this user can't look at may be there: only what is surely missing is lost.
bool is_or_may_be(const std::string& path) {
    std::error_code fault;
    return std::filesystem::exists(path, fault) || fault;
}

std::map<std::string, LastWords> words_of(const LocatedCluster& found, const ClusterView& view) {
    std::map<std::string, LastWords> words;
    if (!found.spec) return words;
    for (const conf::MemberSpec& member : found.spec->members)
        if (!member.data.empty() && member.id != NodeId{}) {  // its whole folder may be gone
            LastWords& one = words[member.name];
            one.here = true;
            one.data_dir = conf::resolve_beside(found.file, member.data);
            one.has_data = is_or_may_be(one.data_dir);
        }
    auto local = local_members(found, {});
    for (const LocalMember& member : local ? *local : std::vector<LocalMember>{}) {
        LastWords& one = words[member.spec.name];
        one.here = true;
        one.runs = running_process(member) != 0;
        one.data_dir = member.data_dir;
        one.has_data = is_or_may_be(member.data_dir + "/identity.toml");
        if (!one.runs) one.ending = ending_of(last_words(member, kLinesLookedAt));
        const MemberView* seen = view.find(member.spec.name);
        if (one.runs && (seen == nullptr || !seen->status)) one.client = own_address(member, found);
    }
    return words;
}

/// Puts problems with the listen addresses of local members first, in place of the findings and hints that
/// would blame a slow startup or suggest a restart.
void add_address_findings(const LocatedCluster& found, const ClusterView& view,
                          std::vector<Finding>& findings) {
    if (!found.spec || view.state == ClusterState::healthy) return;
    const auto local = local_members(found, {});
    if (!local) return;
    std::vector<Finding> causes;
    for (const AddressProblem& problem : find_address_problems(found, *local)) {
        const bool is_loopback = problem.kind == AddressProblem::Kind::loopback;
        const MemberView* seen = view.find(problem.member);
        if (problem.is_harmless || (!is_loopback && seen != nullptr && seen->status)) continue;
        std::erase_if(findings, [&](const Finding& one) {
            return one.member == problem.member && one.cause == "member_silent";
        });
        for (Finding& one : findings) {
            const bool is_about_member = std::ranges::count(one.restarts, problem.member) != 0;
            if (!one.restarts.empty() && (is_loopback || is_about_member)) {
                one.restarts.clear();
                one.hint = problem.hint;
            }
        }
        causes.push_back({is_loopback ? "listens_on_loopback" : "address_unavailable", problem.member,
                          problem.what, problem.hint});
    }
    findings.insert(findings.begin(), causes.begin(), causes.end());
}

Exit exit_of(const ClusterView& view, const std::vector<Finding>& findings) {
    if (view.state == ClusterState::unknown) return cli::exit_of(trouble_of(view));
    bool blocked =
        std::any_of(findings.begin(), findings.end(), [](const Finding& one) { return one.blocks; });
    if (blocked) return Exit::unavailable;
    bool absent = std::any_of(findings.begin(), findings.end(), [](const Finding& one) {
        return one.cause == "lsn_trimmed" || one.cause == "lsn_beyond_end";
    });
    if (absent) return Exit::not_found;
    return view.state == ClusterState::healthy ? Exit::done : Exit::degraded;
}

Exit why(const Context& context, const WhyOptions& options) {
    auto found = find_cluster(context);
    if (!found) return fail(context, found.error());
    ClusterView view = observe_with_gateways(*found, std::min(context.timeout, kWhyAskTimeout));
    if (interrupted()) return Exit::interrupted;
    std::vector<Finding> findings = diagnose(view, words_of(*found, view), options.lsn);
    add_address_findings(*found, view, findings);
    if (context.output != Output::text) {
        print_json(json_of(view, findings));
    } else {
        const bool color = shows_color(context, STDOUT_FILENO);
        for (const Finding& one : findings) {
            const Tone tone = !color ? Tone::plain : one.blocks ? Tone::bad : Tone::look;
            write_out(toned(printable(one.cause), tone) + ": " + printable(one.what) + "\n");
        }
        write_out(closing_line(view, color) + "\n");
        std::set<std::string> hints;
        for (const Finding& one : findings)
            if (!one.hint.empty() && hints.insert(one.hint).second) note_hint(context, one.hint);
    }
    return finish_output(context, exit_of(view, findings));
}

}  // namespace

void add_why(Command& raftctl) {
    Command& command = raftctl.add({.name = "why",
                                    .arguments = "[LSN]",
                                    .group = "diagnostics",
                                    .summary = "explain why appends aren't committed, and what helps",
                                    .examples = "raftctl why\nraftctl why 1042"});
    command.number("LSN", command.runs(why).lsn, "explain it for this record", {1});
}

}  // namespace raftd::cli
