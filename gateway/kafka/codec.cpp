#include "gateway/kafka/codec.h"

#include <algorithm>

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

uint64_t Codec::transfer_integer(uint64_t value, size_t bytes) {
    if (output_ != nullptr) {
        for (size_t i = bytes; i-- > 0;) output_->push_back(static_cast<char>(value >> (8 * i)));
        return value;
    }
    uint64_t decoded = 0;
    for (const char byte : transfer_raw({}, static_cast<int32_t>(bytes)))
        decoded = decoded << 8 | static_cast<uint8_t>(byte);
    return decoded;
}

/// Encodes `bytes`, or decodes `length` bytes. A length of -1 stands for null and yields no bytes.
std::string_view Codec::transfer_raw(std::string_view bytes, int32_t length) {
    if (output_ != nullptr) {
        *output_ += bytes;
        return bytes;
    }
    is_valid_ &= length >= -1 && length <= std::ssize(input_);
    const std::string_view decoded = input_.substr(0, is_valid_ ? static_cast<size_t>(std::max(length, 0)) : 0);
    input_.remove_prefix(decoded.size());
    return decoded;
}

int32_t Codec::transfer_length(int64_t length) {
    auto value = static_cast<int32_t>(length);
    transfer(value);
    if (output_ != nullptr) return value;
    element_count_ += static_cast<uint64_t>(std::max(value, 0));
    is_valid_ &= value >= -1 && value <= std::ssize(input_) && element_count_ <= kElementsMax;
    return is_valid_ ? value : 0;
}

void Codec::transfer(std::string& text) {
    auto length = static_cast<int16_t>(std::min<size_t>(text.size(), INT16_MAX));
    transfer(length);
    if (output_ != nullptr) {
        transfer_raw(to_kafka_string(text, INT16_MAX), length);
        return;
    }
    const std::string_view result = transfer_raw({}, length);
    is_valid_ &= (string_bytes_ += result.size()) <= kStringBytesMax;
    text = result;
}

void Codec::transfer(std::optional<std::string>& text) {
    const bool is_null = output_ != nullptr ? !text : input_.starts_with("\xff\xff");
    if (is_null) return constant(0, int16_t{-1});
    transfer(text ? *text : text.emplace());
}

void Codec::transfer(BytesView& bytes) {
    auto length = static_cast<int32_t>(bytes.data.size());
    transfer(length);
    bytes.data = transfer_raw(bytes.data, length);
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
