#include "backup/tar.h"

#include <algorithm>
#include <cerrno>
#include <optional>

#include "backup/altered_backup.h"
#include "base/check.h"
#include "base/format.h"

namespace raftd::backup {
namespace {

// The offset and size of a header field (POSIX.1-1988, "ustar").
struct Field {
    size_t offset, bytes;
};
constexpr Field kNameField{0, 100}, kMode{100, 8}, kUid{108, 8}, kGid{116, 8}, kSize{124, 12}, kTime{136, 12},
    kChecksum{148, 8}, kType{156, 1}, kLink{157, 100}, kMagic{257, 6}, kVersion{263, 2}, kGroupName{297, 32},
    kPrefix{345, 155};
// The combined magic and version fields. GNU tar writes its own variant even if it uses no extensions.
constexpr std::string_view kPosixMagic("ustar\00000", 8), kGnuMagic("ustar  \0", 8);
/// Maximum number of zeros after the end marker. Tar programs add zeros to fill their last record.
constexpr uint64_t kTrailingZerosMax = 1u << 20;

std::string_view get_field_text(const TarHeader& header, Field field) {
    const std::string_view text = as_text(ByteView(header).subspan(field.offset, field.bytes));
    return text.substr(0, std::min(text.find('\0'), text.size()));
}

void set_field(TarHeader& header, Field field, std::string_view text) {
    CHECK_LE(text.size(), field.bytes);
    std::ranges::copy(as_bytes(text), header.begin() + field.offset);
}

/// Writes `value` as zero-padded octal digits, leaving the last byte of the field as a terminator.
void set_octal_field(TarHeader& header, Field field, uint64_t value) {
    std::string digits(field.bytes - 1, '0');
    for (size_t i = digits.size(); i > 0; value >>= 3) digits[--i] = static_cast<char>('0' + (value & 7));
    CHECK_EQ(value, 0u);
    set_field(header, field, digits);
}

/// Parses an octal field that may be padded with spaces and NULs. Returns std::nullopt for any other
/// encoding.
std::optional<uint64_t> get_octal_field(const TarHeader& header, Field field) {
    const std::string_view text = as_text(ByteView(header).subspan(field.offset, field.bytes));
    const size_t begin = std::min(text.find_first_not_of(' '), text.size());
    const size_t digits = std::min(text.find_first_not_of("01234567", begin), text.size()) - begin;
    if (digits == 0 || digits > 20) return std::nullopt;
    if (text.substr(begin + digits).find_first_not_of(std::string_view(" \0", 2)) != std::string_view::npos)
        return std::nullopt;
    uint64_t value = 0;
    for (char digit : text.substr(begin, digits)) value = value << 3 | static_cast<uint64_t>(digit - '0');
    return value;
}

/// Returns the sum of all header bytes, counting the checksum field as spaces.
uint64_t header_checksum(const TarHeader& header) {
    uint64_t sum = 0;
    for (size_t i = 0; i < header.size(); ++i)
        sum += i >= kChecksum.offset && i < kChecksum.offset + kChecksum.bytes ? uint64_t{' '}
                                                                               : static_cast<uint64_t>(header[i]);
    return sum;
}

bool is_zero(ByteView bytes) {
    return std::ranges::all_of(bytes, [](std::byte byte) { return byte == std::byte{0}; });
}

bool has_magic(const TarHeader& header) {
    const std::string_view magic = as_text(ByteView(header).subspan(kMagic.offset, kMagic.bytes + kVersion.bytes));
    return magic == kPosixMagic || magic == kGnuMagic;
}

}  // namespace

TarHeader make_tar_header(std::string_view name, uint64_t bytes, uint64_t mtime_s, std::string_view dir,
                          std::string_view group) {
    CHECK(!name.empty() && name.find('/') == std::string_view::npos && bytes <= kTarFileBytesMax);
    CHECK_EQ(dir.find('/'), std::string_view::npos);

    TarHeader header{};
    set_field(header, kNameField, name);
    set_field(header, kPrefix, dir);
    set_field(header, kGroupName, group);
    set_octal_field(header, kMode, 0600);
    set_octal_field(header, kUid, 0);
    set_octal_field(header, kGid, 0);
    set_octal_field(header, kSize, bytes);
    set_octal_field(header, kTime, std::min(mtime_s, kTarFileBytesMax));
    set_field(header, kType, "0");
    set_field(header, {kMagic.offset, kMagic.bytes + kVersion.bytes}, kPosixMagic);

    // The checksum covers all other fields, so it is set last.
    set_octal_field(header, {kChecksum.offset, kChecksum.bytes - 1},
                    header_checksum(header));  // six digits, a NUL and a space
    set_field(header, {kChecksum.offset + kChecksum.bytes - 1, 1}, " ");
    return header;
}

Result<void> TarWriter::emit(ByteView bytes) {
    if (bytes.empty()) return {};
    TRY_VOID(sink_(bytes));
    bytes_ += bytes.size();
    return {};
}

Result<void> TarWriter::begin_file(std::string_view name, uint64_t bytes) {
    CHECK_EQ(remaining_, 0u);
    CHECK_EQ(bytes_ % kTarBlockBytes, 0u);
    remaining_ = bytes;
    padding_ = tar_padding(bytes);
    return emit(make_tar_header(name, bytes, mtime_s_, directory_, group_));
}

Result<void> TarWriter::add(ByteView bytes) {
    CHECK_LE(bytes.size(), remaining_);
    TRY_VOID(emit(bytes));
    remaining_ -= bytes.size();

    if (remaining_ != 0 || padding_ == 0) return {};
    constexpr std::array<std::byte, kTarBlockBytes> kZeros{};
    return emit(ByteView(kZeros).first(std::exchange(padding_, 0)));
}

Result<void> TarWriter::finish() {
    CHECK_EQ(remaining_, 0u);
    constexpr std::array<std::byte, kTarEndBytes> kZeros{};
    return emit(kZeros);
}

Error TarFiles::corruption_error(uint64_t offset, std::string_view reason) const {
    return error_in_file(Errc::damaged, {path_, offset, std::string(reason)},
                         "this backup is unusable; if it is a copy, copy it again, and otherwise try another backup");
}

Error TarFiles::truncation_error(uint64_t offset, const std::string& name) const {
    return error_in_file(Errc::damaged, {path_, offset, name + " is truncated"},
                         "if this is a copy, copy it again, or join all of its parts with cat; otherwise the save did "
                         "not finish, so try another backup");
}

Error TarFiles::unsupported_entry_error(uint64_t offset, std::string_view reason) const {
    return error_in_file(Errc::damaged, {path_, offset, std::string(reason)},
                         std::string("if another program has packed this file, extract it; ") + kRepackHint);
}

Error TarFiles::read_error(uint64_t offset, int err) const {
    return os_error(Errc::io, fmt::format("{} at byte {}", path_, offset), err);
}

Result<std::unique_ptr<TarFiles>> TarFiles::open(io::Files& files, const std::string& path,
                                                 const SizeLimitFn& size_limit) {
    int err = 0;
    const io::FileId file = files.open(path, io::OpenMode::read, err);
    if (file == io::kNoFile) return os_error(err == ENOENT ? Errc::not_found : Errc::io, "cannot open " + path, err);
    std::unique_ptr<TarFiles> tar(new TarFiles(files, path, file));
    TRY_VOID(tar->read_headers(size_limit));
    return tar;
}

TarFiles::~TarFiles() { files_.close(file_); }

Result<void> TarFiles::read_headers(const SizeLimitFn& size_limit) {
    const io::FileResult size = files_.size(file_);
    if (size.error != 0) return os_error(Errc::io, path_, size.error);
    bytes_ = size.bytes;

    for (uint64_t offset = 0;;) {
        TarHeader header{};
        const io::FileResult result = files_.read(file_, offset, header);
        if (result.error != 0) return read_error(offset, result.error);

        const bool is_complete = result.bytes == header.size();
        if (is_complete && offset != 0 && is_zero(header)) return check_end(offset);
        if (offset == 0 && (!is_complete || !has_magic(header)))
            return error(Errc::bad_input, path_ + " is not a backup: it does not start with a tar header",
                         "create a backup with raftctl snapshot save FILE");
        if (!is_complete) return truncation_error(offset, "the tar file");

        TRY(next, parse_header(offset, header, size_limit));
        if (offset == 0) group_ = get_field_text(header, kGroupName);
        offset = next;
    }
}

/// Validates the header at `offset`, records its file and returns the offset of the next header.
Result<uint64_t> TarFiles::parse_header(uint64_t offset, const TarHeader& header, const SizeLimitFn& size_limit) {
    if (!has_magic(header)) return corruption_error(offset, "invalid tar header");
    if (get_octal_field(header, kChecksum) != header_checksum(header))
        return corruption_error(offset, "tar header checksum mismatch");

    // A backup has only regular files with known names, so every other feature of tar is refused.
    const char type = static_cast<char>(header[kType.offset]);
    if (type != '0' && type != '\0')
        return unsupported_entry_error(offset, fmt::format("the tar entry is not a regular file (type {})",
                                                           type > ' ' && type <= '~' ? type : '?'));
    if (!get_field_text(header, kLink).empty() || !get_field_text(header, kPrefix).empty())
        return unsupported_entry_error(offset, "the tar entry has a link target or a directory prefix");
    const std::string name(get_field_text(header, kNameField));
    const uint64_t bytes_max = size_limit(name);
    if (bytes_max == 0) return unsupported_entry_error(offset, "unexpected file name in a backup");

    const std::optional<uint64_t> bytes = get_octal_field(header, kSize);
    const uint64_t data_offset = offset + kTarBlockBytes;
    if (!bytes || *bytes > bytes_max)
        return corruption_error(offset, name + " has a size that is invalid or too large");
    if (data_offset > bytes_ || *bytes > bytes_ - data_offset) return truncation_error(offset, name);

    if (!entries_.emplace(name, Entry{data_offset, *bytes}).second)
        return corruption_error(offset, name + " appears twice");
    return data_offset + *bytes + tar_padding(*bytes);
}

Result<void> TarFiles::check_end(uint64_t offset) {
    if (bytes_ < offset + kTarEndBytes) return truncation_error(offset, "the tar file");
    std::vector<std::byte> rest(std::min(bytes_ - offset, kTarEndBytes + kTrailingZerosMax));
    const io::FileResult result = files_.read(file_, offset, rest);
    if (result.error != 0) return read_error(offset, result.error);
    if (result.bytes != rest.size()) return truncation_error(offset, "the tar file");

    if (!is_zero(ByteView(rest).first(kTarEndBytes))) return corruption_error(offset, "invalid end of the tar file");
    if (is_zero(rest) && offset + rest.size() == bytes_) return {};
    return trailing_data_error(path_, offset + kTarEndBytes, as_text(ByteView(rest).subspan(kTarEndBytes)));
}

std::map<std::string, uint64_t> TarFiles::sizes() const {
    std::map<std::string, uint64_t> sizes;
    for (const auto& [name, entry] : entries_) sizes.emplace(name, entry.bytes);
    return sizes;
}

io::FileId TarFiles::open(std::string_view path, io::OpenMode mode, int& error) {
    const bool is_inside = path.size() > path_.size() + 1 && path.starts_with(path_) && path[path_.size()] == '/';
    const auto it = is_inside ? entries_.find(path.substr(path_.size() + 1)) : entries_.end();
    error = it == entries_.end() ? ENOENT : 0;
    if (mode != io::OpenMode::read) error = EROFS;
    if (error != 0) return io::kNoFile;
    const io::FileId file{++last_id_};
    open_files_.emplace(file, it->second);
    return file;
}

io::FileResult TarFiles::read(io::FileId file, uint64_t offset, MutableBytes into) {
    const Entry& entry = open_files_.at(file);
    if (offset >= entry.bytes) return {};
    const uint64_t read_bytes = std::min<uint64_t>(into.size(), entry.bytes - offset);
    return files_.read(file_, entry.offset + offset, into.first(read_bytes));
}

io::FileResult TarFiles::size(io::FileId file) { return {0, open_files_.at(file).bytes}; }

std::vector<std::string> TarFiles::list(std::string_view dir, int& error) {
    error = dir == path_ ? 0 : ENOENT;
    std::vector<std::string> names;
    if (error == 0)
        for (const auto& [name, entry] : entries_) names.push_back(name);
    return names;
}

}  // namespace raftd::backup
