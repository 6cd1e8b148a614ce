// Gives a blank volume a data directory, by forming a cluster with the other initial members or by joining theirs.
// `raftctl run` and the simulator run this protocol before they start a member. Loop thread only.
//
// Guarantee: unless every initial member has lost its volume, at most one cluster ever starts. A cluster starts only
// after a volume of each initial member has pledged itself to that cluster, and a volume changes its pledge only in
// favor of a cluster that has already started. A restored cluster starts earlier, with only the first member, and the
// guarantee holds once another initial member has found it. See docs/internals/design.md#bootstrap, and
// daemon/requests/join_service.h for the side of the running members.
#pragma once

#include <map>
#include <optional>
#include <string>
#include <vector>

#include "base/random.h"
#include "base/result.h"
#include "conf/settings.h"
#include "io/world.h"
#include "proto/control.pb.h"
#include "snapshot/genesis.h"

namespace raftd::daemon {

/// The inputs of a Bootstrap. Of each MemberSpec, only `name`, `peer` and `client` are used.
struct BootstrapOptions {
    std::string member_dir;    // an existing directory, in which `data` is created
    std::string cluster_name;  // used if this volume creates the cluster
    conf::MemberSpec self;
    /// The initial members, in the same order everywhere. Only the first may create a cluster. Must not be empty.
    /// Names and addresses must be unique, and an element with the name of `self` must have its addresses.
    std::vector<conf::MemberSpec> initial_members;
    std::string listen_address;           // the address to bind instead of `self.peer`, if any
    std::optional<ClusterId> cluster_id;  // if set, no cluster is created and no other cluster is joined
    /// The member that was told to recover its volume. If set, no cluster is created, and `peer` is also asked.
    std::optional<conf::MemberSpec> survivor;
    std::optional<ClusterId> recover_from;  // set only if `self` is the survivor; that cluster is not joined
    bool has_backup = false;                // the caller restores a backup instead of creating an empty cluster
    /// The default retention policy of an empty cluster, which is created only if all initial members have the same.
    state::RetentionPolicy retention{};
    /// How long the volume listens before it creates a cluster, so that a member of an existing one can dial it first.
    Duration creation_delay{};
    uint64_t first_segment_bytes = 2u << 20;
};

/// Returns true if `member_dir` has no data directory or an empty one, so that a Bootstrap must run. Otherwise removes
/// the remains of a finished Bootstrap. Call this before each start of the member. Blocks. Errors: io.
Result<bool> is_blank_volume(io::Files& files, const std::string& member_dir);

/// The protocol of one blank volume. The volume asks the initial members for their stage in rounds, and responds to the
/// same question on its peer address.
///
///     blank ----> pledged ----> finished
///
/// A *blank* volume has only a random incarnation. A *pledged* volume has also stored the genesis of a cluster. A
/// *finished* volume has a data directory, either as a member of that genesis or with an ID from the cluster's leader.
/// Each stage is durable before it is reported. File operations block the loop, which has no other work.
///
/// Invariants, which check_invariants() verifies after each turn:
/// - A query has an outcome only after its connection has been closed.
/// - The volume asks for admission only after it has pledged itself.
/// - No round is in progress once there is a result, and only a success with a backup calls for a restore.
class Bootstrap final : public io::Handler {
public:
    /// Requires: is_blank_volume() has returned true.
    Bootstrap(io::World& world, BootstrapOptions options);

    /// Loads or creates the volume's incarnation, starts listening and begins the first round. Errors: conflict if
    /// the volume was first used with another member name; bad_input if the address cannot be used; damaged; io.
    Result<void> start();
    void handle(io::Event& event) override;
    void end_turn(Instant now) override;

    /// Returns a success once the data directory is complete, an io error if it cannot be written, and std::nullopt
    /// until then. The caller must then close the listener, call is_blank_volume() and start the member.
    const std::optional<Result<void>>& result() const { return result_; }
    /// Returns true if the bootstrap has succeeded without a data directory, because this volume must create the
    /// cluster and BootstrapOptions::has_backup is set. The caller must then restore a cluster of one.
    bool must_restore() const { return must_restore_; }
    /// Returns why the last round did not finish the bootstrap, with a hint if an operator may have to act. Each
    /// change is logged as `join_waiting`.
    const Error& waiting_reason() const { return waiting_reason_; }

    /// Asserts the invariants in the class comment, and returns true.
    bool check_invariants() const;

private:
    /// The request of the current round to one address.
    struct Query {
        std::string name;  // empty for a leader or caller that is not an initial member
        std::string address;
        io::ConnId conn = io::kNoConn;  // kNoConn once `response` or `failure` is set
        std::optional<pb::JoinResponse> response{};
        std::string failure{};

        bool is_pending() const { return conn != io::kNoConn; }
    };

    Result<void> load_volume();
    Result<void> store_volume(const std::string& genesis);
    Result<void> create_data_dir(const snapshot::Genesis& genesis, NodeId id);

    void on_opened(const io::Opened& opened);
    void on_frame(const io::Frame& frame);
    void remember_caller(const io::Frame& frame);
    void respond(io::ConnId conn);
    Query* find_query(io::ConnId conn);
    void fail_query(Query& query, std::string failure);

    void begin_round();
    void finish_round(Instant now);
    void set_waiting_reason(const Error& reason);
    Result<void> evaluate_round();
    void ignore_foreign_response();
    void ignore_replaced_clusters();
    Result<void> join_started(const std::string& genesis_text);
    Result<void> check_backup_is_not_ignored(const std::string& genesis_text) const;
    Result<void> form_cluster();
    Result<void> create_genesis();
    Result<snapshot::Genesis> pledge(const std::string& genesis_text);
    std::map<std::string, std::string> find_clusters(pb::JoinResponse::Stage stage) const;
    Error describe_unreachable() const;

    io::World& world_;
    const BootstrapOptions options_;
    const std::string member_list_;  // the initial members as text, which all of them must agree on
    Random random_;

    // Durable in the file `joining`.
    Incarnation incarnation_;
    std::string genesis_;  // the encoded genesis to which the volume is pledged; empty while it is blank

    /// The incarnation of the first initial member, as of the last round that reached it.
    Incarnation first_member_seen_;
    /// Set if the last round found exactly one started cluster, so that this round may ask for admission.
    std::optional<ClusterId> cluster_to_join_;
    std::string leader_address_;  // from the last round, if known
    /// The last member that has dialed this volume from a cluster that the settings allow, or else the survivor. It
    /// leads to the cluster even if no initial member does.
    std::string caller_address_;
    Instant creation_at_{};  // only a round that begins at this time or later may create a cluster
    /// The initial members in order, then this volume unless it is among them, then possibly the leader or the caller.
    /// Empty between rounds.
    std::vector<Query> queries_;
    Instant round_deadline_ = kNever;         // when the round times out or, between rounds, when the next one begins
    std::map<io::ConnId, Instant> accepted_;  // connections that have not sent their request, with their deadlines
    Error waiting_reason_;
    std::optional<Result<void>> result_;
    bool must_restore_ = false;
};

}  // namespace raftd::daemon
