// Where the replicated state is kept between starts: a cache of (newest snapshot + the log above it), which
// may be deleted at any time. Called on Lane::state only, one call at a time. One suite of tests holds every
// implementation to this contract (tests/unit/snapshot/store_contract.h).
#pragma once

#include <functional>
#include <map>
#include <memory>
#include <optional>
#include <string>

#include "base/entry.h"
#include "base/result.h"

namespace raftd::snapshot {

/// Whose state it is, and up to where: written with every batch. A store that names another directory, or a
/// chain the log doesn't have, is thrown away and built again.
struct AppliedMarker {
    ClusterId cluster_id;
    Incarnation incarnation;
    LogPoint applied;
    bool operator==(const AppliedMarker&) const = default;
};

struct StoreBatch {
    std::map<std::string, std::optional<std::string>> keys;  // nothing: the key is removed
    AppliedMarker marker;
    /// One number for all of it: XXH3-64 over the applied entry, keys and values.
    uint64_t digest() const;
};

class Store {
public:
    virtual ~Store() = default;
    /// All of it or nothing, and never in another order than requested; not synced. Errors: io (full,
    /// broken): the store then holds what it held, and takes no more until it is opened again.
    virtual Result<void> write(const StoreBatch& batch) = 0;
    /// Makes durable what was written. Errors as write.
    virtual Result<void> flush() = 0;
    /// Of the last batch; nothing: empty.
    virtual Result<std::optional<AppliedMarker>> marker() const = 0;
    /// All keys in order, one consistent view, without the mark. Errors: damaged, io.
    virtual Result<void> for_each(
        const std::function<void(std::string_view key, std::string_view value)>& visit) const = 0;
};

/// Makes `content` all that the store holds; only what differs is written.
Result<void> replace_content(Store& store, const StoreBatch& content);

/// Makes stores of one member. Blocking: at a start, or in a job on Lane::state.
class StoreFactory {
public:
    virtual ~StoreFactory() = default;
    /// Opens what there is, or an empty one. Errors: damaged, io.
    virtual Result<std::unique_ptr<Store>> open() = 0;
    /// Removes it; an open store must be closed first. Errors: io.
    virtual Result<void> remove() = 0;
};

}  // namespace raftd::snapshot
