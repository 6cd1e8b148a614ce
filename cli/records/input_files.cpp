#include "cli/records/input_files.h"

#include <sys/stat.h>
#include <termios.h>
#include <unistd.h>

#include <cerrno>

#include "base/format.h"

namespace raftd::cli {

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

void warn_if_record_is_filename(const Context& context, const std::vector<std::string>& records) {
    for (const std::string& record : records) {
        struct stat st {};
        if (::stat(record.c_str(), &st) != 0 || !S_ISREG(st.st_mode)) continue;
        print_note(context, fmt::format("appended the file name {}, not the file's contents", record));
        return print_hint(context, "raftctl append --file " + shell_quote(record));
    }
}

}  // namespace raftd::cli
