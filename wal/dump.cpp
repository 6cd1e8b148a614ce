#include "wal/dump.h"

#include <cerrno>
#include <cstring>

#include "base/format.h"
#include "base/uuid.h"
#include "wal/scan.h"

namespace raftd::wal {
namespace {

constexpr uint64_t kDumpReadAheadBytes = 1u << 20;

/// Appends one line to the dump, as `kind at=8192 key=value` or as a JSON object.
class DumpLine {
public:
    DumpLine(std::string& out, DumpFormat format, const char* kind, uint64_t offset)
        : out_(out), is_json_(format == DumpFormat::jsonl) {
        out_ += is_json_ ? "{\"kind\":\"" : "";
        out_ += kind;
        out_ += is_json_ ? "\"" : "";
        (*this)("at", offset);
    }
    ~DumpLine() { out_ += is_json_ ? "}\n" : "\n"; }
    DumpLine(const DumpLine&) = delete;
    DumpLine& operator=(const DumpLine&) = delete;

    DumpLine& operator()(const char* key, uint64_t value) { return add_field(key, std::to_string(value), false); }
    template <Tagged E>
    DumpLine& operator()(const char* key, E value) {
        return (*this)(key, raw(value));
    }
    /// Adds a string field. Only quotes and backslashes are escaped, since values contain no other special
    /// characters.
    DumpLine& operator()(const char* key, const std::string& value) { return add_field(key, value, true); }
    DumpLine& add_point(const LogPoint& point) {
        return (*this)("index", point.index)("term", point.term)("chain", to_hex(point.chain))(
            "lsn_next", point.lsn_next)("time_ms", point.timestamp_ms);
    }

private:
    DumpLine& add_field(const char* key, const std::string& value, bool is_text) {
        out_ += is_json_ ? ",\"" : " ";
        out_ += key;
        out_ += is_json_ ? "\":" : "=";
        const bool needs_quotes = is_text && (is_json_ || value.find(' ') != std::string::npos);
        if (needs_quotes) out_ += '"';
        for (char c : value) {
            if (needs_quotes && (c == '"' || c == '\\')) out_ += '\\';
            out_ += c;
        }
        if (needs_quotes) out_ += '"';
        return *this;
    }
    std::string& out_;
    bool is_json_;
};

class SegmentDumper {
public:
    SegmentDumper(FileWindow& window, DumpFormat format, uint64_t id) : window_(window), format_(format), id_(id) {}

    SegmentDump run() {
        SegmentHeader header;
        switch (parse_segment_header(window_.read(0, kBlockBytes), id_, header)) {
            case BlockStatus::zero:
                // A file without a header is merely preallocated, unless it has groups.
                if (window_.error() != 0) return finish();  // unreadable rather than zero
                if (looks_like_group(window_.read(kFirstGroupOffset, kBlockBytes), id_, kFirstGroupOffset))
                    return dump_without_header();
                return dump_unused();
            case BlockStatus::too_new:
                report_corruption(0, SegmentPart::header, "the header was written by a newer version");
                return finish();
            case BlockStatus::corrupt: return dump_without_header();
            case BlockStatus::valid: break;
        }

        key_ = {id_, header.salt};
        dump_header(header);
        dump_seal();
        dump_groups(header);
        dump_end();
        return finish();
    }

private:
    SegmentDump dump_without_header() {
        report_corruption(0, SegmentPart::header,
                          "the segment header is corrupt, so groups cannot be verified without its salt");
        dump_unverified_groups();
        return finish();
    }
    SegmentDump dump_unused() {
        result_.is_unused = true;
        add_line("unused", 0)("id", id_)("file_bytes", window_.file_bytes());
        for (uint64_t offset = kSealOffset; offset < window_.file_bytes() && window_.error() == 0;
             offset += kBlockBytes)
            window_.read(offset, kBlockBytes);
        return finish();
    }
    SegmentDump finish() {
        report_read_error(SegmentPart::file);
        if (format_ == DumpFormat::none) result_.text.clear();
        return std::move(result_);
    }
    DumpLine add_line(const char* kind, uint64_t offset) {
        if (format_ == DumpFormat::none) result_.text.clear();
        return {result_.text, format_, kind, offset};
    }
    void report_corruption(uint64_t offset, SegmentPart part, const std::string& message) {
        ++result_.corruption_count;
        result_.corruptions.push_back({offset, part, position_.log.index, message});
        add_line("corruption", offset)("message", message);
    }
    /// If a read has failed since the last call, reports that as corruption of `part` and returns true.
    bool report_read_error(SegmentPart part) {
        if (window_.error() == 0) return false;
        report_corruption(window_.first_error_offset(), part,
                          fmt::format("read failed: {}{}", std::strerror(window_.error()),
                                      part == SegmentPart::unused ? "; the block is unused" : ""));
        window_.clear_error();
        return true;
    }

