#include "snapshot/archive_list.h"

#include <charconv>

#include "base/text.h"
#include "base/uuid.h"

namespace raftd::snapshot {
namespace {

void append_point(std::string& text, const LogPoint& point) {
    text.append("{\"chain\":\"").append(to_hex(point.chain));
    text.append("\",\"index\":").append(std::to_string(raw(point.index)));
    text.append(",\"lsn_next\":").append(std::to_string(raw(point.lsn_next)));
    text.append(",\"term\":").append(std::to_string(raw(point.term)));
    text.append(",\"timestamp_ms\":").append(std::to_string(raw(point.timestamp_ms))).append("}");
}

void append_block(std::string& text, const Block& block) {
    text.append(",\"block\":{\"first\":").append(std::to_string(block.first));
    text.append(",\"level\":").append(std::to_string(block.level)).append("}");
}

/// Consumes tokens from a string. After the first mismatch, ok() returns false and no more input is consumed.
class Tokenizer {
public:
    explicit Tokenizer(std::string_view text) : remaining_(text) {}

    bool ok() const { return ok_; }
    std::string_view remaining() const { return remaining_; }
    bool next_is(std::string_view text) const { return remaining_.starts_with(text); }

    void expect(std::string_view expected) {
        if (!next_is(expected)) ok_ = false;
        if (ok_) remaining_.remove_prefix(expected.size());
    }
    /// Reads a decimal number. Rejects signs and leading zeros so that the encoding is canonical.
    uint64_t read_number() {
        uint64_t value = 0;
        const auto [end, ec] = std::from_chars(remaining_.data(), remaining_.data() + remaining_.size(), value);
        const auto digits = static_cast<size_t>(end - remaining_.data());
        if (ec != std::errc{} || (remaining_.front() == '0' && digits != 1)) ok_ = false;
        if (ok_) remaining_.remove_prefix(digits);
        return value;
    }
    uint64_t read_hex() {
        uint64_t value = 0;
        for (size_t i = 0; i < 16 && ok_; ++i) {
            const int digit = i < remaining_.size() ? hex_digit_value(remaining_[i]) : -1;
            if (digit < 0) ok_ = false;
            value = value << 4 | static_cast<uint64_t>(digit);
        }
        if (ok_) remaining_.remove_prefix(16);
        return value;
    }
    LogPoint read_point() {
        LogPoint point;
        expect("{\"chain\":\"");
        point.chain = read_hex();
        expect("\",\"index\":");
        point.index = Index{read_number()};
        expect(",\"lsn_next\":");
        point.lsn_next = Lsn{read_number()};
        expect(",\"term\":");
        point.term = Term{read_number()};
        expect(",\"timestamp_ms\":");
        point.timestamp_ms = LogTime{read_number()};
        expect("}");
        return point;
    }
    bool read_bool() {
        const bool value = next_is("true");
        expect(value ? "true" : "false");
        return value;
    }
    Block read_block() {
        expect(",\"block\":{\"first\":");
        const uint64_t first = read_number();
        expect(",\"level\":");
        const uint64_t level = read_number();
        expect("}");
        if (level > UINT32_MAX) ok_ = false;
        return {first, static_cast<uint32_t>(level)};
    }
    /// Reads the JSON object of one archive, whose keys must be in exactly this order.
    ArchiveInfo read_archive(ArchiveKind kind) {
        ArchiveInfo archive;
        archive.kind = kind;
        expect("{\"before\":");
        archive.before = read_point();
        if (kind == ArchiveKind::kept) archive.block = read_block();

        expect(",\"content_bytes\":");
        archive.content_bytes = read_number();
        expect(",\"end\":");
        archive.end = read_point();
        expect(",\"file_bytes\":");
        archive.file_bytes = read_number();
        expect(",\"has_checkpoint\":");
        archive.has_checkpoint = read_bool();
        expect(",\"has_internal_entries\":");
        archive.has_internal_entries = read_bool();

        // The hash is read as four numbers of 16 hex digits, each with its most significant byte first.
        expect(",\"sha256\":\"");
        for (size_t i = 0; i < archive.hash.size(); i += 8) {
            const uint64_t part = read_hex();
            for (size_t byte = 0; byte < 8; ++byte)
                archive.hash[i + byte] = static_cast<uint8_t>(part >> (56 - byte * 8));
        }

        expect("\",\"weight\":");
        archive.weight = read_number();
        expect("}");
        return archive;
    }

private:
    std::string_view remaining_;
    bool ok_ = true;
};

}  // namespace

void append_archives(std::string& text, const std::vector<ArchiveInfo>& archives, ArchiveKind kind) {
    text += '[';
    for (const ArchiveInfo& archive : archives) {
        append_point(text.append(&archive == archives.data() ? "{\"before\":" : ",{\"before\":"), archive.before);
        if (kind == ArchiveKind::kept) append_block(text, archive.block);
        text.append(",\"content_bytes\":").append(std::to_string(archive.content_bytes));
        append_point(text.append(",\"end\":"), archive.end);
        text.append(",\"file_bytes\":").append(std::to_string(archive.file_bytes));
        text.append(",\"has_checkpoint\":").append(archive.has_checkpoint ? "true" : "false");
        text.append(",\"has_internal_entries\":").append(archive.has_internal_entries ? "true" : "false");
        text.append(",\"sha256\":\"").append(to_hex(archive.hash));
        text.append("\",\"weight\":").append(std::to_string(archive.weight)).append("}");
    }
    text += ']';
}

std::optional<std::vector<ArchiveInfo>> parse_archives(std::string_view& text, ArchiveKind kind) {
    Tokenizer tokenizer(text);
    std::vector<ArchiveInfo> archives;
    tokenizer.expect("[");
    while (tokenizer.ok() && !tokenizer.next_is("]")) {
        if (!archives.empty()) tokenizer.expect(",");
        archives.push_back(tokenizer.read_archive(kind));
    }
    tokenizer.expect("]");

    if (!tokenizer.ok()) return std::nullopt;
    text = tokenizer.remaining();
    return archives;
}

}  // namespace raftd::snapshot
