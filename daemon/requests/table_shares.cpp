#include "daemon/requests/table_shares.h"

#include <algorithm>
#include <set>

#include "base/alarm.h"
#include "base/checksum.h"
#include "base/format.h"
#include "daemon/requests/responses.h"
#include "proto/control.pb.h"

namespace raftd::daemon {
namespace {

using state::SharedTable;

constexpr Duration kExhaustionAlarmTime = seconds(300);
constexpr size_t kShareAlarmsMax = 16;

/// Describes a SharedTable to its clients. view/limits.cpp describes it to operators.
struct TableInfo {
    std::string_view name, what;
    Errc code;
    Reason reason;
    const char* hint;
    uint64_t step;  // the most that one entry or commit adds; 0 if the table evicts, so that a full share is normal
};

constexpr const char* kDeleteGroups =
    "delete the groups that you no longer use: raftctl group list, and raftctl group delete GROUP";
constexpr const char* kDeleteTopics =
    "delete the topics that you no longer use with raftctl topic delete NAME, which needs an admin grant, or ask for a "
    "credential with a higher --topics-max";
constexpr const char* kReuseSettings = "give your topics the same settings, or delete those that you no longer use";
constexpr const char* kReuseProducers = "close the producers that you no longer use, or wait until one is idle";

/// In the order of SharedTable.
constexpr std::array<TableInfo, state::kSharedTables> kTableInfos{{
    {"cursors", "cursors", Errc::conflict, Reason::cursor_limit,
     "delete the cursors that you no longer use: raftctl cursor list, and raftctl cursor delete NAME [--topic TOPIC]",
     1},
    {"kafka_offsets", "committed offsets", Errc::conflict, Reason::cursor_limit, kDeleteGroups, 128},
    {"kafka_offset_metadata_bytes", "bytes of metadata of committed offsets", Errc::conflict, Reason::too_large,
     kDeleteGroups, kCommitMetadataBytesMax},
    {"topics", "topics", Errc::conflict, Reason::topic_limit, kDeleteTopics, 1},
    {"topic_name_bytes", "bytes of topic names", Errc::conflict, Reason::topic_limit, kDeleteTopics,
     kTopicNameBytesMax},
    {"setting_sets", "different sets of topic settings", Errc::conflict, Reason::policy_violation, kReuseSettings, 1},
    {"setting_bytes", "bytes of topic settings", Errc::conflict, Reason::policy_violation, kReuseSettings,
     state::SettingTexts::kSetBytesMax},
    {"producers", "active producers", Errc::unavailable, Reason::none, kReuseProducers, 0},
    // A client would retry `unavailable` until its timeout, and the wait can be much longer.
    {"kafka_producers", "active pairs of a Kafka producer and a partition", Errc::conflict, Reason::none,
     "reuse your Kafka producers, or wait until one has been idle for five minutes", 0},
    {"producer_names", "remembered producer names", Errc::conflict, Reason::none, "reuse producer names", 0},
}};

/// What a command needs of one table.
struct Demand {
    uint64_t growth = 0;   // what the command adds to its owner's holding in the applied state
    uint64_t written = 0;  // the most that it can add, whatever the entries before it remove
    /// `growth` is also unreliable while other commands of the owner write to the table.
    bool depends_on_order = false;
};

/// Measures what a command of `owner` needs of each table.
class Demands {
public:
    Demands(const state::State& state, uint64_t owner, const pb::Command& command) : state_(state), owner_(owner) {
        const pb::Request& request = command.request();
        if (request.has_change_cursor()) add_change(request.change_cursor());
        if (request.has_commit_offsets()) add_commit(request.commit_offsets());
        if (request.has_create_topics()) add_creation(request.create_topics());
        if (request.has_change_settings()) add_settings(request.change_settings());
        if (request.has_open_producer()) add_producer(command);
    }
    const Demand& operator[](size_t table) const { return demands_[table]; }

private:
    void add(SharedTable table, Demand more) {
        Demand& demand = demands_[static_cast<size_t>(table)];
        demand = {demand.growth + more.growth, demand.written + more.written, more.depends_on_order};
    }

    void add_change(const pb::CursorChange& change) {
        if (change.op() != pb::CursorChange::REMOVE) add_cursor(TopicId{change.topic()}, change.name(), 0);
    }

    void add_commit(const pb::CommitOffsets& commit) {
        for (const pb::CommitOffsets::Cursor& change : commit.cursors())
            if (change.lsn() != 0) add_cursor(TopicId{change.topic()}, commit.name(), change.metadata().size());
    }

