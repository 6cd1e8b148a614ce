// Tests retention (H23, H25): how holds, checkpoints and the end of the log limit trims. Randomized cases
// compare the state with models that keep every entry.
#include "state/retention.h"

#include <gtest/gtest.h>

#include <deque>

#include "base/random.h"
#include "tests/support/memory_store.h"
#include "tests/support/state_log.h"

namespace raftd::daemon {
namespace {

using Refused = state::RetentionResult::Rejection;
constexpr state::StateLimits kLimits{
    .producers_max = 8,
    .results_each_max = 5,
    .results_total_max = 12,
    .archive = {.bytes = 1000, .entries = 4, .marks_max = 100},
    .retention = {.cursors_max = 3, .checkpoints_max = 2, .uploads_max = 2, .upload_idle_bytes_max = 5000}};

struct RetentionFixture {
    state::RetentionResult operator()(const LoggedEntry& entry) { return apply(state, entry).retention.value(); }
    void append_records(uint32_t count) { apply(state, log.records(count)); }
    /// Uploads a complete checkpoint and returns its id.
    uint64_t put_checkpoint(uint64_t upto, uint64_t bytes = 10) {
        const uint64_t id = raw(log.end.index) + 1;
        EXPECT_EQ((*this)(log.put_checkpoint(upto, bytes, 0, 1)).rejection, Refused::none);
        EXPECT_EQ((*this)(log.put_checkpoint(upto, bytes, 1, 1)).rejection, Refused::none);
        EXPECT_EQ((*this)(log.put_checkpoint(upto, bytes, 2, bytes - 2)).rejection, Refused::none);
        return id;
    }
    StateLog log;
    state::State state{kLimits, LogPoint{}, kFirstFeatureLevel};
};

TEST(RetentionState, TrimIsMonotonicAndStopsAtEnd) {
    RetentionFixture fixture;
    EXPECT_EQ(fixture.state.trim_point(), Lsn{1});
    fixture.append_records(10);
    EXPECT_EQ(fixture(fixture.log.trim(4)).trimmed_to, Lsn{4});
    EXPECT_EQ(fixture(fixture.log.trim(3)).trimmed_to, Lsn{});
    EXPECT_EQ(fixture.state.trim_point(), Lsn{4});
    state::RetentionResult effects = fixture(fixture.log.trim(99));
    EXPECT_EQ(effects.trimmed_to, Lsn{11});
    EXPECT_EQ(effects.limit.cursor, "");
    EXPECT_EQ(effects.limit.lsn, Lsn{11});
}

TEST(RetentionState, HoldKeepsUnreadRecords) {
    RetentionFixture fixture;
    fixture.append_records(10);
    fixture(fixture.log.set_cursor("audit", 5, true));
    fixture(fixture.log.set_cursor("other", 2));
    state::RetentionResult effects = fixture(fixture.log.trim(8));
    EXPECT_EQ(effects.trimmed_to, Lsn{5});
    EXPECT_EQ(effects.limit.cursor, "audit");
    EXPECT_EQ(fixture(fixture.log.advance_cursor("audit", 7)).rejection, Refused::none);
    EXPECT_EQ(fixture(fixture.log.trim(8)).trimmed_to, Lsn{7});
    EXPECT_EQ(fixture(fixture.log.remove_cursor("audit")).rejection, Refused::none);
    EXPECT_EQ(fixture(fixture.log.trim(8)).trimmed_to, Lsn{8});
    EXPECT_EQ(fixture(fixture.log.remove_cursor("audit")).rejection, Refused::not_found);
}

TEST(RetentionState, CursorSetMovesBothWaysButAdvanceOnlyForward) {
    RetentionFixture fixture;
    fixture.append_records(10);
    fixture(fixture.log.set_cursor("a", 5, true, 777));
    fixture(fixture.log.advance_cursor("a", 3));
    EXPECT_EQ(fixture.state.retention().cursors().of_log().at("a").position, Position{5});
    fixture(fixture.log.advance_cursor("a", 6));
    const state::ChangeId id{raw(fixture.log.end.term), UINT64_MAX};
    EXPECT_EQ(fixture.state.retention().cursors().of_log().at("a"),
              (state::Cursor{Position{6}, true, 777, LogTime{1000}, id}));
    fixture(fixture.log.set_cursor("a", 2));
    EXPECT_EQ(fixture.state.retention().cursors().of_log().at("a"),
              (state::Cursor{Position{2}, false, 0, LogTime{1000}, id}));
    fixture(fixture.log.trim(4));
    EXPECT_EQ(fixture(fixture.log.set_cursor("a", 3)).rejection, Refused::trimmed);
    EXPECT_EQ(fixture(fixture.log.advance_cursor("a", 3)).rejection, Refused::trimmed);
    EXPECT_EQ(fixture(fixture.log.set_cursor("a", 12)).rejection, Refused::beyond_end);
    EXPECT_EQ(fixture(fixture.log.set_cursor("a", 11)).rejection, Refused::none);
    fixture(fixture.log.advance_cursor("b", 11));
    fixture(fixture.log.advance_cursor("c", 11));
    EXPECT_EQ(fixture(fixture.log.advance_cursor("d", 11)).rejection, Refused::full);
    EXPECT_EQ(fixture.state.retention().cursors().of_log().size(), 3u);
}

// A cursor update from a killed consumer can arrive after its successor has started. The successor's updates
// are then behind the cursor and may name trimmed records.
TEST(RetentionState, AdvanceBehindCursorSucceedsWithoutEffect) {
    RetentionFixture fixture;
    fixture.append_records(10);
    fixture(fixture.log.set_cursor("a", 8, true, 777));
    fixture(fixture.log.trim(8));
    const state::Cursor before = fixture.state.retention().cursors().of_log().at("a");
    EXPECT_EQ(fixture(fixture.log.advance_cursor("a", 3)).rejection, Refused::none);
    EXPECT_EQ(fixture.state.retention().cursors().of_log().at("a"), before);
}

TEST(RetentionState, HoldIsIgnoredOnceItExceedsItsLimit) {
    RetentionFixture fixture;
    fixture.append_records(1);
    fixture(fixture.log.set_cursor("slow", 1, true, 1500));
    for (int i = 0; i < 4; ++i) fixture.append_records(1);
    EXPECT_EQ(fixture(fixture.log.trim(4)).trimmed_to, Lsn{});
    for (int i = 0; i < 30; ++i) fixture.append_records(1);
    state::RetentionResult effects = fixture(fixture.log.trim(4));
    EXPECT_EQ(effects.trimmed_to, Lsn{4});
    EXPECT_EQ(effects.exceeded_holds, std::vector<std::string>{"slow"});
    // The cursor has already lost records, so its hold no longer applies and is reported only once.
    EXPECT_EQ(fixture(fixture.log.trim(35)).trimmed_to, Lsn{35});
    fixture.append_records(1);
    effects = fixture(fixture.log.trim(36));
    EXPECT_EQ(effects.trimmed_to, Lsn{36});
    EXPECT_TRUE(effects.exceeded_holds.empty());
}

// Otherwise a trim computed from the old policy could remove records after the operator has relaxed the
// limit.
TEST(RetentionState, PolicyTrimIsLimitedByCurrentPolicy) {
    RetentionFixture fixture;
    fixture.append_records(10);
    fixture(fixture.log.keep_records(3));
    EXPECT_EQ(fixture.state.retention().policy(), (state::RetentionPolicy{0, 0, 3}));
    fixture(fixture.log.keep_records(8));
    EXPECT_EQ(fixture(fixture.log.trim(8, state::TrimReason::records)).trimmed_to, Lsn{3});
    fixture(fixture.log.keep_records(0));
    EXPECT_EQ(fixture(fixture.log.trim(8, state::TrimReason::records)).trimmed_to, Lsn{});
    EXPECT_EQ(fixture(fixture.log.trim(8)).trimmed_to, Lsn{8});
}

TEST(RetentionState, CheckpointCompletesWithLastByte) {
    RetentionFixture fixture;
    fixture.append_records(10);
    EXPECT_EQ(fixture(fixture.log.put_checkpoint(11, 5, 0, 5)).rejection, Refused::beyond_end);
    EXPECT_EQ(fixture(fixture.log.put_checkpoint(10, 25, 5, 10)).rejection, Refused::not_found);
    EXPECT_EQ(fixture(fixture.log.put_checkpoint(10, 25, 0, 10)).rejection, Refused::none);
    EXPECT_EQ(fixture(fixture.log.put_checkpoint(10, 25, 0, 10)).rejection,
              Refused::none);  // retry after a lost response
    EXPECT_EQ(fixture(fixture.log.put_checkpoint(10, 25, 20, 5)).rejection, Refused::chunk_gap);
    EXPECT_EQ(fixture(fixture.log.put_checkpoint(10, 25, 10, 16)).rejection, Refused::malformed);
    EXPECT_EQ(fixture(fixture.log.put_checkpoint(10, 25, 10, 0)).rejection, Refused::malformed);
    ASSERT_EQ(fixture.state.retention().checkpoints().all().size(), 1u);
    EXPECT_EQ(fixture.state.retention().checkpoints().all().begin()->second.received, 10u);
    EXPECT_EQ(fixture(fixture.log.put_checkpoint(10, 25, 5, 10)).rejection,
              Refused::none);  // restarted with other chunk boundaries
    EXPECT_EQ(fixture.state.retention().checkpoints().latest(), nullptr);
    EXPECT_EQ(fixture(fixture.log.put_checkpoint(10, 25, 15, 10)).rejection, Refused::none);
    ASSERT_NE(fixture.state.retention().checkpoints().latest(), nullptr);
    EXPECT_EQ(fixture.state.retention().checkpoints().latest()->upto, Lsn{10});
    EXPECT_EQ(fixture(fixture.log.put_checkpoint(10, 25, 15, 10)).rejection,
              Refused::none);  // retry after a lost response
    EXPECT_EQ(fixture(fixture.log.put_checkpoint(10, 5, 0, 5)).rejection, Refused::stale_checkpoint);
}

// The state must validate entries regardless of what the leader accepted. A short hash would be read out of
// bounds, and the other entries would produce a state that cannot be loaded.
TEST(RetentionState, MalformedCursorOrCheckpointHasNoEffect) {
    RetentionFixture fixture;
    fixture.append_records(10);
    pb::Request short_hash;
    short_hash.mutable_put_checkpoint()->set_upto(5);
    short_hash.mutable_put_checkpoint()->set_sha256(std::string(31, 'x'));
    for (const LoggedEntry& entry :
         {fixture.log.set_cursor("", 1), fixture.log.set_cursor(std::string(state::kCursorNameBytesMax + 1, 'x'), 1),
          fixture.log.set_cursor("audit", 1, false, 0, static_cast<pb::CursorChange::Op>(77)),
          fixture.log.put_checkpoint(0, 1, 0, 1), fixture.log.add_request(short_hash)})
        EXPECT_EQ(fixture(entry).rejection, Refused::malformed) << entry.header.index;
    EXPECT_TRUE(fixture.state.retention().cursors().of_log().empty());
    EXPECT_TRUE(fixture.state.retention().checkpoints().all().empty());
}

// A reader could not resume from the checkpoint because the next record is trimmed.
TEST(RetentionState, RejectsCheckpointBelowTrimPoint) {
    RetentionFixture fixture;
    fixture.append_records(10);
    fixture(fixture.log.trim(6));
    EXPECT_EQ(fixture(fixture.log.put_checkpoint(4, 1, 0, 1)).rejection, Refused::trimmed);
    EXPECT_EQ(fixture(fixture.log.put_checkpoint(5, 1, 0, 1)).rejection, Refused::none);
}

// Two clients upload different data of the same size for the same LSN. Their chunks must not be mixed.
TEST(RetentionState, DistinguishesUploadsByHash) {
    RetentionFixture fixture;
    fixture.append_records(10);
    const LoggedEntry first = fixture.log.put_checkpoint(5, 2, 0, 1);
    fixture(first);
    pb::Request other = state::decode_command(first.body).request();
    other.mutable_put_checkpoint()->set_sha256(std::string(32, 'x'));
    other.mutable_put_checkpoint()->set_offset(1);
    EXPECT_EQ(fixture(fixture.log.add_request(other)).rejection, Refused::not_found);
    EXPECT_EQ(fixture.state.retention().checkpoints().latest(), nullptr);
}

// Log lines use these names for the limit that caused a trim.
TEST(RetentionState, TrimReasonsHaveStableNames) {
    EXPECT_STREQ(text_of(state::TrimReason::requested), "requested");
    EXPECT_STREQ(text_of(state::TrimReason::bytes), "bytes");
    EXPECT_STREQ(text_of(state::TrimReason::age), "age");
    EXPECT_STREQ(text_of(state::TrimReason::records), "records");
}

// Of two concurrent uploads, the upload at the lower LSN finishes last.
TEST(RetentionState, RejectsCheckpointOlderThanLatest) {
    RetentionFixture fixture;
    fixture.append_records(10);
    fixture(fixture.log.put_checkpoint(5, 2, 0, 1));
    fixture(fixture.log.put_checkpoint(6, 2, 0, 1));
    EXPECT_EQ(fixture(fixture.log.put_checkpoint(6, 2, 1, 1)).rejection, Refused::none);
    EXPECT_EQ(fixture(fixture.log.put_checkpoint(5, 2, 1, 1)).rejection, Refused::stale_checkpoint);
    EXPECT_EQ(fixture(fixture.log.put_checkpoint(5, 2, 1, 1)).rejection,
              Refused::stale_checkpoint);  // retry
    EXPECT_EQ(fixture.state.retention().checkpoints().latest()->upto, Lsn{6});
}

TEST(RetentionState, ATrimPastACheckpointDropsIt) {
    RetentionFixture fixture;
    fixture.append_records(10);
    uint64_t id = fixture.put_checkpoint(5);
    uint64_t upload = raw(fixture.log.end.index) + 1;
    fixture(fixture.log.put_checkpoint(6, 100, 0, 1));
    EXPECT_TRUE(fixture(fixture.log.trim(6)).dropped.empty());
    EXPECT_EQ(fixture(fixture.log.trim(7)).dropped, std::vector<uint64_t>{id});
    EXPECT_EQ(fixture(fixture.log.trim(9)).dropped, std::vector<uint64_t>{upload});
    EXPECT_EQ(fixture(fixture.log.put_checkpoint(6, 100, 1, 1)).rejection, Refused::not_found);
    EXPECT_TRUE(fixture.state.retention().checkpoints().all().empty());
}

TEST(RetentionState, DropsExcessCheckpointsAndAbandonedUploads) {
    RetentionFixture fixture;
    fixture.append_records(10);
    uint64_t first = fixture.put_checkpoint(1);
    fixture.put_checkpoint(2);
    EXPECT_EQ(fixture(fixture.log.put_checkpoint(3, 0, 0, 0)).dropped, std::vector<uint64_t>{first});
    uint64_t upload = raw(fixture.log.end.index) + 1;
    fixture(fixture.log.put_checkpoint(4, 9, 0, 1)), fixture(fixture.log.put_checkpoint(5, 9, 0, 1));
    fixture(fixture.log.put_checkpoint(4, 9, 1, 3));  // makes the other upload the idlest
    EXPECT_EQ(fixture(fixture.log.put_checkpoint(6, 9, 0, 1)).dropped, std::vector<uint64_t>{upload + 1});
    std::vector<uint64_t> dropped;
    for (int i = 0; i < 60; ++i)
        if (auto effects = apply(fixture.state, fixture.log.records(1)).retention)
            dropped.insert(dropped.end(), effects->dropped.begin(), effects->dropped.end());
    EXPECT_EQ(dropped, (std::vector<uint64_t>{upload, upload + 3}));
}

// The first chunks of the checkpoint share an archive with trimmed records and must not be freed with them.
TEST(RetentionState, TrimKeepsEntriesOfLiveCheckpoint) {
    RetentionFixture fixture;
    fixture.append_records(3);
    uint64_t id = fixture.put_checkpoint(3);                     // ends the archive of four entries
    EXPECT_EQ(fixture.state.archives().open_first(), Index{5});  // ends the four-entry archive
    fixture.append_records(3);
    fixture(fixture.log.trim(4));
    EXPECT_EQ(fixture.state.gapless_index(), Index{id});
    fixture(fixture.log.trim(5));  // drops the checkpoint
    EXPECT_EQ(fixture.state.gapless_index(), Index{5});
}

/// A reference model that tracks the individual entries that count toward size limits, and ignores archives.
struct BatchModel {
    struct Batch {
        uint64_t index, lsn, records, bytes, time_ms;
    };
    std::deque<Batch> batches;
    const state::State& state;

