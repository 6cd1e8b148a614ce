#include "io/asio/direct_writer.h"

#include <algorithm>
#include <cerrno>
#include <cstring>
#include <utility>

namespace raftd::io::asio {

int DirectWriter::write(OpenFile& file, uint64_t offset, std::span<const iovec> parts) {
    uint64_t end = offset;
    for (const iovec& part : parts) end += part.iov_len;
    if ((offset | end) % kDirectAlign != 0) return EINVAL;

    const MutableBytes buffer = buffer_.bytes();
    size_t buffered = 0;
    for (const iovec& part : parts) {
        for (ByteView rest(static_cast<const std::byte*>(part.iov_base), part.iov_len); !rest.empty();) {
            const size_t count = std::min(rest.size(), buffer.size() - buffered);
            std::memcpy(buffer.data() + buffered, rest.data(), count);
            rest = rest.subspan(count);
            buffered += count;

            // Write when the buffer is full or has the last byte.
            if (buffered < buffer.size() && offset + buffered < end) continue;
            if (const int error_number = file.write_direct(offset, buffer.first(buffered)); error_number != 0)
                return error_number;
            offset += std::exchange(buffered, 0);
        }
    }
    return 0;
}

}  // namespace raftd::io::asio