    void add_cursor(TopicId topic, std::string_view name, uint64_t metadata_bytes) {
        if (state_.is_deleted(topic)) return;
        const state::Cursor* existing = state_.retention().cursors().find(topic, name);
        const bool was_own = existing != nullptr && existing->owner == owner_;
        // Overwriting another owner's cursor adds to this owner's holding only if the cursor changes hands.
        const bool is_own = state::owner_after_write(existing, metadata_bytes, owner_) == owner_;
        const uint64_t held_bytes = was_own ? std::min<uint64_t>(existing->metadata.size(), metadata_bytes) : 0;

        add(state::is_committed_offset(topic, name) ? SharedTable::kafka_offsets : SharedTable::cursors,
            {is_own && !was_own, 1});
        add(SharedTable::kafka_offset_metadata_bytes, {is_own ? metadata_bytes - held_bytes : 0, metadata_bytes});
    }

    void add_creation(const pb::CreateTopics& params) {
        for (std::string_view name : std::set<std::string_view>(params.names().begin(), params.names().end())) {
            const bool is_new = state_.topics().find(name) == nullptr;
            add(SharedTable::topics, {is_new, 1});
            add(SharedTable::topic_name_bytes, {is_new ? name.size() : 0, name.size()});
        }

        // Partitions have no set of their own. A topic that exists counts, because an earlier entry may delete it.
        const auto is_own_base = [](std::string_view name) { return base_name_of(name) == name; };
        if (std::ranges::any_of(params.names(), is_own_base)) add_set(0, params.settings());
    }

    void add_settings(const pb::ChangeSettings& change) {
        const std::optional<state::NamedTopic> topic = state_.topics().describe(TopicId{change.topic()});
        add_set(topic ? topic->details.texts : state::SettingTexts::Id{0}, change.settings());
    }

    /// Adds the set of settings that replaces the set `previous` after `change`.
    void add_set(state::SettingTexts::Id previous, const pb::TopicSettings& change) {
        if (change.texts().empty()) return;
        const state::SettingTexts& texts = state_.setting_texts();
        const Result<std::string> lines = texts.plan_change(previous, change);
        // A set that another topic already has is free, and the old set is released if this topic was its last user.
        const uint64_t added = lines && texts.id_of(*lines) == 0 ? lines->size() : 0;
        const uint64_t freed = texts.is_last_use(previous, owner_) ? texts.find(previous).size() : 0;
        add(SharedTable::setting_sets, {.growth = added != 0 && freed == 0, .written = 1, .depends_on_order = true});
        add(SharedTable::setting_bytes, {.growth = added - std::min(added, freed),
                                         .written = state::SettingTexts::kSetBytesMax,
                                         .depends_on_order = true});
    }

    /// Relies on ProducerService, which evicts no producer twice and reopens no name whose removal is unapplied.
    void add_producer(const pb::Command& command) {
        const pb::OpenProducer& params = command.request().open_producer();
        // A request by ID only reopens a producer.
        if (params.id() != 0) return;
        const bool exists = state_.producers().find(params.name(), params.is_proxied()) != nullptr;
        const bool replaces_own = std::ranges::any_of(command.evict(), [this](uint64_t id) {
            const state::Producer* evicted = state_.producers().find(id);
            return evicted != nullptr && evicted->owner == owner_;
        });
        add(params.is_proxied() ? SharedTable::kafka_producers : SharedTable::producers, {!exists && !replaces_own, 1});
    }

