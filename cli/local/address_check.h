// Finds problems with the addresses that local members listen on, for `start`, `doctor` and `why`.
#pragma once

#include <vector>

#include "cli/local/local_member.h"

namespace raftd::cli {

/// A problem with an address on which a local member listens.
struct AddressProblem {
    enum class Kind : uint8_t {
        unresolved,  // the host name does not resolve, so the daemon waits at startup
        not_local,   // this machine does not have the address, so the daemon waits at startup
        loopback,    // the host name leads to a loopback address, so other machines cannot connect
    };
    Kind kind;
    std::string member, message, hint;
    bool is_harmless = false;  // for `loopback`: all members use loopback, so they still reach each other
};

/// Returns the block of `member` with the addresses that the member uses, which need not be those in `file` if that has
/// no `config_index`. The addresses are empty if only the member's log has them.
conf::MemberSpec predict_addresses(const conf::ClusterSpec& file, const LocalMember& member);

/// Checks the listen addresses of `members` and returns at most one problem for each member. Blocks while the
/// host names are looked up concurrently; each lookup times out after 2 s.
std::vector<AddressProblem> find_address_problems(const LocatedCluster& cluster,
                                                  const std::vector<LocalMember>& members);

}  // namespace raftd::cli
