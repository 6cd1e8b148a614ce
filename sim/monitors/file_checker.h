// Checks the members' disks against the model of live records, for the invariants of docs/internals/cleaning.md:
// - Every manifest that a member publishes or starts with keeps I2, I4 and I5 (sim/checks/live_records.h).
// - Whenever a member deletes a file of its snapshot, the files that a power loss would leave keep I2 and I4.
//   Cluster::check_recovery() checks the log after the snapshot.
// - Members that finish the same round have the same kept files (I3), and a leader confirms only finished rounds.
// - A member that reports a purge as complete has none of its records.
#pragma once

#include <algorithm>
#include <set>

#include "sim/actors/cluster.h"
#include "sim/checks/client_oracle.h"
#include "sim/checks/live_records.h"

namespace raftd::sim {

/// Watches the disks of a cluster that has a RetentionChecker. Must be created before any member starts.
class FileChecker : public SimActor {
public:
    FileChecker(SimContext& context, Cluster& cluster, const ClientOracle& oracle);
    ~FileChecker() override;

    /// If set, is called during a disk call of `member`, when its cleaner has replaced or dropped `source`.
    std::function<void(uint32_t member, const snapshot::ArchiveInfo& source)> on_replaced;
    /// If set, is called during a disk call of `member`, when its cleaner has published the kept file `file`.
    std::function<void(uint32_t member, const snapshot::ArchiveInfo& file)> on_kept;
    /// If set, is called during a disk call of `member`, when it has published a manifest with a higher `readable_at`.
    std::function<void(uint32_t member)> on_readable_at_raised;

    /// Describes a record on the member's disk that is erasable as of the entry `at`, or returns an empty string if
    /// no such record exists. Searches all files, and the decompressed content of archives and kept files.
    std::string find_erasable(uint32_t member, Index at) const;
    /// What to do about a file that cannot be decompressed, such as one that is being written.
    enum class Unreadable : uint8_t { report, skip };
    /// Like find_erasable(), but for the records that satisfy `is_due`.
    std::string find_record(uint32_t member, const std::function<bool(Lsn)>& is_due,
                            Unreadable unreadable = Unreadable::report) const;
    /// Describes what the running member has yet to do for the committed plan or trim point, or returns an empty
    /// string.
    std::string find_unfinished(uint32_t member) const;
    /// Describes by how much the running member's files exceed twice the live weight, or returns an empty string.
    /// Commands do not count. Requires a plan.
    std::string find_excess(uint32_t member);
    void fire(uint32_t kind, uint64_t data) override;

private:
    enum Kind : uint32_t { throw_violation, audit_erasure };
    using Manifest = snapshot::SnapshotManifest;
    struct Member {
        std::vector<std::byte> durable_current;  // the content of CURRENT after a power loss
        // Both are empty before the first snapshot, or if the manifest is corrupt.
        std::optional<Manifest> durable, published;
        uint64_t finished_max = 0;
        Index audited_purge{};
        std::set<std::string> deleted_for_space;  // the files that were deleted while the disk had a limit
    };
    /// The first member that was seen to finish a round, and its result.
    struct Round {
        uint32_t member;
        uint64_t digest;
        std::optional<Manifest> manifest{};  // one that no later round has changed
    };

    bool is_trusted(uint32_t member) const;
    void on_starting(uint32_t member);
    void on_name_changed(uint32_t member, std::string_view from, std::string_view to);
    void on_published(uint32_t member, std::string_view occasion);
    void on_deleted(uint32_t member, std::string_view name);
    void on_revised(uint32_t member, const Manifest& before, const Manifest& after);
    const FileContent* read_content(uint32_t member, const snapshot::ArchiveInfo& file);
    bool refresh_durable(uint32_t member);
    void check_durable(uint32_t member, std::string_view occasion);
    void check_round(uint32_t member, const Manifest& manifest);
    void check_confirmed(Index at, uint32_t member, uint64_t round);
    void check_erased(uint32_t member);
    void count_sweep(const Manifest& manifest, const std::vector<Lsn>& kept);

    Cluster& cluster_;
    RetentionChecker& model_;
    const ClientOracle& oracle_;
    std::map<uint32_t, Member> members_;
    std::map<std::string, FileContent> contents_;  // by file name, which includes a hash of the content
    std::map<uint64_t, Round> rounds_;
    std::optional<Violation> violation_;  // found during a disk call, which must not throw
};

}  // namespace raftd::sim
