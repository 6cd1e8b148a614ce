// The black box of a core: its whole state and the events it gets, as bytes. Load a saved state, play the
// events that followed it, and the outputs are the same: every failure can be looked at again. Only for the
// same build of the program; the format isn't stable.
#pragma once

#include <memory>
#include <optional>
#include <vector>

#include "base/bytes.h"
#include "raft/core.h"

namespace raftd::raft {

std::vector<std::byte> save_core(const Core& core);
/// Nothing when the bytes are damaged or from another build.
std::optional<Core> load_core(ByteView bytes);

std::vector<std::byte> encode_event(const Event& event);

/// An event read back, with the entries and configurations it points to.
class RecordedEvent {
public:
    /// Nothing when the bytes aren't an event.
    static std::optional<RecordedEvent> decode(ByteView bytes);
    RecordedEvent(RecordedEvent&&) noexcept;
    RecordedEvent& operator=(RecordedEvent&&) noexcept;
    ~RecordedEvent();
    const Event& event() const;

private:
    struct Impl;
    explicit RecordedEvent(std::unique_ptr<Impl> impl);
    std::unique_ptr<Impl> impl_;
};

/// What a black box holds (daemon/log/black_box.h writes it). Valid as long as its bytes.
struct Recording {
    ByteView core;  // for load()
    std::vector<ByteView>
        steps;  // for RecordedEvent::decode(), in order; an empty one is a call of collect()

    static constexpr uint64_t kMagic = 0x31584f4242544652;  // "RFTBBOX1"
    static constexpr uint8_t kEvent = 1, kCollect = 2;
    /// Nothing when this is no black box, or a part of one.
    static std::optional<Recording> parse(ByteView data);
};

}  // namespace raftd::raft