    void dump_header(const SegmentHeader& header) {
        add_line("segment", 0)("id", header.segment_id)("cluster", to_hex(header.cluster_id))(
            "incarnation", to_hex(header.incarnation))("before_segment", header.prev_segment_id)(
            "before_end", header.prev_end_offset)("hard_number", header.hard.number)(
            "hard_term", header.hard.state.term)("vote", header.hard.state.vote)("created_bytes", header.file_bytes)(
            "file_bytes", window_.file_bytes())("reset", header.is_reset())
            .add_point(header.base);
        if (window_.file_bytes() < header.file_bytes)
            report_corruption(window_.file_bytes(), SegmentPart::file, "the file is shorter than its original size");
    }

    void dump_seal() {
        Seal seal;
        switch (parse_seal(window_.read(kSealOffset, kBlockBytes), key_, seal)) {
            case BlockStatus::zero: report_read_error(SegmentPart::seal); return;
            case BlockStatus::valid: break;
            default: report_corruption(kSealOffset, SegmentPart::seal, "the seal is corrupt or torn"); return;
        }

        known_end_ = seal.end_offset;
        footer_ = {seal.footer_offset, seal.footer_bytes, seal.footer_checksum};
        add_line("seal", kSealOffset)("end", seal.end_offset)("last_index", seal.last_index)(
            "last_group", seal.last_group)("footer", seal.footer_offset)("footer_bytes", seal.footer_bytes)(
            "next_segment", seal.next_segment_id)("next_index", seal.next_first_index);
    }

    void dump_groups(const SegmentHeader& header) {
        position_.log = header.base;
        while (known_end_ == 0 || position_.offset < known_end_) {
            ScannedGroup scanned = read_group(window_, key_, position_, &index_);
            if (scanned.status == GroupStatus::valid) {
                dump_group(scanned.header);
                position_ = {position_.offset + scanned.header.group_bytes, scanned.header.group_number, scanned.after};
                continue;
            }

            // Resume at the next valid group, so that one corrupt group does not hide the rest. If there is none, and
            // no seal says that more groups must follow, the log ends here.
            std::optional<GroupHeader> later =
                find_later_group(window_, key_, position_.offset, known_end_ != 0 ? known_end_ : window_.file_bytes());
            if (!later && known_end_ == 0) return dump_open_end(scanned);

            is_complete_ = false;
            dump_corrupt_group(scanned, later);
            if (!later) return;
            position_ = {later->file_offset, later->group_number - 1, later->before};
        }
    }

    void dump_group(const GroupHeader& header) {
        add_line("group", header.file_offset)("number", header.group_number)("bytes", header.group_bytes)(
            "first", header.before.index + 1)("entries", uint64_t{header.entry_count})(
            "durable_group", header.durable_group)("hard_number", header.hard.number)(
            "hard_term", header.hard.state.term)("vote", header.hard.state.vote)("chain_after",
                                                                                 to_hex(header.chain_after));
    }

