#include "sim/actors/backup.h"

#include "backup/tar.h"
#include "base/check.h"
#include "base/layout.h"
#include "snapshot/snapshot_dir.h"

namespace raftd::sim {
namespace {

constexpr uint64_t kFileBytesMax = 64u << 20;

}  // namespace

std::string make_backup(io::Files& files, const std::string& dir) {
    auto current = snapshot::read_current(files, dir);
    CHECK(current.has_value() && current->snapshot.has_value());
    std::vector<std::string> names{layout::kCurrentFile, current->name, current->genesis_name,
                                   current->snapshot->state.name};
    for (size_t i = 0; i < current->snapshot->file_count(); ++i) names.push_back(current->snapshot->file(i).name());

    std::string tar;
    backup::TarWriter writer(
        [&tar](ByteView chunk) -> Result<void> {
            tar += as_text(chunk);
            return {};
        },
        0);
    for (const std::string& name : names) {
        std::string content;
        CHECK_EQ(io::read_file(files, dir + "/" + name, kFileBytesMax, content).error, 0);
        CHECK(writer.begin_file(name, content.size()).has_value() && writer.add(as_bytes(content)).has_value());
    }
    CHECK(writer.finish().has_value());
    return tar;
}

backup::BackupReader write_and_open_backup(io::Files& files, const std::string& path, const std::string& backup) {
    int error_code = 0;
    const io::FileId file = files.open(path, io::OpenMode::truncate, error_code);
    CHECK_EQ(files.write(file, 0, as_bytes(backup)).bytes, backup.size());
    files.close(file);

    auto reader = backup::BackupReader::open(files, path);
    CHECK(reader.has_value() && reader->verify().has_value());
    return std::move(*reader);
}

}  // namespace raftd::sim
