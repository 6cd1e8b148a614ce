// A baseline for any replicated log on this machine. A leader and two followers receive framed appends over
// TCP, write them to a zero-filled file with group commit, and respond when two of the three have synced. The
// baseline uses the same frames, threads (loop and disk) and load generator as raftd, but it has no terms,
// verifies no checksums and cannot read its log back. The difference from raftd is the cost of these
// features.
//
// By default, the baseline overwrites the same file repeatedly, which many disks do twice as fast as writing
// new blocks. With --keep 1, it keeps all data until it exits. A small append that is alone in flight is written
// with direct I/O, as in raftd (docs/internals/design.md#direct-io).
//
// usage: bench_baseline --dir DIR [--keep 1] [options of bench_load]
// Starts the three members, runs one load and prints the result as JSON.
#include <arpa/inet.h>
#include <fcntl.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <poll.h>
#include <sys/eventfd.h>
#include <sys/prctl.h>
#include <sys/resource.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/sysmacros.h>
#include <sys/wait.h>
#include <unistd.h>

#include <algorithm>
#include <array>
#include <condition_variable>
#include <csignal>
#include <cstring>
#include <ctime>
#include <deque>
#include <fstream>
#include <memory>
#include <mutex>
#include <thread>
#include <vector>

#include "proto/client.h"
#include "proto/frame.h"
#include "tests/bench/arguments.h"

namespace {

using namespace raftd;
using namespace raftd::proto;
constexpr uint64_t kFileBytes = 64u << 20;
constexpr uint64_t kBlock = 4096;

[[noreturn]] void die(const char* what) {
    std::perror(what);
    ::_exit(1);
}

struct DiskOptions {
    std::string dir;
    bool keep = false;
    bool is_direct = false;
};

/// Writes and syncs one block-aligned group at a time on a thread, and signals completion through an eventfd.
class GroupCommitDisk {
public:
    explicit GroupCommitDisk(DiskOptions options)
        : options_(std::move(options)),
          file_(new_file()),
          event_fd_(::eventfd(0, EFD_NONBLOCK)),
          thread_([this] { run(); }) {
        alignas(kBlock) static std::array<char, 1u << 20> zeros;
        for (uint64_t at = 0; at < kFileBytes; at += zeros.size())
            if (::pwrite(file_, zeros.data(), zeros.size(), static_cast<off_t>(at)) < 0) die("zeros");
        if (::fsync(file_) != 0) die("fsync");
    }
    bool is_busy() const { return busy_; }
    int descriptor() const { return event_fd_; }
    /// Starts writing `bytes` as one group and clears `bytes`.
    void write(std::string& bytes) {
        busy_ = true;
        {
            std::lock_guard lock(mutex_);
            group_.swap(bytes);
            has_work_ = true;
        }
        bytes.clear();
        work_.notify_one();
    }
    /// Returns the size of the group that has been synced, or 0 if no group has completed.
    uint64_t finish() {
        uint64_t count = 0;
        if (::read(event_fd_, &count, sizeof count) != sizeof count) return 0;
        busy_ = false;
        return group_bytes_;
    }

private:
    /// Creates an unlinked file, which is deleted when the process exits.
    int new_file() const {
        std::string path = options_.dir + "/baseline.XXXXXX";
        const int file = ::mkostemp(path.data(), O_CLOEXEC);
        if (file < 0 || ::unlink(path.c_str()) != 0) die("cannot create the baseline's file");
        if (options_.is_direct) ::fcntl(file, F_SETFL, O_DIRECT);  // on failure, the writes are buffered
        return file;
    }
    void run() {
        std::unique_lock lock(mutex_);
        for (;;) {
            work_.wait(lock, [this] { return has_work_; });
            has_work_ = false;
            group_bytes_ = group_.size();
            group_.resize((group_.size() + kBlock - 1) / kBlock * kBlock);
            if (at_ + group_.size() > kFileBytes) wrap_around();
            write_group();
            at_ += group_.size();
            if (::fdatasync(file_) != 0) die("fdatasync");
            uint64_t one = 1;
            if (::write(event_fd_, &one, sizeof one) != sizeof one) die("eventfd");
        }
    }

