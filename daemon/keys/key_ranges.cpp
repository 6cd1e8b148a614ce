#include "daemon/keys/key_ranges.h"

#include <algorithm>

#include "base/check.h"

namespace raftd::daemon {

void KeyRanges::replace(const KeyRange& range) {
    if (range.before.index == range.last()) return;
    std::vector<KeyRange> next;
    const auto append = [&](const LogPoint& before, const LogPoint& end, const SharedKeyPart& part) {
        if (before.index >= end.index) return;
        if (!next.empty() && next.back().part == part)
            next.back().end = end;
        else
            next.push_back({{before, end}, part});
    };

    // Keep what precedes and what follows the new range.
    for (const KeyRange& old : ranges_)
        append(old.before, old.last() < range.before.index ? old.end : range.before, old.part);
    append(end(), range.before, nullptr);
    append(range.before, range.end, range.part);
    for (const KeyRange& old : ranges_)
        append(old.before.index > range.last() ? old.before : range.end, old.end, old.part);

    ranges_ = std::move(next);
    ++version_;
}

void KeyRanges::add(KeyPart part) {
    const LogRange range = part.range();
    replace({range, std::make_shared<KeyPart>(std::move(part))});
}

void KeyRanges::set_run(KeyPart& part, snapshot::SharedKeyRun run) {
    part.run = std::move(run);
    part.rows.reset();
    ++version_;
}

bool KeyRanges::drop(const SharedKeyPart& part) {
    // `part` may refer to an element of ranges_, so it is not used after the first change.
    std::vector<LogRange> dropped;
    for (const KeyRange& range : ranges_)
        if (range.part == part) dropped.push_back(range);
    for (const LogRange& range : dropped) replace({range});
    return !dropped.empty();
}

bool KeyRanges::contains(const SharedKeyPart& part) const {
    return std::ranges::find(ranges_, part, &KeyRange::part) != ranges_.end();
}

std::vector<SharedKeyPart> KeyRanges::parts() const {
    std::vector<SharedKeyPart> parts;
    for (const KeyRange& range : ranges_) {
        if (!range.part) continue;
        // Only a part that starts before its range can have had an earlier range.
        const bool may_repeat = range.part->info.before.index != range.before.index;
        if (!may_repeat || std::ranges::count(parts, range.part) == 0) parts.push_back(range.part);
    }
    return parts;
}

size_t KeyRanges::count_unwritten() const {
    const auto is_unwritten = [](const SharedKeyPart& part) { return !part->run && part->row_count() != 0; };
    return static_cast<size_t>(std::ranges::count_if(parts(), is_unwritten));
}

bool KeyRanges::check_invariants() const {
    LogPoint previous;
    for (const KeyRange& range : ranges_) {
        CHECK_EQ(range.before.index, previous.index);
        CHECK_EQ(range.before.lsn_next, previous.lsn_next);
        CHECK_LT(range.before.index, range.last());
        previous = range.end;
        if (!range.part) continue;

        const KeyPart& part = *range.part;
        CHECK((part.rows != nullptr) != (part.run != nullptr));
        CHECK(part.info.first() <= range.first() && range.last() <= part.info.last());
        const bool is_whole = part.info.first() == range.first() && part.info.last() == range.last();
        CHECK(is_whole || part.rebuild != KeyPart::Rebuild::none);
    }
    return true;
}

}  // namespace raftd::daemon
