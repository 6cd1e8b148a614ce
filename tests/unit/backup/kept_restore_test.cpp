// Tests the restore of topics that rules keep. A floor that is too low revives deleted records or makes a read fail,
// and a floor that is too high loses records without a warning.
#include "backup/restored_state.h"
#include "tests/support/backup_source.h"
#include "tests/support/faulty_files.h"

namespace raftd::backup {
namespace {

using namespace snapshot;

/// A log whose commands are built as a leader builds them, with real kept files.
struct KeptLog : BackupSource {
    using Lsns = std::set<Lsn>;
    using Names = std::vector<std::string>;
    struct Restored {
        state::State state;
        state::TopicLosses losses;
        Lsns stored;  // the LSNs that the batches in the files span
    };
    fakes::FaultyFiles files;
    std::optional<BackupReader> backup;
    bool has_settings = false;        // step() also changes the settings of topics
    bool has_retention_steps = true;  // step() does more than append and delete

    KeptLog() : BackupSource(0) {
        files.create_dir("/member");
        apply_entry(log.add(EntryKind::noop, {}));
    }
    void run(const pb::Command& command) { apply_entry(log.add(command)); }
    state::NamedTopic topic(const std::string& name) const {
        return state.topics().describe(state.topics().find(name)->id).value();
    }
    /// Appends `count` batches of two records, and creates the topic if necessary.
    void append(const std::string& name, int count = 1) {
        pb::Command create;
        create.mutable_request()->mutable_create_topics()->add_names(name);
        if (state.topics().find(name) == nullptr) run(create);
        for (const std::vector<std::byte> body(8); count-- > 0;) {
            EntryHeader draft = make_batch_header(2, body);
            draft.topic = topic(name).record.id, draft.position = topic(name).record.next_position;
            apply_entry(log.add(EntryKind::batch, body, draft));
        }
    }
    pb::Command deletion(const std::string& name) const {
        pb::Command command;
        pb::TopicInfo& info = *command.mutable_request()->mutable_delete_topics()->add_topics();
        info.set_id(raw(topic(name).record.id)), info.set_name(name);
        return command;
    }
    pb::Command topic_trim(const std::string& name, uint64_t before) const {
        pb::Command command;
        pb::TrimTopic& trim = *command.mutable_request()->mutable_trim_topic();
        trim.set_topic(raw(topic(name).record.id)), trim.set_before(before);
        for (EntryCursor cursor(entries); const EntryHeader* header = cursor.next();)
            if (header->topic == topic(name).record.id && raw(header->position) <= before)
                trim.set_lsn(header->lsn_first + (before - raw(header->position)));
        return command;
    }
    /// Returns the command that sets a rule, or that removes it if there is no age.
    pb::Command rule(const std::string& pattern, std::optional<uint64_t> age_ms) const {
        pb::Command command;
        pb::RuleChange& change = *command.mutable_request()->mutable_change_rule();
        change.set_op(age_ms ? pb::RuleChange::SET : pb::RuleChange::REMOVE);
        change.set_pattern(pattern), change.set_age_ms(age_ms.value_or(0));
        return command;
    }
    pb::Command retention_setting(const std::string& name, uint64_t retention_ms) const {
        pb::Command command;
        pb::ChangeSettings& change = *command.mutable_request()->mutable_change_settings();
        change.set_topic(raw(topic(name).record.id));
        change.mutable_settings()->set_retention_ms(retention_ms);
        if (base_name_of(name) != name) return command;
        pb::TopicSettings::Text& text = *change.mutable_settings()->add_texts();
        text.set_name("note");
        text.set_value(std::to_string(retention_ms));
        return command;
    }
    pb::Command expiry(uint64_t age_ms, uint64_t before) const {
        pb::Command command;
        command.mutable_request()->mutable_keep()->mutable_expire()->set_age_ms(age_ms);
        command.mutable_request()->mutable_keep()->mutable_expire()->set_before(before);
        return command;
    }
    static pb::Command next_plan() {
        pb::Command command;
        command.mutable_request()->mutable_keep()->mutable_clean();
        return command;
    }
    /// Ends the archive, trims all records but one new record, and plans the removal of the dead records.
    void trim_and_clean() {
        add_archives(1);
        write_records(1, 0, 0);
        apply_entry(log.trim(raw(log.end.lsn_next) - 1));
        run(next_plan());
    }
    void save() {
        do add_archives(1);
        while (state.archives().open().entries != 0);  // the record itself may have ended the archive
        write_snapshot(files, "/member");
        if (state.has_plan() && state.cleaning().plan()->round != 0) clean_snapshot(files, "/member");
        backup = BackupReader::open_directory(files, "/member").value();
        EXPECT_TRUE(backup->verify());
    }
    static RestorePlan restore_plan() {
        return {{7, 8}, "other", {{NodeId{7}, "m1", "h:1", "h:2", {5, 6}, false, 0}}, std::nullopt};
    }
    Restored restore(std::optional<uint64_t> time_ms) {
        RestorePlan plan = restore_plan();
        if (time_ms) plan.restore_point = find_restore_point(*backup, {RestoreTarget::By::time_ms, *time_ms}).value();
        const std::string data = "/restored" + std::to_string(time_ms.value_or(0)), dir = data + "/snapshot";
        const SnapshotManifest manifest = restore_data_dir(files, data, *backup, plan, NodeId{7}).value().snapshot;
        Restored result{state::State::load(limits, StateFile::open(files, dir, manifest.state).value()).value(),
                        load_restored_state(*backup, plan.restore_point, plan.should_continue).value().losses,
                        {}};
        EXPECT_EQ(manifest.kept, backup->snapshot().kept);
        EXPECT_EQ(manifest.cleaning, backup->snapshot().cleaning);
        EXPECT_TRUE(explains_files(result.state, manifest));
        const auto is_earlier = [&](const LogPoint& end) { return end.index < manifest.at.index; };
        EXPECT_EQ(manifest.archive_count, static_cast<uint64_t>(std::ranges::count_if(archive_ends, is_earlier)) + 1);
        EXPECT_EQ(result.state.archives().marks().back().number, manifest.archive_count);
        EXPECT_LT(manifest.log_start().index, result.state.gapless_index());
        for (size_t i = 0; i < manifest.file_count(); ++i) {
            ArchiveReader reader = ArchiveReader::open(files, dir, manifest.file(i)).value();
            for (EntryCursor cursor(reader.read_frame(0).value()); const EntryHeader* header = cursor.next();)
                for (uint32_t n = 0; header->kind == EntryKind::batch && n < header->record_count; ++n)
                    result.stored.insert(Lsn{header->lsn_first + n});
        }
        return result;
    }
    /// Returns the records of the topic `id` in `of`: those that are live, or else those that are dead.
    Lsns select(const state::State& of, TopicId id, bool is_live = true) const {
        const state::TopicFloor floor = state::floor_of(of.topics().describe(id).value(), of.trim_point());
        Lsns lsns;
        for (EntryCursor cursor(entries); const EntryHeader* header = cursor.next();)
            if (header->topic == id && header->index <= raw(of.applied()))
                for (uint32_t n = 0; n < header->record_count; ++n)
                    if ((n >= floor.count_dead(*header)) == is_live) lsns.insert(Lsn{header->lsn_first + n});
        return lsns;
    }
    state::State clone() const {
        MemoryStore store;
        EXPECT_TRUE(store.write(state.encode()));
        return state::State::load(limits, store).value();
    }

