#include "cli/cluster/snapshots.h"

#include "base/format.h"
#include "cli/cluster/observe.h"
#include "cli/framework/deadline.h"
#include "proto/errors.h"

namespace raftd::cli {
namespace {

constexpr size_t kDifferenceHashDigits = 32;
constexpr Duration kUnwritableQueryTimeout = seconds(1);

pb::Request make_snapshots_request(uint64_t from) {
    pb::Request request;
    request.mutable_snapshots()->set_from(from);
    return request;
}

/// Returns the index at which the next page of archives starts, or 0 if the list is complete.
uint64_t next_page_start(const MemberResponse& reply) {
    if (!reply.response || reply.response->snapshots().archives().empty()) return 0;
    const pb::Snapshots& page = reply.response->snapshots();
    const uint64_t last = page.archives().rbegin()->last();
    return last < page.index() ? last + 1 : 0;
}

}  // namespace

std::string describe_query_failure(const MemberResponse& reply, const char* fallback) {
    if (!reply.response) return reply.failure;
    return reply.response->has_error() ? reply.response->error().message() : fallback;
}

std::vector<std::string> find_archive_differences(const std::vector<pb::Snapshots>& members) {
    using Seen = std::pair<const pb::Snapshots*, const pb::Archive*>;
    std::map<uint64_t, Seen> seen;
    std::vector<std::string> differences;
    auto describe_archive = [](const pb::Snapshots& member, const pb::Archive& archive) {
        return fmt::format("{} has {}-{} {}", member.name(), archive.first(), archive.last(),
                           archive.hash().substr(0, kDifferenceHashDigits));
    };

    for (const pb::Snapshots& member : members) {
        for (const pb::Archive& archive : member.archives()) {
            auto [it, first] = seen.try_emplace(archive.first(), Seen{&member, &archive});
            const auto& [other, other_archive] = it->second;
            if (other_archive->last() != archive.last() || other_archive->hash() != archive.hash())
                differences.push_back(describe_archive(*other, *other_archive) + ", " +
                                      describe_archive(member, archive));
        }
    }
    return differences;
}

std::vector<MemberResponse> query_snapshots(const std::vector<std::string>& endpoints, uint64_t from, Duration timeout,
                                            std::optional<ClusterId> cluster_id) {
    std::vector<MemberResponse> replies = query_each(endpoints, make_snapshots_request(from), timeout, cluster_id);
    for (MemberResponse& reply : replies) {
        while (const uint64_t next = next_page_start(reply)) {
            MemberResponse next_page =
                query_each({reply.endpoint}, make_snapshots_request(next), timeout, cluster_id).front();
            if (!next_page.response || next_page.response->snapshots().archives().empty()) {
                reply = std::move(next_page);  // report the failure instead of a partial list
                break;
            }
            reply.response->mutable_snapshots()->mutable_archives()->MergeFrom(
                next_page.response->snapshots().archives());
        }
    }
    return replies;
}

Result<std::vector<pb::Archive>> query_kept_files(const std::string& endpoint, Duration timeout,
                                                  std::optional<ClusterId> cluster_id) {
    for (std::vector<pb::Archive> files;;) {
        pb::Request request = make_snapshots_request(files.empty() ? 0 : files.back().last() + 1);
        request.mutable_snapshots()->set_kept(true);
        const MemberResponse reply = query_each({endpoint}, request, timeout, cluster_id).front();

        if (!reply.response || !reply.response->has_snapshots())
            return error(Errc::unavailable, endpoint + ": " + describe_query_failure(reply, "invalid response"));

        const auto& page = reply.response->snapshots().archives();
        if (page.empty()) return files;
        files.insert(files.end(), page.begin(), page.end());
    }
}

std::string format_kept_count(uint64_t kept_files) {
    return kept_files == 0 ? "" : ", " + format_count(kept_files, "kept file");
}

std::map<std::string, std::string> find_unwritable_members(const LocatedCluster& cluster) {
    std::map<std::string, std::string> reasons;
    const ClusterView view = observe(cluster, kUnwritableQueryTimeout);
    for (const MemberView& member : view.members)
        if (const AlarmInfo* alarm = find_write_alarm(member))
            reasons[member.name] = member.name + " " + alarm->description;
    return reasons;
}

Result<uint64_t> begin_snapshot(const Context& context, const LocatedCluster& cluster) {
    pb::Request request;
    request.mutable_take_snapshot();

    for (;;) {
        TRY(response, query_leader(context, cluster, request));
        const pb::SnapshotStarted& begun = response.snapshot_started();
        if (response.has_error()) return decode_error(response.error());
        if (begun.wait_ms() == 0) return begun.index();

        // The request was rate limited. A snapshot that another client requests in the meantime is sufficient
        // if it reaches `covers`.
        const Duration wait = milliseconds(static_cast<int64_t>(begun.wait_ms()));
        print_note(context, "too many snapshots were taken recently; retrying in " + format_duration(wait));
        request.mutable_take_snapshot()->set_covers(begun.covers());
        if (!sleep_interruptibly(wait)) return error(Errc::failed, "interrupted");
    }
}

}  // namespace raftd::cli
