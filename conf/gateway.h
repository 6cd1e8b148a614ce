// The settings of a gateway, which raftgate reads from the optional file gateway.toml (docs/guides/gateway.md).
#pragma once

#include <string>
#include <vector>

#include "base/result.h"
#include "conf/load.h"
#include "conf/units.h"
#include "raftd/instant.h"

namespace raftd::conf {

/// The memory that is set aside for each allowed connection, including its TLS state.
inline constexpr uint64_t kGatewayConnectionBytes = 64u << 10;

/// The name of the listener whose address is `kafka` in cluster.toml, or --kafka without a name.
inline constexpr const char* kDefaultListener = "default";

/// One Kafka listener of a gateway.
struct KafkaListenerSettings {
    std::string name;
    std::string listen = {};
    /// The address that clients are told. An empty host stands for the host of `listen`, and port 0 for its port.
    HostPort advertised = {};
};

/// The contents of gateway.toml. The `caller_` limits apply to each caller separately.
struct GatewaySettings {
    std::vector<std::string> hosts = {};     // accepted in the Host header
    std::vector<std::string> origins = {};   // CORS origins, such as "https://app.example.org"
    std::string certificate = {}, key = {};  // PEM files to present instead of gate.pem; both or neither
    std::string signing_secret_file = {};    // has the secret that is used instead of the one in gate.key
    uint64_t memory_bytes_max = 256u << 20;
    uint64_t connections_max = 1536;
    uint64_t caller_connections_max = 1152;  // connections with a request in progress
    uint64_t caller_streams_max = 1024;
    uint64_t caller_buffer_bytes_max = 32u << 20;  // for uploads and for downloads, separately
    Duration body_timeout = seconds(30);
    uint64_t kafka_partitions = 1;         // of a topic that a Kafka client creates without giving a number
    bool kafka_auto_create_topics = true;  // a Metadata request may create topics
    uint64_t broker_id = 0;                // of a standalone gateway, or 0
    std::vector<KafkaListenerSettings> kafka = {};

    // The file does not set the remaining fields.
    bool is_exposed = false;                  // plaintext is allowed beyond loopback
    std::vector<std::string> own_hosts = {};  // accepted in the Host header if `is_exposed` is set

    /// Returns the Kafka listener called `name`, and adds it if there is none.
    KafkaListenerSettings& listener(std::string_view name);
};

/// Like parse_host_port(), but also accepts port 0, which selects a free port.
std::optional<HostPort> parse_listen_address(const std::string& text);
/// Returns the address in `text`, or bad_input if it is malformed or no client could connect to it.
Result<HostPort> parse_advertised_address(const std::string& text);
/// Returns the host at which others reach a gateway that listens on `listen`. For a wildcard address, this is the host
/// of the `client` address of `member`. If `member` is null, it is the first of `settings.hosts`, or else empty.
std::string reachable_host(const std::string& listen, const GatewaySettings& settings, const MemberSpec* member);
/// Checks the Kafka listeners as a whole and fills in their advertised hosts. `member` is null for a standalone
/// gateway. A member's default listener is dropped if it has no address. Fails with bad_input.
Result<void> resolve_listeners(GatewaySettings& settings, const MemberSpec* member);
/// Returns the resolved settings of the gateway of `member` from `member_dir`, in which gateway.toml is optional.
Result<GatewaySettings> load_member_gateway(const std::string& member_dir, const MemberSpec& member);
/// Fails with denied unless `address` is a loopback address. Call this for each listener of a gateway that has neither
/// TLS nor the unencrypted exposure. `member` is null for a standalone gateway.
Result<void> require_loopback(const std::string& address, const MemberSpec* member);

/// Parses the contents of the gateway.toml at `path`, and adds each invalid setting to `problems`.
GatewaySettings parse_gateway_settings(const std::string& text, const std::string& path,
                                       std::vector<Problem>& problems);
/// Reads a gateway.toml. Paths in the file are relative to its directory. Returns not_found if the file does
/// not exist, and bad_input with the line and column of the first invalid setting.
Result<GatewaySettings> load_gateway_settings(const std::string& path);

/// Returns the line that follows the private key in gate.key. The line contains the secret with which
/// gateways sign producer keys, which is derived from `ca_key` and is therefore the same for all gateways of
/// a cluster.
std::string make_signing_secret_line(const std::string& ca_key);
/// Returns the secret in the contents of a gate.key, or an empty string if there is none.
std::string find_signing_secret(std::string_view key_file);
/// Returns the secret in the file that `signing_secret_file` names: its line as in gate.key if it has one, and
/// otherwise its first line. Fails if the file cannot be read or the secret is too short.
Result<std::string> read_signing_secret(const std::string& path);

}  // namespace raftd::conf
