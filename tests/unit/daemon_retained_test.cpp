// What stays of the log (H23, H25): trims against holds, checkpoints and the end, and a model that keeps
// every entry and asks of each one whether a reader may still want it.
#include "daemon/state/retention.h"

#include <gtest/gtest.h>

#include <deque>

#include "base/random.h"
#include "tests/support/memory_store.h"
#include "tests/support/state_log.h"

namespace raftd::daemon {
namespace {

using Refused = RetainEffects::Refused;
constexpr StateLimits kLimits{
    .producers_max = 8,
    .answers_each_max = 5,
    .answers_all_max = 12,
    .archive = {.bytes = 1000, .entries = 4, .marks_max = 100},
    .retain = {.cursors_max = 3, .checkpoints_max = 2, .uploads_max = 2, .upload_distance = 5000}};

struct RetainedRig {
    RetainEffects operator()(const LoggedEntry& entry) { return apply(state, entry).retain.value(); }
    void records(uint32_t count) { apply(state, log.records(count)); }
    /// A whole checkpoint; its number.
    uint64_t checkpoint(uint64_t upto, uint64_t bytes = 10) {
        const uint64_t id = raw(log.end.index) + 1;
        EXPECT_EQ((*this)(log.put(upto, bytes, 0, 1)).refused, Refused::none);
        EXPECT_EQ((*this)(log.put(upto, bytes, 1, 1)).refused, Refused::none);
        EXPECT_EQ((*this)(log.put(upto, bytes, 2, bytes - 2)).refused, Refused::none);
        return id;
    }
    StateLog log;
    State state{kLimits, LogPoint{}, 3};
};

TEST(Retained, ATrimComesToTheEndAtMostAndNeverBack) {
    RetainedRig rig;
    EXPECT_EQ(rig.state.first_lsn(), Lsn{1});
    rig.records(10);
    EXPECT_EQ(rig(rig.log.trim(4)).trimmed_to, Lsn{4});
    EXPECT_EQ(rig(rig.log.trim(3)).trimmed_to, Lsn{});
    EXPECT_EQ(rig.state.first_lsn(), Lsn{4});
    RetainEffects effects = rig(rig.log.trim(99));
    EXPECT_EQ(effects.trimmed_to, Lsn{11});
    EXPECT_EQ(effects.floor.cursor, "");
    EXPECT_EQ(effects.floor.lsn, Lsn{11});
}

TEST(Retained, AHoldKeepsWhatItsCursorHasNotRead) {
    RetainedRig rig;
    rig.records(10);
    rig(rig.log.cursor("audit", 5, true));
    rig(rig.log.cursor("other", 2));
    RetainEffects effects = rig(rig.log.trim(8));
    EXPECT_EQ(effects.trimmed_to, Lsn{5});
    EXPECT_EQ(effects.floor.cursor, "audit");
    EXPECT_EQ(rig(rig.log.advance("audit", 7)).refused, Refused::none);
    EXPECT_EQ(rig(rig.log.trim(8)).trimmed_to, Lsn{7});
    EXPECT_EQ(rig(rig.log.remove_cursor("audit")).refused, Refused::none);
    EXPECT_EQ(rig(rig.log.trim(8)).trimmed_to, Lsn{8});
    EXPECT_EQ(rig(rig.log.remove_cursor("audit")).refused, Refused::unknown);
}

TEST(Retained, ACursorIsSetToAnywhereButAdvancesOnlyForward) {
    RetainedRig rig;
    rig.records(10);
    rig(rig.log.cursor("a", 5, true, 777));
    rig(rig.log.advance("a", 3));
    EXPECT_EQ(rig.state.retained().cursors().at("a").lsn, Lsn{5});
    rig(rig.log.advance("a", 6));
    EXPECT_EQ(rig.state.retained().cursors().at("a"), (Cursor{Lsn{6}, true, 777, 1000}));
    rig(rig.log.cursor("a", 2));
    EXPECT_EQ(rig.state.retained().cursors().at("a"), (Cursor{Lsn{2}, false, 0, 1000}));
    rig(rig.log.trim(4));
    EXPECT_EQ(rig(rig.log.cursor("a", 3)).refused, Refused::trimmed);
    EXPECT_EQ(rig(rig.log.advance("a", 3)).refused, Refused::trimmed);
    EXPECT_EQ(rig(rig.log.cursor("a", 12)).refused, Refused::beyond);
    EXPECT_EQ(rig(rig.log.cursor("a", 11)).refused, Refused::none);
    rig(rig.log.advance("b", 11));
    rig(rig.log.advance("c", 11));
    EXPECT_EQ(rig(rig.log.advance("d", 11)).refused, Refused::full);
    EXPECT_EQ(rig.state.retained().cursors().size(), 3u);
}

// A reader was killed, and what it had said of its cursor came in after the next one had begun: records may
// go that this one still reads.
TEST(Retained, WhoIsBehindItsCursorMayReadOn) {
    RetainedRig rig;
    rig.records(10);
    rig(rig.log.cursor("a", 8, true, 777));
    rig(rig.log.trim(8));
    const Cursor before = rig.state.retained().cursors().at("a");
    EXPECT_EQ(rig(rig.log.advance("a", 3)).refused, Refused::none);
    EXPECT_EQ(rig.state.retained().cursors().at("a"), before);
}

TEST(Retained, AHoldWithALimitEndsWhereItKeepsMore) {
    RetainedRig rig;
    rig.records(1);
    rig(rig.log.cursor("slow", 1, true, 1500));
    for (int i = 0; i < 4; ++i) rig.records(1);
    EXPECT_EQ(rig(rig.log.trim(4)).trimmed_to, Lsn{});
    for (int i = 0; i < 30; ++i) rig.records(1);
    RetainEffects effects = rig(rig.log.trim(4));
    EXPECT_EQ(effects.trimmed_to, Lsn{4});
    EXPECT_EQ(effects.holds_over, std::vector<std::string>{"slow"});
    // What it lost doesn't come back, so it keeps nothing more, and is named once.
    EXPECT_EQ(rig(rig.log.trim(35)).trimmed_to, Lsn{35});
    rig.records(1);
    effects = rig(rig.log.trim(36));
    EXPECT_EQ(effects.trimmed_to, Lsn{36});
    EXPECT_TRUE(effects.holds_over.empty());
}

// Else who takes a bound back would lose what went between his answer and the trim.
TEST(Retained, ATrimOfAPolicyCountsByTheOneInForce) {
    RetainedRig rig;
    rig.records(10);
    rig(rig.log.keep_records(3));
    EXPECT_EQ(rig.state.retained().policy(), (RetentionPolicy{0, 0, 3}));
    rig(rig.log.keep_records(8));
    EXPECT_EQ(rig(rig.log.trim(8, TrimReason::records)).trimmed_to, Lsn{3});
    rig(rig.log.keep_records(0));
    EXPECT_EQ(rig(rig.log.trim(8, TrimReason::records)).trimmed_to, Lsn{});
    EXPECT_EQ(rig(rig.log.trim(8)).trimmed_to, Lsn{8});
}

TEST(Retained, ACheckpointCountsWithItsLastByte) {
    RetainedRig rig;
    rig.records(10);
    EXPECT_EQ(rig(rig.log.put(11, 5, 0, 5)).refused, Refused::beyond);
    EXPECT_EQ(rig(rig.log.put(10, 25, 5, 10)).refused, Refused::unknown);
    EXPECT_EQ(rig(rig.log.put(10, 25, 0, 10)).refused, Refused::none);
    EXPECT_EQ(rig(rig.log.put(10, 25, 0, 10)).refused, Refused::none);  // its answer was lost
    EXPECT_EQ(rig(rig.log.put(10, 25, 20, 5)).refused, Refused::misplaced);
    EXPECT_EQ(rig(rig.log.put(10, 25, 10, 16)).refused, Refused::malformed);
    EXPECT_EQ(rig(rig.log.put(10, 25, 10, 0)).refused, Refused::malformed);
    ASSERT_EQ(rig.state.retained().checkpoints().size(), 1u);
    EXPECT_EQ(rig.state.retained().checkpoints().begin()->second.received, 10u);
    EXPECT_EQ(rig(rig.log.put(10, 25, 5, 10)).refused, Refused::none);  // begun again, in other parts
    EXPECT_EQ(rig.state.retained().newest(), nullptr);
    EXPECT_EQ(rig(rig.log.put(10, 25, 15, 10)).refused, Refused::none);
    ASSERT_NE(rig.state.retained().newest(), nullptr);
    EXPECT_EQ(rig.state.retained().newest()->upto, Lsn{10});
    EXPECT_EQ(rig(rig.log.put(10, 25, 15, 10)).refused, Refused::none);  // its answer was lost
    EXPECT_EQ(rig(rig.log.put(10, 5, 0, 5)).refused, Refused::not_rising);
}

// The state is the last judge, whatever a leader let through. A short hash would be read past its end, and
// the others would make a state that can't be loaded again.
TEST(Retained, AMalformedCursorOrCheckpointChangesNothing) {
    RetainedRig rig;
    rig.records(10);
    pb::Request short_hash;
    short_hash.mutable_put_checkpoint()->set_upto(5);
    short_hash.mutable_put_checkpoint()->set_sha256(std::string(31, 'x'));
    for (const LoggedEntry& entry :
         {rig.log.cursor("", 1), rig.log.cursor(std::string(kCursorNameBytesMax + 1, 'x'), 1),
          rig.log.cursor("audit", 1, false, 0, static_cast<pb::CursorChange::Op>(77)),
          rig.log.put(0, 1, 0, 1), rig.log.ask(short_hash)})
        EXPECT_EQ(rig(entry).refused, Refused::malformed) << entry.header.index;
    EXPECT_TRUE(rig.state.retained().cursors().empty());
    EXPECT_TRUE(rig.state.retained().checkpoints().empty());
}

// A reader could not go on from it: the record after it is gone.
TEST(Retained, ACheckpointBelowTheTrimIsRefused) {
    RetainedRig rig;
    rig.records(10);
    rig(rig.log.trim(6));
    EXPECT_EQ(rig(rig.log.put(4, 1, 0, 1)).refused, Refused::trimmed);
    EXPECT_EQ(rig(rig.log.put(5, 1, 0, 1)).refused, Refused::none);
}

// Two upload other bytes of one size for the same records. Taken for one, they would make a mixture.
TEST(Retained, UploadsAreToldApartByTheirHash) {
    RetainedRig rig;
    rig.records(10);
    const LoggedEntry first = rig.log.put(5, 2, 0, 1);
    rig(first);
    pb::Request other = decode_command(first.body).request();
    other.mutable_put_checkpoint()->set_sha256(std::string(32, 'x'));
    other.mutable_put_checkpoint()->set_offset(1);
    EXPECT_EQ(rig(rig.log.ask(other)).refused, Refused::unknown);
    EXPECT_EQ(rig.state.retained().newest(), nullptr);
}

// Log lines name the bound that caused a trim by these words.
TEST(Retained, EachReasonForATrimHasItsWord) {
    EXPECT_STREQ(text_of(TrimReason::asked), "asked");
    EXPECT_STREQ(text_of(TrimReason::bytes), "bytes");
    EXPECT_STREQ(text_of(TrimReason::age), "age");
    EXPECT_STREQ(text_of(TrimReason::records), "records");
}

// Two upload at once: the one for fewer records comes too late.
TEST(Retained, ACheckpointForFewerRecordsThanTheNewestIsNotCommitted) {
    RetainedRig rig;
    rig.records(10);
    rig(rig.log.put(5, 2, 0, 1));
    rig(rig.log.put(6, 2, 0, 1));
    EXPECT_EQ(rig(rig.log.put(6, 2, 1, 1)).refused, Refused::none);
    EXPECT_EQ(rig(rig.log.put(5, 2, 1, 1)).refused, Refused::not_rising);
    EXPECT_EQ(rig(rig.log.put(5, 2, 1, 1)).refused, Refused::not_rising);  // asked again
    EXPECT_EQ(rig.state.retained().newest()->upto, Lsn{6});
}

TEST(Retained, ATrimPastACheckpointDropsIt) {
    RetainedRig rig;
    rig.records(10);
    uint64_t id = rig.checkpoint(5);
    uint64_t upload = raw(rig.log.end.index) + 1;
    rig(rig.log.put(6, 100, 0, 1));
    EXPECT_TRUE(rig(rig.log.trim(6)).dropped.empty());
    EXPECT_EQ(rig(rig.log.trim(7)).dropped, std::vector<uint64_t>{id});
    EXPECT_EQ(rig(rig.log.trim(9)).dropped, std::vector<uint64_t>{upload});
    EXPECT_EQ(rig(rig.log.put(6, 100, 1, 1)).refused, Refused::unknown);
    EXPECT_TRUE(rig.state.retained().checkpoints().empty());
}

TEST(Retained, TooManyAndAbandonedOnesGo) {
    RetainedRig rig;
    rig.records(10);
    uint64_t first = rig.checkpoint(1);
    rig.checkpoint(2);
    EXPECT_EQ(rig(rig.log.put(3, 0, 0, 0)).dropped, std::vector<uint64_t>{first});
    uint64_t upload = raw(rig.log.end.index) + 1;
    rig(rig.log.put(4, 9, 0, 1)), rig(rig.log.put(5, 9, 0, 1));
    rig(rig.log.put(4, 9, 1, 3));  // the other one has stood still for longer
    EXPECT_EQ(rig(rig.log.put(6, 9, 0, 1)).dropped, std::vector<uint64_t>{upload + 1});
    std::vector<uint64_t> dropped;
    for (int i = 0; i < 60; ++i)
        if (auto effects = apply(rig.state, rig.log.records(1)).retain)
            dropped.insert(dropped.end(), effects->dropped.begin(), effects->dropped.end());
    EXPECT_EQ(dropped, (std::vector<uint64_t>{upload, upload + 3}));
}

// A run shares its archive with records that go: it must not go with them.
TEST(Retained, ATrimFreesNothingOfARunThatIsUseful) {
    RetainedRig rig;
    rig.records(3);
    uint64_t id = rig.checkpoint(3);  // ends the archive of four entries
    EXPECT_EQ(rig.state.archives().open_first(), Index{5});
    rig.records(3);
    rig(rig.log.trim(4));
    EXPECT_EQ(rig.state.first_index(), Index{id});
    rig(rig.log.trim(5));  // drops it
    EXPECT_EQ(rig.state.first_index(), Index{5});
}

/// Batches as somebody would count them who doesn't know of archives.
struct Batches {
    struct Batch {
        uint64_t lsn, records, bytes, time_ms;
    };
    std::deque<Batch> all;

