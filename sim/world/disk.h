// The simulated implementation of the asynchronous io::Disk.
#pragma once

#include <algorithm>
#include <deque>
#include <vector>

#include "io/disk.h"
#include "io/world.h"
#include "sim/world/kernel.h"
#include "sim/world/storage.h"

namespace raftd::sim {

/// The latency and throughput of a machine's disk. The model belongs to the machine and outlives its
/// processes.
struct DiskModel {
    Duration write_latency = microseconds(15), sync_latency = microseconds(150), create_latency = milliseconds(2);
    double tail_chance = 0.01;            // probability that an operation is slow
    Duration tail_max = milliseconds(5);  // maximum extra latency of a slow operation
    uint64_t bytes_per_second = 400u << 20;
    uint64_t read_bytes_per_second = 0;   // read speed of background jobs; 0 means unlimited
    uint64_t write_bytes_per_second = 0;  // limits the writes to the log further; 0 means no limit
    Duration archive_delay{};             // added to each job on WorkQueue::snapshot
    Instant hung_until{};                 // no operation completes before this time
    /// Returns the time at which an operation on a hung disk should check again, since the hang may end
    /// early.
    Instant next_poll(Instant now) const { return std::min(hung_until, now + milliseconds(100)); }
};

/// Receives the events that a process's disk, network and timers produce.
class Inbox {
public:
    virtual ~Inbox() = default;
    /// Queues `event` for the process. Within a turn, events with lower `priority` values are delivered
    /// first.
    virtual void post(io::Event&& event, uint8_t priority) = 0;
    static constexpr uint8_t kCompletions = 0, kPeers = 1, kClients = 2;
};

/// Implements io::Disk on a SimStorage. Writes run one at a time in FIFO order. A write becomes visible when
/// it starts and durable when it completes, so a power loss in between can tear it. Creations and removals
/// run concurrently with writes.
class SimDisk : public io::Disk {
public:
    enum Kind : uint32_t { write_done = 16, metadata_op_done = 17 };  // event kinds for fire()

    SimDisk(Kernel& kernel, uint32_t actor, SimStorage& storage, DiskModel& model, Inbox& inbox, uint64_t seed)
        : kernel_(kernel), actor_(actor), storage_(storage), model_(model), inbox_(inbox), random_(seed) {}

    io::FileId open(std::string_view path, int& error) override;
    void write(io::FileId file, uint64_t offset, std::span<const Slice> parts, io::Token token) override;
    void create(std::string_view path, uint64_t bytes, io::Token token) override;
    void recycle(std::string_view recycled_path, std::string_view path, uint64_t bytes, uint64_t zeroed_bytes,
                 io::Token token) override;
    void expedite() override { ++expedite_count_; }  // the latency was fixed at the start
    void remove(std::string_view path, io::Token token) override;
    void close(io::FileId file) override;
    uint64_t free_bytes() override { return storage_.free_bytes(); }
    uint64_t size_bytes() override { return storage_.size_bytes(); }
    bool has_free_inodes() override { return storage_.has_free_inodes(); }

    /// Completes the operation that a scheduled event refers to. Throws ProcessExit on power loss or a failed
    /// sync.
    void fire(uint32_t kind, uint64_t data);
    uint64_t expedite_count() const { return expedite_count_; }
    /// Returns the number of operations that are queued or in progress.
    size_t in_flight() const { return write_queue_.size() + metadata_op_count_; }

private:
    struct Op {
        enum Kind : uint8_t { write, create, remove } kind{};
        io::Token token{};
        InodeRef file;
        uint64_t offset = 0, bytes = 0, zeroed_bytes = 0;
        std::vector<Slice> parts;
        std::string path, recycled_path;
        int error = 0;
    };
    void queue_write(Op op);
    void start_metadata_op(Op op, Duration time);
    void start(Op& op);
    bool start_recycle(Op& op);
    void finish(Op& op);
    void finish_create(Op& op, io::Completed& done);
    void sync_or_exit(Inode& file);
    void sync_dir_or_exit(std::string_view path);
    Duration random_latency(Duration base, uint64_t bytes);
    io::FileId add_handle(InodeRef file);
    const InodeRef& inode_of(io::FileId file) const;

    Kernel& kernel_;
    uint32_t actor_;
    SimStorage& storage_;
    DiskModel& model_;
    Inbox& inbox_;
    Random random_;
    std::deque<Op> write_queue_;  // the front operation is in progress
    std::vector<Op> metadata_ops_;
    std::vector<uint32_t> free_slots_;
    size_t metadata_op_count_ = 0;
    uint64_t expedite_count_ = 0;
    std::vector<InodeRef> handles_;
    std::vector<std::byte> scratch_;
};

}  // namespace raftd::sim
