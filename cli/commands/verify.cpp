// `raftctl verify`: checks that all members have the same log, archives and state, and can still read them.
#include <algorithm>
#include <map>
#include <set>

#include "base/format.h"
#include "cli/cluster/divergence.h"
#include "cli/cluster/observe.h"
#include "cli/cluster/query.h"
#include "cli/cluster/snapshots.h"
#include "cli/files/directory_builder.h"
#include "cli/framework/deadline.h"
#include "cli/framework/flags.h"
#include "cli/local/discover.h"

namespace raftd::cli {
namespace {

struct VerifyOptions {
    uint64_t from = 0;  // first LSN to compare; 0 compares everything
    bool deep = false;
};

constexpr Duration kVerifyQueryTimeout = seconds(2), kVerifyPollInterval = milliseconds(100);
constexpr Duration kLagStallTimeout = seconds(2);  // how long to wait for a lagging member to advance
constexpr size_t kDifferencesShown = 20;
constexpr const char* kUnsupportedRequest = "does not support this request";

class Verification {
public:
    Verification(const Context& context, const VerifyOptions& options, const LocatedCluster& cluster)
        : context_(context), options_(options), cluster_id_(known_cluster_id(cluster)) {
        const ClusterView view = observe(cluster, std::min(context.timeout, kVerifyQueryTimeout));
        for (const MemberView& member : view.members) {
            members_.push_back({member.name, member.client, member.status ? "" : member.failure, {}, {}, {}});
            if (member.status)
                comparison_.target_index = std::max(comparison_.target_index, member.status->last_index());
            // Reading back would not detect a deleted log, because the member still has its files open.
            if (const AlarmInfo* alarm = find_write_alarm(member);
                alarm != nullptr && alarm->kind == AlarmKind::log_removed)
                comparison_.differences.push_back({"corruption", member.name, "", 0, 0, "", "its log is missing"});
        }

        // The members must reach the leader's commit index. A leader knows that index only once it has committed in its
        // term; until then, the longest log is the target.
        const bool has_leader = view.leader != nullptr && view.leader->status->has_committed_in_term();
        if (has_leader) comparison_.target_index = view.leader->status->commit_index();
    }

    const std::vector<MemberReport>& members() const { return members_; }
    const Comparison& comparison() const { return comparison_; }
    bool is_single_member() const { return members_.size() == 1; }
    bool all_refused() const { return refused_.size() == members_.size(); }
    uint64_t last_lsn() const {
        uint64_t last = 0;
        for (const MemberReport& member : members_)
            if (member.chain) last = std::max(last, member.chain->commit_lsn());
        return last;
    }
    /// Returns true if no required comparison was skipped.
    bool is_complete() const {
        return (is_single_member() || !comparison_.compared_nothing()) &&
               std::ranges::none_of(comparison_.not_compared, &NotCompared::is_required);
    }

    /// Compares the members' log hash chains and archive lists.
    void compare() {
        wait_for_commit_indexes();

        apply_replies(query_snapshots(endpoints(), 0, context_.timeout, cluster_id_),
                      [](MemberReport& member, const pb::Response& response) {
                          if (response.has_snapshots()) member.snapshots = response.snapshots();
                          return response.has_snapshots();
                      });
        for (const MemberReport& member : members_)
            if (!member.failure.empty()) comparison_.not_compared.push_back({member.name, "log", member.failure});

        compare_chains(
            members_, options_.from,
            [this](const MemberReport& source, const pb::ChainRequest& chain_request) {
                return query_chain(source, chain_request);
            },
            comparison_);
        compare_archives(members_, options_.from, comparison_);
        compare_kept_files(members_, comparison_);
    }

