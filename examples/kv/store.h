// The key-value state machine. It does not depend on the log, a clock or the network, so the same sequence of
// commands produces the same state in every kvd.
#pragma once

#include <map>

#include "kv/command.h"

namespace kv {

/// An in-memory map from keys to JSON values.
class Store {
public:
    /// Applies `command` and returns its response: {"ok":true,"value":...} with the key's resulting value, or
    /// {"ok":false} if a cas did not match.
    Json apply(const Command& command);
    /// Returns the response to a get command for `key`. The value is null if the key does not exist.
    Json get(const std::string& key) const;
    size_t size() const { return values_.size(); }

    /// Serializes the entire state as a checkpoint.
    std::string save() const;
    /// Restores a store from the output of save(). Errors: damaged, too_new.
    static raftd::Result<Store> load(std::string_view text);

private:
    std::map<std::string, Json> values_;
};

}  // namespace kv
