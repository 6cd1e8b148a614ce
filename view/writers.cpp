#include "view/writers.h"

#include <algorithm>
#include <map>

#include "base/format.h"

namespace raftd::view {

std::vector<ClientBytes> find_largest_writers(const ClusterView& view) {
    std::map<std::string, uint64_t> totals;
    const auto add = [&totals](const auto& writers) {
        for (const pb::Writer& writer : writers) totals[escape_unprintable(writer.client())] += writer.bytes();
    };

    for (const MemberView& member : view.members) {
        if (!member.status) continue;
        add(member.status->writers());
        for (const pb::GatewayInfo& row : member.status->gateways().gateways()) add(row.report().writers());
    }
    return rank_writers(totals);
}

std::string describe_largest_writers(const ClusterView& view) {
    std::vector<std::string> items;
    for (const ClientBytes& writer : find_largest_writers(view))
        items.push_back(fmt::format("{} ({})", writer.client, format_bytes(writer.bytes)));

    return items.empty() ? "" : "most bytes written in the last hour: " + format_short_list(items);
}

void add_writers(const ClusterView& view, Json& json) {
    const std::vector<ClientBytes> writers = find_largest_writers(view);
    if (writers.empty()) return;

    const auto encode = [](const ClientBytes& writer) {
        return Json::object().add("client", writer.client).add("bytes", writer.bytes);
    };
    json.add("writers", Json::array_of(writers, encode));
}

uint64_t log_file_bytes(const pb::Status& status) { return status.archive_bytes() + status.kept_file_bytes(); }

bool is_worth_freeing(uint64_t bytes, const pb::Status& status) {
    constexpr uint64_t kAmpleBytes = 256u << 20;  // a few archives, which matter even on a large disk
    return bytes >= std::min(status.disk_size_bytes() / 100, kAmpleBytes);
}

std::string advise_on_other_data(const ClusterView& view, const pb::Status& status) {
    const uint64_t file_bytes = log_file_bytes(status), record_bytes = status.data_bytes();
    if (!is_worth_freeing(std::max(file_bytes, record_bytes), status))
        return fmt::format(
            "free up disk space, or enlarge the disk; the log's records take only {}; appends resume automatically",
            format_bytes(record_bytes));

    // The files are compressed, so they are normally smaller than their records.
    if (record_bytes >= file_bytes / 4) return {};

    const std::vector<ClientBytes> writers = find_largest_writers(view);
    const std::string suspect = writers.empty() ? "" : fmt::format(" (client {} wrote the most)", writers[0].client);
    return fmt::format(
        "records take only {} of the log's {}, so look for a client that sends many commands, such as "
        "offset commits{}, and stop it or revoke its credential. Then free up disk space, or remove "
        "those commands together with all earlier records with raftctl trim --before LSN",
        format_bytes(record_bytes), format_bytes(file_bytes), suspect);
}

}  // namespace raftd::view
