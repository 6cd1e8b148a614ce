#include "cli/files/disk_probe.h"

#include <fcntl.h>
#include <linux/fiemap.h>
#include <linux/fs.h>
#include <poll.h>
#include <signal.h>
#include <sys/ioctl.h>
#include <sys/wait.h>
#include <unistd.h>

#include <algorithm>
#include <cerrno>
#include <cstring>
#include <filesystem>
#include <sstream>

#include "base/format.h"
#include "base/layout.h"
#include "cli/files/files.h"
#include "cli/framework/command.h"
#include "cli/framework/deadline.h"

namespace raftd::cli {
namespace {

constexpr size_t kProbeBlockBytes = 4096, kProbeBlocks = 256;

/// Returns true if one of the first 256 extents of the file `path` also belongs to another file.
bool has_shared_blocks(const std::string& path) {
    constexpr uint32_t kExtentsMax = 256;
    std::vector<uint64_t> buffer((sizeof(fiemap) + kExtentsMax * sizeof(fiemap_extent)) / sizeof(uint64_t));
    auto* map = reinterpret_cast<fiemap*>(buffer.data());
    map->fm_length = FIEMAP_MAX_OFFSET;
    map->fm_extent_count = kExtentsMax;

    const int file = ::open(path.c_str(), O_RDONLY | O_NOFOLLOW | O_NONBLOCK | O_CLOEXEC);
    if (file < 0) return false;
    const uint32_t count = ::ioctl(file, FS_IOC_FIEMAP, map) == 0 ? map->fm_mapped_extents : 0;
    ::close(file);
    return std::any_of(map->fm_extents, map->fm_extents + count,
                       [](const fiemap_extent& extent) { return (extent.fe_flags & FIEMAP_EXTENT_SHARED) != 0; });
}

/// Runs in the child process. Writes an int64_t to `report_fd` for each sync: the latency in nanoseconds, or
/// -errno on failure.
void run_sync_probe(const std::string& path, size_t count_max, Duration time_max, int report_fd) {
    auto report = [report_fd](int64_t value) {
        if (::write(report_fd, &value, sizeof value) != sizeof value) ::_exit(1);
    };

    errno = EINVAL;  // reported if the path is not a regular file
    const auto opened = open_for_writing(path, WriteMode::truncate);
    if (!opened) return report(-errno);
    const int file = *opened;
    (void)remove_file(path);  // unlink now so that the file disappears even if this process is killed

    // Preallocate by writing zeros, so that the measured syncs have no metadata to commit.
    const std::vector<char> zeros(kProbeBlocks * kProbeBlockBytes);
    if (::pwrite(file, zeros.data(), zeros.size(), 0) != static_cast<ssize_t>(zeros.size()))
        return report(errno != 0 ? -errno : -ENOSPC);
    if (::fsync(file) != 0) return report(-errno);

    Deadline total_timer(time_max);
    for (size_t i = 0; i < count_max && total_timer.elapsed() < time_max; ++i) {
        Deadline sync_timer(seconds(3600));
        const auto offset = static_cast<off_t>(i % kProbeBlocks * kProbeBlockBytes);
        if (::pwrite(file, zeros.data(), kProbeBlockBytes, offset) != static_cast<ssize_t>(kProbeBlockBytes) ||
            ::fdatasync(file) != 0)
            return report(-errno);
        report(std::max<int64_t>(sync_timer.elapsed().ns, 1));
    }
}

/// Decodes octal escapes such as `\040` (space) in a field of /proc/self/mountinfo.
std::string unescape_mount_field(const std::string& field) {
    std::string text;
    for (size_t i = 0; i < field.size(); ++i) {
        if (field[i] == '\\' && i + 3 < field.size()) {
            text += static_cast<char>((field[i + 1] - '0') * 64 + (field[i + 2] - '0') * 8 + field[i + 3] - '0');
            i += 3;
        } else {
            text += field[i];
        }
    }
    return text;
}

bool has_mount_option(const Mount& mount, std::string_view option) {
    const std::string options = "," + mount.options + ",";
    return options.find("," + std::string(option) + ",") != std::string::npos;
}

}  // namespace

Duration SyncTimes::quantile(uint64_t per_mille) const {
    return sorted[std::min<size_t>(sorted.size() * per_mille / 1000, sorted.size() - 1)];
}

SyncTimes measure_syncs(const std::string& dir, size_t count_max, Duration time_max, Duration hang_timeout) {
    SyncTimes times;
    int pipe_fds[2];
    if (::pipe2(pipe_fds, O_CLOEXEC) != 0) {
        times.failure = std::strerror(errno);
        return times;
    }

    const std::string path = layout::join(dir, layout::kDiskProbeFile);
    const pid_t child = ::fork();
    if (child == 0) {
        ::close(pipe_fds[0]);
        run_sync_probe(path, count_max, time_max, pipe_fds[1]);
        ::_exit(0);
    }
    ::close(pipe_fds[1]);
    if (child < 0) times.failure = std::strerror(errno);

    // The child reports each sync through the pipe. Silence for `hang_timeout` means that a sync hangs.
    const int wait_ms = static_cast<int>(hang_timeout.ms());
    while (child > 0 && !is_interrupted()) {
        pollfd fds{pipe_fds[0], POLLIN, 0};
        const int ready = ::poll(&fds, 1, wait_ms);
        if (ready < 0 && errno == EINTR) continue;
        int64_t value = 0;
        if (ready == 0) times.is_hung = true;
        if (ready <= 0 || ::read(pipe_fds[0], &value, sizeof value) != sizeof value) break;
        if (value < 0)
            times.failure = std::strerror(static_cast<int>(-value));
        else
            times.sorted.push_back(Duration{value});
    }

    ::close(pipe_fds[0]);
    if (child > 0) {
        ::kill(child, SIGKILL);
        // A process stuck in disk I/O cannot exit yet, so do not wait for it.
        ::waitpid(child, nullptr, times.is_hung ? WNOHANG : 0);
    }

    std::ranges::sort(times.sorted);
    return times;
}

std::optional<Mount> find_mount(std::string_view mountinfo, std::string_view real_path) {
    std::optional<Mount> best;
    std::istringstream lines{std::string(mountinfo)};
    for (std::string line; std::getline(lines, line);) {
        std::istringstream fields(line);
        std::string id, parent, device, root, point, options, field;
        fields >> id >> parent >> device >> root >> point >> options;

        // A variable number of optional fields follows, and a dash ends them.
        while (fields >> field && field != "-") continue;
        std::string type, source, super_options;
        if (!(fields >> type >> source)) continue;
        fields >> super_options;

        point = unescape_mount_field(point);
        const bool contains_path =
            real_path == point || point == "/" ||
            (real_path.starts_with(point) && real_path.size() > point.size() && real_path[point.size()] == '/');

        // The last mount on a mount point hides the earlier ones.
        if (contains_path && (!best || point.size() >= best->point.size()))
            best = Mount{point, type, options + (super_options.empty() ? "" : "," + super_options)};
    }
    return best;
}

std::optional<std::string> durability_risk(const Mount& mount) {
    struct Kind {
        std::string_view type, reason;
    };
    static constexpr Kind kKinds[] = {
        {"tmpfs", "is in memory: all data is lost on power failure, even if synced"},
        {"ramfs", "is in memory: all data is lost on power failure, even if synced"},
        {"nfs", "is a network file system: locks and syncs depend on the server and the mount options"},
        {"nfs4", "is a network file system: locks and syncs depend on the server and the mount options"},
        {"cifs", "is a network file system: locks and syncs depend on the server"},
        {"smb3", "is a network file system: locks and syncs depend on the server"},
        {"9p", "is shared with the host machine: synced data may reach only the host's memory"},
        {"virtiofs", "is shared with the host machine: synced data may reach only the host's memory"},
        {"ceph", "is a distributed file system: each sync waits for the slowest server"},
        {"glusterfs", "is a distributed file system: each sync waits for the slowest server"},
        {"ecryptfs", "is stacked on another file system: make sure that it forwards syncs"},
        {"vboxsf", "is shared with the host machine: synced data may reach only the host's memory"},
    };

    for (const Kind& kind : kKinds)
        if (mount.type == kind.type) return std::string(kind.reason);
    if (mount.type.starts_with("fuse") && mount.type != "fuseblk")
        return "is a FUSE file system: make sure that it forwards syncs to a disk";
    if (mount.type == "overlay")
        return has_mount_option(mount, "volatile") ? "is mounted with `volatile`: syncs have no effect"
                                                   : "is a container's writable layer, which is deleted with "
                                                     "the container; put the data on a volume";

    for (const char* option : {"nobarrier", "barrier=0"})
        if (has_mount_option(mount, option))
            return fmt::format(
                "is mounted with `{}`: syncs do not flush the disk cache, so synced data can be lost on "
                "power failure",
                option);
    return std::nullopt;
}

bool is_copied_on_write(const Mount& mount, const std::string& data_dir) {
    constexpr std::string_view kTypes[] = {"btrfs", "zfs", "bcachefs", "nilfs2"};
    if (std::ranges::count(kTypes, mount.type) != 0) return true;

    // Old segments count too, because they are recycled.
    std::error_code ec;
    for (std::filesystem::directory_iterator file(data_dir + "/wal", ec), end; file != end; file.increment(ec))
        if (file->is_regular_file(ec) && has_shared_blocks(file->path().string())) return true;
    return false;
}

Duration recommend_election_timeout(Duration p999) {
    constexpr int64_t kSteps[] = {50, 100, 150, 200, 250, 300, 400, 500, 750, 1000, 1500, 2000, 3000, 4000, 5000};
    for (int64_t step : kSteps)
        if (p999 * 10 <= milliseconds(step)) return milliseconds(step);
    // Above the table, round up to a multiple of five seconds.
    return seconds((p999.ns * 10 + 4'999'999'999) / 5'000'000'000 * 5);
}

}  // namespace raftd::cli