    void write_group() {
        if (!options_.is_direct) {
            if (::pwrite(file_, group_.data(), group_.size(), static_cast<off_t>(at_)) < 0) die("pwrite");
            return;
        }
        for (size_t done = 0; done < group_.size(); done += aligned_.size()) {
            const size_t bytes = group_.copy(aligned_.data(), aligned_.size(), done);
            if (::pwrite(file_, aligned_.data(), bytes, static_cast<off_t>(at_ + done)) < 0) die("direct pwrite");
        }
    }

    /// Restarts at offset 0. With --keep, preallocates a new file, because zero-filling would double the
    /// writes.
    void wrap_around() {
        at_ = 0;
        if (!options_.keep) return;
        file_ = new_file();
        if (::posix_fallocate(file_, 0, kFileBytes) != 0) die("posix_fallocate");
    }

    alignas(kBlock) std::array<char, 16 * kBlock> aligned_;  // direct I/O needs aligned memory
    const DiskOptions options_;
    int file_, event_fd_;
    bool busy_ = false;
    std::mutex mutex_;
    std::condition_variable work_;
    std::string group_;
    uint64_t group_bytes_ = 0, at_ = 0;
    bool has_work_ = false;
    std::thread thread_;
};

int listen_on_free_port(uint16_t& port) {
    int socket = ::socket(AF_INET, SOCK_STREAM, 0);
    sockaddr_in at{};
    at.sin_family = AF_INET;
    at.sin_addr.s_addr = htonl(INADDR_LOOPBACK);
    socklen_t bytes = sizeof at;
    if (::bind(socket, reinterpret_cast<sockaddr*>(&at), bytes) != 0 || ::listen(socket, 64) != 0) die("listen");
    ::getsockname(socket, reinterpret_cast<sockaddr*>(&at), &bytes);
    port = ntohs(at.sin_port);
    return socket;
}

int dial(uint16_t port) {
    int socket = ::socket(AF_INET, SOCK_STREAM, 0);
    sockaddr_in to{};
    to.sin_family = AF_INET;
    to.sin_port = htons(port);
    to.sin_addr.s_addr = htonl(INADDR_LOOPBACK);
    if (::connect(socket, reinterpret_cast<sockaddr*>(&to), sizeof to) != 0) die("connect");
    return socket;
}

void set_no_delay(int socket) {
    int on = 1;
    ::setsockopt(socket, IPPROTO_TCP, TCP_NODELAY, &on, sizeof on);
}

void send_all(int socket, std::string_view bytes) {
    while (!bytes.empty()) {
        ssize_t sent = ::send(socket, bytes.data(), bytes.size(), MSG_NOSIGNAL);
        if (sent < 0) die("send");
        bytes.remove_prefix(static_cast<size_t>(sent));
    }
}

/// Appends the available bytes to `into`. Returns false at the end of the stream.
bool receive_into(int socket, std::string& into) {
    static std::array<char, 256u << 10> buffer;  // resizing `into` instead would zero this much for every receive
    ssize_t received = ::recv(socket, buffer.data(), buffer.size(), 0);
    into.append(buffer.data(), static_cast<size_t>(std::max<ssize_t>(received, 0)));
    return received > 0;
}

/// Tells the parent that the file has been created, so that the measurement excludes the setup.
void signal_ready(int ready) {
    if (::write(ready, "r", 1) != 1) die("ready");
}

[[noreturn]] void run_follower(int listener, const DiskOptions& disk_options, int ready) {
    GroupCommitDisk disk(disk_options);
    signal_ready(ready);
    int leader = ::accept(listener, nullptr, nullptr);
    set_no_delay(leader);
    std::string incoming;
    uint64_t synced = 0;
    for (;;) {
        std::array<pollfd, 2> poll_fds = {pollfd{leader, POLLIN, 0}, pollfd{disk.descriptor(), POLLIN, 0}};
        ::poll(poll_fds.data(), poll_fds.size(), -1);
        if (poll_fds[0].revents != 0 && !receive_into(leader, incoming)) ::_exit(0);
        if (poll_fds[1].revents != 0) {
            synced += disk.finish();
            send_all(leader, {reinterpret_cast<const char*>(&synced), sizeof synced});
        }
        if (!disk.is_busy() && !incoming.empty()) disk.write(incoming);
    }
}

class Leader {
public:
    Leader(int listener, uint16_t first, uint16_t second, const DiskOptions& disk_options)
        : listener_(listener), followers_{dial(first), dial(second)}, disk_(disk_options) {
        for (int follower : followers_) set_no_delay(follower);
    }
    [[noreturn]] void run() {
        for (;;) {
            std::vector<pollfd> poll_fds = {{disk_.descriptor(), POLLIN, 0},
                                            {followers_[0], POLLIN, 0},
                                            {followers_[1], POLLIN, 0},
                                            {listener_, POLLIN, 0}};
            for (const auto& client : clients_) poll_fds.push_back({client->socket, POLLIN, 0});
            ::poll(poll_fds.data(), poll_fds.size(), -1);
            if (poll_fds[0].revents != 0) synced_[2] += disk_.finish();
            for (size_t i : {0u, 1u})
                if (poll_fds[i + 1].revents != 0) read_acks(i);
            for (size_t i = 4; i < poll_fds.size(); ++i)
                if (poll_fds[i].revents != 0) read_appends(*clients_[i - 4]);
            if (poll_fds[3].revents != 0) {
                clients_.push_back(std::make_unique<Client>());
                clients_.back()->socket = ::accept(listener_, nullptr, nullptr);
                set_no_delay(clients_.back()->socket);
            }
            if (!to_replicate_.empty()) {
                for (int follower : followers_) send_all(follower, to_replicate_);
                to_write_ += to_replicate_;
                to_replicate_.clear();
            }
            if (!disk_.is_busy() && !to_write_.empty()) disk_.write(to_write_);
            send_responses();
        }
    }

private:
    struct Client {
        int socket = -1;
        std::string in;
        std::vector<AppendResponseItem> items;
    };
    struct PendingAppend {
        Client* client;
        uint32_t stream;
        uint64_t end;
    };

