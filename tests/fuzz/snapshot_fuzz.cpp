// Fuzzes the small files of a data directory. The first byte selects the snapshot manifest, the state file,
// the genesis, `identity.toml` or `boots`. Accepted input must survive a round trip.
#include "base/checksum.h"
#include "base/codec.h"
#include "base/uuid.h"
#include "snapshot/datadir/boots.h"
#include "snapshot/datadir/identity.h"
#include "tests/fuzz/require.h"
#include "tests/support/faulty_files.h"

using namespace raftd;
using namespace raftd::snapshot;

namespace {

constexpr uint32_t kBootsMagic = 0x544f4f42;

void check_state(std::string_view bytes) {
    auto file = StateFile::parse(std::string(bytes), "state");
    if (!file) return;
    fakes::FaultyFiles files;
    files.create_dir("/s");
    auto written = write_state_file(files, "/s", file->at(), *file);
    require(written && files.content("/s/" + written->name) == bytes);
}

void check_identity(std::string text) {
    text += "checksum = \"" + to_hex(checksum(as_bytes(text))) + "\"\n";
    auto identity = parse_identity(text);
    if (!identity) return;
    auto reparsed = parse_identity(encode_identity(*identity));
    require(reparsed && reparsed->id == identity->id && reparsed->cluster_id == identity->cluster_id &&
            reparsed->incarnation == identity->incarnation);
}

void check_boots(ByteView file) {
    auto parsed = parse_boots(file);
    if (!parsed) return;
    const BootState& boots = parsed->boots;
    auto reparsed = parse_boots(encode_boots(boots, parsed->version));
    require(reparsed && reparsed->boots.previous_nonces == boots.previous_nonces &&
            reparsed->boots.peers == boots.peers);
}

/// Builds a boots file from two copies, each a u16 length, a version and content. Adds valid headers and
/// checksums.
void check_boots_copies(ByteReader reader) {
    std::vector<std::byte> file;
    for (int copy = 1; copy <= 2; ++copy) {
        const ByteView content = reader.get_bytes(reader.get<uint16_t>());
        ByteWriter writer;
        writer.put(kBootsMagic);
        writer.put(uint32_t{1});
        writer.put(uint64_t{4 + 4 + 8 + content.size() + 8});
        writer.put_bytes(content);
        writer.put(checksum(writer.view()));
        file.insert(file.end(), writer.view().begin(), writer.view().end());
        file.resize(static_cast<size_t>(copy) * (16u << 10));  // the minimum size of a copy
    }
    check_boots(file);
}

}  // namespace

extern "C" int LLVMFuzzerTestOneInput(const uint8_t* data, size_t size) {
    if (size == 0) return 0;
    const std::string_view bytes(reinterpret_cast<const char*>(data) + 1, size - 1);
    switch (data[0]) {
        case 0:
            if (auto manifest = parse_snapshot_manifest(bytes)) require(encode_snapshot_manifest(*manifest) == bytes);
            break;
        case 1: check_state(bytes); break;
        case 2:
            if (auto genesis = parse_genesis(bytes)) require(encode_genesis(*genesis) == bytes);
            break;
        case 4: check_identity(std::string(bytes)); break;
        case 5: check_boots_copies(ByteReader(as_bytes(bytes))); break;
        default: break;
    }
    return 0;
}
