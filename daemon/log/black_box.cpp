#include "daemon/log/black_box.h"

#include "base/codec.h"
#include "raft/record.h"
#include "raft/text.h"

namespace raftd::daemon {
namespace {

constexpr uint32_t kHalfItemsMax = 8192;
constexpr uint64_t kHalfBytesMax = 8u << 20;

}  // namespace

BlackBox::BlackBox(bool on) : on_(on) {
    // A half that grew would be copied while appends wait. The event that fills it may reach beyond its end.
    if (!on) return;
    for (Half* half : {&older_, &newer_}) half->items.reserve(kHalfBytesMax + kHalfBytesMax / 8);
}

void BlackBox::make_room(const raft::Core& core) {
    if (!newer_.state.empty() && newer_.count < kHalfItemsMax && newer_.items.size() < kHalfBytesMax) return;
    std::swap(older_, newer_);
    newer_.state = raft::save(core);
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

void BlackBox::stepping(const raft::Core& core, const raft::Event& event) {
    if (!on_) return;
    make_room(core);
    add(raft::RecordedRun::kEvent, raft::encode(event));
}

void BlackBox::collecting(const raft::Core& core) {
    if (!on_) return;
    make_room(core);
    add(raft::RecordedRun::kCollect, {});
}

std::vector<std::byte> BlackBox::bytes() const {
    if (!on_ || newer_.state.empty()) return {};
    const Half& first = older_.state.empty() ? newer_ : older_;
    ByteWriter writer;
    writer.put(raft::RecordedRun::kMagic);
    writer.put(static_cast<uint64_t>(first.state.size()));
    writer.put_bytes(first.state);
    writer.put_bytes(first.items);
    if (&first != &newer_) writer.put_bytes(newer_.items);
    return writer.take();
}

Result<uint64_t> replay(ByteView box, const std::function<void(const std::string& line)>& report) {
    const auto run = raft::RecordedRun::read(box);
    if (!run) return error(Errc::bad_input, "this is no black box of raftd, or only a part of one");
    auto core = raft::load(run->core);
    if (!core)
        return error(Errc::bad_input, "the black box is damaged, or of another build of raftd",
                     "replay it with the raftsim that was built with the raftd that wrote it");
    core->check_invariants(true);
    raft::Output output;
    for (const ByteView step : run->steps) {
        if (step.empty()) {
            core->collect(output);
            continue;
        }
        auto event = raft::RecordedEvent::decode(step);
        if (!event) return error(Errc::bad_input, "the black box holds an event that can't be read");
        report(raft::text(event->event()));
        core->step(event->event());
    }
    return run->steps.size();
}

}  // namespace raftd::daemon
