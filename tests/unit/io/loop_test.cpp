// Tests the event loop: timers, signals, work queues, the wait descriptor, and repeated startup and shutdown.
#include <fcntl.h>
#include <poll.h>
#include <signal.h>
#include <sys/epoll.h>
#include <sys/wait.h>

#include <set>
#include <thread>

#include "io/asio/directory.h"
#include "tests/unit/io/test_world.h"

namespace raftd::io::asio {
namespace {

TEST(Loop, WakesAtEarliestRequestedTime) {
    TestWorld world;
    Clock& clock = world.world.clock;
    Instant start = clock.now();
    clock.wake_at(start + seconds(3600));
    clock.wake_at(start + milliseconds(30));
    clock.wake_at(start + milliseconds(90));
    ASSERT_TRUE(run_until({&world}, [&] { return !world.wakeups.empty(); }));
    EXPECT_GE(world.wakeups[0], start + milliseconds(30));
    clock.wake_at(Instant{1});  // in the past, so it fires in the next turn
    ASSERT_TRUE(run_until({&world}, [&] { return world.wakeups.size() == 2; }));
    Instant later = clock.now() + milliseconds(20);
    clock.wake_at(later + milliseconds(20));
    world.loop.turn(world, clock.now() + milliseconds(1));
    clock.wake_at(later);  // earlier than the armed timer
    ASSERT_TRUE(run_until({&world}, [&] { return world.wakeups.size() == 3; }));
    EXPECT_GE(world.wakeups[2], later);
}

TEST(Loop, TurnWithoutEventsDoesNotCallHandler) {
    TestWorld world;
    EXPECT_FALSE(world.loop.turn(world, Instant{0}));
    EXPECT_FALSE(world.loop.turn(world, world.world.clock.now() + milliseconds(5)));
    EXPECT_EQ(world.turns, 0);
}

TEST(Loop, SignalsBecomeEvents) {
    LoopOptions options;
    options.signals = true;
    TestWorld world(options);
    ::kill(::getpid(), SIGHUP);
    ASSERT_TRUE(run_until({&world}, [&] { return world.reloads == 1; }));
    ::kill(::getpid(), SIGTERM);
    ASSERT_TRUE(run_until({&world}, [&] { return world.stops == 1; }));
    ::kill(::getpid(), SIGINT);
    ASSERT_TRUE(run_until({&world}, [&] { return world.stops == 2; }));
}

struct RecordingJob {
    void run(Files&) noexcept {
        order.push_back(number);
        ran_on = std::this_thread::get_id();
    }
    std::vector<int>& order;
    int number;
    std::thread::id ran_on{};
};
void ignore_completion(std::unique_ptr<RecordingJob>) {}

TEST(Loop, JobsOfAQueueRunInOrderOnWorkerThread) {
    TestWorld world;
    std::vector<int> state, read, returned;
    for (int i = 0; i < 50; ++i) {
        auto done = [&](std::unique_ptr<RecordingJob> job) {
            EXPECT_NE(job->ran_on, std::this_thread::get_id());
            returned.push_back(job->number);
        };
        world.world.worker.submit(WorkQueue::state, std::unique_ptr<RecordingJob>(new RecordingJob{state, i}), done);
        world.world.worker.submit(WorkQueue::read, std::unique_ptr<RecordingJob>(new RecordingJob{read, i}),
                                  ignore_completion);
    }
    ASSERT_TRUE(run_until({&world}, [&] { return world.completed.size() == 100; }));
    EXPECT_TRUE(returned.empty()) << "callbacks must not run before on_done()";
    for (const Completed& completion : world.completed) completion.job->on_done();
    for (int i = 0; i < 50; ++i) {
        EXPECT_EQ(state[static_cast<size_t>(i)], i);
        EXPECT_EQ(read[static_cast<size_t>(i)], i);
        EXPECT_EQ(returned[static_cast<size_t>(i)], i);
    }
}

// A program with its own event loop polls this descriptor. It must become readable for data and for timers,
// and must not stay readable afterward.
TEST(Loop, WaitDescriptorIsReadableWhenWorkIsPending) {
    TestWorld server, client;
    auto is_readable = [](TestWorld& world, int wait_ms) {
        pollfd poll_fd{world.loop.wait_descriptor(), POLLIN, 0};
        return ::poll(&poll_fd, 1, wait_ms) == 1;
    };
    auto drain = [](TestWorld& world) {
        while (world.loop.turn(world, Instant{0})) {
        }
    };
    server.world.network.listen(ConnClass::client, "127.0.0.1:0");
    ConnId conn = client.world.network.connect(ConnClass::client, server.loop.listen_addresses().at(0));
    while (server.opened.empty() || client.opened.empty()) {
        ASSERT_TRUE(is_readable(server, 10000) || is_readable(client, 10000));
        drain(server);
        drain(client);
    }
    for (int i = 0; i < 3; ++i) drain(server);
    EXPECT_FALSE(is_readable(server, 0));
    send_frame(client, conn, 1, "x");
    client.loop.turn(client, Instant{0});
    ASSERT_TRUE(is_readable(server, 10000));
    drain(server);
    EXPECT_EQ(server.frames.size(), 1u);
    do {
        server.wakeups.clear();
        server.world.clock.wake_at(server.world.clock.now() + milliseconds(20));
        drain(server);
    } while (!server.wakeups.empty());  // this thread was paused until the timer was due
    ASSERT_TRUE(is_readable(server, 10000));
    while (server.wakeups.empty()) drain(server);
}

// The library must leave the application's descriptors alone, and work inside the application's own epoll set.
TEST(Loop, WaitDescriptorWorksInTheApplicationsEpollSet) {
    const int epoll = ::epoll_create1(EPOLL_CLOEXEC);  // has a lower number than the descriptors of the loops
    TestWorld server, client;
    // Fills the set with the loop's descriptors, so that probing them cannot tell this set from Asio's.
    const int end = ::dup(epoll);
    ::close(end);
    for (int descriptor = epoll + 1; descriptor < end; ++descriptor) {
        epoll_event nothing{};
        ::epoll_ctl(epoll, EPOLL_CTL_ADD, descriptor, &nothing);
    }
    epoll_event event{.events = EPOLLIN, .data = {}};
    ASSERT_EQ(::epoll_ctl(epoll, EPOLL_CTL_ADD, client.loop.wait_descriptor(), &event), 0);
    const auto run_client_until = [&](const auto& is_done) {
        client.loop.turn(client, Instant{0});
        while (!is_done() && ::epoll_wait(epoll, &event, 1, 10000) == 1) client.loop.turn(client, Instant{0});
        return is_done();
    };
    server.world.network.listen(ConnClass::client, "127.0.0.1:0");
    const std::string address = server.loop.listen_addresses().at(0);
    client.world.network.connect(ConnClass::client, "localhost" + address.substr(address.find(':')));
    ASSERT_TRUE(run_client_until([&] { return !client.opened.empty(); }));
    ASSERT_TRUE(run_until({&server}, [&] { return !server.opened.empty(); }));
    send_frame(server, server.opened[0].conn, 1, "x");
    server.loop.turn(server, Instant{0});
    ASSERT_EQ(::epoll_wait(epoll, &event, 1, 10000), 1);
    ASSERT_TRUE(run_client_until([&] { return client.frames.size() == 1; }));

    // A forked child keeps the socket open. Once the client has closed it, the socket must not wake the application.
    server.world.network.close(server.opened[0].conn);
    server.loop.turn(server, Instant{0});
    const pid_t child = ::fork();
    if (child == 0) ::_exit(::pause());
    EXPECT_TRUE(run_client_until([&] { return !client.closed.empty(); }));
    while (client.loop.turn(client, Instant{0})) {
    }
    EXPECT_EQ(::epoll_wait(epoll, &event, 1, 0), 0);
    ::kill(child, SIGKILL);
    ::waitpid(child, nullptr, 0);
    ::close(epoll);
}

/// A TestWorld that knows the epoll instance that Asio has created for it.
struct ObservedWorld {
    static std::set<int> list_epoll_instances() {
        std::set<int> found;
        for (std::error_code ignored; const auto& entry : std::filesystem::directory_iterator("/proc/self/fd"))
            if (std::filesystem::read_symlink(entry, ignored) == "anon_inode:[eventpoll]")
                found.insert(std::stoi(entry.path().filename()));
        return found;
    }
    ObservedWorld() {
        for (const int descriptor : list_epoll_instances())
            if (!earlier.contains(descriptor)) epoll = descriptor;
    }
    const std::set<int> earlier = list_epoll_instances();
    TestWorld world;
    int epoll = -1;
};

// Both sides have previously waited for writability: one to connect, and the other for send buffer space.
TEST(Loop, FrameCausesSingleWakeup) {
    ObservedWorld observed_server, observed_client;
    TestWorld &server = observed_server.world, &client = observed_client.world;
    ASSERT_GE(observed_client.epoll, 0);
    server.world.network.listen(ConnClass::peer_bulk, "127.0.0.1:0");
    const ConnId dialed = client.world.network.connect(ConnClass::peer_bulk, server.loop.listen_addresses().at(0));
    ASSERT_TRUE(run_until({&server, &client}, [&] { return !server.opened.empty() && !client.opened.empty(); }));
    const ConnId accepted = server.opened[0].conn;
    // Fill the socket, but stay below the high-water mark: draining from there would restart a lost wait for input.
    size_t sent = 0;
    while (server.world.network.queued_bytes(accepted) == 0) {
        ASSERT_LT(sent, 4096u) << "the socket never filled";
        send_frame(server, accepted, 1, std::string(64u << 10, 'x'));
        ++sent;
        server.loop.turn(server, Instant{0});
    }
    ASSERT_TRUE(run_until({&server, &client}, [&] { return client.frames.size() == sent; }));
    for (TestWorld* to : {&client, &server}) {
        TestWorld& from = to == &client ? server : client;
        const size_t before = to->frames.size();
        send_frame(from, to == &client ? accepted : dialed, 2, "x");
        from.loop.turn(from, Instant{0});
        ASSERT_TRUE(run_until({to}, [&] { return to->frames.size() > before; }));
        pollfd poll_fd{(to == &client ? observed_client : observed_server).epoll, POLLIN, 0};
        EXPECT_EQ(::poll(&poll_fd, 1, 0), 0);
    }
}

constexpr uint64_t kInterruptedFileBytes = 64u << 20;

/// Starts connections, jobs and the creation of the file `segment` in `dir`, and destroys both loops after `turns`.
void shut_down_after(int turns, const TempDir& dir, bool closes_connection) {
    std::vector<int> done;  // outlives the jobs that write to it
    LoopOptions options;
    options.data_dir = Directory::open(dir.path).value();
    TestWorld server(options), client;
    server.world.network.listen(ConnClass::peer_control, "127.0.0.1:0");
    std::string address = server.loop.listen_addresses().at(0);
    for (int i = 0; i < 3; ++i) {
        ConnId conn = client.world.network.connect(ConnClass::peer_control, address);
        send_frame(client, conn, 0, "hello");
        send_frame(client, conn, 1, random_body(200000, 1));
        client.world.network.connect(ConnClass::client, "localhost:1");
        server.world.worker.submit(WorkQueue::snapshot, std::unique_ptr<RecordingJob>(new RecordingJob{done, i}),
                                   ignore_completion);
    }
    server.world.disk.create(dir / "segment", kInterruptedFileBytes, Token{2});
    server.world.clock.wake_at(server.world.clock.now() + milliseconds(1));
    for (int turn = 0; turn < turns; ++turn) {
        server.loop.turn(server, Instant{0});
        client.loop.turn(client, Instant{0});
    }
    if (closes_connection && !server.opened.empty()) server.world.network.close(server.opened[0].conn);
}

// Detects handlers that outlive the objects that they refer to, especially under the sanitizers.
TEST(Loop, ShutsDownCleanlyWithOperationsInProgress) {
    TempDir dir;
    for (int round = 0; round < 200; ++round) {
        shut_down_after(round % 20, dir, round % 3 == 0);
        // The file is complete if this thread was paused for long enough, but it must never be left partial.
        if (!std::filesystem::exists(dir / "segment")) continue;
        ASSERT_EQ(std::filesystem::file_size(dir / "segment"), kInterruptedFileBytes);
        std::filesystem::remove(dir / "segment");
    }
}

}  // namespace
}  // namespace raftd::io::asio
