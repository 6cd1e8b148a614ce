// Keeps each limited credential within its share of the replicated tables (docs/internals/design.md#table-shares).
//
// PendingRequests passes every command of a client through admit(), so no request can bypass the shares. A share
// covers the applied entries and everything that the owner's unapplied commands can add. A command that adds nothing,
// such as a deletion or an update, is never refused. Loop thread only. Read next: state/owners.h.
#pragma once

#include <array>
#include <map>
#include <memory>

#include "base/principal.h"
#include "daemon/context.h"
#include "state/state.h"

namespace raftd::daemon {

/// Returns the owner that stands for the credentials called `name`, which is never 0.
uint64_t owner_named(std::string_view name);
/// Returns the owner of the entries that `caller` adds, which is 0 unless the caller is limited. Credentials with the
/// same name are the same owner.
uint64_t owner_of(const Principal& caller);

/// Admits the commands of limited clients on the leader, and names the clients that have used up a share.
class TableShares {
public:
    using Amounts = std::array<uint64_t, state::kSharedTables>;

    /// Charges an unapplied command to its owner until the claim is destroyed.
    class Claim {
    public:
        Claim(TableShares& shares, uint64_t owner, const Amounts& amounts);
        ~Claim();
        Claim(const Claim&) = delete;
        Claim& operator=(const Claim&) = delete;

    private:
        TableShares& shares_;
        uint64_t owner_;
        Amounts amounts_;
    };

    TableShares(const Context& context, const state::State& state) : context_(context), state_(state) {}

    /// Makes `caller`, which must be limited, the owner of `command`, and returns a claim that must live until the
    /// command is applied or lost. `term` is the leader's term. Fails like check(), and with `unavailable` if the
    /// decision depends on entries that are not applied yet.
    Result<std::unique_ptr<Claim>> admit(const Principal& caller, pb::Command& command, Term term);
    /// Fails if `command` would exceed a share of `caller` in the applied state. The error says what to delete.
    Result<void> check(const Principal& caller, const pb::Command& command) const;
    /// Returns true if `caller` is limited and has no room in `table` once its unapplied commands are counted.
    bool is_used_up(const Principal& caller, state::SharedTable table) const;
    /// Appends limit_near or limit_reached, with the table and the client, for the shares that are nearly used up.
    void add_alarms(std::vector<std::string>& alarms) const;

private:
    state::Holding holding_of(const Principal& caller, size_t table) const;
    void note_exhausted(const Principal& caller, size_t table);

    const Context& context_;
    const state::State& state_;
    std::array<state::Tally, state::kSharedTables> claimed_;
    std::map<std::string, Instant> exhausted_at_;  // by the detail of the alarm; only for tables that evict
};

}  // namespace raftd::daemon
