#include "cli/cluster/divergence.h"

#include <algorithm>
#include <map>

#include "base/format.h"
#include "base/uuid.h"
#include "cli/framework/command.h"

namespace raftd::cli {
namespace {

constexpr size_t kArchiveNameHashDigits = 32;

/// Compares the log of one member with that of a reference member, and finds the first difference by
/// bisecting the hash chain.
class ChainBisection {
public:
    ChainBisection(const MemberReport& reference, const MemberReport& member, const ChainQuery& query,
                   Comparison& result)
        : reference_(reference), member_(member), query_(query), result_(result) {}

    void run(uint64_t from_lsn) {
        const uint64_t end = std::min(reference_.chain->commit_index(), member_.chain->commit_index());
        uint64_t begin = std::max(reference_.chain->base_index(), member_.chain->base_index());

        // Each hash covers all earlier entries, so the logs are equal if the last entry that both have committed is.
        auto at_end = query_both(end);
        if (!at_end || at_end->is_equal()) return;

        // Bisection needs an entry at which the chains still match. If they differ even at the start of the range, the
        // first difference may be out of reach.
        if (from_lsn != 0) begin = std::max(begin, index_before(from_lsn));
        auto at_begin = query_both(begin);
        if (!at_begin) return;
        if (!at_begin->is_equal()) return report_difference(*at_begin, true);
        bisect(begin, std::move(*at_end));
    }

private:
    struct ChainPair {
        pb::Chain reference, member;
        bool is_equal() const { return reference.chain() == member.chain(); }
    };

    void report_not_compared(const std::string& reason) {
        result_.not_compared.push_back({member_.name, "log", reason});
    }

    /// Queries entry `index` on both members. If either query fails, records the reason and returns
    /// std::nullopt.
    std::optional<ChainPair> query_both(uint64_t index) {
        pb::ChainRequest request;
        request.set_index(index);
        ChainPair pair;
        for (const MemberReport* source : {&reference_, &member_}) {
            pb::Chain& chain = source == &reference_ ? pair.reference : pair.member;
            if (index == 0) {  // the genesis precedes the first entry
                chain = *source->chain;
                chain.set_chain(chain.base_chain());
                continue;
            }

            auto response = query_(*source, request);
            if (!response) {
                report_not_compared(source->name + ": " + response.error().message);
                return std::nullopt;
            }
            chain = std::move(*response);
            if (!check_usable(*source, chain)) return std::nullopt;
        }
        return pair;
    }
    bool check_usable(const MemberReport& source, const pb::Chain& chain) {
        if (chain.availability() == pb::Chain::AVAILABLE) return true;

        if (chain.availability() == pb::Chain::CORRUPT)
            result_.differences.push_back(
                {"corruption", source.name, "", chain.index(), 0, chain.file(), chain.message()});
        else if (chain.availability() == pb::Chain::TRIMMED)
            report_not_compared(fmt::format("{} no longer has entry {}", source.name, chain.index()));
        else
            report_not_compared(fmt::format("{} cannot report the checksum of entry {}{}", source.name, chain.index(),
                                            chain.message().empty() ? "" : ": " + chain.message()));
        return false;
    }
    uint64_t index_before(uint64_t lsn) {
        pb::ChainRequest request;
        request.set_lsn(lsn);
        auto response = query_(reference_, request);
        return response && response->availability() == pb::Chain::AVAILABLE ? response->index() - 1 : 0;
    }

    /// Invariant: the chains match at `last_equal` and differ at `index`, the entry in `first_different`.
    void bisect(uint64_t last_equal, ChainPair first_different) {
        uint64_t index = std::min(reference_.chain->commit_index(), member_.chain->commit_index());
        while (index - last_equal > 1) {
            const uint64_t middle = last_equal + (index - last_equal) / 2;
            auto pair = query_both(middle);
            if (!pair) return;
            if (pair->is_equal()) {
                last_equal = middle;
            } else {
                index = middle;
                first_different = std::move(*pair);
            }
        }

        report_difference(first_different, false);
    }
    void report_difference(const ChainPair& pair, bool or_before) {
        const pb::Chain& entry = pair.member;
        std::string message = fmt::format("{} has {}, but {} has {}", member_.name, describe_entry(entry),
                                          reference_.name, describe_entry(pair.reference));
        if (or_before) message += "; the difference may begin earlier, in entries that cannot be compared";
        result_.differences.push_back({"chain", member_.name, reference_.name, entry.index(), entry.lsn_first(),
                                       entry.file(), std::move(message)});
    }
    static std::string describe_entry(const pb::Chain& entry) {
        const std::string records =
            entry.records() == 0 ? "no records" : fmt::format("{} from LSN {}", entry.records(), entry.lsn_first());
        return fmt::format("term {}, {}, body {}, chain {}", entry.term(), records, to_hex(entry.body_checksum()),
                           to_hex(entry.chain()));
    }