    uint64_t bytes_from(uint64_t lsn) const {
        uint64_t bytes = 0;
        for (const Batch& batch : all)
            if (batch.lsn >= lsn) bytes += batch.bytes;
        return bytes;
    }
    /// No bound lets go of what is at or above; `slack`: bytes that a bound in bytes may keep besides.
    uint64_t border(const RetentionPolicy& policy, uint64_t end, uint64_t now_ms, uint64_t slack = 0) const {
        uint64_t border = policy.records != 0 && end > policy.records ? end - policy.records : 1, newer = 0;
        for (auto batch = all.rbegin(); batch != all.rend() && policy.bytes != 0; ++batch) {
            newer += batch->bytes;
            if (newer >= policy.bytes + slack) {
                border = std::max(border, batch->lsn);
                break;
            }
        }
        for (const Batch& batch : all)
            if (policy.age_ms != 0 && slack == 0 && now_ms > batch.time_ms + policy.age_ms)
                border = std::max(border, batch.lsn + batch.records);
        return border;
    }
};

// An operator who sets a bound relies on it. A trim that was wanted by an older policy, checkpoints larger
// than the bound, and holds that end by their limit are among it.
TEST(Retained, ABoundKeepsAtLeastWhatItSaysAndNotMuchMore) {
    uint64_t by_bytes = 0, by_age = 0, by_records = 0, late = 0, held = 0, ended = 0;
    for (uint64_t seed = 1; seed <= 60; ++seed) {
        Random random(seed);
        StateLimits limits = kLimits;
        limits.archive.entries = 1 + random.below(12);
        const uint64_t slack = 2 * limits.archive.bytes + 2 * 700;
        StateLog log;
        State state(limits, LogPoint{}, 3);
        Batches batches;
        const auto due = [&] {
            return state.retained().due_trim(state.archives(), state.point(), log.now_ms);
        };
        for (int i = 0; i < 600; ++i) {
            log.now_ms += random.below(3) == 0 ? random.below(300) : 0;
            const WantedTrim before = due();
            const uint64_t first = raw(state.first_lsn()), end = raw(log.end.lsn_next);
            const std::string name(1, static_cast<char>('a' + random.below(3)));
            switch (random.below(16)) {
                case 0: {
                    pb::RetentionChange change;
                    if (random.below(2) == 0) change.set_bytes(random.below(3) * random.below(6000));
                    if (random.below(2) == 0) change.set_age_ms(random.below(3) * random.below(4000));
                    if (random.below(2) == 0) change.set_records(random.below(3) * random.below(40));
                    apply(state, log.retention(change));
                    break;
                }
                case 1:
                    apply(state, log.cursor(name, first + random.below(end - first + 1), true,
                                            random.below(2) * random.below(3000)));
                    break;
                case 2:
                case 3: apply(state, log.remove_cursor(name)); break;
                case 4: apply(state, log.put(std::max<uint64_t>(end, 2) - 1, 5000, 0, 5000)); break;
                default: {
                    const LoggedEntry entry = log.records(1 + static_cast<uint32_t>(random.below(3)),
                                                          static_cast<uint32_t>(random.below(600)));
                    batches.all.push_back({entry.header.lsn_first, entry.header.record_count,
                                           encoded_bytes(entry.header), entry.header.timestamp_ms});
                    apply(state, entry);
                }
            }
            // As the leader does it; now and then from what it knew before the last entry.
            const bool stale = random.below(4) == 0;
            const WantedTrim trim = stale ? before : due();
            const uint64_t border =
                batches.border(state.retained().policy(), raw(log.end.lsn_next), log.now_ms);
            const auto cursors = state.retained().cursors();
            if (raw(trim.before) <= first) continue;
            const RetainEffects effects = *apply(state, log.trim(raw(trim.before), trim.reason)).retain;
            const uint64_t now_first = raw(state.first_lsn());
            ASSERT_LE(now_first, std::max(border, first)) << "seed " << seed << ", step " << i;
            for (const auto& [cursor_name, cursor] : cursors) {
                if (!cursor.hold || raw(cursor.lsn) < first) continue;
                if (cursor.hold_bytes_max == 0 ||
                    batches.bytes_from(raw(cursor.lsn)) <= cursor.hold_bytes_max) {
                    ASSERT_LE(now_first, raw(cursor.lsn)) << "seed " << seed << ", cursor " << cursor_name;
                }
            }
            late += stale && now_first < raw(trim.before);
            held += !effects.floor.cursor.empty();
            ended += !effects.holds_over.empty();
            by_bytes += trim.reason == TrimReason::bytes;
            by_age += trim.reason == TrimReason::age;
            by_records += trim.reason == TrimReason::records;
            if (stale || !effects.floor.cursor.empty()) continue;
            // What is far older does go.
            ASSERT_GE(now_first,
                      batches.border(state.retained().policy(), raw(log.end.lsn_next), log.now_ms, slack))
                << "seed " << seed << ", step " << i;
        }
    }
    for (uint64_t seen : {by_bytes, by_age, by_records, late, held, ended}) EXPECT_GT(seen, 20u);
}

/// Everything there ever was.
struct Model {
    struct Entry {
        uint64_t index, lsn_first, records, of_checkpoint;
    };
    std::vector<Entry> entries;
    uint64_t first_lsn = 1;

