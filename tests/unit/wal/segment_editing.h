// Headers, seals and groups of the segments in d/wal on a simulated disk, for tests that change them.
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
    storage.overwrite(segment_path("d/wal", id), at,
                      {reinterpret_cast<const std::byte*>(&value), sizeof value});
}

/// Changes a seal or a group's header as a program with a mistake would have written it: the checksum is
/// right.
template <class T, class Change>
void rewrite_signed(sim::SimStorage& storage, uint64_t id, uint64_t at, Change change) {
    T value = read_struct<T>(storage, id, at);
    change(value);
    set_checksum(value, {id, read_struct<SegmentHeader>(storage, id, 0).salt});
    write_struct(storage, id, at, value);
}

/// As if the power had gone after the successor's header was synced: there is no footer and no seal.
inline void unseal(sim::SimStorage& storage, uint64_t id) {
    const auto seal = read_struct<Seal>(storage, id, kSealOffset);
    storage.overwrite(segment_path("d/wal", id), seal.footer_offset,
                      std::vector<std::byte>(seal.footer_bytes));
    write_struct(storage, id, kSealOffset, Seal{});
}

/// From now on, each read fails that touches these bytes of the segment.
inline void make_bad_sectors(sim::SimStorage& storage, uint64_t id, uint64_t from, uint64_t bytes) {
    storage.fault_hook = [=, path = segment_path("d/wal", id)](uint64_t, const sim::DiskCall& call) {
        const bool touches =
            call.path == path && call.offset < from + bytes && call.offset + call.bytes > from;
        return sim::DiskFault{call.op == sim::DiskOp::read && touches ? EIO : 0};
    };
}

}  // namespace raftd::wal
