// A cluster.toml without `config_index` may be outdated, and then only a member's log has the member's addresses. The
// daemon therefore records them beside its raftd.toml whenever it starts with such a file. The record tells the gateway
// where its member is, and tells raftctl which ports to check. It never decides where a member listens.
#pragma once

#include <optional>
#include <sstream>
#include <string>

#include "base/layout.h"
#include "conf/load.h"
#include "conf/units.h"

namespace raftd::conf {

/// The content of layout::kAddressFile.
struct RecordedAddresses {
    NodeId id{};  // a replacement may have taken over the directory since
    std::string peer, client;
};

inline std::string render_addresses(const RecordedAddresses& addresses) {
    return std::to_string(raw(addresses.id)) + " " + addresses.peer + " " + addresses.client + "\n";
}

/// Reads layout::kAddressFile in `member_dir`. Returns std::nullopt if the file is missing, unreadable or incomplete.
inline std::optional<RecordedAddresses> read_addresses(const std::string& member_dir) {
    const Result<std::string> text = read_text_file(layout::join(member_dir, layout::kAddressFile));
    if (!text || !text->ends_with('\n')) return std::nullopt;

    uint64_t id = 0;
    std::string peer, client;
    std::istringstream(*text) >> id >> peer >> client;
    if (!parse_host_port(peer) || !parse_host_port(client)) return std::nullopt;
    return RecordedAddresses{NodeId{id}, peer, client};
}

}  // namespace raftd::conf
