// What the HTTP and Kafka listeners need in order to authenticate their callers.
#pragma once

#include "conf/tokens.h"

namespace raftd::gateway {

/// The identity and the tokens with which a gateway that uses TLS authorizes requests.
struct AuthConfig {
    /// The gateway's own identity. Members see only this identity, so its permissions limit every caller.
    Principal self;
    /// The valid bearer tokens. If this is an error, the file is unreadable and no token is accepted.
    Result<conf::Tokens> tokens = conf::Tokens();
};

}  // namespace raftd::gateway
