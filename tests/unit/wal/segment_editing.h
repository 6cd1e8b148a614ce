// Helpers that read and modify the headers, seals and groups of the segments in d/wal on a simulated disk.
#pragma once

#include <cerrno>
#include <cstring>

#include "sim/world/storage.h"
#include "wal/format.h"

namespace raftd::wal {

template <class T>
T read_struct(const sim::SimStorage& storage, uint64_t id, uint64_t at) {
    T value;
    std::memcpy(&value, storage.visible_bytes(segment_path("d/wal", id)).data() + at, sizeof value);
    return value;
}
template <class T>
void write_struct(sim::SimStorage& storage, uint64_t id, uint64_t at, const T& value) {
    storage.overwrite(segment_path("d/wal", id), at, {reinterpret_cast<const std::byte*>(&value), sizeof value});
}

/// Applies `change` to a seal or group header and recomputes the checksum, as if a buggy writer had produced
/// the block.
template <class T, class Change>
void rewrite_signed(sim::SimStorage& storage, uint64_t id, uint64_t at, Change change) {
    T value = read_struct<T>(storage, id, at);
    change(value);
    set_checksum(value, {id, read_struct<SegmentHeader>(storage, id, 0).salt});
    write_struct(storage, id, at, value);
}

/// Erases the footer and the seal, as if power had failed right after the successor's header was synced.
inline void unseal(sim::SimStorage& storage, uint64_t id) {
    const auto seal = read_struct<Seal>(storage, id, kSealOffset);
    storage.overwrite(segment_path("d/wal", id), seal.footer_offset, std::vector<std::byte>(seal.footer_bytes));
    write_struct(storage, id, kSealOffset, Seal{});
}

/// Makes every later read that overlaps the given byte range of the segment fail with EIO.
inline void make_bad_sectors(sim::SimStorage& storage, uint64_t id, uint64_t from, uint64_t bytes) {
    storage.fault_hook = [=, path = segment_path("d/wal", id)](uint64_t, const sim::DiskCall& call) {
        const bool touches = call.path == path && call.offset < from + bytes && call.offset + call.bytes > from;
        return sim::DiskFault{call.op == sim::DiskOp::read && touches ? EIO : 0};
    };
}

}  // namespace raftd::wal
