// Checks the topics that the JSON lines of an input name, before `raftctl append` appends any of them.
//
// The cluster applies its own rules for names and permissions, through requests that only validate a creation. No topic
// is created, and the requests need no permission beyond that to append. Read next: input_validation.cpp.
#pragma once

#include <map>
#include <string>

#include "raftd/client.h"
#include "view/record_decoder.h"

namespace raftd::cli {

class InputTopics {
public:
    /// Notes the topic of `record`, if it has one. Fails if the input has more topics than any cluster can have.
    Result<void> add(const view::DecodedRecord& record);
    /// Fails if the client may not append to one of the topics, if the missing ones cannot be created, or if a record
    /// has a key for the bare name of a partitioned topic. Blocks for about two requests per 3.5 KB of names.
    Result<void> check(Client& client) const;

private:
    std::map<std::string, bool, std::less<>> has_bare_key_;  // by name; true if a record has a key, but no `@0`
};

}  // namespace raftd::cli
