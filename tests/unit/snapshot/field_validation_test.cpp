// Tests the decoders of identity.toml, configurations and replicated state values with invalid fields that no
// checksum detects. Decoded values are trusted afterward, so the decoders must validate them.
#include <gtest/gtest.h>

#include "base/checksum.h"
#include "base/uuid.h"
#include "snapshot/datadir/cluster_config.h"
#include "snapshot/datadir/identity.h"
#include "state/state_format.h"

namespace raftd::snapshot {
namespace {

/// Parses an identity file in which `line` replaces the line for `key` and the checksum matches.
Result<Identity> parse_edited_identity(const std::string& key, const std::string& line) {
    std::string text = encode_identity({{3, 4}, "demo", NodeId{2}, "n2", {1, 2}});
    text.resize(text.rfind("checksum"));
    const size_t at = text.find("\n" + key + " = ") + 1;
    text.replace(at, text.find('\n', at) - at, line);
    return parse_identity(text + "checksum = \"" + to_hex(checksum(as_bytes(text))) + "\"\n");
}

TEST(Identity, NamesTheKeyThatIsMissingOrWrong) {
    const std::pair<std::string, std::string> cases[] = {{"format", ""},
                                                         {"cluster_id", ""},
                                                         {"cluster_name", ""},
                                                         {"id", ""},
                                                         {"name", ""},
                                                         {"incarnation", ""},
                                                         {"id", "id = two"},
                                                         {"id", "id = 2x"},
                                                         {"id", "id = 18446744073709551616"},
                                                         {"incarnation", "incarnation = \"12\""}};
    for (const auto& [key, line] : cases) {
        auto parsed = parse_edited_identity(key, line);
        ASSERT_FALSE(parsed) << key << ": " << line;
        EXPECT_EQ(parsed.error().code, Errc::damaged);
        EXPECT_TRUE(parsed.error().message.starts_with("identity.toml at byte 0: " + key + " is "))
            << parsed.error().message;
    }
    EXPECT_EQ(parse_edited_identity("id", "\nid = 7").value().id, NodeId{7}) << "empty lines are ignored";
}

// Otherwise the leader would have to contact a member whose address is unknown.
TEST(ConfigurationBody, RequiresInfoForIncomingMembers) {
    Configuration joint;
    joint.current = {{.id = NodeId{1}}};
    joint.incoming = {{.id = NodeId{2}}};
    MemberInfos infos;
    infos[NodeId{1}].id = NodeId{1};
    EXPECT_FALSE(decode_cluster_config(Index{1}, encode_cluster_config(joint, infos)));
    infos[NodeId{2}].id = NodeId{2};
    EXPECT_TRUE(decode_cluster_config(Index{1}, encode_cluster_config(joint, infos)));
}

// The memory bound of the state depends on this limit.
TEST(ConfigurationBody, LimitsNameAndAddressLengths) {
    Configuration single;
    single.current = {{.id = NodeId{1}}};
    for (auto text : {&MemberInfo::name, &MemberInfo::peer, &MemberInfo::client})
        for (size_t bytes : {300u, 301u}) {
            MemberInfos infos;
            infos[NodeId{1}].*text = std::string(bytes, 'x');
            EXPECT_EQ(decode_cluster_config(Index{1}, encode_cluster_config(single, infos)).has_value(), bytes == 300);
        }
}

/// Expects `decode` to accept `record` if `field` is 1, and to reject it if `field` is 0 or the last byte is
/// missing.
template <class Record, class Number, class Decode>
void expect_rejects_zero(Number Record::*field, Decode decode, Record record = {}) {
    const std::string_view value(reinterpret_cast<const char*>(&record), sizeof record);
    EXPECT_FALSE(decode(value)) << testing::PrintToString(record);
    record.*field = 1;
    EXPECT_TRUE(decode(value)) << testing::PrintToString(record);
    EXPECT_FALSE(decode(value.substr(0, value.size() - 1))) << testing::PrintToString(record);
}

// Disk corruption most often replaces a value with zeros.
TEST(StateValues, RejectsZeroInOneBasedFields) {
    state::StateHeader header{};
    header.format = state::kStateFormat;
    expect_rejects_zero(&state::StateHeader::feature_level, state::decode_state_header, header);
    expect_rejects_zero(&state::ArchiveMarkRecord::lsn_first, state::decode_archive_mark, state::ArchiveMarkRecord{});
    expect_rejects_zero(&state::RetentionRecord::first_lsn, state::decode_retention_record);
    expect_rejects_zero(&state::CursorRecord::lsn, state::decode_cursor_record);
    expect_rejects_zero(&state::CheckpointRecord::upto, state::decode_checkpoint_record);
    expect_rejects_zero(&state::ProducerRecord::epoch, state::decode_producer_record);
    expect_rejects_zero(&state::BatchResultRecord::index, state::decode_results);
}

// Otherwise two keys could identify the same producer.
TEST(StateValues, KeyRequiresSlashSeparator) {
    std::string key = state::state_key(state::kProducerKeys, 7);
    EXPECT_EQ(state::parse_state_key(key, state::kProducerKeys), 7u);
    key[1] = '.';
    EXPECT_EQ(state::parse_state_key(key, state::kProducerKeys), std::nullopt);
}

}  // namespace
}  // namespace raftd::snapshot
