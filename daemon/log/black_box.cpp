#include "daemon/log/black_box.h"

#include "base/codec.h"
#include "raft/recording.h"
#include "raft/text.h"

namespace raftd::daemon {
namespace {

constexpr uint32_t kRecorderItemsMax = 8192;
constexpr uint64_t kRecorderBytesMax = 8u << 20;

}  // namespace

BlackBox::BlackBox(bool enabled) : enabled_(enabled) {
    // Reserve up front so that no reallocation delays appends. The last event may exceed the size limit.
    if (!enabled) return;
    for (Buffer* buffer : {&older_, &newer_}) buffer->items.reserve(kRecorderBytesMax + kRecorderBytesMax / 8);
}

void BlackBox::rotate_if_full(const raft::Core& core) {
    if (!newer_.state.empty() && newer_.count < kRecorderItemsMax && newer_.items.size() < kRecorderBytesMax) return;
    std::swap(older_, newer_);
    newer_.state = raft::save_core(core);
    newer_.items.clear();
    newer_.count = 0;
}

void BlackBox::add(uint8_t kind, ByteView bytes) {
    auto length = static_cast<uint32_t>(bytes.size());
    const auto* first = reinterpret_cast<const std::byte*>(&length);
    newer_.items.push_back(std::byte{kind});
    newer_.items.insert(newer_.items.end(), first, first + sizeof length);
    newer_.items.insert(newer_.items.end(), bytes.begin(), bytes.end());
    ++newer_.count;
}

void BlackBox::record_step(const raft::Core& core, const raft::Event& event) {
    if (!enabled_) return;
    rotate_if_full(core);
    add(raft::Recording::kEvent, raft::encode_event(event));
}

void BlackBox::record_collect(const raft::Core& core) {
    if (!enabled_) return;
    rotate_if_full(core);
    add(raft::Recording::kCollect, {});
}

std::vector<std::byte> BlackBox::bytes() const {
    if (!enabled_ || newer_.state.empty()) return {};

    // A replay needs only the oldest state of the core, from which all later events follow.
    const Buffer& first = older_.state.empty() ? newer_ : older_;
    ByteWriter writer;
    writer.put(raft::Recording::kMagic);
    writer.put(static_cast<uint64_t>(first.state.size()));
    writer.put_bytes(first.state);
    writer.put_bytes(first.items);
    if (&first != &newer_) writer.put_bytes(newer_.items);
    return writer.take();
}

Result<uint64_t> replay(ByteView recording, const std::function<void(const std::string& line)>& report) {
    const auto run = raft::Recording::parse(recording);
    if (!run) return error(Errc::bad_input, "the file is not a raftd black box, or it is truncated");
    auto core = raft::load_core(run->core);
    if (!core)
        return error(Errc::bad_input, "the black box is corrupt or was written by a different build of raftd",
                     "use the raftsim from the same build as the raftd that wrote the file");

    core->set_invariant_checks(true);
    raft::Output output;
    for (const ByteView step : run->steps) {
        // An empty step stands for a call of collect_output().
        if (step.empty()) {
            core->collect_output(output);
            continue;
        }
        auto event = raft::RecordedEvent::decode(step);
        if (!event) return error(Errc::bad_input, "cannot decode an event in the black box");
        report(raft::to_text(event->event()));
        core->step(event->event());
    }
    return run->steps.size();
}

}  // namespace raftd::daemon
