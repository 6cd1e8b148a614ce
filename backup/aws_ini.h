// Parses the configuration and credentials files of AWS. The syntax is that of Python's configparser, which botocore
// and the AWS CLI use. The INI libraries for C and C++ differ from it in continuation lines and comments, and would
// therefore read other settings from the same file. Pure. Read next: backup/aws_profile.h.
#pragma once

#include <map>
#include <string>
#include <vector>

#include "base/result.h"

namespace raftd::backup {

/// Settings by their names, which are in lowercase. A value has a newline before each continuation line.
using AwsSettings = std::map<std::string, std::string>;

struct AwsSection {
    std::string name;  // everything between the brackets
    AwsSettings settings{};
    bool operator==(const AwsSection&) const = default;
};

/// Returns `text` without leading and trailing white space.
std::string strip_blanks(std::string_view text);
/// Returns the sections of `text` in order. Each inherits the settings of the section DEFAULT, which is not returned.
/// Errors: bad_input, with a line number but without the line, which may have a secret.
Result<std::vector<AwsSection>> parse_aws_ini(std::string_view text);
/// Returns the `name = value` lines that are indented below a setting without a value, given that setting's `value`.
/// Returns std::nullopt if a line has another form.
std::optional<AwsSettings> parse_nested_settings(std::string_view value);
/// Splits the name of a section into words as a shell does. Returns no word if a quotation is incomplete.
std::vector<std::string> split_section_name(std::string_view name);

}  // namespace raftd::backup
