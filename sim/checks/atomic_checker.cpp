#include "sim/checks/atomic_checker.h"

#include <algorithm>

#include "base/atomic_append.h"
#include "base/checksum.h"
#include "proto/frame.h"
#include "proto/peer.h"
#include "raft/state.h"
#include "sim/checks/invariant_checker.h"
#include "wal/format.h"

namespace raftd::sim {

const AtomicChecker::Append* AtomicChecker::find_batch(uint64_t chain) const {
    const auto found = appends_.find(chain);
    return found != appends_.end() ? &found->second : nullptr;
}

bool AtomicChecker::is_inside(uint64_t chain) const {
    const Append* append = find_batch(chain);
    return append != nullptr && batches_after(append->last) != 0;
}

void AtomicChecker::require_end(uint32_t member, uint64_t chain, std::string_view label,
                                std::string_view subject) const {
    if (is_inside(chain))
        fail_run("{}: {} of n{} stops inside an atomic append, at entry {}", label, subject, member,
                 find_batch(chain)->last.index);
}

void AtomicChecker::on_created(uint32_t member, const daemon::Node& leader, ByteView entry, uint64_t previous_chain) {
    EntryCursor cursor(entry);
    const EntryHeader header = *cursor.next();
    const uint64_t fingerprint = batch_fingerprint(header);

    if (!is_inside(previous_chain)) {
        if (batches_after(header) == 0) return;
        if (leader.state().feature_level() < kAtomicAppendLevel)
            fail_run("n{} began an atomic append at entry {} before it applied the raise", member, header.index);
        appends_[header.chain] = {Index{header.index}, Lsn{header.lsn_first}, header.record_count,
                                  entry.size(),        fingerprint,           header};
        return;
    }

    Append append = *find_batch(previous_chain);
    const bool is_announced = header.kind == EntryKind::batch && batches_after(header) + 1 == append.last.sequence;
    if (!is_announced || header.term != append.last.term || header.timestamp_ms != append.last.timestamp_ms)
        fail_run("A1: entry {} of n{} does not continue the atomic append before it", header.index, member);

    append.record_count += header.record_count;
    append.bytes += entry.size();
    append.fingerprint = checksum(std::as_bytes(std::span(&fingerprint, 1)), append.fingerprint);
    append.last = header;
    appends_[header.chain] = append;
    bytes_max_ = std::max(bytes_max_, append.bytes);
}

void AtomicChecker::on_committed(uint64_t chain) {
    // The core may commit only the first batches for now, so the entry of the append grows with each of them.
    const Append* append = find_batch(chain);
    if (append == nullptr) return;
    if (!committed_.empty() && committed_.rbegin()->second->first_lsn == append->first_lsn)
        committed_.erase(std::prev(committed_.end()));
    committed_[append->end_lsn()] = append;
    coverage_.hit(CoveragePoint::atomic_committed, !is_inside(chain));
}

const AtomicChecker::Append* AtomicChecker::find(Lsn lsn) const {
    const auto found = committed_.upper_bound(lsn);
    return found != committed_.end() && found->second->first_lsn <= lsn ? found->second : nullptr;
}

void AtomicChecker::on_cut(uint32_t member, Chains log, uint64_t keep, CoveragePoint point) {
    require_end(member, log[keep], "A2", "the shortened log");
    coverage_.hit(point, std::ranges::any_of(log.subspan(keep), [this](uint64_t chain) { return is_inside(chain); }));
}

void AtomicChecker::on_stored(uint32_t member, const daemon::Node& node, Chains log, uint64_t keep) const {
    // The buffer writes and releases each run on its own. The entries of a run are adjacent in memory.
    for (uint64_t index = keep + 1; index + 1 < log.size(); ++index) {
        if (!is_inside(log[index])) continue;
        Slice batch = node.log_entry(Index{index});
        if (!batch.try_extend(node.log_entry(Index{index + 1})))
            require_end(member, log[index], "A2", "a buffered run");
    }
}

void AtomicChecker::after_turn(uint32_t member, const daemon::Node& node, Chains log, Index applied_before) {
    nodes_[member] = &node;
    if (node.core().role() == raft::Role::leader && node.state().feature_level() >= kAtomicAppendLevel)
        is_enabled_ = true;
    if (appends_.empty()) return;

    require_end(member, node.log_end().chain, "A2", "the log");
    if (node.snapshot() != nullptr) require_end(member, node.snapshot()->at.chain, "A2", "the snapshot");
    if (const uint64_t hole = raw(node.core().state().health.hole_first); hole != 0 && hole < log.size()) {
        require_end(member, log[hole - 1], "A2", "the log before the hole");
        coverage_.hit(CoveragePoint::atomic_in_hole, is_inside(log[hole]));
    }

    require_end(member, node.commit_point().chain, "A3", "the commit point");
    require_end(member, node.state().point().chain, "A3", "the state");
    coverage_.hit(CoveragePoint::atomic_commit_inside, is_inside(log[raw(node.core().commit())]));

    if (node.state().applied() <= applied_before) return;
    check_archives(member, node.state(), log, applied_before);
    check_results(member, node.state(), log, applied_before);
}

void AtomicChecker::check_archives(uint32_t member, const state::State& state, Chains log, Index applied_before) {
    const auto& marks = state.archives().marks();
    const state::ArchiveLimits& limits = state.limits().archive;
    for (size_t at = marks.size() - 1; at > 0 && marks[at].first > applied_before + 1; --at) {
        const uint64_t chain = log[raw(marks[at].first) - 1];
        require_end(member, chain, "A2", "an archive");

        // The boundary was postponed if the archive had reached a limit before the last batch. Merged marks span
        // several archives, so only runs that keep many marks can tell.
        const Append* append = find_batch(chain);
        if (append == nullptr || limits.marks_max != state::ArchiveLimits{}.marks_max) continue;
        const uint64_t bytes = marks[at].bytes_before - marks[at - 1].bytes_before - encoded_bytes(append->last);
        const uint64_t entries = marks[at].first - marks[at - 1].first - 1;
        coverage_.hit(CoveragePoint::atomic_boundary_postponed, bytes >= limits.bytes || entries >= limits.entries);
    }
}

void AtomicChecker::check_results(uint32_t member, const state::State& state, Chains log, Index applied_before) const {
    for (uint64_t index = raw(applied_before) + 1; index <= raw(state.applied()); ++index) {
        const Append* append = find_batch(log[index]);
        const state::Producer* producer = append != nullptr ? state.producers().find(append->last.producer) : nullptr;
        // A later entry of the same turn may have evicted the producer or displaced the result.
        const state::BatchResult* result = producer != nullptr ? producer->result_of(append->last.sequence) : nullptr;
        if (result == nullptr) continue;

        const bool has_records = Lsn{result->lsn_first} == append->first_lsn &&
                                 result->record_count == append->record_count && result->position == Position{};
        if (!has_records || result->index != index || result->body_checksum != append->fingerprint)
            fail_run("A4: n{} has a wrong result for the atomic append that ends with entry {}", member, index);
    }
}

void AtomicChecker::on_entries_sent(uint32_t member, ByteView payload) {
    if (appends_.empty()) return;
    EntryHeader last{};
    for (EntryCursor cursor(payload.subspan(proto::fixed_size(payload))); const EntryHeader* header = cursor.next();)
        last = *header;
    require_end(member, last.chain, "A2", "a message");

    // Count the paths on which an append has left the leader.
    const Append* append = find_batch(last.chain);
    const auto sender = nodes_.find(member);
    if (append == nullptr || sender == nodes_.end()) return;
    const daemon::Node& node = *sender->second;
    const bool exceeds_window = append->bytes > node.settings().raft.in_flight_bytes_max;
    if (node.log_at(append->first))
        coverage_.hit(CoveragePoint::atomic_sent_from_memory, exceeds_window);
    else if (node.core().state().log.sizes().contains(append->first))  // only for an append within the window
        coverage_.hit(CoveragePoint::atomic_sent_from_disk);
    else
        coverage_.hit(CoveragePoint::atomic_sent_fetched, exceeds_window);
}

void AtomicChecker::check_groups(uint32_t member, const SimStorage& storage, const std::string& dir) const {
    if (appends_.empty()) return;

    for (const std::string& path : storage.durable_paths()) {
        const auto id = wal::parse_segment_name(std::string_view(path).substr(path.rfind('/') + 1));
        if (!id || !path.starts_with(dir)) continue;
        const std::vector<std::byte> content = storage.durable_bytes(path);
        const ByteView bytes = content;
        wal::SegmentHeader header;
        if (bytes.size() < wal::kFirstGroupOffset) continue;
        if (wal::parse_segment_header(bytes.first(wal::kBlockBytes), *id, header) != wal::BlockStatus::valid) continue;

        for (uint64_t at = wal::kFirstGroupOffset; at < bytes.size(); at += wal::kBlockBytes)
            if (wal::GroupHeader group; wal::parse_group_header(bytes.subspan(at), {*id, header.salt}, at, group))
                require_end(member, group.chain_after, "A2", "a group");
    }
}

}  // namespace raftd::sim
