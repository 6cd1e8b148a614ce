#include "state/store.h"

#include "base/checksum.h"

namespace raftd::state {

uint64_t StoreBatch::digest() const {
    Checksummer sum;
    auto add = [&sum](uint64_t number) { sum.update({reinterpret_cast<const std::byte*>(&number), 8}); };

    add(raw(marker.applied.index));
    add(marker.applied.chain);

    // The lengths keep different divisions of the same bytes from having the same digest.
    for (const auto& [key, value] : keys)
        for (std::string_view text : {std::string_view(key), std::string_view(value.value())}) {
            add(text.size());
            sum.update(as_bytes(text));
        }
    return sum.digest();
}

Result<void> ContentView::for_each(
    const std::function<void(std::string_view key, std::string_view value)>& visit) const {
    for (const auto& [key, value] : content_.keys) visit(key, value.value());
    return {};
}

Result<void> replace_content(Store& store, const StoreBatch& content) {
    StoreBatch changes{{}, content.marker};
    auto next = content.keys.begin();  // both sequences are sorted by key

    // Walk through the old and the new keys together, and collect the insertions, deletions and updates.
    TRY_VOID(store.for_each([&](std::string_view key, std::string_view value) {
        for (; next != content.keys.end() && next->first < key; ++next) changes.keys.insert(*next);
        const bool is_kept = next != content.keys.end() && next->first == key;
        if (!is_kept) changes.keys[std::string(key)] = std::nullopt;
        if (is_kept && next->second != value) changes.keys.insert(*next);
        if (is_kept) ++next;
    }));

    changes.keys.insert(next, content.keys.end());
    return store.write(changes);
}

}  // namespace raftd::state
