// The content of a store is untrusted, because a backup may be forged. Content that violates a limit or an
// invariant of the state must be reported as corruption. Otherwise it would fail a CHECK later or make
// members diverge.
#include <gtest/gtest.h>

#include <cstring>

#include "state/state_format.h"
#include "tests/support/memory_store.h"
#include "tests/support/state_log.h"

namespace raftd::daemon {
namespace {

using state::state_key;

/// The store of a state that has as many items of each kind as its limits allow.
struct FilledStore {
    static constexpr uint64_t kFirst = 4, kSecond = 7;  // producer ids
    static constexpr uint64_t kComplete = 9, kUpload = 10, kApplied = 11;

    FilledStore() {
        state::State state(limits, LogPoint{}, kFirstFeatureLevel, StateLog::configuration({1}));
        for (const LoggedEntry& entry :
             {log.open_producer("former"), log.batch(1, 1, 1), log.close_producer(1, 1), log.open_producer("first"),
              log.batch(kFirst, 1, 1), log.batch(kFirst, 1, 2), log.open_producer("second"),
              log.set_cursor("reader", 1), log.put_checkpoint(1, 1, 0, 1), log.put_checkpoint(2, 2, 0, 1),
              log.records(1)})
            apply(state, entry);
        store.write(state.encode()).value();
    }
    /// Applies `change` to the Record at the start of the value of `key`.
    template <class Record, class Change>
    void edit(std::string_view key, Change change) {
        std::string& value = store.keys.at(std::string(key));
        Record record;
        std::memcpy(&record, value.data(), sizeof record);
        change(record);
        std::memcpy(value.data(), &record, sizeof record);
    }
    template <class Change>
    void edit_header(Change change) {
        edit<state::StateHeader>(state::kStateHeaderKey, change);
    }
    void copy(const std::string& from, const std::string& to) { store.keys[to] = store.keys.at(from); }
    void move(const std::string& from, const std::string& to) {
        copy(from, to);
        store.keys.erase(from);
    }
    bool is_rejected() const {
        const Result<state::State> loaded = state::State::load(limits, store);
        return !loaded && loaded.error().code == Errc::damaged;
    }

