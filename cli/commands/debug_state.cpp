// `raftctl debug state` prints the contents of a stopped member's state store.

#include "base/format.h"
#include "base/uuid.h"
#include "cli/files/files.h"
#include "cli/framework/flags.h"
#include "cli/fsck/stored_state.h"
#include "cli/local/local_member.h"
#include "snapshot/state/leveldb_store.h"

namespace raftd::cli {
namespace {

struct DebugStateOptions {
    std::string data_dir;
};

Result<StoredState> load_stored_state(const std::string& data_dir) {
    // Opening the store writes files, which must belong to the directory's owner.
    const ScopedImpersonation as_owner{std::filesystem::path(data_dir)};
    TRY(lock, lock_data_dir(data_dir, "run raftctl debug dump MEMBER to show the state of a running member"));
    const std::string rebuild_hint = "start the member to rebuild its state from the log";
    auto store = snapshot::LevelDbFactory(data_dir + "/state").open_existing();
    if (!store) {
        if (store.error().code == Errc::not_found)
            return error(Errc::not_found, data_dir + " contains no replicated state", rebuild_hint);
        return wrap_error(store.error(), store.error().code, store.error().message, rebuild_hint);
    }
    auto state = read_stored_state(**store);
    if (state) return state;
    return wrap_error(state.error(), state.error().code, data_dir + "/state: " + state.error().message, rebuild_hint);
}

/// Returns the gateways, groups and tokens, unless they were left by the cluster from which this one was restored.
const pb::GatewayState& valid_gateway_state(const StoredState& state) {
    const pb::Id128& owner = state.gateways.cluster_id();
    return ClusterId{owner.high(), owner.low()} == state.mark.cluster_id ? state.gateways
                                                                         : pb::GatewayState::default_instance();
}

void add_gateway_state(const pb::GatewayState& shared, Json& json) {
    Json gateways = Json::array(), groups = Json::array(), tokens = Json::array();
    for (const pb::GatewayInfo& gateway : shared.table().gateways())
        gateways.add(Json::object()
                         .add("name", gateway.name())
                         .add("live", gateway.state() == pb::GatewayInfo::LIVE)
                         .add("coordinator", gateway.id() == shared.table().coordinator()));
    for (const pb::StoredGroup& group : shared.groups())
        groups.add(
            Json::object().add("name", group.name()).add("members", static_cast<uint64_t>(group.members_size())));
    for (const pb::TokenInfo& token : shared.tokens().tokens())
        tokens.add(Json::object().add("name", token.name()).add("permissions", token.permissions()));
    json.add("gateways", gateways).add("groups", groups).add("tokens", tokens);
}

void add_topic_retention(const snapshot::TopicRetention& keeping, Json& json) {
    Json rules = Json::array(), files = Json::array();
    for (const auto& [pattern, rule] : keeping.rules())
        rules.add(Json::object()
                      .add("pattern", pattern.text())
                      .add("age_ms", null_if_empty(rule.age_ms))
                      .add("tombstone_ms", null_if_empty(rule.tombstone_ms)));
    for (const snapshot::ArchiveInfo& file : keeping.files()) files.add(Json::object().add("name", file.name()));
    json.add("rules", rules).add("kept_files", files).add("first_uncopied_index", raw(keeping.record().uncopied));
    json.add("expiry_paused", keeping.record().is_expiry_paused != 0);
}

Json stored_state_to_json(const StoredState& state) {
    const LogPoint& applied = state.mark.applied;
    Json producers = Json::array(), used = Json::array(), configs = Json::array();
    for (const StoredProducer& producer : state.producers)
        producers.add(Json::object()
                          .add("id", producer.id)
                          .add("epoch", uint64_t{producer.record.epoch})
                          .add("last", producer.record.last_sequence)
                          .add("records", producer.record.records)
                          .add("opened_index", producer.record.opened_index)
                          .add("used_ms", producer.record.last_used_ms)
                          .add("name", producer.name));
    for (uint64_t id : state.used_ids) used.add(Json::object().add("id", id));
    for (uint64_t index : state.configs) configs.add(Json::object().add("index", index));
    Json cursors = Json::array(), checkpoints = Json::array();
    for (const auto& [topic, name] : state.cursors) {
        Json cursor = Json::object().add("name", name);
        cursors.add(topic == kNoTopic ? cursor : cursor.add("topic", state.topics.name_of(topic)));
    }
    for (uint64_t id : state.checkpoints) checkpoints.add(Json::object().add("id", id));
    Json marks = Json::array();
    for (const auto& [first, record] : state.marks)
        marks.add(Json::object()
                      .add("first_index", first)
                      .add("lsn_first", record.lsn_first)
                      .add("timestamp_ms", record.timestamp_ms)
                      .add("bytes_before", record.bytes_before)
                      .add("record_bytes_before", record.record_bytes_before));
    Json mark = Json::object()
                    .add("cluster_id", to_hex(state.mark.cluster_id))
                    .add("incarnation", to_hex(state.mark.incarnation))
                    .add("index", raw(applied.index))
                    .add("term", raw(applied.term))
                    .add("chain", to_hex(applied.chain))
                    .add("next_lsn", raw(applied.lsn_next))
                    .add("timestamp_ms", applied.timestamp_ms);
    Json json = Json::object()
                    .add("mark", mark)
                    .add("feature_level", uint64_t{state.header.feature_level})
                    .add("archive", Json::object()
                                        .add("bytes", state.header.archive_bytes)
                                        .add("entries", state.header.archive_entries)
                                        .add("changes", state.header.archive_changes))
                    .add("archives", marks)
                    .add("cursors", cursors)
                    .add("checkpoints", checkpoints)
                    .add("used_ids", used)
                    .add("configs", configs)
                    .add("producers", producers);
    if (state.topics.size() != 0) json.add("topic_count", state.topics.size());
    if (state.keeping.is_active()) add_topic_retention(state.keeping, json);
    if (const pb::GatewayState& shared = valid_gateway_state(state); shared.has_cluster_id())
        add_gateway_state(shared, json);
    return json;
}

std::string format_stored_state(const StoredState& state) {
    const LogPoint& applied = state.mark.applied;
    auto number = [](uint64_t value) { return std::to_string(value); };
    std::string text = fmt::format("applied through entry {}, term {}, chain {}, next LSN {}\n", applied.index,
                                   applied.term, to_hex(applied.chain), applied.lsn_next);
    text += fmt::format("cluster {}, incarnation {}\n", to_hex(state.mark.cluster_id), to_hex(state.mark.incarnation));
    text += fmt::format("feature level {}\n", number(state.header.feature_level));
    text += "used member ids:";
    for (uint64_t id : state.used_ids) text += " " + number(id);
    text += "\nconfigurations at entries:";
    for (uint64_t index : state.configs) text += " " + number(index);
    text += "\narchives begin at entries:";
    for (const auto& [first, record] : state.marks) text += " " + number(first);
    text += "; entries in the open archive: " + number(state.header.archive_entries);
    text += "\n" + format_count(state.cursors.size(), "cursor") + ", " +
            format_count(state.checkpoints.size(), "checkpoint") + "\n";
    if (state.topics.size() != 0) text += format_count(state.topics.size(), "topic") + "\n";
    if (const snapshot::TopicRetention& keeping = state.keeping; keeping.is_active())
        text +=
            fmt::format("{}{}, {}, copied before entry {}\n", format_count(keeping.rules().size(), "retention rule"),
                        keeping.record().is_expiry_paused != 0 ? " (paused)" : "",
                        format_count(keeping.files().size(), "kept file"), keeping.record().uncopied);
    if (const pb::GatewayState& shared = valid_gateway_state(state); shared.has_cluster_id())
        text +=
            fmt::format("{}, {}, {}\n", format_count(static_cast<uint64_t>(shared.table().gateways_size()), "gateway"),
                        format_count(static_cast<uint64_t>(shared.groups_size()), "stored group"),
                        format_count(static_cast<uint64_t>(shared.tokens().tokens_size()), "token"));
    text += format_count(state.producers.size(), "producer") + "\n";
    if (state.producers.empty()) return text;
    std::vector<std::vector<std::string>> rows{{"ID", "EPOCH", "LAST", "RECORDS", "OPENED", "NAME"}};
    for (const StoredProducer& producer : state.producers) {
        const auto& record = producer.record;
        rows.push_back({number(producer.id), number(record.epoch), number(record.last_sequence), number(record.records),
                        number(record.opened_index), producer.name.empty() ? "-" : producer.name});
    }
    return text + format_table(rows, "rrrrrl");
}

Result<ExitCode> debug_state(const Context& context, const DebugStateOptions& options) {
    if (context.output == Output::jsonl)
        return error(Errc::bad_input, "-o jsonl is not supported because the state is a single JSON document",
                     "raftctl debug state DATA_DIR -o json");
    TRY(path, resolve_data_path(context, options.data_dir));
    TRY(state, load_stored_state(resolve_data_dir(path)));
    write_stdout(context.output == Output::text ? format_stored_state(state) : stored_state_to_json(state).to_line());
    return finish_output(ExitCode::success);
}

}  // namespace

void add_debug_state(Command& debug) {
    Command& command =
        debug.add_subcommand({.name = "state",
                              .summary = "print the replicated state from a stopped member's disk",
                              .examples = "raftctl debug state n1/data\nraftctl debug state n1/data -o json"});
    command.add_string("DATA_DIR", command.set_handler(debug_state).data_dir, "a member name or data directory")
        .required();
}

}  // namespace raftd::cli
