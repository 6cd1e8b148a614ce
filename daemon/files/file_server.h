// Gives files of the newest snapshot to members that fetch it, a part at a time, on connections of their own
// (daemon/peers/peers.h), and checks each part before it goes. A name `entries-FIRST-LAST` asks for a range
// of the log, for a member whose own bytes of it are damaged. No answer depends on earlier requests: a member
// that was cut off continues where it was, here or at another member. Loop thread only; files are read on
// Lane::transfer. Read next: daemon/files/snapshot_install.h.
#pragma once

#include <deque>
#include <map>
#include <memory>
#include <set>
#include <string>
#include <utility>

#include "daemon/files/compaction.h"
#include "daemon/files/repair.h"
#include "daemon/files/transfer_pin.h"
#include "daemon/peers/peers.h"
#include "proto/peer.h"
#include "snapshot/part_check.h"

namespace raftd::daemon {

class FileServer {
public:
    static constexpr uint32_t kPartBytesMax = 1u << 20;
    static constexpr size_t kAsksMax = 16;  // of one connection; beyond, it is closed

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
    void frame(io::ConnId conn, const io::Frame& frame);
    void closed(io::ConnId conn) {
        if (fetchers_.erase(conn) != 0) compaction_.unpin(conn);
    }
    void writable(io::ConnId conn);

private:
    struct Job;
    struct Fetcher {
        std::deque<proto::FileAsk> asks;
        bool reading = false;
        std::unique_ptr<snapshot::PartCheck> check;  // of the file that was asked for last
    };
    void read_next(io::ConnId conn, Fetcher& fetcher);
    bool refuse(io::ConnId conn, const proto::FileAsk& ask);
    void read_file(io::ConnId conn, const proto::FileAsk& ask, Fetcher& fetcher);
    std::unique_ptr<snapshot::PartCheck> check_of(io::ConnId conn, const std::string& name, Fetcher& fetcher);
    void file_read(Job& job);
    void note_given(const Job& job);
    std::string dir() const { return context_.dir.path + "/snapshot"; }
    bool read_entries(io::ConnId conn, const proto::FileAsk& ask);
    void entries_read(io::ConnId conn, uint64_t request, const wal::ReadResult& result);
    void answer(io::ConnId conn, const proto::FilePart& part, const Slice& bytes);

    Context& context_;
    const Replica& replica_;
    Peers& peers_;
    TransferPin& pin_;
    LogReader& reader_;
    Compaction& compaction_;
    const Repair& repair_;
    std::map<io::ConnId, Fetcher> fetchers_;
    /// Archives that a member was given whole. If it asks for one from its start again, it has found that the
    /// content isn't what the name says. The checksums of frames don't show that, so all of it is checked.
    std::set<std::pair<NodeId, std::string>> given_;
};

}  // namespace raftd::daemon
