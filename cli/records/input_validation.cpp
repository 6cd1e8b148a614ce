#include "cli/records/input_validation.h"

#include <sys/stat.h>
#include <unistd.h>

#include "cli/records/input_files.h"
#include "cli/records/input_topics.h"
#include "client/asio_runner.h"

namespace raftd::cli {
namespace {

/// The bytes of a file from `begin` up to but excluding `end`.
struct FileRange {
    uint64_t begin = 0, end = 0;
};

/// Returns the part of `file` that is yet to be read, which is empty unless it is a regular file.
FileRange find_unread_range(const InputFile& file) {
    struct stat st {};
    const off_t offset = ::lseek(file.fd(), 0, SEEK_CUR);
    if (offset < 0 || ::fstat(file.fd(), &st) != 0 || !S_ISREG(st.st_mode)) return {};
    return {static_cast<uint64_t>(offset), static_cast<uint64_t>(st.st_size)};
}

/// Returns the offset of the last `delimiter` in `range`, or std::nullopt if there is none or the file is unreadable.
std::optional<uint64_t> find_last_delimiter(InputFile& file, FileRange range, char delimiter) {
    constexpr uint64_t kBlockBytes = 4096;
    while (range.end > range.begin) {
        const uint64_t bytes = std::min(kBlockBytes, range.end - range.begin);
        range.end -= bytes;
        const Result<ByteView> block = file.read_at(range.end, bytes);
        if (!block) return std::nullopt;
        if (const size_t at = as_text(*block).rfind(delimiter); at != std::string_view::npos) return range.end + at;
    }
    return std::nullopt;
}

/// Returns true if no delimited record in `range` exceeds `bytes_max`. One delimiter within that distance of the last
/// one proves this for all records between them, so with the default limit this reads about 4 KiB of each MiB.
bool has_only_short_records(InputFile& file, FileRange range, Framing framing, uint64_t bytes_max) {
    if (bytes_max == 0 || (framing != Framing::lines && framing != Framing::nul)) return false;

    while (range.end - range.begin > bytes_max) {
        const std::optional<uint64_t> delimiter_at = find_last_delimiter(
            file, {range.begin, range.begin + bytes_max + 1}, framing == Framing::nul ? '\0' : '\n');
        if (!delimiter_at) return false;
        range.begin = *delimiter_at + 1;
    }
    return true;
}

/// Checks the records that `decoder` has, and adds the topics of JSON lines to `topics`. In the other formats, all
/// records have one topic and all or none have a key, so the cluster refuses the first batch.
Result<void> check_decoded(const AppendFlags& options, RecordDecoder& decoder, InputTopics& topics) {
    if (!options.format().is_json) return decoder.check();

    while (true) {
        TRY(record, decoder.next());
        if (record == nullptr) return {};
        if (const Result<void> added = topics.add(*record); !added) return decoder.locate(added.error());
    }
}

Result<void> validate_file(const AppendFlags& options, const std::string& path, RecordDecoder& decoder,
                           InputTopics& topics) {
    // Opening a named pipe would block, or take the place of its real reader.
    if (path != "-" && !is_regular_input(path)) return {};
    InputFile file(path);
    TRY_VOID(file.open());
    const FileRange range = find_unread_range(file);
    if (range.begin >= range.end) return {};

    // The decoder has to see the first record even then, because that reveals the encoding.
    const bool is_rest_valid =
        has_only_short_records(file, range, options.format().framing, decoder.always_valid_bytes());
    decoder.start_input();
    for (uint64_t offset = range.begin; offset < range.end;) {
        if (is_interrupted() || (is_rest_valid && decoder.number() != 0)) return {};
        TRY(chunk, file.read_at(offset, range.end - offset));
        if (chunk.empty()) break;

        offset += chunk.size();
        decoder.feed(chunk);
        TRY_VOID(check_decoded(options, decoder, topics));
    }

    // A last record that may be unfinished is held back, so it must not stop the records before it.
    decoder.finish();
    if (!options.producer.empty() && decoder.has_open_record()) {
        const WallTime now = client::make_asio_runner({})->clock().wall();
        if (options.resume || (file.can_grow() && file.find_writer(now, range.end) != Writer::none)) return {};
    }
    return check_decoded(options, decoder, topics);
}

}  // namespace

Result<void> validate_input(const AppendFlags& options, RecordDecoder decoder, Client& client) {
    // An atomic append sends nothing before it has decoded all of its input.
    if (options.is_one_append()) return {};

    InputTopics topics;
    for (const std::string& record : options.records) decoder.add_argument(as_bytes(record));
    if (const Result<void> valid = check_decoded(options, decoder, topics); !valid)
        return with_prefix("nothing was appended: ", valid.error());

    for (const std::string& path : options.inputs())
        if (const Result<void> valid = validate_file(options, path, decoder, topics); !valid)
            return with_prefix("nothing was appended: " + (path == "-" ? "" : path + ": "), valid.error());

    if (const Result<void> valid = topics.check(client); !valid && !is_interrupted())
        return with_prefix("nothing was appended: ", valid.error());
    return {};
}

}  // namespace raftd::cli
