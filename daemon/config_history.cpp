#include "daemon/config_history.h"

#include <algorithm>

#include "base/check.h"

namespace raftd::daemon {
namespace {

constexpr size_t kOlderConfigsMax = 64;  // a few KiB each

}  // namespace

ConfigHistory::ConfigHistory(std::vector<ClusterConfig> configs)
    : configs_(std::make_move_iterator(configs.begin()), std::make_move_iterator(configs.end())) {
    CHECK(!configs_.empty());
}

void ConfigHistory::push(ClusterConfig config) {
    CHECK_LT(raw(active().index), raw(config.index));
    configs_.push_back(std::move(config));
    ++version_;
}

void ConfigHistory::insert(ClusterConfig config) {
    const auto position = std::ranges::lower_bound(configs_, config.index, {}, &ClusterConfig::index);
    // The first element is the committed configuration, which supersedes any older one.
    if (position == configs_.begin() || (position != configs_.end() && position->index == config.index)) return;
    configs_.insert(position, std::move(config));
    ++version_;
}

void ConfigHistory::truncate_after(Index index) {
    while (configs_.size() > 1 && configs_.back().index > index) {
        configs_.pop_back();
        ++version_;
    }
}

void ConfigHistory::reset(ClusterConfig config) {
    configs_.clear();
    older_.clear();
    configs_.push_back(std::move(config));
    ++version_;
}

void ConfigHistory::commit_to(Index upto) {
    while (configs_.size() > 1 && configs_[1].index <= upto) {
        older_.push_back(std::move(configs_.front()));
        configs_.pop_front();
        if (older_.size() > kOlderConfigsMax) older_.pop_front();
    }
}

const ClusterConfig* ConfigHistory::at(Index index) const {
    const ClusterConfig* found = nullptr;
    for (const auto* configs : {&older_, &configs_})
        for (const ClusterConfig& config : *configs)
            if (config.index <= index) found = &config;
    return found;
}

MemberInfos ConfigHistory::infos_for(const Configuration& membership) const {
    MemberInfos infos;
    for (const auto* voter_set : {&membership.current, &membership.incoming}) {
        for (const Member& member : *voter_set) {
            auto proposed = proposed_.find(member.id);
            auto current = active().infos.find(member.id);
            if (proposed != proposed_.end())
                infos.insert(*proposed);
            else if (current != active().infos.end())
                infos.insert(*current);
        }
        snapshot::copy_roles(*voter_set, infos);
    }

    CHECK(snapshot::has_matching_infos(membership, infos));
    return infos;
}

std::vector<ConfigEntry> to_core_configs(const std::vector<ClusterConfig>& configs) {
    std::vector<ConfigEntry> entries;
    for (const ClusterConfig& config : configs) entries.push_back({config.index, config.membership});
    return entries;
}

}  // namespace raftd::daemon