    void read_acks(size_t follower) {
        std::array<uint64_t, 512> acks;
        ssize_t received = ::recv(followers_[follower], acks.data(), sizeof acks, 0);
        if (received <= 0 || received % 8 != 0) ::_exit(0);
        synced_[follower] = acks[static_cast<size_t>(received) / 8 - 1];
    }

    void read_appends(Client& client) {
        // When the load ends, wait to be killed, because the parent still has to read this process's CPU
        // time.
        while (!receive_into(client.socket, client.in)) ::pause();
        size_t at = 0;
        FrameHeader header{};
        while (client.in.size() - at >= sizeof header) {
            std::memcpy(&header, client.in.data() + at, sizeof header);
            if (client.in.size() - at < header.length) break;
            to_replicate_.append(client.in, at, header.length);
            appended_ += header.length;
            pending_.push_back({&client, header.stream, appended_});
            at += header.length;
        }
        client.in.erase(0, at);
    }

    void send_responses() {
        std::array<uint64_t, 3> sorted = synced_;
        std::sort(sorted.begin(), sorted.end());
        for (; !pending_.empty() && pending_.front().end <= sorted[1]; pending_.pop_front()) {
            AppendResponseItem item{};
            item.stream = pending_.front().stream;
            item.lsn_first = ++last_lsn_;
            pending_.front().client->items.push_back(item);
        }
        for (const auto& client : clients_) {
            if (client->items.empty()) continue;
            size_t items_bytes = client->items.size() * sizeof(AppendResponseItem);
            AppendResponse done{};
            done.size = static_cast<uint32_t>(sizeof done + items_bytes);
            done.count = static_cast<uint32_t>(client->items.size());
            FrameHeader header{};
            header.length = static_cast<uint32_t>(sizeof header) + done.size;
            header.type = static_cast<uint16_t>(FrameType::append_response);
            std::string frame(reinterpret_cast<const char*>(&header), sizeof header);
            frame.append(reinterpret_cast<const char*>(&done), sizeof done);
            frame.append(reinterpret_cast<const char*>(client->items.data()), items_bytes);
            send_all(client->socket, frame);
            client->items.clear();
        }
    }

