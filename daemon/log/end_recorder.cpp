#include "daemon/log/end_recorder.h"

#include <algorithm>

#include "base/layout.h"
#include "base/os_error.h"
#include "proto/control.pb.h"
#include "wal/create.h"
#include "wal/scan.h"

namespace raftd::daemon {
namespace {

struct RecordEndJob {
    std::string directory;
    snapshot::BootState boots;
    Result<void> result{};

    void run(io::Files& files) noexcept {
        // Do not recreate the file in a data directory that is being deleted.
        const std::string path = layout::boots_file(directory);
        const int err = io::ScopedFile(files, path, io::OpenMode::read).error();
        result = err != 0 ? wal::io_error(path, "open", err) : snapshot::write_boots(files, directory, boots);
    }
};

}  // namespace

DurableEnd EndRecorder::current() const {
    DurableEnd end = wal_.durable_end();
    // Only entries that are committed and synced on this member are applied.
    end.commit = std::max(recorded_.commit, state_.applied());
    return end;
}

/// Returns true if `boots` needs an update. A log whose files were removed has no durable end to record.
bool EndRecorder::is_outdated() const { return current() != recorded_ && !wal_.is_removed(); }

void EndRecorder::end_turn() {
    if (due_at_ == kNever && !is_writing_ && is_outdated()) due_at_ = context_.now + kDelay;

    // A revocation is recorded at once, so that it is enforced after a crash even if there is no leader. So is an
    // entry that has caused an event, so that its replay causes none.
    const Index tokens_changed{state_.gateways().contents(context_.dir.identity.cluster_id).tokens().version()};
    const Index urgent = std::max(tokens_changed, context_.last_reported);
    if (due_at_ != kNever && !failure_ && recorded_.commit < urgent) due_at_ = context_.now;

    if (is_writing_ || context_.now < due_at_) return;
    due_at_ = kNever;
    if (is_outdated()) write();
}

bool EndRecorder::flush() {
    if (is_writing_) return false;
    // A shutdown makes one attempt of its own, and does not retry it.
    if (!is_outdated() || (is_flushing_ && failure_)) return true;
    is_flushing_ = true;
    write();
    return false;
}

/// Peers writes the same file on the same work queue, so older content never overwrites newer content.
void EndRecorder::write() {
    context_.dir.boots.durable_end = current();
    is_writing_ = true;
    context_.world.worker.submit(
        io::WorkQueue::state, std::make_unique<RecordEndJob>(RecordEndJob{context_.dir.path, context_.dir.boots}),
        [this](std::unique_ptr<RecordEndJob> job) {
            is_writing_ = false;
            if (job->result)
                recorded_ = *job->boots.durable_end;
            else if (!failure_)
                context_.log(LogLevel::warn, "durable_end_failed")("message", job->result.error().message);
            failure_ = job->result ? std::nullopt : std::optional(job->result.error().error_number);
        });
}

void EndRecorder::add_alarms(std::vector<std::string>& alarms) const {
    if (failure_ && is_outdated()) alarms.push_back(format_alarm(AlarmKind::durable_end, format_errno(*failure_)));
}

}  // namespace raftd::daemon
