// Checks the input of `raftctl append`.
#pragma once

#include <string>
#include <vector>

#include "cli/framework/command.h"
#include "view/records.h"

namespace raftd::cli {

/// Returns the total size of `files` in bytes, or 0 if any is standard input ("-") or not a regular file.
/// Returns a `bad_input` error if a file is unreadable or is a directory, so that the command can fail before
/// appending anything.
Result<uint64_t> total_input_bytes(const std::vector<std::string>& files);
/// Returns the error for input that ends without the delimiter of its last record, which --resume therefore holds back.
/// `path` is the input file, or "-" for standard input.
Error unfinished_record_error(const std::string& path, Framing framing);
/// Fails with `bad_input` if `fd` is a terminal that may have dropped the end of `chunk`, the result of one read.
/// Then also discards the terminal's pending input, which the shell would otherwise run.
Result<void> check_terminal_input(int fd, std::string_view chunk);
/// Prints a hint about --file if one of `records` is the name of an existing file. Users may expect `raftctl
/// append f.txt` to append the file's contents.
void warn_if_record_is_filename(const Context& context, const std::vector<std::string>& records);

}  // namespace raftd::cli
