#include "snapshot/file_names.h"

#include <algorithm>

#include "base/layout.h"
#include "snapshot/incoming.h"

namespace raftd::snapshot {

bool is_manifest_name(std::string_view name) {
    constexpr std::string_view kBegin = "manifest-", kEnd = ".json";
    if (!name.starts_with(kBegin) || !name.ends_with(kEnd) || name.size() <= kBegin.size() + kEnd.size()) return false;
    name = name.substr(kBegin.size(), name.size() - kBegin.size() - kEnd.size());
    return name.find_first_not_of("0123456789-") == std::string_view::npos;
}

std::string_view strip_partial_suffix(std::string_view name) {
    constexpr std::string_view kSuffix = ".part";
    constexpr size_t kTagDigits = 16;
    if (!name.ends_with(kSuffix)) return {};
    name.remove_suffix(kSuffix.size());
    const size_t dot = name.find_last_not_of("0123456789abcdef");
    if (dot == std::string_view::npos || name[dot] != '.' || name.size() - dot - 1 != kTagDigits) return {};
    return name.substr(0, dot);
}

bool is_snapshot_file_name(std::string_view name) {
    if (name == ArchiveWriter::kTempName || name == ArchiveWriter::kKeptTempName) return true;
    if (name.ends_with(".tmp"))
        name.remove_suffix(4);
    else if (name.ends_with(".part"))
        name = strip_partial_suffix(name);
    return is_archive_name(name) || is_state_file_name(name) || is_manifest_name(name) ||
           name == layout::kCurrentFile || name == kIncomingName;
}

bool is_key_file_name(std::string_view name) {
    if (name.ends_with(".tmp")) name.remove_suffix(4);
    if (!name.ends_with(".run")) return false;
    name.remove_suffix(4);
    return std::ranges::count(name, '-') == 2 && name.find_first_not_of("0123456789abcdef-") == std::string_view::npos;
}

bool is_system_entry_name(std::string_view name) {
    return name.find_first_of(".@#") == 0 || name.ends_with('~') || name == "lost+found" || name == "Thumbs.db";
}

}  // namespace raftd::snapshot
