#include "cli/local/supervision.h"

#include <fcntl.h>
#include <poll.h>
#include <sys/file.h>
#include <unistd.h>

#include <cerrno>

#include "base/log.h"
#include "cli/framework/deadline.h"
#include "conf/load.h"
#include "io/asio/sockets.h"

namespace raftd::cli {

bool is_generated(const std::string& path) {
    const auto text = conf::read_text_file(path);
    return text && text->starts_with(kGeneratedHeader);
}

Error environment_decides_error(const std::string& action) {
    return error(Errc::conflict, "cannot " + action + ": raftctl run manages this directory",
                 "start and stop members as containers, and configure them with their RAFTD_* variables");
}

bool is_supervised(const std::string& member_dir) {
    const int fd = ::open(member_dir.c_str(), O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (fd < 0) return false;
    const bool is_locked = ::flock(fd, LOCK_SH | LOCK_NB) != 0 && errno == EWOULDBLOCK;
    ::close(fd);
    return is_locked;
}

std::optional<Error> query_waiting_reason(const std::string& cluster_dir, Duration timeout) {
    int err = 0;
    const int fd = io::asio::begin_connect_unix(cluster_dir + kWaitingSocket, err);
    if (fd < 0 && err != EAGAIN) return std::nullopt;  // EAGAIN means that the backlog is full

    pollfd event{fd, POLLIN, 0};
    const bool has_responded = fd >= 0 && ::poll(&event, 1, Deadline(timeout).remaining_ms()) == 1;
    char bytes[16 << 10];
    const ssize_t count = has_responded ? ::read(fd, bytes, sizeof bytes) : 0;
    if (fd >= 0) ::close(fd);

    if (!has_responded) return error(Errc::unreachable, "raftctl run is not responding", "restart it");
    if (count <= 0) return std::nullopt;  // the wait has just ended

    const LogRecord record = LogRecord::parse_event({bytes, static_cast<size_t>(count)});
    return error(Errc::unavailable, record.field("message"), record.field("hint"));
}

}  // namespace raftd::cli
