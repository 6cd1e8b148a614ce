#include "base/features.h"

#ifndef RAFTD_FEATURE_LEVEL
#define RAFTD_FEATURE_LEVEL 6  // version 0.6.0
#endif

namespace raftd {

uint32_t feature_level_max() { return RAFTD_FEATURE_LEVEL; }

Error outdated_program_error(std::string_view program, uint32_t supported) {
    return error(Errc::too_new,
                 "the cluster's feature level was raised, and this " + std::string(program) +
                     " supports only the levels up to " + std::to_string(supported),
                 "install the version that the members run, and start the " + std::string(program) + " again");
}

Error too_old_error(std::string_view subject) {
    return error(Errc::too_new, Reason::too_old,
                 std::string(subject) + " is from version 0.3.0 or earlier, which this version does not support",
                 "keep using that version for it; to copy its records to a new cluster, see 0.4.0 in the changelog");
}

}  // namespace raftd
