#include "daemon/requests/status_requests.h"

#include "base/format.h"
#include "base/uuid.h"
#include "proto/control.pb.h"
#include "proto/serialize.h"

namespace raftd::daemon {
namespace {

constexpr Duration kDiskSampleInterval = seconds(1);

/// Returns DiskSample::exempt_bytes.
uint64_t exempt_bytes(const state::State& state, const LogReader& reader) {
    uint64_t bytes = 0;
    for (const snapshot::ArchiveInfo& file : reader.kept_files()) {
        if (file.end.lsn_next > state.trim_point()) break;
        bytes += file.file_bytes;
    }
    return bytes;
}

/// Returns DiskSample::bytes_until_limit for a log whose retained records have the size `record_bytes`.
std::optional<uint64_t> bytes_until_limit(const state::State& state, uint64_t record_bytes) {
    const state::RetentionPolicy& policy = state.retention().policy();
    const uint64_t count = state.point().lsn_next - state.trim_point();
    uint64_t limit = policy.bytes != 0 ? policy.bytes : UINT64_MAX;

    // Convert a limit on the number of records into bytes, using their mean size.
    if (policy.records != 0 && count != 0) {
        if (count >= policy.records) return 0;
        const uint64_t mean_bytes = record_bytes / count + 1;
        if (policy.records < limit / mean_bytes) limit = policy.records * mean_bytes;
    }

    if (limit == UINT64_MAX) return std::nullopt;
    return limit - std::min(limit, record_bytes);
}

/// Returns DiskSample::seconds_until_limit. The age of the log is measured from the start of its oldest archive, so it
/// does not fall below the limit when the policy trims that archive.
std::optional<double> seconds_until_limit(const state::State& state) {
    const uint64_t age_max_ms = state.retention().policy().age_ms;
    if (age_max_ms == 0) return std::nullopt;

    // Cleaning discards the marks of the oldest records, so their age is unknown.
    if (state.gapless_lsn() != state.trim_point()) return 0;

    const state::ArchiveBounds& archives = state.archives();
    const LogTime end = state.point().timestamp_ms;
    LogTime start = archives.find_mark(state.retention().trim_index(archives)).timestamp_ms;
    // The first archive of a cluster has no start time, so its end time is used instead.
    if (start == LogTime{}) start = archives.marks().size() > 1 ? archives.marks()[1].timestamp_ms : end;

    const uint64_t age_ms = raw(end) - raw(start);
    return static_cast<double>(age_max_ms - std::min(age_max_ms, age_ms)) / 1000;
}

/// Returns DiskSample::limits. Visits each topic once, unless no limit can be in force.
PartitionLimits survey_limits(const state::State& state) {
    PartitionLimits limits{.other_bytes = static_cast<double>(state.archives().record_bytes_total())};
    if (!state.has_plan() || state.topic_retention().is_paused()) return limits;

    limits.held_bytes = static_cast<double>(held_record_bytes(state));
    state.topics().visit({}, [&](const state::NamedTopic& topic) {
        const uint64_t limit = topic.details.policy.bytes_max;
        if (limit == 0) return;
        const uint64_t live_bytes = state.estimate_live_bytes(topic);
        limits.sum_bytes += static_cast<double>(limit);
        limits.missing_bytes += static_cast<double>(limit - std::min(limit, live_bytes));
        limits.other_bytes -= static_cast<double>(topic.details.bytes);
    });
    return limits;
}

const char* role_text(const raft::Status& view, NodeId self) {
    if (view.role == raft::Role::leader) return "leader";  // even if it is configured as a learner
    for (const Member& member : view.membership.members.current)
        if (member.id == self && member.learner) return "learner";
    return view.role == raft::Role::follower ? "follower" : "candidate";
}

const char* mode_text(raft::FollowerMode mode) {
    switch (mode) {
        case raft::FollowerMode::probe: return "probe";
        case raft::FollowerMode::stream: return "stream";
        case raft::FollowerMode::snapshot: return "snapshot";
    }
    return "?";
}

std::vector<std::pair<const char*, uint64_t>> named_counters(const Counters& c, const wal::Counters& w) {
    return {{"turns", c.turns},
            {"events", c.events},
            {"appends", c.appends},
            {"append_bytes", c.append_bytes},
            {"appends_refused", c.appends_refused},
            {"appends_unknown", c.appends_unknown},
            {"appends_repeated", c.appends_duplicate},
            {"tail_bytes", c.tail_bytes},
            {"tail_frames", c.tail_frames},

            {"peer_messages_in", c.peer_messages_in},
            {"peer_messages_out", c.peer_messages_out},
            {"peer_frames_bad", c.peer_frames_bad},

            {"archived_bytes", c.archived_bytes},
            {"kept_bytes_written", c.kept_bytes_written},
            {"archive_yields", c.archive_yields},
            {"files_sent_bytes", c.files_sent_bytes},
            {"transfer_steps", c.transfer_steps},

            {"scrub_passes", c.scrub_passes},
            {"scrub_percent", c.scrub_percent},
            {"scrub_bytes", c.scrub_bytes},
            {"scrub_damages", c.scrub_corruptions},
            {"repaired_holes", c.repaired_holes},
            {"repaired_entries", c.repaired_entries},
            {"repaired_files", c.repaired_files},
            {"snapshots_installed_in_place", c.snapshots_installed_in_place},
            {"adoptions", c.adoptions},

            {"log_reads", c.log_reads},
            {"late_sends", c.delayed_sends},
            {"chain_mismatches", c.chain_mismatches},
            {"elections", c.elections},

            {"wal_groups", w.groups},
            {"wal_group_entries", w.group_entries},
            {"wal_syncs", w.syncs},
            {"wal_bytes_written", w.bytes_written},
            {"wal_rolls", w.rolls},
            {"wal_cuts", w.truncations},
            {"wal_marker_groups", w.marker_groups}};
}

void encode_histogram(const DecimalHistogram& histogram, pb::LatencyHistogram& to) {
    uint64_t count = 0;
    for (size_t i = 0; i < DecimalHistogram::kBoundsUs.size(); ++i) {
        pb::LatencyHistogram::Bucket& bucket = *to.add_buckets();
        bucket.set_seconds(static_cast<double>(DecimalHistogram::kBoundsUs[i]) / 1e6);
        bucket.set_count(count += histogram.counts[i]);
    }
    to.set_count(count + histogram.counts.back());
    to.set_sum_seconds(histogram.sum_seconds);
}

/// Returns only what a client needs in order to choose a member. Alarms, for example, can name topics and cursors.
pb::Status reduce_for_limited_client(const pb::Status& full) {
    pb::Status status;
    *status.mutable_cluster_id() = full.cluster_id();
    status.set_cluster_name(full.cluster_name());
    status.set_node_id(full.node_id());
    status.set_name(full.name());
    status.set_role(full.role());
    status.set_term(full.term());
    status.set_leader(full.leader());
    status.set_commit_index(full.commit_index());
    status.set_commit_lsn(full.commit_lsn());
    status.set_applied_index(full.applied_index());
    status.set_has_committed_in_term(full.has_committed_in_term());
    *status.mutable_members() = full.members();

    // A client avoids a member that is installing a snapshot or has a disk problem, so it learns of those without the
    // details.
    if (full.has_install()) status.mutable_install();
    for (const std::string& alarm : full.alarms())
        for (const AlarmKind kind :
             {AlarmKind::disk_full, AlarmKind::disk_failed, AlarmKind::disk_stalled, AlarmKind::reads_stalled})
            if (split_alarm(alarm).name == alarm_name(kind)) status.add_alarms(format_alarm(kind));
    return status;
}

}  // namespace

StatusRequests::StatusRequests(Context& context, Replica& replica, const wal::Wal& wal, const Peers& peers,
                               Clients& clients, const LogReader& reader, const Applier& applier,
                               const SnapshotFiles& files, const SnapshotInstaller& installer, const DiskMonitor& disk,
                               const AppendService& appends, const FollowerLatencies& followers, CursorLag& cursor_lag,
                               const LimitMonitor& limits, const BackupRequests& backups,
                               const GatewayService& gateways, const TailService& tails, const KeyIndex& keys)
    : Component(context),
      replica_(replica),
      wal_(wal),
      peers_(peers),
      clients_(clients),
      reader_(reader),
      applier_(applier),
      files_(files),
      installer_(installer),
      disk_(disk),
      appends_(appends),
      follower_latencies_(followers),
      cursor_lag_(cursor_lag),
      limits_(limits),
      backups_(backups),
      gateways_(gateways),
      tails_(tails),
      keys_(keys) {}

void StatusRequests::end_turn() {
    if (context_.now < next_sample_at_) return;
    next_sample_at_ = context_.now + kDiskSampleInterval;

    // The download of a snapshot does not predict the growth that follows it.
    if (installer_.progress()) forecast_ = DiskForecast();

    const state::State& state = applier_.state();
    const uint64_t record_bytes = retained_record_bytes(state, reader_);
    // A policy trims entire archives, so the growth of the open archive does not show that the log exceeds it.
    const uint64_t ignored_bytes = state.retention().policy().is_bounded() ? state.archives().open().record_bytes : 0;
    forecast_.add(context_.now, {.free_bytes = disk_.free_bytes(),
                                 .available_bytes = disk_.capacity(),
                                 .wal_bytes = wal_.total_bytes(),
                                 .snapshot_bytes = reader_.archive_bytes() + reader_.kept_file_bytes(),
                                 .record_bytes = record_bytes - std::min(record_bytes, ignored_bytes),
                                 .exempt_bytes = exempt_bytes(state, reader_),
                                 .bytes_until_limit = bytes_until_limit(state, record_bytes),
                                 .seconds_until_limit = seconds_until_limit(state),
                                 .limits = survey_limits(state)});
}

void StatusRequests::handle_ping(const Requester& from, const pb::Request&) {
    pb::Response response;
    pb::Pong& pong = *response.mutable_pong();
    pong.set_leader(raw(replica_.core().leader()));
    pong.set_commit_index(raw(context_.committed.index));
    pong.set_commit_lsn(raw(context_.committed.lsn_next) - 1);
    pong.set_applied_index(raw(applier_.state().applied()));

    const bool has_disk_problem =
        disk_.is_full() || disk_.failure() != 0 || disk_.is_stalled() || disk_.has_stalled_read();
    pong.set_is_blocked(has_disk_problem || installer_.progress().has_value());
    send_response(clients_, from, response);
}

void StatusRequests::handle_status(const Requester& from, const pb::Request& request) {
    pb::Response response;
    pb::Status& status = *response.mutable_status();
    fill_status(status);
    fill_records(status);
    backups_.fill_status(status);

    if (from.permissions().is_limited()) status = reduce_for_limited_client(status);

    if (request.status().with_metrics()) {
        // The metrics name other clients, so a limited client may not request them.
        if (!check_permission(clients_, from, Permission::any)) return;
        gateways_.add_gateways(status);
        encode_histogram(appends_.latencies().exported_commits, *status.mutable_append_latency());
        status.set_backup_time_ms(backups_.last_stored_ms());
        for (const ClusterId& id : context_.dir.genesis.replaced_clusters)
            proto::set_id(*status.add_replaced_clusters(), id);
        for (const LimitUsage& limit : limits_.limits()) proto::set_limit(*status.add_limits(), limit);
        for (const ClientBytes& writer : clients_.largest_writers()) proto::set_writer(*status.add_writers(), writer);

        // Every client may request the status, but the names of cursors require the monitor permission.
        const bool can_monitor = has_permission(clients_.find(from.conn)->caller->permissions, Permission::monitor) &&
                                 has_permission(from.permissions(), Permission::monitor);
        if (can_monitor && status.has_committed_in_term()) cursor_lag_.add_cursors(status);
    }

    send_response(clients_, from, response);
}

void StatusRequests::handle_latencies(const Requester& from, const pb::Request&) {
    const auto fill = [](google::protobuf::RepeatedField<uint64_t>& to, const Histogram<3>& times) {
        const auto& buckets = times.buckets();
        auto end = buckets.end();
        while (end != buckets.begin() && end[-1] == 0) --end;
        to.Add(buckets.begin(), end);
    };

    pb::Response response;
    pb::Times& to = *response.mutable_times();
    fill(*to.mutable_log_waits(), disk_.latencies().waits);
    fill(*to.mutable_log_syncs(), disk_.latencies().syncs);
    fill(*to.mutable_commits(), appends_.latencies().commits);
    fill(*to.mutable_turns(), appends_.latencies().turns);

    for (const auto& [id, times] : follower_latencies_.followers()) {
        pb::Times::Follower& follower = *to.add_followers();
        follower.set_id(raw(id));
        fill(*follower.mutable_ack_latencies(), times.acks);
        fill(*follower.mutable_round_trips(), times.round_trips);
    }

    send_response(clients_, from, response);
}

void StatusRequests::handle_dump(const Requester& from, const pb::Request&) {
    pb::Response response;
    response.mutable_dump()->set_text(dump_text());
    send_response(clients_, from, response);
}

/// Adds the number and the size of all available records. Requires the result of fill_status().
void StatusRequests::fill_records(pb::Status& status) {
    // Any client can ask for the status, so a large table of topics is visited at most once per second.
    constexpr size_t kSmallTableTopics = 1024;
    const state::State& state = applier_.state();
    if (state.topics().size() <= kSmallTableTopics || context_.now >= earlier_records_expire_at_) {
        earlier_records_ = estimate_earlier_records(state, reader_);
        earlier_records_expire_at_ = context_.now + seconds(1);
    }

    status.set_data_bytes(retained_record_bytes(state, reader_) + earlier_records_.bytes);
    if (!state.has_plan()) return;
    const uint64_t next_lsn = status.commit_lsn() + 1;
    status.set_records_max(next_lsn - std::min(next_lsn, status.first_lsn()) + earlier_records_.count_max);
}

void StatusRequests::fill_status(pb::Status& status) const {
    const auto& identity = context_.dir.identity;
    raft::Status view = replica_.core().status();
    proto::set_id(*status.mutable_cluster_id(), identity.cluster_id);
    status.set_cluster_name(identity.cluster_name);
    status.set_node_id(raw(identity.id));
    status.set_name(identity.name);
    status.set_role(role_text(view, identity.id));
    status.set_term(raw(view.term));
    status.set_leader(raw(view.leader));

    const LogPoint& committed = context_.committed;
    status.set_commit_index(raw(committed.index));
    status.set_commit_lsn(raw(committed.lsn_next) - 1);
    status.set_durable_index(raw(view.durable));
    status.set_last_index(raw(view.last));
    status.set_last_term(raw(replica_.buffer().end().term));
    status.set_last_lsn(raw(replica_.buffer().end().lsn_next) - 1);

    const state::State& state = applier_.state();
    // With a plan, the kept files have the live records before the archives.
    status.set_first_lsn(
        raw(state.has_plan() ? state.trim_point() : std::max(reader_.base().lsn_next, state.trim_point())));
    status.set_cursors(state.retention().cursors().count());
    status.set_topics(state.topics().size());
    status.set_has_paused_limits(state.topic_retention().is_paused() &&
                                 state.topic_retention().can_remove_records(state.topics()));
    status.set_clients(clients_.count());
    status.set_tails(clients_.tail_count());

    status.set_applied_index(raw(applier_.state().applied()));
    status.set_producers(applier_.state().producers().count());
    status.set_uptime_ms(static_cast<uint64_t>((context_.now - context_.started_at).ms()));
    status.set_boot(context_.dir.boots.own.number);
    status.set_version(context_.options.version);
    status.set_peer(context_.self_info.peer);
    status.set_client(context_.self_info.client);
    status.set_config_index(raw(view.membership.index));
    status.set_config_joint(view.membership.members.is_joint());

    status.set_sync_p99_ms(disk_.latencies().writes.quantile(0.99).fractional_ms());
    status.set_sync_max_ms(disk_.latencies().writes.max().fractional_ms());
    status.set_unsynced_ms(static_cast<uint64_t>(disk_.oldest_unsynced_age().ms()));
    status.set_min_members(context_.dir.genesis.min_members);
    status.set_max_members(context_.dir.genesis.max_members);
    status.set_election_timeout_ms(static_cast<uint64_t>(context_.options.settings.raft.election_timeout.ms()));
    status.set_transfer_to(raw(view.transfer_to));
    status.set_appends_refused(std::string(appends_.refusal_reason()));

    // Once an entry of this term is applied, the state is up to date and the first LSN is accurate.
    status.set_has_committed_in_term(view.role == raft::Role::leader &&
                                     replica_.core().term_at(applier_.state().applied()) == view.term);

    fill_disk(status);
    fill_files(status);
    fill_members(status, view);
    fill_install(status);
    fill_indexing(status);
}

void StatusRequests::fill_indexing(pb::Status& status) const {
    if (!keys_.is_enabled() || !keys_.has_lasting_gaps()) return;
    pb::Status::Indexing& indexing = *status.mutable_indexing();
    indexing.set_bytes_left(keys_.gap_weight().value_or(0));
    indexing.set_bytes_total(std::max(indexing.bytes_left(), keys_.stored_weight({{}, applier_.state().point()})));
    const bool awaits_cleaning = keys_.obstacle.empty() && keys_.has_unswept_files();
    indexing.set_obstacle(awaits_cleaning ? "a round of cleaning is unfinished" : keys_.obstacle);
}

void StatusRequests::fill_disk(pb::Status& status) const {
    status.set_disk_size_bytes(context_.world.disk.size_bytes());
    status.set_disk_free_bytes(disk_.free_bytes());
    status.set_disk_available_bytes(disk_.capacity());
    status.set_is_in_disk_reserve(disk_.is_short_of(proto::DiskUse::progress));
    status.set_is_log_blocked(disk_.is_stalled() || !wal_.can_accept_entries() || !wal_.holes().empty());
    if (const std::optional<Duration> time_left = forecast_.time_until_full())
        status.set_disk_full_seconds(static_cast<uint64_t>(time_left->ns / 1'000'000'000));
}

void StatusRequests::fill_files(pb::Status& status) const {
    status.set_wal_bytes(wal_.total_bytes());
    status.set_archive_bytes(reader_.archive_bytes());
    status.set_kept_files(reader_.kept_files().size());
    status.set_kept_file_bytes(reader_.kept_file_bytes());
    status.set_finished_round(reader_.finished_round());
    if (const auto& snapshot = files_.current()) {
        status.set_snapshot_lsn(raw(snapshot->at.lsn_next) - 1);
        status.set_state_file_bytes(snapshot->state.bytes);
    }
}

void StatusRequests::fill_install(pb::Status& status) const {
    const auto progress = installer_.progress();
    if (!progress) return;
    pb::InstallStatus& install = *status.mutable_install();
    install.set_index(raw(progress->at));
    install.set_from(raw(progress->from));
    install.set_bytes(std::min(progress->bytes, progress->bytes_total));
    install.set_bytes_total(progress->bytes_total);
    install.set_why(progress->last_error);
}

void StatusRequests::handle_events(const Requester& from, const pb::Request& request) {
    constexpr size_t kEventsPerResponse = 200;
    const pb::EventsRequest& params = request.events();
    pb::Response response;
    pb::Events& events = *response.mutable_events();

    const uint64_t boot = context_.dir.boots.own.nonce;  // boot numbers repeat in a new data directory
    uint64_t after = params.boot() == boot ? params.after() : 0;
    events.set_boot(boot);
    events.set_name(context_.dir.identity.name);

    for (const MemberEvent& event : context_.events.since(after, kEventsPerResponse)) {
        pb::MemberEvent& to = *events.add_events();
        to.set_number(event.number);
        to.set_time_ms(event.wall_ms);
        to.set_line(event.line);
        after = event.number;
    }
    events.set_more(after < context_.events.last_number());
    send_response(clients_, from, response);
}

/// Returns a lower bound on the lag of a follower that lacks committed entries of an earlier term, and otherwise 0. The
/// core knows only the commits that it has made as leader, so the timestamps of the entries stand in for the others.
static uint64_t inherited_lag_ms(const Replica& replica, const raft::Status::Follower& follower) {
    const raft::Core& core = replica.core();
    const Index missing = follower.match + 1;
    const bool is_match_known = follower.mode != raft::FollowerMode::probe;
    if (!is_match_known || missing > core.commit() || core.term_at(missing) == core.term()) return 0;

    // If the entry is no longer in memory, it is at least as old as the oldest point that is.
    const LogBuffer& buffer = replica.buffer();
    const uint64_t appended_ms = raw(buffer.point_at(std::max(missing, buffer.first() - 1))->timestamp_ms);
    return raw(buffer.end().timestamp_ms) - std::min(appended_ms, raw(buffer.end().timestamp_ms));
}

/// Adds the followers, the members and the links to them, and also the alarms, the certificates' expiry and the
/// counters.
void StatusRequests::fill_members(pb::Status& status, const raft::Status& view) const {
    for (const std::string& alarm : context_.alarms()) status.add_alarms(alarm);

    for (const auto& follower : view.followers) {
        pb::FollowerStatus& to = *status.add_followers();
        to.set_id(raw(follower.id));
        to.set_match_index(raw(follower.match));
        to.set_heard_ago_ms(static_cast<uint64_t>((context_.now - follower.last_contact).ms()));
        to.set_connected(peers_.is_connected(follower.id));
        to.set_caught_up(follower.caught_up);
        to.set_lag_ms(std::max(static_cast<uint64_t>(follower.lag.ms()), inherited_lag_ms(replica_, follower)));
        if (auto point = replica_.point_at(follower.match)) to.set_match_lsn(raw(point->lsn_next) - 1);
    }

    for (const auto& [id, member] : context_.members) {
        pb::MemberInfo& to = *status.add_members();
        to.set_id(raw(id));
        to.set_name(member.name);
        to.set_peer(member.peer);
        to.set_client(member.client);
        to.set_voter(!member.learner);
        to.set_priority(member.priority);
        for (const Member& current : view.membership.members.current)
            if (current.id == id) to.set_promote(current.promote);

        if (id == context_.dir.identity.id) continue;
        const Peers::Failure failure = peers_.link_failure(id);
        pb::LinkStatus& link = *status.add_links();
        link.set_id(raw(id));
        link.set_connected(peers_.is_connected(id));
        link.set_failure(failure.message);
        link.set_hint(failure.hint);
    }

    for (const Member& member : view.membership.members.current)
        if (!member.learner) status.add_voters(raw(member.id));
    for (const Member& member : view.membership.members.incoming)
        if (!member.learner) status.add_next_voters(raw(member.id));

    status.set_certificates_expiry_s(static_cast<uint64_t>(context_.options.certificates_expiry_s));
    for (const auto& [name, value] : named_counters(context_.counters, wal_.counters()))
        (*status.mutable_counters())[name] = value;
}

std::string StatusRequests::dump_text() const {
    raft::Status view = replica_.core().status();
    const LogPoint& committed = context_.committed;
    std::string text;
    auto line = [&text](std::string_view key, const auto& value) { text += fmt::format("{}={}\n", key, value); };

    line("member", context_.dir.identity.name);
    line("role", role_text(view, context_.dir.identity.id));
    line("term", raw(view.term));
    line("vote", raw(view.vote));
    line("leader", raw(view.leader));
    line("commit", raw(view.commit));
    line("durable", raw(view.durable));
    line("last", raw(view.last));
    line("base", raw(view.base.index));
    line("delivered", raw(committed.index));
    line("delivered_lsn", raw(committed.lsn_next) - 1);
    line("delivered_chain", to_hex(committed.chain));

    line("buffer_first", raw(replica_.buffer().first()));
    line("buffer_bytes", replica_.buffer().bytes());
    line("chunk_bytes", Chunk::live_bytes());
    line("clients", clients_.count());
    line("tail_visits", tails_.visit_count());

    const state::State& state = applier_.state();
    line("state_applied", raw(state.applied()));
    line("state_stored", raw(applier_.stored_index()));
    if (const std::optional<uint64_t> digest = applier_.state_digest()) line("state_digest", to_hex(*digest));
    line("state_feature_level", state.feature_level());
    line("state_producers", state.producers().count());
    line("state_used_ids", state.used_ids().size());
    line("state_first_index", raw(state.gapless_index()));
    line("state_first_lsn", raw(state.trim_point()));
    line("state_cursors", state.retention().cursors().count());
    line("state_topics", state.topics().size());
    line("state_checkpoints", state.retention().checkpoints().all().size());
    line("state_archives", state.archives().marks().size());
    line("state_bytes", state.memory_bytes());

    for (const std::string& alarm : context_.alarms()) line("alarm", alarm);
    for (const auto& follower : view.followers)
        text += fmt::format("follower={} mode={} match={} next={} in_flight={} {}\n", follower.id,
                            mode_text(follower.mode), follower.match, follower.next, follower.in_flight_bytes,
                            peers_.is_connected(follower.id) ? "linked" : "not-linked");
    for (const auto& [name, value] : named_counters(context_.counters, wal_.counters())) line(name, value);
    return text;
}

}  // namespace raftd::daemon
