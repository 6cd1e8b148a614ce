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
    const MutableBytes room = memory_.bytes();
    size_t held = 0;
    for (const iovec& part : parts) {
        for (ByteView rest(static_cast<const std::byte*>(part.iov_base), part.iov_len); !rest.empty();) {
            const size_t taken = std::min(rest.size(), room.size() - held);
            std::memcpy(room.data() + held, rest.data(), taken);
            rest = rest.subspan(taken);
            held += taken;
            if (held < room.size() && offset + held < end) continue;
            if (const int failed = file.write_direct(offset, room.first(held)); failed != 0) return failed;
            offset += std::exchange(held, 0);
        }
    }
    return 0;
}

}  // namespace raftd::io::asio
