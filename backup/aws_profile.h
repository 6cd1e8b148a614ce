// Selects the AWS profile, the region and the endpoints from the environment and the AWS files. The result is that of
// botocore and the AWS CLI, or an error, because anything else could use an identity or a server that the operator did
// not choose. No error quotes a file's content. All calls block. Read next: backup/s3_credentials.h.
#pragma once

#include "backup/aws_ini.h"

namespace raftd::backup {

/// Returns the value of the environment variable `name`, or `fallback` if the variable is unset or blank.
std::string variable_or(const char* name, const std::string& fallback = {});
/// Returns `path` with the environment variables ($NAME or ${NAME}) and a leading ~ or ~USER expanded, if they exist.
std::string expand_aws_path(const std::string& path);

/// The settings of one profile. A nested setting has a name such as s3.addressing_style.
struct AwsProfile {
    std::string name;
    AwsSettings credentials{}, config{};  // from the credentials file and from the configuration file
    AwsSettings services{};               // from the section that the setting `services` names

    /// Returns the value of `setting`, or an empty string. The credentials file takes precedence.
    std::string operator[](const std::string& setting) const;
};

/// Reads the profile that the environment selects. Errors: bad_input, also if a variable names a profile or a file that
/// yields nothing.
Result<AwsProfile> read_aws_profile();
/// Returns the region that the environment or `profile` selects, which is us-east-1 by default.
std::string find_aws_region(const AwsProfile& profile);
/// Returns the URL that `variable`, AWS_ENDPOINT_URL or `profile` sets for `service`, or "". Errors: bad_input.
Result<std::string> find_custom_endpoint(const std::string& service, const char* variable, const AwsProfile& profile);
/// Returns the URL of Amazon's own `service`, such as s3, in `region`.
std::string aws_endpoint(const char* service, const std::string& region);

}  // namespace raftd::backup
