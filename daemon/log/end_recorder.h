// Records the durable end of the log in `boots` shortly after it changes and at shutdown. The write runs in a
// background job, so no append waits for it (docs/internals/design.md#durable-end). Loop thread only.
#pragma once

#include "daemon/context.h"
#include "state/state.h"
#include "wal/wal.h"

namespace raftd::daemon {

/// Keeps the durable end of the log up to date in the `boots` file, so that recovery can detect lost entries.
class EndRecorder final : public Component {
public:
    /// The delay between a change of the log and its record, and between attempts after a failure.
    static constexpr Duration kDelay = seconds(1);

    EndRecorder(Context& context, const wal::Wal& wal, const state::State& state)
        : Component(context), wal_(wal), state_(state), recorded_(*context.dir.boots.durable_end) {}

    void end_turn() override;
    Instant deadline() const override { return is_writing_ ? kNever : due_at_; }
    void add_alarms(std::vector<std::string>& alarms) const override;

    /// Starts recording the durable end of the log without waiting for kDelay. Returns true once the record
    /// is up to date, the write has failed, or the log has been removed. Call this in every turn of a
    /// shutdown until it returns true.
    bool flush();

private:
    DurableEnd current() const;
    bool is_outdated() const;
    void write();

    const wal::Wal& wal_;
    const state::State& state_;
    DurableEnd recorded_;
    Instant due_at_ = kNever;
    bool is_writing_ = false;
    std::optional<int> failure_;  // the errno value if the last attempt failed
    bool is_flushing_ = false;
};

}  // namespace raftd::daemon
