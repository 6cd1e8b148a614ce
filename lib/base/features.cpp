#include "base/features.h"

#ifndef RAFTD_FEATURE_LEVEL
#define RAFTD_FEATURE_LEVEL 7  // version 0.7.0
#endif

namespace raftd {

uint32_t feature_level_max() { return RAFTD_FEATURE_LEVEL; }

Error outdated_program_error(std::string_view program) {
    return error(Errc::too_new,
                 "this " + std::string(program) + " is too old for the members' version or the cluster's feature level",
                 "install the version that the members run, and start the " + std::string(program) + " again");
}

Error too_old_error(std::string_view subject) {
    return error(Errc::too_new, Reason::too_old,
                 std::string(subject) + " is from version 0.3.0 or earlier, which this version does not support",
                 "keep using that version for it; to copy its records to a new cluster, see 0.4.0 in the changelog");
}

}  // namespace raftd
