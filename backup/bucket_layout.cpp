#include "backup/bucket_layout.h"

#include <zstd.h>

#include <algorithm>
#include <charconv>

#include "backup/backup_reader.h"
#include "base/check.h"
#include "base/features.h"
#include "base/format.h"
#include "base/sha256.h"

namespace raftd::backup {
namespace {

using ObjectKind = BackupObject::Kind;

constexpr std::string_view kObjectDirectories[] = {"files/", "snapshots/", "log/"};  // The index is an ObjectKind.
constexpr size_t kObjectHashDigits = 32;
constexpr uint64_t kLogObjectBytesMax = 32u << 20;  // A saver ends an object with the entry that reaches 4 MiB.
constexpr std::string_view kBucketManifestMagic = "raftd bucket manifest ";

std::string_view directory_of(ObjectKind kind) { return kObjectDirectories[static_cast<size_t>(kind)]; }

std::string hash_object(std::string_view content) {
    return to_hex(sha256_of(as_bytes(content))).substr(0, kObjectHashDigits);
}

/// The first number is padded, so that a listing is in log order.
std::string format_object_name(const BackupObject& object, std::string_view file, std::string_view hash) {
    std::string fields = fmt::format("{}/{:020}", file, raw(object.after));
    if (object.kind == ObjectKind::manifest)
        fields =
            fmt::format("{:020}-{:020}-{}-{}", raw(object.after), raw(object.last), object.lsn_next, object.time_ms);
    else if (object.kind == ObjectKind::log)
        fields = fmt::format("{:020}-{}-{}-{}-{:d}", raw(object.last), object.after, object.lsn_next, object.time_ms,
                             object.is_based);
    return fmt::format("{}{}-{:016x}-{}", directory_of(object.kind), fields, object.history, hash);
}

/// Removes and returns the text up to the next `separator`, and removes the separator.
std::string_view pop_field(std::string_view& text, char separator) {
    const std::string_view field = text.substr(0, text.find(separator));
    text.remove_prefix(std::min(field.size() + 1, text.size()));
    return field;
}

/// Returns 0 for invalid text. The callers compare their input with its canonical form afterward.
uint64_t pop_number(std::string_view& text, char separator = '-', int base = 10) {
    const std::string_view field = pop_field(text, separator);
    uint64_t number = 0;
    std::from_chars(field.data(), field.data() + field.size(), number, base);
    return number;
}

}  // namespace

void BackupObject::set_content(std::string_view content, std::string_view file) {
    info = {format_object_name(*this, file, hash_object(content)), content.size()};
}

std::string_view BackupObject::file() const {
    std::string_view name = info.name;
    pop_field(name, '/');
    return pop_field(name, '/');
}

std::string_view BackupObject::hash() const {
    return std::string_view(info.name).substr(info.name.size() - kObjectHashDigits);
}

const BackupObject* find_listed(std::span<const BackupObject> listed, const BackupObject& object) {
    const auto at = std::ranges::lower_bound(listed, object, NameOrder());
    return at != listed.end() && at->info.name == object.info.name ? &*at : nullptr;
}

bool is_listed(std::span<const BackupObject> listed, const BackupObject& object) {
    const BackupObject* found = find_listed(listed, object);
    return found != nullptr && found->info.bytes == object.info.bytes && !found->is_cold();
}

Error lost_object_error(const Bucket& bucket, const BackupObject& object, std::span<const BackupObject> listed) {
    const BackupObject* found = find_listed(listed, object);
    const std::string_view cold_class = (found != nullptr ? *found : object).info.cold_class;
    const std::string path = bucket.location() + "/" + object.info.name;
    if (cold_class.empty()) return error(Errc::damaged, path + " is missing or corrupt");
    return error(Errc::damaged,
                 fmt::format("{} is in the storage class {}, which cannot be read directly", path, cold_class),
                 kColdObjectHint);
}

std::optional<BackupObject> parse_object(ObjectInfo info) {
    BackupObject object{.info = std::move(info)};
    std::string_view text = object.info.name, file;
    const std::string directory = std::string(pop_field(text, '/')) + "/";

    uint64_t bytes_max = snapshot::kManifestBytesMax;
    if (directory == directory_of(ObjectKind::part)) {
        file = pop_field(text, '/');
        object.after = Index{pop_number(text)};
        bytes_max = std::min(kPartBytes, snapshot::backup_file_bytes_max(file));
    } else {
        object.kind = directory == directory_of(ObjectKind::log) ? ObjectKind::log : ObjectKind::manifest;
        object.after = Index{pop_number(text)};
        object.last = Index{pop_number(text)};
        object.lsn_next = Lsn{pop_number(text)};
        object.time_ms = pop_number(text);
    }
    if (object.kind == ObjectKind::log) {
        // The name of a log object starts with its last entry, so that a listing can begin at any entry.
        std::swap(object.after, object.last);
        object.is_based = pop_number(text) != 0;
        bytes_max = kLogObjectBytesMax;
    }
    object.history = pop_number(text, '-', 16);

    // Formatting the fields again must give the same name, which rejects every malformed field at once.
    const bool is_hash = text.size() == kObjectHashDigits && text.find_first_not_of("0123456789abcdef") == text.npos;
    if (!is_hash || format_object_name(object, file, text) != object.info.name || bytes_max == 0) return std::nullopt;
    if (object.kind != ObjectKind::part && (object.last < object.after || object.lsn_next == Lsn{}))
        return std::nullopt;

    // An object of an impossible size counts as corrupt, and must not exhaust the reader's memory.
    object.info.bytes = std::clamp<uint64_t>(object.info.bytes, 1, bytes_max + 1);
    return object;
}

Result<std::vector<std::optional<std::string>>> fetch_objects(Bucket& bucket,
                                                              std::span<const BackupObject* const> objects) {
    std::vector<ObjectInfo> infos;
    for (const BackupObject* object : objects) infos.push_back(object->info);
    TRY(contents, bucket.get(infos));
    CHECK_EQ(contents.size(), objects.size());

    for (size_t i = 0; i < objects.size(); ++i)
        if (contents[i] && (contents[i]->size() != infos[i].bytes || hash_object(*contents[i]) != objects[i]->hash()))
            contents[i].reset();
    return contents;
}

Result<bool> has_unverified_gap(Bucket& bucket) {
    TRY(contents, bucket.get(std::array{ObjectInfo{kUnverifiedGapName, 1}}));
    return contents.front().has_value();
}

std::string describe_unverified_gap(const Bucket& bucket) {
    return fmt::format(
        "{0} has a gap during which all members were restarted or created again, so its restorable periods may belong "
        "to different clusters with the same ID. --keep deletes nothing until you delete the object {0}/{1}. If the "
        "cluster was created again, give it a new prefix instead",
        bucket.location(), kUnverifiedGapName);
}

std::string compress_entries(std::string_view entries) {
    std::string content(ZSTD_compressBound(entries.size()), '\0');
    const size_t bytes = ZSTD_compress(content.data(), content.size(), entries.data(), entries.size(), 1);
    CHECK(ZSTD_isError(bytes) == 0);
    content.resize(bytes);
    return content;
}

std::optional<std::string> decompress_entries(const BackupObject& object, std::string_view content) {
    const uint64_t bytes = ZSTD_getFrameContentSize(content.data(), content.size());
    if (bytes > kLogObjectBytesMax) return std::nullopt;  // The values for errors are also too large.
    std::string entries(bytes, '\0');
    if (ZSTD_decompress(entries.data(), bytes, content.data(), content.size()) != bytes) return std::nullopt;

    // The entry before the first one is unknown here, so the chain is verified only from the first entry on.
    EntryCursor cursor(as_bytes(entries));
    const EntryHeader* first = cursor.next();
    if (first == nullptr || Index{first->index} != object.after + 1 ||
        check_body(*first, cursor.body()) != EntryError::none)
        return std::nullopt;
    const std::optional<LogPoint> end = continue_log(point_after(*first), as_bytes(entries).subspan(cursor.offset()));
    if (!end) return std::nullopt;

    // The name must describe these entries, because restores are planned from names alone.
    if (end->index != object.last || end->lsn_next != object.lsn_next || raw(end->timestamp_ms) != object.time_ms)
        return std::nullopt;
    return entries;
}

std::optional<LogPoint> continue_log(LogPoint point, ByteView entries) {
    EntryCursor cursor(entries);
    while (const EntryHeader* header = cursor.next()) {
        if (check_continuity(point, *header) != EntryError::none ||
            check_body(*header, cursor.body()) != EntryError::none)
            return std::nullopt;
        point = point_after(*header);
    }
    return cursor.remaining() == 0 ? std::optional(point) : std::nullopt;
}

std::vector<const BackupObject*> follow_log(const std::vector<BackupObject>& log, Index after) {
    DCHECK(std::ranges::is_sorted(log, {}, &BackupObject::after));
    std::vector<const BackupObject*> sequence;
    for (const BackupObject& object : log) {
        if (object.after > after) break;
        if (object.last <= after || object.is_cold()) continue;
        sequence.push_back(&object);
        after = object.last;
    }
    return sequence;
}

std::string BucketManifest::encode() const {
    std::string text =
        fmt::format("{}2\npredecessor {}\ntls {}\n", kBucketManifestMagic, predecessor, has_tls ? "on" : "off");
    for (const BackupObject& part : parts) text += fmt::format("{} {}\n", part.info.name, part.info.bytes);
    return text;
}

std::optional<BucketManifest> parse_bucket_manifest(const std::string_view content) {
    std::string_view text = content;
    BucketManifest manifest;
    // The fixed text of the header is skipped here. Encoding the result again verifies it.
    pop_field(text, '\n');
    pop_field(text, ' ');
    manifest.predecessor = pop_field(text, '\n');
    manifest.has_tls = pop_field(text, '\n').ends_with("on");

    while (!text.empty()) {
        std::optional<BackupObject> part = parse_object({std::string(pop_field(text, ' ')), pop_number(text, '\n')});
        if (!part || part->kind != ObjectKind::part) return std::nullopt;
        manifest.parts.push_back(std::move(*part));
    }
    if (manifest.parts.empty() || manifest.encode() != content) return std::nullopt;
    return manifest;
}

std::map<std::string_view, std::span<const BackupObject>> BucketManifest::files() const {
    std::map<std::string_view, std::span<const BackupObject>> files;
    for (size_t begin = 0, end = 0; begin < parts.size(); begin = end) {
        while (end < parts.size() && parts[end].file() == parts[begin].file()) ++end;
        files[parts[begin].file()] = std::span(parts).subspan(begin, end - begin);
    }
    return files;
}

// A manifest is uploaded after its parts, so this order of the listings finds all parts of the listed manifests.
Result<BucketCatalog> BucketCatalog::load(Bucket& bucket, std::optional<uint64_t> history, KeepUp keep_up) {
    BucketCatalog catalog(bucket, history, std::move(keep_up));
    TRY(manifests, catalog.list(ObjectKind::manifest));
    TRY(parts, catalog.list(ObjectKind::part));
    catalog.manifests_ = std::move(manifests);
    catalog.parts_ = std::move(parts);
    return catalog;
}

void BucketCatalog::mark_corrupt(const std::set<std::string>& names) {
    for (BackupObject& part : parts_)
        if (names.contains(part.info.name)) part.info.bytes = 0;  // No part has this size.
}

// The listing continues beyond `last`, because a server's pages can come in any order.
Result<std::vector<BackupObject>> BucketCatalog::list(ObjectKind kind, Index after, Index last, size_t count_max) {
    std::set<BackupObject, NameOrder> objects;
    std::optional<BackupObject> foreign;
    Result<void> kept_up;
    uint64_t visited = 0;
    // The name of a log object starts with its last entry, so the server can skip the objects that end too early.
    const std::string start = kind == ObjectKind::log ? fmt::format("{:020}", raw(after) + 1) : "";
    TRY_VOID(bucket_->list(directory_of(kind), start, [&](ObjectInfo info) {
        ++visited;
        if (keep_up_ && visited % 1000 == 0) kept_up = keep_up_();
        // Objects with other names are ignored. A catalog without a cluster takes that of the first object.
        std::optional<BackupObject> object = parse_object(std::move(info));
        if (!object || object->kind != kind) return kept_up.has_value();
        if (!history_) history_ = object->history;
        if (object->history != history_ && kind != ObjectKind::log) foreign = object;
        if (object->history == history_ && object->after < last) objects.insert(std::move(*object));
        return kept_up && !foreign && objects.size() < count_max;
    }));
    TRY_VOID(kept_up);
    if (foreign) return other_cluster_error(*foreign);

    std::vector<BackupObject> ordered;
    while (!objects.empty()) ordered.push_back(std::move(objects.extract(objects.begin()).value()));
    return ordered;
}

Error BucketCatalog::other_cluster_error(const BackupObject& object) {
    if (object.kind == ObjectKind::manifest) {
        const Result<SavedSnapshot> other = read_snapshot(object);
        if (!other && other.error().code == Errc::too_new) return other.error();
    }
    return error(Errc::conflict,
                 fmt::format("{} contains a backup of another cluster: {} belongs to genesis {:016x}, not {:016x}",
                             bucket_->location(), object.info.name, object.history, *history_),
                 "each cluster needs its own prefix, also a cluster that was restored from this backup");
}

Result<std::vector<BackupObject>> BucketCatalog::list_log(Index after, Index last, size_t count_max) {
    TRY(log, list(ObjectKind::log, after, last, count_max));
    std::ranges::stable_sort(log, {}, &BackupObject::after);
    return log;
}

const BackupObject* BucketCatalog::find_copy(const BackupObject& part, Index since) const {
    const std::string_view directory = std::string_view(part.info.name).substr(0, part.info.name.rfind('/') + 1);
    auto copy = std::ranges::partition_point(parts_, [&](const auto& each) { return each.info.name < directory; });
    for (; copy != parts_.end() && copy->info.name.starts_with(directory); ++copy)
        if (copy->after >= since && copy->hash() == part.hash() && copy->info.bytes == part.info.bytes) return &*copy;
    return nullptr;
}

const BackupObject* BucketCatalog::find_missing(std::span<const BackupObject> parts) const {
    for (const BackupObject& part : parts)
        if (!is_listed(parts_, part)) return &part;
    return nullptr;
}

// Expiry deletes the oldest manifests, so only a predecessor after the first listed manifest must exist.
std::string BucketCatalog::find_missing_predecessor(const BucketManifest& manifest) const {
    const BackupObject predecessor{.info = {manifest.predecessor}};
    if (!NameOrder()(manifests_.front(), predecessor) || find_listed(manifests_, predecessor) != nullptr) return {};
    return fmt::format("{}/{} is missing", bucket_->location(), manifest.predecessor);
}

std::string BucketCatalog::find_log_gap(const std::vector<BackupObject>& log, Index from) const {
    auto manifest = manifests_.begin();
    for (const BackupObject& object : log) {
        // Only an object that was written before its manifest can begin before that snapshot.
        const Index end = object.is_based ? object.after + 1 : object.last;
        for (; manifest != manifests_.end() && manifest->after < end; ++manifest)
            if (manifest->after >= object.after) from = std::max(from, manifest->after);
        if (object.after <= from)
            from = std::max(from, object.last);
        else if (object.is_based)
            return fmt::format("{} lacks the log entries {} to {}", bucket_->location(), from + 1, object.after);
    }
    return {};
}

Result<std::string> BucketCatalog::read_parts(std::span<const BackupObject> parts) {
    std::string text;
    for (const BackupObject& part : parts) {
        TRY(contents, fetch_objects(*bucket_, std::array{&part}));
        if (!contents.front() || text.size() > snapshot::kManifestBytesMax) return lost_object_error(*bucket_, part);
        text += *contents.front();
    }
    return text;
}

Result<SavedSnapshot> BucketCatalog::read_snapshot(const BackupObject& object) {
    TRY(text, read_parts({&object, 1}));
    const int format = text.starts_with(kBucketManifestMagic) ? std::atoi(&text[kBucketManifestMagic.size()]) : 0;
    if (format == 1) return too_old_error("the backup in " + bucket_->location());
    if (format > 2)
        return error(Errc::too_new, bucket_->location() + " was written by a newer version of raftctl",
                     "upgrade raftctl");

    std::optional<BucketManifest> manifest = parse_bucket_manifest(text);
    if (!manifest) return lost_object_error(*bucket_, object);

    // The first file is the snapshot manifest, which names the genesis and the other files.
    auto files = manifest->files();
    const std::string name(manifest->parts.front().file());
    TRY(snapshot_text, read_parts(files[name]));
    TRY(saved, snapshot::parse_snapshot_manifest(snapshot_text));
    TRY(genesis_text, read_parts(files[saved.genesis_name]));
    TRY(genesis, snapshot::parse_genesis(genesis_text));

    // The name of the object must agree with what it contains, because restores are planned from names alone.
    const bool has_valid_end = object.last != object.after ||
                               (object.lsn_next == saved.at.lsn_next && object.time_ms == raw(saved.at.timestamp_ms));
    const bool has_valid_start = snapshot::genesis_hash(genesis) == object.history && saved.at.index == object.after;
    if (!has_valid_start || !has_valid_end || !files.contains(saved.state.name))
        return lost_object_error(*bucket_, object);

    // A reused archive may come from a member that compressed it differently.
    for (size_t i = 0; i < saved.file_count(); ++i) {
        saved.file(i).file_bytes = 0;
        for (const BackupObject& part : files[saved.file(i).name()]) saved.file(i).file_bytes += part.info.bytes;
        if (saved.file(i).file_bytes == 0) return lost_object_error(*bucket_, object);
    }
    return SavedSnapshot{
        object, std::move(*manifest), {name, std::move(genesis), saved.genesis_name, std::move(saved)}};
}

}  // namespace raftd::backup
