#include "cli/cluster/erasure.h"

#include <algorithm>

#include "base/format.h"
#include "cli/cluster/observe.h"
#include "cli/framework/deadline.h"
#include "proto/errors.h"
#include "view/location.h"

namespace raftd::cli {
namespace {

constexpr Duration kErasureQueryTimeout = seconds(2), kErasurePollInterval = milliseconds(100);

Result<pb::RetentionInfo> call_for_erasure(ClusterConnection& connection, const pb::Request& request) {
    TRY(response, connection.admin.call_leader(request));
    if (response.has_error()) return raftd::decode_error(response.error());
    return response.retained();
}

/// Returns whether `member` has erased the records that were due as of the entry `index`, or std::nullopt if the member
/// did not respond.
std::optional<bool> has_erased(const MemberView& member, uint64_t index) {
    return member.status ? std::optional(member.status->erased_index() >= index) : std::nullopt;
}

/// Lists the members that may not have erased the records yet, as in "n2, n3 (down)".
std::string list_unerased(const ClusterView& view, uint64_t index) {
    std::vector<std::string> names;
    for (const MemberView& member : view.members)
        if (has_erased(member, index) != true)
            names.push_back(member.status ? member.name
                                          : fmt::format("{} ({})", member.name, member_state_name(member)));
    return view.members.empty() ? "all members" : format_short_list(names);
}

/// Returns a number that changes whenever a member finishes, or rewrites a kept file before it has finished.
uint64_t measure_erasure(const ClusterView& view, uint64_t index) {
    uint64_t progress = 0;
    for (const MemberView& member : view.members) {
        if (!member.status) continue;
        const auto written = member.status->counters().find("kept_bytes_written");
        if (has_erased(member, index) == true)
            ++progress;
        else if (written != member.status->counters().end())
            progress += written->second + member.status->kept_file_bytes();
    }
    return progress;
}

}  // namespace

Result<ErasureReport> query_erasure(const Context& context, ClusterConnection& connection) {
    pb::Request request;
    request.mutable_retention();
    TRY(info, call_for_erasure(connection, request));
    const uint64_t index = info.erase_index();
    const ClusterView view =
        index == 0 ? ClusterView() : observe(connection.cluster, std::min(context.timeout, kErasureQueryTimeout));
    const std::string unerased = index == 0 ? "" : list_unerased(view, index);
    Json members = Json::array();
    for (const MemberView& member : view.members)
        members.add(Json::object().add("name", member.name).add("erased", has_erased(member, index)));
    ErasureReport report{{},
                         Json::object()
                             .add("complete", unerased.empty())
                             .add("start_ms", null_if_empty(info.erase_start_ms()))
                             .add("members", members)};
    if (index != 0) report.text = unerased.empty() ? "complete" : "pending on " + unerased;
    if (!unerased.empty() && info.erase_start_ms() > info.time_ms())
        report.text = fmt::format("scheduled on {}; starts at {}", unerased,
                                  format_time_ms(static_cast<int64_t>(info.erase_start_ms())));
    return report;
}

Result<void> erase_and_wait(const Context& context, ClusterConnection& connection) {
    // Client::erase() does not return the request's entry, and a later query may name a trim that is not due for hours.
    pb::Request request;
    request.mutable_erase();
    TRY(info, call_for_erasure(connection, request));
    uint64_t index = info.erase_index();
    request.mutable_retention();
    for (Deadline deadline(context.timeout);;) {
        const ClusterView view = observe(connection.cluster, std::min(context.timeout, kErasureQueryTimeout));
        if (list_unerased(view, index).empty()) {
            TRY(latest, call_for_erasure(connection, request));
            index = std::max(index, latest.repeated_erase_index());
        }
        const std::string unerased = list_unerased(view, index);
        if (unerased.empty()) return {};
        print_progress(context, "erasing on " + unerased);
        deadline.restart_on_progress(measure_erasure(view, index));
        if (!deadline.wait_to_poll(kErasurePollInterval))
            return error(Errc::unavailable,
                         fmt::format("erasure is not complete on {} after {} without progress; it continues in the "
                                     "background, and a stopped member erases when it starts",
                                     unerased, format_duration(context.timeout)),
                         "raftctl retention show");
    }
}

}  // namespace raftd::cli
