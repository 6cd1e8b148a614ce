// Crash tests for creating complete directories: the first start of a member (`init`, `member add`), and a
// new cluster from a backup or a stopped member. If power fails before the call returns, the directory may be
// missing and is created again. After the call returns, the directory must be complete.
#include <gtest/gtest.h>

#include "snapshot/datadir/boots.h"
#include "snapshot/datadir/data_dir.h"
#include "tests/simulated/crash_points/totals.h"
#include "tests/support/stopped_member.h"
#include "wal/wal.h"

namespace raftd::crash {
namespace {

void remove_all(io::Files& files, const std::string& path) {
    int err = 0;
    for (const std::string& name : files.list(path, err)) remove_all(files, path + "/" + name);
    files.remove(path);
}

/// A member's data directory. Each start must get a higher boot number than all earlier starts (H7).
class DirectorySubject : public Subject {
public:
    sim::SimStorage& disk() override { return disk_; }
    bool start() override {
        return run_in_process([this](io::Files& files) {
            exists_ = is_complete(files);
            EXPECT_TRUE(exists_ || !is_acknowledged_) << "the acknowledged directory is missing";
            if (exists_) record_boot(files);
        });
    }
    void do_work(Random&) override {
        run_in_process([this](io::Files& files) {
            if (!exists_) recreate(files);
            record_boot(files);
        });
    }
    void kill() override {}

    /// Runs `work` in a new simulated process. Returns false if power failed.
    bool run_in_process(const std::function<void(io::Files&)>& work) {
        sim::SimWorld world(disk_, ++processes_);
        const bool survived = world.machine().run([&] { work(world.machine().files()); });
        EXPECT_TRUE(survived || disk_.is_down()) << world.exit_status()->message;
        return survived && !disk_.is_down();
    }
    virtual void create_directory(io::Files& files) = 0;
    /// Records that the creation was reported as successful, so the directory must survive from now on.
    void mark_acknowledged() { is_acknowledged_ = true; }

protected:
    /// Returns true if the directory is complete and false if it is missing. A partial directory that appears
    /// usable fails the test.
    virtual bool is_complete(io::Files& files) = 0;
    virtual void remove_leftovers(io::Files& files) = 0;
    virtual std::string member_dir() const = 0;

    void recreate(io::Files& files) {
        remove_leftovers(files);
        create_directory(files);
        exists_ = is_acknowledged_ = true;
        EXPECT_TRUE(is_complete(files));
    }
    void record_boot(io::Files& files) {
        auto dir = snapshot::prepare_startup(files, member_dir(), ++processes_);
        ASSERT_TRUE(dir) << dir.error().message;
        ASSERT_TRUE(snapshot::commit_startup(files, *dir));
        EXPECT_GT(dir->boots.own.number, boots_);
        boots_ = dir->boots.own.number;
    }

    sim::SimStorage disk_;
    bool is_acknowledged_ = false, exists_ = false;
    uint64_t boots_ = 0, processes_ = 0;
};

class FirstStart final : public DirectorySubject {
public:
    FirstStart() {
        genesis_ = backup::backup_source().genesis;
        disk_.make_dir("d");
        disk_.sync_dir("");
    }
    std::unique_ptr<Subject> copy() override { return std::make_unique<FirstStart>(*this); }
    void create_directory(io::Files& files) override {
        auto created = snapshot::create_data_dir(files, kDir, genesis_, NodeId{1});
        ASSERT_TRUE(created) << created.error().message;
        auto log = wal::create_first_segment(files, log_options());
        ASSERT_TRUE(log) << log.error().message;
    }

private:
    static constexpr const char* kDir = "d/data";

