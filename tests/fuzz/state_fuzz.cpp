// Fuzzes the replicated state with arbitrary store contents and arbitrary committed entries. Loading must
// detect corruption or yield a consistent state, and no entry that a client could cause may fail a check.
#include "base/features.h"
#include "state/state.h"

#include "base/atomic_append.h"
#include "base/codec.h"
#include "tests/support/memory_store.h"

using namespace raftd;

namespace {

constexpr state::StateLimits kLimits{
    .producers_max = 4,
    .results_each_max = 8,
    .results_total_max = 70,
    .producer_idle_ms = 10,
    .archive = {.bytes = 1000, .entries = 5, .marks_max = 4},
    .retention = {.cursors_max = 2, .checkpoints_max = 2, .uploads_max = 2, .upload_idle_bytes_max = 500},
    .evicted_max = 3,
    .topics = {.topics_max = 2, .name_bytes_max = 10}};

/// Checks that encoding and reloading `state` preserves its digest.
void check_round_trip(const state::State& state) {
    snapshot::MemoryStore store;
    if (!store.write(state.encode())) __builtin_trap();
    auto reloaded = state::State::load(kLimits, store);
    if (!reloaded || reloaded->digest() != state.digest()) __builtin_trap();
}

void fuzz_state_load(ByteReader& reader) {
    snapshot::MemoryStore store;
    LogPoint& applied = store.last_marker.emplace().applied;
    applied.index = Index{reader.get<uint32_t>()};
    applied.lsn_next = Lsn{raw(applied.index) + 1};
    applied.timestamp_ms = LogTime{10'000};
    while (!reader.is_at_end() && reader.ok()) {
        auto key = reader.get_bytes(reader.get<uint8_t>());
        auto value = reader.get_bytes(reader.get<uint16_t>());
        if (reader.ok()) store.keys[std::string(as_text(key))] = as_text(value);
    }
    auto state = state::State::load(kLimits, store);
    if (state) check_round_trip(*state);
}

void fuzz_state_apply(ByteView entries) {
    state::State state(kLimits, LogPoint{}, kFirstFeatureLevel);
    bool is_inside_append = false;
    EntryCursor cursor(entries);
    while (const EntryHeader* input_header = cursor.next()) {
        EntryHeader header = *input_header;
        finalize_header(header, state.point(), Term{1}, LogTime{header.timestamp_ms});
        if (check_header_format(header) != EntryError::none) continue;
        const Lsn gapless_lsn = state.gapless_lsn();
        const Index gapless_index = state.gapless_index();
        state.apply(header, cursor.body());
        if (!state.check_invariants()) __builtin_trap();
        if (state.gapless_lsn() < gapless_lsn || state.gapless_index() < gapless_index) __builtin_trap();
        is_inside_append = batches_after(header) != 0;
    }

    // A member never saves its state inside an atomic append (H31). A new leader's no-op would end this one.
    if (is_inside_append) {
        EntryHeader noop{};
        noop.kind = EntryKind::noop;
        finalize_header(noop, state.point(), Term{1}, LogTime{});
        state.apply(noop, {});
    }
    check_round_trip(state);
}

}  // namespace

extern "C" int LLVMFuzzerTestOneInput(const uint8_t* data, size_t size) {
    ByteReader reader({reinterpret_cast<const std::byte*>(data), size});
    if (reader.get<uint8_t>() == 0)
        fuzz_state_load(reader);
    else
        fuzz_state_apply(reader.remaining());
    return 0;
}
