// Fuzzes the parsers of a backup in a bucket. The input is used as the name of an object, as the entries and the
// content of a log object, as a manifest, and as a file of AWS settings. The content of an object is stored under its
// correct hash.
#include "backup/aws_ini.h"
#include "backup/bucket_layout.h"
#include "tests/fuzz/require.h"
#include "tests/support/sim_bucket.h"

using namespace raftd;

extern "C" int LLVMFuzzerTestOneInput(const uint8_t* data, size_t size) {
    const std::string input(reinterpret_cast<const char*>(data), size);
    if (const auto object = backup::parse_object({input, UINT64_MAX})) {
        require(object->after <= object->last || object->kind == backup::BackupObject::Kind::part);
        require(object->info.bytes <= snapshot::kManifestBytesMax + 1 && input.ends_with(object->hash()));
        require(input.find("..") == input.npos && input.find('\n') == input.npos);
    }

    const auto sections = backup::parse_aws_ini(input);
    for (const auto& section : sections ? *sections : std::vector<backup::AwsSection>()) {
        require(backup::split_section_name(section.name).size() <= section.name.size());
        for (const auto& [name, value] : section.settings) {
            require(!name.empty() && name.find_first_of("=:\n") == name.npos);
            require(!backup::parse_nested_settings(value) || value.empty() || value[0] == '\n');
        }
    }

    backup::BackupObject object{.kind = backup::BackupObject::Kind::log, .lsn_next = Lsn{1}};
    for (EntryCursor cursor(as_bytes(input)); const EntryHeader* header = cursor.next();) {
        object.last = Index{header->index};
        object.lsn_next = point_after(*header).lsn_next;
        object.time_ms = header->timestamp_ms;
    }
    require(backup::decompress_entries(object, backup::compress_entries(input)).value_or(input) == input);
    (void)backup::decompress_entries(object, input);

    backup::BackupObject manifest{.kind = backup::BackupObject::Kind::manifest, .lsn_next = Lsn{1}};
    manifest.set_content(input);
    sim::SimBucket::Objects objects{{manifest.info.name, input}};
    sim::SimBucket bucket(objects);
    const Result<backup::SavedSnapshot> saved = backup::BucketCatalog::load(bucket, 0).value().read_snapshot(manifest);
    require(!saved && (saved.error().code == Errc::damaged || saved.error().code == Errc::too_new));  // it has no parts
    return 0;
}
