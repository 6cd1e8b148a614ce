// Opens and reads the input of `raftctl append`.
#pragma once

#include <string>
#include <vector>

#include "base/time_types.h"
#include "cli/records/append_flags.h"

namespace raftd::cli {

/// Whether a process may continue a file.
enum class Writer : uint8_t {
    none,
    present,  // the file is open for writing, or has grown
    unknown,  // the file has changed recently, and the kernel does not tell this process whether it is still open
};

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
    /// Returns whether a regular file, which has ended, may be continued.
    Writer find_writer(WallTime now) const;
    /// Like find_writer(), for an input that read_at() has read up to the offset `end`.
    Writer find_writer(WallTime now, uint64_t end) const;
    /// Returns true for a regular file, unless this process has inherited it from its writer, as a temporary file.
    bool can_grow() const;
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

/// An input whose end is held back, because it may be unfinished.
struct UnfinishedInput {
    std::string path;  // "-" for standard input
    Writer writer = Writer::none;
    bool has_open_record = false;  // see RecordDecoder::has_open_record()
};
/// Returns the error for `input`, whose hint tells how to append it if it is complete.
Error unfinished_input_error(const Context& context, const AppendFlags& options, const UnfinishedInput& input);
/// Prints a hint about --file if one of `records` is the name of an existing file. Users may expect `raftctl
/// append f.txt` to append the file's contents.
void warn_if_record_is_filename(const Context& context, const std::vector<std::string>& records);

}  // namespace raftd::cli
