// Classifies errno values and gives the remedy for each. Alarms, exit reasons and raftctl's errors all take their
// advice from here, so that only a lack of space is ever called a full disk. Any thread may call these functions.
#pragma once

#include <cerrno>
#include <string>
#include <string_view>

namespace raftd {

/// Returns true if deleting files can resolve the errno value `error_number`.
constexpr bool is_out_of_space(int error_number) { return error_number == ENOSPC || error_number == EDQUOT; }
/// Returns true if the errno value `error_number` means that the device or its file system has stopped working.
bool is_disk_failure(int error_number);

/// Returns the published form of an errno value, such as "EROFS: Read-only file system", or an empty string for 0.
std::string format_errno(int error_number);
/// Returns the errno value whose published form is `text`, or 0 if there is none.
int parse_errno(std::string_view text);

/// Returns what a user can do about the errno value `error_number`, or an empty string if that depends on the call.
std::string_view errno_remedy(int error_number);

/// The last resort for a caller that does not know whether the disk has the only copy of a record.
inline constexpr std::string_view kKeepDiskRemedy =
    "keep it; if the other members have a leader, mount an empty disk in its place and run raftctl member replace "
    "NAME --local; otherwise, run raftctl why";
/// Returns the steps that make the member NAME work again after the errno value `error_number`, or an empty string if
/// errno_remedy() has no advice. `last_resort` says what to do if a failed disk cannot be repaired.
std::string member_remedy(int error_number, std::string_view last_resort = kKeepDiskRemedy);

}  // namespace raftd