    /// Applies `entry` to `to`, which must be `state`.
    state::ApplyResult add(state::State& to, const LoggedEntry& entry) {
        const EntryHeader& header = entry.header;
        batches.push_back(
            {header.index, header.lsn_first, header.record_count, encoded_bytes(header), header.timestamp_ms});
        return apply(to, entry);
    }

    uint64_t bytes_from(uint64_t lsn) const {
        uint64_t bytes = 0;
        for (const Batch& batch : batches)
            if (batch.lsn >= lsn) bytes += batch.bytes;
        return bytes;
    }
    /// Returns the lowest LSN that `policy` must keep. `slack` is the number of extra bytes of records that the
    /// byte limit may keep.
    uint64_t trim_bound(const state::RetentionPolicy& policy, uint64_t end, uint64_t now_ms, uint64_t slack = 0) const {
        uint64_t bound = policy.records != 0 && end > policy.records ? end - policy.records : 1;
        uint64_t record_bytes = 0, other_bytes = 0;
        for (auto batch = batches.rbegin(); batch != batches.rend() && policy.bytes != 0; ++batch) {
            const auto& checkpoints = state.retention().checkpoints().all();
            if (batch->records != 0)
                record_bytes += batch->bytes;
            else
                other_bytes += batch->bytes;
            if (checkpoints.contains(batch->index)) other_bytes -= checkpoints.at(batch->index).received;
            if (record_bytes >= policy.bytes + slack || (slack == 0 && other_bytes >= policy.bytes)) {
                bound = std::max(bound, batch->lsn);
                break;
            }
        }
        for (const Batch& batch : batches)
            if (policy.age_ms != 0 && slack == 0 && now_ms > batch.time_ms + policy.age_ms)
                bound = std::max(bound, batch.lsn + batch.records);
        return bound;
    }
};

// The random histories include trims computed from an older policy, checkpoints larger than the limit, and
// holds that exceed their own limit.
TEST(RetentionState, PolicyKeepsAtLeastItsLimitAndLittleMore) {
    uint64_t by_bytes = 0, by_age = 0, by_records = 0, late = 0, held = 0, holds_exceeded = 0;
    for (uint64_t seed = 1; seed <= 60; ++seed) {
        Random random(seed);
        state::StateLimits limits = kLimits;
        limits.archive.entries = 1 + random.below(12);
        limits.archive.marks_max = 2000;
        const uint64_t slack = 2 * limits.archive.bytes + 2 * 700;
        StateLog log;
        state::State state(limits, LogPoint{}, seed % 2 == 0 ? 2 : 3);
        BatchModel model{{}, state};
        const auto cutoff = [&] { return log.time_before(state.retention().policy().age_ms); };
        const auto due = [&] {
            return state.retention().policy_trim_target(state.archives(), state.point(), cutoff());
        };
        for (int i = 0; i < 600; ++i) {
            log.now_ms += random.below(3) == 0 ? random.below(300) : 0;
            const state::TrimTarget before = due();
            const uint64_t first = raw(state.trim_point()), end = raw(log.end.lsn_next);
            const std::string name(1, static_cast<char>('a' + random.below(3)));
            switch (random.below(16)) {
                case 0: {
                    pb::RetentionChange change;
                    if (random.below(2) == 0) change.set_bytes(random.below(3) * random.below(6000));
                    if (random.below(2) == 0) change.set_age_ms(random.below(3) * random.below(4000));
                    if (random.below(2) == 0) change.set_records(random.below(3) * random.below(40));
                    model.add(state, log.change_retention(change));
                    break;
                }
                case 1:
                    model.add(state, log.set_cursor(name, first + random.below(end - first + 1), true,
                                                    random.below(2) * random.below(3000)));
                    break;
                case 2:
                case 3: model.add(state, log.remove_cursor(name)); break;
                case 4: model.add(state, log.put_checkpoint(std::max<uint64_t>(end, 2) - 1, 5000, 0, 5000)); break;
                default:
                    model.add(state, log.records(1 + static_cast<uint32_t>(random.below(3)),
                                                 static_cast<uint32_t>(random.below(600))));
            }
            // Trim as the leader does, sometimes with a target computed before the last entry.
            const bool stale = random.below(4) == 0;
            const state::TrimTarget trim = stale ? before : due();
            const uint64_t bound = model.trim_bound(state.retention().policy(), raw(log.end.lsn_next), log.now_ms);
            const auto cursors = state.retention().cursors().of_log();
            if (raw(trim.before) <= first) continue;
            const state::RetentionResult effects =
                *model.add(state, log.trim(raw(trim.before), trim.reason, cutoff())).retention;
            const uint64_t now_first = raw(state.trim_point());
            ASSERT_LE(now_first, std::max(bound, first)) << "seed " << seed << ", step " << i;
            for (const auto& [cursor_name, cursor] : cursors) {
                if (!cursor.hold || raw(cursor.position) < first) continue;
                if (cursor.hold_bytes_max == 0 || model.bytes_from(raw(cursor.position)) <= cursor.hold_bytes_max) {
                    ASSERT_LE(now_first, raw(cursor.position)) << "seed " << seed << ", cursor " << cursor_name;
                }
            }
            late += stale && now_first < raw(trim.before);
            held += !effects.limit.cursor.empty();
            holds_exceeded += !effects.exceeded_holds.empty();
            by_bytes += trim.reason == state::TrimReason::bytes;
            by_age += trim.reason == state::TrimReason::age;
            by_records += trim.reason == state::TrimReason::records;
            if (stale || !effects.limit.cursor.empty()) continue;
            // Records well outside the limit must be trimmed.
            ASSERT_GE(now_first, model.trim_bound(state.retention().policy(), raw(log.end.lsn_next), log.now_ms, slack))
                << "seed " << seed << ", step " << i;
        }
    }
    for (uint64_t count : {by_bytes, by_age, by_records, late, held, holds_exceeded}) EXPECT_GT(count, 20u);
}

/// A reference model that keeps every entry ever appended.
struct EntryModel {
    struct Entry {
        uint64_t index, lsn_first, records, checkpoint_id;
    };
    std::vector<Entry> entries;
    uint64_t first_lsn = 1;

