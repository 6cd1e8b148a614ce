// Fuzzes the backup reader and restore, which must not create files outside the data directory. If the first
// byte is 1, the tar and manifest checksums are fixed first so that the code after their check is reached.
#include "backup/restore.h"
#include "base/checksum.h"
#include "tests/support/faulty_files.h"

using namespace raftd;
using namespace raftd::snapshot;

namespace {

void fix_tar_checksums(std::string& tar) {
    for (size_t at = 0; at + backup::kTarBlockBytes <= tar.size(); at += backup::kTarBlockBytes) {
        if (tar.compare(at + 257, 5, "ustar") != 0) continue;
        std::fill_n(tar.begin() + static_cast<std::ptrdiff_t>(at) + 148, 8, ' ');
        unsigned sum = 0;
        for (size_t i = 0; i < backup::kTarBlockBytes; ++i) sum += static_cast<unsigned char>(tar[at + i]);
        char digits[9];
        std::snprintf(digits, sizeof digits, "%06o", sum);
        tar.replace(at + 148, 7, std::string(digits, 7));
    }
}

/// Fixes the manifest checksum in CURRENT, which is the first file in the tar.
void fix_manifest_checksum(std::string& tar) {
    const size_t space = tar.find(' ', backup::kTarBlockBytes);
    if (space == std::string::npos || space > backup::kTarBlockBytes + 99 || space + 17 > tar.size()) return;
    const std::string name = tar.substr(backup::kTarBlockBytes, space - backup::kTarBlockBytes);
    for (size_t at = 2 * backup::kTarBlockBytes; at + backup::kTarBlockBytes <= tar.size();
         at += backup::kTarBlockBytes) {
        if (tar.compare(at, name.size() + 1, name + '\0') != 0) continue;
        const size_t bytes = std::strtoul(tar.substr(at + 124, 11).c_str(), nullptr, 8);
        if (bytes > tar.size() - at - backup::kTarBlockBytes) return;
        const ByteView content = as_bytes(tar).subspan(at + backup::kTarBlockBytes, bytes);
        tar.replace(space + 1, 16, to_hex(checksum(content)));
        return;
    }
}

}  // namespace

extern "C" int LLVMFuzzerTestOneInput(const uint8_t* data, size_t size) {
    if (size == 0) return 0;
    std::string tar(reinterpret_cast<const char*>(data) + 1, size - 1);
    if (data[0] == 1) fix_manifest_checksum(tar), fix_tar_checksums(tar);
    raftd::fakes::FaultyFiles files;
    files.put("/save", tar);
    auto backup = backup::BackupReader::open(files, "/save");
    if (!backup || !backup->verify()) return 0;
    auto id = backup::next_member_id(*backup);
    if (!id) return 0;
    backup::RestorePlan plan;
    plan.cluster_id = {1, 1};
    plan.members = {{*id, "m", "h:1", "h:2", {1, 2}, false, 0}};
    if (auto restored = backup::restore_data_dir(files, "/data", *backup, plan, *id)) {
        auto current = read_current(files, "/data/snapshot");
        if (!current || current->base() != restored->snapshot.at) __builtin_trap();
    }
    int err = 0;
    for (const std::string& name : files.list("/", err))
        if (name != "save" && name != "data") __builtin_trap();
    return 0;
}
