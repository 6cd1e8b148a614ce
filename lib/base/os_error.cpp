#include "base/os_error.h"

#include <cstring>

namespace raftd {

bool is_disk_failure(int error_number) {
    switch (error_number) {
        case EIO:
        case EROFS:
        case ENXIO:
        case ENODEV:
        case ESTALE:
        case EUCLEAN:  // ext4 and XFS report corrupt metadata with these two values
        case EBADMSG: return true;
        default: return false;
    }
}

std::string format_errno(int error_number) {
    if (error_number == 0) return {};
    const char* name = ::strerrorname_np(error_number);
    if (name == nullptr) return "error " + std::to_string(error_number);
    return std::string(name) + ": " + ::strerrordesc_np(error_number);
}

int parse_errno(std::string_view text) {
    for (int error_number = 1; error_number <= EHWPOISON; ++error_number)
        if (text == format_errno(error_number)) return error_number;
    return 0;
}

std::string_view errno_remedy(int error_number) {
    switch (error_number) {
        case ENOSPC: return "free up disk space, or inodes if df -i shows none";
        case EDQUOT: return "raise the disk quota, or delete files that count toward it";
        case EROFS: return "check the disk (see dmesg) and mount it writable (systemd may also need ReadWritePaths)";
        case EFBIG: return "raise the limit on the size of files (ulimit -f, or LimitFSIZE under systemd)";
        case EMFILE: return "raise the limit on open files (ulimit -n, or LimitNOFILE under systemd)";
        case ENFILE: return "raise the system's limit on open files (sysctl fs.file-max)";
        case EAGAIN:
            return "raise the limit on processes and threads (ulimit -u, or TasksMax under systemd) or on memory";
        case ENOMEM: return "free up memory, or raise the limit on it (ulimit -v, or MemoryMax under systemd)";
        case EACCES:
        case EPERM: return "correct the owner, permissions and attributes of the files and their directories";
        default: return is_disk_failure(error_number) ? "check the disk (see dmesg), repair it and mount it again" : "";
    }
}

std::string member_remedy(int error_number, std::string_view last_resort) {
    const std::string remedy(errno_remedy(error_number));
    if (remedy.empty()) return {};
    if (is_disk_failure(error_number))
        return "run raftctl stop NAME, " + remedy + ", then run raftctl start NAME; if the disk cannot be repaired, " +
               std::string(last_resort);

    // A process keeps the limits with which it was started.
    const bool is_process_limit = error_number == EFBIG || error_number == EMFILE || error_number == EAGAIN;
    if (is_process_limit) return remedy + ", then run raftctl restart NAME";
    return remedy + "; if the member has stopped, then run raftctl start NAME";
}

}  // namespace raftd
