#include "cli/cluster/bundle.h"

#include <algorithm>
#include <filesystem>
#include <fstream>

#include "cli/cluster/gates.h"
#include "cli/cluster/services.h"
#include "cli/files/owner.h"

namespace raftd::cli {
namespace fs = std::filesystem;
namespace {

constexpr uint64_t kSettingsBytesMax = 256u << 10, kLogEndBytes = 1u << 20;
constexpr size_t kNamesMax = 10'000;  // a member with an archive each 64 MiB has as many at 600 GiB
constexpr size_t kBlackBoxesMax = 2;  // the newest ones; each has up to 16 MiB of events

/// The last lines, at most that many bytes; all of a shorter file, nothing of one that can't be read.
std::string end_of(const std::string& path, uint64_t bytes_max) {
    std::error_code fault;
    if (!fs::is_regular_file(fs::symlink_status(path, fault)))
        return "";  // a link or a pipe that somebody put there
    std::ifstream file(path, std::ios::binary | std::ios::ate);
    const auto size = static_cast<uint64_t>(std::max<std::streamoff>(file.tellg(), 0));
    if (!file || size == 0) return "";
    const uint64_t wanted = std::min(size, bytes_max);
    std::string text(wanted, '\0');
    file.seekg(static_cast<std::streamoff>(size - wanted));
    file.read(text.data(), static_cast<std::streamsize>(wanted));
    text.resize(static_cast<size_t>(file.gcount()));
    if (wanted < size) text.erase(0, text.find('\n') + 1);  // the first line is cut
    return text;
}

/// The list doesn't even name keys, so that nobody has to ask whether one was sent along.
bool is_secret(const fs::path& path) { return path.filename() == "tls" || path.extension() == ".key"; }

/// `bytes  name` of each file.
std::string listing_of(const std::string& folder) {
    std::vector<std::string> lines;
    std::error_code fault;
    fs::recursive_directory_iterator at(folder, fs::directory_options::skip_permission_denied, fault), end;
    for (; !fault && at != end && lines.size() < kNamesMax; at.increment(fault)) {
        std::error_code gone;  // a daemon at work removes files meanwhile
        if (is_secret(at->path())) {
            at.disable_recursion_pending();
        } else if (at->is_regular_file(gone)) {
            const uintmax_t bytes = at->file_size(gone);
            if (!gone)
                lines.push_back(at->path().lexically_relative(folder).string() + "  " +
                                std::to_string(bytes));
        }
    }
    std::sort(lines.begin(), lines.end());
    if (lines.size() == kNamesMax) lines.emplace_back("... and more");
    if (fault) lines.push_back("can't list " + folder + ": " + fault.message());
    std::string text;
    for (const std::string& line : lines) text += line + "\n";
    return text;
}

}  // namespace

void Bundle::add(std::string name, std::string text) {
    if (text.size() > kBundleBytesMax - bytes_) {
        left_out_.push_back(std::move(name));
        return;
    }
    bytes_ += text.size();
    parts_.push_back({std::move(name), std::move(text)});
}

void Bundle::add_log(const LocalMember& process, const std::string& name) {
    constexpr size_t kJournalLines = 5000;
    const auto service = service_of(process);
    const std::string log_file = service && *service ? (*service)->log_file : process.log_file();
    if (log_file.empty()) {
        std::string journal;
        for (const std::string& line : last_words(process, kJournalLines)) journal += line + "\n";
        if (!journal.empty()) add(name, std::move(journal));
        return;
    }
    const OwnersRights rights{fs::path(process.folder)};  // a link could bring in what only root may read
    for (const char* suffix : {".1", ""})                 // the log may have been rotated a moment ago
        if (std::string end = end_of(log_file + suffix, kLogEndBytes); !end.empty())
            add(name + suffix, std::move(end));
}

void Bundle::add_folder(const LocalMember& member) {
    const std::string& name = member.spec.name;
    {
        const OwnersRights rights{fs::path(member.folder)};
        add(name + ".raftd.toml", end_of(member.config_file(), kSettingsBytesMax));
        if (std::string text = end_of(member.folder + "/gateway.toml", kSettingsBytesMax); !text.empty())
            add(name + ".gateway.toml", std::move(text));
    }
    add_log(member, name + ".raftd.log");
    add_log(gate_beside(member), name + ".raftgate.log");
    const OwnersRights rights{fs::path(member.folder)};
    add(name + ".files.txt", listing_of(member.data_dir));
}

void Bundle::add_black_boxes(const LocalMember& member) {
    const OwnersRights rights{fs::path(member.folder)};
    const std::vector<std::string> paths = black_boxes(member);
    for (size_t i = 0; i < paths.size(); ++i) {
        std::error_code fault;
        const uintmax_t bytes = fs::file_size(paths[i], fault);
        const std::string name = member.spec.name + "." + fs::path(paths[i]).filename().string();
        // Half a black box can't be replayed.
        if (i >= kBlackBoxesMax || fault || bytes > kBundleBytesMax)
            left_out_.push_back(name);
        else
            add(name, end_of(paths[i], kBundleBytesMax));
    }
}

std::string folder_in(const std::string& file) {
    constexpr size_t kFolderBytesMax = 100;
    const fs::path path(file);
    const std::string name = path.stem().string();
    if (name.find_first_not_of(".-") == std::string::npos || name.size() > kFolderBytesMax)
        return "raftd-bundle";
    return path.has_extension() ? name : name + "-files";  // the tar itself has the name
}

Result<void> Bundle::write(const snapshot::TarWriter::Sink& sink, uint64_t mtime_s,
                           const std::string& folder) const {
    snapshot::TarWriter writer(sink, mtime_s, folder);
    for (const Part& part : parts_) {
        TRY_VOID(writer.begin(part.name, part.text.size()));
        TRY_VOID(writer.add(as_bytes(part.text)));
    }
    return writer.finish();
}

}  // namespace raftd::cli
