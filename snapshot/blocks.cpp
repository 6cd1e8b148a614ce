#include "snapshot/blocks.h"

#include <algorithm>

namespace raftd::snapshot {

std::vector<BlockFiles> group_by_block(std::span<const ArchiveInfo> files, const BlockLimits& limits) {
    // With prefix sums, the weight of any block takes two binary searches.
    std::vector<uint64_t> weight_before{0};
    for (const ArchiveInfo& file : files) weight_before.push_back(weight_before.back() + file.weight);
    const auto count_before = [&](uint64_t number) {
        const auto is_before = [&](const ArchiveInfo& file) { return file.block.first < number; };
        return static_cast<size_t>(std::ranges::partition_point(files, is_before) - files.begin());
    };
    const auto is_allowed = [&](const Block& block) {
        const uint64_t weight = weight_before[count_before(block.end())] - weight_before[count_before(block.first)];
        return block.end() <= limits.archive_count && weight <= limits.weight_max;
    };

    std::vector<BlockFiles> blocks;
    for (size_t first = 0; first < files.size(); first += blocks.back().files.size()) {
        // Double the block for as long as the larger block is within the limits.
        Block block = files[first].block;
        while (block.level < Block::kLevelMax) {
            const uint32_t level = block.level + 1;
            const Block parent{block.first >> level << level, level};
            if (!is_allowed(parent)) break;
            block = parent;
        }
        blocks.push_back({block, files.subspan(first, count_before(block.end()) - first)});
    }
    return blocks;
}

}  // namespace raftd::snapshot
