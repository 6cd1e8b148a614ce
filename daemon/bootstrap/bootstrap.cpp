#include "daemon/bootstrap/bootstrap.h"

#include <algorithm>
#include <cerrno>

#include "base/check.h"
#include "base/features.h"
#include "base/format.h"
#include "conf/units.h"
#include "proto/errors.h"
#include "proto/serialize.h"
#include "snapshot/datadir/data_dir.h"
#include "wal/wal.h"

namespace raftd::daemon {
namespace {

using Stage = pb::JoinResponse;

constexpr Duration kRoundInterval = milliseconds(200), kRoundTimeout = seconds(4);
constexpr const char* kVolumeFile = "joining";
constexpr uint64_t kVolumeFileBytesMax = 1u << 20;

Result<void> check_io(int err, std::string_view action, const std::string& path) {
    if (err == 0) return {};
    return os_error(Errc::io, fmt::format("cannot {} {}", action, path), err);
}

/// Removes the file or directory `path` with its contents, if it exists. Returns 0 or an errno value.
int remove_recursively(io::Files& files, const std::string& path) {
    int ignored = 0;
    for (const std::string& name : files.list(path, ignored))
        if (const int err = remove_recursively(files, path + "/" + name)) return err;
    const int err = files.remove(path).error;
    return err == ENOENT ? 0 : err;
}

std::string format_member_list(const std::vector<conf::MemberSpec>& members) {
    std::vector<std::string> items;
    for (const conf::MemberSpec& member : members)
        items.push_back(member.name + "=" + conf::canonical_address(member.peer));
    return fmt::to_string(fmt::join(items, ","));
}

/// Formats `policy` without rounding, as a value of RAFTD_INITIAL_RETENTION.
std::string format_initial_retention(const state::RetentionPolicy& policy) {
    std::vector<std::string> limits;
    if (policy.age_ms != 0) limits.push_back(fmt::format("age={}ms", policy.age_ms));
    if (policy.bytes != 0) limits.push_back(fmt::format("bytes={}", policy.bytes));
    if (policy.records != 0) limits.push_back(fmt::format("records={}", policy.records));
    return fmt::to_string(fmt::join(limits, ","));
}

/// Returns the error with which a round reports that the bootstrap must continue.
Error keep_waiting(std::string message, std::string hint = {}) {
    return error(Errc::unavailable, std::move(message), std::move(hint));
}

/// `clusters` is a result of find_clusters().
Error describe_conflict(const std::map<std::string, std::string>& clusters) {
    std::vector<std::string> claims;
    for (const auto& [text, name] : clusters) {
        const auto genesis = snapshot::parse_genesis(text);
        claims.push_back(name + " belongs to cluster " + (genesis ? to_hex(genesis->cluster_id) : "unknown"));
    }
    return keep_waiting(
        fmt::format("the members belong to different clusters: {}", fmt::join(claims, ", ")),
        "decide which cluster to keep; save the other with raftctl snapshot save, and then delete its volumes");
}

Error describe_missing_data(const std::string& name) {
    return keep_waiting(fmt::format("RAFTD_RECOVER names {}, but its volume has no data to recover", name),
                        "name the survivor that raftctl why recommends");
}

NodeId find_founder_id(const snapshot::Genesis& genesis, Incarnation incarnation) {
    const auto found = std::ranges::find(genesis.members, incarnation, &snapshot::GenesisMember::incarnation);
    return found == genesis.members.end() ? NodeId{} : found->id;
}

bool has_founder_among(const std::string& genesis_text, const std::vector<conf::MemberSpec>& members) {
    const auto genesis = snapshot::parse_genesis(genesis_text);
    return genesis && std::ranges::any_of(genesis->members, [&](const snapshot::GenesisMember& founder) {
               return std::ranges::any_of(members, [&](const conf::MemberSpec& member) {
                   return conf::is_same_address(member.peer, founder.peer);
               });
           });
}

}  // namespace

Result<bool> is_blank_volume(io::Files& files, const std::string& member_dir) {
    // A killed process may have renamed a file without syncing the directory.
    TRY_VOID(check_io(files.sync_dir(member_dir).error, "sync", member_dir));

    int err = 0;
    const bool is_empty = files.list(member_dir + "/data", err).empty();
    TRY_VOID(check_io(err == ENOENT ? 0 : err, "list", member_dir + "/data"));
    if (is_empty) return true;

    // Durable: the incarnation is used up before the member can vote. If only the data directory were lost later,
    // the file would recreate the same member without its votes and entries.
    TRY_VOID(check_io(remove_recursively(files, member_dir + "/" + kVolumeFile), "remove a file in", member_dir));
    TRY_VOID(check_io(files.sync_dir(member_dir).error, "sync", member_dir));
    return false;
}

Bootstrap::Bootstrap(io::World& world, BootstrapOptions options)
    : world_(world),
      options_(std::move(options)),
      member_list_(format_member_list(options_.initial_members)),
      random_(world.seed),
      waiting_reason_(keep_waiting("looking for the initial members")) {
    CHECK(!options_.initial_members.empty());
    if (options_.survivor) caller_address_ = options_.survivor->peer;
}

Result<void> Bootstrap::start() {
    TRY_VOID(load_volume());
    const std::string& address = options_.listen_address.empty() ? options_.self.peer : options_.listen_address;
    if (const int err = world_.network.listen(io::ConnClass::peer_control, address))
        return os_error(Errc::bad_input, "cannot listen on " + address, err);

    creation_at_ = world_.clock.now() + options_.creation_delay;
    begin_round();
    world_.clock.wake_at(round_deadline_);
    return {};
}

// --- the volume

// The file has the incarnation and the member's name on its first line, followed by the genesis, if any.
Result<void> Bootstrap::load_volume() {
    const std::string path = options_.member_dir + "/" + kVolumeFile;
    std::string text;
    const int err = io::read_file(world_.files, path, kVolumeFileBytesMax, text).error;
    // The incarnation of a new volume is durable before any other member learns of it.
    if (err == ENOENT) {
        incarnation_ = {random_.next(), random_.next()};
        return store_volume({});
    }
    TRY_VOID(check_io(err, "read", path));

    const size_t space = text.find(' '), newline = text.find('\n');
    const std::optional<Uuid> incarnation = parse_uuid(std::string_view(text).substr(0, space));
    if (!incarnation || space > newline || newline == std::string::npos)
        return error(Errc::damaged, path + " is corrupt", "delete the volume, which has no records yet");
    if (const std::string name = text.substr(space + 1, newline - space - 1); name != options_.self.name)
        return error(Errc::conflict,
                     fmt::format("{} belongs to member {}, not {}", options_.member_dir, name, options_.self.name),
                     "give each member its own volume");

    incarnation_ = *incarnation;
    genesis_ = text.substr(newline + 1);
    return {};
}

Result<void> Bootstrap::store_volume(const std::string& genesis) {
    const std::string text = fmt::format("{} {}\n{}", to_hex(incarnation_), options_.self.name, genesis);
    TRY_VOID(check_io(io::write_file_atomically(world_.files, options_.member_dir, kVolumeFile, as_bytes(text)).error,
                      "write a file in", options_.member_dir));
    genesis_ = genesis;
    return {};
}

Result<void> Bootstrap::create_data_dir(const snapshot::Genesis& genesis, NodeId id) {
    // The directory is built under another name and then renamed, so that a crash never leaves an incomplete `data`.
    io::Files& files = world_.files;
    const std::string staging = options_.member_dir + "/data.unfinished";
    TRY_VOID(check_io(remove_recursively(files, staging), "remove", staging));
    TRY_VOID(check_io(files.sync_dir(options_.member_dir).error, "sync", options_.member_dir));

    TRY_VOID(snapshot::create_data_dir(
        files, staging, genesis, {genesis.cluster_id, genesis.cluster_name, id, options_.self.name, incarnation_}));
    TRY_VOID(wal::create_first_segment(files, {.dir = staging + "/wal",
                                               .cluster_id = genesis.cluster_id,
                                               .incarnation = incarnation_,
                                               .base = snapshot::initial_log_base(genesis),
                                               .first_segment_bytes = options_.first_segment_bytes,
                                               .salt_seed = random_.next()}));

    TRY_VOID(check_io(files.rename(staging, options_.member_dir + "/data").error, "rename", staging));
    LogLine(world_.log, LogLevel::info, "joined")("cluster", to_hex(genesis.cluster_id))("member", options_.self.name)(
        "id", raw(id));
    return {};
}

// --- connections

void Bootstrap::handle(io::Event& event) {
    if (result_) return;
    if (const auto* opened = std::get_if<io::Opened>(&event.payload)) on_opened(*opened);
    if (const auto* frame = std::get_if<io::Frame>(&event.payload)) on_frame(*frame);
    if (const auto* closed = std::get_if<io::Closed>(&event.payload)) {
        accepted_.erase(closed->conn);
        if (Query* query = find_query(closed->conn)) fail_query(*query, closed->text());
    }
}

void Bootstrap::on_opened(const io::Opened& opened) {
    if (opened.accepted) accepted_.emplace(opened.conn, world_.clock.now() + kRoundTimeout);

    Query* query = find_query(opened.conn);
    if (query == nullptr) return;

    // With TLS, the certificate must be for the host that was dialed.
    const std::optional<conf::HostPort> address = conf::parse_host_port(query->address);
    if (opened.principal && !(address && is_issued_for(*opened.principal, address->host)))
        return fail_query(*query, "its certificate is for another host");

    pb::JoinRequest request;
    request.set_name(options_.self.name);
    request.set_peer(options_.self.peer);
    request.set_client(options_.self.client);
    proto::set_id(*request.mutable_incarnation(), incarnation_);
    if (cluster_to_join_) proto::set_id(*request.mutable_cluster_id(), *cluster_to_join_);
    for (const conf::MemberSpec& member : options_.initial_members) request.add_initial_names(member.name);
    request.set_is_pinned(options_.cluster_id.has_value());
    request.set_feature_level(feature_level_max());
    const Slice frame = proto::encode_frame(proto::FrameType::join_request, request);
    world_.network.send(opened.conn, {&frame, 1});
}

/// Handles a request on an accepted connection, or stores the response to one of this member's queries.
void Bootstrap::on_frame(const io::Frame& frame) {
    const auto type = static_cast<proto::FrameType>(frame.type);
    // An accepted connection carries one request, and is then closed.
    if (accepted_.erase(frame.conn) != 0) {
        if (type == proto::FrameType::join_request) respond(frame.conn);
        if (type == proto::FrameType::hello) remember_caller(frame);
        return world_.network.close(frame.conn);
    }

    // Any other frame is the response to a query.
    Query* query = find_query(frame.conn);
    if (query == nullptr) return;
    if (pb::HelloReject reject;
        type == proto::FrameType::hello_reject && proto::decode_payload(frame.bytes.view(), reject))
        return fail_query(*query, reject.message());

    pb::JoinResponse response;
    const bool is_decoded =
        type == proto::FrameType::join_response && proto::decode_payload(frame.bytes.view(), response);
    const bool has_known_stage = response.stage() != Stage::UNKNOWN && Stage::Stage_IsValid(response.stage());
    if (!is_decoded || !has_known_stage) return fail_query(*query, "sent an invalid response");

    // Only the member that was asked may respond. After a change in DNS, an address may lead to another container,
    // which may even belong to another cluster.
    if (!conf::is_same_address(response.peer(), query->address) ||
        (!query->name.empty() && response.name() != query->name))
        return fail_query(*query, fmt::format("the address leads to {} at {}", response.name(), response.peer()));
    if (query->name == options_.self.name && proto::get_id(response.incarnation()) != incarnation_)
        return fail_query(*query, "the address leads to another volume with the same member name");

    query->response = std::move(response);
    world_.network.close(std::exchange(query->conn, io::kNoConn));
}

/// Records the address in a Hello if the settings allow the sender's cluster. A Hello comes from a member that expects
/// this volume's predecessor, and that will try again.
void Bootstrap::remember_caller(const io::Frame& frame) {
    pb::Hello hello;
    if (!proto::decode_payload(frame.bytes.view(), hello)) return;
    const bool is_allowed_cluster =
        options_.cluster_id ? options_.cluster_id == proto::get_id(hello.cluster_id()) : !options_.survivor;
    if (is_allowed_cluster && conf::parse_host_port(hello.peer())) caller_address_ = hello.peer();
}

void Bootstrap::respond(io::ConnId conn) {
    pb::JoinResponse response;
    response.set_stage(genesis_.empty() ? Stage::BLANK : Stage::PLEDGED);
    response.set_name(options_.self.name);
    response.set_peer(options_.self.peer);
    proto::set_id(*response.mutable_incarnation(), incarnation_);
    response.set_genesis(genesis_);
    response.set_initial_members(member_list_);
    response.set_initial_retention(format_initial_retention(options_.retention));
    // A volume that may not create a cluster must not help to create one.
    if (!options_.cluster_id && !options_.survivor)
        proto::set_id(*response.mutable_first_member_seen(), first_member_seen_);
    const Slice frame = proto::encode_frame(proto::FrameType::join_response, response);
    world_.network.send(conn, {&frame, 1});
}

Bootstrap::Query* Bootstrap::find_query(io::ConnId conn) {
    const auto found = std::ranges::find(queries_, conn, &Query::conn);
    return found == queries_.end() ? nullptr : &*found;
}

void Bootstrap::fail_query(Query& query, std::string failure) {
    query.failure = std::move(failure);
    world_.network.close(std::exchange(query.conn, io::kNoConn));
}

// --- rounds

void Bootstrap::begin_round() {
    CHECK(queries_.empty());
    const auto ask = [&](const std::string& name, const std::string& address) {
        if (address.empty() || std::ranges::count(queries_, address, &Query::address) != 0) return;
        queries_.push_back({name, address, world_.network.connect(io::ConnClass::peer_control, address)});
    };
    // The volume also asks itself, which tests its own address. A leader's address is used for only one round.
    for (const conf::MemberSpec& member : options_.initial_members) ask(member.name, member.peer);
    ask(options_.self.name, options_.self.peer);
    ask({}, leader_address_.empty() ? caller_address_ : std::exchange(leader_address_, {}));

    round_deadline_ = world_.clock.now() + kRoundTimeout;
}

void Bootstrap::end_turn(Instant now) {
    if (result_) return;
    std::erase_if(accepted_, [&](const auto& entry) {
        if (entry.second <= now) world_.network.close(entry.first);
        return entry.second <= now;
    });

    if (queries_.empty()) {
        if (now >= round_deadline_) begin_round();
    } else if (now >= round_deadline_ || std::ranges::none_of(queries_, &Query::is_pending)) {
        finish_round(now);
    }

    DCHECK(check_invariants());
    if (!result_) world_.clock.wake_at(round_deadline_);
}

/// Sets the result, or else schedules the next round.
void Bootstrap::finish_round(Instant now) {
    for (Query& query : queries_)
        if (query.is_pending()) fail_query(query, "no response");

    const Result<void> outcome = evaluate_round();
    queries_.clear();
    // Only a success or a local disk error ends the bootstrap.
    if (outcome || outcome.error().code == Errc::io) {
        result_ = outcome;
        return;
    }

    set_waiting_reason(outcome.error());
    round_deadline_ = now + kRoundInterval;
}

/// Logs `reason` unless it repeats the previous one.
void Bootstrap::set_waiting_reason(const Error& reason) {
    const bool is_repeated = reason.message == waiting_reason_.message;
    waiting_reason_ = reason;
    if (is_repeated) return;
    const bool has_hint = !reason.hint.empty();
    LogLine line(world_.log, has_hint ? LogLevel::warn : LogLevel::info, "join_waiting");
    line("message", reason.message);
    if (has_hint) line("hint", reason.hint);
}

/// Acts on the responses of a round. Succeeds if it has created the data directory or has set `must_restore_`. Any
/// error other than io is a reason to wait.
Result<void> Bootstrap::evaluate_round() {
    cluster_to_join_.reset();
    if (const auto& first = queries_.front().response) first_member_seen_ = proto::get_id(first->incarnation());

    // The other members could not reach a volume that does not even find itself at its address.
    const Query& own = *std::ranges::find(queries_, options_.self.peer, &Query::address);
    if (!own.response) return keep_waiting(fmt::format("cannot reach this member at {}: {}", own.address, own.failure));

    if (!options_.cluster_id && !options_.survivor) ignore_foreign_response();
    ignore_replaced_clusters();

    // A cluster that has started takes precedence over forming one. If there are two, an operator must choose.
    const auto started = find_clusters(Stage::STARTED);
    if (started.size() > 1) return describe_conflict(started);
    return started.empty() ? form_cluster() : join_started(started.begin()->first);
}

/// Discards the response of the leader or caller unless it is from the cluster in which the initial members run or, if
/// there is none, from a cluster that one of them has founded. An outdated address can lead any cluster to this volume.
void Bootstrap::ignore_foreign_response() {
    Query& query = queries_.back();
    if (!query.name.empty() || !query.response) return;
    std::optional<pb::JoinResponse> response = std::exchange(query.response, std::nullopt);
    const auto started = find_clusters(Stage::STARTED);
    if (started.empty() ? has_founder_among(response->genesis(), options_.initial_members)
                        : started.contains(response->genesis()))
        query.response = std::move(response);
}

/// Discards the responses from a cluster that another responding cluster has replaced. Its members are about to stop.
void Bootstrap::ignore_replaced_clusters() {
    for (const auto& cluster : find_clusters(Stage::STARTED)) {
        const auto successor = snapshot::parse_genesis(cluster.first);
        if (!successor) continue;
        for (Query& query : queries_) {
            if (!query.response || query.response->stage() != Stage::STARTED) continue;
            const auto genesis = snapshot::parse_genesis(query.response->genesis());
            if (genesis && successor->replaces(genesis->cluster_id)) query.response.reset();
        }
    }
}

/// Returns the encoded genesis of each cluster for which a response has `stage`, with the name of one such responder.
std::map<std::string, std::string> Bootstrap::find_clusters(pb::JoinResponse::Stage stage) const {
    std::map<std::string, std::string> clusters;
    for (const Query& query : queries_)
        if (query.response && query.response->stage() == stage)
            clusters.emplace(query.response->genesis(), query.response->name());
    return clusters;
}

/// Stores the pledge to a cluster, unless the settings forbid that cluster, and returns its decoded genesis.
Result<snapshot::Genesis> Bootstrap::pledge(const std::string& genesis_text) {
    TRY(genesis, snapshot::parse_genesis(genesis_text));
    if (options_.cluster_id && genesis.cluster_id != *options_.cluster_id)
        return keep_waiting(fmt::format("the initial members belong to cluster {}, but this volume expects {}",
                                        to_hex(genesis.cluster_id), to_hex(*options_.cluster_id)),
                            "after a recovery or restore, stop the members of the old cluster; otherwise check "
                            "RAFTD_INITIAL_MEMBERS and RAFTD_CLUSTER_ID; if RAFTD_CLUSTER_ID is not set, delete "
                            "this volume, which remembers its previous cluster");
    // As a member of that cluster, the volume would recover it at its next start.
    if (genesis.cluster_id == options_.recover_from) return describe_missing_data(options_.self.name);
    if (genesis_text != genesis_) TRY_VOID(store_volume(genesis_text));
    return genesis;
}

Result<void> Bootstrap::join_started(const std::string& genesis_text) {
    TRY(genesis, pledge(genesis_text));
    // A founder has its ID from the genesis. Any other volume needs an ID from the leader, and asks in the next round.
    if (const NodeId id = find_founder_id(genesis, incarnation_); id != NodeId{}) return create_data_dir(genesis, id);

    cluster_to_join_ = genesis.cluster_id;
    Error reason = keep_waiting("asking for admission to cluster " + to_hex(genesis.cluster_id));
    for (const Query& query : queries_) {
        if (!query.response) continue;
        const pb::JoinResponse& response = *query.response;
        if (response.admitted_id() != 0) return create_data_dir(genesis, NodeId{response.admitted_id()});
        if (response.has_refusal()) reason = keep_waiting(response.refusal().message(), response.refusal().hint());
        if (!response.leader_peer().empty()) leader_address_ = response.leader_peer();
        if (response.leader_peer() == response.peer()) break;  // the leader knows best
    }
    return reason;
}

Error Bootstrap::describe_unreachable() const {
    std::vector<std::string> failures;
    for (const Query& query : queries_)
        if (!query.response) failures.push_back(fmt::format("{} ({})", query.address, query.failure));
    return keep_waiting(fmt::format("waiting for {}", fmt::join(failures, ", ")));
}

/// Fails if this volume has a backup and is asked to found an empty cluster, which cannot start without its pledge.
Result<void> Bootstrap::check_backup_is_not_ignored(const std::string& genesis_text) const {
    if (!options_.has_backup || genesis_text == genesis_) return {};
    TRY(genesis, snapshot::parse_genesis(genesis_text));
    if (find_founder_id(genesis, incarnation_) == NodeId{}) return {};
    return keep_waiting(
        options_.initial_members.front().name + " is creating an empty cluster, but this member has RAFTD_RESTORE",
        "stop all members, delete their volumes, which have no records yet, and set RAFTD_RESTORE everywhere; to keep "
        "the empty cluster instead, unset it");
}

/// Continues a round in which no member of a started cluster has responded. Every decision here needs a response from
/// each initial member, because a silent one may belong to a cluster.
Result<void> Bootstrap::form_cluster() {
    const std::vector<conf::MemberSpec>& initial = options_.initial_members;
    const bool is_initial = std::ranges::count(initial, options_.self.name, &conf::MemberSpec::name) != 0;
    if (!is_initial) return keep_waiting("waiting until an initial member is running in a cluster");

    // Only the initial members take part from here on, and they must agree on who they are.
    queries_.resize(initial.size());
    for (const Query& query : queries_)
        if (query.response && query.response->initial_members() != member_list_)
            return keep_waiting(fmt::format("{} has the initial members {}, but this member has {}", query.name,
                                            query.response->initial_members(), member_list_),
                                "set the same RAFTD_INITIAL_MEMBERS everywhere");

    // If any of them has pledged itself to a cluster, this volume follows. Pledging needs no complete round.
    const auto pledged = find_clusters(Stage::PLEDGED);
    if (pledged.size() > 1) return describe_conflict(pledged);
    std::optional<snapshot::Genesis> genesis;
    if (!pledged.empty()) {
        TRY_VOID(check_backup_is_not_ignored(pledged.begin()->first));
        TRY(parsed, pledge(pledged.begin()->first));
        genesis = std::move(parsed);
    }

    if (!std::ranges::all_of(queries_, [](const Query& query) { return query.response.has_value(); }))
        return describe_unreachable();
    if (!genesis) return create_genesis();

    // The cluster may start only after every initial member has pledged itself, which rules out a second cluster.
    const std::string cluster = to_hex(genesis->cluster_id);
    if (!find_clusters(Stage::BLANK).empty())
        return keep_waiting("waiting until all initial members have recorded cluster " + cluster);
    if (const NodeId id = find_founder_id(*genesis, incarnation_); id != NodeId{}) return create_data_dir(*genesis, id);

    // This volume replaces one of the founders, and joins once the others have started the cluster.
    const bool has_founder = std::ranges::any_of(queries_, [&](const Query& query) {
        return find_founder_id(*genesis, proto::get_id(query.response->incarnation())) != NodeId{};
    });
    if (has_founder) return keep_waiting("waiting until cluster " + cluster + " has started");
    return keep_waiting("all initial members have lost their data of cluster " + cluster,
                        "recover another member or restore a backup; to start an empty cluster instead, stop all "
                        "members and delete all volumes");
}

/// Continues a round in which all initial members are blank.
Result<void> Bootstrap::create_genesis() {
    // A volume that expects an existing or a recovered cluster never creates one.
    if (options_.cluster_id)
        return keep_waiting("no initial member has data of cluster " + to_hex(*options_.cluster_id),
                            "recover another member or restore a backup; to start an empty cluster instead, unset "
                            "RAFTD_CLUSTER_ID and delete the volumes");
    if (options_.recover_from) return describe_missing_data(options_.self.name);
    if (options_.survivor)
        return keep_waiting("waiting until " + options_.survivor->name + " has recovered the cluster",
                            "check RAFTD_RECOVER; if that member is not at its default address, add it to "
                            "RAFTD_INITIAL_MEMBERS");

    // Only the first initial member creates the cluster, and only in a round that began after the creation delay. A
    // round's deadline is its start plus kRoundTimeout.
    if (queries_.front().name != options_.self.name)
        return keep_waiting("waiting until " + queries_.front().name + " has created the cluster");
    if (round_deadline_ < creation_at_ + kRoundTimeout)
        return keep_waiting("listening for members of an existing cluster");

    snapshot::Genesis genesis;
    genesis.cluster_id = {random_.next(), random_.next()};
    genesis.cluster_name = options_.cluster_name;
    genesis.feature_level = feature_level_max();
    for (const conf::MemberSpec& member : options_.initial_members) {
        const pb::JoinResponse& response = *queries_[genesis.members.size()].response;
        // A member that has not seen this volume yet may be about to receive a genesis from its predecessor.
        if (proto::get_id(response.first_member_seen()) != incarnation_)
            return keep_waiting("waiting until " + member.name + " has found this member");
        genesis.members.push_back({NodeId{genesis.members.size() + 1}, member.name, member.peer, member.client,
                                   proto::get_id(response.incarnation())});
    }

    // With a backup, the caller restores a cluster instead.
    must_restore_ = options_.has_backup;
    if (must_restore_) return {};

    const std::string retention = format_initial_retention(options_.retention);
    for (const Query& query : queries_)
        if (query.response->initial_retention() != retention)
            return keep_waiting(fmt::format("{} has the initial retention `{}`, but this member has `{}`", query.name,
                                            query.response->initial_retention(), retention),
                                "set the same RAFTD_INITIAL_RETENTION everywhere");

    // Storing the genesis is this volume's pledge. The others follow when they see it in a response.
    genesis.retention = options_.retention;
    TRY_VOID(store_volume(snapshot::encode_genesis(genesis)));
    return keep_waiting("waiting until all initial members have recorded cluster " + to_hex(genesis.cluster_id));
}

bool Bootstrap::check_invariants() const {
    for (const Query& query : queries_) CHECK_IMPLIES(query.is_pending(), !query.response && query.failure.empty());
    CHECK_IMPLIES(cluster_to_join_, !genesis_.empty());
    CHECK_IMPLIES(result_, queries_.empty());
    CHECK_IMPLIES(must_restore_, options_.has_backup && result_ && *result_);
    return true;
}

}  // namespace raftd::daemon
