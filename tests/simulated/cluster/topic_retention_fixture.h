// A simulated cluster with retention per topic, whose files the simulator's model checks (sim/monitors/file_checker.h).
#pragma once

#include <gtest/gtest.h>

#include "sim/actors/control_client.h"
#include "sim/monitors/file_checker.h"
#include "snapshot/cleaning_round.h"
#include "tests/simulated/cluster/bit_rot_fixture.h"

namespace raftd::sim {

inline constexpr Duration kRoundDelay = milliseconds(250), kPurgeDelay = kRoundDelay * 72;

inline ClusterOptions cleaning_options(Duration clean_delay = kRoundDelay) {
    ClusterOptions options = small_archives();
    options.clean_delay = clean_delay;
    return options;
}

inline ClusterOptions long_log_options() {
    ClusterOptions options = cleaning_options(seconds(2));  // an earlier erasure would delete the segments
    options.wal_keep_bytes = 64u << 20;
    return options;
}

inline std::string path_of(const snapshot::ArchiveInfo& file) { return "/data/snapshot/" + file.name(); }

/// A cluster with several archives and no default policy, in which a rule keeps the topics t1 and t2 forever.
struct SimTopicRetention : SimFixture, testing::Test {
    std::optional<FileChecker> files;
    ControlClient admin{kernel, network, 190};
    ClientLoad load{.appends_per_second = 100, .reads_per_second = 0, .topics = 2, .has_keys = true};

    explicit SimTopicRetention(const ClusterOptions& options = cleaning_options()) : SimFixture(63, options) {}
    void SetUp() override {
        trace.enabled = std::getenv("RAFTD_TRACE") != nullptr;
        cluster.checker().topics.emplace(100);
        cluster.add_retention_checker();
        files.emplace(*this, cluster, oracle);
        start_all();
        set_rule("t*", {});
        start_writer(load);
        write_for(seconds(3));
        run_for(seconds(1));
    }
    RetentionChecker& model() { return *cluster.checker().retention; }
    const snapshot::SnapshotManifest& manifest(uint32_t member) { return *cluster.node(member)->snapshot(); }
    const state::CleaningPlan& plan() { return *model().replayed().cleaning().plan(); }
    TopicId topic(const std::string& name) { return model().topics().find(name); }
    const TopicChecker::Topic& records_of(const std::string& name) { return model().topics().at(topic(name)); }
    bool has_alarm(uint32_t member, const std::string& alarm) {
        return cluster.dump(member).find("alarm=" + alarm) != std::string::npos;
    }

    void call(const pb::Request& request) {
        admin.restart(cluster.committed_addresses());
        admin.send(request);
        run_until([&] { return !admin.is_pending(); });
        const pb::Response response = admin.take_response().value();
        ASSERT_FALSE(response.has_error()) << response.error().message();
    }
    void set_rule(const std::string& pattern, const state::Rule& rule) {
        pb::Request request;
        request.mutable_change_rule()->set_pattern(pattern);
        request.mutable_change_rule()->set_age_ms(rule.age_ms);
        request.mutable_change_rule()->set_tombstone_ms(rule.tombstone_ms);
        call(request);
    }
    void remove_rule(const std::string& pattern) {
        pb::Request request;
        request.mutable_change_rule()->set_pattern(pattern);
        request.mutable_change_rule()->set_op(pb::RuleChange::REMOVE);
        call(request);
    }
    void trim_log(Lsn before) {
        pb::Request request;
        request.mutable_trim()->set_before(raw(before));
        call(request);
    }
    void trim_log() { trim_log(cluster.checker().committed_lsn_end() - 1); }
    void trim_topic(const std::string& name, Position before) {
        pb::Request request;
        request.mutable_trim_topic()->set_topic(raw(topic(name)));
        request.mutable_trim_topic()->set_before(raw(before));
        call(request);
    }
    void delete_topic(const std::string& name) {
        pb::Request request;
        request.mutable_delete_topics()->add_topics()->set_id(raw(topic(name)));
        call(request);
    }
    void erase() {
        pb::Request request;
        request.mutable_erase();
        call(request);
    }
    void write_for(Duration time) {
        writer->set_appending(true);
        run_for(time);
        writer->set_appending(false);
    }

    /// Runs until `find_problem` returns an empty string, and fails with its last result otherwise.
    void await(const std::function<std::string()>& find_problem) {
        const Instant end = kernel.now() + seconds(90);
        while (!find_problem().empty() && kernel.now() < end) run_for(milliseconds(100));
        ASSERT_EQ(find_problem(), "");
    }
    /// Runs until the plan has reached the gapless points, and the members have finished its round.
    void await_round(const std::vector<uint32_t>& members) {
        const state::Boundary gapless = model().replayed().gapless_boundary();
        run_until([&] { return plan().round != 0 && plan().upto >= gapless; });
        for (uint32_t member : members) await([&] { return files->find_unfinished(member); });
    }
    /// Runs until the members have erased all records that are dead now.
    void await_erasure(const std::vector<uint32_t>& members) {
        const Index at = model().committed();
        for (uint32_t member : members) await([&] { return files->find_erasable(member, at); });
    }
    /// Returns the first archive of the member that has records of both t1 and t2.
    snapshot::ArchiveInfo find_mixed_archive(uint32_t member) {
        for (const snapshot::ArchiveInfo& archive : manifest(member).archives) {
            const auto has_records = [&](const TopicChecker::Topic& records) {
                return records.position_at(archive.before.lsn_next) < records.position_at(archive.end.lsn_next);
            };
            if (has_records(records_of("t1")) && has_records(records_of("t2"))) return archive;
        }
        fail_run("no archive of n{} has both topics", member);
    }
};

}  // namespace raftd::sim
