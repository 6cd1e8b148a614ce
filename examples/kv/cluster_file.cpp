#include "kv/cluster_file.h"

#include <toml++/toml.h>
#include <filesystem>

#include <raftd/types.h>

namespace kv {

raftd::Result<raftd::ClientOptions> read_cluster(const std::string& path) {
    std::filesystem::path file = path;
    if (std::filesystem::is_directory(file)) file /= "cluster.toml";

    raftd::ClientOptions options;
    try {
        const toml::table cluster = toml::parse_file(file.string());
        options.cluster = raftd::parse_uuid(cluster["cluster"]["id"].value_or(""));
        if (const toml::array* members = cluster["member"].as_array())
            for (const toml::node& member : *members)
                if (const toml::table* table = member.as_table())
                    if (auto address = (*table)["client"].value<std::string>()) options.endpoints.push_back(*address);
    } catch (const toml::parse_error& cause) {
        return raftd::error(raftd::Errc::bad_input, file.string() + ": " + std::string(cause.description()));
    }

    const std::filesystem::path tls = file.parent_path() / "tls";
    if (std::filesystem::exists(tls / "client.pem") || std::filesystem::exists(tls / "tls.crt"))
        options.tls_dir = tls.string();

    if (options.endpoints.empty())
        return raftd::error(raftd::Errc::bad_input, file.string() + " has no member with a client address");
    return options;
}

}  // namespace kv
