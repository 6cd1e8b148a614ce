// The archives in a manifest, as its canonical JSON has them. There may be tens of thousands, written with
// each snapshot and read at each start and each time a member catches up. Written by hand, since the JSON
// library takes ten times the time and the memory. Pure. Read next: snapshot/snapshot_manifest.cpp.
#pragma once

#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "snapshot/archive.h"

namespace raftd::snapshot {

void append_archives(std::string& text, const std::vector<ArchiveInfo>& archives);
/// Takes them off the front of `text`. Nothing: the text there isn't what append_archives() writes.
std::optional<std::vector<ArchiveInfo>> parse_archives(std::string_view& text);

}  // namespace raftd::snapshot
