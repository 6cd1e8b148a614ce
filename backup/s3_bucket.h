// Implements Bucket for Amazon S3 and compatible servers, with libcurl. The credentials, the region and the endpoint
// come from the standard AWS environment variables and files. Read next: backup/s3_protocol.h.
#pragma once

#include <algorithm>
#include <memory>

#include "backup/bucket.h"
#include "backup/s3_process.h"
#include "raftd/instant.h"

namespace raftd::backup {

/// The time limits of each call of an S3 bucket.
struct S3Timeouts {
    Duration stall{};        // An attempt fails if it transfers almost nothing for this long.
    Duration retry{};        // A call stops retrying if no request has succeeded for this long.
    Duration credentials{};  // An attempt to obtain credentials fails after this long.

    /// Returns the limits for a user who waits for `timeout` without progress.
    static S3Timeouts from_timeout(Duration timeout) {
        timeout = std::min(timeout, seconds(86'400));  // libcurl rejects much longer limits
        return {timeout, timeout + timeout / 2, std::max(timeout * 2, seconds(20))};
    }
};

/// How the server stores new objects. An empty field selects the bucket's default.
struct S3Storage {
    std::string encryption{}, kms_key{}, storage_class{};
    bool operator==(const S3Storage&) const = default;
};

/// Returns the objects at `location`, which has the form s3://BUCKET or s3://BUCKET/PREFIX. Sends no request to S3.
/// Errors: bad_input if the location or a setting is invalid, if no credentials are configured, or without libcurl.
///
/// Each call of the bucket refreshes credentials that expire soon, and retries timeouts, server errors and failures to
/// obtain credentials. If the server rejects the credentials, the call obtains them again, and retries once if they
/// have changed. All calls fail while `process` is interrupted. `process` must outlive the bucket.
///
/// If `storage` requests encryption, nothing is uploaded until the server has confirmed it for a test object. An upload
/// without that confirmation fails and repeats the test, and get() returns its objects as empty until they are
/// uploaded again.
Result<std::unique_ptr<Bucket>> open_s3_bucket(S3Process& process, std::string_view location, S3Storage storage,
                                               S3Timeouts timeouts);

}  // namespace raftd::backup