    /// Makes every member read and verify all its files, then compares the results. Returns false if
    /// interrupted.
    bool read_back() {
        pb::Request request;
        // The ID of a run must not be 0. The first request starts the scan, and repeating it polls the progress.
        request.mutable_verify()->set_run(random_number() | 1);
        request.mutable_verify()->set_from_lsn(options_.from);

        Deadline deadline(context_.timeout);
        while (true) {
            const uint64_t progress = poll_read_back(request);
            if (progress == kAllDone) break;
            deadline.restart_on_progress(progress);
            if (!deadline.wait_to_poll(kVerifyPollInterval)) break;
        }
        if (is_interrupted()) return false;

        for (const MemberReport& member : members_)
            if (member.chain && (!member.read_back || !member.read_back->done()))
                comparison_.not_compared.push_back({member.name, "files", read_failures_[member.name]});
        compare_read_back(members_, comparison_);
        return true;
    }

private:
    static constexpr uint64_t kAllDone = UINT64_MAX;

    /// Waits until every responding member has reached the target commit index, or until progress stalls. A
    /// member that has just started does not know the commit index until the leader sends it.
    void wait_for_commit_indexes() {
        pb::Request request;
        request.mutable_chain();
        for (Deadline deadline(kLagStallTimeout);;) {
            apply_replies(query_each(endpoints(), request, context_.timeout, cluster_id_),
                          [](MemberReport& member, const pb::Response& response) {
                              if (response.has_chain()) member.chain = response.chain();
                              return response.has_chain();
                          });

            uint64_t progress = 0, lagging = 0;
            for (const MemberReport& member : members_) {
                if (!member.chain || !member.failure.empty()) continue;
                progress += member.chain->commit_index();
                lagging += member.chain->commit_index() < comparison_.target_index;
            }

            deadline.restart_on_progress(progress);
            if (lagging == 0 || !deadline.wait_to_poll(kVerifyPollInterval)) return;
        }
    }

    std::vector<std::string> endpoints() const {
        std::vector<std::string> endpoints;
        for (const MemberReport& member : members_) endpoints.push_back(member.client);
        return endpoints;
    }
    template <class Apply>
    void apply_replies(const std::vector<MemberResponse>& replies, Apply apply) {
        for (size_t i = 0; i < members_.size(); ++i) {
            MemberReport& member = members_[i];
            const bool has_responded = replies[i].response && apply(member, *replies[i].response);
            // A member without a chain is not compared, so a response to another request must not hide the reason.
            if (has_responded && member.chain) member.failure.clear();
            if (!has_responded && member.failure.empty())
                member.failure = describe_query_failure(replies[i], kUnsupportedRequest);
        }
    }
    Result<pb::Chain> query_chain(const MemberReport& source, const pb::ChainRequest& chain_request) const {
        pb::Request request;
        *request.mutable_chain() = chain_request;
        MemberResponse reply = query_each({source.client}, request, context_.timeout, cluster_id_).front();
        if (reply.response && reply.response->has_chain()) return reply.response->chain();
        return error(Errc::unavailable, describe_query_failure(reply, kUnsupportedRequest));
    }
    /// Polls the members' read-back progress. Returns the total number of entries read, or kAllDone if all
    /// members have finished.
    uint64_t poll_read_back(const pb::Request& request) {
        std::vector<std::string> endpoints;
        std::vector<MemberReport*> pending;
        for (MemberReport& member : members_) {
            const bool is_done = member.read_back && member.read_back->done();
            if (!member.chain || is_done || refused_.contains(member.name)) continue;
            endpoints.push_back(member.client);
            pending.push_back(&member);
        }

        const auto replies =
            query_each(endpoints, request, std::min(context_.timeout, kVerifyQueryTimeout), cluster_id_);

        uint64_t entries = 0, total = 0;
        bool all_done = true;
        for (size_t i = 0; i < pending.size(); ++i) {
            if (replies[i].response && replies[i].response->has_verify_progress())
                pending[i]->read_back = replies[i].response->verify_progress();
            read_failures_[pending[i]->name] = pending[i]->read_back ? "verification did not finish" : "";
            if (!replies[i].response || !replies[i].response->has_verify_progress())
                read_failures_[pending[i]->name] = describe_query_failure(replies[i], kUnsupportedRequest);
            if (replies[i].response && replies[i].response->has_error() &&
                static_cast<Errc>(replies[i].response->error().code()) == Errc::denied)
                refused_.insert(pending[i]->name);
            all_done &= refused_.contains(pending[i]->name) || (pending[i]->read_back && pending[i]->read_back->done());
        }

        for (const MemberReport& member : members_)
            if (member.read_back) {
                entries += member.read_back->entries();
                total += member.read_back->entries_total();
            }
        // Print the progress in steps of 5%.
        if (is_progress_enabled(context_) && total != 0 && entries * 20 / total != last_progress_step_) {
            last_progress_step_ = entries * 20 / total;
            print_note(context_, fmt::format("read back: {}%", entries * 100 / total));
        }
        return all_done ? kAllDone : entries;
    }

