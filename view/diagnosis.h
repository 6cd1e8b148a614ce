// Why a cluster, or one of its records, isn't as it should be, and the step that helps.
#pragma once

#include <map>
#include <string>
#include <vector>

#include "view/cluster.h"

namespace raftd::view {

/// One reason.
struct Finding {
    std::string cause;   // a stable word, e.g. "no_quorum"
    std::string member;  // whom it is about; empty: the cluster
    std::string what, hint;
    bool blocks = false;  // nothing is committed while it lasts
};

/// How a daemon ended, as its log says.
struct Ending {
    std::string why;   // empty: it was asked to stop, runs, or said nothing
    std::string hint;  // its own, when it had one
};
/// What is known on this machine of members that don't answer.
struct LastWords {
    bool here = false;  // its folder is on this machine
    bool runs = false;  // a process holds its lock
    Ending ending;
    std::string data_dir{};
    std::string
        client{};  // its address as it says itself, asked by a way that needs none; empty: it is silent
    bool has_data = true;  // something is in data_dir
};

/// The start of MemberView::failure if the member's host name has no known address.
inline constexpr std::string_view kUnresolved = "its name can't be resolved";
/// What helps if another cluster answers at every address.
inline constexpr const char* kCorrectId = "correct the id in cluster.toml, or the addresses";
/// Whether it showed a certificate to a member that runs without.
bool lacks_tls(std::string_view failure);
/// What helps a client that isn't let in, by what became of its attempt: it has no certificate, or one that
/// isn't taken, or one where there are none.
std::string way_in(std::string_view failure);

/// Most important first. `words`: by member's name. `lsn`: also why that record isn't committed; 0: in
/// general.
std::vector<Finding> diagnose(const ClusterView& view, const std::map<std::string, LastWords>& words,
                              uint64_t lsn);
/// As `raftctl why -o json` prints it.
Json json_of(const ClusterView& view, const std::vector<Finding>& findings);

}  // namespace raftd::view
