#include "sim/actors/source_cluster.h"

#include "base/atomic_append.h"
#include "sim/actors/backup.h"
#include "sim/actors/control_client.h"
#include "state/command.h"

namespace raftd::sim {
namespace {

constexpr uint64_t kRecordsMin = 20;  // the minimum number of records in the backup
constexpr Duration kSourceLifetime = seconds(60), kSourceCallTimeout = seconds(10);

ClusterOptions source_options(ClusterOptions options, uint32_t members) {
    options.members = members;
    options.priorities.clear();
    options.clean_delay = ClusterOptions{}.clean_delay;  // the gapless points must not pass the restore point
    return options;
}

}  // namespace

SourceCluster::SourceCluster(SimContext& context, const ClusterOptions& options, uint32_t members,
                             uint32_t restored_members, uint32_t topics, bool has_rules, const AtomicLoad& atomic)
    : kernel_(context.kernel),
      network_(context.network),
      cluster_(std::make_unique<Cluster>(context, source_options(options, members))),
      oracle_(std::make_unique<ClientOracle>(cluster_->checker(), context.coverage)) {
    std::vector<std::string> names;
    for (uint32_t i = 1; i <= members + restored_members; ++i) names.push_back(Cluster::name_of(i));

    for (uint32_t i = 0; i < 2; ++i) {
        ClientLoad load;
        load.appends_per_second = 20;
        load.topics = topics;
        load.has_keys = has_rules;
        load.atomic = atomic;
        load.tail_lifetime = seconds(600);  // keep the same tail open
        load.producer_chance = 1;           // always resend unanswered appends
        clients_.push_back(std::make_unique<SimClient>(context, *oracle_, kFirstClient + i, names, load));
    }

    if (topics != 0) topic_operator_.emplace(context, *cluster_, 195, topics);
    if (topics != 0) cluster_->add_retention_checker();

    cluster_->checker().on_created = [this](ByteView entry) {
        EntryCursor cursor(entry);
        created_[cursor.next()->chain] = as_text(entry);
    };

    for (uint32_t i = 1; i <= members; ++i) cluster_->start(i);
    for (auto& client : clients_) client->start();
}

void SourceCluster::call(const pb::Request& request) {
    ControlClient client(kernel_, network_, 199);
    client.restart(cluster_->committed_addresses());
    client.send(request);

    for (const Instant until = kernel_.now() + kSourceCallTimeout; kernel_.now() < until;) {
        kernel_.run_until(kernel_.now() + milliseconds(20));
        const std::optional<pb::Response> response = client.is_pending() ? std::nullopt : client.take_response();
        // The topic of a trim may have been deleted. So may that of a rule, which its partition then prevents.
        if (response && (!response->has_error() || request.has_trim_topic())) return;
        if (response && request.has_change_rule() && static_cast<Errc>(response->error().code()) == Errc::conflict)
            return;
    }
    throw Violation(FailureKind::liveness, "a request to the source cluster has failed");
}

void SourceCluster::end_archive() {
    kernel_.run_until(kernel_.now() + seconds(1));
    pb::Request request;
    request.mutable_take_snapshot();
    call(request);
}

/// Makes `entries_` the committed entries up to `last`.
void SourceCluster::collect_entries(Index last) {
    entries_.clear();
    for (uint64_t index = 1; index <= raw(last); ++index)
        if (const auto entry = created_.find(cluster_->checker().commit_chain(index)); entry != created_.end())
            entries_ += entry->second;
}

void SourceCluster::keep_topics(bool expires, bool compacts) {
    for (int i = 0; i < 3; ++i) end_archive();
    // The trim below needs enough archived records.
    if (!run_until_backup(false)) throw Violation(FailureKind::liveness, "the source cluster did not take a snapshot");
    backup_.clear();
    topic_operator_.reset();  // see RetentionChecker::restore()

    pb::Request rule, topic_trim, trim, erase;
    rule.mutable_change_rule()->set_pattern(topic_name(1));
    if (expires) rule.mutable_change_rule()->set_age_ms(static_cast<uint64_t>(kSourceLifetime.ms()));
    if (compacts) rule.mutable_change_rule()->set_tombstone_ms(3'600'000);
    call(rule);

    topic_trim.mutable_trim_topic()->set_topic(raw(oracle_->topics().find(topic_name(1))));
    topic_trim.mutable_trim_topic()->set_before(2);
    call(topic_trim);

    trim.mutable_trim()->set_before(records().size());
    call(trim);

    erase.mutable_erase()->set_before(trim.trim().before());
    call(erase);
    const Instant until = kernel_.now() + kSourceLifetime * 2;
    while (cluster_->node(1)->erased_index() == Index{}) {
        if (kernel_.now() >= until) throw Violation(FailureKind::liveness, "the source cluster did not erase");
        kernel_.run_until(kernel_.now() + milliseconds(100));
    }

    settled_ = cluster_->checker().commit_mark();
    end_archive();
}

void SourceCluster::set_policy(bool with_hold) {
    pb::Request hold, policy;
    if (with_hold) {
        hold.mutable_change_cursor()->set_name("billing");
        hold.mutable_change_cursor()->set_lsn(raw(cluster_->checker().gapless_lsn()));
        hold.mutable_change_cursor()->set_hold(true);
        call(hold);
        policy.mutable_change_retention()->set_records(kernel_.random.between(1, kRecordsMin));
    } else {
        downtime_ = kSourceLifetime + kSourceCallTimeout * 2;  // more than the age of any record in this cluster
        policy.mutable_change_retention()->set_age_ms(static_cast<uint64_t>(downtime_.ms()));
    }
    call(policy);
}

bool SourceCluster::run_until_backup(bool take_second) {
    Index snapshot_index{};
    const Instant until = kernel_.now() + kSourceLifetime;
    // On a lossy network, the first archive can take longer than that.
    while (kernel_.now() < (backup_.empty() ? until + kSourceLifetime * 4 : until)) {
        if (topic_operator_) {
            Schedule::Event event{{}, Schedule::Group::topic, static_cast<uint32_t>(kernel_.random.next())};
            topic_operator_->start_operation(event);
        }
        kernel_.run_until(kernel_.now() + milliseconds(200));

        const daemon::Node* node = cluster_->node(1);
        if (node->snapshot() == nullptr || raw(node->snapshot()->at.lsn_next) <= kRecordsMin) continue;
        if (node->snapshot()->at.index == snapshot_index || node->snapshot()->at.lsn_next <= settled_.lsn_end) continue;

        kernel_.run_until(kernel_.now() + milliseconds(100));  // commit some records that the backup lacks
        SimFiles files(cluster_->storage(1));
        std::string tar = make_backup(files, std::string(Cluster::kDataDir) + "/snapshot");
        if (!backup_.empty()) {
            later_backup_ = std::move(tar);
            return true;
        }

        backup_ = std::move(tar);
        snapshot_index = cluster_->node(1)->snapshot()->at.index;
        SimStorage storage;
        SimFiles copies(storage);
        collect_entries(write_and_open_backup(copies, "/save", backup_).snapshot().at.index);
        if (!take_second) return true;
    }
    return !backup_.empty();
}

Lsn SourceCluster::choose_restore_point() {
    const uint64_t lsn_min = kernel_.random.between(raw(settled_.lsn_end), records().size());
    for (EntryCursor cursor(as_bytes(entries_));;) {
        const EntryHeader header = *cursor.next();
        const Lsn last = point_after(header).lsn_next - 1;
        if (raw(last) < lsn_min || batches_after(header) != 0) continue;
        omitted_entries_ = entries_.substr(cursor.offset());
        entries_.resize(cursor.offset());
        return last;
    }
}

std::vector<RecordId> SourceCluster::records() const {
    std::vector<RecordId> records;
    for (EntryCursor cursor(as_bytes(entries_)); const EntryHeader* header = cursor.next();) {
        if (header->kind != EntryKind::batch) continue;
        RecordReader in(*header, cursor.body());
        while (auto record = in.next()) CHECK(ClientOracle::decode(*record, records.emplace_back()));
    }
    return records;
}

void SourceCluster::replay(TopicChecker& checker) const {
    Index last{};
    for (EntryCursor cursor(as_bytes(entries_)); const EntryHeader* header = cursor.next();) {
        checker.on_created(cursor.entry());
        checker.on_committed(header->chain);
        last = Index{header->index};
    }

    for (EntryCursor cursor(as_bytes(omitted_entries_)); const EntryHeader* header = cursor.next();) {
        if (header->kind != EntryKind::command) continue;
        const pb::Command command = state::decode_command(cursor.body());
        for (const pb::TopicInfo& deleted : command.request().delete_topics().topics())
            if (const TopicId id{deleted.id()}; checker.find(deleted.name()) == id) checker.remove(id, last);
    }
}

void SourceCluster::shut_down() {
    topic_operator_.reset();
    for (uint32_t i = 1; i <= cluster_->count(); ++i) cluster_->kill(i);
    kernel_.run_until(kernel_.now() + downtime_);
    for (const auto& client : clients_) acked_at_shutdown_ += client->acked();
}

bool SourceCluster::has_no_new_acks() const {
    uint64_t acked = 0;
    for (const auto& client : clients_) acked += client->acked();
    return acked == acked_at_shutdown_;
}

}  // namespace raftd::sim
