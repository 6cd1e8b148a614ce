#include "snapshot/datadir/boots.h"

#include <algorithm>
#include <cerrno>
#include <cstring>

#include "base/checksum.h"
#include "base/codec.h"
#include "base/layout.h"
#include "snapshot/file_io.h"

namespace raftd::snapshot {
namespace {

constexpr uint32_t kBootsMagic = 0x544f4f42;  // "BOOT"
constexpr uint32_t kBootsFormat = 1;
constexpr uint64_t kBootsBlockBytes = 4096;
constexpr uint64_t kCopyBytesMin = 16u << 10;
constexpr uint64_t kBootsBytesMax = 16u << 20;

Error corrupt_boots_error(const std::string& reason) {
    return error_in_file(Errc::damaged, {layout::kBootsFile, 0, reason});
}

void encode_boot_state(ByteWriter& writer, const BootState& boots) {
    writer.put(boots.own.number);
    writer.put(boots.own.nonce);

    writer.put(uint64_t{boots.peers.size()});
    for (const auto& [id, boot] : boots.peers) {
        writer.put(raw(id));
        writer.put(boot.number);
        writer.put(boot.nonce);
    }

    writer.put(uint64_t{boots.previous_nonces.size()});
    for (uint64_t nonce : boots.previous_nonces) writer.put(nonce);
    if (boots.durable_end) writer.put(*boots.durable_end);
}

BootState decode_boot_state(ByteReader& reader) {
    BootState boots;
    boots.own.number = reader.get<uint64_t>();
    boots.own.nonce = reader.get<uint64_t>();

    const auto count = reader.get<uint64_t>();
    for (uint64_t i = 0; i < count && reader.ok(); ++i) {
        NodeId id{reader.get<uint64_t>()};
        BootId& boot = boots.peers[id];
        boot.number = reader.get<uint64_t>();
        boot.nonce = reader.get<uint64_t>();
    }

    const auto nonce_count = reader.get<uint64_t>();
    for (uint64_t i = 0; i < nonce_count && reader.ok(); ++i) boots.previous_nonces.push_back(reader.get<uint64_t>());

    static_assert(sizeof(DurableEnd) == 72 && std::has_unique_object_representations_v<DurableEnd>);
    // The durable end is absent if the member has never started.
    if (reader.ok() && !reader.is_at_end()) boots.durable_end = reader.get<DurableEnd>();
    return boots;
}

/// Encodes one copy: `u32 magic, u32 format, u64 total size, u64 version`, the content and a `u64 checksum`.
std::vector<std::byte> encode_copy(const BootState& boots, uint64_t version) {
    ByteWriter content;
    encode_boot_state(content, boots);

    ByteWriter writer;
    writer.put(kBootsMagic);
    writer.put(kBootsFormat);
    writer.put(uint64_t{4 + 4 + 8 + 8 + content.view().size() + 8});
    writer.put(version);
    writer.put_bytes(content.view());
    writer.put(checksum(writer.view()));
    return writer.take();
}

/// Parses one copy. Returns std::nullopt if the copy is corrupt or has another format. Sets `is_too_new` if
/// the copy is intact but has a newer format.
std::optional<BootsFile> parse_copy(ByteView half, bool& is_too_new) {
    ByteReader header_reader(half);
    const auto magic = header_reader.get<uint32_t>();
    const auto format = header_reader.get<uint32_t>();
    const auto bytes = header_reader.get<uint64_t>();
    if (magic != kBootsMagic || bytes > half.size() || bytes < 32) return std::nullopt;

    uint64_t sum = 0;
    std::memcpy(&sum, half.data() + bytes - sizeof sum, sizeof sum);
    if (sum != checksum(half.first(bytes - sizeof sum))) return std::nullopt;

    // The format counts only after the checksum has passed, so that corruption is not mistaken for a newer version.
    if (format > kBootsFormat) is_too_new = true;
    if (format != kBootsFormat) return std::nullopt;

    ByteReader reader(half.subspan(16, bytes - 16 - sizeof sum));
    BootsFile parsed;
    parsed.version = reader.get<uint64_t>();
    parsed.boots = decode_boot_state(reader);
    if (!reader.is_at_end()) return std::nullopt;
    return parsed;
}

Result<void> write_copy(io::Files& files, io::FileId file, const std::string& path, uint64_t offset, ByteView copy) {
    io::FileResult result = files.write(file, offset, copy);
    if (result.error == 0 && result.bytes != copy.size()) result.error = ENOSPC;
    if (result.error == 0) result = files.sync(file);
    if (result.error != 0) return file_error("cannot write", path, result.error);
    return {};
}

}  // namespace

int read_boots(io::Files& files, const std::string& path, std::string& content) {
    const io::ScopedFile file(files, path, io::OpenMode::read);
    if (!file) return file.error();
    const io::FileResult size = files.size(file.id());
    int err = size.error == 0 && size.bytes > kBootsBytesMax ? EFBIG : size.error;

    content.assign(err == 0 ? size.bytes : 0, '\0');
    const MutableBytes all(reinterpret_cast<std::byte*>(content.data()), content.size());
    // A bad block may affect only one copy, so read the halves separately. The read fails only if both do.
    if (err == 0 && files.read(file.id(), 0, all).error != 0) {
        const size_t half = all.size() / 2;
        const int first_error = files.read(file.id(), 0, all.first(half)).error;
        const int second_error = files.read(file.id(), half, all.subspan(half)).error;
        if (first_error != 0) std::ranges::fill(all.first(half), std::byte{});
        if (second_error != 0) std::ranges::fill(all.subspan(half), std::byte{});
        if (first_error != 0) err = second_error;
    }
    return err;
}

Result<BootsFile> parse_boots(ByteView bytes) {
    if (bytes.size() < 2 * kCopyBytesMin || bytes.size() % (2 * kBootsBlockBytes) != 0)
        return corrupt_boots_error("invalid file size");

    const uint64_t half = bytes.size() / 2;
    bool is_too_new = false;
    std::optional<BootsFile> copies[] = {parse_copy(bytes.first(half), is_too_new),
                                         parse_copy(bytes.subspan(half), is_too_new)};
    if (is_too_new) return error(Errc::too_new, "the boots file was written by a newer version");
    if (!copies[0] && !copies[1]) return corrupt_boots_error("checksum mismatch in both copies");

    // A crash between the two writes leaves intact copies with different versions. The higher version is the newer one.
    const bool are_both_intact = copies[0] && copies[1];
    const size_t newest = !copies[1] || (are_both_intact && copies[0]->version > copies[1]->version) ? 0 : 1;
    BootsFile parsed = *copies[newest];
    parsed.newest_copy = newest;
    parsed.current_copies = are_both_intact && copies[0]->version == copies[1]->version ? 2 : 1;
    parsed.is_copy_corrupt = !are_both_intact;
    return parsed;
}

std::vector<std::byte> encode_boots(const BootState& boots, uint64_t version) {
    const std::vector<std::byte> copy = encode_copy(boots, version);
    // Preallocate twice the current size, because the content grows with more peers and starts, and the file
    // cannot grow on a full disk.
    const uint64_t half =
        std::max(kCopyBytesMin, (2 * copy.size() + kBootsBlockBytes - 1) / kBootsBlockBytes * kBootsBlockBytes);

    std::vector<std::byte> bytes(2 * half);
    for (uint64_t i = 0; i < 2; ++i)
        std::copy(copy.begin(), copy.end(), bytes.begin() + static_cast<std::ptrdiff_t>(i * half));
    return bytes;
}

/// Overwrites the copies in place, older copy first, so that one copy is intact at all times.
Result<void> write_boots(io::Files& files, std::string_view dir, const BootState& boots) {
    const std::string path = layout::boots_file(dir);
    std::string content;
    const int read_error = read_boots(files, path, content);
    const bool is_lost = read_error == ENOENT || code_of_read_error(read_error) == Errc::damaged;
    if (read_error != 0 && !is_lost) return file_read_error(path, read_error);

    const ByteView bytes = as_bytes(content);
    auto parsed = read_error == 0 ? parse_boots(bytes) : Result<BootsFile>(corrupt_boots_error("the file is lost"));
    const uint64_t version = (parsed ? parsed->version : 0) + 1;
    const std::vector<std::byte> copy = encode_copy(boots, version);

    // A new file is needed if the old one is missing, corrupt or too small. Only this case allocates disk space.
    if (!parsed || copy.size() > bytes.size() / 2)
        return write_atomically(files, dir, layout::kBootsFile, encode_boots(boots, version));

    const io::ScopedFile file(files, path, io::OpenMode::read_write);
    if (!file) return file_error("cannot open", path, file.error());
    const uint64_t half = bytes.size() / 2, older_offset = parsed->newest_copy == 0 ? half : 0;
    // A corrupt copy may have an unreadable block anywhere, and such a block can only be overwritten as a whole.
    std::vector<std::byte> older = copy;
    if (parsed->is_copy_corrupt) older.resize(half);
    TRY_VOID(write_copy(files, file.id(), path, older_offset, older));
    return write_copy(files, file.id(), path, half - older_offset, copy);
}

}  // namespace raftd::snapshot
