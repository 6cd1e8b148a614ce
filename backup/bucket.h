// The operations that a backup needs from an object store. See backup/s3_bucket.h for the implementation.
//
// The store may be weak: a request that has failed can still take effect at any later time, and a listing can omit
// objects. Success proves nothing until the object has been read back. No operation is conditional.
// All calls block. Not thread-safe.
#pragma once

#include <functional>
#include <optional>
#include <span>
#include <string>
#include <vector>

#include "base/result.h"

namespace raftd::backup {

/// Returns true if `location` has the form of an S3 location rather than that of a path.
inline bool is_bucket_location(std::string_view location) { return location.starts_with("s3://"); }

/// The name of an object, relative to the bucket's prefix, and its size.
struct ObjectInfo {
    std::string name;
    uint64_t bytes = 0;
    /// A listing sets this to the storage class of a *cold* object, which cannot be read directly. Refers to a literal.
    std::string_view cold_class{};
};

/// The hint for an error about a cold object.
inline constexpr const char* kColdObjectHint =
    "exclude the prefix from lifecycle rules and archive tiers; then copy the objects back to the class STANDARD with "
    "an S3 client, or save to a new prefix";

/// The objects under one prefix of a bucket. A call with several objects processes them in parallel, and may have
/// processed any of them if it fails.
///
/// Errors of all calls: unavailable if a later attempt may succeed; denied; failed if the command was interrupted;
/// bad_input if the bucket does not exist or the server rejects the request for another reason.
class Bucket {
public:
    /// The content of an object that is about to be stored.
    struct Upload {
        std::string name, content;
    };

    virtual ~Bucket() = default;
    /// Returns the bucket's location without a trailing slash, such as s3://BUCKET/PREFIX.
    virtual const std::string& location() const = 0;
    /// Returns location() together with the server, so that it differs from the same location on another server.
    virtual std::string full_location() const { return location(); }
    /// Stores each object atomically. Replaces an object with the same name, unless the bucket forbids that, which
    /// is an error only if the content differs.
    virtual Result<void> put(std::span<const Upload> objects) = 0;
    /// Returns the range of the first ObjectInfo::bytes bytes of each object, in the order of `objects`. The result is
    /// shorter for a shorter object, and std::nullopt for an object that does not exist.
    virtual Result<std::vector<std::optional<std::string>>> get(std::span<const ObjectInfo> objects) = 0;
    /// Calls `visit` for the objects whose names start with `directory` and sort after `directory` + `after`, until
    /// `visit` returns false. The objects come in any order, and may be repeated. `visit` may call the bucket.
    virtual Result<void> list(std::string_view directory, std::string_view after,
                              const std::function<bool(ObjectInfo)>& visit) = 0;
    /// Deletes the objects. An object that does not exist is not an error.
    virtual Result<void> remove(std::span<const std::string> names) = 0;
};

}  // namespace raftd::backup
