// What a listener has decided about a caller that presents no credential. Every accepted connection carries this
// decision, and the default value grants nothing, so code that forgets to pass it on locks callers out instead of
// letting them in. lib/io/asio/access_check.h takes the decision.
#pragma once

#include <string>

#include "base/principal.h"

namespace raftd::io {

/// Whether a caller has all permissions without a certificate or a token. A listener with TLS admits nobody this way.
struct Admission {
    bool is_granted = false;
    /// Explains to a refused caller which setting would admit it. The text follows the server's name or address.
    std::string refusal = {};
    std::string hint = {};  // what a refused caller can do, which depends on the reason

    Permissions permissions() const { return is_granted ? Permissions::all() : Permissions(); }
};

}  // namespace raftd::io
