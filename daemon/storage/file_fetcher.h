// Snapshot file downloads. An incomplete file is named NAME.TAG.part and can be resumed after a reconnect, a
// restart or a change of source. The tag identifies the exact bytes, because members may compress the same
// content differently. The files are interpreted by daemon/storage/snapshot_installer.h.
//
// Loop thread only. Chunks are written on WorkQueue::download, in parallel with the verification of the
// previous file.
#pragma once

#include <deque>
#include <map>
#include <optional>
#include <string>
#include <vector>

#include "daemon/peers/peers.h"
#include "proto/peer.h"

namespace raftd::daemon {

/// Downloads another member's snapshot files into the local snapshot directory, one file at a time. Small files
/// can be requested ahead, so that they do not take a round trip each.
///
/// Invariants:
/// - A fetch requires a connection, and is for either the manifest or a file.
/// - Only received bytes are written, and each write in flight is an unfinished job.
class FileFetcher {
public:
    static constexpr size_t kChunksInFlightMax = 8;  // requested but not yet written
    /// With the chunks in flight, these requests must fit into the source's queue (FileServer::kQueuedRequestsMax).
    static constexpr size_t kPrefetchedMax = 8;

    /// The user of the fetcher. A repair and an installation may fetch the same file concurrently, so they
    /// use different partial file names.
    enum class Purpose : uint8_t { install, repair };
    FileFetcher(Context& context, Peers& peers, Purpose purpose)
        : context_(context), peers_(peers), purpose_(purpose) {}

    /// The result of a request, or the loss of the connection.
    struct Outcome {
        enum class Kind : uint8_t {
            manifest,      // `chunks` contains the manifest
            file,          // the download is complete; `path` is the .part file
            gone,          // the source deleted or replaced the file; restart with the manifest
            disconnected,  // the connection was closed or timed out, as `text` says
            failed,        // local disk error or bad response, described by `text`
        };
        Kind kind;
        std::string text, path;
        std::vector<std::string> chunks{};  // not joined, because the loop thread would have to copy a large manifest
    };

    /// Abandons any current transfer and opens a bulk connection to `from`. Requires that the peer link to
    /// `from` is up.
    void dial(NodeId from);
    bool is_connected() const { return connected_; }
    /// Returns true while a manifest or file is being fetched.
    bool is_busy() const { return manifest_requested_ || !name_.empty(); }
    NodeId source() const { return source_; }
    void disconnect();
    /// Returns true while chunks are being written to disk, including chunks of an abandoned transfer.
    bool is_writing() const { return jobs_done_ != jobs_submitted_; }
    /// Starts fetching the source's current manifest. Requires is_connected() and !is_busy().
    void request_manifest();
    /// Starts fetching the file `name`. `partials` maps the names of existing .part files to their sizes; a
    /// matching file is resumed. Requires is_connected() and !is_busy().
    void fetch(std::string name, const std::map<std::string, uint64_t>& partials);
    /// Returns true if a file of `bytes` is small enough for prefetch(), whose files together fill at most one chunk.
    bool is_small(uint64_t bytes) const { return bytes <= chunk_bytes() / kPrefetchedMax; }
    /// Requests the file `name` now, and keeps the response in memory. The next calls of fetch() on this connection
    /// must name the prefetched files in order. Requires is_busy() and prefetched_count() < kPrefetchedMax.
    void prefetch(std::string name);
    size_t prefetched_count() const { return prefetched_.size(); }
    /// Removes and returns the oldest unreported outcome, or returns std::nullopt if there is none.
    std::optional<Outcome> take_outcome() { return take_first(outcomes_); }

    void on_bulk_event(const Peers::BulkEvent& change);
    void on_frame(io::ConnId conn, const io::Frame& frame);
    /// Restarts the timeout if a chunk is arriving on `conn`.
    void on_receiving(io::ConnId conn) {
        if (conn == conn_) last_progress_at_ = context_.now;
    }
    Instant deadline() const;
    /// Times out an unresponsive source and sends the requests that the rate limit delayed.
    void tick(Instant now);

    /// Returns the total number of payload bytes received by this fetcher.
    uint64_t bytes_fetched() const { return bytes_fetched_; }
    /// Returns the number of bytes of the current file that have been written to disk.
    uint64_t file_bytes_written() const { return written_upto_; }
    /// Returns the source's term if a chunk has arrived since the last call, and std::nullopt otherwise.
    std::optional<Term> take_source_term() { return std::exchange(source_term_, std::nullopt); }
    /// Aborts if an invariant is violated. Otherwise returns true.
    bool check_invariants() const;

private:
    struct WriteJob;
    struct Prefetched {
        std::string name;
        uint64_t request_id;
        std::optional<io::Frame> response;
    };
    void adopt_prefetched();
    void on_write_done(const WriteJob& job);
    void begin(std::map<std::string, uint64_t> partials);
    void fill_window();
    void send_request(uint64_t offset, uint32_t bytes_max);
    void on_chunk(const proto::FileChunk& chunk, const Slice& bytes);
    void on_first_chunk(const proto::FileChunk& chunk);
    void finish(Outcome::Kind kind, std::string text = {});
    std::string partial_name() const;
    std::string partial_path() const;
    bool is_rate_limited() const;  // only the rate limit delays the next request
    uint32_t chunk_bytes() const { return context_.options.transfer_chunk_bytes; }

    Context& context_;
    Peers& peers_;
    const Purpose purpose_;
    NodeId source_{};
    io::ConnId conn_ = io::kNoConn;
    std::optional<Term> source_term_;
    bool connected_ = false, manifest_requested_ = false;
    bool probing_ = false;                      // the first response only identifies the file
    std::string name_;                          // the file being fetched; empty for the manifest
    std::vector<std::string> manifest_;         // the chunks of the manifest received so far
    std::map<std::string, uint64_t> partials_;  // sizes of the current file's .part files
    uint64_t tag_ = 0, file_bytes_ = 0;         // the tag is 0 until the first chunk arrives
    uint64_t requested_upto_ = 0, received_upto_ = 0, written_upto_ = 0;
    std::deque<uint64_t> requests_;  // ids of outstanding requests, oldest first
    std::deque<Prefetched> prefetched_;
    std::optional<io::Frame> early_response_;  // arrived before its file was current; tick() handles it
    uint64_t last_request_id_ = 0, jobs_submitted_ = 0, jobs_done_ = 0, generation_ = 0;
    size_t writes_in_flight_ = 0;
    uint64_t bytes_fetched_ = 0;
    Instant last_progress_at_{};
    Instant next_request_at_{};  // when the rate limit allows the next request
    std::deque<Outcome> outcomes_;
};

}  // namespace raftd::daemon
