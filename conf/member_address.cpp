#include "conf/member_address.h"

#include <arpa/inet.h>

#include <cstring>

#include "base/format.h"
#include "conf/units.h"

namespace raftd::conf {
namespace {

/// Returns the kind of address that `host` is if no client can connect to it, and nullptr otherwise.
const char* find_unusable_kind(const std::string& host) {
    in_addr v4{};
    if (in6_addr v6{}; inet_pton(AF_INET6, host.c_str(), &v6) == 1) {
        if (IN6_IS_ADDR_UNSPECIFIED(&v6)) return "a wildcard address";
        if (IN6_IS_ADDR_MULTICAST(&v6)) return "a multicast address";
        if (IN6_IS_ADDR_LINKLOCAL(&v6)) return "a link-local address";
        if (!IN6_IS_ADDR_V4MAPPED(&v6)) return nullptr;
        std::memcpy(&v4, &v6.s6_addr[12], sizeof v4);
    } else if (inet_aton(host.c_str(), &v4) == 0) {  // like the resolver, accepts short forms such as `0`
        return nullptr;
    }

    const uint32_t number = ntohl(v4.s_addr);
    if (number == INADDR_ANY) return "a wildcard address";
    if (number == INADDR_BROADCAST) return "the broadcast address";
    return IN_MULTICAST(number) ? "a multicast address" : nullptr;
}

}  // namespace

Result<void> check_member_address(std::string_view member, const std::string& address) {
    const std::optional<HostPort> parsed = parse_host_port(address);
    const char* kind = parsed ? find_unusable_kind(parsed->host) : nullptr;
    if (kind == nullptr) return {};
    return error(
        Errc::bad_input,
        fmt::format("other machines cannot connect to {} at {}: {} is {}", member, address, parsed->host, kind),
        "use the machine's own address or host name; to listen on all interfaces, also set peer and client "
        "to 0.0.0.0:PORT under [listen] in the member's raftd.toml");
}

}  // namespace raftd::conf
