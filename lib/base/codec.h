// Bounds-checked little-endian reading and writing of plain values. A reader never reads past its end: it
// turns false and stays so, and the caller checks that once at the end.
#pragma once

#include <bit>
#include <cstring>
#include <string>
#include <string_view>
#include <type_traits>
#include <utility>
#include <vector>

#include "base/bytes.h"

namespace raftd {

static_assert(std::endian::native == std::endian::little, "formats are written as they lie in memory");

class ByteReader {
public:
    explicit ByteReader(ByteView bytes) : bytes_(bytes) {}

    template <class T>
    requires std::is_trivially_copyable_v<T> T get() {
        T value{};
        if (!advance(sizeof(T))) return value;
        std::memcpy(&value, bytes_.data() + position_ - sizeof(T), sizeof(T));
        return value;
    }
    ByteView get_bytes(uint64_t count) {
        if (!advance(count)) return {};
        return bytes_.subspan(position_ - count, count);
    }
    /// A text with its u32 length before it.
    std::string_view get_text() { return as_text(get_bytes(get<uint32_t>())); }
    ByteView remaining() const { return ok_ ? bytes_.subspan(position_) : ByteView{}; }
    bool ok() const { return ok_; }
    bool is_at_end() const { return ok_ && position_ == bytes_.size(); }

private:
    bool advance(uint64_t count) {
        if (!ok_ || count > bytes_.size() - position_) return ok_ = false;
        position_ += count;
        return true;
    }
    ByteView bytes_;
    uint64_t position_ = 0;
    bool ok_ = true;
};

class ByteWriter {
public:
    ByteWriter() = default;
    ByteWriter(const ByteWriter&) = delete;
    ByteWriter& operator=(const ByteWriter&) = delete;

    template <class T>
    requires std::is_trivially_copyable_v<T>
    void put(const T& value) { std::memcpy(extend(sizeof(T)), &value, sizeof(T)); }
    void put_bytes(ByteView bytes) {
        if (!bytes.empty()) std::memcpy(extend(bytes.size()), bytes.data(), bytes.size());
    }
    void put_text(std::string_view text) {
        put(static_cast<uint32_t>(text.size()));
        put_bytes(as_bytes(text));
    }
    ByteView view() const { return {bytes_.data(), used_}; }
    std::vector<std::byte> take() {
        bytes_.resize(std::exchange(used_, 0));
        return std::move(bytes_);
    }

private:
    /// The vector grows in steps, because vector::insert() would cost a function call for each field.
    std::byte* extend(size_t bytes) {
        constexpr size_t kGrowthBytes = 256;
        if (bytes_.size() < used_ + bytes) bytes_.resize(used_ + bytes + kGrowthBytes);
        return bytes_.data() + std::exchange(used_, used_ + bytes);
    }

    std::vector<std::byte> bytes_;
    size_t used_ = 0;
};

}  // namespace raftd
