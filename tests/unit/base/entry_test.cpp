#include "base/entry.h"

#include <gtest/gtest.h>

#include <array>
#include <string>
#include <vector>

namespace raftd {
namespace {

std::vector<std::byte> encode_batch_entry(LogPoint& point, Term term, const std::vector<std::string>& records) {
    std::vector<ByteView> views;
    uint64_t payload = 0;
    for (const auto& record : records) {
        views.push_back(as_bytes(record));
        payload += record.size();
    }
    std::vector<std::byte> body(body_bytes_for(records.size(), payload));
    encode_body(views, body);
    EntryHeader header = make_batch_header(static_cast<uint32_t>(records.size()), body);
    finalize_header(header, point, term, LogTime{1000});
    point = point_after(header);
    std::vector<std::byte> bytes(sizeof header);
    std::memcpy(bytes.data(), &header, sizeof header);
    bytes.insert(bytes.end(), body.begin(), body.end());
    return bytes;
}

TEST(Entry, RoundTripsRecordsIncludingEmptyOnes) {
    LogPoint point;
    std::vector<std::byte> bytes = encode_batch_entry(point, Term{3}, {"a", "", "ccc"});
    EXPECT_EQ(point.index, Index{1});
    EXPECT_EQ(point.lsn_next, Lsn{4});
    EntryCursor cursor(bytes);
    const EntryHeader* header = cursor.next();
    ASSERT_NE(header, nullptr);
    EXPECT_EQ(check_header_format(*header), EntryError::none);
    EXPECT_EQ(check_body(*header, cursor.body()), EntryError::none);
    EXPECT_EQ(check_continuity(LogPoint{}, *header), EntryError::none);
    RecordReader reader(*header, cursor.body());
    EXPECT_EQ(as_text(*reader.next()), "a");
    EXPECT_EQ(as_text(*reader.next()), "");
    EXPECT_EQ(as_text(*reader.next()), "ccc");
    EXPECT_FALSE(reader.next());
    EXPECT_EQ(cursor.next(), nullptr);
    EXPECT_EQ(cursor.remaining(), 0u);
}

// An undetected bit flip in the header could change the position of an entry or its records.
TEST(Entry, DetectsEveryBitFlip) {
    LogPoint point;
    const std::vector<std::byte> original = encode_batch_entry(point, Term{3}, {"hello", "you"});
    for (size_t bit = 0; bit < original.size() * 8; ++bit) {
        std::vector<std::byte> bytes = original;
        bytes[bit / 8] ^= std::byte{1} << (bit % 8);
        EntryCursor cursor(bytes);
        const EntryHeader* header = cursor.next();
        if (header == nullptr) continue;  // the corrupt length exceeds the buffer
        bool is_detected = check_header_format(*header) != EntryError::none ||
                           check_body(*header, cursor.body()) != EntryError::none ||
                           check_continuity(LogPoint{}, *header) != EntryError::none;
        EXPECT_TRUE(is_detected) << "bit " << bit;
    }
}

TEST(Entry, RejectsEveryTruncation) {
    LogPoint point;
    const std::vector<std::byte> original = encode_batch_entry(point, Term{1}, {"hello"});
    for (size_t length = 0; length < original.size(); ++length) {
        EntryCursor cursor(ByteView(original).first(length));
        EXPECT_EQ(cursor.next(), nullptr) << length;
        EXPECT_EQ(cursor.remaining(), length);
    }
}

TEST(Entry, RejectsInvalidRecordCounts) {
    std::array<std::byte, 9> body{};
    uint32_t length = 5;
    std::memcpy(body.data(), &length, 4);
    EntryHeader header = make_batch_header(1, body);
    EXPECT_EQ(check_body(header, body), EntryError::none);
    header.record_count = 2;
    EXPECT_EQ(check_body(header, body), EntryError::invalid_records);
    header.record_count = 0x40000000;
    EXPECT_EQ(check_header_format(header), EntryError::invalid_records);
    EXPECT_EQ(check_body(header, body), EntryError::invalid_records);
}

}  // namespace
}  // namespace raftd
