#include "io/asio/loop.h"

#include <signal.h>
#include <sys/epoll.h>
#include <sys/random.h>

#include <algorithm>
#include <boost/asio/executor_work_guard.hpp>
#include <boost/asio/io_context.hpp>
#include <boost/asio/post.hpp>
#include <boost/asio/signal_set.hpp>
#include <boost/asio/steady_timer.hpp>
#include <chrono>

#include "io/asio/disk.h"
#include "io/asio/network.h"
#include "io/asio/process.h"

namespace raftd::io::asio {
namespace {

using Steady = std::chrono::steady_clock;

/// A turn must end even if a handler keeps making itself ready. This is enough for a read and a write per connection.
constexpr int kHandlersPerTurnMax = 16'384;

int64_t ns_of(Steady::time_point at) {
    return std::chrono::duration_cast<std::chrono::nanoseconds>(at.time_since_epoch()).count();
}
Steady::time_point time_of(Instant at) { return Steady::time_point(std::chrono::nanoseconds(at.ns)); }

/// The node's clock and single timer. The timer is re-armed only for an earlier time. If it fires before the
/// currently requested time, the node is not woken and the wait continues.
class RealClock final : public Clock {
public:
    explicit RealClock(boost::asio::io_context& context) : timer_(context) {}
    Instant now() override { return {ns_of(Steady::now())}; }
    WallTime wall() override {
        const auto since_epoch = std::chrono::system_clock::now().time_since_epoch();
        return wall_time_at(std::chrono::duration_cast<std::chrono::milliseconds>(since_epoch).count());
    }
    void wake_at(Instant at) override { deadline_ = std::min(deadline_, at); }

    Instant deadline() const { return deadline_; }
    /// Returns true once when the requested wakeup time has been reached.
    bool consume_deadline(Instant at) {
        if (deadline_ > at) return false;
        deadline_ = kNever;
        return true;
    }
    void arm() {
        if (deadline_ >= armed_) return;
        armed_ = deadline_;
        timer_.expires_at(time_of(armed_));
        timer_.async_wait([this](boost::system::error_code cancelled) {
            if (!cancelled) armed_ = kNever;
        });
    }

private:
    boost::asio::steady_timer timer_;
    Instant deadline_ = kNever, armed_ = kNever;
};

}  // namespace

uint64_t random_seed() {
    uint64_t seed = 0;
    while (seed == 0)
        if (::getrandom(&seed, sizeof seed, 0) != sizeof seed) seed = 0;
    return seed;
}

struct Loop::Impl {
    Impl(const LoopOptions& options, LogSink& log)
        : clock(context),
          disk(options.data_dir),
          network(context, options, log, counters),
          world{clock, disk, network, disk, disk.files(), log, options.seed != 0 ? options.seed : random_seed()},
          completions(context, disk.descriptor()),
          signals(context),
          trims_heap(options.trims_heap) {
        ::signal(SIGPIPE, SIG_IGN);

        if (options.signals) {
            sigset_t handled;
            ::sigemptyset(&handled);
            for (int number : {SIGTERM, SIGINT, SIGHUP}) {
                signals.add(number);
                ::sigaddset(&handled, number);
            }
            ::pthread_sigmask(SIG_UNBLOCK, &handled, nullptr);  // the parent process may have blocked them
            watch_signals();
        }

        wait_for_completions();
    }
    ~Impl() { completions.release(); }

    bool has_queued_events() const { return network.has_events() || !completed.empty() || !signal_events.empty(); }
    void mirror_waits();
    void watch_signals();
    void wait_for_completions();
    void deliver_completions(Handler& handler, TurnBudget& budget);
    void dispatch(Handler& handler, TurnBudget& budget, Event event);

