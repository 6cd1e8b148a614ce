// Serialization of a core's state and events for the black box. Loading a saved state and replaying the later
// events reproduces the same outputs, so failures can be debugged afterward. The format is not stable and can
// be read only by the build that wrote it.
#pragma once

#include <memory>
#include <optional>
#include <vector>

#include "base/bytes.h"
#include "raftd/raft.h"

namespace raftd::raft {

/// Serializes the complete state of `core`, with a checksum.
std::vector<std::byte> save_core(const Core& core);
/// Restores a core from the output of save_core(). Returns std::nullopt if `bytes` is corrupt or was written
/// by an incompatible build.
std::optional<Core> load_core(ByteView bytes);

/// Serializes `event`, including the entry metadata that it points to, for RecordedEvent::decode().
std::vector<std::byte> encode_event(const Event& event);

/// A decoded event that owns the entry metadata and configurations to which the event points.
class RecordedEvent {
public:
    /// Decodes the output of encode_event(). Returns std::nullopt if `bytes` is corrupt or was written by an
    /// incompatible build.
    static std::optional<RecordedEvent> decode(ByteView bytes);
    RecordedEvent(RecordedEvent&&) noexcept;
    RecordedEvent& operator=(RecordedEvent&&) noexcept;
    ~RecordedEvent();
    /// Returns the event, which is valid for the lifetime of this object.
    const Event& event() const;

private:
    struct Impl;
    explicit RecordedEvent(std::unique_ptr<Impl> impl);
    std::unique_ptr<Impl> impl_;
};

/// The contents of a black box file, as written by daemon/log/black_box.h. The views point into the parsed
/// data.
struct Recording {
    ByteView core;  // the initial state, for load_core()
    /// The inputs for RecordedEvent::decode(), in order. An empty view stands for a call to collect_output().
    std::vector<ByteView> steps;

    static constexpr uint64_t kMagic = 0x32584f4242544652;  // "RFTBBOX2"
    static constexpr uint8_t kEvent = 1, kCollect = 2;
    /// Splits a black box file into its parts. Returns std::nullopt if the magic number is wrong or a part is
    /// truncated.
    static std::optional<Recording> parse(ByteView data);
};

}  // namespace raftd::raft
