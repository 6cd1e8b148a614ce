// An operator who keeps the log small, and makes backups of it: trims, standing policy, cursors with and
// without a hold, checkpoints, backups, one thing after another over all that happens to the members. The
// answers are compared with Truth: no record goes that an acknowledged hold keeps, and the saved history is
// the committed one.
#pragma once

#include <map>
#include <memory>
#include <string>

#include "sim/actors/cluster.h"
#include "sim/actors/control_client.h"
#include "sim/actors/memory_backup_sink.h"
#include "sim/actors/schedule.h"

namespace raftd::sim {

class LogOperator : public SimActor {
public:
    LogOperator(SimContext& context, Cluster& cluster, uint32_t host);

    /// Unless it is busy, draws something to do from the event's seed, and notes there what it is.
    void start_operation(Schedule::Event& event);
    void stop() { is_stopped_ = true; }

    void fire(uint32_t kind, uint64_t data) override;

private:
    enum class Phase : uint8_t {
        idle,
        query,
        trim,
        policy,
        hold,
        upload,
        snapshot,
        begin_backup,
        fetch_backup
    };

    void on_response(const pb::Response& response);
    void choose_operation(const pb::RetentionInfo& retention);
    void send(Phase phase, pb::Request request);
    void change_cursor(const pb::RetentionInfo& retention);
    void put_checkpoint(const pb::RetentionInfo& retention);
    void put_checkpoint_part(uint64_t offset);
    void on_upload_response(const pb::Response& response);
    void start_backup();
    void on_backup_response(const pb::Response& response);
    void fetch_next_part();
    void check_backup();
    void check_holds() const;
    void finish();

    Cluster& cluster_;
    Random random_{0};
    ControlClient client_;
    Schedule::Event* event_ = nullptr;
    bool is_stopped_ = false, ticking_ = false;
    Phase phase_ = Phase::idle;
    Instant deadline_{};

    std::map<std::string, uint64_t> holds_;  // LSNs of holds that are there for certain
    uint64_t cursor_count_ = 0;              // of cursors so far: one that has gone never comes back
    std::string cursor_name_;                // of the one asked for
    uint64_t lsn_ = 0;                       // of it; or the first one before a trim
    std::string upload_;                     // the content of a checkpoint
    pb::CheckpointChunk part_;               // the last one of it that was sent
    std::unique_ptr<MemoryBackupSink> tar_;
    std::unique_ptr<client::BackupFetcher> fetch_;
    uint32_t backup_member_ = 0;  // the member
    Lsn backup_lsn_min_{};        // what a backup has that was begun now: all that is committed
};

}  // namespace raftd::sim