    // Declared first, so that the objects that wait on the context are destroyed before it.
    boost::asio::io_context context{1};
    boost::asio::executor_work_guard<boost::asio::io_context::executor_type> work =
        boost::asio::make_work_guard(context);
    LoopCounters counters;
    RealClock clock;
    RealDisk disk;
    RealNetwork network;
    World world;
    boost::asio::posix::stream_descriptor completions;
    boost::asio::signal_set signals;
    std::deque<Completed> completed;
    std::deque<Event> signal_events;  // Stop, Reload
    bool is_waiting_for_completions = false;
    std::unique_ptr<WaitSet> wait_set;  // created by the first call to wait_descriptor()
    const bool trims_heap;
    HeapTrimmer heap_trimmer;
};

void Loop::Impl::mirror_waits() {
    const Instant next_attempt_at = network.mirror_waits(*wait_set);
    wait_set->watch(disk.descriptor(), EPOLLIN);
    wait_set->set_timer(has_queued_events() ? Instant{} : std::min(clock.deadline(), next_attempt_at));
}

void Loop::Impl::watch_signals() {
    signals.async_wait([this](boost::system::error_code cancelled, int number) {
        if (cancelled) return;
        if (number == SIGHUP)
            signal_events.push_back({clock.now(), Reload{}});
        else
            signal_events.push_back({clock.now(), Stop{}});
        watch_signals();
    });
}

void Loop::Impl::wait_for_completions() {
    is_waiting_for_completions = true;
    completions.async_wait(boost::asio::posix::stream_descriptor::wait_read, [this](boost::system::error_code error) {
        if (error) return;
        is_waiting_for_completions = false;
        disk.take_completions(completed);
    });
}

void Loop::Impl::dispatch(Handler& handler, TurnBudget& budget, Event event) {
    budget.consume(0);
    ++counters.events;
    handler.handle(event);
}

void Loop::Impl::deliver_completions(Handler& handler, TurnBudget& budget) {
    while (!completed.empty() && !budget.is_exhausted()) {
        Completed next = std::move(completed.front());
        completed.pop_front();
        dispatch(handler, budget, {clock.now(), std::move(next)});
    }
}

Loop::Loop(const LoopOptions& options, LogSink& log) : impl_(std::make_unique<Impl>(options, log)) {}
Loop::~Loop() = default;

World& Loop::world() { return impl_->world; }
boost::asio::io_context& Loop::context() { return impl_->context; }

bool Loop::turn(Handler& handler, Instant until) {
    Impl& impl = *impl_;
    boost::asio::io_context& context = impl.context;

    // Block only if there is nothing to deliver yet. Then collect everything else that is ready.
    Instant now = impl.clock.now();
    bool idle = !impl.has_queued_events() && impl.clock.deadline() > now;
    if (idle && until > now) {
        impl.clock.arm();  // only here, because libfaketime loses a timer that is armed for a past time
        if (until == kNever)
            context.run_one();
        else
            context.run_one_until(time_of(until));
    }

    for (int handlers = 0; handlers < kHandlersPerTurnMax; ++handlers)
        if (context.poll_one() == 0) break;

    TurnBudget budget;
    uint64_t events_before = impl.counters.events;
    impl.deliver_completions(handler, budget);
    now = impl.clock.now();
    if (impl.clock.consume_deadline(now)) impl.dispatch(handler, budget, {now, Wakeup{}});
    while (!impl.signal_events.empty()) {
        Event event = std::move(impl.signal_events.front());
        impl.signal_events.pop_front();
        impl.dispatch(handler, budget, std::move(event));
    }
    impl.network.deliver(handler, budget);

    bool has_events = impl.counters.events != events_before;
    if (has_events) {
        ++impl.counters.turns;
        handler.end_turn(impl.clock.now());
        impl.disk.refresh_free_bytes(now);
    }

    impl.network.flush();
    if (!impl.is_waiting_for_completions) impl.wait_for_completions();

    if (impl.trims_heap) {
        if (impl.heap_trimmer.should_trim(now, Chunk::live_bytes() + impl.network.tls_bytes())) trim_heap();
        impl.clock.wake_at(impl.heap_trimmer.next_check_at());
    }
    if (impl.wait_set != nullptr) impl.mirror_waits();
    return has_events;
}

int Loop::wait_descriptor() {
    if (impl_->wait_set == nullptr) {
        impl_->wait_set = WaitSet::create();
        if (impl_->wait_set == nullptr) return -1;
        impl_->mirror_waits();
    }
    return impl_->wait_set->descriptor();
}

std::vector<std::string> Loop::listen_addresses() const { return impl_->network.listen_addresses(); }

void Loop::set_tls_keys(std::shared_ptr<const TlsKeys> tls) { impl_->network.set_tls_keys(std::move(tls)); }

LoopCounters Loop::counters() const {
    LoopCounters result = impl_->counters;
    const ThreadStats& stats = impl_->disk.stats();
    result.write_calls = stats.write_calls;
    result.syncs = stats.syncs;
    result.sync_ns = stats.sync_ns;
    result.queue_wakeups = impl_->disk.wakeups();
    return result;
}

}  // namespace raftd::io::asio
