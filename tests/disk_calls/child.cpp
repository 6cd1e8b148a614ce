#include "tests/disk_calls/child.h"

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
#include <filesystem>
#include <fstream>

#include "base/check.h"
#include "io/asio/loop.h"
#include "io/asio/remover.h"
#include "tests/disk_calls/script.h"

namespace raftd::disk_calls {
namespace {

namespace fs = std::filesystem;

std::vector<std::string> lines_of(const std::string& path) {
    std::vector<std::string> lines;
    std::ifstream file(path);
    for (std::string line; std::getline(file, line);) lines.push_back(line);
    return lines;
}

[[noreturn]] void become(const std::string& mode, const std::string& fault, const std::string& dir,
                         const std::string& run) {
    if (::chdir(dir.c_str()) != 0) ::_exit(99);
    const int out = ::open((run + ".out").c_str(), O_WRONLY | O_CREAT | O_TRUNC, 0600);
    ::dup2(out, 1);
    ::dup2(out, 2);
    ::setenv("LD_PRELOAD", RAFTD_DISK_SHIM, 1);
    ::setenv("RAFTD_SHIM_DIR", kFolder, 1);
    ::setenv("RAFTD_SHIM_TRACE", (run + ".calls").c_str(), 1);
    if (!fault.empty()) ::setenv("RAFTD_SHIM_FAULT", fault.c_str(), 1);
    ::execl("/proc/self/exe", "test_disk_calls", mode.c_str(), (run + ".in").c_str(), nullptr);
    ::_exit(98);
}

class Quiet final : public LogSink {
public:
    bool wants(LogLevel) const override { return false; }
    void write(LogLevel, std::string_view) override {}
};

class Adapter final : public io::Handler {
public:
    void handle(io::Event& event) override { script->handle(event); }
    void end_turn(Instant) override {}
    Script* script = nullptr;
};

}  // namespace

bool Ended::faulty() const {
    return std::any_of(calls.begin(), calls.end(),
                       [](const auto& call) { return call.starts_with("fault|"); });
}

MemberFolder::MemberFolder(bool in_memory) {
    const bool there = in_memory && ::access("/dev/shm", W_OK) == 0;
    std::string pattern = (there ? fs::path("/dev/shm") : fs::temp_directory_path()) / "raftd-calls-XXXXXX";
    CHECK(::mkdtemp(pattern.data()) != nullptr);
    path_ = pattern;
    fs::create_directory(path_ + "/" + kFolder);
}

MemberFolder::~MemberFolder() { fs::remove_all(path_); }

void MemberFolder::begin(const std::string& mode, const std::string& fault,
                         const std::vector<std::string>& input) {
    ++runs_;
    const std::string run = name();
    std::ofstream in(run + ".in");
    for (const std::string& line : input) in << line << "\n";
    in.close();
    child_ = ::fork();
    CHECK(child_ >= 0);
    if (child_ == 0) become(mode, fault, path_, run);
}

bool MemberFolder::ends_within(int watched, int timeout_ms, bool hangs) const {
    constexpr int kLookMs = 20, kHangsMs = 100;
    pollfd waits{watched, POLLIN, 0};
    if (!hangs) return ::poll(&waits, 1, timeout_ms) != 0;
    for (int waited = 0; waited < timeout_ms; waited += kLookMs) {
        if (::poll(&waits, 1, kLookMs) != 0) return true;
        Ended so_far;
        so_far.calls = lines_of(name() + ".calls");
        if (so_far.faulty()) return ::poll(&waits, 1, kHangsMs) != 0;
    }
    return false;
}

Ended MemberFolder::finish(int timeout_ms, bool hangs) {
    Ended ended;
    const int watched = static_cast<int>(::syscall(SYS_pidfd_open, child_, 0));
    CHECK(watched >= 0);
    if (!ends_within(watched, timeout_ms, hangs)) {
        ended.too_long = true;
        ::kill(child_, SIGKILL);
    }
    int status = 0;
    ::waitpid(child_, &status, 0);
    ::close(watched);
    if (WIFEXITED(status)) ended.exit = WEXITSTATUS(status);
    if (WIFSIGNALED(status)) ended.signal = WTERMSIG(status);
    ended.said = lines_of(name() + ".out");
    ended.calls = lines_of(name() + ".calls");
    return ended;
}

/// Calls of the thread that a signal interrupts, whose handler makes one too, as Asio's does.
int run_signals() {
    static int null = ::open("/dev/null", O_RDWR);
    static volatile sig_atomic_t handled = 0;
    struct sigaction action {};
    action.sa_handler = [](int) {
        char byte = 0;
        handled = handled + (::write(null, &byte, 1) == 1);
    };
    ::sigaction(SIGALRM, &action, nullptr);
    const itimerval often{{0, 50}, {0, 50}};
    ::setitimer(ITIMER_REAL, &often, nullptr);
    char byte = 0;
    while (handled < 2000)
        if (::read(null, &byte, 1) < 0) return 1;
    return 0;
}

/// Writes one block as the log does. Returns an errno value or 0; kNotHere without direct writes.
int run_small_write() {
    using namespace io::asio;
    const std::string path = std::string(kFolder) + "/log";
    if (::open(path.c_str(), O_RDWR | O_CREAT | O_DIRECT, 0600) < 0)
        return errno == EINVAL ? kNotHere : errno;
    CompletionQueue done;
    ThreadStats stats;
    auto request = std::make_unique<Request>();
    request->kind = Request::Kind::write;
    request->file = std::make_shared<OpenFile>(::open(path.c_str(), O_RDWR), path);
    request->parts = {Slice::copy_of(as_bytes(std::string(io::kDirectAlign, 'x')))};
    DiskThread(done, stats).put(std::move(request));
    std::vector<RequestPtr> ended;
    done.take(ended);
    return ended.at(0)->error;
}

/// Removes a file beside a log that is written, and waits until it has shrunk. kNotHere without leases.
int run_removal() {
    using namespace io::asio;
    const std::string path = std::string(kFolder) + "/old";
    const int file = ::open(path.c_str(), O_WRONLY | O_CREAT, 0600);
    if (::fcntl(file, F_SETLEASE, F_WRLCK) != 0) return kNotHere;
    if (::ftruncate(file, 2 * Remover::kPieceBytes) != 0 || ::close(file) != 0) return errno;
    const int watched = ::open(path.c_str(), O_PATH);
    ThreadStats stats;
    stats.writing = true;
    Remover remover(stats);
    if (const int failed = remover.remove(path); failed != 0) return failed;
    while (posix::size_of(watched).bytes > Remover::kPieceBytes) ::poll(nullptr, 0, 1);
    return 0;
}

/// Recycles a file as the log does with an obsolete segment. Returns an errno value or 0.
int run_recycle() {
    struct Outcome final : io::Handler {
        void handle(io::Event& event) override {
            if (const auto* done = std::get_if<io::Completed>(&event.what)) error = done->error;
        }
        void end_turn(Instant) override {}
        std::optional<int> error;
    } outcome;
    const std::string old = std::string(kFolder) + "/old";
    const int file = ::open(old.c_str(), O_WRONLY | O_CREAT, 0600);
    if (::ftruncate(file, 4 * io::kDirectAlign) != 0 || ::close(file) != 0) return errno;
    Quiet quiet;
    io::asio::Loop loop({}, quiet);
    loop.world().disk.renew(old, std::string(kFolder) + "/new", 4 * io::kDirectAlign, 2 * io::kDirectAlign,
                            io::Token{1});
    while (!outcome.error) loop.turn(outcome);
    return *outcome.error;
}

int run_mode(const std::string& mode) {
    if (mode == "--recycle") return run_recycle();
    if (mode == "--signals") return run_signals();
    if (mode == "--small-write") return run_small_write();
    if (mode == "--removal") return run_removal();
    std::string input;
    Quiet quiet;
    io::asio::LoopOptions options;
    options.seed = 1;
    io::asio::Loop loop(options, quiet);
    Adapter adapter;
    auto step = [&] { return loop.turn(adapter, loop.world().clock.now() + milliseconds(30)); };
    auto say = [](const std::string& line) {
        const std::string whole = line + "\n";
        if (::write(1, whole.data(), whole.size()) < 0) ::_exit(97);
    };
    Script script(loop.world(), step, say);
    adapter.script = &script;
    if (mode == "--work") return static_cast<int>(script.work());
    if (mode == "--files") return static_cast<int>(script.files_only());
    const std::string said = mode.substr(mode.find('=') + 1);
    return static_cast<int>(script.check(lines_of(said)));
}

}  // namespace raftd::disk_calls
