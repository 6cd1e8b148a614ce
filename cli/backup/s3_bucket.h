// Implements Bucket for Amazon S3 and compatible servers, with libcurl. The credentials, the region and the endpoint
// come from the standard AWS environment variables and files. Read next: cli/backup/s3_protocol.h.
#pragma once

#include <memory>

#include "cli/backup/bucket.h"
#include "raftd/instant.h"

namespace raftd::cli {

/// The time limits of each call of an S3 bucket.
struct S3Timeouts {
    Duration stall = seconds(8);            // An attempt fails if it transfers almost nothing for this long.
    Duration retry = seconds(15);           // A call stops retrying if no request has succeeded for this long.
    Duration after_interrupt = seconds(5);  // The limit for a call that starts after SIGINT or SIGTERM.
};

/// Returns the objects at `location`, which has the form s3://BUCKET or s3://BUCKET/PREFIX. Sends no request. Errors:
/// bad_input if the location or the configuration is invalid, if there are no credentials, or if libcurl is missing.
///
/// Each call of the bucket retries timeouts and server errors. If the server rejects the credentials, the call reads
/// them again and retries if they have changed. SIGINT and SIGTERM abort the call in progress. Later calls make one
/// attempt, so that a command can store its last objects.
Result<std::unique_ptr<Bucket>> open_s3_bucket(std::string_view location, S3Timeouts timeouts = {});

}  // namespace raftd::cli
