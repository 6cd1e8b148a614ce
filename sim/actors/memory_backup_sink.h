// An in-memory destination for backups in the simulator.
#pragma once

#include <string>

#include "backup/tar.h"
#include "client/backup_fetcher.h"

namespace raftd::sim {

/// Collects a downloaded backup in `bytes`, in tar format. Call `tar.finish()` after the last file.
struct MemoryBackupSink final : client::BackupSink {
    std::string bytes;
    backup::TarWriter tar{[this](ByteView chunk) -> Result<void> {
                              bytes += as_text(chunk);
                              return {};
                          },
                          0};
    Result<void> begin_file(std::string_view name, uint64_t size) override { return tar.begin_file(name, size); }
    Result<void> write(ByteView chunk) override { return tar.add(chunk); }
};

}  // namespace raftd::sim
