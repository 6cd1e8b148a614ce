// A simulated process with its clock, disk, background workers and network interface.
#pragma once

#include <array>
#include <deque>
#include <memory>
#include <optional>

#include "io/world.h"
#include "sim/world/disk.h"
#include "sim/world/files.h"

namespace raftd::sim {

/// Maps virtual time to a machine's clocks. The monotonic clock runs at an adjustable rate, and the wall
/// clock can jump.
struct ClockModel {
    double rate = 1.0;
    int64_t wall_offset_ms = 0;
    Instant since{}, local_since{};  // the virtual and the local time of the last rate change
    struct PastOffset {
        int64_t wall_offset_ms;
        Instant until;
    };
    std::vector<PastOffset> past_offsets{};  // earlier offsets, for LogTimeChecker

    /// Returns the reading of the machine's monotonic clock at virtual time `now`.
    Instant local_time(Instant now) const {
        if (rate == 1.0) return local_since + (now - since);
        return local_since + Duration{static_cast<int64_t>(static_cast<double>((now - since).ns) * rate)};
    }
    /// Changes the clock rate to `to` at virtual time `now`, without making the clock jump.
    void set_rate(Instant now, double to) {
        local_since = local_time(now);
        since = now;
        rate = to;
    }
    /// Makes the wall clock jump by setting its offset to `offset_ms` at virtual time `now`.
    void set_wall_offset(Instant now, int64_t offset_ms) {
        past_offsets.push_back({wall_offset_ms, now});
        wall_offset_ms = offset_ms;
    }
};
/// The Unix time, in milliseconds, at which simulated wall clocks start.
inline constexpr int64_t kWallStartMs = 1'700'000'000'000;

/// Controls how a process's events are batched into turns.
struct TurnModel {
    double batch_chance = 0.2;                     // probability that a turn waits for more events
    Duration batch_delay_max = microseconds(500);  // the longest such wait
};

/// A log sink that passes each line, preceded by `prefix` and the level, to the callback `out`.
class SimLog : public LogSink {
public:
    bool is_enabled(LogLevel level) const override { return static_cast<int>(level) <= level_max; }
    void write(LogLevel level, std::string_view line) override;
    int level_max = -1;  // the most verbose enabled LogLevel; -1 disables logging
    std::string prefix;
    std::function<void(std::string_view line)> out;
};

/// An io::Network with the additional hooks that Machine needs to drive it.
class NetworkInterface : public io::Network {
public:
    /// Transmits the frames that the process sent during this turn.
    virtual void flush() = 0;
    /// Resumes the delivery of incoming frames after the process was paused.
    virtual void on_resumed() = 0;
};

class Machine;
/// The network that connects simulated processes.
class NetworkFabric {
public:
    virtual ~NetworkFabric() = default;
    /// Connects `machine` to the network and returns its interface.
    virtual std::unique_ptr<NetworkInterface> attach(Machine& machine) = 0;
};

/// One simulated process. Provides its io::World and delivers events to its handler in turns. Each start
/// creates a new Machine, while the SimStorage, DiskModel and ClockModel persist. After a fatal error, failed
/// check or power loss, exit_status() is set and no more events are delivered.
class Machine : public Actor, public Inbox {
public:
    /// Creates a process on network host `host`. `seed` determines all random choices of this process.
    Machine(Kernel& kernel, SimStorage& storage, DiskModel& disk, ClockModel& clock, NetworkFabric& fabric,
            uint32_t host, uint64_t seed);
    ~Machine() override;
    Machine(const Machine&) = delete;
    Machine& operator=(const Machine&) = delete;

    io::World& io() { return world_; }
    SimFiles& files() { return files_; }
    SimDisk& disk() { return disk_; }
    SimLog& log() { return log_; }
    NetworkInterface& network() { return *network_; }
    uint32_t host() const { return host_; }
    /// Returns the current reading of this machine's monotonic clock.
    Instant local_now() const;
    TurnModel turn_model;

    void set_handler(io::Handler* handler) { handler_ = handler; }
    /// Runs `body` as part of the process, outside any turn, and catches ProcessExit. Intended for startup
    /// code. Returns false if the process has exited.
    bool run(const std::function<void()>& body);
    void post(io::Event&& event, uint8_t priority) override;
    void fire(uint32_t kind, uint64_t data) override;
    /// Runs a turn for the posted events, either immediately or after a short delay. Call after post().
    void process_inbox();

    /// Suspends or resumes the process, like SIGSTOP and SIGCONT. Events are queued while it is suspended.
    void set_paused(bool paused);
    bool is_paused() const { return paused_; }
    /// Ends the process with `reason`, discards its queued events and calls `on_exit`. Later calls do
    /// nothing.
    void terminate(const ProcessExit& reason);
    /// Returns the reason that the process exited, or std::nullopt if it is still running.
    const std::optional<ProcessExit>& exit_status() const { return exit_status_; }
    /// Returns true if no event, disk operation or background job is pending. Timers are ignored.
    bool is_idle() const;

    std::function<void()> after_turn;  // called after end_turn(), before sent frames are flushed
    std::function<void()> on_exit;     // called by terminate()

private:
    enum Kind : uint32_t { turn = 0, woken = 1, job_done = 2 };
    struct Clock;
    struct Workers;
    struct PendingEvent {
        uint8_t priority;
        io::Event event;
    };

    void schedule_turn(bool can_wait);
    void run_turn();
    void collect_turn_events();

    Kernel& kernel_;
    uint32_t actor_, host_;
    SimStorage& storage_;
    DiskModel& disk_model_;
    ClockModel& clock_model_;
    Random random_;
    SimFiles files_;
    SimDisk disk_;
    SimLog log_;
    std::unique_ptr<Clock> clock_;
    std::unique_ptr<Workers> workers_;
    std::unique_ptr<NetworkInterface> network_;
    io::World world_;
    io::Handler* handler_ = nullptr;
    std::vector<PendingEvent> inbox_, turn_events_;
    bool turn_scheduled_ = false, paused_ = false;
    std::optional<ProcessExit> exit_status_;
};

/// A complete simulation with a single process, for testing components that need an io::World.
class SimWorld {
public:
    explicit SimWorld(SimStorage& storage, uint64_t seed = 1);
    ~SimWorld();

    io::World& io() { return machine_.io(); }
    Machine& machine() { return machine_; }
    Kernel& kernel() { return kernel_; }
    DiskModel& disk_model() { return disk_model_; }
    ClockModel& clock_model() { return clock_model_; }
    /// Sets the handler that receives the process's events.
    void set_handler(io::Handler* handler) { machine_.set_handler(handler); }
    /// Sets a function as the event handler, replacing any previous handler.
    void on_event(std::function<void(io::Event&)> handler);
    /// Fires the next event. Returns false if no event is scheduled or the process has exited.
    bool step();
    /// Fires events until none is left, the process exits, or the next event is more than `virtual_time`
    /// after the start of the call.
    void run_until_idle(Duration virtual_time = seconds(3600));
    /// Fires events and advances virtual time by `virtual_time`. Stops early if the process exits.
    void run_for(Duration virtual_time);
    const std::optional<ProcessExit>& exit_status() const { return machine_.exit_status(); }

private:
    struct FunctionHandler;
    Kernel kernel_;
    DiskModel disk_model_;
    ClockModel clock_model_;
    std::unique_ptr<NetworkFabric> fabric_;
    Machine machine_;
    std::unique_ptr<FunctionHandler> function_handler_;
};

}  // namespace raftd::sim
