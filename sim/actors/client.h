// A simulated client process that runs the real client::Session.
#pragma once

#include <deque>
#include <memory>
#include <vector>

#include "client/session/session.h"
#include "sim/actors/atomic_appends.h"
#include "sim/actors/context.h"
#include "sim/actors/topic_reader.h"
#include "sim/checks/client_oracle.h"
#include "sim/world/machine.h"

namespace raftd::sim {

/// The workload of one simulated client.
struct ClientLoad {
    double appends_per_second = 4;
    uint32_t window = 8;      // maximum number of batches in flight
    uint32_t batch_max = 4;   // maximum records per batch
    uint32_t bytes_max = 64;  // maximum record size
    double reads_per_second = 0.5;
    bool follow = true;                    // whether the client tails the log
    Duration tail_lifetime = seconds(10);  // mean time until the tail is reopened
    Duration timeout = seconds(10);
    double producer_chance = 0.7;  // probability that a session is an idempotent producer
    std::string producer{};        // producer name; empty for an anonymous producer
    bool has_unique_name = false;  // no other client uses this producer name
    /// If true, the client restarts repeatedly, with or without its producer name, so that the name is
    /// evicted and later reopened.
    bool restarts_often = false;
    bool expects_corruption = false;  // if true, a tail may fail with Errc::damaged
    bool is_incompressible = false;
    bool has_uneven_sizes = false;  // the records are much smaller than `bytes_max` for some periods
    bool has_slow_tails = false;    // a tail sometimes leaves its records unread for seconds
    uint32_t topics = 0;            // the number of topic names to use; requires InvariantChecker::topics unless 0
    bool has_keys = false;          // most batches have records with keys; requires `topics`
    AtomicLoad atomic{};
};

/// A client process that appends records, tails the log and makes linearizable reads. It reports every result
/// to a ClientOracle.
class SimClient : public io::Handler, public SimActor {
public:
    /// Creates client `number` (counting from 1) on host 100 + `number`. `names` are the members, whose
    /// client addresses are NAME:7002. The client does not run until start() is called.
    SimClient(SimContext& context, ClientOracle& oracle, uint32_t number, std::vector<std::string> names,
              const ClientLoad& load);

    /// Sets the member names that reads choose from, and the addresses that the next start() connects to.
    void set_members(std::vector<std::string> names, std::vector<std::string> addresses);
    /// Starts a new client process with a new session.
    void start();
    /// Kills the client process. The outcome of its pending appends becomes unknown.
    void kill();
    /// Suspends or resumes the client process, like SIGSTOP and SIGCONT.
    void set_paused(bool paused);
    bool is_running() const { return session_ != nullptr; }
    /// Performs a scheduled restart, for example after the client's producer was fenced or evicted.
    void fire(uint32_t kind, uint64_t data) override;
    /// Enables or disables new appends and new tails of topics. Pending appends still complete.
    void set_appending(bool on);
    /// Returns the number of appends that have no outcome yet.
    size_t outstanding() const { return window_.size(); }
    /// Returns true if the session is an idempotent producer, which can resend appends to another member.
    bool is_idempotent() const { return is_running() && session_->appender().producer().id() != 0; }
    /// Returns the number of acknowledged appends (batches, not records) over all restarts.
    uint64_t acked() const { return acked_; }
    /// Throws Violation if pending appends have made no progress for more than twice the client's timeout. Does
    /// nothing while the client is paused.
    void check_deadline(Instant now) const;
    /// Throws Violation if a tail of a topic has stalled. Requires that the cluster has been idle for a while.
    void check_caught_up() const {
        if (topic_reader_) topic_reader_->check_caught_up();
    }
    /// The position of a tail that follows the log.
    struct FollowPosition {
        Lsn next{};  // the next record that the tail must return
        Instant opened_at{};
        bool operator==(const FollowPosition&) const = default;
    };
    /// Returns the position of the tail that follows the log, if the client is running, the tail may use any member,
    /// and the session knows all of `addresses`.
    std::optional<FollowPosition> follow_position(const std::vector<std::string>& addresses) const;
    uint32_t number() const { return number_; }

    /// Submits a one-record append to test liveness, unless an earlier probe is still pending.
    void probe();
    uint64_t probes_acked() const { return probes_acked_; }
    /// Starts following the log at `first`, with one tail that may use any member. Requires a load without `follow`.
    void follow_from(Lsn first);
    /// Starts reading the whole log from the member `name`, and retries until the read succeeds. If the load has
    /// topics, first reads one entire topic from that member, or every topic if the run has a RetentionChecker.
    void read_all(const std::string& name);
    /// Returns the last LSN that read_all() has read or rightly skipped, or -1 if the read has not completed.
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
    bool submit(bool is_probe);
    bool submit_atomic();
    void on_submitted(uint32_t count, bool is_probe);
    client::EncodedBatch make_topic_batch(std::span<const ByteView> records, bool has_keys);
    void collect_outcomes();
    /// Records the outcome of the oldest pending append in the run's history.
    void record_outcome(History::Outcome outcome, Lsn first = {});
    void on_committed(const PendingAppend& append, const client::AppendReceipt& result);
    void check_producer();
    void check_record_count(const ProducerInfo& info);
    void run_tail(Instant now);
    void open_tail(Instant now);
    void close_tail();
    void run_read(Instant now);
    bool open_topic_read(Instant now);
    bool open_full_topic_read(Instant now);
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
    std::optional<TopicReader> topic_reader_;  // uses session_
    std::string topic_;                        // topic of the most recent append
    std::deque<PendingAppend> window_;
    std::vector<std::byte> scratch_;
    uint64_t seq_ = 0, acked_ = 0, probes_acked_ = 0;
    bool appending_ = true, probe_pending_ = false;
    bool restart_pending_ = false;
    bool is_named_ = false, has_seen_producer_ = false;
    uint64_t producer_id_ = 0;  // assigned to the current session
    uint32_t producer_epoch_ = 0;
    // The records acknowledged and sent under the client's producer name, over all restarts.
    uint64_t named_acked_ = 0, named_sent_ = 0, named_id_ = 0;
    bool had_producer_ = false;  // if true, a new producer ID means that the old one was evicted
    Lsn last_committed_{};       // the last LSN that this session committed
    Instant next_append_{}, next_read_{}, tail_until_{}, next_topic_read_{};
    Instant last_outcome_at_{};  // when the current wait for an outcome began
    std::optional<client::TailId> tail_, read_, full_read_;
    uint32_t size_shift_ = 0;  // divides the maximum record size by a power of two
    Lsn tail_next_{1}, read_lsn_{};
    Lsn tail_start_{}, tail_gapless_{};  // tail_next_ and the gapless LSN when tail_ was opened
    Instant tail_resumes_at_{};
    bool tail_allows_gaps_ = false, has_met_gap_ = false;
    std::optional<Instant> tail_opened_at_;  // empty if tail_ is slow or tied to a member
    bool read_seen_ = false;
    std::string full_read_member_;
    std::vector<std::string> unread_topics_;  // topic_reader_ is reading the last of them
    bool has_full_topic_read_ = false;
    int64_t full_read_end_ = -1;
    Lsn full_read_next_{};  // 0 before the first record
};

}  // namespace raftd::sim
