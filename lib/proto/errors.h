// Conversion between Error and its protobuf form in control responses.
#pragma once

#include "base/result.h"
#include "proto/control.pb.h"

namespace raftd {

/// Returns an Error with the code, reason, message and hint of `encoded`.
inline Error decode_error(const pb::Error& encoded) {
    return error(static_cast<Errc>(encoded.code()), static_cast<Reason>(encoded.reason()), encoded.message(),
                 encoded.hint());
}

/// Copies the code, reason, message and hint of `from` into `to`.
inline void encode_error(const Error& from, pb::Error& to) {
    to.set_code(static_cast<uint32_t>(from.code));
    to.set_reason(static_cast<uint32_t>(from.reason));
    to.set_message(from.message);
    to.set_hint(from.hint);
}

}  // namespace raftd