    void dump_corrupt_group(const ScannedGroup& scanned, const std::optional<GroupHeader>& later) {
        if (scanned.status == GroupStatus::bad_entries) {
            dump_group(scanned.header);
            if (report_read_error(SegmentPart::group)) return;
            report_corruption(scanned.error_offset, SegmentPart::group,
                              fmt::format("corrupt entry: {}", text_of(scanned.entry_error)));
        } else if (scanned.status == GroupStatus::out_of_order) {
            dump_group(scanned.header);
            report_corruption(position_.offset, SegmentPart::group,
                              "the group is not contiguous with the previous group");
        } else {
            const SegmentPart part =
                later && is_contiguous(*later, position_) ? SegmentPart::marker : SegmentPart::group;
            if (report_read_error(part)) return;
            report_corruption(
                position_.offset, part,
                scanned.status == GroupStatus::zero ? "a group is missing" : "the group header is corrupt");
        }
    }

    void dump_open_end(const ScannedGroup& scanned) {
        if (window_.error() != 0 && !is_error_in_unused_part(window_, key_, position_.offset, scanned))
            return void(report_read_error(SegmentPart::group));
        report_read_error(SegmentPart::unused);

        if (scanned.status != GroupStatus::bad_entries) return;  // stale data in a recycled file
        result_.torn_offset = position_.offset;
        add_line("torn", position_.offset)(
            "message", std::string("the last group is torn or corrupt; no later group proves that it was synced"));
    }

    void dump_end() {
        add_line("end", position_.offset)("groups", position_.last_group).add_point(position_.log);
        if (footer_.offset == 0) return;

        const std::optional<Footer> footer = read_footer(window_, key_, footer_);
        if (!footer && report_read_error(SegmentPart::footer)) return;
        if (!footer) return report_corruption(footer_.offset, SegmentPart::footer, "the footer is corrupt");
        add_line("footer", footer_.offset)("marks", footer->index.seek_points.size())(
            "term_runs", footer->index.term_runs.size())("memberships", footer->index.configs.size());

        // Seek points are not compared, because their positions depend on how the entries were batched.
        const bool matches_groups = footer->end == position_.log && footer->index.term_runs == index_.term_runs &&
                                    footer->index.configs == index_.configs;
        if (is_complete_ && !matches_groups)
            report_corruption(footer_.offset, SegmentPart::footer, "the footer does not match the groups");
    }

    void dump_unverified_groups() {
        for (uint64_t offset = kFirstGroupOffset; offset < window_.file_bytes(); offset += kBlockBytes) {
            ByteView block = window_.read(offset, kBlockBytes);
            if (!looks_like_group(block, id_, offset)) continue;
            GroupHeader header;
            std::memcpy(&header, block.data(), sizeof header);
            dump_group(header);
        }
    }

    FileWindow& window_;
    DumpFormat format_;
    uint64_t id_;
    SegmentKey key_;
    uint64_t known_end_ = 0;
    FooterLocation footer_;
    ScanPosition position_;
    SegmentIndex index_;       // built from the groups scanned so far
    bool is_complete_ = true;  // false if a corrupt group was skipped
    SegmentDump result_;
};

}  // namespace

Result<SegmentDump> dump_segment(io::Files& files, const std::string& path, DumpFormat format) {
    io::ScopedFile file(files, path, io::OpenMode::read);
    if (!file)
        return os_error(file.error() == ENOENT ? Errc::not_found : Errc::io, "cannot open " + path, file.error());
    FileWindow window(files, file.id(), kDumpReadAheadBytes);

    // The file name gives the segment ID. For a renamed copy, trust the ID in the header.
    const size_t slash = path.rfind('/');
    std::optional<uint64_t> id = parse_segment_name(path.substr(slash == std::string::npos ? 0 : slash + 1));
    SegmentHeader header{};
    const ByteView block = id ? ByteView() : window.read(0, sizeof header);
    if (block.size() == sizeof header) {
        std::memcpy(&header, block.data(), sizeof header);
        id = header.segment_id;
    }

    return SegmentDumper(window, format, id.value_or(0)).run();
}

}  // namespace raftd::wal
