#include "gateway/kafka/topic_config.h"

#include <cctype>
#include <charconv>
#include <set>

#include "base/format.h"
#include "base/topic.h"

namespace raftd::gateway::kafka {
namespace {

using Settings = pb::TopicSettings;
using Treatment = Setting::Treatment;
using Items = std::vector<std::string_view>;
using InForce = std::optional<uint64_t>;

static_assert(Settings::DELETE == 1 && Settings::COMPACT == 2 && Settings::COMPACT_AND_DELETE == 3 &&
              Settings::NONE == 4);

/// With this limit, a change of all settings fits in the 4 KiB that members accept from any client.
constexpr size_t kValueBytesMax = 500;
constexpr std::string_view kLongMax = "9223372036854775807";
constexpr std::string_view kCleanupNames[] = {"", "delete", "compact", "compact,delete", ""};
/// The codecs are in the order of Compression.
constexpr std::string_view kCompressionTypes = "uncompressed,gzip,snappy,lz4,zstd,producer";

std::string_view strip_spaces(std::string_view text) {
    text.remove_prefix(std::min(text.find_first_not_of(' '), text.size()));
    return text.substr(0, text.find_last_not_of(' ') + 1);
}

Items split_items(std::string_view list) {
    Items items;
    while (!list.empty()) {
        const size_t end = std::min(list.find(','), list.size());
        if (const std::string_view item = strip_spaces(list.substr(0, end)); !item.empty()) items.push_back(item);
        list.remove_prefix(std::min(end + 1, list.size()));
    }
    return items;
}

bool has_item(const Items& items, std::string_view item) { return std::ranges::count(items, item) != 0; }

template <class Number>
std::optional<Number> parse_config_number(std::string_view text) {
    Number value = 0;
    const auto [end, problem] = std::from_chars(text.data(), text.data() + text.size(), value);
    return problem == std::errc() && end == text.data() + text.size() ? std::optional(value) : std::nullopt;
}

/// Requires a valid integer.
int64_t integer_of(std::string_view text) { return parse_config_number<int64_t>(text).value(); }

Compression codec_of(std::string_view type) {
    const Items types = split_items(kCompressionTypes);
    if (type == types.back()) return Compression::none;
    return static_cast<Compression>(std::ranges::find(types, type) - types.begin());
}

// The values that are in force

InForce first_nonzero(std::initializer_list<uint64_t> values) {
    const auto found = std::ranges::find_if(values, [](uint64_t value) { return value != 0; });
    return found != values.end() ? InForce(*found) : std::nullopt;
}

/// As in Kafka, the limits on age and size are then only stored.
bool is_set_not_to_delete(const StoredConfig& topic) {
    const Settings::Cleanup own = topic.own.cleanup();
    return own == topic.cleanup() && (own == Settings::COMPACT || own == Settings::NONE);
}

/// Returns true if writes to other topics can delete the topic's records, whatever their age and size.
bool shares_size_limit(const StoredConfig& topic, const ClusterFacts& cluster) {
    return topic.policy.age_ms() == 0 && (cluster.log.bytes() != 0 || cluster.log.records() != 0);
}

InForce cleanup_in_force(const StoredConfig& topic, const ClusterFacts&) {
    return static_cast<uint64_t>(topic.cleanup());
}

InForce age_in_force(const StoredConfig& topic, const ClusterFacts& cluster) {
    if (shares_size_limit(topic, cluster)) return std::nullopt;
    const uint64_t unused = is_set_not_to_delete(topic) ? topic.own.retention_ms() : 0;
    return first_nonzero({unused, topic.policy.age_ms(), cluster.log.age_ms(), UINT64_MAX});
}

InForce size_in_force(const StoredConfig& topic, const ClusterFacts& cluster) {
    const uint64_t own = topic.own.retention_bytes();
    const uint64_t unused = is_set_not_to_delete(topic) || own == UINT64_MAX ? own : 0;
    return first_nonzero({topic.policy.bytes_max(), unused, shares_size_limit(topic, cluster) ? 0 : UINT64_MAX});
}

// As in Kafka, the next two are only stored while the topic is not compacted.
InForce tombstone_time_in_force(const StoredConfig& topic, const ClusterFacts&) {
    // Kafka does not allow -1 for this setting, so forever is the largest value.
    return first_nonzero(
        {std::min<uint64_t>(topic.policy.tombstone_ms(), INT64_MAX), topic.own.tombstone_ms(), kDefaultTombstoneMs});
}

InForce lag_in_force(const StoredConfig& topic, const ClusterFacts&) {
    return topic.policy.tombstone_ms() == 0 ? topic.own.compaction_lag_ms() : topic.policy.compaction_lag_ms();
}

template <uint64_t (pb::RetentionInfo::*limit)() const>
InForce log_limit_in_force(const StoredConfig& topic, const ClusterFacts& cluster) {
    return shares_size_limit(topic, cluster) ? first_nonzero({(cluster.log.*limit)()}) : std::nullopt;
}

uint64_t batch_limit_of(const ClusterFacts& cluster) { return cluster.batch_bytes_max; }
InForce batch_limit_in_force(const StoredConfig&, const ClusterFacts& cluster) { return cluster.batch_bytes_max; }

uint64_t majority_of(const ClusterFacts& cluster) { return cluster.voter_count / 2 + 1; }

/// Tools report a partition as unavailable if this exceeds its replicas.
InForce replicas_min_in_force(const StoredConfig& topic, const ClusterFacts& cluster) {
    return std::min(majority_of(cluster), first_nonzero({topic.replication_factor}).value_or(UINT64_MAX));
}

constexpr Setting::Field kCleanupField{
    [](const Settings& own) { return static_cast<uint64_t>(own.cleanup()); },
    [](Settings& own, uint64_t value) { own.set_cleanup(static_cast<Settings::Cleanup>(value)); }};
constexpr Setting::Field kAgeField{[](const Settings& own) { return own.retention_ms(); },
                                   [](Settings& own, uint64_t value) { own.set_retention_ms(value); }};
constexpr Setting::Field kSizeField{[](const Settings& own) { return own.retention_bytes(); },
                                    [](Settings& own, uint64_t value) { own.set_retention_bytes(value); }};
constexpr Setting::Field kTombstoneField{[](const Settings& own) { return own.tombstone_ms(); },
                                         [](Settings& own, uint64_t value) { own.set_tombstone_ms(value); }};
constexpr Setting::Field kLagField{[](const Settings& own) { return own.compaction_lag_ms(); },
                                   [](Settings& own, uint64_t value) { own.set_compaction_lag_ms(value); }, 0};

}  // namespace

/// The topic settings of Kafka 2.3 to 4.4, and the limits of the log.
struct SettingTable {
    using enum Setting::Treatment;
    using enum ConfigType;