    const MemberReport& reference_;
    const MemberReport& member_;
    const ChainQuery& query_;
    Comparison& result_;
};

/// Returns the member with the highest commit index in the largest group of members whose chains match.
const MemberReport* choose_reference(const std::vector<const MemberReport*>& members,
                                     const std::map<const MemberReport*, uint64_t>& chains) {
    auto rank = [&](const MemberReport* member) {
        const auto own_chain = chains.find(member);
        const auto votes = own_chain == chains.end() ? 0 : std::ranges::count_if(chains, [&](const auto& other) {
            return other.second == own_chain->second;
        });
        return std::pair(votes, member->chain->commit_index());
    };
    return *std::ranges::max_element(members, {}, rank);
}

/// Groups members by a value that they report.
template <class Value>
struct ValueGroups {
    std::map<Value, std::vector<const MemberReport*>> groups;
    const MemberReport* plurality_member() const {
        auto largest = std::ranges::max_element(groups, {}, [](const auto& group) { return group.second.size(); });
        return largest->second.front();
    }
};

void compare_states(const std::vector<MemberReport>& members, uint64_t (*index)(const pb::VerifyProgress&),
                    uint64_t (*digest)(const pb::VerifyProgress&), const char* source,
                    std::map<std::string, bool>& compared, Comparison& result) {
    std::map<uint64_t, ValueGroups<uint64_t>> by_index;
    for (const MemberReport& member : members)
        if (member.read_back && index(*member.read_back) != 0)
            by_index[index(*member.read_back)].groups[digest(*member.read_back)].push_back(&member);

    // A digest is compared only with those of the same entry, and the most common one counts as correct.
    for (const auto& [entry, tally] : by_index) {
        size_t count = 0;
        for (const auto& [value, group] : tally.groups) count += group.size();
        if (count < 2) continue;

        for (const auto& [value, group] : tally.groups)
            for (const MemberReport* member : group) {
                compared[member->name] = true;
                const MemberReport* reference = tally.plurality_member();
                if (value == digest(*reference->read_back)) continue;
                result.differences.push_back(
                    {"state", member->name, reference->name, entry, 0,
                     std::string(source) == "snapshot" ? fmt::format("snapshot/state-{}", entry) : "",
                     fmt::format("its replicated state at entry {} has digest {}, but the digest on {} is {}", entry,
                                 to_hex(value), reference->name, to_hex(digest(*reference->read_back)))});
            }
    }
}

/// Sorts `members` by commit index, and removes each member whose log ends before another member's log
/// begins, because the two have no entry to compare.
void drop_lagging_members(std::vector<const MemberReport*>& members, Comparison& result) {
    std::ranges::sort(members, {}, [](const auto* member) { return member->chain->commit_index(); });
    auto find_disjoint = [&](const MemberReport* member) {
        return std::ranges::find_if(members, [&](const MemberReport* other) {
            return other->chain->base_index() > member->chain->commit_index();
        });
    };

    while (!members.empty()) {
        const MemberReport* member = members.front();
        auto other = find_disjoint(member);
        if (other == members.end()) return;
        result.not_compared.push_back(
            {member->name, "log",
             fmt::format("its log ends at entry {}, but {}'s log begins after entry {}", member->chain->commit_index(),
                         (*other)->name, (*other)->chain->base_index())});
        members.erase(members.begin());
    }
}

}  // namespace

void compare_chains(const std::vector<MemberReport>& members, uint64_t from_lsn, const ChainQuery& query,
                    Comparison& result) {
    std::vector<const MemberReport*> reachable;
    for (const MemberReport& member : members)
        if (member.chain) reachable.push_back(&member);
    drop_lagging_members(reachable, result);
    result.member_count = reachable.size();
    if (reachable.empty()) return;

    for (const MemberReport* member : reachable)
        if (member->chain->commit_index() < result.target_index)
            result.not_compared.push_back({member->name, "log",
                                           fmt::format("it has committed only {} of {} entries",
                                                       member->chain->commit_index(), result.target_index)});

    const MemberReport* slowest = reachable.front();
    result.index = slowest->chain->commit_index();
    result.lsn = slowest->chain->commit_lsn();

    // The reference is a member whose chain at that entry is the most common one, so that the odd member is the one
    // reported.
    std::map<const MemberReport*, uint64_t> chains;
    pb::ChainRequest request;
    request.set_index(result.index);
    for (const MemberReport* member : reachable) {
        auto response = query(*member, request);
        if (response && response->availability() == pb::Chain::AVAILABLE) chains[member] = response->chain();
    }

    const MemberReport* reference = choose_reference(reachable, chains);
    for (const MemberReport* member : reachable)
        if (member != reference) ChainBisection(*reference, *member, query, result).run(from_lsn);
}

void compare_archives(const std::vector<MemberReport>& members, uint64_t from_lsn, Comparison& result) {
    using Archive = std::pair<uint64_t, std::string>;  // last index and hash
    std::map<uint64_t, ValueGroups<Archive>> by_first;
    std::map<uint64_t, uint64_t> lsns;
    for (const MemberReport& member : members) {
        if (!member.snapshots) continue;
        for (const pb::Archive& archive : member.snapshots->archives()) {
            if (archive.lsn_next() <= from_lsn) continue;
            by_first[archive.first()].groups[{archive.last(), archive.hash()}].push_back(&member);
            lsns[archive.first()] = archive.lsn_first();
        }
    }

    auto name = [](uint64_t first, const Archive& archive) {
        return fmt::format("{}-{}-{}", first, archive.first, archive.second.substr(0, kArchiveNameHashDigits));
    };

    for (const auto& [first, tally] : by_first) {
        if (tally.groups.size() < 2) continue;
        const MemberReport* reference = tally.plurality_member();
        const auto reference_group = std::ranges::find_if(tally.groups, [&](const auto& group) {
            return std::ranges::find(group.second, reference) != group.second.end();
        });
        for (const auto& [archive, group] : tally.groups)
            for (const MemberReport* member : group)
                if (archive != reference_group->first)
                    result.differences.push_back({"archive", member->name, reference->name, first, lsns[first],
                                                  "snapshot/" + name(first, archive) + ".zst",
                                                  fmt::format("it has {}, but {} has {}", name(first, archive),
                                                              reference->name, name(first, reference_group->first))});
    }
}

void compare_kept_files(const std::vector<MemberReport>& members, Comparison& result) {
    std::map<uint64_t, ValueGroups<uint64_t>> by_round;
    for (const MemberReport& member : members)
        if (member.snapshots && member.snapshots->finished_round() != 0)
            by_round[member.snapshots->finished_round()].groups[member.snapshots->kept_digest()].push_back(&member);

    for (const auto& [finished, tally] : by_round) {
        const MemberReport* reference = tally.plurality_member();
        const uint64_t expected = reference->snapshots->kept_digest();
        for (const auto& [digest, group] : tally.groups) {
            if (digest == expected) continue;
            const std::string what =
                fmt::format("after round {} of cleaning, its kept files have digest {}, but the digest on {} is {}",
                            finished, to_hex(digest), reference->name, to_hex(expected));
            for (const MemberReport* member : group)
                result.differences.push_back({"archive", member->name, reference->name, 0, 0, "", what});
        }

        const bool is_alone = tally.groups.size() == 1 && tally.groups.begin()->second.size() == 1;
        if (is_alone && members.size() > 1)
            result.not_compared.push_back({reference->name, "kept files",
                                           fmt::format("no other member's last round of cleaning is {}", finished),
                                           false});
    }
}

void compare_read_back(const std::vector<MemberReport>& members, Comparison& result) {
    size_t read_count = 0;
    for (const MemberReport& member : members) {
        if (!member.read_back) continue;
        ++read_count;
        for (const pb::Corruption& corruption : member.read_back->corruptions())
            result.differences.push_back({"corruption", member.name, "", corruption.first(), corruption.lsn(),
                                          corruption.file(), corruption.message()});
    }

    // Compare the states in the snapshots, and then those in memory.
    std::map<std::string, bool> compared;
    compare_states(
        members, [](const pb::VerifyProgress& v) { return v.state_index(); },
        [](const pb::VerifyProgress& v) { return v.state_digest(); }, "snapshot", compared, result);
    compare_states(
        members, [](const pb::VerifyProgress& v) { return v.applied_index(); },
        [](const pb::VerifyProgress& v) { return v.applied_digest(); }, "memory", compared, result);

    for (const MemberReport& member : members)
        if (member.read_back && !compared[member.name] && read_count > 1)
            result.not_compared.push_back({member.name, "state",
                                           fmt::format("no other member has replicated state at the same "
                                                       "entry to compare with (its snapshot is at entry {})",
                                                       member.read_back->state_index()),
                                           false});
}

bool Comparison::compared_nothing() const { return target_index != 0 && (member_count < 2 || index == 0); }

}  // namespace raftd::cli