    const state::State& state_;
    uint64_t owner_;
    std::array<Demand, state::kSharedTables> demands_{};
};

bool exceeds(const state::Holding& holding, uint64_t growth) {
    return growth != 0 && holding.used + growth > holding.share;
}

Error share_error(const Principal& caller, size_t table, const state::Holding& holding, uint64_t growth) {
    const TableInfo& info = kTableInfos[table];
    return error(info.code, info.reason,
                 fmt::format("client {} has {} {} and cannot add {}, because its share is {}", caller.name,
                             holding.used, info.what, growth, holding.share),
                 info.hint);
}

}  // namespace

uint64_t owner_named(std::string_view name) { return std::max<uint64_t>(checksum(as_bytes(name)), 1); }

uint64_t owner_of(const Principal& caller) { return caller.permissions.is_limited() ? owner_named(caller.name) : 0; }

TableShares::Claim::Claim(TableShares& shares, uint64_t owner, const Amounts& amounts)
    : shares_(shares), owner_(owner), amounts_(amounts) {
    for (size_t table = 0; table < state::kSharedTables; ++table) shares_.claimed_[table].add(owner_, amounts_[table]);
}

TableShares::Claim::~Claim() {
    for (size_t table = 0; table < state::kSharedTables; ++table)
        shares_.claimed_[table].subtract(owner_, amounts_[table]);
}

state::Holding TableShares::holding_of(const Principal& caller, size_t table) const {
    return state_.holding_of(static_cast<SharedTable>(table), owner_of(caller), caller.permissions.topics_max);
}

Result<std::unique_ptr<TableShares::Claim>> TableShares::admit(const Principal& caller, pb::Command& command,
                                                               Term term) {
    const uint64_t owner = owner_of(caller);
    const Demands demands(state_, owner, command);

    Amounts written{};
    bool needs_name = state_.owner_infos().contains(owner);
    for (size_t table = 0; table < state::kSharedTables; ++table) {
        const Demand& demand = demands[table];
        if (demand.written == 0) continue;

        // Wait until the commands of earlier leaders are applied, because they have no claims.
        if (state_.point().term != term) return not_applied_error();

        // A command that exceeds the share in the applied state is refused for good.
        const state::Holding holding = holding_of(caller, table);
        if (exceeds(holding, demand.growth)) {
            note_exhausted(caller, table);
            return share_error(caller, table, holding, demand.growth);
        }

        // One that fits only if the owner's unapplied commands add nothing has to be retried.
        const uint64_t claimed = claimed_[table].of(owner);
        const uint64_t growth = demand.depends_on_order && claimed != 0 ? demand.written : demand.growth;
        if (exceeds({holding.used + claimed, holding.share}, growth)) return not_applied_error();

        written[table] = demand.written;
        needs_name |= 2 * (holding.used + claimed + demand.written) >= holding.share;
    }

    // A full share of remembered names refuses nothing, because the oldest name is dropped. It only raises an alarm.
    if (command.request().has_open_producer() && is_used_up(caller, SharedTable::producer_names))
        note_exhausted(caller, static_cast<size_t>(SharedTable::producer_names));

    // Once an owner has half of a share, the state stores its name, so that every member can name it in an alarm.
    command.set_owner(owner);
    const state::OwnerInfo info{caller.name.substr(0, state::kOwnerNameBytesMax), caller.permissions.topics_max};
    const auto stored = state_.owner_infos().find(owner);
    if (needs_name && (stored == state_.owner_infos().end() || stored->second != info)) {
        command.set_owner_name(info.name);
        command.set_owner_topics_max(info.topics_max);
    }

    return std::make_unique<Claim>(*this, owner, written);
}

Result<void> TableShares::check(const Principal& caller, const pb::Command& command) const {
    if (!caller.permissions.is_limited()) return {};
    const Demands demands(state_, owner_of(caller), command);
    for (size_t table = 0; table < state::kSharedTables; ++table)
        if (const state::Holding holding = holding_of(caller, table); exceeds(holding, demands[table].growth))
            return share_error(caller, table, holding, demands[table].growth);
    return {};
}

bool TableShares::is_used_up(const Principal& caller, SharedTable table) const {
    if (!caller.permissions.is_limited()) return false;
    const state::Holding holding = holding_of(caller, static_cast<size_t>(table));
    return holding.used + claimed_[static_cast<size_t>(table)].of(owner_of(caller)) >= holding.share;
}

/// Raises a temporary alarm if `table` evicts. The alarms of the other tables follow from the state.
void TableShares::note_exhausted(const Principal& caller, size_t table) {
    if (kTableInfos[table].step != 0) return;
    std::erase_if(exhausted_at_,
                  [this](const auto& entry) { return context_.now >= entry.second + kExhaustionAlarmTime; });
    const std::string detail = format_share(kTableInfos[table].name, caller.name);
    if (exhausted_at_.size() < kShareAlarmsMax || exhausted_at_.contains(detail)) exhausted_at_[detail] = context_.now;
}

void TableShares::add_alarms(std::vector<std::string>& alarms) const {
    for (const auto& [detail, at] : exhausted_at_)
        if (context_.now < at + kExhaustionAlarmTime) alarms.push_back(format_alarm(AlarmKind::limit_reached, detail));

    // A share is near its limit at 80%. The two kinds of alarm are limited separately, so that the clients that are
    // near a share do not hide one whose requests fail.
    std::vector<std::string> reached, near;
    for (const auto& [owner, owner_info] : state_.owner_infos())
        for (size_t table = 0; table < state::kSharedTables; ++table) {
            const TableInfo& info = kTableInfos[table];
            const auto holding = state_.holding_of(static_cast<SharedTable>(table), owner, owner_info.topics_max);
            if (info.step == 0 || holding.used * 5 < holding.share * 4) continue;
            std::vector<std::string>& details = exceeds(holding, info.step) ? reached : near;
            if (details.size() < kShareAlarmsMax) details.push_back(format_share(info.name, owner_info.name));
        }

    for (const std::string& detail : reached) alarms.push_back(format_alarm(AlarmKind::limit_reached, detail));
    for (const std::string& detail : near) alarms.push_back(format_alarm(AlarmKind::limit_near, detail));
}

}  // namespace raftd::daemon
