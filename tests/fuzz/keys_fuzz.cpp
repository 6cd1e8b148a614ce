// Fuzzes the runs of the key index. No file may crash a lookup or a merge. If a run passes verification, a lookup must
// find exactly its rows, and a merge must succeed.
//
// If the first byte is 0, the rest is the file. Otherwise, the file is built with valid checksums from a KeyRunInfo,
// the fence of the group, two fences of blocks, and rows, each of which is repeated as often as the first byte says.
#include "base/codec.h"
#include "snapshot/key_run_writer.h"
#include "tests/fuzz/require.h"
#include "tests/support/faulty_files.h"

using namespace raftd;
using namespace raftd::snapshot;

namespace {

std::string forge_key_run(ByteReader& input, uint8_t repeats, std::string& name) {
    KeyRun run{input.get<KeyRunInfo>(), {}, {}, {input.get<PackedKeyRow>()}};
    const auto fences = input.get<std::array<PackedKeyRow, 2>>();
    std::vector<PackedKeyRow> rows;
    while (input.remaining().size() >= sizeof(PackedKeyRow))
        rows.insert(rows.end(), repeats, input.get<PackedKeyRow>());
    rows.resize(std::clamp<size_t>(rows.size(), 1, 2 * KeyRun::kBlockRows));
    for (const PackedKeyRow& row : rows) run.rows.add(row.unpack(run.before.lsn_next));

    std::string file;
    const size_t in_first = std::min<size_t>(rows.size(), KeyRun::kBlockRows);
    run.encode_block(0, std::span(rows).first(in_first), file);
    if (rows.size() > in_first) run.encode_block(1, std::span(rows).subspan(in_first), file);
    run.encode_block(file.size() / KeyRun::kBlockBytes, fences, file);
    run.encode_footer(file);
    name = run.name();
    return file;
}

void check_key_lookups(KeyRunReader& reader, const KeyRun& run, bool is_intact) {
    std::map<KeyHash, std::vector<KeyRow>> by_hash{{KeyHash{}, {}}};
    for (uint64_t i = 0; i < run.rows.count; ++i)
        if (const auto row = reader.read_row(i)) by_hash[row->hash()].push_back(row->unpack(run.before.lsn_next));

    for (const auto& [hash, rows] : by_hash) {
        const auto all = reader.find({.hash = hash, .rows_max = UINT64_MAX, .is_newest_first = false});
        const auto newest = reader.find({hash});
        if (!is_intact) continue;
        require(all && *all == rows && newest);
        require(rows.empty() ? newest->empty() : *newest == std::vector{rows.back()});
    }
}

}  // namespace

extern "C" int LLVMFuzzerTestOneInput(const uint8_t* data, size_t size) {
    ByteReader input(std::as_bytes(std::span(data, size)));
    const auto repeats = input.get<uint8_t>();
    std::string name = "1-2-0000000000000009.run";
    const std::string file =
        repeats == 0 ? std::string(as_text(input.remaining())) : forge_key_run(input, repeats, name);

    raftd::fakes::FaultyFiles files;
    files.create_dir("/keys");
    files.put("/keys/" + name, file);
    const Result<SharedKeyRun> opened = open_key_run(files, "/keys", name);
    if (!opened) return 0;

    const KeyRun& run = **opened;
    KeyRunReader reader(files, run);
    KeyRowSum sum;
    const bool is_intact = (run.fences.empty() || reader.verify_group(0, sum)) && sum == run.rows;
    check_key_lookups(reader, run, is_intact);

    const std::vector<SharedKeyRun> sources{*opened};
    if (!can_merge_key_runs(sources)) return 0;
    const auto merged = KeyRunWriter("/keys", describe_merge(sources, {}, run.salt + 1), sources).step(files);
    require(merged || !is_intact);
    return 0;
}
