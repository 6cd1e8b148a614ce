// The origin of a web page (RFC 6454), in the one spelling that browsers send in the header `Origin`. Settings and
// other headers are converted to that spelling before they are compared with it. The function is pure.
//
// Read next: gateway/http/auth.h.
#pragma once

#include <optional>
#include <string>
#include <string_view>

namespace raftd::conf {

/// Returns `SCHEME://HOST[:PORT]` in lower case, with an IPv6 address in its shortest form, and without the default
/// port of http or https. Returns std::nullopt if no browser could send `text` in any spelling.
std::optional<std::string> canonical_origin(std::string_view text);

}  // namespace raftd::conf
