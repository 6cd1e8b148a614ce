// Implements Bucket for Amazon S3 and compatible servers, with libcurl. The credentials, the region and the endpoint
// come from the standard AWS environment variables and files. Read next: cli/backup/s3_protocol.h.
#pragma once

#include <memory>

#include "cli/backup/bucket.h"
#include "raftd/instant.h"

namespace raftd::cli {

/// The time limits of each call of an S3 bucket.
struct S3Timeouts {
    Duration stall = seconds(8);   // An attempt fails if it transfers almost nothing for this long.
    Duration retry = seconds(15);  // A call stops retrying if no request has succeeded for this long.
};

/// Returns the objects at `location`, which has the form s3://BUCKET or s3://BUCKET/PREFIX. Sends no request. Errors:
/// bad_input if the location or the configuration is invalid, if there are no credentials, or if libcurl is missing.
///
/// Each call of the bucket retries timeouts and server errors. If the server rejects the credentials, the call reads
/// them again and retries if they have changed. After SIGINT or SIGTERM, all calls fail until clear_interrupt().
Result<std::unique_ptr<Bucket>> open_s3_bucket(std::string_view location, S3Timeouts timeouts = {});

}  // namespace raftd::cli
