// Stands between the member of a Stage and its machine, so that a test decides the order of events: it holds
// jobs back, and lets a connection be slow to take what is sent.
#pragma once

#include <deque>
#include <map>
#include <optional>

#include "sim/world/machine.h"

namespace raftd::sim {

class EventInterceptor : public io::Worker, public io::Network {
public:
    /// For Stage::wrap_world.
    io::World& wrap(Machine& wrapped) {
        machine = &wrapped;
        held_.clear();
        io::World& real = machine->io();
        return world_.emplace(
            io::World{real.clock, real.disk, *this, *this, real.files, real.log, real.seed});
    }

    /// Jobs of this lane wait from now on.
    void hold(io::WorkQueue lane) { held_[lane]; }
    /// The job after the next `jobs` waits, and so does the rest of its lane.
    void hold_after(int jobs) { jobs_until_hold_ = jobs; }
    bool has_held_job() const {
        return std::ranges::any_of(held_, [](const auto& lane) { return !lane.second.empty(); });
    }
    /// Those that wait now may run; the next ones wait again.
    void run_held_jobs() {
        for (auto& [lane, jobs] : held_)
            for (auto& job : std::exchange(jobs, {})) machine->io().worker.enqueue(lane, std::move(job));
    }
    void release() {
        run_held_jobs();
        held_.clear();
        jobs_until_hold_ = -1;
    }

    Machine* machine = nullptr;
    uint64_t queued = 0;  // on each connection

private:
    void enqueue(io::WorkQueue lane, std::unique_ptr<io::Job> job) override {
        if (jobs_until_hold_ >= 0 && jobs_until_hold_-- == 0) hold(lane);
        if (held_.contains(lane)) return held_[lane].push_back(std::move(job));
        machine->io().worker.enqueue(lane, std::move(job));
    }
    io::ConnId connect(io::ConnClass kind, std::string_view to) override {
        return real_network().connect(kind, to);
    }
    int listen(io::ConnClass kind, std::string_view at) override { return real_network().listen(kind, at); }
    void send(io::ConnId conn, std::span<const Slice> parts) override { real_network().send(conn, parts); }
    uint64_t queued_bytes(io::ConnId) override { return queued; }
    uint64_t unacknowledged_bytes(io::ConnId) override { return queued; }
    void pause_reading(io::ConnId conn, bool paused) override { real_network().pause_reading(conn, paused); }
    void close(io::ConnId conn) override { real_network().close(conn); }
    NetworkInterface& real_network() { return machine->network(); }

    std::optional<io::World> world_;
    std::map<io::WorkQueue, std::deque<std::unique_ptr<io::Job>>> held_;
    int jobs_until_hold_ = -1;
};

}  // namespace raftd::sim
