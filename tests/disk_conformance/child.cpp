#include "tests/disk_conformance/child.h"

#include <fcntl.h>
#include <poll.h>
#include <signal.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/time.h>
#include <sys/wait.h>
#include <unistd.h>

#include <algorithm>
#include <cstdlib>
#include <cstring>
#include <filesystem>
#include <fstream>

#include "base/check.h"
#include "io/asio/file_remover.h"
#include "io/asio/loop.h"
#include "tests/disk_conformance/script.h"

namespace raftd::disk_calls {
namespace {

namespace fs = std::filesystem;

std::vector<std::string> read_lines(const std::string& path) {
    std::vector<std::string> lines;
    std::ifstream file(path);
    for (std::string line; std::getline(file, line);) lines.push_back(line);
    return lines;
}

[[noreturn]] void exec_child(const std::string& mode, const std::string& fault, const std::string& dir,
                             const std::string& run) {
    if (::chdir(dir.c_str()) != 0) ::_exit(99);
    const int out = ::open((run + ".out").c_str(), O_WRONLY | O_CREAT | O_TRUNC, 0600);
    ::dup2(out, 1);
    ::dup2(out, 2);
    ::setenv("LD_PRELOAD", RAFTD_DISK_SHIM, 1);
    ::setenv("RAFTD_SHIM_DIR", kWorkDir, 1);
    ::setenv("RAFTD_SHIM_TRACE", (run + ".calls").c_str(), 1);
    if (!fault.empty()) ::setenv("RAFTD_SHIM_FAULT", fault.c_str(), 1);
    ::execl("/proc/self/exe", "test_disk_calls", mode.c_str(), (run + ".in").c_str(), nullptr);
    ::_exit(98);
}

class NullLog final : public LogSink {
public:
    bool is_enabled(LogLevel) const override { return false; }
    void write(LogLevel, std::string_view) override {}
};

class ScriptHandler final : public io::Handler {
public:
    void handle(io::Event& event) override { script->handle(event); }
    void end_turn(Instant) override {}
    Script* script = nullptr;
};

/// How long a run waits for a write, and after how long without an event it assumes that the file thread is done.
struct Patience {
    Duration stall_timeout, silence;
};

/// Returns short times only if a paused thread cannot make the test fail. `fault` is null if there is none.
Patience patience_for(const char* fault) {
    if (fault == nullptr) return {seconds(15), seconds(2)};
    const bool must_not_stall = std::strstr(fault, ":SHORT:") != nullptr || std::strstr(fault, ":KILL:") != nullptr;
    // 700 ms are enough to outlast a transient fault.
    return {must_not_stall ? seconds(15) : milliseconds(700), milliseconds(30)};
}

}  // namespace

bool ChildResult::has_hit_fault() const {
    return std::any_of(calls.begin(), calls.end(), [](const auto& call) { return call.starts_with("fault|"); });
}

ChildRunner::ChildRunner(bool in_memory) {
    const bool use_shm = in_memory && ::access("/dev/shm", W_OK) == 0;
    std::string pattern = (use_shm ? fs::path("/dev/shm") : fs::temp_directory_path()) / "raftd-calls-XXXXXX";
    CHECK(::mkdtemp(pattern.data()) != nullptr);
    path_ = pattern;
    fs::create_directory(path_ + "/" + kWorkDir);
}

ChildRunner::~ChildRunner() { fs::remove_all(path_); }

void ChildRunner::start(const std::string& mode, const std::string& fault, const std::vector<std::string>& input) {
    ++runs_;
    const std::string run = run_prefix();
    std::ofstream in(run + ".in");
    for (const std::string& line : input) in << line << "\n";
    in.close();
    child_ = ::fork();
    CHECK(child_ >= 0);
    if (child_ == 0) exec_child(mode, fault, path_, run);
}

bool ChildRunner::exits_within(int pidfd, int timeout_ms, bool expect_hang) const {
    constexpr int kPollMs = 20, kHangMs = 100;
    pollfd poll_fd{pidfd, POLLIN, 0};
    if (!expect_hang) return ::poll(&poll_fd, 1, timeout_ms) != 0;
    for (int waited = 0; waited < timeout_ms; waited += kPollMs) {
        if (::poll(&poll_fd, 1, kPollMs) != 0) return true;
        ChildResult so_far;
        so_far.calls = read_lines(run_prefix() + ".calls");
        if (so_far.has_hit_fault()) return ::poll(&poll_fd, 1, kHangMs) != 0;
    }
    return false;
}

ChildResult ChildRunner::wait(int timeout_ms, bool expect_hang) {
    ChildResult result;
    const int pidfd = static_cast<int>(::syscall(SYS_pidfd_open, child_, 0));
    CHECK(pidfd >= 0);
    if (!exits_within(pidfd, timeout_ms, expect_hang)) {
        result.timed_out = true;
        ::kill(child_, SIGKILL);
    }
    int status = 0;
    ::waitpid(child_, &status, 0);
    ::close(pidfd);
    if (WIFEXITED(status)) result.exit_code = WEXITSTATUS(status);
    if (WIFSIGNALED(status)) result.signal = WTERMSIG(status);
    result.output = read_lines(run_prefix() + ".out");
    result.calls = read_lines(run_prefix() + ".calls");
    return result;
}

/// Makes calls while a frequent signal interrupts the thread. Like Asio's, the signal handler makes a call
/// too.
int run_signals() {
    static int null = ::open("/dev/null", O_RDWR);
    static volatile sig_atomic_t handled = 0;
    struct sigaction action {};
    action.sa_handler = [](int) {
        char byte = 0;
        handled = handled + (::write(null, &byte, 1) == 1);
    };
    ::sigaction(SIGALRM, &action, nullptr);
    const itimerval interval{{0, 50}, {0, 50}};
    ::setitimer(ITIMER_REAL, &interval, nullptr);
    char byte = 0;
    while (handled < 2000)
        if (::read(null, &byte, 1) < 0) return 1;
    return 0;
}

/// Writes one block as the log does. Returns 0, an errno value, or kExitUnsupported if O_DIRECT is
/// unsupported.
int run_small_write() {
    using namespace io::asio;
    const std::string path = std::string(kWorkDir) + "/log";
    if (::open(path.c_str(), O_RDWR | O_CREAT | O_DIRECT, 0600) < 0) return errno == EINVAL ? kExitUnsupported : errno;
    CompletionQueue done;
    ThreadStats stats;
    auto request = std::make_unique<DiskRequest>();
    request->kind = DiskRequest::Kind::write;
    request->file = std::make_shared<OpenFile>(::open(path.c_str(), O_RDWR), path);
    request->parts = {Slice::copy_of(as_bytes(std::string(io::kDirectAlign, 'x')))};
    DiskThread(done, stats).enqueue(std::move(request));
    std::vector<DiskRequestPtr> completions;
    done.take_all(completions);
    return completions.at(0)->error;
}

/// Removes a file while the log is marked as busy and waits until the file has been truncated. Returns
/// kExitUnsupported if the file system does not support leases.
int run_removal() {
    using namespace io::asio;
    const std::string path = std::string(kWorkDir) + "/old";
    const int file = ::open(path.c_str(), O_WRONLY | O_CREAT, 0600);
    if (::fcntl(file, F_SETLEASE, F_WRLCK) != 0) return kExitUnsupported;
    if (::ftruncate(file, 2 * FileRemover::kTruncateStepBytes) != 0 || ::close(file) != 0) return errno;
    const int path_fd = ::open(path.c_str(), O_PATH);
    ThreadStats stats;
    stats.writing = true;
    FileRemover remover(stats);
    if (const int err = remover.remove(path); err != 0) return err;
    while (posix::size_of(path_fd).bytes > FileRemover::kTruncateStepBytes) ::poll(nullptr, 0, 1);
    return 0;
}

/// Recycles a file as the log does with an obsolete segment. Returns an errno value or 0.
int run_recycle() {
    struct Outcome final : io::Handler {
        void handle(io::Event& event) override {
            if (const auto* done = std::get_if<io::Completed>(&event.payload)) error = done->error;
        }
        void end_turn(Instant) override {}
        std::optional<int> error;
    } outcome;
    const std::string old = std::string(kWorkDir) + "/old";
    const int file = ::open(old.c_str(), O_WRONLY | O_CREAT, 0600);
    if (::ftruncate(file, 4 * io::kDirectAlign) != 0 || ::close(file) != 0) return errno;
    NullLog null_log;
    io::asio::Loop loop({}, null_log);
    loop.world().disk.recycle(old, std::string(kWorkDir) + "/new", 4 * io::kDirectAlign, 2 * io::kDirectAlign,
                              io::Token{1});
    while (!outcome.error) loop.turn(outcome);
    return *outcome.error;
}

int run_mode(const std::string& mode) {
    if (mode == "--recycle") return run_recycle();
    if (mode == "--signals") return run_signals();
    if (mode == "--small-write") return run_small_write();
    if (mode == "--removal") return run_removal();
    NullLog null_log;
    io::asio::LoopOptions options;
    options.seed = 1;
    io::asio::Loop loop(options, null_log);
    ScriptHandler handler;
    const Patience patience = patience_for(std::getenv("RAFTD_SHIM_FAULT"));
    auto step = [&] {
        const Instant deadline = loop.world().clock.now() + patience.silence;
        while (loop.world().clock.now() < deadline)  // an internal completion ends a turn without an event
            if (loop.turn(handler, deadline)) return true;
        return false;
    };
    auto print_line = [](const std::string& line) {
        const std::string text = line + "\n";
        if (::write(1, text.data(), text.size()) < 0) ::_exit(97);
    };
    Script script(loop.world(), patience.stall_timeout, step, print_line);
    handler.script = &script;
    if (mode == "--work") return static_cast<int>(script.run_workload());
    if (mode == "--files") return static_cast<int>(script.run_blocking_workload());
    const std::string report_path = mode.substr(mode.find('=') + 1);
    return static_cast<int>(script.verify(read_lines(report_path)));
}

}  // namespace raftd::disk_calls
