// Stands between the member of a Stage and its machine, so that a test decides the order of events: it holds
// jobs back, and lets a connection be slow to take what is sent.
#pragma once

#include <deque>
#include <map>
#include <optional>

#include "sim/world/machine.h"

namespace raftd::sim {

class Meddler : public io::Worker, public io::Network {
public:
    /// For Stage::world_of.
    io::World& around(Machine& its_machine) {
        machine = &its_machine;
        held_.clear();
        io::World& real = machine->io();
        return world_.emplace(
            io::World{real.clock, real.disk, *this, *this, real.files, real.log, real.seed});
    }

    /// Jobs of this lane wait from now on.
    void hold(io::Lane lane) { held_[lane]; }
    /// The job after the next `jobs` waits, and so does the rest of its lane.
    void hold_after(int jobs) { until_hold_ = jobs; }
    bool holds_a_job() const {
        return std::ranges::any_of(held_, [](const auto& lane) { return !lane.second.empty(); });
    }
    /// Those that wait now may run; the next ones wait again.
    void let_through() {
        for (auto& [lane, jobs] : held_)
            for (auto& job : std::exchange(jobs, {})) machine->io().worker.take(lane, std::move(job));
    }
    void release() {
        let_through();
        held_.clear();
        until_hold_ = -1;
    }

    Machine* machine = nullptr;
    uint64_t queued = 0;  // on each connection

private:
    void take(io::Lane lane, std::unique_ptr<io::Job> job) override {
        if (until_hold_ >= 0 && until_hold_-- == 0) hold(lane);
        if (held_.contains(lane)) return held_[lane].push_back(std::move(job));
        machine->io().worker.take(lane, std::move(job));
    }
    io::ConnId connect(io::ConnClass kind, std::string_view to) override { return wire().connect(kind, to); }
    int listen(io::ConnClass kind, std::string_view at) override { return wire().listen(kind, at); }
    void send(io::ConnId conn, std::span<const Slice> parts) override { wire().send(conn, parts); }
    uint64_t queued_bytes(io::ConnId) override { return queued; }
    uint64_t unacknowledged_bytes(io::ConnId) override { return queued; }
    void pause_reading(io::ConnId conn, bool paused) override { wire().pause_reading(conn, paused); }
    void close(io::ConnId conn) override { wire().close(conn); }
    Wire& wire() { return machine->wire(); }

    std::optional<io::World> world_;
    std::map<io::Lane, std::deque<std::unique_ptr<io::Job>>> held_;
    int until_hold_ = -1;
};

}  // namespace raftd::sim