    wal::Options log_options() const {
        wal::Options options;
        options.dir = std::string(kDir) + "/wal";
        options.cluster_id = genesis_.cluster_id;
        options.incarnation = genesis_.members[0].incarnation;
        options.base = snapshot::genesis_point(genesis_);
        options.first_segment_bytes = options.segment_bytes = 64 << 10;
        options.disk_free_reserve = 0;
        return options;
    }
    /// Treats a directory that startup rejects as missing. An accepted directory must contain an empty log.
    bool is_complete(io::Files& files) override {
        auto dir = snapshot::inspect_data_dir(files, kDir);
        if (!dir) return false;
        EXPECT_EQ(dir->base, snapshot::genesis_point(genesis_));
        auto walk = wal::OfflineReader::open(files, log_options());
        if (!walk) return false;
        EXPECT_EQ(walk->recovery_result().last, dir->base);
        EXPECT_EQ(walk->recovery_result().hard_state, HardState{});
        return true;
    }
    void remove_leftovers(io::Files& files) override { remove_all(files, kDir); }
    std::string member_dir() const override { return kDir; }

    snapshot::Genesis genesis_;
};

/// A member that was killed after writing one copy of `boots`, before syncing it.
class KilledInBoots final : public DirectorySubject {
public:
    KilledInBoots() {
        run_in_process([this](io::Files& files) {
            ASSERT_TRUE(snapshot::create_data_dir(files, kDir, backup::backup_source().genesis, NodeId{1}));
            snapshot::BootState boots;
            // Each start shifts this list, so a copy that is only partly written is corrupt.
            boots.own = {1, 1};
            for (uint64_t nonce = 0; nonce < 100; ++nonce) boots.previous_nonces.push_back(nonce);
            ASSERT_TRUE(snapshot::write_boots(files, kDir, boots));
            const auto next = snapshot::prepare_startup(files, kDir, 7);
            bool is_killed = false;
            disk_.fault_hook = [&](uint64_t, const sim::DiskCall& call) {
                const bool is_sync = call.op == sim::DiskOp::sync;
                is_killed = is_killed || is_sync;
                return sim::DiskFault{.error = is_killed && !is_sync ? EIO : 0, .skip_sync = is_sync};
            };
            ASSERT_FALSE(snapshot::write_boots(files, kDir, next->boots));
            disk_.fault_hook = nullptr;
        });
        mark_acknowledged();
    }
    std::unique_ptr<Subject> copy() override { return std::make_unique<KilledInBoots>(*this); }
    void create_directory(io::Files& files) override { record_boot(files); }

private:
    static constexpr const char* kDir = "/data";

