#include "sim/world/disk.h"

#include <cerrno>

#include "base/format.h"
#include "sim/world/process_exit.h"

namespace raftd::sim {
namespace {

// File IDs are disjoint from those of SimFiles, so that passing an ID to the wrong object fails a check.
constexpr uint32_t kFirstId = 0x4000'0000;

}  // namespace

io::FileId SimDisk::add_handle(InodeRef file) {
    handles_.push_back(std::move(file));
    return io::FileId{kFirstId + static_cast<uint32_t>(handles_.size() - 1)};
}

const InodeRef& SimDisk::inode_of(io::FileId file) const {
    auto id = static_cast<uint32_t>(file);
    CHECK_GE(id, kFirstId);
    CHECK_LT(id - kFirstId, handles_.size());
    CHECK(handles_[id - kFirstId] != nullptr);  // used after close
    return handles_[id - kFirstId];
}

io::FileId SimDisk::open(std::string_view path, int& error) {
    InodeRef inode = storage_.open(path, false, false, false, error);
    if (storage_.is_down()) throw ProcessExit(ProcessExit::power_loss, ExitCode::ok, "power cut");
    return inode == nullptr ? io::kNoFile : add_handle(std::move(inode));
}

void SimDisk::close(io::FileId file) {
    inode_of(file);
    // Pending operations keep their own reference to the inode.
    handles_[static_cast<uint32_t>(file) - kFirstId] = nullptr;
}

Duration SimDisk::random_latency(Duration base, uint64_t bytes) {
    auto ns = base.ns / 2 + static_cast<int64_t>(random_.below(static_cast<uint64_t>(base.ns) + 1)) +
              static_cast<int64_t>(bytes * 1'000'000'000 / model_.bytes_per_second);
    if (random_.chance(model_.tail_chance))
        ns += static_cast<int64_t>(random_.below(static_cast<uint64_t>(model_.tail_max.ns) + 1));
    return {ns};
}

void SimDisk::write(io::FileId file, uint64_t offset, std::span<const Slice> parts, io::Token token) {
    Op op;
    op.kind = Op::write;
    op.token = token;
    op.file = inode_of(file);
    op.offset = offset;
    op.parts.assign(parts.begin(), parts.end());
    for (const Slice& part : parts) op.bytes += part.size();
    queue_write(std::move(op));
}

void SimDisk::create(std::string_view path, uint64_t bytes, io::Token token) {
    Op op;
    op.kind = Op::create;
    op.token = token;
    op.path = path;
    op.bytes = bytes;
    start_metadata_op(std::move(op), random_latency(model_.create_latency, bytes));
}

void SimDisk::recycle(std::string_view recycled_path, std::string_view path, uint64_t bytes, uint64_t zeroed_bytes,
                      io::Token token) {
    Op op;
    op.kind = Op::create;
    op.token = token;
    op.path = path;
    op.bytes = bytes;
    op.recycled_path = recycled_path;
    op.zeroed_bytes = zeroed_bytes;
    start_metadata_op(std::move(op), random_latency(model_.sync_latency * 4, zeroed_bytes));
}

void SimDisk::remove(std::string_view path, io::Token token) {
    Op op;
    op.kind = Op::remove;
    op.token = token;
    op.path = path;
    start_metadata_op(std::move(op), random_latency(model_.sync_latency, 0));
}

void SimDisk::queue_write(Op op) {
    write_queue_.push_back(std::move(op));
    if (write_queue_.size() == 1) start(write_queue_.front());
}

void SimDisk::start_metadata_op(Op op, Duration time) {
    start(op);

    uint32_t slot;
    if (free_slots_.empty()) {
        slot = static_cast<uint32_t>(metadata_ops_.size());
        metadata_ops_.push_back(std::move(op));
    } else {
        slot = free_slots_.back();
        free_slots_.pop_back();
        metadata_ops_[slot] = std::move(op);
    }

    ++metadata_op_count_;
    kernel_.schedule_in(time, actor_, metadata_op_done, slot);
}

/// Performs the first half of an operation, which makes its effect visible.
void SimDisk::start(Op& op) {
    switch (op.kind) {
        case Op::write: {
            scratch_.clear();
            for (const Slice& part : op.parts) scratch_.insert(scratch_.end(), part.view().begin(), part.view().end());
            uint64_t bytes = 0;
            op.error = storage_.write(*op.file, op.offset, scratch_, bytes);
            if (op.error == 0 && bytes != op.bytes) op.error = ENOSPC;

            Duration latency = random_latency(model_.write_latency + model_.sync_latency, op.bytes);
            if (const uint64_t rate = model_.write_bytes_per_second; rate != 0)
                latency = latency + Duration{static_cast<int64_t>(op.bytes * 1'000'000'000 / rate)};
            kernel_.schedule_in(latency, actor_, write_done, 0);
            break;
        }
        case Op::create:
            if (!op.recycled_path.empty() && start_recycle(op)) break;
            op.file = storage_.open(op.path, true, true, false, op.error);
            if (op.error == 0) op.error = storage_.fill(*op.file, 0, op.bytes);
            break;
        case Op::remove: op.error = storage_.remove(op.path); break;
    }
}

/// Recycles a file with the same steps as the real disk. finish_create() performs the final steps. If the old
/// file is unsuitable, removes it and returns false.
bool SimDisk::start_recycle(Op& op) {
    const std::string temp_path = op.path + io::kUnfinishedSuffix;

    int error = 0;
    op.file = storage_.open(op.recycled_path, false, false, false, error);
    if (error == 0 && storage_.size_of(op.recycled_path) == op.bytes)
        error = storage_.rename(op.recycled_path, temp_path);
    else
        error = EINVAL;

    // The old name must be durably gone before the content changes.
    if (error == 0) {
        sync_dir_or_exit(parent_of(op.path));
        uint64_t bytes = 0;
        error = storage_.write(*op.file, 0, std::vector<std::byte>(op.zeroed_bytes), bytes);
    }
    if (error == 0) return true;

    op.file = nullptr;
    storage_.remove(std::exchange(op.recycled_path, {}));
    storage_.remove(temp_path);
    sync_dir_or_exit(parent_of(op.path));
    return false;
}

void SimDisk::fire(uint32_t kind, uint64_t data) {
    if (storage_.is_down()) throw ProcessExit(ProcessExit::power_loss, ExitCode::ok, "power cut");

    if (kernel_.now() < model_.hung_until) {
        kernel_.schedule(model_.next_poll(kernel_.now()), actor_, kind, data);
        return;
    }

    if (kind == write_done) {
        Op op = std::move(write_queue_.front());
        write_queue_.pop_front();
        if (!write_queue_.empty()) start(write_queue_.front());
        finish(op);
    } else {
        Op op = std::move(metadata_ops_[data]);
        free_slots_.push_back(static_cast<uint32_t>(data));
        --metadata_op_count_;
        finish(op);
    }
    if (storage_.is_down()) throw ProcessExit(ProcessExit::power_loss, ExitCode::ok, "power cut");
}

void SimDisk::sync_or_exit(Inode& file) {
    if (storage_.sync(file) != 0 && !storage_.is_down())
        fatal(ExitCode::sync_failed, fmt::format("sync of {} failed", file.path));
}

void SimDisk::sync_dir_or_exit(std::string_view path) {
    if (storage_.sync_dir(path) != 0 && !storage_.is_down())
        fatal(ExitCode::sync_failed, fmt::format("sync of directory {} failed", path));
}

/// Performs the second half of an operation, which makes its effect durable, and posts the completion.
void SimDisk::finish(Op& op) {
    io::Completed done{op.token, op.error, io::kNoFile, nullptr};
    switch (op.kind) {
        case Op::write:
            if (op.error == 0) sync_or_exit(*op.file);
            break;
        case Op::create: finish_create(op, done); break;
        case Op::remove:
            if (op.error == 0) sync_dir_or_exit(parent_of(op.path));
            break;
    }
    if (storage_.is_down()) return;  // the process is dead
    inbox_.post({kernel_.now(), std::move(done)}, Inbox::kCompletions);
}

void SimDisk::finish_create(Op& op, io::Completed& done) {
    const std::string temp_path = op.path + io::kUnfinishedSuffix;
    if (op.error == 0 && !op.recycled_path.empty()) done.error = op.error = storage_.rename(temp_path, op.path);
    if (op.error == 0) {
        sync_or_exit(*op.file);
        sync_dir_or_exit(parent_of(op.path));
        done.file = add_handle(op.file);
    } else if (op.file != nullptr) {  // remove the partial file, for example on a full disk
        storage_.remove(op.recycled_path.empty() ? op.path : temp_path);
        sync_dir_or_exit(parent_of(op.path));
    }
}

}  // namespace raftd::sim
