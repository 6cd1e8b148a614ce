// Fuzzes the write-ahead log files. The first byte selects the mode:
//   0: Mutate a valid log. Reads must never return a wrong entry, and repairs must persist.
//   1: Mutate a valid log, and then fix its checksums.
//   2: Parse the input as a group.
//   3: Parse the input as a footer.
#include <map>

#include "base/checksum.h"
#include "base/codec.h"
#include "tests/fuzz/require.h"
#include "tests/support/faulty_files.h"
#include "wal/offline.h"
#include "wal/segment_repair.h"

using namespace raftd;
using namespace raftd::wal;

namespace {

constexpr SegmentKey kKey{1, 77};

Options fuzz_wal_options() {
    Options options;
    options.dir = "/wal";
    options.cluster_id = {1, 2};
    options.incarnation = {3, 4};
    options.first_segment_bytes = options.segment_bytes = 48u << 10;
    options.group_bytes_max = 6u << 10;
    options.salt_seed = 5;
    options.allow_holes = true;
    return options;
}

/// A valid log of several segments and terms, with a copy of its entries.
struct ValidLog {
    std::map<std::string, std::string> files;
    std::vector<LogPoint> points{LogPoint{}};  // points[i] is the position after entry i
    std::vector<std::vector<std::byte>> entries{{}};

