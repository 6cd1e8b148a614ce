#include "state/setting_texts.h"

#include <algorithm>

#include "base/check.h"
#include "base/codec.h"
#include "base/format.h"
#include "proto/control.pb.h"
#include "state/state_format.h"

namespace raftd::state {
namespace {

using TextValues = std::map<std::string_view, std::string_view>;  // by name

bool is_valid_setting(std::string_view name, std::string_view value) {
    const auto is_printable = [](char character) { return character >= ' ' && character <= '~'; };
    if (name.empty() || name.find('=') != name.npos) return false;
    return std::ranges::all_of(name, is_printable) && std::ranges::all_of(value, is_printable);
}

/// Skips the malformed lines.
TextValues parse_set(std::string_view lines) {
    TextValues values;
    for (size_t end = lines.find('\n'); end != lines.npos; end = lines.find('\n')) {
        const std::string_view line = lines.substr(0, end);
        lines.remove_prefix(end + 1);
        const size_t equals = line.find('=');
        if (equals == line.npos) continue;
        const std::string_view name = line.substr(0, equals), value = line.substr(equals + 1);
        if (is_valid_setting(name, value)) values[name] = value;
    }
    return values;
}

std::string format_set(const TextValues& values) {
    std::string lines;
    for (const auto& [name, value] : values) lines += fmt::format("{}={}\n", name, value);
    return lines;
}

}  // namespace

SettingTexts::Id SettingTexts::id_of(std::string_view lines) const {
    const auto found = std::ranges::find_if(sets_, [&](const auto& entry) { return entry.second.lines == lines; });
    return found != sets_.end() ? found->first : Id{0};
}

void SettingTexts::describe(Id id, pb::TopicSettings& out) const {
    for (const auto& [name, value] : parse_set(find(id))) {
        pb::TopicSettings::Text& text = *out.add_texts();
        text.set_name(std::string(name));
        text.set_value(std::string(value));
    }
}

Result<std::string> SettingTexts::plan_change(Id id, const pb::TopicSettings& change) const {
    // A setting without a value is removed.
    TextValues values = parse_set(find(id));
    for (const pb::TopicSettings::Text& text : change.texts()) {
        if (!is_valid_setting(text.name(), text.value()))
            return error(Errc::bad_input, "a setting needs a name without =, and can have only printable ASCII");
        if (text.has_value())
            values[text.name()] = text.value();
        else
            values.erase(text.name());
    }

    std::string lines = format_set(values);
    if (lines.size() > kSetBytesMax)
        return error(Errc::conflict, Reason::policy_violation,
                     fmt::format("the topic's settings take {} bytes, but the limit is {}", lines.size(), kSetBytesMax),
                     "remove a setting");

    // The empty set and a set that another topic already has take no space.
    if (lines.empty() || id_of(lines) != 0) return lines;

    // A new set must fit. If no other topic has the old set, the new one can use its space.
    const bool frees_set = id != 0 && sets_.at(id).users == 1;
    const uint64_t other_sets = size() - (frees_set ? 1 : 0);
    const uint64_t other_bytes = bytes_ - (frees_set ? find(id).size() : 0);
    if (other_sets < kSetsMax && other_bytes + lines.size() <= kBytesMax) return lines;
    return error(Errc::conflict, Reason::policy_violation,
                 fmt::format("the topics have {} different sets of settings with {} bytes, and the limits are {} sets "
                             "and {} bytes",
                             size(), bytes_, kSetsMax, kBytesMax),
                 "use the same settings as another topic");
}

void SettingTexts::count(const Set& set) {
    bytes_ += set.lines.size();
    count_tally_.add(set.owner);
    byte_tally_.add(set.owner, set.lines.size());
}

SettingTexts::Id SettingTexts::acquire(std::string_view lines, Users users) {
    if (lines.empty() || users.count == 0) return 0;

    Id id = id_of(lines);
    if (id == 0) {
        // Take the lowest free ID, so that no ID exceeds kSetsMax.
        id = 1;
        for (auto used = sets_.begin(); used != sets_.end() && used->first == id; ++used) ++id;
        sets_[id] = {.lines = std::string(lines), .owner = users.owner};
        count(sets_[id]);
    }

    sets_[id].users += users.count;
    return id;
}

void SettingTexts::release(Id id) {
    if (id == 0) return;
    Set& set = sets_.at(id);
    --set.users;
    if (set.users != 0) return;

    bytes_ -= set.lines.size();
    count_tally_.subtract(set.owner);
    byte_tally_.subtract(set.owner, set.lines.size());
    sets_.erase(id);
}

bool SettingTexts::recount(const TopicTable& topics) {
    for (auto& [id, set] : sets_) set.users = 0;
    bool has_all_sets = true;
    topics.visit({}, [&](const NamedTopic& topic) {
        if (const auto found = sets_.find(topic.details.texts); found != sets_.end())
            ++found->second.users;
        else if (topic.details.texts != 0)
            has_all_sets = false;
    });

    std::erase_if(sets_, [](const auto& entry) { return entry.second.users == 0; });
    bytes_ = 0;
    count_tally_ = byte_tally_ = {};
    for (const auto& [id, set] : sets_) count(set);
    return has_all_sets;
}

bool SettingTexts::check_invariants() const {
    CHECK_LE(size(), kSetsMax);
    CHECK_LE(bytes_, kBytesMax);
    CHECK_LE(bytes_, size() * kSetBytesMax);
    return true;
}

void SettingTexts::encode(const std::function<void(std::string key, std::string value)>& store) const {
    for (const auto& [id, set] : sets_) {
        std::string value = set.lines;
        if (set.owner != 0) value.append(1, '\0').append(as_text(std::as_bytes(std::span(&set.owner, 1))));
        store(state_key(kSettingTextKeys, id), std::move(value));
    }
}

bool SettingTexts::decode(uint64_t id, std::string_view value) {
    if (id == 0 || id > kSetsMax) return false;

    // An owner, if any, follows the lines after a null byte.
    const std::string_view lines = value.substr(0, value.find('\0'));
    uint64_t owner = 0;
    if (lines.size() != value.size()) {
        ByteReader reader(as_bytes(value.substr(lines.size() + 1)));
        owner = reader.get<uint64_t>();
        if (!reader.is_at_end() || owner == 0) return false;
    }

    if (lines.empty() || lines.size() > kSetBytesMax || bytes_ + lines.size() > kBytesMax) return false;
    // Accept only the form that format_set() writes, and each set only once, because id_of() compares the bytes.
    if (format_set(parse_set(lines)) != lines || id_of(lines) != 0) return false;

    Set& set = sets_[static_cast<Id>(id)];
    set = {.lines = std::string(lines), .owner = owner};
    count(set);
    return true;
}

}  // namespace raftd::state
