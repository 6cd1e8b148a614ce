// Compares the simulated disk with the real one. The same script must make the same calls, with the same
// offsets and lengths, in the simulator and on the real file system, where the preloaded shim traces them.
#include <gtest/gtest.h>

#include <algorithm>
#include <map>

#include "sim/world/machine.h"
#include "tests/disk_conformance/child.h"
#include "tests/disk_conformance/script.h"

namespace raftd::disk_calls {
namespace {

struct Call {
    std::string kind, path;
    uint64_t offset = 0, bytes = 0;
    bool operator==(const Call&) const = default;
    std::string text() const { return kind + " " + path + " " + std::to_string(offset) + "+" + std::to_string(bytes); }
};

/// Appends `call` to `calls` and merges adjacent zero fills, because zeros may be written in chunks of any
/// size. An allocation counts as a fill: once the log waits for a segment, the rest of the segment is only
/// allocated, and on a busy machine that can be the entire segment.
void append_call(std::vector<Call>& calls, Call call) {
    Call* last = calls.empty() ? nullptr : &calls.back();
    if (call.kind == "allocate") call.kind = "fill";
    const bool continues_fill = last != nullptr && call.kind == "fill" && last->kind == "fill" &&
                                last->path == call.path && last->offset + last->bytes == call.offset;
    if (continues_fill)
        last->bytes += call.bytes;
    else
        calls.push_back(std::move(call));
}

/// Tracks the ranges that are allocated but unwritten. These already read as zeros, so a later zero fill
/// changes nothing and has no counterpart in the simulator. A zero fill anywhere else is a real difference.
class UnwrittenRanges {
public:
    bool is_redundant_fill(const Call& call) {
        auto& [from, to] = ranges_[call.path];
        const uint64_t end = call.offset + call.bytes;
        if (call.kind == "allocate") std::tie(from, to) = std::pair(call.offset, end);
        if (call.kind == "write") from = std::max(from, end);
        if (call.kind == "create" || call.kind == "remove" || call.kind == "rename") to = 0;
        return call.kind == "fill" && call.offset >= from && end <= to;
    }

private:
    std::map<std::string, std::pair<uint64_t, uint64_t>> ranges_;
};

/// To replace a file, the real disk exchanges the two names, syncs the directory and removes the old file.
/// The simulator has one atomic rename. If `call` is such a removal, erases its sync from `calls` and returns
/// true.
bool fold_replacement(std::vector<Call>& calls, const Call& call) {
    if (call.kind != "remove") return false;
    const auto previous =
        std::find_if(calls.rbegin(), calls.rend(), [&](const Call& other) { return other.path == call.path; });
    if (previous == calls.rend() || previous->kind != "rename") return false;
    const Call sync{"sync_dir", call.path.substr(0, call.path.rfind('/'))};
    const auto found = std::find(previous.base(), calls.end(), sync);
    if (found == calls.end()) return false;
    calls.erase(found);
    return true;
}

std::vector<Call> trace_simulator(bool files_only) {
    std::vector<Call> calls;
    sim::SimStorage disk;
    disk.make_dir(kWorkDir);
    disk.fault_hook = [&](uint64_t, const sim::DiskCall& call) {
        using sim::DiskOp;
        const bool is_read_only = call.op == DiskOp::read || call.op == DiskOp::list;
        const bool opens_existing = call.op == DiskOp::open && !call.creates;
        if (is_read_only || opens_existing || call.path.empty()) return sim::DiskFault{};
        const char* kind = call.op == DiskOp::open ? "create" : sim::text_of(call.op);
        append_call(calls, {kind, std::string(call.path), call.offset, call.bytes});
        return sim::DiskFault{};
    };
    sim::SimWorld world(disk, 3);
    Script script(
        world.io(), seconds(1), [&] { return world.step(); }, [](const std::string&) {});
    world.on_event([&](io::Event& event) { script.handle(event); });
    const bool survived = world.machine().run(
        [&] { EXPECT_EQ(files_only ? script.run_blocking_workload() : script.run_workload(), ScriptExit::done); });
    EXPECT_TRUE(survived) << (world.exit_status() ? world.exit_status()->message : "");
    return calls;
}

std::vector<Call> trace_real_disk(const char* mode) {
    ChildRunner runner;
    const ChildResult result = runner.run(mode, "", 30'000);
    EXPECT_EQ(result.exit_code, 0) << (result.output.empty() ? "" : result.output.back());
    std::vector<Call> calls;
    UnwrittenRanges unwritten;
    for (const std::string& line : result.calls) {
        const size_t a = line.find('|'), b = line.find('|', a + 1), c = line.find('|', b + 1);
        Call call{line.substr(0, a), line.substr(a + 1, b - a - 1), std::stoull(line.substr(b + 1, c - b - 1)),
                  std::stoull(line.substr(c + 1))};
        if (call.kind == "read" || unwritten.is_redundant_fill(call) || fold_replacement(calls, call)) continue;
        append_call(calls, std::move(call));
    }
    return calls;
}

std::map<std::string, std::vector<Call>> group_by_path(const std::vector<Call>& calls) {
    std::map<std::string, std::vector<Call>> paths;
    for (const Call& call : calls) append_call(paths[call.path], call);
    return paths;
}

void expect_same(const std::vector<Call>& simulated, const std::vector<Call>& real, const std::string& label) {
    for (size_t i = 0; i < std::max(simulated.size(), real.size()); ++i) {
        const std::string a = i < simulated.size() ? simulated[i].text() : "end of trace";
        const std::string b = i < real.size() ? real[i].text() : "end of trace";
        EXPECT_EQ(a, b) << label << ", call " << i << ": the simulated and real calls differ";
        if (a != b) return;
    }
}

// The blocking workload is single-threaded, so the global order of calls must match.
TEST(DiskCalls, BlockingWorkloadMatchesSimulator) {
    const std::vector<Call> simulated = trace_simulator(true), real = trace_real_disk("--files");
    expect_same(simulated, real, "first start and two snapshots");
    printf("first start, two snapshots: %zu identical calls in the same order\n", real.size());
    EXPECT_GT(real.size(), 50u);
}

// Two threads run concurrently in this workload, so the order is compared per file and per directory.
TEST(DiskCalls, FullWorkloadMatchesSimulatorPerFile) {
    const auto simulated = group_by_path(trace_simulator(false)), real = group_by_path(trace_real_disk("--work"));
    size_t calls = 0;
    for (const auto& [path, path_calls] : simulated) {
        const auto found = real.find(path);
        expect_same(path_calls, found == real.end() ? std::vector<Call>{} : found->second, path);
        calls += path_calls.size();
    }
    for (const auto& [path, path_calls] : real) EXPECT_TRUE(simulated.contains(path)) << path_calls.front().text();
    printf("full workload: %zu files and directories, %zu identical calls\n", real.size(), calls);
    EXPECT_GT(calls, 100u);
}

}  // namespace
}  // namespace raftd::disk_calls
