#include "cli/records/input_files.h"

#include <fcntl.h>
#include <sys/stat.h>
#include <termios.h>
#include <unistd.h>

#include <cerrno>
#include <csignal>

#include "base/format.h"

namespace raftd::cli {
namespace {

constexpr size_t kInputBufferBytes = 256u << 10;

/// Fails if `fd` is a terminal that may have dropped the end of `chunk`, the result of one read. Then also discards the
/// terminal's pending input, which the shell would otherwise run.
Result<void> check_terminal_input(int fd, std::string_view chunk) {
    // While Linux edits lines, each read returns one line, and the bytes beyond this length are dropped in silence.
    constexpr size_t kTerminalLineBytes = 4095;
    if (chunk.ends_with('\n')) chunk.remove_suffix(1);
    termios settings{};
    if (chunk.size() < kTerminalLineBytes || ::tcgetattr(fd, &settings) != 0) return {};
    if ((settings.c_lflag & ICANON) == 0) return {};

    ::tcflush(fd, TCIFLUSH);
    return error(
        Errc::bad_input,
        fmt::format("the terminal cuts lines off after {} bytes, so this line was not appended", kTerminalLineBytes),
        "save long records in a file, and run raftctl append --file FILE");
}

}  // namespace

InputFile::~InputFile() {
    if (path_ != "-" && fd_ >= 0) ::close(fd_);
}

Result<void> InputFile::open() {
    fd_ = path_ == "-" ? STDIN_FILENO : ::open(path_.c_str(), O_RDONLY | O_CLOEXEC);
    if (fd_ < 0) return os_error(Errc::bad_input, "cannot read " + path_, errno);
    buffer_.resize(kInputBufferBytes);
    return {};
}

Result<ByteView> InputFile::read() {
    const ssize_t count = ::read(fd_, buffer_.data(), buffer_.size());
    if (count < 0 && (errno == EINTR || errno == EAGAIN)) return ByteView();
    if (count < 0) return os_error(Errc::bad_input, "cannot read " + name(), errno);
    has_ended_ = count == 0;

    const std::string_view chunk(buffer_.data(), static_cast<size_t>(count));
    TRY_VOID(check_terminal_input(fd_, chunk));
    return as_bytes(chunk);
}

bool InputFile::is_being_written() const {
    // Linux grants the file's owner a read lease only if there is no writer. A writer that arrives before the lease is
    // released causes a signal, which must be one that is ignored.
    ::fcntl(fd_, F_SETSIG, SIGURG);
    if (::fcntl(fd_, F_SETLEASE, F_RDLCK) != 0 && errno == EAGAIN) return true;
    ::fcntl(fd_, F_SETLEASE, F_UNLCK);

    struct stat st {};
    return ::fstat(fd_, &st) == 0 && st.st_size > ::lseek(fd_, 0, SEEK_CUR);
}

Result<ByteView> InputFile::read_at(uint64_t offset, uint64_t bytes_max) {
    const ssize_t count = ::pread(fd_, buffer_.data(), std::min(buffer_.size(), bytes_max), static_cast<off_t>(offset));
    if (count < 0) return os_error(Errc::bad_input, "cannot read " + name(), errno);
    return as_bytes(std::string_view(buffer_.data(), static_cast<size_t>(count)));
}

bool is_regular_input(const std::string& path) {
    struct stat st {};
    return path != "-" && ::stat(path.c_str(), &st) == 0 && S_ISREG(st.st_mode);
}

Result<uint64_t> total_input_bytes(const std::vector<std::string>& files) {
    uint64_t bytes = 0;
    bool is_size_known = true;
    for (const std::string& file : files) {
        struct stat st {};
        if (file == "-") {
            is_size_known = false;
            continue;
        }

        const bool is_readable = ::access(file.c_str(), R_OK) == 0 && ::stat(file.c_str(), &st) == 0;
        if (!is_readable || S_ISDIR(st.st_mode))
            return os_error(Errc::bad_input, "cannot read " + file, is_readable ? EISDIR : errno,
                            "specify a readable file, or - for standard input");

        is_size_known &= S_ISREG(st.st_mode);
        bytes += static_cast<uint64_t>(st.st_size);
    }
    return is_size_known ? bytes : 0;
}

Error unfinished_record_error(const std::string& path, Framing framing) {
    const bool is_lines = framing == Framing::lines;
    const std::string unit = is_lines ? "line" : "record";
    const std::string delimiter = is_lines ? "newline" : "NUL byte";
    const std::string writer = is_lines ? "echo" : "printf '\\0'";
    const std::string command = path == "-" ? fmt::format("{{ cat; {}; }} | raftctl append ...", writer)
                                            : fmt::format("{} >> {}", writer, shell_quote(path));

    return error(Errc::bad_input,
                 fmt::format("the last {} of {} does not end with a {}, so it may be unfinished and was not appended",
                             unit, path == "-" ? "standard input" : path, delimiter),
                 fmt::format("repeat the command once the {} is finished; if it already is, add the {}: {}", unit,
                             delimiter, command));
}

void warn_if_record_is_filename(const Context& context, const std::vector<std::string>& records) {
    for (const std::string& record : records) {
        if (!is_regular_input(record)) continue;
        print_note(context, fmt::format("appended the file name {}, not the file's contents", record));
        return print_hint(context, "raftctl append --file " + shell_quote(record));
    }
}

}  // namespace raftd::cli
