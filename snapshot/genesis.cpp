// The genesis manifest is canonical JSON: sorted keys, no whitespace and one trailing newline. Equal content
// therefore has the same bytes and hash on every machine. The parser accepts only this form.
#include "snapshot/genesis.h"
#include "base/checksum.h"
#include "base/features.h"
#include "base/format.h"
#include "base/sha256.h"
#include "base/uuid.h"
#include "snapshot/manifest_json.h"

namespace raftd::snapshot {
namespace {

constexpr uint64_t kGenesisFormat = 2;

Error corrupt_genesis_error(std::string_view reason) {
    return error(Errc::damaged, "manifest: " + std::string(reason));
}

Genesis genesis_from_json(const Json& json) {
    Genesis genesis;
    genesis.cluster_id = uuid_from_json(json, "cluster_id");
    genesis.cluster_name = json.at("cluster_name").get<std::string>();
    for (const Json& member : json.at("members")) genesis.members.push_back(member_from_json(member));
    genesis.at = {Term{number_from_json<uint64_t>(json.at("term"))},
                  Index{number_from_json<uint64_t>(json.at("index"))}};
    genesis.lsn_next = Lsn{number_from_json<uint64_t>(json.at("lsn_next"))};
    genesis.chain_before = hash_from_json(json, "chain");
    genesis.feature_level = number_from_json<uint32_t>(json.at("feature_level"));

    // The remaining fields are omitted if they have no value.
    if (json.contains("min_members")) genesis.min_members = number_from_json<uint32_t>(json.at("min_members"));
    if (json.contains("max_members")) genesis.max_members = number_from_json<uint32_t>(json.at("max_members"));
    if (json.contains("replaces"))
        for (const Json& cluster : json.at("replaces"))
            genesis.replaced_clusters.push_back(uuid_from_json(cluster, "cluster_id"));
    if (json.contains("retention")) {
        const Json& limits = json.at("retention");
        genesis.retention = {.bytes = number_from_json<uint64_t>(limits.at("bytes")),
                             .age_ms = number_from_json<uint64_t>(limits.at("age_ms")),
                             .records = number_from_json<uint64_t>(limits.at("records"))};
    }

    if (!genesis.is_restored()) return genesis;
    genesis.timestamp_ms = LogTime{number_from_json<uint64_t>(json.at("timestamp_ms"))};
    genesis.content_hash = content_hash_from_json(json, "content");
    return genesis;
}

}  // namespace

Incarnation genesis_incarnation(ClusterId cluster, NodeId member) {
    std::string text = to_hex(cluster) + ":" + std::to_string(raw(member));
    const Sha256 digest = sha256_of(as_bytes(text));
    Incarnation incarnation;
    for (size_t i = 0; i < 8; ++i) {
        incarnation.high = incarnation.high << 8 | std::to_integer<uint64_t>(digest[i]);
        incarnation.low = incarnation.low << 8 | std::to_integer<uint64_t>(digest[i + 8]);
    }
    return incarnation;
}

std::string genesis_file_name(const Genesis& genesis) { return fmt::format("manifest-{}.json", genesis.at.index); }

std::string encode_genesis(const Genesis& genesis) {
    Json members = Json::array();
    for (const GenesisMember& member : genesis.members) members.push_back(encode_json(member));

    Json json = {{"format", kGenesisFormat},
                 {"cluster_id", to_hex(genesis.cluster_id)},
                 {"cluster_name", genesis.cluster_name},
                 {"members", std::move(members)},
                 {"index", raw(genesis.at.index)},
                 {"term", raw(genesis.at.term)},
                 {"lsn_next", raw(genesis.lsn_next)},
                 {"chain", to_hex(genesis.chain_before)},
                 {"feature_level", genesis.feature_level}};

    if (genesis.min_members != 0) json["min_members"] = genesis.min_members;
    if (genesis.max_members != 0) json["max_members"] = genesis.max_members;
    for (const ClusterId cluster : genesis.replaced_clusters)
        json["replaces"].push_back(Json::object({{"cluster_id", to_hex(cluster)}}));
    if (const state::RetentionPolicy& policy = genesis.retention; policy.is_bounded())
        json["retention"] = {{"bytes", policy.bytes}, {"age_ms", policy.age_ms}, {"records", policy.records}};
    if (genesis.is_restored()) {
        json["timestamp_ms"] = raw(genesis.timestamp_ms);
        json["content"] = to_hex(genesis.content_hash);
    }

    return json.dump(-1, ' ', true, Json::error_handler_t::replace) + "\n";
}

Result<Genesis> parse_genesis(std::string_view text) {
    try {
        Json json = Json::parse(text);
        uint64_t format = number_from_json<uint64_t>(json.at("format"));
        if (format < kGenesisFormat) return too_old_error("the manifest");
        if (format != kGenesisFormat)
            return error(Errc::too_new,
                         fmt::format("the manifest has format {}, but this version supports only format {}", format,
                                     kGenesisFormat));

        Genesis genesis = genesis_from_json(json);
        if (genesis.feature_level > feature_level_max())
            return error(Errc::too_new,
                         fmt::format("the manifest requires feature level {}, but this version supports only up to {}",
                                     genesis.feature_level, feature_level_max()),
                         "install the version that the other members run, then restart this member");

        // Members compare the hash of the encoded genesis, so only the canonical encoding is accepted.
        if (encode_genesis(genesis) != text) return corrupt_genesis_error("the manifest is not in canonical form");
        return genesis;
    } catch (const std::exception& e) {
        return corrupt_genesis_error(e.what());
    }
}

uint64_t genesis_hash(const Genesis& genesis) { return checksum(as_bytes(encode_genesis(genesis))); }

LogPoint genesis_point(const Genesis& genesis) {
    LogPoint point;
    point.index = genesis.at.index;
    point.term = genesis.at.term;
    point.chain = genesis.chain_before != 0 ? genesis.chain_before : genesis_hash(genesis);
    point.lsn_next = genesis.lsn_next;
    point.timestamp_ms = genesis.timestamp_ms;
    return point;
}

LogPoint initial_log_base(const Genesis& genesis) {
    const LogPoint point = genesis_point(genesis);
    if (!genesis.is_restored()) return point;
    return {.index = {}, .term = {}, .chain = point.chain, .lsn_next = Lsn{1}, .timestamp_ms = {}};
}

Configuration genesis_membership(const Genesis& genesis) {
    Configuration membership;
    for (const GenesisMember& member : genesis.members)
        membership.current.push_back({.id = member.id, .learner = member.learner, .priority = member.priority});
    return membership;
}

}  // namespace raftd::snapshot
