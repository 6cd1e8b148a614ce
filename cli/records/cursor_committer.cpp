#include "cli/records/cursor_committer.h"

#include <linux/sockios.h>
#include <poll.h>
#include <sys/ioctl.h>
#include <sys/stat.h>
#include <unistd.h>

#include "cli/framework/command.h"
#include "cli/records/cursor_hint.h"
#include "client/locate.h"

namespace raftd::cli {
namespace {

constexpr Duration kCursorCommitInterval = seconds(1);

/// Returns the number of unread bytes in the pipe or socket on standard output, or 0 for a file or terminal.
uint64_t unconsumed_stdout_bytes() {
    struct stat output {};
    int bytes = 0;
    if (::fstat(STDOUT_FILENO, &output) != 0) return 0;
    const bool is_socket = S_ISSOCK(output.st_mode);
    if (!is_socket && !S_ISFIFO(output.st_mode)) return 0;
    if (::ioctl(STDOUT_FILENO, is_socket ? SIOCOUTQ : FIONREAD, &bytes) != 0) return 0;
    return static_cast<uint64_t>(bytes);
}

bool has_stdout_reader() {
    pollfd output{STDOUT_FILENO, stdout_hangup_events(), 0};
    return ::poll(&output, 1, 0) <= 0;
}

}  // namespace

void CursorCommitter::on_written(Lsn last, uint64_t bytes) {
    bytes_ += bytes;
    in_pipe_.push_back({bytes_, last + 1});
    advance_consumed();
}

void CursorCommitter::advance_consumed() {
    for (const uint64_t consumed = bytes_ - std::min(bytes_, unconsumed_stdout_bytes());
         !in_pipe_.empty() && in_pipe_.front().end_offset <= consumed; in_pipe_.pop_front())
        next_ = in_pipe_.front().next;
}

bool CursorCommitter::has_unconsumed_output() {
    advance_consumed();
    return !in_pipe_.empty() && has_stdout_reader();
}

Result<Lsn> CursorCommitter::load_position() {
    auto cursor = client_.cursor(name_, scope_.id);
    committed_at_ = client_.now();
    if (cursor) return next_ = committed_ = client::next_to_read(*cursor);
    if (cursor.error().code != Errc::not_found || cursor.error().reason == Reason::no_topic) return cursor.error();
    if (should_commit_) return Lsn{};
    TRY(first, client::find_first_available(client_, scope_));
    return error(Errc::not_found,
                 "cursor " + name_ + " does not exist; create it, or pass --exec COMMAND to start a consumer" +
                     (scope_.is_topic() ? "" : " (the cursor of a topic requires --topic)"),
                 cursor_set_command(name_, std::to_string(raw(first)), scope_.flag()));
}

Result<void> CursorCommitter::commit(bool force) {
    advance_consumed();
    if (!should_commit_ || next_ == committed_ || (!force && client_.now() < committed_at_ + kCursorCommitInterval))
        return {};
    // Ignore `not_found`: the position may have been trimmed since it was read. No record was missed, and a
    // later commit moves the cursor past the trimmed range.
    const auto result = client_.advance_cursor(name_, next_, {}, scope_.id);
    if (!result && (result.error().code != Errc::not_found || result.error().reason == Reason::no_topic)) return result;
    committed_ = next_;
    committed_at_ = client_.now();
    return {};
}

}  // namespace raftd::cli
