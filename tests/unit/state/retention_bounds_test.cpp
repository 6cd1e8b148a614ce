// Tests that retention limits bound the size of the log (P7) when it has far more archives than marks, and when its
// entries are not records.
#include <gtest/gtest.h>

#include <functional>

#include "tests/support/memory_store.h"
#include "tests/support/state_log.h"

namespace raftd::daemon {
namespace {

constexpr uint32_t kFullArchiveBytes = 64u << 20;
constexpr uint64_t kArchivesPerTiB = 16'384;

/// A state whose policy is enforced after every entry, as by a leader.
struct TrimmedLog {
    TrimmedLog(const state::StateLimits& limits, const state::RetentionPolicy& policy)
        : state(limits, {}, kFirstFeatureLevel) {
        pb::RetentionChange change;
        change.set_bytes(policy.bytes), change.set_age_ms(policy.age_ms), change.set_records(policy.records);
        add(log.change_retention(change));
    }
    void add(const LoggedEntry& entry) {
        apply_only(entry);
        const LogTime cutoff = log.time_before(state.retention().policy().age_ms);
        const state::TrimTarget due = state.retention().policy_trim_target(state.archives(), state.point(), cutoff);
        if (std::min(due.before, state.trim_limit().lsn) > state.trim_point())
            apply_only(log.trim(raw(due.before), due.reason, cutoff));
    }
    void apply_only(const LoggedEntry& entry) {
        apply(state, entry);
        ends.push_back(ends.back() + encoded_bytes(entry.header));
    }
    /// Adds one archive with one record per second, and returns the most archives that were kept meanwhile.
    uint64_t add_archives(uint64_t count) {
        uint64_t most = 0;
        for (; count > 0; --count) {
            log.now_ms += 1000;
            add(log.large_record(kFullArchiveBytes));
            most = std::max(most, kept_bytes() / kFullArchiveBytes);
        }
        return most;
    }
    /// Returns the size of the entries that members must keep.
    uint64_t kept_bytes() const { return ends.back() - ends[raw(state.gapless_index()) - 1]; }
    void reload() {
        snapshot::MemoryStore store;
        state::replace_content(store, state.encode()).value();
        const uint64_t digest = state.digest();
        state = state::State::load(state.limits(), store).value();
        EXPECT_EQ(state.digest(), digest);
    }

