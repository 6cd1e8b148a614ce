#include "backup/altered_backup.h"

#include "backup/tar.h"
#include "base/format.h"
#include "base/layout.h"
#include "base/shell_quote.h"
#include "snapshot/archive.h"

namespace raftd::backup {
namespace {

using namespace std::string_view_literals;

/// A format in which a backup may be wrapped, the bytes with which it starts, and the command that unwraps it.
struct Wrapper {
    std::string_view magic, description, command;
};
constexpr Wrapper kWrappers[] = {
    {"\x1f\x8b", "compressed with gzip", "gzip -dc"},
    {"\x28\xb5\x2f\xfd", "compressed with zstd", "zstd -dc"},
    {"\xfd\x37zXZ\0"sv, "compressed with xz", "xz -dc"},
    {"BZh", "compressed with bzip2", "bzip2 -dc"},
    {"\x04\x22\x4d\x18", "compressed with lz4", "lz4 -dc"},
    {"PK\x03\x04", "a zip file", "unzip -p"},
    {"age-encryption.org/", "encrypted with age", "age -d -i KEY"},
    {"-----BEGIN PGP MESSAGE", "encrypted with gpg", "gpg -d"},
};

constexpr std::string_view kFirstFileName = "CURRENT\0"sv;
constexpr size_t kTarMagicOffset = 257;

/// Returns a hint that restores the original from `path` with the filter `command`.
std::string format_filter_hint(const std::string& path, std::string_view command) {
    if (path == kStdinPath) return fmt::format("pipe the input through {}", command);
    return fmt::format("{} {} >{}", command, shell_quote(path), shell_quote(path + ".fixed.tar"));
}

/// Returns the offset of the header with which `snapshot save` starts a backup, or std::nullopt.
std::optional<size_t> find_backup_start(std::string_view bytes) {
    for (size_t at = bytes.find(kFirstFileName); at != bytes.npos; at = bytes.find(kFirstFileName, at + 1))
        if (at + kTarBlockBytes <= bytes.size() && bytes.substr(at + kTarMagicOffset).starts_with("ustar")) return at;
    return std::nullopt;
}

/// Returns true if the single line of CURRENT, which follows the first header, has gained a carriage return.
bool has_converted_line_ends(std::string_view backup) {
    const std::string_view current = backup.substr(kTarBlockBytes, kTarBlockBytes);
    return current.find("\r\n\0"sv) != current.npos;
}

}  // namespace

std::optional<Error> explain_altered_start(const std::string& path, std::string_view start) {
    if (start.empty())
        return error(Errc::bad_input, path + " is empty",
                     "check whether the command that wrote or copied it has failed");

    // A single archive of the log is compressed too, but decompressing it would not yield a backup.
    if (snapshot::is_archive_name(path.substr(path.rfind('/') + 1))) return std::nullopt;
    for (const Wrapper& wrapper : kWrappers)
        if (start.starts_with(wrapper.magic))
            return error(Errc::bad_input,
                         fmt::format("{} is {}, but a backup must be a plain tar file", path, wrapper.description),
                         format_filter_hint(path, wrapper.command));

    // The conversion replaces bytes that are not text, so it cannot be undone.
    if (start.starts_with("\xff\xfe"))
        return error(Errc::bad_input, path + " was converted to UTF-16 text, as `>` does in Windows PowerShell",
                     "save the backup again, with raftctl snapshot save FILE or from another shell");

    const std::optional<size_t> offset = find_backup_start(start);
    if (!offset) return std::nullopt;
    if (has_converted_line_ends(start.substr(*offset)))
        return error(
            Errc::damaged,
            path + " is a backup whose line ends were converted to CR LF, as by a terminal or a transfer in text mode",
            "copy or save it again in binary mode, and without -t for ssh, docker or kubectl");
    // A tar file may start with another entry than CURRENT, such as a pax header. The reader judges those entries.
    if (start.substr(kTarMagicOffset).starts_with("ustar")) return std::nullopt;
    return error(Errc::bad_input,
                 fmt::format("{} has {} bytes of other data, such as messages, before the backup", path, *offset),
                 format_filter_hint(path, fmt::format("tail -c +{}", *offset + 1)));
}

std::optional<Error> explain_altered_start(io::Files& files, const std::string& path) {
    const io::ScopedFile file(files, path, io::OpenMode::read);
    if (!file) return std::nullopt;

    std::vector<std::byte> start(kExaminedBytes);
    const io::FileResult result = files.read(file.id(), 0, start);
    if (result.error != 0) return std::nullopt;
    return explain_altered_start(path, as_text(ByteView(start).first(result.bytes)));
}

Error trailing_data_error(const std::string& path, uint64_t end, std::string_view rest) {
    // Ignoring the rest could restore old data in silence, because `>>` puts the newer backup last.
    if (const std::optional<size_t> next = find_backup_start(rest))
        return error_in_file(
            Errc::damaged, {path, end, "the backup ends here, and another backup was appended to it"},
            "to get the later backup: " + format_filter_hint(path, fmt::format("tail -c +{}", end + *next + 1)));
    return error_in_file(Errc::damaged, {path, end, "the backup ends here, but other data follows, such as messages"},
                         format_filter_hint(path, fmt::format("head -c {}", end)));
}

Result<void> check_not_unpacked(io::Files& files, const std::string& dir) {
    const auto has = [&](std::string_view name) {
        return static_cast<bool>(io::ScopedFile(files, layout::join(dir, name), io::OpenMode::read));
    };

    // A backup directory and a member's snapshot directory have the same files.
    if (!has(layout::kCurrentFile) || has("BACKUP") || has(layout::identity_file(".."))) return {};
    return error(Errc::bad_input, dir + " has the unpacked files of a backup, which can be read only as a tar file",
                 std::string("use the original file; ") + kRepackHint);
}

Error with_upgrade_hint(Error failure) {
    if (failure.code == Errc::too_new && failure.reason != Reason::too_old)
        failure.hint = "upgrade raftctl to the version that wrote this data, or to a later one";
    return failure;
}

}  // namespace raftd::backup
