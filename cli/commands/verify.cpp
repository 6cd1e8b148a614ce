// `raftctl verify`: whether all members have the same log, archives and state, and can still read them.
#include <algorithm>
#include <map>
#include <set>

#include "cli/cluster/ask.h"
#include "cli/cluster/comparison.h"
#include "cli/cluster/discover.h"
#include "cli/cluster/snapshots.h"
#include "cli/cluster/view.h"
#include "cli/files/member_folder.h"
#include "cli/text/deadline.h"
#include "cli/text/flags.h"

namespace raftd::cli {
namespace {

struct VerifyOptions {
    uint64_t from = 0;  // LSN; 0: everything
    bool deep = false;
};

constexpr Duration kVerifyAskTimeout = seconds(2), kVerifyInterval = milliseconds(100);
constexpr Duration kBehindMax = seconds(2);  // a member that is behind, and gets no further
constexpr size_t kDifferencesShown = 20;

std::string failure_of(const MemberAnswer& answer, const char* lacks) {
    if (!answer.answer) return answer.failure;
    return answer.answer->has_error() ? answer.answer->error().what() : lacks;
}

class Verification {
public:
    Verification(const Context& context, const VerifyOptions& options, const LocatedCluster& found)
        : context_(context), options_(options) {
        if (found.spec) cluster_ = found.spec->id;
        const ClusterView view = observe(found, std::min(context.timeout, kVerifyAskTimeout));
        for (const MemberView& member : view.members) {
            members_.push_back({member.name, member.client, member.status ? "" : member.failure, {}, {}, {}});
            if (member.status) comparison_.end = std::max(comparison_.end, member.status->last_index());
            // It still has its files open, and would read them back.
            if (const Alarm* alarm = cant_write(member);
                alarm != nullptr && alarm->kind == AlarmKind::log_removed)
                comparison_.differences.push_back(
                    {"damage", member.name, "", 0, 0, "", "its data directory is gone"});
        }
        const bool led = view.leader != nullptr && view.leader->status->end_known();
        if (led) comparison_.end = view.leader->status->commit_index();
    }

    const std::vector<VerifyMember>& members() const { return members_; }
    const Comparison& comparison() const { return comparison_; }
    bool alone() const { return members_.size() == 1; }
    bool all_refused() const { return refused_.size() == members_.size(); }
    uint64_t last_lsn() const {
        uint64_t last = 0;
        for (const VerifyMember& member : members_)
            if (member.chain) last = std::max(last, member.chain->commit_lsn());
        return last;
    }
    /// Nothing is left out that matters.
    bool whole() const {
        return (alone() || !comparison_.nothing()) &&
               std::none_of(comparison_.not_compared.begin(), comparison_.not_compared.end(),
                            [](const NotCompared& one) { return one.matters; });
    }

    /// What the members have: logs, archives.
    void compare() {
        ask_how_far();
        take_all(ask_snapshots(endpoints(), 0, context_.timeout, cluster_),
                 [](VerifyMember& member, const pb::Answer& answer) {
                     if (answer.has_snapshots()) member.snapshots = answer.snapshots();
                     return answer.has_snapshots();
                 });
        for (const VerifyMember& member : members_)
            if (!member.failure.empty())
                comparison_.not_compared.push_back({member.name, "log", member.failure});
        compare_chains(
            members_, options_.from,
            [this](const VerifyMember& of, const pb::ChainRequest& asked) { return ask(of, asked); },
            comparison_);
        compare_archives(members_, options_.from, comparison_);
    }

    /// Has them read everything back. False: interrupted.
    bool read_back() {
        pb::Request request;
        request.mutable_verify()->set_run(random_number() | 1);
        request.mutable_verify()->set_from_lsn(options_.from);
        auto patience = std::make_unique<Deadline>(context_.timeout);
        uint64_t before = 0;
        while (true) {
            const uint64_t now = look(request);
            if (now == kAllDone) break;
            if (now != before) before = now, patience = std::make_unique<Deadline>(context_.timeout);
            if (interrupted() || !pause_for(kVerifyInterval)) return false;
            if (patience->over()) break;
        }
        for (const VerifyMember& member : members_)
            if (member.chain && (!member.read || !member.read->done()))
                comparison_.not_compared.push_back({member.name, "files", unread_[member.name]});
        compare_read(members_, comparison_);
        return true;
    }

private:
    static constexpr uint64_t kAllDone = UINT64_MAX;

    /// Until all that answer know what was committed when this began: after a start a member knows of nothing
    /// before the leader tells it.
    void ask_how_far() {
        pb::Request request;
        request.mutable_chain();
        uint64_t before = 0;
        for (auto patience = std::make_unique<Deadline>(kBehindMax);;) {
            ask_all(request, [](VerifyMember& member, const pb::Answer& answer) {
                if (answer.has_chain()) member.chain = answer.chain();
                return answer.has_chain();
            });
            uint64_t now = 0, behind = 0;
            for (const VerifyMember& member : members_) {
                if (!member.chain || !member.failure.empty()) continue;
                now += member.chain->commit_index();
                behind += member.chain->commit_index() < comparison_.end;
            }
            if (now != before) before = now, patience = std::make_unique<Deadline>(kBehindMax);
            if (behind == 0 || patience->over() || !pause_for(kVerifyInterval)) return;
        }
    }

