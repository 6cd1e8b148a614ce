#include "sim/checks/client_oracle.h"

#include <algorithm>

#include "base/format.h"

namespace raftd::sim {
namespace {

constexpr uint32_t kRecordMagic = 0x5eed'0001, kIncompressibleMagic = 0x5eed'0002;

/// Returns a slice of a repeating sequence of increasing bytes, so that one memcmp() can verify a payload.
const std::byte* ramp_bytes(uint64_t seq, size_t bytes) {
    static const std::vector<std::byte> kRamp = [] {
        std::vector<std::byte> ramp(size_t{1} << 16);
        for (size_t i = 0; i < ramp.size(); ++i) ramp[i] = std::byte(i);
        return ramp;
    }();
    CHECK_LE(bytes + 256, kRamp.size());
    return kRamp.data() + (seq * 31 & 0xff);
}

/// Returns a piece of a pool of random bytes that is much larger than a compressed frame.
const std::byte* random_bytes(uint64_t seq, size_t bytes) {
    static const std::vector<std::byte> kPool = [] {
        std::vector<std::byte> pool(size_t{4} << 20);
        Random random(1);
        for (std::byte& value : pool) value = std::byte(random.next());
        return pool;
    }();
    return kPool.data() + seq * 32'771 % (kPool.size() - bytes);
}

}  // namespace

std::string ClientOracle::describe(RecordId id) { return fmt::format("record {} of client {}", id.seq, id.client); }

void ClientOracle::encode(RecordId id, MutableBytes into, bool is_incompressible) {
    CHECK_GE(into.size(), size_t{kRecordBytesMin});
    std::memcpy(into.data(), is_incompressible ? &kIncompressibleMagic : &kRecordMagic, 4);
    std::memcpy(into.data() + 4, &id.client, 4);
    std::memcpy(into.data() + 8, &id.seq, 8);
    std::memcpy(into.data() + kRecordBytesMin, (is_incompressible ? random_bytes : ramp_bytes)(id.seq, into.size()),
                into.size() - kRecordBytesMin);
}

bool ClientOracle::decode(ByteView record, RecordId& id) {
    uint32_t magic = 0;
    if (record.size() < kRecordBytesMin) return false;
    std::memcpy(&magic, record.data(), 4);
    std::memcpy(&id.client, record.data() + 4, 4);
    std::memcpy(&id.seq, record.data() + 8, 8);
    if (magic != kRecordMagic && magic != kIncompressibleMagic) return false;
    const std::byte* expected = (magic == kRecordMagic ? ramp_bytes : random_bytes)(id.seq, record.size());
    return std::memcmp(record.data() + kRecordBytesMin, expected, record.size() - kRecordBytesMin) == 0 &&
           id.client != 0 && id.seq != 0;
}

ClientOracle::RecordState& ClientOracle::state_of(RecordId id) {
    if (id.client >= records_by_client_.size()) records_by_client_.resize(id.client + 1);
    auto& states = records_by_client_[id.client];
    if (id.seq >= states.size()) states.resize(std::max<size_t>(id.seq + 1, states.size() * 2));
    return states[id.seq];
}

void ClientOracle::assign_lsn(RecordId id, uint64_t lsn, const char* verb) {
    if (lsn >= records_by_lsn_.size()) records_by_lsn_.resize(std::max<size_t>(lsn + 1, records_by_lsn_.size() * 2));
    RecordId& existing = records_by_lsn_[lsn];
    if (existing.client != 0 && (existing.client != id.client || existing.seq != id.seq))
        fail_run("{} was {} at LSN {}, which already holds {}", describe(id), verb, lsn, describe(existing));
    existing = id;
    RecordState& state = state_of(id);
    if (state.lsn != 0 && state.lsn != lsn)
        fail_run("{} was {} at LSN {} but is also at LSN {}", describe(id), verb, lsn, state.lsn);
    state.lsn = lsn;
    if (raw(checker_.committed_lsn_end()) <= lsn)
        fail_run("{} was {} at LSN {} before it was committed", describe(id), verb, lsn);
}

void ClientOracle::on_acked(RecordId first, uint32_t count, Lsn lsn, Lsn lsn_min) {
    if (lsn < lsn_min)
        fail_run("{} was acknowledged at LSN {}, but all LSNs below {} were committed before it was sent",
                 describe(first), lsn, lsn_min);
    for (uint32_t i = 0; i < count; ++i) {
        RecordId id{first.client, first.seq + i};
        assign_lsn(id, raw(lsn) + i, "acknowledged");
        state_of(id).status = AppendStatus::acked;
    }
    acked_ += count;
    acked_end_ = std::max(acked_end_, lsn + count);
    coverage_.hit(CoveragePoint::append_committed);
}

void ClientOracle::on_acked_without_lsn(RecordId first, uint32_t count) {
    for (uint32_t i = 0; i < count; ++i) state_of({first.client, first.seq + i}).status = AppendStatus::acked;
    acked_ += count;
    coverage_.hit(CoveragePoint::append_committed);
}

void ClientOracle::on_refused(RecordId first, uint32_t count) {
    for (uint32_t i = 0; i < count; ++i) {
        RecordState& state = state_of({first.client, first.seq + i});
        if (state.lsn != 0) fail_run("{} was refused but is in the log at LSN {}", describe(first), state.lsn);
        state.status = AppendStatus::refused;
    }
    coverage_.hit(CoveragePoint::append_refused_client);
}

void ClientOracle::on_unknown(RecordId first, uint32_t count) {
    for (uint32_t i = 0; i < count; ++i) {
        RecordState& state = state_of({first.client, first.seq + i});
        state.status = AppendStatus::unknown;
        if (state.lsn != 0) coverage_.hit(CoveragePoint::append_unknown_landed);
    }
    coverage_.hit(CoveragePoint::append_unknown);
}

void ClientOracle::add_restored_records(const std::vector<RecordId>& records) {
    for (const RecordId& id : records) {
        assign_lsn(id, raw(acked_end_), "restored");
        state_of(id).status = AppendStatus::acked;
        first_source_client_ = std::min(first_source_client_, id.client);
        acked_end_ = acked_end_ + 1;
    }
}

void ClientOracle::on_delivered(Lsn lsn, ByteView record) {
    RecordId id;
    if (!decode(record, id)) fail_run("the record at LSN {} does not match any record that a client sent", lsn);
    RecordState& state = state_of(id);
    if (id.client >= first_source_client_ && state.lsn != raw(lsn))
        fail_run("{} was sent to another cluster but is in the log at LSN {}", describe(id), lsn);
    if (state.status == AppendStatus::refused)
        fail_run("{} was refused but is in the log at LSN {}", describe(id), lsn);
    if (state.status == AppendStatus::unknown && state.lsn == 0) coverage_.hit(CoveragePoint::append_unknown_landed);
    assign_lsn(id, raw(lsn), "delivered");
}

void ClientOracle::check_complete(Lsn end) const {
    for (uint64_t lsn = raw(first_lsn()); lsn < raw(end); ++lsn)
        if (lsn >= records_by_lsn_.size() || records_by_lsn_[lsn].client == 0)
            fail_run("no client has seen the record at LSN {}", lsn);
    for (uint32_t client = 0; client < records_by_client_.size(); ++client)
        for (uint64_t seq = 0; seq < records_by_client_[client].size(); ++seq)
            // A record that was acknowledged without an LSN may have been trimmed before any client read it.
            if (records_by_client_[client][seq].status == AppendStatus::acked &&
                records_by_client_[client][seq].lsn == 0 && first_lsn() == Lsn{1})
                fail_run("{} was acknowledged but is not in the log", describe({client, seq}));
    if (acked_end_ > end)
        fail_run("the log ends at LSN {}, but appends up to LSN {} were acknowledged", end, acked_end_);
}

}  // namespace raftd::sim
