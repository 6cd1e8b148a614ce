#include "sim/world/machine.h"

#include <algorithm>
#include <cerrno>
#include <cmath>

#include "sim/world/network.h"

namespace raftd::sim {

void SimLog::write(LogLevel level, std::string_view line) {
    static constexpr const char* kNames[] = {"error", "warn", "info", "debug"};
    if (out) out(prefix + kNames[static_cast<size_t>(level)] + " " + std::string(line));
}

struct Machine::Clock : io::Clock {
    explicit Clock(Machine& machine) : machine_(machine) {}
    Instant now() override { return machine_.local_now(); }
    WallTime wall() override {
        return wall_time_at(kWallStartMs + machine_.local_now().ms() + machine_.clock_model_.wall_offset_ms);
    }
    void wake_at(Instant at) override {
        if (at == kNever || at >= deadline_) return;
        deadline_ = at;
        schedule(at);
    }
    void schedule(Instant at) {
        Instant now = machine_.local_now();
        int64_t wait =
            at <= now
                ? 0
                : static_cast<int64_t>(std::ceil(static_cast<double>((at - now).ns) / machine_.clock_model_.rate)) + 1;
        machine_.kernel_.schedule_in(Duration{wait}, machine_.actor_, woken, static_cast<uint64_t>(at.ns));
    }
    /// Returns true and clears the deadline if the timer for `at` is due. Returns false if it was superseded.
    bool expire_timer(uint64_t at) {
        if (deadline_ == kNever || deadline_.ns != static_cast<int64_t>(at)) return false;
        if (machine_.local_now() < deadline_) {  // the clock slowed down after the timer was set
            schedule(deadline_);
            return false;
        }
        deadline_ = kNever;
        return true;
    }

private:
    Machine& machine_;
    Instant deadline_ = kNever;
};

struct Machine::Workers : io::Worker {
    explicit Workers(Machine& machine) : machine_(machine) {}
    void enqueue(io::WorkQueue queue, std::unique_ptr<io::Job> job) override {
        auto index = static_cast<size_t>(queue);
        queues_[index].push_back(std::move(job));
        if (queues_[index].size() == 1 && reading_jobs_[index] == nullptr) schedule(index);
    }
    void schedule(size_t queue) {
        auto wait = microseconds(
            20 + static_cast<int64_t>(machine_.random_.below(machine_.random_.chance(0.02) ? 20'000 : 200)));
        if (queue == static_cast<size_t>(io::WorkQueue::snapshot)) wait = wait + machine_.disk_model_.archive_delay;
        machine_.kernel_.schedule_in(wait, machine_.actor_, job_done, queue);
    }
    void fire(size_t queue) {
        if (machine_.kernel_.now() < machine_.disk_model_.hung_until) {
            machine_.kernel_.schedule(machine_.disk_model_.next_poll(machine_.kernel_.now()), machine_.actor_, job_done,
                                      queue);
            return;
        }
        // A queue gets one event for each job, and a second event when the job's reads finish.
        std::unique_ptr<io::Job> job = std::move(reading_jobs_[queue]);
        if (job == nullptr) {
            job = std::move(queues_[queue].front());
            queues_[queue].pop_front();
            const Duration read_time = run(*job);
            if (machine_.disk_model_.read_bytes_per_second != 0 || read_time != Duration{}) {
                reading_jobs_[queue] = std::move(job);
                return machine_.kernel_.schedule_in(read_time, machine_.actor_, job_done, queue);
            }
        }
        if (!queues_[queue].empty()) schedule(queue);

        io::Completed done{io::Token{}, 0, io::kNoFile, std::move(job)};
        machine_.post({machine_.local_now(), std::move(done)}, kCompletions);
    }
    bool is_idle() const {
        return std::ranges::all_of(queues_, [](const auto& queue) { return queue.empty(); }) &&
               std::ranges::none_of(reading_jobs_, [](const auto& job) { return job != nullptr; });
    }

private:
    /// Runs the job and returns how long its reads take. The queue stays busy for that time.
    Duration run(io::Job& job) {
        const uint64_t read_before = machine_.storage_.bytes_read();
        const Duration delay_before = machine_.storage_.total_delay;
        machine_.files_.set_in_job(true);
        job.run(machine_.files_);
        machine_.files_.set_in_job(false);

        // A job must not throw, so an exit that it has caused takes effect only now.
        if (machine_.storage_.is_down()) throw ProcessExit(ProcessExit::power_loss, ExitCode::ok, "power cut");
        if (machine_.files_.pending_exit()) throw ProcessExit(*machine_.files_.pending_exit());

        const uint64_t rate = machine_.disk_model_.read_bytes_per_second;
        const Duration delay = machine_.storage_.total_delay - delay_before;
        if (rate == 0) return delay;
        const uint64_t bytes = machine_.storage_.bytes_read() - read_before;
        return delay + Duration{static_cast<int64_t>(bytes * 1'000'000'000 / rate)};
    }

    Machine& machine_;
    std::array<std::unique_ptr<io::Job>, io::kWorkQueueCount>
        reading_jobs_;  // jobs that have run and wait for their reads
    std::array<std::deque<std::unique_ptr<io::Job>>, io::kWorkQueueCount> queues_;
};

Machine::Machine(Kernel& kernel, SimStorage& storage, DiskModel& disk, ClockModel& clock, NetworkFabric& fabric,
                 uint32_t host, uint64_t seed)
    : kernel_(kernel),
      actor_(kernel.add_actor(this)),
      host_(host),
      storage_(storage),
      disk_model_(disk),
      clock_model_(clock),
      random_(seed),
      files_(storage),
      disk_(kernel, actor_, storage, disk, *this, random_.next()),
      clock_(std::make_unique<Clock>(*this)),
      workers_(std::make_unique<Workers>(*this)),
      network_(fabric.attach(*this)),
      world_{*clock_, disk_, *network_, *workers_, files_, log_, random_.next()} {
    install_exit_hooks();
}

Machine::~Machine() { kernel_.remove_actor(actor_); }

Instant Machine::local_now() const { return clock_model_.local_time(kernel_.now()); }

bool Machine::run(const std::function<void()>& body) {
    if (exit_status_) return false;
    try {
        body();
        network_->flush();
    } catch (const ProcessExit& reason) {
        terminate(reason);
    }
    return !exit_status_;
}

void Machine::terminate(const ProcessExit& reason) {
    if (exit_status_) return;
    exit_status_.emplace(reason);
    inbox_.clear();
    if (on_exit) on_exit();
}

void Machine::post(io::Event&& event, uint8_t priority) {
    if (!exit_status_) inbox_.push_back({priority, std::move(event)});
}

void Machine::fire(uint32_t kind, uint64_t data) {
    if (exit_status_) return;

    try {
        switch (kind) {
            case turn: turn_scheduled_ = false; break;
            case woken:
                if (clock_->expire_timer(data)) post({local_now(), io::Wakeup{}}, kPeers);
                break;
            case job_done: workers_->fire(data); break;
            case SimDisk::write_done:
            case SimDisk::metadata_op_done: disk_.fire(kind, data); break;
        }
        schedule_turn(kind != turn);
    } catch (const ProcessExit& reason) {
        terminate(reason);
    }
}

void Machine::process_inbox() {
    if (exit_status_) return;
    try {
        schedule_turn(true);
    } catch (const ProcessExit& reason) {
        terminate(reason);
    }
}

/// Runs a turn immediately or, if `can_wait`, sometimes after a delay so that more events can accumulate.
void Machine::schedule_turn(bool can_wait) {
    if (inbox_.empty() || paused_ || turn_scheduled_) return;

    if (can_wait && random_.chance(turn_model.batch_chance)) {
        turn_scheduled_ = true;
        auto wait = static_cast<int64_t>(random_.below(static_cast<uint64_t>(turn_model.batch_delay_max.ns) + 1));
        kernel_.schedule_in(Duration{wait}, actor_, turn, 0);
        return;
    }

    run_turn();
}

/// Moves events from the inbox to turn_events_ in priority order, up to the limits of one turn.
void Machine::collect_turn_events() {
    turn_events_.clear();
    if (inbox_.size() > 1)
        std::stable_sort(inbox_.begin(), inbox_.end(),
                         [](const PendingEvent& a, const PendingEvent& b) { return a.priority < b.priority; });

    uint64_t bytes = 0;
    size_t count = 0;
    while (count < inbox_.size() && count < io::kTurnEventsMax && bytes < io::kTurnBytesMax) {
        if (auto* frame = std::get_if<io::Frame>(&inbox_[count].event.payload)) bytes += frame->bytes.size();
        ++count;
    }

    if (count == inbox_.size()) {
        turn_events_.swap(inbox_);
        return;
    }

    // The remaining events get another turn right away.
    auto end = inbox_.begin() + static_cast<ptrdiff_t>(count);
    turn_events_.assign(std::make_move_iterator(inbox_.begin()), std::make_move_iterator(end));
    inbox_.erase(inbox_.begin(), end);
    turn_scheduled_ = true;
    kernel_.schedule_in(microseconds(1), actor_, turn, 0);
}

void Machine::run_turn() {
    collect_turn_events();
    Instant now = local_now();
    if (handler_ != nullptr) {
        for (PendingEvent& pending : turn_events_) {
            pending.event.now = now;
            handler_->handle(pending.event);
        }
        handler_->end_turn(now);
    }

    turn_events_.clear();
    // The checkers must see the new state before they see the frames that depend on it.
    if (after_turn) after_turn();
    network_->flush();
}

void Machine::set_paused(bool paused) {
    if (paused_ == paused) return;
    paused_ = paused;
    if (paused) return;

    network_->on_resumed();
    if (!turn_scheduled_) {
        turn_scheduled_ = true;
        kernel_.schedule(kernel_.now(), actor_, turn, 0);
    }
}

bool Machine::is_idle() const { return inbox_.empty() && disk_.in_flight() == 0 && workers_->is_idle(); }

struct SimWorld::FunctionHandler : io::Handler {
    std::function<void(io::Event&)> handler;
    void handle(io::Event& event) override { handler(event); }
    void end_turn(Instant) override {}
};

SimWorld::SimWorld(SimStorage& storage, uint64_t seed)
    : kernel_(seed),
      fabric_(std::make_unique<SimNetwork>(kernel_, kernel_.random.next())),
      machine_(kernel_, storage, disk_model_, clock_model_, *fabric_, 0, kernel_.random.next()) {}

SimWorld::~SimWorld() = default;

void SimWorld::on_event(std::function<void(io::Event&)> handler) {
    function_handler_ = std::make_unique<FunctionHandler>();
    function_handler_->handler = std::move(handler);
    machine_.set_handler(function_handler_.get());
}

bool SimWorld::step() { return !machine_.exit_status() && kernel_.step(); }

void SimWorld::run_until_idle(Duration virtual_time) {
    Instant until = kernel_.now() + virtual_time;
    while (kernel_.next_at() <= until && step()) {
    }
}

void SimWorld::run_for(Duration virtual_time) {
    Instant until = kernel_.now() + virtual_time;
    while (!machine_.exit_status() && kernel_.next_at() <= until) kernel_.step();
    if (!machine_.exit_status()) kernel_.run_until(until);
}

}  // namespace raftd::sim