    template <class Take>
    void ask_all(const pb::Request& request, Take take) {
        take_all(ask_each(endpoints(), request, context_.timeout, cluster_), take);
    }
    std::vector<std::string> endpoints() const {
        std::vector<std::string> endpoints;
        for (const VerifyMember& member : members_) endpoints.push_back(member.client);
        return endpoints;
    }
    template <class Take>
    void take_all(const std::vector<MemberAnswer>& answers, Take take) {
        for (size_t i = 0; i < members_.size(); ++i) {
            VerifyMember& member = members_[i];
            if (answers[i].answer && take(member, *answers[i].answer))
                member.failure.clear();
            else if (member.failure.empty())
                member.failure = failure_of(answers[i], "doesn't support this request");
        }
    }
    Result<pb::Chain> ask(const VerifyMember& of, const pb::ChainRequest& asked) const {
        pb::Request request;
        *request.mutable_chain() = asked;
        MemberAnswer answer = ask_each({of.client}, request, context_.timeout, cluster_).front();
        if (answer.answer && answer.answer->has_chain()) return answer.answer->chain();
        return error(Errc::unavailable, failure_of(answer, "doesn't support this request"));
    }
    /// How many entries all members together have read back; kAllDone: they have finished.
    uint64_t look(const pb::Request& request) {
        std::vector<std::string> endpoints;
        std::vector<VerifyMember*> asked;
        for (VerifyMember& member : members_)
            if (member.chain && !(member.read && member.read->done()) && !refused_.contains(member.name)) {
                endpoints.push_back(member.client);
                asked.push_back(&member);
            }
        const auto answers =
            ask_each(endpoints, request, std::min(context_.timeout, kVerifyAskTimeout), cluster_);
        uint64_t entries = 0, total = 0;
        bool all = true;
        for (size_t i = 0; i < asked.size(); ++i) {
            if (answers[i].answer && answers[i].answer->has_verified())
                asked[i]->read = answers[i].answer->verified();
            unread_[asked[i]->name] = asked[i]->read ? "it didn't finish" : "";
            if (!answers[i].answer || !answers[i].answer->has_verified())
                unread_[asked[i]->name] = failure_of(answers[i], "doesn't support this request");
            if (answers[i].answer && answers[i].answer->has_error() &&
                static_cast<Errc>(answers[i].answer->error().code()) == Errc::denied)
                refused_.insert(asked[i]->name);
            all &= refused_.contains(asked[i]->name) || (asked[i]->read && asked[i]->read->done());
        }
        for (const VerifyMember& member : members_)
            if (member.read) entries += member.read->entries(), total += member.read->entries_total();
        if (shows_progress(context_) && total != 0 && entries * 20 / total != shown_) {
            shown_ = entries * 20 / total;
            note(context_, "read back: " + std::to_string(entries * 100 / total) + " %");
        }
        return all ? kAllDone : entries;
    }