    int listener_;
    std::array<int, 2> followers_;
    GroupCommitDisk disk_;
    std::vector<std::unique_ptr<Client>> clients_;
    std::string to_replicate_, to_write_;
    std::deque<PendingAppend> pending_;
    std::array<uint64_t, 3> synced_{};  // the two followers, then the leader
    uint64_t appended_ = 0, last_lsn_ = 0;
};

/// Returns the total CPU time of `processes` in seconds.
double total_cpu_seconds(const std::vector<pid_t>& processes) {
    double total = 0;
    for (pid_t process : processes) {
        clockid_t clock{};
        timespec used{};
        if (::clock_getcpuclockid(process, &clock) != 0 || ::clock_gettime(clock, &used) != 0) die("clock");
        total += static_cast<double>(used.tv_sec) + static_cast<double>(used.tv_nsec) * 1e-9;
    }
    return total;
}

/// Returns the bytes written so far to the device that holds `dir`. The per-process counters in /proc are
/// unsuitable because they count whole folios.
uint64_t device_bytes_written(const std::string& dir) {
    struct stat info {};
    if (::stat(dir.c_str(), &info) != 0) die("stat");
    std::ifstream file("/sys/dev/block/" + std::to_string(major(info.st_dev)) + ":" +
                       std::to_string(minor(info.st_dev)) + "/stat");
    uint64_t value = 0;
    constexpr int kSectorsWritten = 7;
    for (int i = 0; i < kSectorsWritten; ++i) file >> value;
    return file ? value * 512 : 0;
}

pid_t spawn(auto body) {
    pid_t process = ::fork();
    if (process != 0) return process;
    ::prctl(PR_SET_PDEATHSIG, SIGKILL);
    body();
    ::_exit(0);
}

}  // namespace

int main(int argc, char** argv) {
    bench::Arguments arguments(argc, argv, 1);
    std::string dir = arguments.text("--dir", "");
    if (dir.empty()) {
        std::fputs(
            "usage: bench_baseline --dir DIR [--keep 1] [--in-flight N] [--connections N] [--bytes N] "
            "[--rate "
            "N] ...\n",
            stderr);
        return 2;
    }
    bench::LoadOptions options = arguments.load_options();
    const DiskOptions disk{dir, arguments.number("--keep", 0) != 0,
                           options.in_flight == 1 && options.record_bytes <= kBlock};
    std::array<uint16_t, 3> ports{};
    std::array<int, 3> listeners{};
    for (size_t i = 0; i < 3; ++i) listeners[i] = listen_on_free_port(ports[i]);
    std::array<int, 2> ready{};
    if (::pipe(ready.data()) != 0) die("pipe");
    std::vector<pid_t> children;
    for (size_t i : {1u, 2u}) children.push_back(spawn([&] { run_follower(listeners[i], disk, ready[1]); }));
    children.push_back(spawn([&] {
        Leader leader(listeners[0], ports[1], ports[2], disk);
        signal_ready(ready[1]);
        leader.run();
    }));
    char one = 0;
    for (size_t i = 0; i < children.size(); ++i)
        if (::read(ready[0], &one, 1) != 1) die("cannot start a baseline member");

    options.address = "127.0.0.1:" + std::to_string(ports[0]);
    options.hello = false;
    const double cpu_before = total_cpu_seconds(children);
    const uint64_t written_before = device_bytes_written(dir);
    bench::LoadResult result = bench::run_load(options);
    result.servers_cpu_seconds = total_cpu_seconds(children) - cpu_before;
    result.servers_written = device_bytes_written(dir) - written_before;
    for (pid_t child : children) ::kill(child, SIGKILL);
    for (pid_t child : children) ::waitpid(child, nullptr, 0);
    ::sync();  // keep the deletion of the files from disturbing the next measurement
    return bench::print_result(bench::to_json(options, result), result.error);
}
