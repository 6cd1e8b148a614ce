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
/// A file whose writers are invisible counts as complete once it has not changed for this long.
constexpr int64_t kSettledFileSeconds = 3600;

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

/// Returns the current command, changed to resume and to read standard input instead of `path`.
std::string command_to_resume_from_pipe(const Context& context, const AppendFlags& options, const std::string& path) {
    Context changed = context;
    std::vector<std::string>& words = changed.arguments;
    for (size_t i = 1; i < words.size(); ++i) {
        if (words[i] == "--file=" + path) words[i] = "--file=-";
        if (words[i] == path && words[i - 1] == "--file") words[i] = "-";
    }
    return options.resume ? command_line(changed) : command_line_with_flag(changed, {"--resume"});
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

bool InputFile::can_grow() const {
    struct stat st {};
    return ::fstat(fd_, &st) == 0 && S_ISREG(st.st_mode) && (::fcntl(fd_, F_GETFL) & O_ACCMODE) == O_RDONLY;
}

Writer InputFile::find_writer(WallTime now) const {
    return find_writer(now, static_cast<uint64_t>(::lseek(fd_, 0, SEEK_CUR)));
}

Writer InputFile::find_writer(WallTime now, uint64_t end) const {
    // Linux grants a read lease only if there is no writer. A writer that arrives before the lease is released causes a
    // signal, which must be one that is ignored.
    ::fcntl(fd_, F_SETSIG, SIGURG);
    const bool has_lease = ::fcntl(fd_, F_SETLEASE, F_RDLCK) == 0;
    if (!has_lease && errno == EAGAIN) return Writer::present;
    ::fcntl(fd_, F_SETLEASE, F_UNLCK);

    struct stat st {};
    if (::fstat(fd_, &st) != 0) return Writer::unknown;
    if (static_cast<uint64_t>(st.st_size) > end) return Writer::present;

    // Any other failure says nothing about writers: only a file's owner gets a lease, and some file systems have none.
    return has_lease || st.st_mtime < unix_ms(now) / 1000 - kSettledFileSeconds ? Writer::none : Writer::unknown;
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

Error unfinished_input_error(const Context& context, const AppendFlags& options, const UnfinishedInput& input) {
    const std::string& path = input.path;
    const std::string source = is_regular_input(path) ? "cat " + shell_quote(path) : "cat";
    const std::string resume = command_to_resume_from_pipe(context, options, path);
    const char* cause = input.writer == Writer::unknown
                            ? " (the file has changed within an hour, and this user cannot see its writers)"
                            : "";

    if (!input.has_open_record && input.writer == Writer::present)
        return error(Errc::bad_input, path + " is still being written, so it was not appended",
                     "repeat the command once the writer has closed the file");
    if (!input.has_open_record)
        return error(Errc::bad_input, fmt::format("{} may be unfinished, so it was not appended{}", path, cause),
                     fmt::format("once the file is complete, run: {} | {}", source, resume));

    const bool is_lines = options.format().framing == Framing::lines;
    const char* unit = is_lines ? "line" : "record";
    const char* delimiter = is_lines ? "newline" : "NUL byte";
    const char* printer = is_lines ? "echo" : "printf '\\0'";
    const bool can_edit = is_regular_input(path) && ::access(path.c_str(), W_OK) == 0 && !options.is_one_unit();
    const std::string command = can_edit ? fmt::format("{} >> {}", printer, shell_quote(path))
                                         : fmt::format("{{ {}; {}; }} | {}", source, printer, resume);

    return error(Errc::bad_input,
                 fmt::format("the last {} of {} does not end with a {}, so it may be unfinished and was not appended{}",
                             unit, path == "-" ? "standard input" : path, delimiter, cause),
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