    /// Applies a random operation. Trims the log only if `can_trim` is true.
    void step(Random& random, bool can_trim) {
        static const std::string kNames[] = {"a/1", "a/2", "b"}, kPatterns[] = {"*", "a/*", "a/1", "b"};
        const std::string &name = kNames[random.below(3)], &pattern = kPatterns[random.below(4)];
        const uint64_t choice = random.below(40), first = raw(state.trim_point());
        if (choice < 18 || state.topics().find(name) == nullptr) return append(name);
        if (choice == 18 && random.chance(0.5)) return run(deletion(name));
        if (!has_retention_steps) return;
        const auto any_rule = [&] {
            return rule(pattern, random.chance(0.25) ? std::nullopt : std::optional(random.below(3)));
        };
        const auto any_trim = [&] { return topic_trim(name, 1 + random.below(raw(topic(name).record.next_position))); };
        const auto any_expiry = [&] { return expiry(1 + random.below(2), 1 + random.below(raw(log.end.lsn_next))); };
        if (choice < 24 && has_settings && random.chance(0.6)) {
            run(retention_setting(name, random.below(3)));
        } else if (choice < 24) {
            run(any_rule());
        } else if (choice < 26) {
            run(any_trim());
        } else if (choice < 30) {
            run(any_expiry());
        } else if (choice < 34 && can_trim) {
            apply_entry(log.trim(random.between(first, raw(log.end.lsn_next))));
        } else if (state.has_plan() && can_trim && random.chance(0.3)) {
            plan_round();
        }
    }
};

/// A log in which `audit` has a kept file with the positions 1 to 10, of which 1 to 4 have expired.
struct KeptRestore : testing::Test, KeptLog {
    TopicId audit;
    uint64_t before_accident;
    Lsns expected;

