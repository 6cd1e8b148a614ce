// POST /v1/appends, which carries independent appends. Each item is authorized, charged and executed as a POST
// /v1/records of its own, and only the HTTP request is shared. No item starts before the framing of the entire body
// has been checked, so any status other than 200 means that nothing was submitted. Single-threaded.
//
// Read next: gateway/api/append_list.h (the framing) and append_handler.cpp.
#pragma once

#include "gateway/http/middleware.h"

namespace raftd::gateway {

/// Creates the handler for POST /v1/appends. `middleware` has admitted the request under the name `caller`.
HandlerPtr make_append_list_handler(Context& context, Middleware& middleware, io::HttpId id,
                                    const ParsedRequest& parsed, const io::HttpRequest& request,
                                    const std::string& caller);

}  // namespace raftd::gateway
