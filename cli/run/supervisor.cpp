#include "cli/run/supervisor.h"

#include <fcntl.h>
#include <poll.h>
#include <sys/socket.h>
#include <sys/wait.h>
#include <unistd.h>

#include <cerrno>
#include <csignal>
#include <filesystem>

#include "base/check.h"
#include "cli/files/files.h"
#include "cli/framework/deadline.h"
#include "cli/local/launch.h"
#include "cli/local/processes.h"
#include "cli/local/supervision.h"
#include "conf/load.h"
#include "io/asio/sockets.h"

namespace raftd::cli {
namespace {

/// A gateway drains for up to 6 s. The rest of a container's usual 10 s is left for the member.
constexpr Duration kGatewayStopTimeout = seconds(7);
/// This corresponds to WatchdogSec in the systemd units.
constexpr int kFailedChecksMax = 30;

int child_signal_pipe[2] = {-1, -1};  // receives the number of each SIGCHLD and SIGHUP

void on_child_signal(int signal) {
    const int saved_errno = errno;
    const auto byte = static_cast<char>(signal);
    [[maybe_unused]] ssize_t written = ::write(child_signal_pipe[1], &byte, 1);
    errno = saved_errno;
}

void signal_child(const Supervisor::Child& child, int signal) {
    if (child.pid != 0) ::kill(child.pid, signal);
}

/// Reads the pending notifications of `child`, and returns true if there were any.
bool receive_notifications(Supervisor::Child& child) {
    bool has_notified = false;
    char text[16] = {};  // The rest of a longer datagram is discarded.
    while (::recv(child.notifications, text, sizeof text, MSG_DONTWAIT) > 0) {
        has_notified = true;
        child.is_ready |= std::string_view(text, sizeof text).starts_with("READY=1");
    }
    return has_notified;
}

}  // namespace

Supervisor::Supervisor(LocalMember member, const conf::LoggingSettings& logging) : member_(std::move(member)) {
    ::dup2(STDOUT_FILENO, STDERR_FILENO);
    log_.open();
    configure_log(logging);

    CHECK_EQ(::pipe2(child_signal_pipe, O_CLOEXEC | O_NONBLOCK), 0);
    struct sigaction action {};
    action.sa_handler = on_child_signal;
    action.sa_flags = SA_RESTART | SA_NOCLDSTOP;
    for (const int signal : {SIGCHLD, SIGHUP}) ::sigaction(signal, &action, nullptr);
}

Supervisor::~Supervisor() { clear_waiting_reason(); }

void Supervisor::configure_log(const conf::LoggingSettings& logging) {
    LogLevel level = LogLevel::info;
    io::asio::parse_log_level(logging.level, level);
    log_.configure(level, logging.format == "json", logging.file_bytes_max);
}

void Supervisor::write(LogLevel level, std::string_view line) {
    log_.write(level, std::string(line).insert(std::min(line.find(' '), line.size()), " program=raftctl"));
}

Result<void> Supervisor::start(Child& child, std::vector<std::string> args) {
    int output[2], notifications[2];
    if (::pipe2(output, O_CLOEXEC) != 0) return os_error(Errc::io, "cannot create a pipe", errno);
    if (::socketpair(AF_UNIX, SOCK_DGRAM | SOCK_CLOEXEC, 0, notifications) != 0) {
        const Error failure = os_error(Errc::io, "cannot create a socket", errno);
        for (const int fd : output) ::close(fd);
        return failure;
    }

    const std::string program = std::filesystem::path(args.front()).filename();
    const Result<pid_t> pid =
        launch_attached(std::move(args), member_, {.output_fd = output[1], .notify_fd = notifications[1]});
    for (const int fd : {output[1], notifications[1]}) ::close(fd);
    if (!pid) {
        for (const int fd : {output[0], notifications[0]}) ::close(fd);
        return pid.error();
    }

    ::fcntl(output[0], F_SETFL, O_NONBLOCK);
    child = {
        .program = program, .pid = *pid, .output = output[0], .partial_line = {}, .notifications = notifications[0]};
    return {};
}

void Supervisor::wait(Duration timeout, int other_fd) {
    std::vector<pollfd> events;
    for (const int fd : {interrupt_fd(), child_signal_pipe[0], daemon().output, gateway().output, listener_, other_fd})
        events.push_back({fd, POLLIN, 0});  // poll() ignores descriptor -1
    ::poll(events.data(), events.size(), static_cast<int>(timeout.ms_rounded_up()));

    reap();
    exit_if_directory_is_lost();
    handle_signals();
    log_.flush_dropped_count();

    // Tell each command that connects why no member is running. See query_waiting_reason().
    while (listener_ >= 0) {
        const int client = ::accept4(listener_, nullptr, nullptr, SOCK_NONBLOCK);
        if (client < 0) break;
        const LogRecord record{.event = "waiting",
                               .fields = {{"message", waiting_reason_.message}, {"hint", waiting_reason_.hint}}};
        const std::string text = record.event_text();
        [[maybe_unused]] ssize_t written = ::write(client, text.data(), text.size());
        ::close(client);
    }
}

/// Exits at once, because every next step, such as restarting the gateway, would use the files of another cluster.
void Supervisor::exit_if_directory_is_lost() {
    if (!member_dir_) return;
    const Result<void> in_place = (*member_dir_)->check_in_place();
    if (in_place) return;

    for (const Child& child : children_) signal_child(child, SIGKILL);
    for (const Child& child : children_)
        if (child.pid != 0) ::waitpid(child.pid, nullptr, 0);

    const int code = static_cast<int>(raftd::ExitCode::directory_in_use);
    LogLine(*this, LogLevel::error, "fatal")("message", in_place.error().message)(
        "hint", "check which directory this member should use, and start it again")("exit", code);
    ::_exit(code);
}

void Supervisor::handle_signals() {
    char byte = 0;
    while (::read(interrupt_fd(), &byte, 1) == 1) {
        ++stop_signal_count_;
        if (stop_signal_count_ > 1)
            for (const Child& child : children_) signal_child(child, SIGKILL);
    }

    while (::read(child_signal_pipe[0], &byte, 1) == 1) {
        if (byte != SIGHUP) continue;
        if (const auto settings = conf::load_node_settings(member_.config_file())) configure_log(settings->logging);
        for (const Child& child : children_) signal_child(child, SIGHUP);
    }
}

void Supervisor::reap() {
    for (;;) {
        int status = 0;
        const pid_t pid = ::waitpid(-1, &status, WNOHANG);
        if (pid <= 0) break;
        for (Child& child : children_) {
            if (child.pid != pid) continue;
            child.pid = 0;
            child.exit_code = exit_code_of(status);
            ::close(std::exchange(child.notifications, -1));
        }
    }
    for (Child& child : children_) relay_output(child);  // after the exits, so that no last line is missed
}

void Supervisor::relay_output(Child& child) {
    if (child.output < 0) return;
    char bytes[64 << 10];  // the capacity of a pipe
    const ssize_t count = ::read(child.output, bytes, sizeof bytes);
    std::string& text = child.partial_line.append(bytes, static_cast<size_t>(std::max<ssize_t>(count, 0)));

    if (count == 0 || child.pid == 0) {
        ::close(std::exchange(child.output, -1));
        text += '\n';
    }

    size_t begin = 0;
    for (size_t end = text.find('\n'); end != std::string::npos; end = text.find('\n', begin)) {
        if (end > begin) relay_line(child, std::string_view(text).substr(begin, end - begin));
        begin = end + 1;
    }
    text.erase(0, begin);
}

void Supervisor::relay_line(const Child& child, std::string_view line) {
    LogRecord record = LogRecord::parse(line);
    LogLevel level = LogLevel::error;
    const bool is_recovery = child.program == "raftctl";

    // The hints of `raftctl recover` are for an operator who starts the new cluster by hand.
    if (is_recovery && line.starts_with("hint:")) return;

    // A line that is not a log record becomes the message of one.
    if (!record.time.ends_with('Z') || !io::asio::parse_log_level(record.level, level)) {
        record = {.event = "output", .fields = {{"message", std::string(line)}}};
        if (is_recovery) level = LogLevel::warn;
    }

    record.fields.emplace(record.fields.begin(), "program", child.program);
    if (log_.is_enabled(level)) log_.write_at(record.time, level, record.event_text());
}

void Supervisor::kill_hung_children() {
    for (Child& child : children_) {
        if (child.pid == 0) continue;
        const bool has_notified = receive_notifications(child);
        const bool has_failed = !has_notified && (child.is_ready || is_paused(child.pid));
        child.failed_checks = has_failed ? child.failed_checks + 1 : 0;
        if (child.failed_checks != kFailedChecksMax) continue;

        LogLine(*this, LogLevel::error, "child_hung")("child", child.program)("pid", child.pid);
        signal_child(child, SIGKILL);
    }
}

void Supervisor::stop_children() {
    for (Child* child : {&gateway(), &daemon()}) {
        signal_child(*child, SIGTERM);
        signal_child(*child, SIGCONT);  // a suspended process cannot handle SIGTERM
        for (const Deadline deadline(kGatewayStopTimeout); child->pid != 0; wait(milliseconds(100)))
            if (child == &gateway() && deadline.has_expired()) signal_child(*child, SIGKILL);
    }
}

void Supervisor::set_waiting_reason(const std::string& cluster_dir, Error reason) {
    waiting_reason_ = std::move(reason);
    if (!socket_path_.empty()) return;
    socket_path_ = cluster_dir + kWaitingSocket;
    const ScopedImpersonation as_owner(cluster_dir);
    int err = 0;
    listener_ = io::asio::listen_on({true, socket_path_, {}}, err);
    if (listener_ < 0)
        LogLine(*this, LogLevel::warn, "admin_socket_failed")(
            "message", os_error(Errc::io, "cannot listen on " + socket_path_, err).message);
}

void Supervisor::clear_waiting_reason() {
    if (!socket_path_.empty()) (void)remove_file(std::exchange(socket_path_, {}));
    if (listener_ >= 0) ::close(std::exchange(listener_, -1));
}

}  // namespace raftd::cli
