// Gives files of the newest snapshot to members that fetch it, a part at a time, on connections of their own
// (daemon/peers/peers.h), and checks each part before it goes. A name `entries-FIRST-LAST` asks for a range
// of the log, for a member whose own bytes of it are damaged. No answer depends on earlier requests: a member
// that was cut off continues where it was, here or at another member. Loop thread only; files are read on
// Lane::transfer. Read next: daemon/storage/snapshot_installer.h.
#pragma once

#include <deque>
#include <map>
#include <memory>
#include <set>
#include <string>
#include <utility>

#include "daemon/peers/peers.h"
#include "daemon/storage/compaction.h"
#include "daemon/storage/repair.h"
#include "daemon/storage/transfer_pin.h"
#include "proto/peer.h"
#include "snapshot/chunk_verifier.h"

namespace raftd::daemon {

class FileServer {
public:
    static constexpr uint32_t kChunkBytesMax = 1u << 20;
    static constexpr size_t kQueuedRequestsMax = 16;  // of one connection; beyond, it is closed

    FileServer(Context& context, const Replica& replica, Peers& peers, TransferPin& pin, LogReader& reader,
               Compaction& compaction, const Repair& repair)
        : context_(context),
          replica_(replica),
          peers_(peers),
          pin_(pin),
          reader_(reader),
          compaction_(compaction),
          repair_(repair) {}

    /// A frame of a connection that another member asks for files on.
    void on_frame(io::ConnId conn, const io::Frame& frame);
    void on_closed(io::ConnId conn) {
        if (transfers_.erase(conn) != 0) compaction_.unpin(conn);
    }
    void on_writable(io::ConnId conn);

private:
    struct Job;
    struct Transfer {
        std::deque<proto::FileRequest> requests;
        bool reading = false;
        std::unique_ptr<snapshot::ChunkVerifier> checker;  // of the file that was asked for last
    };
    void read_next(io::ConnId conn, Transfer& transfer);
    bool refuse_if_corrupt(io::ConnId conn, const proto::FileRequest& request);
    void read_file(io::ConnId conn, const proto::FileRequest& request, Transfer& transfer);
    std::unique_ptr<snapshot::ChunkVerifier> checker_for(io::ConnId conn, const std::string& name,
                                                         Transfer& transfer);
    void on_file_read(Job& job);
    void record_served(const Job& job);
    std::string dir() const { return context_.dir.path + "/snapshot"; }
    bool read_entries(io::ConnId conn, const proto::FileRequest& file_request);
    void on_entries_read(io::ConnId conn, uint64_t request_id, const wal::ReadResult& result);
    void send_chunk(io::ConnId conn, const proto::FileChunk& chunk, const Slice& bytes);

    Context& context_;
    const Replica& replica_;
    Peers& peers_;
    TransferPin& pin_;
    LogReader& reader_;
    Compaction& compaction_;
    const Repair& repair_;
    std::map<io::ConnId, Transfer> transfers_;
    /// Archives that a member was given whole. If it asks for one from its start again, it has found that the
    /// content isn't what the name says. The checksums of frames don't show that, so all of it is checked.
    std::set<std::pair<NodeId, std::string>> served_;
};

}  // namespace raftd::daemon
