#include "cli/local/bundle.h"

#include <algorithm>
#include <filesystem>
#include <fstream>

#include "base/format.h"
#include "base/layout.h"
#include "cli/files/owner.h"
#include "cli/local/systemd.h"

namespace raftd::cli {
namespace fs = std::filesystem;
namespace {

constexpr uint64_t kSettingsBytesMax = 256u << 10, kLogTailBytes = 1u << 20;
constexpr size_t kListedFilesMax = 10'000;  // reached at about 600 GiB with 64 MiB archives
constexpr size_t kBlackBoxesMax = 2;        // only the newest; each holds up to 16 MiB of events

/// Returns the last lines of a file, up to `bytes_max` bytes, or an empty string if the file is unreadable.
std::string read_file_tail(const std::string& path, uint64_t bytes_max) {
    std::error_code ec;
    if (!fs::is_regular_file(fs::symlink_status(path, ec)))
        return "";  // never read a symlink or FIFO that another user may have planted

    std::ifstream file(path, std::ios::binary | std::ios::ate);
    const auto size = static_cast<uint64_t>(std::max<std::streamoff>(file.tellg(), 0));
    if (!file || size == 0) return "";

    const uint64_t length = std::min(size, bytes_max);
    std::string text(length, '\0');
    file.seekg(static_cast<std::streamoff>(size - length));
    file.read(text.data(), static_cast<std::streamsize>(length));
    text.resize(static_cast<size_t>(file.gcount()));
    if (length < size) text.erase(0, text.find('\n') + 1);  // drop the partial first line
    return text;
}

/// Returns true for key files. They are omitted even from listings, so that nobody suspects a leaked key.
bool is_secret(const fs::path& path) { return path.filename() == "tls" || path.extension() == ".key"; }

/// Returns one line with the relative path and the size in bytes for each file below `dir`.
std::string list_file_sizes(const std::string& dir) {
    std::vector<std::string> lines;
    std::error_code ec;
    fs::recursive_directory_iterator it(dir, fs::directory_options::skip_permission_denied, ec), end;
    for (; !ec && it != end && lines.size() < kListedFilesMax; it.increment(ec)) {
        std::error_code entry_ec;  // a running daemon may delete files during the scan
        if (is_secret(it->path())) {
            it.disable_recursion_pending();
        } else if (it->is_regular_file(entry_ec)) {
            const uintmax_t bytes = it->file_size(entry_ec);
            if (!entry_ec) lines.push_back(it->path().lexically_relative(dir).string() + "  " + std::to_string(bytes));
        }
    }

    std::ranges::sort(lines);
    if (lines.size() == kListedFilesMax) lines.emplace_back("... and more");
    if (ec) lines.push_back(fmt::format("cannot list {}: {}", dir, ec.message()));

    std::string text;
    for (const std::string& line : lines) text += line + "\n";
    return text;
}

}  // namespace

void Bundle::add(std::string name, std::string text) {
    if (text.size() > kBundleBytesMax - bytes_) {
        omitted_.push_back(std::move(name));
        return;
    }
    bytes_ += text.size();
    entries_.push_back({std::move(name), std::move(text)});
}

void Bundle::add_log(const MemberProgram& program, const std::string& name) {
    constexpr size_t kJournalLines = 5000;
    const auto unit = find_unit(program);
    const std::string log_file = unit && *unit ? (*unit)->log_file : current_log_file(program);
    if (log_file.empty()) {
        std::string journal;
        for (const std::string& line : read_log_tail(program, kJournalLines)) journal += line + "\n";
        if (!journal.empty()) add(name, std::move(journal));
        return;
    }

    // Otherwise, a symlink could add a file that only root may read.
    const ScopedImpersonation as_owner{fs::path(program.member.dir)};
    for (const char* suffix : {".1", ""})  // the log may have been rotated a moment ago
        if (std::string tail = read_file_tail(log_file + suffix, kLogTailBytes); !tail.empty())
            add(name + suffix, std::move(tail));
}

void Bundle::add_member_files(const LocalMember& member) {
    const std::string& name = member.spec.name;
    {
        const ScopedImpersonation as_owner{fs::path(member.dir)};
        add(name + "." + layout::kSettingsFile, read_file_tail(member.config_file(), kSettingsBytesMax));
        if (std::string text = read_file_tail(layout::gateway_settings_file(member.dir), kSettingsBytesMax);
            !text.empty())
            add(name + "." + layout::kGatewaySettingsFile, std::move(text));
    }

    add_log(daemon_of(member), name + "." + layout::kDaemonLogFile);
    add_log(gateway_of(member), name + "." + layout::kGatewayLogFile);

    const ScopedImpersonation as_owner{fs::path(member.dir)};
    add(name + ".files.txt", list_file_sizes(member.data_dir));
}

void Bundle::add_black_boxes(const LocalMember& member) {
    const ScopedImpersonation as_owner{fs::path(member.dir)};
    const std::vector<std::string> paths = list_black_boxes(member);
    for (size_t i = 0; i < paths.size(); ++i) {
        std::error_code ec;
        const uintmax_t bytes = fs::file_size(paths[i], ec);
        const std::string name = member.spec.name + "." + fs::path(paths[i]).filename().string();

        // A truncated black box cannot be replayed, so include all of it or nothing.
        if (i >= kBlackBoxesMax || ec || bytes > kBundleBytesMax)
            omitted_.push_back(name);
        else
            add(name, read_file_tail(paths[i], kBundleBytesMax));
    }
}

std::string bundle_dir_name(const std::string& file) {
    constexpr size_t kDirNameBytesMax = 100;
    const fs::path path(file);
    const std::string name = path.stem().string();
    if (name.find_first_not_of(".-") == std::string::npos || name.size() > kDirNameBytesMax) return "raftd-bundle";
    return path.has_extension() ? name : name + "-files";  // must differ from the tar file's own name
}

Result<void> Bundle::write(const backup::TarWriter::Sink& sink, uint64_t mtime_s, const std::string& dir) const {
    backup::TarWriter writer(sink, mtime_s, dir);
    for (const Entry& entry : entries_) {
        TRY_VOID(writer.begin_file(entry.name, entry.text.size()));
        TRY_VOID(writer.add(as_bytes(entry.text)));
    }
    return writer.finish();
}

}  // namespace raftd::cli
