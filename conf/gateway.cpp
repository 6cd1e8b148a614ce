#include "conf/gateway.h"

#include "base/format.h"
#include "base/topic.h"
#include "conf/tokens.h"
#include "conf/toml_reader.h"

namespace raftd::conf {
namespace {

constexpr uint64_t kGatewayCountMax = 1'000'000;
/// Connections must leave this much memory for the minimums and the margin of gateway::MemoryBudget.
constexpr uint64_t kOtherBytesMin = 104u << 20;
constexpr uint64_t kMemoryBytesMin = 128u << 20;
constexpr std::string_view kSigningSecretLabel = "raftgate signing secret: ";

bool is_host_name(std::string_view text) { return !text.empty() && text.find_first_of("/*@ ") == text.npos; }

bool is_origin(std::string_view text) {
    const size_t scheme = text.find("://");
    return scheme != text.npos && scheme > 0 && is_host_name(text.substr(scheme + 3));
}

std::vector<std::string> read_list(const toml::table& root, TableReader& reader, std::string_view key,
                                   bool (*is_valid)(std::string_view), const std::string& example) {
    std::vector<std::string> values;
    const toml::array* array = root[key].as_array();
    if (array != nullptr)
        for (const toml::node& node : *array) values.push_back(node.value_or(std::string()));
    if (root.contains(key) && (array == nullptr || !std::ranges::all_of(values, is_valid)))
        reader.report_error(key,
                            fmt::format("expected a list like [{}], without paths or wildcards", toml_quote(example)));
    return values;
}

void read_limits(const toml::table& root, TableReader& reader, GatewaySettings& settings) {
    const auto read_bytes = [&](std::string_view key, uint64_t minimum, uint64_t& out) {
        if (!root.contains(key)) return;
        const auto bytes = parse_bytes(root[key].value_or(std::string()));
        if (bytes && *bytes >= minimum && *bytes <= uint64_t{1} << 40)
            out = *bytes;
        else
            reader.report_error(
                key, fmt::format("expected a size in quotes, from \"{}\" to \"1TiB\"", format_bytes(minimum)));
    };
    read_bytes("memory_bytes_max", kMemoryBytesMin, settings.memory_bytes_max);
    read_bytes("caller_buffer_bytes_max", 1u << 20, settings.caller_buffer_bytes_max);

    // By default, connections get up to 3/8 of the memory. They never get more than half.
    const uint64_t memory = settings.memory_bytes_max;
    settings.connections_max =
        reader.read_number("connections_max", 16, kGatewayCountMax,
                           std::min(memory * 3 / 8, memory - kOtherBytesMin) / kGatewayConnectionBytes);
    const uint64_t connection_bytes = settings.connections_max * kGatewayConnectionBytes;
    if (const uint64_t needed = connection_bytes + std::max(connection_bytes, kOtherBytesMin); needed > memory)
        reader.report_error("connections_max",
                            fmt::format("requires memory_bytes_max to be at least {}", format_bytes(needed)));
    settings.caller_connections_max =
        reader.read_number("caller_connections_max", 1, kGatewayCountMax, settings.connections_max * 3 / 4);
    settings.caller_streams_max = reader.read_number("caller_streams_max", 1, kGatewayCountMax,
                                                     std::max<uint64_t>(settings.caller_connections_max * 8 / 9, 1));

    if (!root.contains("body_timeout")) return;
    const auto timeout = parse_duration(root["body_timeout"].value_or(std::string()));
    if (timeout && *timeout >= seconds(1) && *timeout <= seconds(86'400))
        settings.body_timeout = *timeout;
    else
        reader.report_error("body_timeout", "expected a duration in quotes, from \"1s\" to \"1d\"");
}

}  // namespace

GatewaySettings parse_gateway_settings(const std::string& text, const std::string& path,
                                       std::vector<Problem>& problems) {
    ProblemReport report(text, path, problems);
    const std::optional<toml::table> root = parse_toml(text, path, report);
    GatewaySettings settings;
    if (root) {
        check_format(*root, report);
        report.add_unknown_keys(*root, "",
                                {"format", "hosts", "origins", "certificate", "key", "signing_secret_file",
                                 "memory_bytes_max", "connections_max", "caller_connections_max", "caller_streams_max",
                                 "caller_buffer_bytes_max", "body_timeout", "kafka_partitions"});
        TableReader reader(*root, "", report);
        settings.hosts = read_list(*root, reader, "hosts", is_host_name, "log.example.org");
        settings.origins = read_list(*root, reader, "origins", is_origin, "https://app.example.org");
        settings.certificate = reader.read_string("certificate", root->contains("key"));
        settings.key = reader.read_string("key", root->contains("certificate"));
        settings.signing_secret_file = reader.read_string("signing_secret_file", false);
        for (std::string* file : {&settings.certificate, &settings.key, &settings.signing_secret_file})
            if (!file->empty()) *file = resolve_relative_to_file(path, *file);
        settings.kafka_partitions = reader.read_number("kafka_partitions", 1, kTopicsPerCommandMax, 1);
        read_limits(*root, reader, settings);
    }
    report.sort();
    return settings;
}

Result<GatewaySettings> load_gateway_settings(const std::string& path) {
    return load_file<GatewaySettings>(path, parse_gateway_settings);
}

std::string make_signing_secret_line(const std::string& ca_key) {
    const std::string label(kSigningSecretLabel);
    return label + hash_token(label + ca_key) + "\n";
}

std::string find_signing_secret(std::string_view key_file) {
    const size_t label = key_file.find(kSigningSecretLabel);
    if (label == key_file.npos) return {};
    key_file.remove_prefix(label + kSigningSecretLabel.size());
    return std::string(key_file.substr(0, key_file.find_first_of("\r\n")));
}

Result<std::string> read_signing_secret(const std::string& path) {
    constexpr size_t kSecretBytesMin = 32;
    TRY(text, read_text_file(path));
    std::string secret = find_signing_secret(text);
    // The first line of a PEM file is public.
    if (secret.empty() && !text.starts_with("-----")) secret = text.substr(0, text.find_first_of("\r\n"));
    if (secret.size() >= kSecretBytesMin) return secret;
    return error(Errc::bad_input, fmt::format("{} has no signing secret of at least {} bytes", path, kSecretBytesMin),
                 "create one with openssl rand -hex 32, and give the same file to all gateways");
}

}  // namespace raftd::conf
