// Fuzzes the parsers of raftd.toml and cluster.toml, which must report problems without throwing an
// exception.
#include "conf/load.h"

using namespace raftd;

extern "C" int LLVMFuzzerTestOneInput(const uint8_t* data, size_t size) {
    const std::string_view text(reinterpret_cast<const char*>(data), size);
    std::vector<conf::Problem> node_problems, cluster_problems;
    conf::parse_node_settings(text, "/n1/raftd.toml", node_problems);
    conf::parse_cluster_spec(text, "/cluster.toml", cluster_problems);
    return 0;
}
