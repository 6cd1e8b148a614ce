#include "gateway/kafka/codec.h"

#include <limits>

#include "base/check.h"
#include "base/text.h"

namespace raftd::gateway::kafka {

std::string to_kafka_string(std::string_view bytes, size_t bytes_max) {
    std::string text(bytes.substr(0, bytes_max));
    for (size_t at = 0; at < text.size();) {
        const size_t count = utf8_sequence_length(std::string_view(text).substr(at));
        if (count == 0) text[at] = '?';
        at += count;
    }
    return text;
}

bool Codec::check_invariants() const {
    CHECK_IMPLIES(is_valid_, element_count_ <= elements_max_ && string_bytes_ <= string_bytes_max_);
    CHECK_IMPLIES(output_ != nullptr, element_count_ == 0 && string_bytes_ == 0 && copied_bytes_ == 0);
    return true;
}

uint64_t Codec::transfer_integer(uint64_t value, size_t bytes) {
    if (output_ != nullptr) {
        for (size_t i = bytes; i-- > 0;) output_->push_back(static_cast<char>(value >> (8 * i)));
        return value;
    }

    uint64_t decoded = 0;
    for (const char byte : transfer_raw({}, static_cast<int64_t>(bytes)))
        decoded = decoded << 8 | static_cast<uint8_t>(byte);
    return decoded;
}

/// Transfers an unsigned integer of up to five bytes, each of which holds seven bits. The lowest bits come first.
int64_t Codec::transfer_varint(int64_t value) {
    int64_t result = 0;
    for (int shift = 0; shift < 35; shift += 7) {
        const auto rest = static_cast<uint64_t>(value >> shift);
        const uint64_t byte = transfer_integer(rest > 0x7f ? (rest & 0x7f) | 0x80 : rest, 1);
        result |= static_cast<int64_t>(byte & 0x7f) << shift;
        if (byte <= 0x7f) return result;
    }

    is_valid_ = false;
    return 0;
}

/// Encodes `bytes`, or decodes `length` bytes. A length of -1 stands for null and yields no bytes.
std::string_view Codec::transfer_raw(std::string_view bytes, int64_t length) {
    if (output_ != nullptr) {
        *output_ += bytes;
        return bytes;
    }

    is_valid_ &= length >= -1 && length <= std::ssize(input_);
    const std::string_view decoded = input_.substr(0, is_valid_ && length > 0 ? static_cast<size_t>(length) : 0);
    input_.remove_prefix(decoded.size());
    return decoded;
}

/// Transfers the size of a string or an array, which is -1 for null. The classic encoding uses the type `Classic`.
template <class Classic>
int64_t Codec::transfer_size(int64_t size) {
    if (!version_.is_flexible)
        return static_cast<Classic>(transfer_integer(static_cast<uint64_t>(size), sizeof(Classic)));
    const int64_t result = transfer_varint(size + 1) - 1;
    is_valid_ &= result <= std::numeric_limits<Classic>::max();
    return result;
}

/// Transfers the length of an array. `length` and the result are -1 for null.
int64_t Codec::transfer_length(int64_t length) {
    const int64_t result = transfer_size<int32_t>(length);
    if (output_ != nullptr) return result;

    element_count_ += static_cast<uint64_t>(std::max<int64_t>(result, 0));
    is_valid_ &= result >= -1 && result <= std::ssize(input_) && element_count_ <= elements_max_;
    return is_valid_ ? result : 0;
}

void Codec::transfer_tags() {
    int64_t count = transfer_varint(0);
    // Counting the fields as elements bounds the time for skipping them.
    element_count_ += static_cast<uint64_t>(count);
    is_valid_ &= element_count_ <= elements_max_;
    for (; count > 0 && is_valid_; --count) {
        transfer_varint(0);  // the tag
        transfer_raw({}, transfer_varint(0));
    }
}

/// Transfers `text`, or null if `is_null` is true. Returns false if the string is null.
bool Codec::transfer_string(std::string& text, bool is_null) {
    const int64_t length = transfer_size<int16_t>(is_null ? -1 : std::min<int64_t>(std::ssize(text), INT16_MAX));
    if (output_ != nullptr) {
        transfer_raw(to_kafka_string(text, INT16_MAX), length);
    } else {
        text = transfer_raw({}, length);
        string_bytes_ += text.size();
        is_valid_ &= string_bytes_ <= string_bytes_max_;
    }
    return length != -1;
}

void Codec::transfer(std::optional<std::string>& text) {
    const bool is_null = !text;
    if (!transfer_string(is_null ? text.emplace() : *text, is_null)) text.reset();
}

void Codec::transfer(BytesView& bytes) {
    bytes.data = transfer_raw(bytes.data, transfer_size<int32_t>(std::ssize(bytes.data)));
}

void Codec::transfer(Bytes& bytes) {
    BytesView view{bytes.data};
    transfer(view);
    if (output_ != nullptr) return;
    bytes.data = view.data;
    copied_bytes_ += view.data.size();
}

void patch_int32(std::string& bytes, size_t offset, uint64_t value) {
    for (size_t i = 0; i < 4; ++i) bytes[offset + i] = static_cast<char>(value >> (24 - 8 * i));
}

}  // namespace raftd::gateway::kafka
