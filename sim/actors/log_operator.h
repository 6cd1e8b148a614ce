// An operator who keeps the log small, and makes backups of it: trims, standing policy, cursors with and
// without a hold, checkpoints, backups, one thing after another over all that happens to the members. The
// answers are compared with Truth: no record goes that an acknowledged hold keeps, and the saved history is
// the committed one.
#pragma once

#include <map>
#include <memory>
#include <string>

#include "sim/actors/cluster.h"
#include "sim/actors/control_call.h"
#include "sim/actors/schedule.h"
#include "sim/actors/tar_in_memory.h"

namespace raftd::sim {

class LogOperator : public RunActor {
public:
    LogOperator(Run& run, Cluster& cluster, uint32_t host);

    /// Unless it is busy, draws something to do from the event's seed, and notes there what it is.
    void act(Schedule::Event& event);
    void end() { over_ = true; }

    void fire(uint32_t kind, uint64_t data) override;

private:
    enum class Phase : uint8_t { idle, look, trim, policy, hold, upload, cut, save, part };

    void took(const pb::Answer& answer);
    void choose(const pb::Retained& now);
    void ask(Phase phase, pb::Request request);
    void change_cursor(const pb::Retained& now);
    void put_checkpoint(const pb::Retained& now);
    void put_part(uint64_t offset);
    void took_upload(const pb::Answer& answer);
    void begin_save();
    void took_save(const pb::Answer& answer);
    void next_part();
    void check_saved();
    void check_holds() const;
    void done();

    Cluster& cluster_;
    Random random_{0};
    ControlCall call_;
    Schedule::Event* event_ = nullptr;
    bool over_ = false, ticking_ = false;
    Phase phase_ = Phase::idle;
    Instant give_up_at_{};

    std::map<std::string, uint64_t> held_;  // LSNs of holds that are there for certain
    uint64_t names_ = 0;                    // of cursors so far: one that has gone never comes back
    std::string name_;                      // of the one asked for
    uint64_t lsn_ = 0;                      // of it; or the first one before a trim
    std::string upload_;                    // the content of a checkpoint
    pb::CheckpointPart part_;               // the last one of it that was sent
    std::unique_ptr<TarInMemory> tar_;
    std::unique_ptr<client::SaveFetch> fetch_;
    uint32_t saved_of_ = 0;  // the member
    Lsn saved_upto_{};       // what a backup has that was begun now: all that is committed
};

}  // namespace raftd::sim