    void check(const state::State& state) const {
        const uint64_t first = raw(state.gapless_index());
        for (const Entry& entry : entries) {
            if (entry.index >= first) return;
            ASSERT_LE(entry.lsn_first + entry.records, raw(state.trim_point())) << entry.index;
            ASSERT_FALSE(state.retention().checkpoints().all().contains(entry.checkpoint_id)) << entry.index;
        }
    }
};

TEST(RetentionState, NeverFreesEntryThatIsStillNeeded) {
    uint64_t trims = 0, freed = 0, completed = 0, held = 0, dropped = 0;
    for (uint64_t seed = 1; seed <= 40; ++seed) {
        Random random(seed);
        state::StateLimits limits = kLimits;
        limits.archive.entries = 1 + random.below(12);
        limits.retention.upload_idle_bytes_max = 2000 + random.below(20'000);
        if (seed % 2 == 0) limits.archive.marks_max = 4 + seed / 4;
        StateLog log;
        state::State state(limits, LogPoint{}, kFirstFeatureLevel);
        EntryModel model;
        uint64_t upload = 0, upto = 0;
        for (int i = 0; i < 1500; ++i) {
            const uint64_t end = raw(log.end.lsn_next), first = raw(state.trim_point());
            const uint64_t random_lsn = std::max<uint64_t>(1, first + random.below(end - first + 1));
            const std::string name(1, static_cast<char>('a' + random.below(3)));
            uint64_t checkpoint_id = 0;
            LoggedEntry entry;
            switch (random.below(24)) {
                case 0: entry = log.trim(std::min(random_lsn, first + 8)); break;
                case 1: entry = log.set_cursor(name, random_lsn, random.below(2) == 0); break;
                case 2: entry = log.remove_cursor(name); break;
                case 3: entry = log.advance_cursor(name, end); break;
                case 4:
                    upto = std::max<uint64_t>(end, 2) - 1;
                    entry = log.put_checkpoint(upto, 40, 0, 10);
                    checkpoint_id = upload = entry.header.index;
                    break;
                case 5:
                case 6:
                case 7:
                case 8: {
                    auto iter = state.retention().checkpoints().all().find(upload);
                    bool is_uploading =
                        iter != state.retention().checkpoints().all().end() && !iter->second.is_complete();
                    entry = is_uploading ? log.put_checkpoint(upto, 40, iter->second.received, 10) : log.records(1);
                    if (is_uploading) checkpoint_id = upload;
                    break;
                }
                default: entry = log.records(1 + static_cast<uint32_t>(random.below(3))); break;
            }
            model.entries.push_back({entry.header.index, entry.header.lsn_first,
                                     entry.header.kind == EntryKind::batch ? entry.header.record_count : 0,
                                     checkpoint_id});
            const Index before = state.gapless_index();
            const auto cursors = state.retention().cursors().of_log();
            state::ApplyResult effects = apply(state, entry);
            ASSERT_GE(state.gapless_index(), before);
            ASSERT_GE(raw(state.trim_point()), first);
            ASSERT_LE(state.trim_point(), log.end.lsn_next);
            for (const auto& [cursor_name, cursor] : cursors)
                if (cursor.hold && raw(cursor.position) >= first) {
                    ASSERT_GE(cursor.held_from(), state.trim_point()) << cursor_name;
                }
            model.check(state);
            if (HasFatalFailure()) return;
            freed += state.gapless_index() > before;
            if (!effects.retention) continue;
            trims += effects.retention->trimmed_to != Lsn{};
            held += !effects.retention->limit.cursor.empty();
            dropped += effects.retention->dropped.size();
            const state::Checkpoint* newest = state.retention().checkpoints().latest();
            completed += newest != nullptr && newest->committed == Index{entry.header.index};
        }
    }
    EXPECT_GT(trims, 200u);
    EXPECT_GT(freed, 100u);
    EXPECT_GT(completed, 100u);
    EXPECT_GT(held, 50u);
    EXPECT_GT(dropped, 100u);
}

}  // namespace
}  // namespace raftd::daemon
