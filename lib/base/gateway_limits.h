// The limits that apply both to a gateway's settings and to its registration in the cluster. Changing them requires
// a feature level. lib/proto/gateways.h has the other limits on the state that gateways share.
#pragma once

#include <cstdint>

namespace raftd {

inline constexpr uint64_t kKafkaListenersMax = 8;  // per gateway
/// The lowest broker ID of a standalone gateway. Lower IDs belong to members.
inline constexpr uint64_t kStandaloneBrokerIdMin = 1'000'000;

}  // namespace raftd