    KeptRestore() {
        apply_entry(log.add(EntryKind::noop, {}));
        run(rule("audit", 9000));
        run(rule("debug", 10));
        append("audit", 2);
        const uint64_t expired = raw(log.end.lsn_next);
        append("audit", 3);
        append("debug");
        audit = topic("audit").record.id;
        trim_and_clean();
        run(expiry(9000, expired));
        run(expiry(10, raw(state.trim_point())));
        trim_and_clean();  // removes those commands
        before_accident = raw(log.end.timestamp_ms);
        expected = select(state, audit);
        EXPECT_EQ(expected.size(), 6u);
    }
    /// Expects that a restore names `audit`, which has only its last `count` records.
    void expect_loss(int count) {
        save();
        const Restored restored = restore(before_accident);
        EXPECT_EQ(select(restored.state, audit), Lsns(std::prev(expected.end(), count), expected.end()));
        EXPECT_EQ(restored.losses.incomplete, Names{"audit"});
        EXPECT_TRUE(restored.state.topic_retention().rules() == state.topic_retention().rules());
    }
};

TEST_F(KeptRestore, NamesNoTopicIfNothingWasRemovedSince) {
    append("audit");
    run(rule("other", 10));
    run(expiry(5, raw(state.trim_point())));
    save();
    const Restored restored = restore(before_accident);
    EXPECT_EQ(select(restored.state, audit), expected);
    EXPECT_TRUE(restored.losses.empty());
}

TEST_F(KeptRestore, NamesTrimmedTopic) {
    run(topic_trim("audit", 9));
    expect_loss(2);
}

TEST_F(KeptRestore, NamesTopicWhoseRuleWasShortened) {
    run(rule("audit", 5));
    run(expiry(5, raw(state.trim_point())));
    expect_loss(0);
}

TEST_F(KeptRestore, NamesTopicWhoseRuleWasRemoved) {
    run(rule("audit", std::nullopt));
    expect_loss(0);
}

TEST_F(KeptRestore, NamesDeletedTopicAndOmitsItsSuccessor) {
    run(deletion("audit"));
    append("audit");
    append("temporary");
    run(deletion("temporary"));
    save();
    const Restored restored = restore(before_accident);
    EXPECT_EQ(restored.state.topics().find("audit"), nullptr);
    EXPECT_EQ(restored.losses.deleted, Names{"audit"});
}

TEST_F(KeptRestore, TrimBeyondThePointLeavesNewRecordsLive) {
    append("audit", 2);
    run(topic_trim("audit", 14));
    save();
    const Restored restored = restore(before_accident);
    const state::NamedTopic cut = restored.state.topics().describe(audit).value();
    EXPECT_EQ(cut.record.next_position, Position{11});
    EXPECT_EQ(state::floor_of(cut, restored.state.trim_point()).position, Position{11});
}

TEST_F(KeptRestore, KeepsTheRecordsThatALaterRuleHasSavedFromATrim) {
    append("saved", 50);
    append("lost", 50);
    add_archives(1);
    append("saved");
    const state::State then = clone();
    run(rule("saved", 0));
    apply_entry(log.trim(raw(then.point().lsn_next) - 1));
    run(next_plan());
    save();
    const Restored restored = restore(raw(then.point().timestamp_ms));
    EXPECT_EQ(select(restored.state, topic("saved").record.id).size(), 102u);
    EXPECT_EQ(restored.losses.incomplete, Names{"lost"});
}

TEST_F(KeptRestore, NamesPartitionWhoseSettingsWereChangedThroughADeletedTopic) {
    append("t");
    append("t:1");
    run(retention_setting("t", 1000));
    trim_and_clean();
    const uint64_t point = raw(log.end.timestamp_ms);
    run(retention_setting("t", 0));
    run(deletion("t"));
    save();
    EXPECT_EQ(restore(point).losses.incomplete, Names{"t:1"});
}

TEST_F(KeptRestore, NamesTopicThatALaterRuleHasCompacted) {
    run(rule("table", 0));
    append("table", 2);
    trim_and_clean();
    const uint64_t point = raw(log.end.timestamp_ms);
    pb::Command compacting = rule("table", 0);
    compacting.mutable_request()->mutable_change_rule()->set_tombstone_ms(1000);
    run(compacting);
    run(next_plan());
    save();
    EXPECT_EQ(restore(point).losses.incomplete, Names{"table"});
}

TEST_F(KeptRestore, NamesTopicThatHasExpiredAndStartedAnew) {
    run(expiry(9000, raw(log.end.lsn_next)));
    append("audit");
    save();
    const Restored restored = restore(before_accident);
    EXPECT_TRUE(select(restored.state, audit).empty());
    EXPECT_EQ(std::ranges::count(restored.losses.incomplete, "audit"), 1);
}

TEST_F(KeptRestore, PausesExpiryAndRepeatsErasure) {
    pb::Command erase, purge;
    erase.mutable_request()->mutable_erase();
    run(erase);
    purge.mutable_request()->mutable_keep()->mutable_clean()->set_is_purge(true);
    run(purge);
    save();
    const state::State earlier = restore(before_accident).state, whole = restore(std::nullopt).state;
    EXPECT_GT(earlier.cleaning().erasure().last_death, earlier.cleaning().erasure().purged_at);
    EXPECT_NE(earlier.cleaning().erasure().death_ms, LogTime{0});
    EXPECT_EQ(earlier.cleaning().plan()->index, earlier.applied());
    EXPECT_TRUE(earlier.topic_retention().is_paused());
    EXPECT_EQ(whole.cleaning().record(), state.cleaning().record());
    EXPECT_TRUE(whole.topic_retention().is_paused());
}

TEST_F(KeptRestore, RefusesPointBeforeTheGaplessLsn) {
    append("audit", 2);
    add_archives(1);
    plan_round();
    save();
    const uint64_t gapless = raw(state.gapless_lsn());
    ASSERT_GT(state.gapless_lsn(), state.trim_point());
    const Result<RestorePoint> refused = find_restore_point(*backup, {RestoreTarget::By::lsn, gapless - 1});
    ASSERT_FALSE(refused);
    EXPECT_EQ(refused.error().code, Errc::not_found);
    EXPECT_NE(refused.error().message.find("may have gaps"), std::string::npos);
    EXPECT_TRUE(find_restore_point(*backup, {RestoreTarget::By::lsn, gapless}));
}

TEST_F(KeptRestore, GenesisCoversTheKeptFiles) {
    save();
    SnapshotManifest manifest = backup->snapshot();
    manifest.kept.pop_back();
    ASSERT_TRUE(publish(files, "/member", manifest));
    const BackupReader other = BackupReader::open_directory(files, "/member").value();
    EXPECT_NE(restore_data_dir(files, "/a", *backup, restore_plan(), NodeId{7}).value().genesis.content_hash,
              restore_data_dir(files, "/b", other, restore_plan(), NodeId{7}).value().genesis.content_hash);
}

TEST_F(KeptRestore, RejectsManifestThatTheStateDoesNotExplain) {
    save();
    const auto code_of = [&](const SnapshotManifest& manifest) {
        const BackupReader changed = BackupReader::of_directory(files, "/member", {{}, genesis, {}, manifest});
        const Result<RestoreResult> restored = restore_data_dir(files, "/new", changed, restore_plan(), NodeId{7});
        return restored ? Errc::ok : restored.error().code;
    };
    SnapshotManifest miscounted = backup->snapshot(), later_round = miscounted, later_entry = miscounted;
    ++miscounted.archive_count;
    EXPECT_EQ(code_of(miscounted), Errc::damaged);
    ++later_round.cleaning.started;
    EXPECT_EQ(code_of(later_round), Errc::damaged);
    later_entry.cleaning.readable_at = later_entry.at.index + 1;
    EXPECT_EQ(code_of(later_entry), Errc::conflict);
}

void expect_cut_topic(const KeptLog& log, const state::State& then, const KeptLog::Restored& restored,
                      const state::NamedTopic& original) {
    SCOPED_TRACE(original.name);
    const TopicId id = original.record.id;
    const std::optional<state::NamedTopic> last = log.state.topics().describe(id);
    EXPECT_EQ(std::ranges::count(restored.losses.deleted, original.name), last ? 0 : 1);
    ASSERT_EQ(restored.state.topics().find(id) != nullptr, last.has_value());
    if (!last) return;
    const state::NamedTopic topic = restored.state.topics().describe(id).value();
    EXPECT_EQ(topic.record.next_position, original.record.next_position);
    EXPECT_EQ(topic.details.rule, last->details.rule);
    EXPECT_EQ(topic.details.settings, last->details.settings);
    EXPECT_EQ(restored.state.setting_texts().find(topic.details.texts),
              log.state.setting_texts().find(last->details.texts));
    const state::TopicFloor floor = state::floor_of(topic, restored.state.trim_point());
    EXPECT_TRUE(floor.position <= topic.record.next_position && floor.lsn <= then.point().lsn_next)
        << "a new record would be dead";
    const KeptLog::Lsns live = log.select(restored.state, id), dead = log.select(restored.state, id, false);
    const KeptLog::Lsns expected = log.select(then, id), at_end = log.select(log.state, id);
    EXPECT_EQ(live, KeptLog::Lsns(at_end.begin(), at_end.lower_bound(then.point().lsn_next)));
    EXPECT_TRUE(std::ranges::includes(expected, live)) << "a dead record is live again";
    EXPECT_TRUE(std::ranges::includes(restored.stored, live)) << "no file has a live record";
    EXPECT_TRUE(live == expected || std::ranges::count(restored.losses.incomplete, topic.name) == 1)
        << "a loss is not named";
    EXPECT_TRUE(dead.empty() || *dead.rbegin() < state::loss_end_of(topic, restored.state.trim_point()));
}

// The oracles are the states that the original cluster had after each step and at the end.
TEST_F(KeptRestore, MatchesTheStateAtEachPoint) {
    uint64_t complete = 0, incomplete = 0;
    for (const uint64_t seed : {1u, 2u, 3u, 4u, 5u, 6u, 7u, 10u, 94u, 97u, 100u, 101u, 102u, 103u}) {
        KeptLog model;
        model.has_settings = seed >= 100;
        Random random(seed);
        std::map<uint64_t, state::State> states;  // by time
        model.on_applied = [&] { states.emplace(raw(model.log.end.timestamp_ms), model.clone()); };
        for (int step = 0; step < 160; ++step) {
            model.has_retention_steps = step >= 10;
            if (step == 10) model.apply_entry(model.log.add(EntryKind::noop, {}));
            model.step(random, seed % 10 != 0 && step < 130);
        }
        model.save();
        for (const auto& item : states) {
            const state::State& then = item.second;
            if (then.point().lsn_next <= model.state.gapless_lsn()) continue;
            SCOPED_TRACE(testing::Message() << "seed " << seed << ", entry " << raw(then.applied()));
            const Restored restored = model.restore(item.first);
            ASSERT_EQ(restored.state.topics().size() + restored.losses.deleted.size(), then.topics().size());
            ASSERT_TRUE(restored.state.topic_retention().rules() == model.state.topic_retention().rules());
            then.topics().visit(
                {}, [&](const state::NamedTopic& topic) { expect_cut_topic(model, then, restored, topic); });
            ASSERT_FALSE(HasFailure());
            if (restored.losses.incomplete.empty())
                ++complete;
            else
                ++incomplete;
        }
    }
    EXPECT_GT(incomplete, 0u);
    EXPECT_GT(complete, 0u);
}

}  // namespace
}  // namespace raftd::backup
