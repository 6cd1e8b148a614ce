// JSON helpers shared by the genesis and snapshot manifests. Include this header only where necessary,
// because the JSON library adds seconds of compile time per file. The helpers throw on missing keys and
// invalid values, and the parsers catch the exceptions.
#pragma once

#include <limits>
#include <nlohmann/json.hpp>
#include <stdexcept>

#include "base/format.h"
#include "base/uuid.h"
#include "snapshot/genesis.h"

namespace raftd::snapshot {

using Json = nlohmann::json;

/// Returns `json` as an unsigned integer of type T, or throws std::invalid_argument if it is not one. The
/// JSON library's own conversion of a value such as 1e99 gives a processor-dependent result.
template <class T>
T number_from_json(const Json& json) {
    if (!json.is_number_unsigned() || json.get<uint64_t>() > std::numeric_limits<T>::max())
        throw std::invalid_argument(
            fmt::format("expected a number from 0 to {}", uint64_t{std::numeric_limits<T>::max()}));
    return json.get<T>();
}

inline Json encode_json(const GenesisMember& member) {
    return {{"id", raw(member.id)},
            {"name", member.name},
            {"peer", member.peer},
            {"client", member.client},
            {"incarnation", to_hex(member.incarnation)},
            {"role", member.learner ? "learner" : "voter"},
            {"priority", member.priority}};
}

/// Parses the field `key` of `json` as a UUID. Throws if the field is missing or invalid.
inline Uuid uuid_from_json(const Json& json, const char* key) {
    std::optional<Uuid> id = parse_uuid(json.at(key).get_ref<const std::string&>());
    if (!id) throw std::invalid_argument(std::string(key) + " is not a valid ID");
    return *id;
}

inline GenesisMember member_from_json(const Json& json) {
    GenesisMember member;
    member.id = NodeId{number_from_json<uint64_t>(json.at("id"))};
    member.name = json.at("name").get<std::string>();
    member.peer = json.at("peer").get<std::string>();
    member.client = json.at("client").get<std::string>();
    member.incarnation = uuid_from_json(json, "incarnation");
    member.learner = json.at("role").get<std::string>() == "learner";
    member.priority = number_from_json<uint8_t>(json.at("priority"));
    return member;
}

/// Parses the field `key` of `json` as a 64-bit hash of 16 hex digits. Throws if the field is missing or
/// invalid.
inline uint64_t hash_from_json(const Json& json, const char* key) {
    std::optional<Uuid> hash = parse_uuid(to_hex(uint64_t{0}) + json.at(key).get<std::string>());
    if (!hash) throw std::invalid_argument(std::string(key) + " must have 16 hex digits");
    return hash->low;
}

/// Parses the field `key` of `json` as a SHA-256 of 64 hex digits. Throws if the field is missing or invalid.
inline ContentHash content_hash_from_json(const Json& json, const char* key) {
    const auto& text = json.at(key).get_ref<const std::string&>();
    const std::optional<Uuid> high = parse_uuid(text.substr(0, 32)),
                              low = text.size() == 64 ? parse_uuid(text.substr(32)) : std::nullopt;
    if (!high || !low) throw std::invalid_argument(std::string(key) + " must have 64 hex digits");
    ContentHash hash;
    const uint64_t words[4] = {high->high, high->low, low->high, low->low};
    for (size_t i = 0; i < hash.size(); ++i) hash[i] = static_cast<uint8_t>(words[i / 8] >> (56 - i % 8 * 8));
    return hash;
}

}  // namespace raftd::snapshot
