// The parts of the S3 client that do not use the network: the lookup of the configuration, request signatures, and the
// parsing of responses. The configuration follows the conventions of the AWS command line interface. No error contains
// credentials. Read next: backup/s3_bucket.cpp.
#pragma once

#include <map>

#include "backup/aws_profile.h"
#include "backup/bucket.h"

namespace raftd::backup {

/// An access key. `token` is empty unless the key is temporary.
struct S3Credentials {
    std::string id{}, secret{}, token{};
    int64_t expires_at_s = INT64_MAX;  // The unit is seconds since the Unix epoch.
    bool operator==(const S3Credentials&) const = default;
};

/// Everything that is needed to address the requests for one location.
struct S3Config {
    std::string location;      // The location of the backup has no trailing slash.
    std::string prefix;        // The prefix of all keys is empty or ends with a slash.
    std::string scheme, host;  // `host` can include the bucket's name and a port.
    std::string path;          // The bucket's path on `host` has no trailing slash.
    std::string region, ca_bundle;
};

/// Reads the configuration for `location` from the AWS_* environment variables and from the AWS credentials and
/// configuration files, in that order of precedence. Errors: bad_input.
Result<S3Config> load_s3_config(std::string_view location);

/// Percent-encodes all bytes of `text` except for the unreserved characters of RFC 3986 and the characters in `keep`.
std::string encode_uri(std::string_view text, std::string_view keep = {});

/// An HTTP request without its body.
struct S3RequestHead {
    std::string method;
    std::string path, query;                     // Both are percent-encoded. The query is sorted by parameter.
    std::map<std::string, std::string> headers;  // The names are in lowercase.
};

/// Adds the headers that let the server verify `body`: x-amz-content-sha256 and, for a PUT, content-md5.
void add_body_hashes(S3RequestHead& head, std::string_view body);
/// Returns the headers of `head` plus those that authenticate it with AWS Signature Version 4 at the time
/// `unix_seconds`. Requires: `head` has the header x-amz-content-sha256.
std::map<std::string, std::string> sign_s3_request(S3RequestHead head, const S3Config& config, const S3Credentials& key,
                                                   int64_t unix_seconds);

/// Returns the text of the first element `name` in `xml` with its character references replaced, or an empty string.
std::string xml_text(std::string_view xml, std::string_view name);

/// Returns true if a request that has failed with the HTTP `status` and the S3 error `code` may succeed later.
bool is_temporary_s3_error(long status, std::string_view code);

/// One response to ListObjectsV2.
struct S3Page {
    std::vector<ObjectInfo> objects;  // The objects are sorted, and their names are complete keys.
    std::string next_token;           // The token is empty on the last page.
};

/// Returns std::nullopt unless `xml` is a complete listing in which all keys start with `prefix`.
std::optional<S3Page> parse_s3_page(std::string_view xml, std::string_view prefix);

}  // namespace raftd::backup
