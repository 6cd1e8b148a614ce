#include "state/topic_table.h"

#include <algorithm>
#include <bit>
#include <cstddef>
#include <cstring>
#include <utility>

#include "base/bare_name.h"
#include "base/check.h"
#include "base/codec.h"
#include "state/state_format.h"

namespace raftd::state {
namespace {

constexpr size_t kTopicsPerBlock = 512;
/// A page of the name index is split when it reaches twice this size.
constexpr size_t kRowsPerNamePage = 512;
/// The number of rows that can be copied in sequence at the cost of one random access.
constexpr size_t kRowsCopiedPerAccess = 4;
/// The invariants are checked in every turn, so the age index of a larger table is exempt.
constexpr size_t kCheckedRowsMax = 256;

bool is_valid_topic(const NamedTopic& topic) {
    if (topic.record.next_position == Position{} || !check_topic_name(topic.name)) return false;
    const bool is_empty = topic.record.next_position == Position{1};
    return is_empty == (topic.record.last_index == Index{});
}

}  // namespace

/// Returns the row number of the topic, or rows_.size() if the topic does not exist.
size_t TopicTable::row_of(TopicId id) const {
    const auto row = std::partition_point(rows_.begin(), rows_.end(), [id](const Row& r) { return r.record.id < id; });
    const bool exists = row != rows_.end() && row->record.id == id && !row->is_removed();
    return exists ? static_cast<size_t>(row - rows_.begin()) : rows_.size();
}

/// Returns the slot of the first name that does not sort before `name`, or the end of the last page if there is no such
/// name. Requires that the table is not empty.
TopicTable::Slot TopicTable::slot_of(std::string_view name) const {
    const auto is_before = [&](uint32_t row) { return name_at(row) < name; };
    const auto page = std::partition_point(by_name_.begin(), by_name_.end() - 1,
                                           [&](const std::vector<uint32_t>& rows) { return is_before(rows.back()); });
    return {static_cast<size_t>(page - by_name_.begin()),
            static_cast<size_t>(std::partition_point(page->begin(), page->end(), is_before) - page->begin())};
}

const TopicRecord* TopicTable::find(TopicId id) const {
    const size_t row = row_of(id);
    return row == rows_.size() ? nullptr : &rows_[row].record;
}

bool TopicTable::has_partitions(std::string_view name) const {
    return can_have_partitions(name) && find(partition_name(name, 1)) != nullptr;
}

const TopicRecord* TopicTable::find(std::string_view name) const {
    if (size_ == 0) return nullptr;
    const Slot slot = slot_of(name);
    const std::vector<uint32_t>& page = by_name_[slot.page];
    return slot.offset < page.size() && name_at(page[slot.offset]) == name ? &rows_[page[slot.offset]].record : nullptr;
}

std::optional<NamedTopic> TopicTable::describe(TopicId id) const {
    const size_t row = row_of(id);
    return row == rows_.size() ? std::nullopt : std::optional(topic_at(row));
}

TopicDetails* TopicTable::find_details(TopicId id) {
    const size_t row = row_of(id);
    return row == rows_.size() ? nullptr : &details_[row];
}

uint64_t TopicTable::for_each_row(std::string_view prefix, const std::function<void(size_t row)>& action) const {
    // Without a prefix, scanning the rows in sequence is cheaper than following the name index.
    if (prefix.empty() || size_ == 0) {
        for (size_t row = 0; row < rows_.size(); ++row)
            if (!rows_[row].is_removed()) action(row);
        return rows_.size() / 2;
    }

    // The names with the prefix are adjacent in the name index.
    uint64_t cost = std::bit_width(rows_.size());
    for (Slot slot = slot_of(prefix); slot.page < by_name_.size(); slot = {slot.page + 1, 0})
        for (uint32_t row : std::span(by_name_[slot.page]).subspan(slot.offset)) {
            if (!name_at(row).starts_with(prefix)) return cost;
            action(row);
            cost += 2;
        }
    return cost;
}

uint64_t TopicTable::visit(std::string_view prefix, const std::function<void(const NamedTopic&)>& visitor) const {
    return for_each_row(prefix, [&](size_t row) { visitor(topic_at(row)); });
}

uint64_t TopicTable::edit(std::string_view prefix, const std::function<void(NamedTopic&)>& editor) {
    by_age_.reset();
    return for_each_row(prefix, [&](size_t row) {
        NamedTopic topic = topic_at(row);
        editor(topic);
        details_[row] = topic.details;
    });
}

uint64_t TopicTable::expire_aged(uint64_t age_ms, Lsn before,
                                 const std::function<void(TopicId, TopicDetails&)>& expire) {
    uint64_t cost = 0;
    if (!by_age_) {
        by_age_.emplace();
        cost += for_each_row({}, [this](size_t row) { index_age(row); });
    }

    // The leader expires each age separately, so most of the shorter ages are already past `before`.
    for (auto& [limit_ms, group] : *by_age_) {
        if (limit_ms > age_ms) break;
        ++cost;
        if (before <= group.expired_before) continue;
        group.expired_before = before;
        for (uint32_t row : group.rows)
            if (!rows_[row].is_removed()) expire(rows_[row].record.id, details_[row]);
        cost += group.rows.size() / 2;
    }
    return cost;
}

/// Adds a row to the age index, if there is one.
void TopicTable::index_age(size_t row) {
    const TopicPolicy& policy = details_[row].policy;
    if (by_age_ && policy.has_age_limit()) (*by_age_)[policy.age_ms].rows.push_back(static_cast<uint32_t>(row));
}

std::string_view TopicTable::name_of(TopicId id) const {
    const size_t row = row_of(id);
    return row == rows_.size() ? std::string_view() : name_at(row);
}

size_t TopicTable::rank_of(std::string_view name) const {
    if (size_ == 0) return 0;
    const Slot slot = slot_of(name);
    size_t rank = slot.offset;
    for (size_t page = 0; page < slot.page; ++page) rank += by_name_[page].size();
    return rank;
}

NamedTopic TopicTable::at_rank(size_t rank) const {
    auto page = by_name_.begin();
    for (; rank >= page->size(); ++page) rank -= page->size();
    return topic_at((*page)[rank]);
}

uint64_t TopicTable::add(std::span<const NamedTopic> topics) {
    for (const NamedTopic& topic : topics) {
        const Slot slot = size_ == 0 ? Slot{0, 0} : slot_of(topic.name);
        if (size_ == 0) by_name_.emplace_back();
        std::vector<uint32_t>& page = by_name_[slot.page];
        page.insert(page.begin() + static_cast<ptrdiff_t>(slot.offset), static_cast<uint32_t>(rows_.size()));

        rows_.push_back({topic.record, static_cast<uint32_t>(topic.name.size()), static_cast<uint32_t>(names_.size())});
        set_owner(rows_.back(), topic.owner);
        details_.push_back(topic.details);
        index_age(rows_.size() - 1);
        names_.append(topic.name);
        ++size_;
        name_bytes_ += topic.name.size();

        // Split a full page, so that an insertion never moves many row numbers.
        if (page.size() < 2 * kRowsPerNamePage) continue;
        std::vector<uint32_t> upper_half(page.begin() + kRowsPerNamePage, page.end());
        page.resize(kRowsPerNamePage);
        by_name_.insert(by_name_.begin() + static_cast<ptrdiff_t>(slot.page) + 1, std::move(upper_half));
    }
    return topics.size() * std::bit_width(rows_.size());
}

uint64_t TopicTable::remove(std::span<const TopicId> ids) {
    uint64_t cost = ids.size() * 2 * std::bit_width(rows_.size());
    for (TopicId id : ids) {
        const size_t row = row_of(id);
        if (row == rows_.size()) continue;

        const Slot slot = slot_of(name_at(row));
        std::vector<uint32_t>& page = by_name_[slot.page];
        page.erase(page.begin() + static_cast<ptrdiff_t>(slot.offset));
        if (page.empty()) by_name_.erase(by_name_.begin() + static_cast<ptrdiff_t>(slot.page));

        // Only mark the row as removed, because the name index refers to the later rows by their numbers.
        set_owner(rows_[row], 0);
        rows_[row].record.next_position = {};
        --size_;
        name_bytes_ -= rows_[row].name_size;
    }

    // Compaction copies the whole table, so it waits until the removed rows take a significant part of the memory.
    if (memory_bytes() > memory_bytes_max(size_, name_bytes_)) {
        cost += rows_.size() / kRowsCopiedPerAccess;
        compact();
    }
    return cost;
}

void TopicTable::set_owner(Row& row, uint64_t owner) {
    if (row.owner != 0) {
        count_tally_.subtract(row.owner);
        name_tally_.subtract(row.owner, row.name_size);
    }
    row.owner = owner;
    if (owner == 0) return;
    count_tally_.add(owner);
    name_tally_.add(owner, row.name_size);
}

/// Frees the rows and names of removed topics, and repacks the name index.
void TopicTable::compact() {
    by_age_.reset();

    // Move the remaining rows and names to the front, and record the new number of each row.
    std::vector<uint32_t> new_rows(rows_.size());
    uint32_t kept = 0, name_end = 0;
    for (size_t i = 0; i < rows_.size(); ++i) {
        const Row row = rows_[i];
        if (row.is_removed()) continue;
        std::memmove(names_.data() + name_end, names_.data() + row.name_offset, row.name_size);
        new_rows[i] = kept;
        details_[kept] = details_[i];
        rows_[kept++] = {row.record, row.name_size, name_end, row.owner};
        name_end += row.name_size;
    }
    rows_.resize(kept);
    details_.resize(kept);
    names_.resize(name_end);

    for (const std::vector<uint32_t>& page : std::exchange(by_name_, {}))
        for (uint32_t row : page) {
            if (by_name_.empty() || by_name_.back().size() == kRowsPerNamePage) by_name_.emplace_back();
            by_name_.back().push_back(new_rows[row]);
        }
}

bool TopicTable::add_batch(TopicId id, Position position, uint32_t count, Index index) {
    const size_t row = row_of(id);
    if (row == rows_.size() || rows_[row].record.next_position != position) return false;
    rows_[row].record = {id, position + count, index};
    return true;
}

/// Calls `append` with the row number of each topic, and `finish` with the first ID of a block after its last topic.
template <typename Append, typename Finish>
void TopicTable::for_each_block(Append append, Finish finish) const {
    TopicId first = kNoTopic;
    size_t count = 0;
    for (size_t row = 0; row < rows_.size(); ++row) {
        if (rows_[row].is_removed()) continue;
        if (count % kTopicsPerBlock == 0) first = rows_[row].record.id;
        append(row);
        ++count;
        if (count % kTopicsPerBlock == 0 || count == size_) finish(first);
    }
}

void TopicTable::encode_blocks(const std::function<void(std::string key, std::string value)>& store) const {
    std::string block;  // reused, so that it grows only once
    const auto append = [&](size_t row) {
        static_assert(offsetof(Row, name_size) == sizeof(TopicRecord));
        block.append(reinterpret_cast<const char*>(&rows_[row]), sizeof(TopicRecord) + sizeof(Row::name_size));
        block.append(name_at(row));
    };
    for_each_block(append, [&](TopicId first) {
        store(state_key(kTopicKeys, raw(first)), block);
        block.clear();
    });
}

void TopicTable::encode_details(const std::function<void(std::string key, std::string value)>& store) const {
    std::string block;
    bool has_details = false;
    const auto append = [&](size_t row) {
        block.append(reinterpret_cast<const char*>(&details_[row]), sizeof(TopicDetails));
        has_details = has_details || details_[row] != TopicDetails{};
    };
    for_each_block(append, [&](TopicId first) {
        if (has_details) store(state_key(kTopicDetailKeys, raw(first)), block);
        has_details = false;
        block.clear();
    });
}

bool TopicTable::decode_block(TopicId first, std::string_view value) {
    ByteReader reader(as_bytes(value));
    std::vector<NamedTopic> topics;

    // The IDs must ascend across all blocks, because row_of() uses a binary search.
    TopicId previous = rows_.empty() ? kNoTopic : rows_.back().record.id;
    do {
        const NamedTopic topic{reader.get<TopicRecord>(), reader.get_text()};
        if (!reader.ok() || topic.record.id <= previous || !is_valid_topic(topic)) return false;
        previous = topic.record.id;
        topics.push_back(topic);
    } while (!reader.is_at_end());

    add(topics);
    return topics.front().record.id == first;
}

void TopicTable::encode_owners(const std::function<void(std::string key, std::string value)>& store) const {
    if (count_tally_.amounts().empty()) return;
    std::map<uint64_t, ByteWriter> ids;  // by owner
    for (const Row& row : rows_)
        if (row.owner != 0) ids[row.owner].put(row.record.id);
    for (const auto& [owner, writer] : ids)
        store(state_key(kTopicOwnerKeys, owner), std::string(as_text(writer.view())));
}

bool TopicTable::decode_owned(uint64_t owner, std::string_view value) {
    for (ByteReader reader(as_bytes(value)); !reader.is_at_end();) {
        const size_t row = row_of(reader.get<TopicId>());
        if (!reader.ok() || row == rows_.size() || rows_[row].owner != 0) return false;
        set_owner(rows_[row], owner);
    }
    return owner != 0 && !value.empty();
}

bool TopicTable::decode_details(TopicId first, std::string_view value) {
    ByteReader reader(as_bytes(value));
    for (size_t row = row_of(first); row < rows_.size() && !reader.is_at_end(); ++row) {
        const TopicDetails& details = details_[row] = reader.get<TopicDetails>();
        const TopicRecord& record = rows_[row].record;

        // A topic with an extent must have had a batch. The extent may still be empty, because a restore to a point
        // empties that of a topic that has started anew since then.
        const bool has_valid_extent =
            details.end_lsn == Lsn{} || (details.begin_lsn <= details.end_lsn && record.next_position > Position{1});
        if (!reader.ok() || !has_valid_extent || details.first_position > record.next_position) return false;
        if (details.replication_factor > kReplicationFactorMax) return false;
    }
    return reader.is_at_end();
}

bool TopicTable::is_consistent(Index applied) const {
    // Equal names would be adjacent in the name index.
    std::string_view previous;
    for (const std::vector<uint32_t>& page : by_name_)
        for (uint32_t row : page) {
            if (name_at(row) == previous) return false;
            previous = name_at(row);
        }

    const auto is_applied = [applied](const Row& row) {
        return creation_index(row.record.id) <= applied && row.record.last_index <= applied;
    };
    return std::ranges::all_of(rows_, is_applied);
}

bool TopicTable::check_invariants() const {
    CHECK_EQ(details_.size(), rows_.size());
    CHECK_EQ(names_.size(), rows_.empty() ? size_t{0} : size_t{rows_.back().name_offset} + rows_.back().name_size);
    CHECK(size_ <= rows_.size() && name_bytes_ <= names_.size());
    CHECK(by_name_.size() <= size_ && size_ <= by_name_.size() * 2 * kRowsPerNamePage);
    CHECK(memory_bytes() <= memory_bytes_max(size_, name_bytes_));
    if (!by_age_ || rows_.size() > kCheckedRowsMax) return true;

    // A topic that an expiry would miss or skip would make this state differ from that of a restarted member.
    for (size_t row = 0; row < rows_.size(); ++row) {
        const TopicDetails& details = details_[row];
        if (rows_[row].is_removed() || !details.policy.has_age_limit()) continue;
        const auto group = by_age_->find(details.policy.age_ms);
        CHECK(group != by_age_->end() && std::ranges::binary_search(group->second.rows, row));
        CHECK_LE(std::min(group->second.expired_before, details.end_lsn),
                 std::max(details.begin_lsn, details.first_lsn));
    }
    return true;
}

}  // namespace raftd::state
