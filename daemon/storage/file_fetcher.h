// Fetches files of another member's snapshot into this one's snapshot folder, one after the other, part by
// part, continuing where an earlier connection, process or source left off. A file that isn't whole yet is
// NAME.TAG.part, where the tag says whose bytes they are: members may pack equal content differently. Knows
// nothing of what the files mean (daemon/storage/snapshot_installer.h does). Loop thread only; files are
// written on Lane::download, while the file before is checked.
#pragma once

#include <deque>
#include <map>
#include <optional>
#include <string>

#include "daemon/peers/peers.h"
#include "proto/peer.h"

namespace raftd::daemon {

class FileFetcher {
public:
    static constexpr size_t kChunksInFlightMax = 8;  // asked for and not yet written: what a kill may cost

    /// A repair and a catch-up may fetch the same file at the same time: each writes its own.
    enum class Purpose : uint8_t { install, repair };
    FileFetcher(Context& context, Peers& peers, Purpose purpose)
        : context_(context), peers_(peers), purpose_(purpose) {}

    /// How a file, or the connection, ended.
    struct Outcome {
        enum class Kind : uint8_t {
            manifest,      // `text` is it
            file,          // whole, under PATH.part of the last part; `path` is that name
            gone,          // the source no longer has it, or has another one: begin with the manifest
            disconnected,  // the connection ended, or stood still
            failed,        // this disk, or nonsense from the other end; `text` says what
        };
        Kind kind;
        std::string text, path;
    };

    /// Connects; ends what was under way. Requires: the peer is linked.
    void dial(NodeId from);
    bool is_connected() const { return connected_; }
    bool is_busy() const { return manifest_requested_ || !name_.empty(); }
    NodeId source() const { return source_; }
    void disconnect();
    /// Parts are still being written, of this file or of one that was given up.
    bool is_writing() const { return jobs_done_ != jobs_submitted_; }
    /// Requires: connected and not busy.
    void request_manifest();
    /// `parts`: sizes of the unfinished files in the folder, by name; the one of this file is continued.
    void fetch(std::string name, const std::map<std::string, uint64_t>& partials);
    std::optional<Outcome> take_outcome();

    void on_bulk_event(const Peers::BulkEvent& change);
    void on_frame(io::ConnId conn, const io::Frame& frame);
    Instant deadline() const;
    void tick(Instant now);

    uint64_t bytes_fetched() const { return bytes_fetched_; }
    /// Of the file under way, on this disk.
    uint64_t file_bytes_written() const { return written_upto_; }
    /// The source's term, if bytes came in since this was asked last; 0 if the source doesn't say it.
    std::optional<Term> take_source_term() { return std::exchange(source_term_, std::nullopt); }

private:
    struct WriteJob;
    void on_write_done(const WriteJob& job);
    void begin(std::map<std::string, uint64_t> partials);
    void fill_window();
    void send_request(uint64_t offset, uint64_t tag, std::string_view name, uint32_t bytes_max);
    void on_chunk(const proto::FileChunk& chunk, const Slice& bytes);
    void on_first_chunk(const proto::FileChunk& chunk);
    void finish(Outcome::Kind kind, std::string text = {});
    std::string partial_name() const;
    std::string partial_path() const;
    bool is_rate_limited() const;  // by the rate alone
    Duration timeout() const;
    uint32_t chunk_bytes() const { return context_.options.transfer_chunk_bytes; }

    Context& context_;
    Peers& peers_;
    const Purpose purpose_;
    NodeId source_{};
    io::ConnId conn_ = io::kNoConn;
    std::optional<Term> source_term_;
    bool connected_ = false, manifest_requested_ = false;
    bool probing_ = false;                      // the first answer is only to say which file it is
    std::string name_;                          // of the file being fetched; empty: none, or the manifest
    std::string manifest_;                      // what has come of it
    std::map<std::string, uint64_t> partials_;  // of this file, by tag: what is there of it
    uint64_t tag_ = 0, file_bytes_ = 0;         // tag 0: the first part hasn't come
    uint64_t requested_upto_ = 0, received_upto_ = 0, written_upto_ = 0;
    std::deque<uint64_t> requests_;  // asked for, oldest first
    uint64_t last_request_id_ = 0, jobs_submitted_ = 0, jobs_done_ = 0, generation_ = 0;
    size_t writes_in_flight_ = 0;  // under way
    uint64_t bytes_fetched_ = 0;
    Instant last_progress_at_{};
    Instant next_request_at_{};  // the transfer's rate allows the next part then
    std::deque<Outcome> outcomes_;
};

}  // namespace raftd::daemon
