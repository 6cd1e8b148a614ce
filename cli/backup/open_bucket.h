// Opens an S3 location for a command. The bucket obeys raftctl's signals, and keeps its watchdog satisfied.
#pragma once

#include "backup/s3_bucket.h"

namespace raftd::cli {

/// Returns this process as a bucket sees it. Once is_interrupted(), a bucket's calls fail until clear_interrupt().
backup::S3Process& this_s3_process();

/// Calls backup::open_s3_bucket() for this process.
Result<std::unique_ptr<backup::Bucket>> open_bucket(std::string_view location, Duration timeout,
                                                    backup::S3Storage storage = {});

}  // namespace raftd::cli
