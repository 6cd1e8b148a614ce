// A process's asynchronous disk over its machine's SimStorage. Writes go through one FIFO lane: a
// request changes what is visible when the lane takes it up and is synced when it finishes, so a power cut
// between finds it half done. create and remove go beside the lane.
#pragma once

#include <algorithm>
#include <deque>
#include <vector>

#include "io/disk.h"
#include "io/world.h"
#include "sim/world/kernel.h"
#include "sim/world/storage.h"

namespace raftd::sim {

/// How fast a machine's disk is, and what delays it. Belongs to the machine: it outlives processes.
struct DiskModel {
    Duration write_latency = microseconds(15), sync_latency = microseconds(150),
             create_latency = milliseconds(2);
    double tail_chance = 0.01;            // chance of a slow operation
    Duration tail_max = milliseconds(5);  // its extra time, at most
    uint64_t bytes_per_second = 400u << 20;
    uint64_t read_bytes_per_second = 0;  // of background jobs; 0: their reads take no time
    Duration archive_delay{};            // added to each job on Lane::compact
    Instant hung_until{};                // nothing finishes before
    /// When what is held up looks again: the disk may be released early.
    Instant next_poll(Instant now) const { return std::min(hung_until, now + milliseconds(100)); }
};

/// Where a process's parts put what has happened to it.
class Inbox {
public:
    virtual ~Inbox() = default;
    /// Lower priorities are handed over first within a turn.
    virtual void post(io::Event&& event, uint8_t priority) = 0;
    static constexpr uint8_t kCompletions = 0, kPeers = 1, kClients = 2;
};

class SimDisk : public io::Disk {
public:
    enum Kind : uint32_t { write_done = 16, metadata_op_done = 17 };  // of fire()

    SimDisk(Kernel& kernel, uint32_t actor, SimStorage& storage, DiskModel& model, Inbox& inbox,
            uint64_t seed)
        : kernel_(kernel), actor_(actor), storage_(storage), model_(model), inbox_(inbox), random_(seed) {}

    io::FileId open(std::string_view path, int& error) override;
    void write(io::FileId file, uint64_t offset, std::span<const Slice> parts, io::Token token) override;
    void create(std::string_view path, uint64_t bytes, io::Token token) override;
    void recycle(std::string_view recycled_path, std::string_view path, uint64_t bytes, uint64_t zeroed_bytes,
                 io::Token token) override;
    void expedite() override { ++expedite_count_; }  // how long it takes was drawn when it began
    void remove(std::string_view path, io::Token token) override;
    void close(io::FileId file) override;
    uint64_t free_bytes() override { return storage_.free_bytes(); }
    bool has_free_inodes() override { return storage_.has_free_inodes(); }

    void fire(uint32_t kind, uint64_t data);
    uint64_t expedite_count() const { return expedite_count_; }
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
    std::deque<Op> write_queue_;  // the first is being done
    std::vector<Op> metadata_ops_;
    std::vector<uint32_t> free_slots_;
    size_t metadata_op_count_ = 0;
    uint64_t expedite_count_ = 0;
    std::vector<InodeRef> handles_;
    std::vector<std::byte> scratch_;
};

}  // namespace raftd::sim
