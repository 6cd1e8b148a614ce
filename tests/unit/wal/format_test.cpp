#include "wal/format.h"

#include <gtest/gtest.h>

#include "base/checksum.h"
#include "tests/support/hex.h"
#include "wal/segment.h"

namespace raftd::wal {
namespace {

constexpr SegmentKey kKey{0x11, 0x5a17'5a17'5a17'5a17};
const LogPoint kPoint{Index{41}, Term{7}, 0xc4a1'0000'0000'0041, Lsn{101}, LogTime{1'700'000'000'123}};

template <class T>
ByteView struct_bytes(const T& value) {
    return {reinterpret_cast<const std::byte*>(&value), sizeof value};
}
bool equal(ByteView a, ByteView b) { return std::equal(a.begin(), a.end(), b.begin(), b.end()); }

SegmentHeader sample_header() {
    SegmentHeader header{};
    header.magic_version = kSegmentMagic;
    header.segment_id = kKey.id;
    header.cluster_id = {0xc1, 0xc2};
    header.incarnation = {0x11c1, 0x11c2};
    header.base = kPoint;
    header.prev_segment_id = 0x10;
    header.prev_end_offset = 0x3000;
    header.hard = {9, {Term{7}, NodeId{2}}};
    header.file_bytes = 64u << 20;
    header.salt = kKey.salt;
    set_checksum(header);
    return header;
}
Seal sample_seal() {
    Seal seal{};
    seal.magic_version = kSealMagic;
    seal.segment_id = kKey.id;
    seal.end_offset = 0x5000;
    seal.last_index = 77;
    seal.last_group = 5;
    seal.footer_offset = 0x5000;
    seal.footer_bytes = 184;
    seal.footer_checksum = 0xf007;
    seal.next_segment_id = 0x12;
    seal.next_first_index = 78;
    set_checksum(seal, kKey);
    return seal;
}
GroupHeader sample_group() {
    GroupHeader header{};
    header.magic_version = kGroupMagic;
    header.segment_id = kKey.id;
    header.group_number = 3;
    header.file_offset = 0x4000;
    header.durable_group = 2;
    header.hard = {12, {Term{8}, NodeId{1}}};
    header.before = kPoint;
    header.chain_after = 0xc4a1'0000'0000'0043;
    header.entry_count = 2;
    header.group_bytes = 0x1000;
    set_checksum(header, kKey);
    return header;
}
SegmentIndex sample_index() {
    SegmentIndex index;
    index.add_entry(kPoint, Term{7}, false, 0x2080, 0x2000);
    index.add_entry({Index{50}, Term{7}, 0xc4a1, Lsn{130}, LogTime{1'700'000'000'200}}, Term{8}, true, 0x13000,
                    0x12000);
    return index;
}

// The encoding must not change within a format version, so that files from earlier builds remain readable.
TEST(WalFormat, MatchesTheGoldenBytes) {
    EXPECT_TRUE(equal(struct_bytes(sample_header()), read_hex("wal_segment_header.hex")));
    EXPECT_TRUE(equal(struct_bytes(sample_seal()), read_hex("wal_seal.hex")));
    EXPECT_TRUE(equal(struct_bytes(sample_group()), read_hex("wal_group_header.hex")));
    EXPECT_TRUE(equal(encode_footer(kKey.id, kPoint, sample_index()), read_hex("wal_footer.hex")));
}

TEST(WalFormat, ReadsTheGoldenBytes) {
    SegmentHeader header;
    EXPECT_EQ(parse_segment_header(read_hex("wal_segment_header.hex"), kKey.id, header), BlockStatus::valid);
    EXPECT_EQ(header.base, kPoint);
    EXPECT_EQ(header.incarnation, (Uuid{0x11c1, 0x11c2}));
    Seal seal;
    EXPECT_EQ(parse_seal(read_hex("wal_seal.hex"), kKey, seal), BlockStatus::valid);
    EXPECT_EQ(seal.next_segment_id, 0x12u);
    GroupHeader group;
    EXPECT_TRUE(parse_group_header(read_hex("wal_group_header.hex"), kKey, 0x4000, group));
    EXPECT_EQ(group.hard, (NumberedHardState{12, {Term{8}, NodeId{1}}}));
    const std::vector<std::byte> bytes = read_hex("wal_footer.hex");
    const FooterLocation location{0x5000, bytes.size(), checksum(bytes, kKey.salt)};
    std::optional<Footer> footer = decode_footer(bytes, kKey, location);
    ASSERT_TRUE(footer);
    EXPECT_EQ(footer->end, kPoint);
    EXPECT_EQ(footer->index.seek_points, sample_index().seek_points);
    EXPECT_EQ(footer->index.term_runs, sample_index().term_runs);
    EXPECT_EQ(footer->index.configs, sample_index().configs);
}

template <class T, class Good>
void expect_every_flip_detected(const T& value, Good is_valid) {
    ASSERT_TRUE(is_valid(struct_bytes(value)));
    for (size_t bit = 0; bit < sizeof(T) * 8; ++bit) {
        std::vector<std::byte> bytes(struct_bytes(value).begin(), struct_bytes(value).end());
        bytes[bit / 8] ^= std::byte{1} << (bit % 8);
        EXPECT_FALSE(is_valid(ByteView(bytes))) << bit;
    }
    for (size_t size = 0; size < sizeof(T); ++size) EXPECT_FALSE(is_valid(struct_bytes(value).first(size))) << size;
}

TEST(WalFormat, DetectsEveryBitFlipAndShortBlock) {
    expect_every_flip_detected(sample_header(), [](ByteView bytes) {
        SegmentHeader parsed;
        return parse_segment_header(bytes, kKey.id, parsed) == BlockStatus::valid;
    });
    expect_every_flip_detected(sample_seal(), [](ByteView bytes) {
        Seal parsed;
        return parse_seal(bytes, kKey, parsed) == BlockStatus::valid;
    });
    expect_every_flip_detected(sample_group(), [](ByteView bytes) {
        GroupHeader parsed;
        return parse_group_header(bytes, kKey, 0x4000, parsed);
    });
    const std::vector<std::byte> footer = encode_footer(kKey.id, kPoint, sample_index());
    const FooterLocation location{0x5000, footer.size(), checksum(footer, kKey.salt)};
    for (size_t bit = 0; bit < footer.size() * 8; ++bit) {
        std::vector<std::byte> bytes = footer;
        bytes[bit / 8] ^= std::byte{1} << (bit % 8);
        EXPECT_FALSE(decode_footer(bytes, kKey, location)) << bit;
    }
}

TEST(WalFormat, RejectsGroupWithWrongSegmentOffsetOrSalt) {
    const GroupHeader group = sample_group();
    GroupHeader parsed;
    EXPECT_FALSE(parse_group_header(struct_bytes(group), {kKey.id + 1, kKey.salt}, 0x4000, parsed));
    EXPECT_FALSE(parse_group_header(struct_bytes(group), {kKey.id, kKey.salt + 1}, 0x4000, parsed));
    EXPECT_FALSE(parse_group_header(struct_bytes(group), kKey, 0x5000, parsed));
}

// A valid checksum does not imply a valid size. A scan would never advance past a group of zero bytes.
TEST(WalFormat, RejectsInvalidSizes) {
    SegmentHeader header = sample_header(), header_read;
    header.file_bytes = kFirstGroupOffset - 1;
    set_checksum(header);
    EXPECT_EQ(parse_segment_header(struct_bytes(header), kKey.id, header_read), BlockStatus::corrupt);
    for (const uint32_t bytes : {0u, 0x1001u}) {
        GroupHeader group = sample_group(), group_read;
        group.group_bytes = bytes;
        set_checksum(group, kKey);
        EXPECT_FALSE(parse_group_header(struct_bytes(group), kKey, 0x4000, group_read)) << bytes;
    }
}

// The counts in a footer determine how much memory is allocated, so a valid checksum is not enough.
TEST(WalFormat, RejectsFooterWithWrongSegmentOrCounts) {
    const std::vector<std::byte> good = encode_footer(kKey.id, kPoint, sample_index());
    const auto is_accepted = [&](auto change) {
        std::vector<std::byte> bytes = good;
        FooterHeader header;
        std::memcpy(&header, bytes.data(), sizeof header);
        change(header);
        std::memcpy(bytes.data(), &header, sizeof header);
        return decode_footer(bytes, kKey, {0x5000, bytes.size(), checksum(bytes, kKey.salt)}).has_value();
    };
    EXPECT_TRUE(is_accepted([](FooterHeader&) {}));
    EXPECT_FALSE(is_accepted([](FooterHeader& header) { header.magic_version = kSealMagic; }));
    EXPECT_FALSE(is_accepted([](FooterHeader& header) { ++header.segment_id; }));
    for (const auto count :
         {&FooterHeader::seek_point_count, &FooterHeader::term_run_count, &FooterHeader::config_count})
        for (const uint32_t value : {0u, UINT32_MAX})
            EXPECT_FALSE(is_accepted([&](FooterHeader& header) { header.*count = value; })) << value;
    EXPECT_FALSE(decode_footer(good, kKey, {0, good.size(), checksum(good, kKey.salt)})) << "offset 0 means no footer";
}

TEST(WalFormat, DistinguishesZerosFromCorruption) {
    const std::vector<std::byte> zeros(kBlockBytes);
    SegmentHeader header;
    Seal seal;
    EXPECT_EQ(parse_segment_header(zeros, 1, header), BlockStatus::zero);
    EXPECT_EQ(parse_seal(zeros, kKey, seal), BlockStatus::zero);
    std::vector<std::byte> nonzero = zeros;
    nonzero.back() = std::byte{1};
    EXPECT_FALSE(is_all_zero(nonzero));
    EXPECT_EQ(parse_segment_header(nonzero, 1, header), BlockStatus::corrupt);
    // Only the seal's own bytes count. The rest of its block is ignored.
    EXPECT_EQ(parse_seal(nonzero, kKey, seal), BlockStatus::zero);
    nonzero[sizeof(Seal) - 1] = std::byte{1};
    EXPECT_EQ(parse_seal(nonzero, kKey, seal), BlockStatus::corrupt);
}

// A higher version number indicates a newer format only if the checksum covers that number. Otherwise the
// header is corrupt.
TEST(WalFormat, DistinguishesNewerVersionFromCorruption) {
    SegmentHeader header = sample_header(), parsed;
    header.magic_version = make_magic("rwalseg", kVersion + 2);
    EXPECT_EQ(parse_segment_header(struct_bytes(header), kKey.id, parsed), BlockStatus::corrupt);
    set_checksum(header);
    EXPECT_EQ(parse_segment_header(struct_bytes(header), kKey.id, parsed), BlockStatus::too_new);
}

TEST(WalFormat, NamesAreSixteenHexDigits) {
    EXPECT_EQ(segment_name(0x1f), "000000000000001f.wal");
    EXPECT_EQ(parse_segment_name("000000000000001f.wal"), 0x1fu);
    EXPECT_EQ(parse_segment_name(segment_name(UINT64_MAX)), UINT64_MAX);
    for (const char* bad : {"", ".wal", "1f.wal", "000000000000001F.wal", "000000000000001f.wal.tmp",
                            "000000000000001g.wal", "-00000000000001f.wal"})
        EXPECT_FALSE(parse_segment_name(bad)) << bad;
}

TEST(WalIndex, FindsLastSeekPointBeforeTarget) {
    std::vector<SeekPoint> marks;
    for (uint64_t i = 0; i < 10; ++i)
        marks.push_back({{Index{i * 10}, Term{1}, i, Lsn{i * 20 + 1}, LogTime{i * 100}}, i << 16, i << 16});
    EXPECT_EQ(seek_point_for_index(marks, Index{1})->before.index, Index{0});
    EXPECT_EQ(seek_point_for_index(marks, Index{10})->before.index, Index{0});
    EXPECT_EQ(seek_point_for_index(marks, Index{11})->before.index, Index{10});
    EXPECT_EQ(seek_point_for_index(marks, Index{1000})->before.index, Index{90});
    EXPECT_EQ(seek_point_for_index(marks, Index{0}), nullptr);
    EXPECT_EQ(seek_point_for_lsn(marks, Lsn{20})->before.index, Index{0});
    EXPECT_EQ(seek_point_for_lsn(marks, Lsn{21})->before.index, Index{10});
    EXPECT_EQ(seek_point_for_time(marks, LogTime{100})->before.index, Index{0});
    EXPECT_EQ(seek_point_for_time(marks, LogTime{101})->before.index, Index{10});
    EXPECT_EQ(seek_point_for_time(marks, LogTime{0}), nullptr);
}

TEST(WalIndex, TruncationRemovesLaterItems) {
    SegmentIndex index = sample_index();
    index.truncate_after(Index{50});
    EXPECT_EQ(index.seek_points.size(), 1u);
    EXPECT_EQ(index.term_runs.size(), 1u);
    EXPECT_TRUE(index.configs.empty());
    index.truncate_after(Index{41});
    EXPECT_TRUE(index.seek_points.empty());
    EXPECT_TRUE(index.term_runs.empty());
}

TEST(WalIndex, TruncationLowersLogicalEndOfSegments) {
    auto at = [](uint64_t index) { return LogPoint{Index{index}, Term{1}, index, Lsn{index + 1}, LogTime{index}}; };
    std::vector<Segment> segments(2);
    segments[0].end = segments[0].logical_end = at(100);
    segments[1].base = at(80);
    segments[1].end = segments[1].logical_end = at(120);
    truncate_segments(segments, at(110));
    EXPECT_EQ(segments[0].logical_end, at(100));
    EXPECT_EQ(segments[1].logical_end, at(110));
    truncate_segments(segments, at(60));
    EXPECT_EQ(segments[0].logical_end, at(60));
    EXPECT_EQ(segments[1].logical_end, at(80));  // the whole segment is truncated
    EXPECT_FALSE(segments[1].contains(Index{81}));
    EXPECT_FALSE(segments[1].contains(Index{80}));  // the base entry belongs to another segment
    segments.erase(segments.begin());
    segments.push_back(segments.front());
    segments.back().base = at(60);
    EXPECT_EQ(lowest_base(segments), at(60));
}

}  // namespace
}  // namespace raftd::wal