    void check(const State& state) const {
        const uint64_t first = raw(state.first_index());
        for (const Entry& entry : entries) {
            if (entry.index >= first) return;
            ASSERT_LE(entry.lsn_first + entry.records, raw(state.first_lsn())) << entry.index;
            ASSERT_FALSE(state.retained().checkpoints().contains(entry.of_checkpoint)) << entry.index;
        }
    }
};

TEST(Retained, NoEntryThatSomebodyMayWantIsFreed) {
    uint64_t trims = 0, freed = 0, whole = 0, held = 0, dropped = 0;
    for (uint64_t seed = 1; seed <= 40; ++seed) {
        Random random(seed);
        StateLimits limits = kLimits;
        limits.archive.entries = 1 + random.below(12);
        limits.retain.upload_distance = 2000 + random.below(20'000);
        StateLog log;
        State state(limits, LogPoint{}, 3);
        Model model;
        uint64_t upload = 0, upto = 0;
        for (int i = 0; i < 1500; ++i) {
            const uint64_t end = raw(log.end.lsn_next), first = raw(state.first_lsn());
            const uint64_t some = std::max<uint64_t>(1, first + random.below(end - first + 1));
            const std::string name(1, static_cast<char>('a' + random.below(3)));
            uint64_t of = 0;
            LoggedEntry entry;
            switch (random.below(24)) {
                case 0: entry = log.trim(std::min(some, first + 8)); break;
                case 1: entry = log.cursor(name, some, random.below(2) == 0); break;
                case 2: entry = log.remove_cursor(name); break;
                case 3: entry = log.advance(name, end); break;
                case 4:
                    upto = std::max<uint64_t>(end, 2) - 1;
                    entry = log.put(upto, 40, 0, 10);
                    of = upload = entry.header.index;
                    break;
                case 5:
                case 6:
                case 7:
                case 8: {
                    auto known = state.retained().checkpoints().find(upload);
                    bool there = known != state.retained().checkpoints().end() && !known->second.whole();
                    entry = there ? log.put(upto, 40, known->second.received, 10) : log.records(1);
                    if (there) of = upload;
                    break;
                }
                default: entry = log.records(1 + static_cast<uint32_t>(random.below(3))); break;
            }
            model.entries.push_back({entry.header.index, entry.header.lsn_first,
                                     entry.header.kind == EntryKind::batch ? entry.header.record_count : 0,
                                     of});
            const Index before = state.first_index();
            const auto cursors = state.retained().cursors();
            Effects effects = apply(state, entry);
            ASSERT_GE(state.first_index(), before);
            ASSERT_GE(raw(state.first_lsn()), first);
            ASSERT_LE(state.first_lsn(), log.end.lsn_next);
            for (const auto& [cursor_name, cursor] : cursors)
                if (cursor.hold && raw(cursor.lsn) >= first) {
                    ASSERT_GE(cursor.lsn, state.first_lsn()) << cursor_name;
                }
            model.check(state);
            if (HasFatalFailure()) return;
            freed += state.first_index() > before;
            if (!effects.retain) continue;
            trims += effects.retain->trimmed_to != Lsn{};
            held += !effects.retain->floor.cursor.empty();
            dropped += effects.retain->dropped.size();
            const Checkpoint* newest = state.retained().newest();
            whole += newest != nullptr && newest->committed == Index{entry.header.index};
        }
    }
    EXPECT_GT(trims, 200u);
    EXPECT_GT(freed, 100u);
    EXPECT_GT(whole, 100u);
    EXPECT_GT(held, 50u);
    EXPECT_GT(dropped, 100u);
}

}  // namespace
}  // namespace raftd::daemon
