// A simulated client process around the real client/session: appends at a rate, follows the log, makes
// linearizable reads, and tells the ledger all that it hears. Killing it loses its window: those appends have
// an unknown outcome.
#pragma once

#include <deque>
#include <memory>
#include <vector>

#include "client/session.h"
#include "sim/actors/context.h"
#include "sim/checks/client_oracle.h"
#include "sim/world/machine.h"

namespace raftd::sim {

struct ClientLoad {
    double appends_per_second = 4;
    uint32_t window = 8;      // batches not yet answered
    uint32_t batch_max = 4;   // records
    uint32_t bytes_max = 64;  // of a record
    double reads_per_second = 0.5;
    bool follow = true;                    // tails the log
    Duration tail_lifetime = seconds(10);  // then it goes on elsewhere
    Duration timeout = seconds(10);
    double producer_chance = 0.7;  // chance that a start of the client registers as a producer
    std::string producer{};        // name of it; empty: one of this session alone
    bool has_unique_name = false;  // no other client has it
    /// Starts again and again, now under its name, now without: so the name is forgotten meanwhile, and
    /// returns.
    bool restarts_often = false;
    bool expects_corruption = false;  // members and frames may be damaged: a tail may end with that
    bool is_incompressible = false;
};

class SimClient : public io::Handler, public SimActor {
public:
    /// `number` from 1; host is 100 + number. `names`: of the members, whose client addresses are NAME:7002.
    SimClient(SimContext& context, ClientOracle& oracle, uint32_t number, std::vector<std::string> names,
              const ClientLoad& load);

    /// The members from now on: whom it asks by name, and where its next start looks for them.
    void set_members(std::vector<std::string> names, std::vector<std::string> addresses);
    void start();
    void kill();
    void set_paused(bool paused);
    bool is_running() const { return session_ != nullptr; }
    /// Kind 0: its producer was taken away or forgotten, so it starts again, as a program would that is run
    /// again.
    void fire(uint32_t kind, uint64_t data) override;
    /// Sends nothing more from now on; still waits for what is open.
    void set_appending(bool on) { appending_ = on; }
    size_t outstanding() const { return window_.size(); }
    /// Its appends have numbers: it leaves a silent member for another one.
    bool is_idempotent() const { return is_running() && session_->appender().producer().id() != 0; }
    uint64_t acked() const { return acked_; }
    /// Throws when an append has waited for longer than its time-out allows. Not called while paused.
    void check_deadline(Instant now) const;
    uint32_t number() const { return number_; }

    /// One append now, unless one is under way. For the liveness phase.
    void probe();
    uint64_t probes_acked() const { return probes_acked_; }
    /// Reads the whole log from one member; `full_read_end` is the last LSN, -1 until it has ended well.
    void read_all(const std::string& name);
    int64_t full_read_end() const { return full_read_end_; }

    void handle(io::Event& event) override;
    void end_turn(Instant now) override;

private:
    struct PendingAppend {
        RecordId first;
        uint32_t count;
        Lsn lsn_min;
        bool is_probe;
    };
    bool submit(Instant now, bool is_probe);
    void collect_outcomes();
    /// The run's history, about the oldest open append.
    void record_outcome(History::Outcome outcome, Lsn first = {});
    void on_committed(const PendingAppend& append, const client::AppendResult& result);
    void check_producer();
    void check_record_count(const client::ProducerInfo& info);
    void run_tail(Instant now);
    void run_read(Instant now);
    void run_full_read();
    Duration random_interval(double per_second);
    const std::string& random_member_name();

    ClientOracle& oracle_;
    uint32_t number_;
    std::vector<std::string> names_, addresses_;
    ClientLoad load_;
    Random random_;
    SimStorage storage_;
    DiskModel disk_;
    ClockModel clock_;
    std::unique_ptr<Machine> machine_;
    std::unique_ptr<client::Session> session_;
    std::deque<PendingAppend> window_;
    std::vector<std::byte> scratch_;
    uint64_t seq_ = 0, acked_ = 0, probes_acked_ = 0;
    bool appending_ = true, probe_pending_ = false;
    bool restart_pending_ = false;  // it is to start again
    bool is_named_ = false, has_seen_producer_ = false;
    uint64_t producer_id_ = 0;  // of this session
    uint32_t producer_epoch_ = 0;
    // Records under its own name, over all its lives: those that were acknowledged, and all that may have
    // landed.
    uint64_t named_acked_ = 0, named_sent_ = 0, named_id_ = 0;
    bool had_producer_ = false;  // another id from here on: the first one was forgotten
    Lsn last_committed_{};       // by this session
    Instant next_append_{}, next_read_{}, tail_until_{};
    Instant last_outcome_at_{};  // since when nothing was, of what waits
    std::optional<client::TailId> tail_, read_, full_read_;
    Lsn tail_next_{1}, read_lsn_{};
    bool read_seen_ = false;
    std::string full_read_member_;
    int64_t full_read_end_ = -1, full_read_lsn_ = 0;
};

}  // namespace raftd::sim
