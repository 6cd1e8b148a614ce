// The keys `http` and `kafka` of cluster.toml, which configure the listeners of a member's gateway. Each is an address,
// "off", or absent. A member without `http` has no gateway, but gets one when it is added or replaced.
#pragma once

#include <string_view>

#include "conf/settings.h"

namespace raftd::conf {

/// The value of `http` that disables a member's gateway, and of `kafka` that disables its Kafka listener.
inline constexpr const char* kListenerOff = "off";

inline bool has_gateway(const MemberSpec& member) { return !member.http.empty() && member.http != kListenerOff; }
inline bool has_kafka_listener(const MemberSpec& member) {
    return !member.kafka.empty() && member.kafka != kListenerOff;
}

/// A key of cluster.toml that gives the address of one of a gateway's listeners. The cluster does not replicate these
/// addresses.
struct ListenerKey {
    std::string_view name;
    std::string MemberSpec::*address;

    /// Returns the member's value for this key, or "off" if the key is absent.
    std::string value_or_off(const MemberSpec& member) const {
        return (member.*address).empty() ? kListenerOff : member.*address;
    }
};
inline constexpr ListenerKey kHttpKey{"http", &MemberSpec::http}, kKafkaKey{"kafka", &MemberSpec::kafka};
inline constexpr ListenerKey kListenerKeys[] = {kHttpKey, kKafkaKey};

/// Copies each listener address that `from` specifies to `to`.
inline void copy_listeners(const MemberSpec& from, MemberSpec& to) {
    for (const ListenerKey& key : kListenerKeys)
        if (!(from.*key.address).empty()) to.*key.address = from.*key.address;
}

/// Returns true if listening on `host` means listening on all addresses of the machine.
inline bool is_wildcard_host(std::string_view host) { return host == "0.0.0.0" || host == "::"; }

}  // namespace raftd::conf
