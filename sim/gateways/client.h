// The simulated clients of gateways. They retry, give up and reconnect as real clients do, and report what they observe
// to a GatewayChecker. A client learns about gateways only from its bootstrap list and from responses.
//
// Read next: kafka_client.h, and the files that define the factory functions below.
#pragma once

#include "sim/gateways/checker.h"

namespace raftd::sim {

class GatewayClient;
class KeyRequests;

/// A group member's claim to partitions.
struct Ownership {
    uint32_t partitions = 0;  // a bit for each index into kKafkaPartitions
    Instant valid_until{};    // until then, no timeout of the member can have expired at any coordinator
    std::string token = {};   // with which the member joined; its revocation ends the claim
    std::string description = {};
};

/// What the clients of a run share.
struct ClientContext {
    SimContext& sim;
    GatewayFleet& fleet;
    GatewayChecker& checker;
    const double rate_spread;  // gateways' clocks run at most this much faster than virtual time
    /// While true, clients also do what would delay their progress: they restart, go idle and run long jobs.
    bool is_erratic = true;
    std::map<uint32_t, std::string> secrets = {};  // the newest token of each client; empty in a run without TLS
    std::map<uint32_t, Ownership> owners = {};     // by client; all consumers are in one group
    uint64_t joins = 0;                            // the number of JoinGroup requests
    /// When the record that the group last processed was created, by index into kKafkaPartitions.
    std::map<size_t, Instant> consumed = {};
};

/// A client process, which runs after each delivery and at short intervals.
class GatewayClient : public SimActor {
public:
    /// Creates client `number`, counting from 1, and starts it.
    GatewayClient(ClientContext& context, uint32_t number, std::string_view kind);

    uint32_t host() const { return 300 + number_; }
    /// Kills the process, and starts a new one after `downtime`.
    void restart(Duration downtime);
    /// Suspends the process for `duration`.
    void pause(Duration duration) { resume_at_ = kernel_.now() + duration; }
    /// Ends a pause or a downtime.
    void resume() { resume_at_ = kernel_.now(); }
    /// Returns an empty string if each of the client's activities has completed work that began after `since`.
    /// Otherwise describes an activity that has not.
    std::string describe_stall(Instant since) const;

    void fire(uint32_t, uint64_t) override;

protected:
    /// Handles what has arrived or timed out, and sends the next requests.
    virtual void run() = 0;
    /// Closes all connections and discards the state of the process.
    virtual void reset() = 0;

    Instant now() const { return kernel_.now(); }
    Duration random_time(Duration low, Duration high) { return low + random_below(random_, high - low); }
    std::shared_ptr<GatewayConnection> connect(const std::string& gateway);
    /// Returns the host name of the next gateway in the bootstrap list.
    std::string bootstrap_gateway();
    /// Returns the secret with which new connections authenticate, or an empty string in a run without tokens.
    const std::string& token();
    /// Checks an authentication error for a request from `sent_at`. The client then switches to its newest token, but
    /// may first try the old one elsewhere.
    void on_token_refused(const std::string& secret, uint32_t gateway, Instant sent_at);
    std::string create_record(bool is_idempotent);
    /// Records that `activity` has completed work that began at `began_at`.
    void on_progress(const std::string& activity, Instant began_at) {
        progress_[activity] = std::max(progress_[activity], began_at);
    }
    /// Traces an error, and keeps it for describe_stall().
    void on_error(std::string description);
    void trace(std::string_view text) { trace_.print(now(), name_, text); }

    ClientContext& context_;
    GatewayChecker& checker_;
    const uint32_t number_;
    const std::string name_;
    Random random_;
    const Duration request_timeout_;

private:
    std::map<std::string, Instant> progress_;  // by activity
    std::string token_, last_error_ = "none";
    Instant resume_at_{};
    size_t bootstrap_count_ = 0;
};

/// How a Kafka producer handles sequence numbers.
enum class ProducerKind : uint8_t {
    plain,       // has none
    librdkafka,  // pipelines batches, and starts a new epoch after it gives up or gets UNKNOWN_PRODUCER_ID
    kafkajs,     // reuses the sequence number of a failed batch, and does not handle UNKNOWN_PRODUCER_ID
};
/// Returns a producer for all of kKafkaPartitions. If `is_short_lived`, it restarts often, which causes evictions.
std::unique_ptr<GatewayClient> make_kafka_producer(ClientContext& context, uint32_t number, ProducerKind kind,
                                                   bool is_short_lived);
/// Returns a member of the group that consumes kKafkaPartitions.
std::unique_ptr<GatewayClient> make_kafka_consumer(ClientContext& context, uint32_t number, bool is_static);
/// Returns a client that pipelines commits without being a member of their group.
std::unique_ptr<GatewayClient> make_kafka_committer(ClientContext& context, uint32_t number);
/// Returns a client that sends the requests of admin tools for a topic and a group of its own.
std::unique_ptr<GatewayClient> make_kafka_admin(ClientContext& context, uint32_t number);
/// Returns a client that appends to `topic`. If `is_sequenced`, it opens a producer and retries its batches.
std::unique_ptr<GatewayClient> make_http_appender(ClientContext& context, uint32_t number, std::string topic,
                                                  bool is_sequenced);
/// Returns a client that sends the appends of several producers in one request. It appends to both topics without a
/// condition, and to a topic of its own with conditions.
std::unique_ptr<GatewayClient> make_http_list_appender(ClientContext& context, uint32_t number, std::string kept_topic,
                                                       std::string recreated_topic);
/// Returns a client that uploads JSON lines whose topic changes among `topics`.
std::unique_ptr<GatewayClient> make_http_uploader(ClientContext& context, uint32_t number,
                                                  std::vector<std::string> topics);
/// Returns a client that sends the appends and reads of `requests`, and reports to their checker. If `is_limited`, its
/// token must have kLimitedPermissions.
std::unique_ptr<GatewayClient> make_http_key_client(ClientContext& context, uint32_t number, KeyRequests& requests,
                                                    bool is_limited);
/// Returns a client that follows `topic`.
std::unique_ptr<GatewayClient> make_http_reader(ClientContext& context, uint32_t number, std::string topic);

}  // namespace raftd::sim
