// Encodes and parses snapshot manifests as canonical JSON. This file and genesis.cpp are the only source
// files in snapshot/ that include the JSON library.
#include <algorithm>

#include "base/checksum.h"
#include "base/features.h"
#include "base/format.h"
#include "snapshot/archive_list.h"
#include "snapshot/manifest_json.h"
#include "snapshot/snapshot_dir.h"

namespace raftd::snapshot {
namespace {

constexpr uint64_t kSnapshotFormat = 3;
constexpr std::string_view kArchivesKey = "{\"archives\":";   // sorts before all other keys
constexpr std::string_view kKeptKey = ",\"archives_kept\":";  // sorts next; omitted if there are no kept files

Error corrupt_manifest_error(std::string_view reason) {
    return error(Errc::damaged, "snapshot manifest: " + std::string(reason));
}

Json encode_json(const LogPoint& point) {
    return {{"index", raw(point.index)},
            {"term", raw(point.term)},
            {"chain", to_hex(point.chain)},
            {"lsn_next", raw(point.lsn_next)},
            {"timestamp_ms", raw(point.timestamp_ms)}};
}

LogPoint point_from_json(const Json& json) {
    return {Index{number_from_json<uint64_t>(json.at("index"))}, Term{number_from_json<uint64_t>(json.at("term"))},
            hash_from_json(json, "chain"), Lsn{number_from_json<uint64_t>(json.at("lsn_next"))},
            LogTime{number_from_json<uint64_t>(json.at("timestamp_ms"))}};
}

Json encode_json(const std::vector<Member>& members) {
    Json list = Json::array();
    for (const Member& member : members)
        list.push_back({{"id", raw(member.id)},
                        {"learner", member.learner},
                        {"promote", member.promote},
                        {"priority", member.priority}});
    return list;
}

std::vector<Member> member_set_from_json(const Json& json) {
    std::vector<Member> members;
    for (const Json& member : json)
        members.push_back({NodeId{number_from_json<uint64_t>(member.at("id"))}, member.at("learner").get<bool>(),
                           member.at("promote").get<bool>(), number_from_json<uint8_t>(member.at("priority"))});
    return members;
}

Json encode_json(const SnapshotConfig& config) {
    Json infos = Json::array();
    for (const GenesisMember& info : config.infos) infos.push_back(snapshot::encode_json(info));
    return {{"index", raw(config.index)},
            {"now", encode_json(config.membership.current)},
            {"next", encode_json(config.membership.incoming)},
            {"leave_joint", config.membership.auto_leave},
            {"members", std::move(infos)}};
}

SnapshotConfig config_from_json(const Json& json) {
    SnapshotConfig config;
    config.index = Index{number_from_json<uint64_t>(json.at("index"))};
    config.membership.current = member_set_from_json(json.at("now"));
    config.membership.incoming = member_set_from_json(json.at("next"));
    config.membership.auto_leave = json.at("leave_joint").get<bool>();
    for (const Json& info : json.at("members")) config.infos.push_back(member_from_json(info));
    return config;
}

Json encode_json(const CleaningProgress& progress) {
    return {{"finished", progress.finished},
            {"digest", to_hex(progress.digest)},
            {"started", progress.started},
            {"as_of", raw(progress.readable_at)}};
}

CleaningProgress progress_from_json(const Json& json) {
    return {number_from_json<uint64_t>(json.at("finished")), hash_from_json(json, "digest"),
            number_from_json<uint64_t>(json.at("started")), Index{number_from_json<uint64_t>(json.at("as_of"))}};
}

SnapshotManifest manifest_from_json(const Json& json) {
    SnapshotManifest manifest;
    manifest.cluster_id = uuid_from_json(json, "cluster_id");
    manifest.cluster_name = json.at("cluster_name").get<std::string>();
    manifest.genesis_name = json.at("genesis").get<std::string>();
    manifest.genesis_hash = hash_from_json(json, "genesis_hash");
    manifest.at = point_from_json(json.at("at"));
    manifest.revision = number_from_json<uint64_t>(json.at("revision"));
    manifest.feature_level = number_from_json<uint32_t>(json.at("feature_level"));

    for (const Json& config : json.at("configurations")) manifest.configs.push_back(config_from_json(config));
    for (const Json& id : json.at("used_ids")) manifest.used_ids.insert(NodeId{number_from_json<uint64_t>(id)});
    manifest.archive_count = number_from_json<uint64_t>(json.at("total_archives"));
    if (json.contains("cleaning")) manifest.cleaning = progress_from_json(json.at("cleaning"));
    manifest.is_pruned = json.contains("is_pruned");
    if (json.contains("history")) manifest.history = hash_from_json(json, "history");

    const Json& state = json.at("state");
    manifest.state = {state_file_name(manifest.at.index), number_from_json<uint64_t>(state.at("bytes")),
                      content_hash_from_json(state, "sha256")};
    return manifest;
}

/// Returns a description of the first inconsistency in `manifest`, or std::nullopt if there is none.
std::optional<std::string> find_inconsistency(const SnapshotManifest& manifest) {
    if (manifest.archives.empty() || manifest.archives.back().end != manifest.at)
        return "the archives do not end at the snapshot position";
    for (size_t i = 0; i < manifest.archives.size(); ++i) {
        const ArchiveInfo& archive = manifest.archives[i];
        if (archive.end.index <= archive.before.index || (i != 0 && manifest.archives[i - 1].end != archive.before))
            return "the archives are not contiguous";
    }

    if (manifest.archive_count < manifest.archives.size()) return "there are more archives than their total number";
    if (auto reason = find_kept_inconsistency(manifest)) return reason;
    if (manifest.cleaning.started < manifest.cleaning.finished)
        return "a round of cleaning has finished but not started";
    if (manifest.cleaning.readable_at != Index{} && manifest.cleaning.readable_at <= manifest.at.index)
        return "the entry as of which the files were cleaned does not follow the snapshot";

    if (manifest.configs.empty() || manifest.configs.back().index > manifest.at.index)
        return "there is no cluster configuration at the snapshot position";
    for (size_t i = 1; i < manifest.configs.size(); ++i)
        if (manifest.configs[i - 1].index >= manifest.configs[i].index) return "the configurations are out of order";
    if (manifest.genesis_name.empty() || manifest.genesis_name.find('/') != std::string::npos)
        return "invalid genesis file name";
    return std::nullopt;
}

/// Parses the list of kept files at the start of `text`, if there is one, and advances `text` past it. Returns
/// std::nullopt if the list is not canonical.
std::optional<std::vector<ArchiveInfo>> parse_kept_files(std::string_view& text) {
    if (!text.starts_with(kKeptKey)) return std::vector<ArchiveInfo>();
    text.remove_prefix(kKeptKey.size());
    std::optional<std::vector<ArchiveInfo>> kept = parse_archives(text, ArchiveKind::kept);
    if (!kept || kept->empty()) return std::nullopt;
    return kept;
}

/// Encodes the part of the manifest that follows the lists of files.
std::string encode_after_archives(const SnapshotManifest& manifest) {
    Json configs = Json::array(), ids = Json::array();
    for (const SnapshotConfig& config : manifest.configs) configs.push_back(encode_json(config));
    for (NodeId id : manifest.used_ids) ids.push_back(raw(id));

    Json json = {{"format", kSnapshotFormat},
                 {"cluster_id", to_hex(manifest.cluster_id)},
                 {"cluster_name", manifest.cluster_name},
                 {"genesis", manifest.genesis_name},
                 {"genesis_hash", to_hex(manifest.genesis_hash)},
                 {"at", encode_json(manifest.at)},
                 {"revision", manifest.revision},
                 {"feature_level", manifest.feature_level},
                 {"configurations", std::move(configs)},
                 {"total_archives", manifest.archive_count},
                 {"used_ids", std::move(ids)},
                 {"state", {{"bytes", manifest.state.bytes}, {"sha256", to_hex(manifest.state.hash)}}}};

    if (manifest.cleaning != CleaningProgress{}) json["cleaning"] = encode_json(manifest.cleaning);
    if (manifest.is_pruned) json["is_pruned"] = true;
    if (manifest.history != 0) json["history"] = to_hex(manifest.history);
    return "," + json.dump(-1, ' ', true, Json::error_handler_t::replace).substr(1) + "\n";
}

}  // namespace

std::string SnapshotManifest::name() const {
    if (revision == 0) return fmt::format("manifest-{}.json", at.index);
    return fmt::format("manifest-{}-{}.json", at.index, revision);
}

std::optional<std::string> find_kept_inconsistency(const SnapshotManifest& manifest) {
    const uint64_t first_archive = manifest.number_of(0);
    Index previous_last{};
    uint64_t previous_block_end = 0;
    for (const ArchiveInfo& file : manifest.kept) {
        if (file.before.index < previous_last || file.end.index <= file.before.index)
            return "the kept files are out of order";
        if (file.last() > manifest.log_start().index) return "a kept file overlaps the archives";

        const Block& block = file.block;
        if (block.level > Block::kLevelMax || block.first % (uint64_t{1} << block.level) != 0)
            return "the block of a kept file is not aligned";
        const bool precedes_archives = block.first < block.end() && block.end() <= first_archive;  // the end can wrap
        if (block.first < previous_block_end || !precedes_archives)
            return "the blocks of the kept files are out of order";

        previous_last = file.last();
        previous_block_end = block.end();
    }
    return std::nullopt;
}

std::string encode_snapshot_manifest(const SnapshotManifest& manifest) {
    std::string text(kArchivesKey);
    append_archives(text, manifest.archives, ArchiveKind::log);
    if (!manifest.kept.empty()) append_archives(text.append(kKeptKey), manifest.kept, ArchiveKind::kept);
    return text + encode_after_archives(manifest);
}

Result<SnapshotManifest> parse_snapshot_manifest(std::string_view text) {
    try {
        // The lists of files come first and have a faster parser of their own. If they are not in the expected form,
        // the entire text is still parsed, so that another format is reported as such and not as corruption.
        std::string_view rest = text.substr(std::min(text.size(), kArchivesKey.size()));
        auto archives = text.starts_with(kArchivesKey) ? parse_archives(rest, ArchiveKind::log) : std::nullopt;
        auto kept = archives ? parse_kept_files(rest) : std::nullopt;
        const bool has_archives = kept && rest.starts_with(',');
        const Json json = has_archives ? Json::parse("{" + std::string(rest.substr(1))) : Json::parse(text);

        const auto format = number_from_json<uint64_t>(json.at("format"));
        if (format < kSnapshotFormat) return too_old_error("the snapshot");
        if (format > kSnapshotFormat)
            return error(Errc::too_new,
                         fmt::format("the snapshot manifest has format {}, but this version supports only format {}",
                                     format, kSnapshotFormat));
        if (!has_archives) return corrupt_manifest_error("the manifest is not in canonical form");

        SnapshotManifest manifest = manifest_from_json(json);
        manifest.archives = std::move(*archives);
        manifest.kept = std::move(*kept);
        if (manifest.feature_level > feature_level_max())
            return error(Errc::too_new,
                         fmt::format("the snapshot requires feature level {}, but this version supports only up to {}",
                                     manifest.feature_level, feature_level_max()),
                         "install the version that the other members run, then restart this member");

        if (auto reason = find_inconsistency(manifest)) return corrupt_manifest_error(*reason);
        if (encode_after_archives(manifest) != rest)
            return corrupt_manifest_error("the manifest is not in canonical form");
        return manifest;
    } catch (const std::exception& e) {
        return corrupt_manifest_error(e.what());
    }
}

}  // namespace raftd::snapshot
