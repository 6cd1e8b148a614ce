// The rule for the addresses that a member publishes. Other members and clients connect to these addresses, so each one
// must identify a single machine.
#pragma once

#include <string>
#include <string_view>

#include "base/result.h"

namespace raftd::conf {

/// Fails with `bad_input` if the host of the HOST:PORT `address` is a wildcard, multicast or broadcast address, or a
/// link-local IPv6 address without a zone. Does not resolve names. `member` is the name to use in the message.
Result<void> check_member_address(std::string_view member, const std::string& address);

}  // namespace raftd::conf