    const Context& context_;
    const VerifyOptions& options_;
    std::optional<ClusterId> cluster_;
    std::vector<VerifyMember> members_;
    Comparison comparison_;
    std::map<std::string, std::string> unread_;  // why
    std::set<std::string> refused_;              // they won't, however often they are asked
    uint64_t shown_ = 0;
};

Json json_of(const VerifyMember& member) {
    Json one = Json::object();
    one.add("name", member.name).add("reachable", member.chain.has_value());
    if (member.chain)
        one.add("first_index", member.chain->base_index() + 1)
            .add("commit_index", member.chain->commit_index())
            .add("commit_lsn", member.chain->commit_lsn());
    else
        one.null("first_index").null("commit_index").null("commit_lsn");
    if (member.snapshots)
        one.add("archives", member.snapshots->archives_size())
            .add("snapshot_index", member.snapshots->index());
    else
        one.null("archives").null("snapshot_index");
    const bool read = member.read && member.read->done();
    return one.add("bytes_read", read ? std::optional(member.read->bytes()) : std::nullopt)
        .add("error", if_any(member.failure));
}

Json json_of(const Difference& difference) {
    return Json::object()
        .add("kind", difference.kind)
        .add("member", difference.member)
        .add("other", if_any(difference.other))
        .add("index", if_any(difference.index))
        .add("lsn", if_any(difference.lsn))
        .add("file", if_any(difference.file))
        .add("what", difference.what);
}

Json json_of(const Verification& done, bool deep) {
    const Comparison& found = done.comparison();
    Json members = Json::array(), differences = Json::array(), missing = Json::array();
    for (const VerifyMember& member : done.members()) members.add(json_of(member));
    for (const Difference& difference : found.differences) differences.add(json_of(difference));
    for (const NotCompared& one : found.not_compared)
        missing.add(Json::object().add("member", one.member).add("what", one.what).add("why", one.why));
    return Json::object()
        .add("identical", found.differences.empty() && done.whole())
        .add("deep", deep)
        .add("index", found.index)
        .add("lsn", found.lsn)
        .add("members", members)
        .add("differences", differences)
        .add("not_compared", missing);
}

std::string place_of(const Difference& difference) {
    std::string text = difference.member;
    if (!difference.file.empty()) text += ", " + difference.file;
    if (difference.index != 0) text += ", entry " + std::to_string(difference.index);
    if (difference.lsn != 0) text += ", LSN " + std::to_string(difference.lsn);
    return text;
}

void print_text(const Context& context, const Verification& done, bool deep) {
    for (const VerifyMember& member : done.members()) {
        if (!member.chain) continue;
        std::string line = member.name + "  entries " + std::to_string(member.chain->base_index() + 1) + "-" +
                           std::to_string(member.chain->commit_index()) + "  LSN up to " +
                           std::to_string(member.chain->commit_lsn());
        if (member.snapshots)
            line += "  " + counted(static_cast<uint64_t>(member.snapshots->archives_size()), "archive");
        if (deep && member.read) line += "  " + text_of_bytes(member.read->bytes()) + " read back";
        write_text(line + "\n");
    }
    const auto& differences = done.comparison().differences;
    for (size_t i = 0; i < std::min(differences.size(), kDifferencesShown); ++i)
        write_text(std::string(differences[i].kind) + "  " + place_of(differences[i]) + ": " +
                   differences[i].what + "\n");
    if (differences.size() > kDifferencesShown)
        write_out("and " + std::to_string(differences.size() - kDifferencesShown) + " more\n");
    for (const NotCompared& one : done.comparison().not_compared)
        note(context, "not compared: " + one.member + ", " + one.what + ": " + one.why);
}

Error failure_for(const Difference& first, bool alone) {
    const bool damage = std::string(first.kind) == "damage";
    return error(Errc::damaged,
                 (damage ? "damage in " : "members differ, first at ") + place_of(first) + ": " + first.what,
                 damage ? hint_of(describe_alarm(AlarmKind::damaged), first.member, alone)
                        : "nothing is trimmed while members differ; compare the data directories before "
                          "anything else");
}

Exit report(const Context& context, const Verification& done, bool deep) {
    const Comparison& found = done.comparison();
    if (context.output != Output::text) {
        print_json(json_of(done, deep));
        return finish_output(context, !found.differences.empty() ? Exit::damaged
                                      : done.whole()             ? Exit::done
                                                                 : Exit::degraded);
    }
    print_text(context, done, deep);
    if (!found.differences.empty())
        return finish_output(context, fail(context, failure_for(found.differences.front(), done.alone())));
    const std::string upto =
        " up to entry " + std::to_string(found.index) + ", LSN " + std::to_string(found.lsn);
    if (done.alone())
        write_text("one member: there is nothing to compare it with" + upto + "\n");
    else if (found.nothing())
        write_text("nothing was compared\n");
    else if (found.end == 0)
        write_text("the log is empty: there is nothing to compare yet\n");
    else
        write_text("identical on " + std::to_string(found.members) + " of " +
                   counted(done.members().size(), "member") + upto + "\n");
    return finish_output(context, done.whole() ? Exit::done : Exit::degraded);
}

Exit verify(const Context& context, const VerifyOptions& options) {
    auto found = find_cluster(context);
    if (!found) return fail(context, found.error());
    Verification verification(context, options, *found);
    if (verification.members().empty())
        return fail(context, or_denial(error(Errc::unreachable, "no member of the cluster answered",
                                             "raftctl start")));
    verification.compare();
    if (interrupted()) return Exit::interrupted;
    const bool any = std::any_of(verification.members().begin(), verification.members().end(),
                                 [](const VerifyMember& member) { return member.chain.has_value(); });
    if (!any) {
        std::vector<Tried> tried;
        for (const VerifyMember& member : verification.members())
            tried.push_back({member.client, member.failure});
        return fail(context,
                    or_denial(error(Errc::unreachable, "no member of the cluster answered", "raftctl start")),
                    tried);
    }
    if (const uint64_t last = verification.last_lsn(); last != 0 && options.from > last)
        return fail(context, error(Errc::not_found,
                                   "nothing was compared: the last record is LSN " + std::to_string(last),
                                   "raftctl verify"));
    if (options.deep && !verification.read_back()) return Exit::interrupted;
    if (verification.all_refused())
        return fail(context, or_denial(error(Errc::denied, "the members refuse")));
    return report(context, verification, options.deep);
}

}  // namespace

void add_verify(Command& raftctl) {
    Command& command = raftctl.add({.name = "verify",
                                    .arguments = "[--from LSN] [--deep]",
                                    .group = "running",
                                    .summary = "compare the members' logs, archives and states",
                                    .examples = "raftctl verify\nraftctl verify --deep -o json"});
    VerifyOptions& options = command.runs(verify);
    command.number("--from LSN", options.from, "skip what comes before this record", {1});
    command.flag("--deep", options.deep,
                 "also have each member read back all its files, at 64 MiB/s, and compare the states");
}

}  // namespace raftd::cli