    state::StateLimits limits{.producers_max = 2,
                              .results_each_max = 2,
                              .archive = {.entries = 20, .marks_max = 4},
                              .retention = {.cursors_max = 1, .checkpoints_max = 1, .uploads_max = 1},
                              .evicted_max = 2};
    StateLog log;
    snapshot::MemoryStore store;
};

using StoreForgery = std::pair<const char*, void (*)(FilledStore&)>;

void expect_each_rejected(std::initializer_list<StoreForgery> forgeries) {
    ASSERT_FALSE(FilledStore().is_rejected());
    for (const auto& [label, forge] : forgeries) {
        FilledStore filled;
        forge(filled);
        EXPECT_TRUE(filled.is_rejected()) << label;
    }
}

TEST(StateLoad, RejectsInvalidProducers) {
    static const std::string first = state::state_key('p', FilledStore::kFirst),
                             second = state::state_key('p', FilledStore::kSecond);
    expect_each_rejected({
        {"id 0", [](FilledStore& s) { s.move(second, state::state_key('p', 0)); }},
        {"a long name", [](FilledStore& s) { s.store.keys[second].append(state::kProducerNameBytesMax, 'x'); }},
        {"duplicate name", [](FilledStore& s) { s.store.keys[second].replace(40, 6, "first"); }},
        {"too many producers",
         [](FilledStore& s) { s.store.keys[state::state_key('p', 6)] = s.store.keys[second] + "2"; }},
        {"results without a producer", [](FilledStore& s) { s.store.keys.erase(first); }},
        {"too many results",
         [](FilledStore& s) {
             s.limits.results_each_max = 1;
             s.edit_header([](auto& header) { header.results_each_max = 1; });
         }},
    });
}

TEST(StateLoad, RejectsInvalidEvictedNames) {
    static const std::string evicted = state::state_key('g', 1);
    expect_each_rejected({
        {"number 0", [](FilledStore& s) { s.move(evicted, state::state_key('g', 0)); }},
        {"duplicate evicted name",
         [](FilledStore& s) {
             s.copy(evicted, state::state_key('g', 2));
             s.edit_header([](auto& header) { header.evicted_last_number = 2; });
         }},
        {"too many evicted names",
         [](FilledStore& s) {
             s.limits.evicted_max = 0;
             s.edit_header([](auto& header) { header.evicted_max = 0; });
         }},
    });
}

TEST(StateLoad, RejectsInvalidMembership) {
    static const std::string genesis = state::state_key('c', 0);
    expect_each_rejected({
        {"a used id with a value", [](FilledStore& s) { s.store.keys.at(state::state_key('u', 1)) = "x"; }},
        {"not applied yet", [](FilledStore& s) { s.copy(genesis, state::state_key('c', s.kApplied + 1)); }},
        {"too many configurations",
         [](FilledStore& s) {
             for (uint64_t at = 1; at <= state::State::kConfigsKept; ++at) s.copy(genesis, state::state_key('c', at));
         }},
    });
}

TEST(StateLoad, RejectsInvalidCursorsAndCheckpoints) {
    static const std::string complete = state::state_key('k', FilledStore::kComplete),
                             upload = state::state_key('k', FilledStore::kUpload);
    expect_each_rejected({
        {"no first LSN", [](FilledStore& s) { s.store.keys.erase("t"); }},
        {"a cursor without a name", [](FilledStore& s) { s.move("n/reader", "n/"); }},
        {"a cursor with a long name",
         [](FilledStore& s) { s.move("n/reader", "n/" + std::string(state::kCursorNameBytesMax + 1, 'x')); }},
        {"too many cursors", [](FilledStore& s) { s.copy("n/reader", "n/other"); }},
        {"checkpoint 0", [](FilledStore& s) { s.move(complete, state::state_key('k', 0)); }},
        {"too many checkpoints", [](FilledStore& s) { s.copy(complete, state::state_key('k', 2)); }},
        {"too many uploads", [](FilledStore& s) { s.copy(upload, state::state_key('k', 2)); }},
    });
    EXPECT_FALSE(state::RetentionState({}, Lsn{1}).decode_entry("z", "")) << "the key does not belong to retention";
}

TEST(StateLoad, RejectsInvalidArchives) {
    static const std::string mark = state::state_key('m', 1);
    expect_each_rejected({
        {"no mark", [](FilledStore& s) { s.store.keys.erase(mark); }},
        {"too many marks",
         [](FilledStore& s) {
             for (uint64_t first = 2; first <= 5; ++first) s.copy(mark, state::state_key('m', first));
             s.edit_header([](auto& header) { header.archive_entries = header.archive_changes = 7; });
         }},
        {"begins at entry 0",
         [](FilledStore& s) {
             s.move(mark, state::state_key('m', 0));
             s.edit_header([](auto& header) { ++header.archive_entries, header.archive_bytes += 1000; });
         }},
        {"begins after the end", [](FilledStore& s) { s.move(mark, state::state_key('m', s.kApplied + 2)); }},
        {"open archive exceeds its limit",
         [](FilledStore& s) {
             s.limits.archive.entries = s.kApplied;
             s.edit_header([](auto& header) { header.archive_entries_max = header.archive_entries; });
         }},
        {"archive smaller than its entry headers",
         [](FilledStore& s) {
             s.store.keys.erase(state::state_key('k', s.kComplete));
             s.store.keys.erase(state::state_key('k', s.kUpload));
             s.edit_header([](auto& header) { header.archive_bytes = header.archive_record_bytes; });
         }},
    });
}

// Loading does not compare the two positions, so the state must not read before its first archive mark.
TEST(StateLoad, AFirstLsnBeforeTheFirstArchiveKeepsAllArchives) {
    const state::ArchiveBounds archives({}, LogPoint{.index = Index{20}, .lsn_next = Lsn{10}});
    EXPECT_EQ(state::RetentionState({}, Lsn{3}).gapless_index(archives), Index{21});
}

// The epoch would wrap around to values that were already issued, and a fenced process could write again.
TEST(StateLoad, ProducerAtMaximumEpochCannotBeReopened) {
    FilledStore filled;
    constexpr uint64_t kId = FilledStore::kFirst;
    filled.edit<state::ProducerRecord>(state::state_key('p', kId), [](auto& record) { record.epoch = UINT32_MAX; });
    Result<state::State> state = state::State::load(filled.limits, filled.store);
    ASSERT_TRUE(state);
    const LoggedEntry entry = filled.log.open_producer("first");
    EXPECT_EQ(apply(*state, entry).producer.change, state::ProducerChange::unknown);
    EXPECT_EQ(state->producers().find(kId)->epoch, UINT32_MAX);
}

}  // namespace
}  // namespace raftd::daemon