    ValidLog() {
        fakes::FaultyFiles disk;
        OfflineWriter writer(disk, fuzz_wal_options(), {Term{9}, NodeId{1}});
        while (points.size() < 160) require(writer.append(next_entry()).has_value());
        require(writer.finish().has_value());
        int err = 0;
        for (const std::string& name : disk.list("/wal", err)) files["/wal/" + name] = disk.content("/wal/" + name);
        require(files.size() > 2);
    }

private:
    ByteView next_entry() {
        const uint64_t number = points.size();
        const std::string record(300 + number * 7 % 800, static_cast<char>('a' + number % 26));
        const ByteView view = as_bytes(record);
        std::vector<std::byte> entry(kEntryHeaderBytes + body_bytes_for(1, record.size()));
        const MutableBytes body = MutableBytes(entry).subspan(kEntryHeaderBytes);
        encode_body({&view, 1}, body);
        EntryHeader header = make_batch_header(1, body);
        if (number % 40 == 0) {
            header = {};
            header.kind = EntryKind::membership;
            header.body_bytes = static_cast<uint32_t>(body.size());
            header.body_checksum = checksum(body);
        }
        finalize_header(header, points.back(), Term{1 + number / 50}, LogTime{1'700'000'000'000 + number});
        std::memcpy(entry.data(), &header, sizeof header);
        points.push_back(point_after(header));
        entries.push_back(std::move(entry));
        return entries.back();
    }
};
const ValidLog& valid_log() {
    static const ValidLog instance;
    return instance;
}

template <class T>
T load_at(const std::string& file, size_t offset) {
    T value{};
    if (offset + sizeof value <= file.size()) std::memcpy(&value, file.data() + offset, sizeof value);
    return value;
}
template <class T>
void store_at(std::string& file, size_t offset, const T& value) {
    std::memcpy(file.data() + offset, &value, sizeof value);
}

/// Applies one mutation: zeroes a block, overwrites it with another block, or flips bits in one byte.
void mutate_files(std::map<std::string, std::string>& files, ByteReader& reader) {
    auto file = files.begin();
    std::advance(file, reader.get<uint8_t>() % files.size());
    std::string& bytes = file->second;
    const size_t blocks = bytes.size() / kBlockBytes, block = reader.get<uint8_t>() % blocks * kBlockBytes;
    const size_t within = reader.get<uint16_t>() % kBlockBytes;
    const auto mode = reader.get<uint8_t>(), value = reader.get<uint8_t>();
    if (mode % 4 == 0) {
        std::memset(bytes.data() + block, 0, kBlockBytes);
    } else if (mode % 4 == 1) {
        std::memcpy(bytes.data() + block, bytes.data() + value % blocks * kBlockBytes, kBlockBytes);
    } else {
        bytes[block + within] = static_cast<char>(bytes[block + within] ^ value);
    }
}

void fix_segment_checksums(const std::string& path, std::string& file) {
    auto header = load_at<SegmentHeader>(file, 0);
    set_checksum(header);
    store_at(file, 0, header);
    const SegmentKey key{parse_segment_name(path.substr(path.rfind('/') + 1)).value_or(0), header.salt};
    auto seal = load_at<Seal>(file, kSealOffset);
    if (seal.magic_version == kSealMagic) {
        if (seal.footer_offset < file.size() && seal.footer_bytes <= file.size() - seal.footer_offset)
            seal.footer_checksum = checksum(as_bytes(file).subspan(seal.footer_offset, seal.footer_bytes), key.salt);
        set_checksum(seal, key);
        store_at(file, kSealOffset, seal);
    }
    for (size_t at = kFirstGroupOffset; at < file.size(); at += kBlockBytes) {
        auto group = load_at<GroupHeader>(file, at);
        if (group.magic_version != kGroupMagic) continue;
        set_checksum(group, key);
        store_at(file, at, group);
    }
}

/// Reads the log from its first entry. If `must_match` is true, every entry must match the valid log.
void check_readable_entries(io::Files& files, bool must_match) {
    auto walk = OfflineReader::open(files, fuzz_wal_options());
    if (!walk) return;
    const ValidLog& log = valid_log();
    if (must_match) {
        const uint64_t last = raw(walk->recovery_result().last.index);
        require(last < log.points.size() && log.points[last] == walk->recovery_result().last);
        for (const Hole& hole : walk->log_files().holes) {
            require(raw(hole.to.index) < log.points.size() && log.points[raw(hole.from.index)] == hole.from);
            require(log.points[raw(hole.to.index)] == hole.to);
        }
    }
    for (int reads = 0; reads < 400; ++reads) {
        auto bytes = walk->next(4096);
        if (!bytes || bytes->empty()) return;
        EntryCursor cursor(bytes->view());
        while (const EntryHeader* header = cursor.next())
            require(!must_match ||
                    (header->index < log.points.size() && header->chain == log.points[header->index].chain &&
                     check_body(*header, cursor.body()) == EntryError::none));
    }
}

/// Repairs `hole` with the original entries. Returns false if that fails or the segment is not sealed.
bool repair_known_hole(io::Files& files, const RecoveredFiles& recovered_files, const Hole& hole) {
    const ValidLog& log = valid_log();
    for (size_t i = 0; i + 1 < recovered_files.segments.size(); ++i) {
        if (recovered_files.segments[i].key.id != hole.segment_id) continue;
        RepairJob job;
        job.dir = "/wal";
        job.segment = recovered_files.segments[i];
        job.successor = {recovered_files.segments[i + 1].key.id, recovered_files.segments[i + 1].base};
        job.hole = hole;
        for (const Hole& other : recovered_files.holes)
            if (other.segment_id == hole.segment_id) job.known_holes.push_back(other);
        for (uint64_t at = raw(hole.from.index) + 1; at <= raw(hole.to.index) && at < log.entries.size(); ++at)
            job.entries.push_back(Slice::copy_of(log.entries[at]));
        for (int steps = 0; !job.is_finished; ++steps) {
            require(steps < 100);
            job.run(files);
        }
        return job.error_message.empty();
    }
    return false;
}

void check_log(ByteReader& reader, bool must_match) {
    std::map<std::string, std::string> content = valid_log().files;
    for (int changes = 0; changes < 16 && !reader.is_at_end() && reader.ok(); ++changes) mutate_files(content, reader);
    fakes::FaultyFiles files;
    files.create_dir("/wal");
    for (auto& [path, bytes] : content) {
        if (!must_match) fix_segment_checksums(path, bytes);
        files.put(path, bytes);
    }
    check_readable_entries(files, must_match);
    RecoveryResult recovered;
    auto recovered_files = recover(files, fuzz_wal_options(), recovered, RecoveryMode::read_only);
    if (!recovered_files) return;
    for (const Hole& hole : recovered_files->holes) {
        if (!repair_known_hole(files, *recovered_files, hole) || !must_match) continue;
        RecoveryResult again;
        auto after = recover(files, fuzz_wal_options(), again, RecoveryMode::read_only);
        require(after.has_value() && again.last == recovered.last && again.hard_state == recovered.hard_state);
        for (const Hole& remaining : after->holes) require(remaining.from != hole.from);
    }
    check_readable_entries(files, must_match);
    RecoveryResult repaired;  // as at startup
    auto started = recover(files, fuzz_wal_options(), repaired, RecoveryMode::repair);
    require(!must_match || (started.has_value() && repaired.last == recovered.last));
}

/// Parses the input as a group, after fixing the chain and the checksums of its header and entries.
void check_group(ByteReader& reader) {
    const ByteView input = reader.remaining();
    if (input.size() < sizeof(GroupHeader)) return;
    std::string file(kFirstGroupOffset, '\0');
    file.append(as_text(input));
    file.resize(kFirstGroupOffset + round_up_to_block(input.size()));
    auto header = load_at<GroupHeader>(file, kFirstGroupOffset);
    header.magic_version = kGroupMagic;
    header.segment_id = kKey.id;
    header.file_offset = kFirstGroupOffset;
    ScanPosition at{kFirstGroupOffset, header.group_number / 2, header.before};
    LogPoint point = header.before;
    size_t offset = kFirstGroupOffset + sizeof header;
    for (uint32_t i = 0; i < header.entry_count && offset + kEntryHeaderBytes <= file.size(); ++i) {
        auto entry = load_at<EntryHeader>(file, offset);
        const size_t body = std::min<size_t>(entry.body_bytes, file.size() - offset - kEntryHeaderBytes);
        entry.body_checksum = checksum(as_bytes(file).subspan(offset + kEntryHeaderBytes, body));
        entry.chain = chain_after(point.chain, entry);
        store_at(file, offset, entry);
        point = point_after(entry);
        offset += kEntryHeaderBytes + body;
    }
    header.chain_after = point.chain;
    if (header.group_bytes % 2 == 0) header.group_bytes = static_cast<uint32_t>(file.size() - kFirstGroupOffset);
    set_checksum(header, kKey);
    store_at(file, kFirstGroupOffset, header);
    fakes::FaultyFiles files;
    files.put("/a", file);
    io::ScopedFile opened(files, "/a", io::OpenMode::read);
    FileWindow window(files, opened.id(), 1000);
    SegmentIndex index;
    const ScannedGroup seen = read_group(window, kKey, at, &index);
    if (seen.status != GroupStatus::valid) return;
    require(raw(seen.after.index) == raw(header.before.index) + header.entry_count && seen.after == point);
    require(index.configs.size() <= header.entry_count && index.term_runs.size() <= header.entry_count + 1);
    auto later = find_later_group(window, kKey, kFirstGroupOffset - kBlockBytes, UINT64_MAX);
    require(later && later->file_offset == kFirstGroupOffset);
}

void check_footer(ByteReader& reader) {
    const ByteView bytes = reader.remaining();
    const auto footer = decode_footer(bytes, kKey, {kFirstGroupOffset, bytes.size(), checksum(bytes, kKey.salt)});
    if (!footer) return;
    const std::vector<std::byte> again = encode_footer(kKey.id, footer->end, footer->index);
    require(again.size() == bytes.size() && footer_bytes(footer->index) == bytes.size());
    require(decode_footer(again, kKey, {kFirstGroupOffset, again.size(), checksum(again, kKey.salt)}).has_value());
    (void)seek_point_for_index(footer->index.seek_points, Index{5});
    (void)seek_point_for_lsn(footer->index.seek_points, Lsn{5});
    (void)seek_point_for_time(footer->index.seek_points, LogTime{5});
}

}  // namespace

extern "C" int LLVMFuzzerTestOneInput(const uint8_t* data, size_t size) {
    ByteReader reader({reinterpret_cast<const std::byte*>(data), size});
    switch (reader.get<uint8_t>()) {
        case 0: check_log(reader, true); break;
        case 1: check_log(reader, false); break;
        case 2: check_group(reader); break;
        case 3: check_footer(reader); break;
        default: break;
    }
    return 0;
}