    bool is_complete(io::Files& files) override { return snapshot::inspect_data_dir(files, kDir).has_value(); }
    void remove_leftovers(io::Files&) override {}
    std::string member_dir() const override { return kDir; }
};

/// A new cluster of two members in /new.
class NewCluster : public DirectorySubject {
protected:
    /// Checks that the source of the new cluster is unchanged.
    virtual void expect_source(io::Files& files) = 0;
    virtual void expect_member(io::Files& files, const std::string& data_dir) = 0;

private:
    bool is_complete(io::Files& files) override {
        expect_source(files);
        int err = 0;
        files.list("/new", err);
        if (err == ENOENT) return false;
        EXPECT_EQ(backup::read_cluster_spec(files, "/new").members.size(), 2u);
        for (const std::string path : {"/new/m1", "/new/m2"}) {
            std::string text;
            EXPECT_EQ(io::read_file(files, path + "/raftd.toml", 10'000, text).error, 0);
            EXPECT_TRUE(text.find("name = \"m") != std::string::npos && text.ends_with('\n')) << path;
            EXPECT_EQ(text.find('\0'), std::string::npos) << path;
            std::string origin;
            EXPECT_EQ(io::read_file(files, path + "/data/origin", 10'000, origin).error, 0);
            EXPECT_TRUE(origin.ends_with('\n') && origin.find('\0') == std::string::npos) << path;
            expect_member(files, path + "/data");
        }
        return true;
    }
    void remove_leftovers(io::Files& files) override {
        remove_all(files, "/new.unfinished");
        remove_all(files, "/new");
    }
    std::string member_dir() const override { return "/new/m1/data"; }
};

class Restore final : public NewCluster {
public:
    Restore() { disk_ = backup::machine_with_backup(); }
    std::unique_ptr<Subject> copy() override { return std::make_unique<Restore>(*this); }
    void create_directory(io::Files& files) override {
        auto created = backup::restore(files, backup::restore_plan(2));
        ASSERT_TRUE(created) << created.error().message;
    }

private:
    void expect_source(io::Files& files) override {
        auto backup = backup::open_backup_source(files, "/save");
        EXPECT_TRUE(backup && verify_source(files, *backup));
    }
    void expect_member(io::Files& files, const std::string& data_dir) override {
        const snapshot::DataDir dir = backup::expect_valid_data_dir(files, data_dir, backup::backup_source().log.end);
        ASSERT_TRUE(dir.current.snapshot);
        auto state = snapshot::StateFile::open(files, dir.path + "/snapshot", dir.current.snapshot->state);
        EXPECT_TRUE(state) << state.error().message;
        EXPECT_EQ(backup::read_archived_records(files, dir).size(), backup::backup_source().records.size());
    }
};

class Recover final : public NewCluster {
public:
    Recover() { disk_ = old_member().storage; }
    std::unique_ptr<Subject> copy() override { return std::make_unique<Recover>(*this); }
    void create_directory(io::Files& files) override {
        auto created = backup::recover(files, backup::restore_plan(2));
        ASSERT_TRUE(created) << created.error().message;
    }

private:
    static const backup::StoppedMember& old_member() {
        static const backup::StoppedMember member(backup::LogLayout::after_archives);
        return member;
    }
    void expect_source(io::Files& files) override {
        auto member = backup::open_and_verify(files, "/old/data");
        ASSERT_TRUE(member) << member.error().message;
        EXPECT_EQ(member->last, old_member().cluster.log.end);
    }
    void expect_member(io::Files& files, const std::string& data_dir) override {
        backup::expect_recovered(files, data_dir, old_member());
    }
};

template <class T>
Script directory_script(const char* name, double cost = 1) {
    return {name, [] { return std::make_unique<T>(); },
            [](Subject& subject) {
                auto& directory = static_cast<DirectorySubject&>(subject);
                directory.run_in_process([&](io::Files& files) { directory.create_directory(files); });
                directory.mark_acknowledged();
            },
            cost};
}

TEST(CrashDirectories, FirstStartSurvivesPowerLoss) { run_crash_script(directory_script<FirstStart>("first start")); }
TEST(CrashDirectories, BootNumberIncreasesAfterKillDuringWrite) {
    run_crash_script(directory_script<KilledInBoots>("killed in boots"));
}
TEST(CrashDirectories, RestoreSurvivesPowerLoss) { run_crash_script(directory_script<Restore>("restore", 4)); }
TEST(CrashDirectories, RecoverSurvivesPowerLoss) { run_crash_script(directory_script<Recover>("recover", 4)); }

// Durability is promised only when the call returns, so only the last sync of each directory matters. Readers
// also sync a log in case its data is only in the page cache, but the old log here is already durable.
TEST(CrashDirectories, SlowSkippedSyncsAreDetected) {
    for (const Script& script : {directory_script<FirstStart>("first start"), directory_script<Restore>("restore", 4),
                                 directory_script<Recover>("recover", 4)}) {
        const SkippedSyncs skipped = skip_each_sync(script, {.disks = 30, .backwards = true});
        for (const SyncCall& sync : skipped.undetected)
            EXPECT_TRUE(sync.is_directory || sync.path.starts_with("/old/")) << text_of(sync);
        EXPECT_GT(skipped.syncs, 2 * skipped.undetected.size());
    }
}

}  // namespace
}  // namespace raftd::crash