    static constexpr std::string_view kFixedLevel = "the gateway chooses the level of compression";
    static constexpr std::string_view kLogLimit = "it limits the entire log; change it with raftctl retention set";

    // clang-format off
    static constexpr Setting kRows[] = {
        {.name = "cleanup.policy", .treatment = enforced, .type = list, .choices = "compact,delete",
         .broker_name = "log.cleanup.policy", .in_force = cleanup_in_force, .field = &kCleanupField},
        {.name = "delete.retention.ms", .treatment = enforced, .type = int64,
         .broker_name = "log.cleaner.delete.retention.ms", .in_force = tombstone_time_in_force,
         .field = &kTombstoneField},
        {.name = "min.compaction.lag.ms", .treatment = enforced, .type = int64,
         .broker_name = "log.cleaner.min.compaction.lag.ms", .in_force = lag_in_force, .field = &kLagField},
        {.name = "retention.bytes", .treatment = enforced, .type = int64, .min = INT64_MIN,
         .broker_name = "log.retention.bytes", .in_force = size_in_force, .field = &kSizeField},
        {.name = "retention.ms", .treatment = enforced, .type = int64, .min = -1,
         .broker_name = "log.retention.ms", .in_force = age_in_force, .field = &kAgeField},
        {.name = "compression.type", .treatment = enforced, .type = string, .default_value = "uncompressed",
         .choices = kCompressionTypes, .broker_name = "compression.type",
         .enforce = [](TopicConfig& config, std::string_view value) { config.compression_ = codec_of(value); }},
        {.name = "max.message.bytes", .treatment = enforced, .type = int32, .broker_name = "message.max.bytes",
         .in_force = batch_limit_in_force, .ceiling = batch_limit_of,
         .reason = "the members accept no larger batch; raise batch_bytes_max in raftd.toml",
         .enforce = [](TopicConfig& config, std::string_view value) {
             config.batch_bytes_max_ = static_cast<int32_t>(integer_of(value));
         }},
        {.name = "max.decompressed.message.bytes", .treatment = enforced, .type = int32, .default_value = "2147483639",
         .min = 1, .broker_name = "max.decompressed.message.bytes",
         .enforce = [](TopicConfig& config, std::string_view value) {
             config.decompressed_bytes_max_ = static_cast<int32_t>(integer_of(value));
         }},
        {.name = "message.timestamp.after.max.ms", .treatment = enforced, .type = int64, .default_value = kLongMax,
         .broker_name = "log.message.timestamp.after.max.ms",
         .enforce = [](TopicConfig& config, std::string_view value) { config.after_ms_max_ = integer_of(value); }},
        {.name = "message.timestamp.before.max.ms", .treatment = enforced, .type = int64, .default_value = kLongMax,
         .broker_name = "log.message.timestamp.before.max.ms",
         .enforce = [](TopicConfig& config, std::string_view value) { config.before_ms_max_ = integer_of(value); }},

        {.name = "min.insync.replicas", .treatment = stored, .type = int32, .min = 1,
         .broker_name = "min.insync.replicas", .in_force = replicas_min_in_force, .ceiling = majority_of,
         .reason = "a record is acknowledged as soon as a majority of the voters has it on disk"},
        {"errors.deadletterqueue.group.enable", stored, boolean, "false"},
        {"file.delete.delay.ms", stored, int64, "60000"},
        {"flush.messages", stored, int64, kLongMax, 1},
        {"flush.ms", stored, int64, kLongMax},
        {"follower.replication.throttled.replicas", stored, list},
        {"index.interval.bytes", stored, int32, "4096"},
        {"internal.segment.bytes", stored, int32, "1073741824"},
        {"leader.replication.throttled.replicas", stored, list},
        {"local.retention.bytes", stored, int64, "-2", -2},
        {"local.retention.ms", stored, int64, "-2", -2},
        {"message.downconversion.enable", stored, boolean, "false"},
        {"message.format.version", stored, string, "3.0-IV1"},
        {"min.cleanable.dirty.ratio", stored, ratio, "0.5"},
        {"preallocate", stored, boolean, "false"},
        {"remote.copy.lag.bytes", stored, int64, "0", -1},
        {"remote.copy.lag.ms", stored, int64, "0", -1},
        {"remote.log.copy.disable", stored, boolean, "false"},
        {"remote.log.delete.on.disable", stored, boolean, "false"},
        {"segment.bytes", stored, int32, "1073741824", 14},
        {"segment.index.bytes", stored, int32, "10485760", 4},
        {"segment.jitter.ms", stored, int64, "0"},
        {"segment.ms", stored, int64, "604800000", 1},

        {.name = "compression.gzip.level", .treatment = refused, .type = int32, .default_value = "-1", .min = -1,
         .reason = kFixedLevel},
        {.name = "compression.lz4.level", .treatment = refused, .type = int32, .default_value = "9",
         .reason = kFixedLevel},
        {.name = "compression.zstd.level", .treatment = refused, .type = int32, .default_value = "3", .min = -131072,
         .reason = kFixedLevel},
        {.name = "max.compaction.lag.ms", .treatment = refused, .type = int64, .default_value = kLongMax, .min = 1,
         .reason = "compaction has no deadline"},
        {.name = "message.timestamp.difference.max.ms", .treatment = refused, .type = int64, .default_value = kLongMax,
         .reason = "set message.timestamp.before.max.ms and message.timestamp.after.max.ms instead"},
        {.name = "message.timestamp.type", .treatment = refused, .type = string, .default_value = "CreateTime",
         .choices = "CreateTime,LogAppendTime", .broker_name = "log.message.timestamp.type",
         .reason = "consumers always get the producer's timestamps"},
        {.name = "remote.storage.enable", .treatment = refused, .type = boolean, .default_value = "false",
         .reason = "there is no tiered storage, and every member stores every record"},
        {.name = "unclean.leader.election.enable", .treatment = refused, .type = boolean, .default_value = "false",
         .broker_name = "unclean.leader.election.enable",
         .reason = "a topic is unavailable without a majority of the voters"},

        {.name = "raftd.retention.bytes", .treatment = reported, .type = int64, .broker_name = "raftd.retention.bytes",
         .in_force = log_limit_in_force<&pb::RetentionInfo::bytes>, .reason = kLogLimit},
        {.name = "raftd.retention.ms", .treatment = reported, .type = int64, .broker_name = "raftd.retention.ms",
         .in_force = log_limit_in_force<&pb::RetentionInfo::age_ms>, .reason = kLogLimit},
        {.name = "raftd.retention.records", .treatment = reported, .type = int64,
         .broker_name = "raftd.retention.records", .in_force = log_limit_in_force<&pb::RetentionInfo::records>,
         .reason = kLogLimit},
    };
    // clang-format on
};

std::span<const Setting> all_settings() { return SettingTable::kRows; }

namespace {

const Setting* find_setting(std::string_view name) {
    const auto found = std::ranges::find(SettingTable::kRows, name, &Setting::name);
    return found != std::end(SettingTable::kRows) ? found : nullptr;
}

// Values

/// Returns `text` in the form in which it is stored and read back, or an error that says what it must be.
Result<std::string> parse_value(const Setting& setting, std::string_view text) {
    const auto must_be = [&](const std::string& what) {
        return error(Errc::bad_input, fmt::format("{} must be {}", setting.name, what));
    };
    const auto is_printable = [](char character) { return character >= ' ' && character <= '~'; };
    if (text.size() > kValueBytesMax || !std::ranges::all_of(text, is_printable))
        return must_be(fmt::format("at most {} characters of printable ASCII", kValueBytesMax));

    std::string value(strip_spaces(text));
    if (setting.type == ConfigType::int32 || setting.type == ConfigType::int64) {
        const int64_t max = setting.type == ConfigType::int32 ? INT32_MAX : INT64_MAX;
        const std::optional<int64_t> number = parse_config_number<int64_t>(value);
        if (number && *number >= setting.min && *number <= max) return std::to_string(*number);
        return must_be(fmt::format("an integer from {} to {}", setting.min, max));
    }

    if (setting.type == ConfigType::ratio) {
        const double number = parse_config_number<double>(value).value_or(-1);
        if (number >= 0 && number <= 1) return value;
        return must_be("a number from 0 to 1");
    }

    if (setting.type == ConfigType::boolean) {
        for (char& character : value) character = static_cast<char>(std::tolower(character));
        if (value == "true" || value == "false") return value;
        return must_be("true or false");
    }

    const Items items = setting.type == ConfigType::list ? split_items(value) : Items{value};
    const Items choices = split_items(setting.choices);
    const auto is_choice = [&](std::string_view item) { return has_item(choices, item); };
    if (choices.empty() || std::ranges::all_of(items, is_choice)) return fmt::format("{}", fmt::join(items, ","));
    return must_be(fmt::format("{} of {}", setting.type == ConfigType::list ? "a list" : "one", setting.choices));
}

/// Returns the value of the setting's field that stands for the valid `value`.
uint64_t to_field(const Setting& setting, std::string_view value) {
    if (setting.type == ConfigType::list) {
        const Items items = split_items(value);
        if (items.empty()) return Settings::NONE;
        const uint64_t compact = has_item(items, kCleanupNames[Settings::COMPACT]) ? Settings::COMPACT : 0;
        return compact + (has_item(items, kCleanupNames[Settings::DELETE]) ? 1u : 0u);
    }

    const int64_t number = integer_of(value);
    if (number < 0) return UINT64_MAX;  // no limit
    return number == 0 ? setting.field->zero : static_cast<uint64_t>(number);
}

std::string from_field(const Setting& setting, uint64_t value) {
    if (setting.type == ConfigType::list) return std::string(kCleanupNames[value % std::size(kCleanupNames)]);
    return value == UINT64_MAX ? "-1" : std::to_string(std::min<uint64_t>(value, INT64_MAX));
}

std::optional<std::string_view> find_text(const Settings& settings, std::string_view name) {
    for (const Settings::Text& text : settings.texts())
        if (text.name() == name && text.has_value()) return text.value();
    return std::nullopt;
}

/// Returns the value that is set for a topic. A native client can store any text, so one that the gateway would have
/// refused, or that contradicts the setting's field, counts as absent.
std::optional<std::string> own_value(const Setting& setting, const Settings& own) {
    std::optional<std::string> value;
    if (const std::optional<std::string_view> text = find_text(own, setting.name))
        if (const Result<std::string> parsed = parse_value(setting, *text)) value = *parsed;

    if (setting.treatment == Treatment::reported) return std::nullopt;
    if (setting.treatment == Treatment::refused && value != setting.default_value) return std::nullopt;
    if (setting.field == nullptr) return value;

    const uint64_t stored = setting.field->get(own);
    if (value && to_field(setting, *value) == stored) return value;
    return stored != 0 ? std::optional(from_field(setting, stored)) : std::nullopt;
}

/// Requires a valid `value`. A stored one can exceed the ceiling too, for example after the removal of a voter.
bool exceeds_ceiling(const Setting& setting, std::string_view value, const ClusterFacts& cluster) {
    return setting.ceiling != nullptr && std::cmp_greater(integer_of(value), setting.ceiling(cluster));
}

/// Returns std::nullopt if no value of the setting would be true.
std::optional<ConfigEntry> describe_setting(const Setting& setting, const StoredConfig& config,
                                            const ClusterFacts& cluster) {
    ConfigEntry entry{std::string(setting.name), std::string(setting.default_value), setting.type,
                      setting.treatment == Treatment::reported};
    std::optional<std::string> own = own_value(setting, config.own);
    if (own && exceeds_ceiling(setting, *own, cluster)) own.reset();

    if (setting.in_force != nullptr) {
        const InForce value = setting.in_force(config, cluster);
        if (!value) return std::nullopt;
        entry.value = from_field(setting, *value);
        const bool is_overruled = setting.field != nullptr && setting.field->get(config.own) != *value;
        if (is_overruled) own.reset();
    }

    if (own) {
        entry.value = *own;
        entry.source = ConfigSource::topic;
    }

    const std::string_view origin = own ? setting.name : setting.broker_name;
    if (!origin.empty()) entry.synonyms.push_back({std::string(origin), entry.value, entry.source});
    return entry;
}

// Edits

/// Makes `change` set the valid `value`, or remove the setting if there is none.
void store_value(const Setting& setting, std::optional<std::string> value, Settings& change) {
    if (setting.treatment == Treatment::reported) return;
    if (setting.field != nullptr) {
        const uint64_t encoded = value ? to_field(setting, *value) : 0;
        setting.field->set(change, encoded);
        // Texts are scarcer than fields, so only a value that the field does not read back needs one.
        if (encoded != 0 && from_field(setting, encoded) == value) value.reset();
    }

    auto& texts = *change.mutable_texts();
    const auto has_name = [&](const Settings::Text& text) { return text.name() == setting.name; };
    texts.erase(std::remove_if(texts.begin(), texts.end(), has_name), texts.end());
    Settings::Text& text = *texts.Add();
    text.set_name(std::string(setting.name));
    if (value) text.set_value(*value);
}

/// Returns the list `current` after an APPEND or a SUBTRACT.
std::string edit_list(std::string_view current, const ConfigEdit& edit) {
    const Items old_items = split_items(current);
    std::set<std::string_view> items(old_items.begin(), old_items.end());
    for (const std::string_view item : split_items(*edit.value))
        if (edit.operation == ConfigEdit::Operation::append)
            items.insert(item);
        else
            items.erase(item);
    return fmt::format("{}", fmt::join(items, ","));
}

/// Refuses a valid `value` that the cluster cannot honor.
Failure check_support(const Setting& setting, const std::string& value, const ClusterFacts& cluster) {
    if (exceeds_ceiling(setting, value, cluster))
        return {ErrorCode::invalid_config, fmt::format("{} can be at most {}, so lower or omit it: {}", setting.name,
                                                       setting.ceiling(cluster), setting.reason)};
    if (setting.treatment == Treatment::enforced || setting.treatment == Treatment::stored) return {};

    const std::optional<ConfigEntry> standard = describe_setting(setting, {}, cluster);
    if (standard && standard->value == value) return {};
    return {ErrorCode::invalid_config,
            fmt::format("{} cannot be {}, so omit it: {}", setting.name, value, setting.reason)};
}

/// Validates one edit of a topic's settings, and adds its effect on `config` to `change`.
Failure plan_edit(const ConfigEdit& edit, const StoredConfig& config, const ClusterFacts& cluster, Settings& change) {
    const std::string& name = edit.name;
    const Setting* setting = find_setting(name);
    if (setting == nullptr)
        return {ErrorCode::invalid_config, "Kafka has no topic setting " + to_kafka_string(name, 100)};
    if (edit.operation < ConfigEdit::Operation::set || edit.operation > ConfigEdit::Operation::subtract)
        return {ErrorCode::invalid_request, "the operation on " + name + " is unknown"};

    if (edit.operation == ConfigEdit::Operation::remove) {
        store_value(*setting, std::nullopt, change);
        return {};
    }

    if (!edit.value) return {ErrorCode::invalid_request, name + " needs a value"};
    const bool is_list_edit = edit.operation != ConfigEdit::Operation::set;
    if (is_list_edit && setting->type != ConfigType::list)
        return {ErrorCode::invalid_config, name + " is not a list, so it can only be set or deleted"};

    Result<std::string> value = parse_value(*setting, *edit.value);
    if (value && is_list_edit) {
        const std::string described = describe_setting(*setting, config, cluster).value().value;
        value = parse_value(*setting, edit_list(described, edit));
    }
    if (!value) return {ErrorCode::invalid_config, value.error().message};

    if (Failure failure = check_support(*setting, *value, cluster); failure.code != ErrorCode::none) return failure;
    store_value(*setting, *value, change);
    return {};
}

Failure check_distinct_names(const std::vector<ConfigEdit>& edits) {
    std::set<std::string_view> names;
    for (const ConfigEdit& edit : edits)
        if (!names.insert(edit.name).second)
            return {ErrorCode::invalid_request, to_kafka_string(edit.name, 100) + " is named more than once"};
    return {};
}

/// If `edits` set all writable settings in `described`, drops those that only repeat it and returns true. The settings
/// about retention depend on each other, so they all stay if one of them differs.
bool drop_repetitions(std::vector<ConfigEdit>& edits, const std::vector<ConfigEntry>& described) {
    const auto is_omitted = [&](const ConfigEntry& entry) {
        return !entry.is_read_only && std::ranges::count(edits, entry.name, &ConfigEdit::name) != 1;
    };
    if (std::ranges::any_of(described, is_omitted)) return false;

    const auto is_repeated = [&](const ConfigEdit& edit) {
        const auto entry = std::ranges::find(described, edit.name, &ConfigEntry::name);
        return edit.operation == ConfigEdit::Operation::set && entry != described.end() && edit.value == entry->value;
    };
    const auto is_about_retention = [](const ConfigEdit& edit) {
        const Setting* setting = find_setting(edit.name);
        return setting != nullptr && setting->field != nullptr;
    };

    const bool changes_retention = std::ranges::any_of(
        edits, [&](const ConfigEdit& edit) { return is_about_retention(edit) && !is_repeated(edit); });
    std::erase_if(edits, [&](const ConfigEdit& edit) {
        return is_repeated(edit) && !(changes_retention && is_about_retention(edit));
    });
    return true;
}

bool have_equal_fields(const Settings& left, const Settings& right) {
    return std::ranges::all_of(all_settings(), [&](const Setting& setting) {
        return setting.field == nullptr || setting.field->get(left) == setting.field->get(right);
    });
}

}  // namespace

TopicConfig::TopicConfig(const pb::TopicInfo& partition) : is_compacted_(partition.policy().tombstone_ms() != 0) {
    for (const Setting& setting : all_settings()) {
        if (setting.enforce == nullptr) continue;
        if (const auto value = own_value(setting, partition.settings())) setting.enforce(*this, *value);
    }
}

TopicConfig TopicConfig::for_partition(const pb::TopicInfo& partition) const {
    TopicConfig config = *this;
    config.is_compacted_ = partition.policy().tombstone_ms() != 0;
    return config;
}

Failure TopicConfig::check(const BatchSummary& batch, int64_t now_ms) const {
    if (std::cmp_greater(batch.bytes, batch_bytes_max_))
        return {ErrorCode::message_too_large,
                fmt::format("the batch has {} bytes, but max.message.bytes is {}", batch.bytes, batch_bytes_max_)};
    if (std::cmp_greater(batch.compressed_record_bytes_max, decompressed_bytes_max_))
        return {ErrorCode::invalid_record,
                fmt::format("a record has {} bytes, but max.decompressed.message.bytes is {}",
                            batch.compressed_record_bytes_max, decompressed_bytes_max_)};
    if (is_compacted_ && batch.lacks_key)
        return {ErrorCode::invalid_record, "a compacted topic requires a key in every record"};
    if (before_ms_max_ != INT64_MAX && batch.time_min_ms < now_ms - before_ms_max_)
        return {ErrorCode::invalid_timestamp, "a timestamp is earlier than message.timestamp.before.max.ms allows"};
    if (batch.time_max_ms > now_ms && batch.time_max_ms - now_ms > after_ms_max_)
        return {ErrorCode::invalid_timestamp, "a timestamp is later than message.timestamp.after.max.ms allows"};
    return {};
}

StoredConfig StoredConfig::of(const pb::TopicInfo& first) {
    return {first.settings(), first.policy(), first.replication_factor()};
}

void StoredConfig::add_partition(const pb::TopicInfo& partition) {
    has_mixed_settings |= !have_equal_fields(partition.settings(), own);
}

Settings::Cleanup StoredConfig::cleanup() const {
    const bool has_limit = policy.age_ms() != UINT64_MAX || policy.bytes_max() != 0;
    if (policy.tombstone_ms() == 0)
        return own.cleanup() == Settings::NONE && !has_limit ? Settings::NONE : Settings::DELETE;
    if (has_limit || own.cleanup() == Settings::COMPACT_AND_DELETE) return Settings::COMPACT_AND_DELETE;
    return Settings::COMPACT;
}

bool StoredConfig::contains(const Settings& change) const {
    if (change.ByteSizeLong() == 0) return true;

    Settings changed = own;
    changed.MergeFrom(change);
    const auto is_current = [&](const Settings::Text& text) {
        return find_text(change, text.name()) == find_text(own, text.name());
    };
    return !has_mixed_settings && have_equal_fields(changed, own) && std::ranges::all_of(change.texts(), is_current);
}

bool may_be_description(const std::vector<ConfigEdit>& edits) { return edits.size() > all_settings().size() / 2; }

Failure plan_edits(std::vector<ConfigEdit> edits, Unnamed unnamed, const StoredConfig& config,
                   const ClusterFacts& cluster, Settings& change) {
    if (Failure failure = check_distinct_names(edits); failure.code != ErrorCode::none) return failure;

    const bool is_description =
        may_be_description(edits) && drop_repetitions(edits, describe_topic_settings(config, cluster));
    if (unnamed == Unnamed::removed && !is_description)
        for (const Setting& setting : all_settings()) store_value(setting, std::nullopt, change);

    for (const ConfigEdit& edit : edits)
        if (Failure failure = plan_edit(edit, config, cluster, change); failure.code != ErrorCode::none) return failure;
    return {};
}

std::vector<ConfigEntry> describe_topic_settings(const StoredConfig& config, const ClusterFacts& cluster) {
    std::vector<ConfigEntry> entries;
    for (const Setting& setting : all_settings()) {
        const bool may_differ_by_partition = config.has_mixed_settings && setting.field != nullptr;
        if (may_differ_by_partition) continue;
        if (auto entry = describe_setting(setting, config, cluster)) entries.push_back(std::move(*entry));
    }
    return entries;
}

std::vector<ConfigEntry> describe_default_settings(const ClusterFacts& cluster) {
    std::vector<ConfigEntry> entries;
    for (const Setting& setting : all_settings()) {
        std::optional<ConfigEntry> entry = describe_setting(setting, {}, cluster);
        if (!entry || setting.broker_name.empty()) continue;
        entry->name = setting.broker_name;
        entry->is_read_only = true;
        entries.push_back(std::move(*entry));
    }
    return entries;
}

uint64_t described_bytes_max(const StoredConfig& config) {
    constexpr uint64_t kEntryBytes = 14 + kLongMax.size();  // apart from the name and a stored text
    uint64_t bytes = config.own.ByteSizeLong();
    for (const Setting& setting : all_settings())
        bytes += kEntryBytes + std::max(setting.name.size(), setting.broker_name.size());
    return bytes;
}

}  // namespace raftd::gateway::kafka
