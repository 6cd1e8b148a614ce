// Gives clients the files of this member's newest snapshot, part by part: what `raftctl snapshot save` makes
// a file of. The client sets the pace. The files stay while it goes on (daemon/storage/compaction.h), for a
// bounded time and for few at once; nothing else waits for it: parts are read on Lane::transfer. Loop thread
// only.
#pragma once

#include <deque>
#include <map>
#include <memory>
#include <string>
#include <vector>

#include "daemon/clients/responses.h"
#include "daemon/storage/compaction.h"
#include "snapshot/chunk_verifier.h"

namespace raftd::pb {
class Request;
}  // namespace raftd::pb

namespace raftd::daemon {

class BackupRequests final : public Component {
public:
    static constexpr uint32_t kChunkBytesMax = 512u << 10;
    static constexpr size_t kBackupsMax = 4;             // backups; more are told `unavailable`
    static constexpr size_t kQueuedReadsMax = 16;        // parts of one backup; beyond, it ends
    static constexpr uint32_t kFilesPerResponse = 4096;  // named in one answer
    static constexpr Duration kIdleTimeout = seconds(60);
    // In all: so much, and a second for each MiB.
    static constexpr Duration kBaseTimeout = seconds(600);

    BackupRequests(Context& context, Clients& clients, const State& state, Compaction& compaction,
                   LogReader& reader)
        : Component(context),
          context_(context),
          clients_(clients),
          state_(state),
          compaction_(compaction),
          reader_(reader) {}

    void handle_request(const Requester& from, const pb::Request& request);
    /// Once a turn: ends what has taken too long or lost its connection, and goes on with the rest.
    void end_turn() override;
    Instant deadline() const override;

private:
    static constexpr uint32_t kMetadataFiles = 3;  // the archives: manifest, genesis, state
    struct Job;
    void submit(std::unique_ptr<Job> job);
    void on_job_done(Job& job);
    struct FileRead {
        uint32_t stream = 0, file = 0, bytes_max = 0;
        uint64_t offset = 0;
        bool is_listing = false;  // of files, from `file` on; else a part of it
    };
    struct File {
        std::string name;
        uint64_t bytes = 0;
    };
    struct Backup {
        io::ConnId conn;
        Compaction::PinnedManifest snapshot;  // with the sizes of the files as they are now
        std::string manifest;                 // as text: the first file
        std::deque<FileRead> reads;
        bool reading = false;
        std::unique_ptr<snapshot::ChunkVerifier> checker{};  // of the part read last
        uint64_t repair_count = 0;  // of archives, before it began: another one may have changed a size
        Instant idle_deadline{}, deadline{};  // it ends then
    };
    void begin(const ClientConn& conn, uint32_t stream, Index index_min);
    void on_manifest_encoded(Backup& backup, const Job& job);
    void enqueue(uint64_t id, const ClientConn& conn, const FileRead& read);
    void read_next(uint64_t id, Backup& backup);
    static uint32_t file_count(const Backup& backup) {
        return kMetadataFiles + static_cast<uint32_t>(backup.snapshot->archives.size());
    }
    File file_of(const Backup& backup, uint32_t number) const;
    void send_file_list(const Backup& backup, const FileRead& read);
    void send_chunk(const Backup& backup, uint32_t stream, ByteView bytes);
    void end(uint64_t id, std::string_view reason);
    Backup* find(uint64_t id, io::ConnId conn);

    Context& context_;
    Clients& clients_;
    const State& state_;
    Compaction& compaction_;
    LogReader& reader_;
    std::map<uint64_t, Backup> backups_;
    uint64_t last_id_ = 0;
};

}  // namespace raftd::daemon
