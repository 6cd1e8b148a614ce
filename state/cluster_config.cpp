#include "state/cluster_config.h"

#include <algorithm>

#include "base/codec.h"

namespace raftd::state {
namespace {

constexpr uint32_t kConfigFormat = 1;
constexpr uint32_t kMembersMax = 64;
constexpr size_t kInfoStringBytesMax = 300;  // fits a 253-byte host name with a port, or a member name

void encode_member_set(ByteWriter& writer, const std::vector<Member>& members) {
    writer.put(static_cast<uint32_t>(members.size()));
    for (const Member& member : members) {
        writer.put(raw(member.id));
        writer.put(static_cast<uint32_t>((member.learner ? 1u : 0u) | (member.promote ? 2u : 0u)));
        writer.put(uint32_t{member.priority});
    }
}

bool decode_member_set(ByteReader& reader, std::vector<Member>& members) {
    auto count = reader.get<uint32_t>();
    if (!reader.ok() || count > kMembersMax) return false;

    for (uint32_t i = 0; i < count; ++i) {
        Member member;
        member.id = NodeId{reader.get<uint64_t>()};
        auto flags = reader.get<uint32_t>();
        auto priority = reader.get<uint32_t>();
        member.learner = (flags & 1) != 0;
        member.promote = (flags & 2) != 0;
        member.priority = static_cast<uint8_t>(priority);

        if (member.id == NodeId{} || flags > 3 || priority > 255) return false;
        // The members are in strict order of ID, which also rules out duplicates.
        if (!members.empty() && members.back().id >= member.id) return false;
        members.push_back(member);
    }
    return reader.ok();
}

bool decode_member_info(ByteReader& reader, MemberInfos& infos) {
    MemberInfo info;
    info.id = NodeId{reader.get<uint64_t>()};
    info.incarnation = {reader.get<uint64_t>(), reader.get<uint64_t>()};
    for (std::string* text : {&info.name, &info.peer, &info.client}) {
        *text = reader.get_text();
        if (!reader.ok() || text->size() > kInfoStringBytesMax) return false;
    }
    if (!infos.empty() && infos.rbegin()->first >= info.id) return false;

    NodeId id = info.id;
    infos.emplace(id, std::move(info));
    return true;
}

}  // namespace

uint32_t ClusterConfig::voter_count() const {
    const std::vector<Member>& members = membership.is_joint() ? membership.incoming : membership.current;
    return static_cast<uint32_t>(std::ranges::count(members, false, &Member::learner));
}

void copy_roles(const std::vector<Member>& members, MemberInfos& infos) {
    for (const Member& member : members) {
        auto it = infos.find(member.id);
        if (it == infos.end()) continue;
        it->second.learner = member.learner;
        it->second.priority = member.priority;
    }
}

bool has_matching_infos(const Configuration& membership, const MemberInfos& infos) {
    size_t matched = 0;
    for (const auto& [id, info] : infos) {
        auto has_id = [id = id](const Member& member) { return member.id == id; };
        matched += std::ranges::any_of(membership.current, has_id) || std::ranges::any_of(membership.incoming, has_id);
    }

    auto has_info = [&](const Member& member) { return infos.contains(member.id); };
    return matched == infos.size() && std::ranges::all_of(membership.current, has_info) &&
           std::ranges::all_of(membership.incoming, has_info);
}

std::vector<std::byte> encode_cluster_config(const Configuration& membership, const MemberInfos& infos) {
    ByteWriter writer;
    writer.put(kConfigFormat);
    writer.put(uint32_t{membership.auto_leave ? 1u : 0u});
    encode_member_set(writer, membership.current);
    encode_member_set(writer, membership.incoming);

    writer.put(static_cast<uint32_t>(infos.size()));
    for (const auto& [id, info] : infos) {
        writer.put(raw(id));
        writer.put(info.incarnation.high);
        writer.put(info.incarnation.low);
        writer.put_text(info.name);
        writer.put_text(info.peer);
        writer.put_text(info.client);
    }
    return writer.take();
}

std::optional<ClusterConfig> decode_cluster_config(Index index, ByteView body) {
    ByteReader reader(body);
    ClusterConfig config{.index = index, .membership = {}, .infos = {}};
    if (reader.get<uint32_t>() != kConfigFormat) return std::nullopt;

    auto flags = reader.get<uint32_t>();
    config.membership.auto_leave = (flags & 1) != 0;
    if (flags > 1 || !decode_member_set(reader, config.membership.current) ||
        !decode_member_set(reader, config.membership.incoming))
        return std::nullopt;

    // Each of the two sets of a joint configuration can have kMembersMax members.
    auto count = reader.get<uint32_t>();
    if (!reader.ok() || count > 2 * kMembersMax || config.membership.current.empty()) return std::nullopt;
    for (uint32_t i = 0; i < count; ++i)
        if (!decode_member_info(reader, config.infos)) return std::nullopt;
    if (!reader.is_at_end() || !has_matching_infos(config.membership, config.infos)) return std::nullopt;

    // A member that is in both sets gets the role that it has after the change.
    copy_roles(config.membership.current, config.infos);
    copy_roles(config.membership.incoming, config.infos);
    return config;
}

}  // namespace raftd::state
