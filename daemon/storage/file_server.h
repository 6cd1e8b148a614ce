// The sending side of file transfers, which use separate bulk connections (daemon/peers/peers.h). Each chunk
// is verified before it is sent. The name `entries-FIRST-LAST` requests a range of log entries for a repair.
// Requests are self-contained, so an interrupted transfer can resume on this or another member. Loop thread
// only; files are read on WorkQueue::transfer. See also daemon/storage/snapshot_installer.h.
#pragma once

#include <deque>
#include <map>
#include <memory>
#include <set>
#include <string>
#include <utility>

#include "daemon/peers/peers.h"
#include "daemon/storage/repair.h"
#include "daemon/storage/snapshot_files.h"
#include "daemon/storage/transfer_pin.h"
#include "proto/peer.h"
#include "snapshot/chunk_verifier.h"

namespace raftd::daemon {

/// Serves snapshot files and ranges of log entries to other members.
class FileServer final : public Component {
public:
    static constexpr uint32_t kChunkBytesMax = 1u << 20;
    static constexpr size_t kQueuedRequestsMax = 16;  // per connection; exceeding this closes it

    FileServer(Context& context, const Replica& replica, Peers& peers, TransferPin& pin, LogReader& reader,
               SnapshotFiles& files, const Repair& repair)
        : Component(context),
          replica_(replica),
          peers_(peers),
          pin_(pin),
          reader_(reader),
          files_(files),
          repair_(repair) {}

    /// Queues a file request from the bulk connection `conn`. Closes the connection if the frame is invalid
    /// or too many requests are queued.
    void on_frame(io::ConnId conn, const io::Frame& frame);
    /// Discards the requests of a closed connection and unpins its files.
    void on_closed(io::ConnId conn) { transfers_.erase(conn); }
    /// Resumes the transfer on `conn` after its send buffer has drained.
    void on_writable(io::ConnId conn);
    /// Extends the TransferPin while chunks leave, because a slow link can delay the next request for longer.
    void end_turn() override;

private:
    struct Job;
    struct Transfer {
        std::deque<proto::FileRequest> requests;
        bool reading = false;
        std::unique_ptr<snapshot::ChunkVerifier> checker;  // for the most recently requested file
        SnapshotFiles::Pin pin;
        bool has_files = false;     // the last request was for a file, and not for log entries
        uint64_t queued_bytes = 0;  // in the connection at the end of the last turn
    };
    void read_next(io::ConnId conn, Transfer& transfer);
    bool refuse_if_corrupt(io::ConnId conn, const proto::FileRequest& request);
    void read_file(io::ConnId conn, const proto::FileRequest& request, Transfer& transfer);
    std::unique_ptr<snapshot::ChunkVerifier> checker_for(io::ConnId conn, const std::string& name, Transfer& transfer);
    void on_file_read(Job& job);
    void record_served(const Job& job);
    std::string dir() const { return context_.dir.path + "/snapshot"; }
    bool read_entries(io::ConnId conn, const proto::FileRequest& file_request);
    void on_entries_read(io::ConnId conn, uint64_t request_id, const wal::ReadResult& result);
    void send_chunk(io::ConnId conn, const proto::FileChunk& chunk, const Slice& bytes);

    const Replica& replica_;
    Peers& peers_;
    TransferPin& pin_;
    LogReader& reader_;
    SnapshotFiles& files_;
    const Repair& repair_;
    std::map<io::ConnId, Transfer> transfers_;
    /// The archives that each member has received completely. A repeated request means that the member found
    /// a content hash mismatch. Frame checksums cannot detect that, so the full content is verified the
    /// second time.
    std::set<std::pair<NodeId, std::string>> served_;
};

}  // namespace raftd::daemon