    const Context& context_;
    const VerifyOptions& options_;
    std::optional<ClusterId> cluster_id_;
    std::vector<MemberReport> members_;
    Comparison comparison_;
    std::map<std::string, std::string> read_failures_;  // failure reason by member name
    std::set<std::string> refused_;                     // members that denied access; not retried
    uint64_t last_progress_step_ = 0;
};

Json verification_to_json(const MemberReport& member) {
    Json json = Json::object();
    json.add("name", member.name).add("reachable", member.chain.has_value());

    if (member.chain)
        json.add("first_index", member.chain->base_index() + 1)
            .add("commit_index", member.chain->commit_index())
            .add("commit_lsn", member.chain->commit_lsn());
    else
        json.add_null("first_index").add_null("commit_index").add_null("commit_lsn");

    if (member.snapshots)
        json.add("archives", member.snapshots->archives_size()).add("snapshot_index", member.snapshots->index());
    else
        json.add_null("archives").add_null("snapshot_index");

    const bool is_read_back = member.read_back && member.read_back->done();
    return json.add("bytes_read", is_read_back ? std::optional(member.read_back->bytes()) : std::nullopt)
        .add("error", null_if_empty(member.failure));
}

Json verification_to_json(const Difference& difference) {
    return Json::object()
        .add("kind", difference.kind)
        .add("member", difference.member)
        .add("other", null_if_empty(difference.other))
        .add("index", null_if_empty(difference.index))
        .add("lsn", null_if_empty(difference.lsn))
        .add("file", null_if_empty(difference.file))
        .add("message", difference.what);
}

Json verification_to_json(const Verification& verification, bool deep) {
    const Comparison& comparison = verification.comparison();
    Json members = Json::array(), differences = Json::array(), missing = Json::array();
    for (const MemberReport& member : verification.members()) members.add(verification_to_json(member));
    for (const Difference& difference : comparison.differences) differences.add(verification_to_json(difference));
    for (const NotCompared& skipped : comparison.not_compared)
        missing.add(
            Json::object().add("member", skipped.member).add("subject", skipped.what).add("message", skipped.why));
    return Json::object()
        .add("identical", comparison.differences.empty() && verification.is_complete())
        .add("deep", deep)
        .add("index", comparison.index)
        .add("lsn", comparison.lsn)
        .add("members", members)
        .add("differences", differences)
        .add("not_compared", missing);
}

std::string difference_location(const Difference& difference) {
    std::string text = difference.member;
    if (!difference.file.empty()) text += ", " + difference.file;
    if (difference.index != 0) text += fmt::format(", entry {}", difference.index);
    if (difference.lsn != 0) text += fmt::format(", LSN {}", difference.lsn);
    return text;
}

void describe_verification(Report& report, const Verification& verification, bool deep) {
    for (const MemberReport& member : verification.members()) {
        if (!member.chain) continue;
        std::string line = fmt::format("{}  entries {}-{}  LSN up to {}", member.name, member.chain->base_index() + 1,
                                       member.chain->commit_index(), member.chain->commit_lsn());
        if (member.snapshots)
            line += "  " + format_count(static_cast<uint64_t>(member.snapshots->archives_size()), "archive") +
                    format_kept_count(member.snapshots->kept_files());
        if (deep && member.read_back) line += "  " + format_bytes(member.read_back->bytes()) + " read back";
        report.text(line + "\n");
    }

    const auto& differences = verification.comparison().differences;
    for (size_t i = 0; i < std::min(differences.size(), kDifferencesShown); ++i)
        report.line("{}  {}: {}", differences[i].kind, difference_location(differences[i]), differences[i].what);
    if (differences.size() > kDifferencesShown) report.line("and {} more", differences.size() - kDifferencesShown);

    for (const NotCompared& skipped : verification.comparison().not_compared)
        report.note(fmt::format("not compared: {}, {}: {}", skipped.member, skipped.what, skipped.why));
}

Error difference_error(const Difference& first, bool is_single_member) {
    const bool is_corruption = std::string(first.kind) == "corruption";
    return error(Errc::damaged,
                 fmt::format("{} {}: {}", is_corruption ? "corruption in" : "data first diverges across members at",
                             difference_location(first), first.what),
                 is_corruption ? format_alarm_hint(describe_alarm(AlarmKind::corrupt), first.member, is_single_member)
                               : "trimming is suspended while data is inconsistent across members; compare the data "
                                 "directories before "
                                 "making any changes");
}

/// Returns how much of the log was found to be identical.
std::string describe_agreement(const Verification& verification) {
    const Comparison& comparison = verification.comparison();
    const std::string upto = fmt::format("up to entry {}, LSN {}", comparison.index, comparison.lsn);
    if (verification.is_single_member())
        return "the cluster has only one member, so there is nothing to compare; its log has entries " + upto;
    if (comparison.compared_nothing()) return "nothing was compared";
    if (comparison.target_index == 0) return "the log is empty: there is nothing to compare yet";
    return fmt::format("identical on {} of {} {}", comparison.member_count,
                       format_count(verification.members().size(), "member"), upto);
}

Report report_verification(const Verification& verification, bool deep) {
    Report report(verification_to_json(verification, deep));
    describe_verification(report, verification, deep);

    const std::vector<Difference>& differences = verification.comparison().differences;
    if (!differences.empty())
        return report.fail(difference_error(differences.front(), verification.is_single_member()));

    report.line("{}", describe_agreement(verification));
    return report.set_outcome(verification.is_complete() ? Errc::ok : Errc::degraded);
}

/// Fails unless a member has described its log.
Result<void> check_any_responded(const std::vector<MemberReport>& members) {
    std::vector<EndpointAttempt> tried;
    for (const MemberReport& member : members) {
        if (member.chain) return {};
        tried.push_back({member.client, member.failure});
    }
    record_member_attempts(std::move(tried));
    return denial_or(error(Errc::unreachable, "no member of the cluster responded", "raftctl start"));
}

Result<Report> run_verify(const Context& context, const VerifyOptions& options) {
    TRY(cluster, find_cluster(context));
    Verification verification(context, options, cluster);
    if (!verification.members().empty()) {
        verification.compare();
        if (is_interrupted()) return interrupted_error();
    }
    TRY_VOID(check_any_responded(verification.members()));

    if (const uint64_t last = verification.last_lsn(); last != 0 && options.from > last)
        return error(Errc::not_found, fmt::format("nothing was compared: the last record is LSN {}", last),
                     "raftctl verify");

    if (options.deep && !verification.read_back()) return interrupted_error();
    if (verification.all_refused()) return denial_or(error(Errc::denied, "all members denied access"));
    return report_verification(verification, options.deep);
}

}  // namespace

void add_verify(Command& raftctl) {
    Command& command = raftctl.add_subcommand({.name = "verify",
                                               .arguments = "[--from LSN] [--deep]",
                                               .group = "running",
                                               .summary = "compare the members' logs, archives and states",
                                               .examples = "raftctl verify\nraftctl verify --deep -o json"});
    VerifyOptions& options = command.set_handler(run_verify);
    command.add_number("--from LSN", options.from, "skip the records before this LSN", {1});
    command.add_flag("--deep", options.deep, "also read every member's files, at 64 MiB/s, and compare the states");
}

}  // namespace raftd::cli
