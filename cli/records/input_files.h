// Opens and reads the input of `raftctl append`.
#pragma once

#include <string>
#include <vector>

#include "cli/framework/command.h"
#include "view/records.h"

namespace raftd::cli {

/// A file, or standard input if the path is "-". All errors have the code `bad_input`.
class InputFile {
public:
    explicit InputFile(std::string path) : path_(std::move(path)) {}
    ~InputFile();
    InputFile(const InputFile&) = delete;
    InputFile& operator=(const InputFile&) = delete;

    Result<void> open();
    int fd() const { return fd_; }
    /// Returns the name for messages.
    std::string name() const { return path_ == "-" ? "standard input" : path_; }

    /// Returns the result of one read, which may be empty and is valid until the next. Fails if a terminal may have
    /// dropped the end of a line.
    Result<ByteView> read();
    /// Returns true once read() has reached the end.
    bool has_ended() const { return has_ended_; }
    /// Returns true if a regular file, which has ended, has grown since, or if it is known to be open for writing.
    bool is_being_written() const;
    /// Returns up to `bytes_max` bytes of a regular file from `offset` on, without affecting the position of read().
    Result<ByteView> read_at(uint64_t offset, uint64_t bytes_max);

private:
    std::string path_, buffer_;
    int fd_ = -1;
    bool has_ended_ = false;
};

/// Returns true if `path` names a regular file, which can be read more than once. "-" names none.
bool is_regular_input(const std::string& path);
/// Returns the total size of `files` in bytes, or 0 if any is standard input ("-") or not a regular file.
/// Returns a `bad_input` error if a file is unreadable or is a directory, so that the command can fail before
/// appending anything.
Result<uint64_t> total_input_bytes(const std::vector<std::string>& files);
/// Returns the error for input that ends without the delimiter of its last record, which is therefore held back.
/// `path` is the input file, or "-" for standard input.
Error unfinished_record_error(const std::string& path, Framing framing);
/// Prints a hint about --file if one of `records` is the name of an existing file. Users may expect `raftctl
/// append f.txt` to append the file's contents.
void warn_if_record_is_filename(const Context& context, const std::vector<std::string>& records);

}  // namespace raftd::cli
