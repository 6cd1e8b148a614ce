#include "snapshot/state_file.h"

#include <bit>
#include <cerrno>
#include <cstring>
#include <optional>

#include "base/check.h"
#include "base/codec.h"
#include "base/format.h"
#include "base/sha256.h"
#include "snapshot/file_io.h"

namespace raftd::snapshot {
namespace {

constexpr std::string_view kStatePrefix = "state-";
constexpr uint64_t kStateBufferBytes = 256u << 10;
constexpr uint64_t kStateVersionMask = 0xffull << 56;

Error corrupt_state_file_error(const std::string& path, uint64_t offset, std::string_view reason) {
    return error_in_file(Errc::damaged, {path, offset, std::string(reason)});
}

/// Writes a new file through a buffer and computes its SHA-256. Errors are deferred until finish().
class StateFileWriter {
public:
    StateFileWriter(io::Files& files, std::string path)
        : files_(files), path_(std::move(path)), file_(files, path_, io::OpenMode::truncate) {}

    void append(ByteView bytes) {
        buffer_.insert(buffer_.end(), bytes.begin(), bytes.end());
        if (buffer_.size() >= kStateBufferBytes) flush();
    }
    Result<StateFileInfo> finish(std::string name) {
        flush();
        if (error_ == 0) error_ = files_.sync(file_.id()).error;
        if (error_ != 0) return os_error(Errc::io, "cannot write " + path_, error_);
        return StateFileInfo{std::move(name), bytes_, std::bit_cast<ContentHash>(hasher_.finish())};
    }
    /// Removes the incomplete file to free its space, since the disk may be full.
    void remove() {
        if (file_) (void)files_.remove(path_);
    }

private:
    void flush() {
        if (error_ != 0) return;
        hasher_.add(buffer_);
        error_ = io::write_with_periodic_sync(files_, file_.id(), bytes_, buffer_, io::CacheMode::keep);
        bytes_ += buffer_.size();
        buffer_.clear();
    }

    io::Files& files_;
    std::string path_;
    io::ScopedFile file_;
    int error_ = file_.error();
    uint64_t bytes_ = 0;
    std::vector<std::byte> buffer_;
    Sha256Hasher hasher_;
};

template <class T>
ByteView bytes_view(const T& value) {
    return {reinterpret_cast<const std::byte*>(&value), sizeof(T)};
}

}  // namespace

std::string state_file_name(Index at) { return std::string(kStatePrefix) + std::to_string(raw(at)); }

bool is_state_file_name(std::string_view name) {
    return name.starts_with(kStatePrefix) && name.size() > kStatePrefix.size() &&
           name.find_first_not_of("0123456789", kStatePrefix.size()) == std::string_view::npos;
}

uint64_t StateFileInfo::digest() const {
    uint64_t first = 0;
    std::memcpy(&first, hash.data(), sizeof first);
    return first;
}

Result<StateFileInfo> write_state_file(io::Files& files, const std::string& dir, const LogPoint& at,
                                       const state::Store& store) {
    const std::string name = state_file_name(at.index);
    StateFileWriter out(files, dir + "/" + name);
    out.append(bytes_view(StateFileHeader{kStateFileMagic, at, 0}));

    const auto iterated = store.for_each([&](std::string_view key, std::string_view value) {
        CHECK(key.size() <= kStateKeyBytesMax && value.size() <= kStateValueBytesMax);
        out.append(bytes_view(static_cast<uint32_t>(key.size())));
        out.append(bytes_view(static_cast<uint32_t>(value.size())));
        out.append(as_bytes(key));
        out.append(as_bytes(value));
    });

    Result<StateFileInfo> info = iterated ? out.finish(name) : iterated.error();
    if (!info) out.remove();
    return info;
}

Result<StateFile> StateFile::open(io::Files& files, const std::string& dir, const StateFileInfo& info) {
    const std::string path = dir + "/" + info.name;
    std::string content;
    const io::FileResult result = io::read_file(files, path, kStateFileBytesMax, content);
    if (result.error == ENOENT) return error(Errc::not_found, path + " is missing");
    if (result.error != 0) return file_read_error(path, result.error);

    Sha256Hasher hasher;
    hasher.add(as_bytes(content));
    if (content.size() != info.bytes || std::bit_cast<ContentHash>(hasher.finish()) != info.hash)
        return corrupt_state_file_error(path, 0, "the size or hash does not match the manifest");
    return parse(std::move(content), path);
}

Result<StateFile> StateFile::parse(std::string content, const std::string& path) {
    StateFile file;
    file.content_ = std::move(content);

    ByteReader reader(as_bytes(file.content_));
    const auto header = reader.get<StateFileHeader>();
    if (!reader.ok()) return corrupt_state_file_error(path, 0, "the file is too short to be a state file");
    if (header.magic_version != kStateFileMagic) {
        if ((header.magic_version & ~kStateVersionMask) != (kStateFileMagic & ~kStateVersionMask))
            return corrupt_state_file_error(path, 0, "not a state file");
        return error_in_file(Errc::too_new,
                             {path,
                              {},
                              fmt::format("the state file has format {}, but this version supports only format 1",
                                          header.magic_version >> 56)});
    }
    if (header.reserved != 0) return corrupt_state_file_error(path, 48, "reserved bytes are not zero");
    file.at_ = header.at;

    // Walk through all keys once, so that for_each() can trust the lengths and the order.
    std::optional<std::string_view> previous_key;
    while (!reader.is_at_end()) {
        const uint64_t offset = file.content_.size() - reader.remaining().size();
        const auto key_bytes = reader.get<uint32_t>(), value_bytes = reader.get<uint32_t>();
        if (key_bytes > kStateKeyBytesMax || value_bytes > kStateValueBytesMax)
            return corrupt_state_file_error(path, offset, "invalid key or value length");
        const std::string_view key = as_text(reader.get_bytes(key_bytes));
        reader.get_bytes(value_bytes);
        if (!reader.ok()) return corrupt_state_file_error(path, offset, "a key or value is truncated");
        if (previous_key && *previous_key >= key)
            return corrupt_state_file_error(path, offset, "a key is out of order");
        previous_key = key;
    }
    return file;
}

/// parse() has already validated the lengths.
Result<void> StateFile::for_each(const std::function<void(std::string_view key, std::string_view value)>& visit) const {
    ByteReader reader(as_bytes(content_).subspan(sizeof(StateFileHeader)));
    while (!reader.is_at_end()) {
        const auto key_bytes = reader.get<uint32_t>(), value_bytes = reader.get<uint32_t>();
        const std::string_view key = as_text(reader.get_bytes(key_bytes));
        visit(key, as_text(reader.get_bytes(value_bytes)));
    }
    return {};
}

}  // namespace raftd::snapshot