    StateLog log;
    state::State state;
    std::vector<uint64_t> ends{0};  // the size of the log up to each index
};

TEST(LargeRetention, EachLimitIsPreciseAtTenTiB) {
    constexpr uint64_t kKept = 10 * kArchivesPerTiB;
    for (const state::RetentionPolicy& policy :
         {state::RetentionPolicy{.bytes = kKept * kFullArchiveBytes}, state::RetentionPolicy{.age_ms = kKept * 1000},
          state::RetentionPolicy{.records = kKept}}) {
        TrimmedLog large({}, policy);
        large.add_archives(kKept);
        for (int tib = 11; tib <= 22; ++tib) {
            ASSERT_LE(large.add_archives(kArchivesPerTiB), kKept + kKept / 8000 + 1) << tib;
            ASSERT_GE(large.log.end.lsn_next - large.state.trim_point(), kKept) << tib;
        }
        large.reload();
    }
}

TEST(LargeRetention, HoldLimitIsPreciseAtTenTiB) {
    constexpr uint64_t kHeld = 10 * kArchivesPerTiB;
    TrimmedLog large({}, {.records = 1});
    large.add(large.log.set_cursor("reader", 1, true, kHeld * kFullArchiveBytes));
    large.add_archives(kHeld);
    EXPECT_EQ(large.state.trim_point(), Lsn{1});
    large.add_archives(kHeld / 8000 + 1);
    EXPECT_LT(large.kept_bytes(), 2 * uint64_t{kFullArchiveBytes});
}

// The quiet archives are the closest in size. Merging all of them would postpone their expiry by the entire period.
TEST(LargeRetention, QuietPeriodKeepsItsAgePrecision) {
    constexpr uint64_t kHourMs = 3'600'000, kHours = 6400;
    TrimmedLog large({}, {});
    for (uint64_t hour = 0; hour < kHours; ++hour) {
        large.log.now_ms += kHourMs;
        large.add(large.log.records(1));
        large.add(large.log.take_snapshot());
    }
    large.add_archives(4 * kArchivesPerTiB);
    pb::RetentionChange change;
    change.set_age_ms(large.log.now_ms - kHours / 2 * kHourMs);
    large.add(large.log.change_retention(change));
    EXPECT_GE(raw(large.state.trim_point()), kHours / 2 - kHours / 60);
}

// Small archives are merged first. If that hid them, a large log would have no rate limit on snapshots.
TEST(LargeRetention, MergedArchivesStillDelayEarlyBoundaries) {
    TrimmedLog large({.archive = {.marks_max = 100}}, {});
    large.add_archives(1000);
    for (int i = 0; i < 90; ++i) {
        large.log.now_ms += 10'000;
        large.add(large.log.records(1));
        large.add(large.log.take_snapshot());
    }
    const LogTime expected_ms{large.log.now_ms + (90 - 31) * 100};
    EXPECT_EQ(large.state.archives().next_boundary_ms(), expected_ms);
    large.reload();
    EXPECT_EQ(large.state.archives().next_boundary_ms(), expected_ms);
    large.add_archives(10);
    large.add(large.log.trim(raw(large.log.end.lsn_next)));
    EXPECT_EQ(large.state.archives().next_boundary_ms(), LogTime{});
}

constexpr state::StateLimits kSmallArchives{.archive = {.bytes = 2000, .marks_max = 32}};

LoggedEntry create_or_delete_topic(TrimmedLog& of) {
    pb::Request request;
    if (const state::TopicRecord* topic = of.state.topics().find("t"))
        request.mutable_delete_topics()->add_topics()->set_id(raw(topic->id));
    else
        request.mutable_create_topics()->add_names("t");
    return of.log.add_request(request);
}

/// Returns one source for each kind of entry that is not a record.
std::map<std::string, std::function<LoggedEntry(TrimmedLog&)>> other_entries() {
    pb::Request commit;
    commit.mutable_commit_offsets()->set_name("kafka/group");
    return {{"topics", create_or_delete_topic},
            {"cursors", [](TrimmedLog& of) { return of.log.advance_cursor("other", raw(of.log.end.lsn_next)); }},
            {"commits", [commit](TrimmedLog& of) { return of.log.add_request(commit); }},
            {"producers", [](TrimmedLog& of) { return of.log.open_producer("jobs"); }},
            {"no-ops", [](TrimmedLog& of) { return of.log.add(EntryKind::noop, {}); }},
            {"members", [](TrimmedLog& of) { return of.log.change_members({1}); }},
            {"uploads", [](TrimmedLog& of) { return of.log.put_checkpoint(1, 1000 + of.ends.size(), 0, 50); }}};
}

TEST(OtherEntries, CannotGrowTheLogBeyondALimit) {
    struct Case {
        state::RetentionPolicy policy;
        bool has_record;
        uint64_t hold_bytes_max;
    };
    // A limit on records must keep the newest record, and with it all later entries.
    const Case cases[] = {{{.bytes = 5000}, true, 0}, {{.bytes = 5000}, false, 0}, {{.age_ms = 20}, true, 0},
                          {{.records = 1}, false, 0}, {{.bytes = 1}, true, 5000},  {{.age_ms = 1}, true, 5000}};
    for (const auto& [kind, make_entry] : other_entries())
        for (const Case& each : cases) {
            TrimmedLog small(kSmallArchives, each.policy);
            if (each.hold_bytes_max != 0) small.add(small.log.set_cursor("reader", 1, true, each.hold_bytes_max));
            if (each.has_record) small.add(small.log.records(1));
            for (int i = 0; i < 1000; ++i) {
                ++small.log.now_ms;
                small.add(make_entry(small));
                ASSERT_LT(small.kept_bytes(), 5000u + 3000) << kind << ", case " << &each - cases;
            }
        }
}

TEST(OtherEntries, ConsumerDoesNotDisplaceRecords) {
    TrimmedLog small(kSmallArchives, {.bytes = 20'000});
    const uint64_t batch_bytes = kEntryHeaderBytes + 64;  // about the size of a cursor update
    for (int i = 0; i < 1000; ++i) {
        small.add(small.log.records(1, 64));
        small.add(small.log.advance_cursor("reader", raw(small.log.end.lsn_next)));
    }
    EXPECT_GT(small.state.trim_point(), Lsn{1});
    EXPECT_GE(small.log.end.lsn_next - small.state.trim_point(), 20'000 / (batch_bytes + 8));
}

TEST(OtherEntries, CurrentCheckpointDoesNotDisplaceRecords) {
    TrimmedLog small(kSmallArchives, {.bytes = 5000});
    small.add(small.log.records(2));
    for (uint64_t offset = 0; offset < 50'000; offset += 5000)
        small.add(small.log.put_checkpoint(1, 50'000, offset, 5000));
    ASSERT_NE(small.state.retention().checkpoints().latest(), nullptr);
    EXPECT_EQ(small.state.trim_point(), Lsn{1});
    for (int i = 0; i < 6; ++i) small.add(small.log.records(1, 1000));
    EXPECT_GT(small.state.trim_point(), Lsn{1});
}

}  // namespace
}  // namespace raftd::daemon
