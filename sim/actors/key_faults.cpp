#include "sim/actors/key_faults.h"

#include <cerrno>

#include "base/layout.h"

namespace raftd::sim {

void KeyFaults::inject(Schedule::Event& event) {
    Random random(event.seed);
    std::vector<uint32_t> members = cluster_.machines();
    if (members.empty()) return;

    // Only the leader's index decides conditions.
    const uint32_t leader = cluster_.checker().leader();
    if (random.chance(0.8))
        members = {leader != 0 && random.chance(0.6) ? leader : members[random.below(members.size())]};

    static constexpr std::array kNames = {"unwritable", "unreadable", "slow", "slow", "damaged"};
    const std::string_view kind = kNames[random.below(kNames.size())];
    const Instant until = context_.kernel.now() + random_below(random, seconds(kind == "unreadable" ? 1 : 6));
    event.description = fmt::format("keys/ is {} on", kind);

    for (const uint32_t member : members) {
        event.description += fmt::format(" n{}", member);
        if (kind == "unwritable") fail_writes(member, until, random.chance(0.5) ? ENOSPC : EIO);
        if (kind == "unreadable") disturb_reads(member, until, {.error = EIO});
        if (kind == "slow") disturb_reads(member, until, {.delay = random_below(random, milliseconds(8))});
        if (kind == "damaged") damage_files(member, random);
    }
    context_.trace.print(context_.kernel.now(), "!", event.description);
}

void KeyFaults::block_writes() {
    context_.trace.print(context_.kernel.now(), "!", "keys/ is unwritable on all members");
    for (const uint32_t member : cluster_.machines()) fail_writes(member, kNever, EIO);
    context_.coverage.hit(CoveragePoint::keys_unwritable);
}

void KeyFaults::heal() {
    for (const uint32_t member : cluster_.machines()) cluster_.storage(member).lasting_fault = nullptr;
}

void KeyFaults::fail_writes(uint32_t member, Instant until, int error_code) {
    set_fault(member, until, {.error = error_code}, [](const DiskCall& call) {
        return call.creates || call.op == DiskOp::write || call.op == DiskOp::rename || call.op == DiskOp::make_dir;
    });
}

void KeyFaults::disturb_reads(uint32_t member, Instant until, DiskFault fault) {
    set_fault(member, until, fault,
              [](const DiskCall& call) { return call.op == DiskOp::read || call.op == DiskOp::list; });
}

void KeyFaults::set_fault(uint32_t member, Instant until, DiskFault fault, bool (*is_affected)(const DiskCall&)) {
    cluster_.storage(member).lasting_fault = [until, fault, is_affected, &kernel = context_.kernel,
                                              dir = layout::keys_dir(Cluster::kDataDir)](const DiskCall& call) {
        return kernel.now() < until && call.path.starts_with(dir) && is_affected(call) ? fault : DiskFault{};
    };
}

void KeyFaults::damage_files(uint32_t member, Random& random) {
    SimStorage& storage = cluster_.storage(member);
    const double share = random.chance(0.3) ? 1 : 0.3;
    const uint64_t kind = random.below(4);

    for (const std::string& path : storage.durable_paths()) {
        const uint64_t size = storage.size_of(path);
        if (!path.starts_with(layout::keys_dir(Cluster::kDataDir)) || size == 0 || !random.chance(share)) continue;
        context_.coverage.hit(CoveragePoint::run_damaged);

        // The rows are at the start of the first block.
        const uint64_t offset = random.below(random.chance(0.5) ? std::min<uint64_t>(size, 128) : size);
        if (kind <= 1) storage.flip_bit(path, offset, static_cast<int>(random.below(8)));
        if (kind == 2) storage.make_unreadable(path, offset, 1);
        if (kind != 3) continue;

        // The removal must not trigger a fault that is meant for the member's process.
        auto hook = std::exchange(storage.fault_hook, nullptr);
        storage.remove(path);
        storage.sync_dir(parent_of(path));
        storage.fault_hook = std::move(hook);
    }
}

}  // namespace raftd::sim
