#include "daemon/peers/old_members.h"

#include "base/alarm.h"
#include "base/layout.h"
#include "conf/units.h"

namespace raftd::daemon {
namespace {

// An old member usually stops after one contact, so the alarm must last until an operator has seen it.
constexpr Duration kOldMemberAlarmTime = seconds(3600);
constexpr size_t kOldMembersMax = 16;
constexpr uint64_t kOriginBytesMax = 64 << 10;

// A member dials a missing peer at least every 1.5 seconds. A port scanner or a mistaken curl must not page.
constexpr Duration kRefusalWindow = seconds(20);
constexpr uint32_t kRefusalsMin = 5;

}  // namespace

OldMembers::OldMembers(const Context& context) : context_(context) {
    // Only a restored member has the file, and its loss costs only the alarm.
    (void)io::read_file(context.world.files, layout::join(context.dir.path, layout::kOriginFile), kOriginBytesMax,
                        origin_);
}

bool OldMembers::is_predecessor(ClusterId cluster) const {
    return context_.dir.genesis.replaces(cluster) || origin_.find(to_hex(cluster)) != std::string::npos;
}

void OldMembers::on_distrusted(const io::Distrusted& caller) {
    if (!caller.cluster || !is_predecessor(*caller.cluster)) return;

    if (context_.now >= refusals_since_ + kRefusalWindow) {
        refusals_since_ = context_.now;
        refusals_ = 0;
    }
    ++refusals_;
    if (refusals_ >= kRefusalsMin) raise(unverified_detail(caller.peer));
}

void OldMembers::forget_host(const std::string& source) {
    alarms_.erase(verified_detail(source));
    alarms_.erase(unverified_detail(source));
}

void OldMembers::add_alarms(std::vector<std::string>& alarms) const {
    for (const auto& [detail, ends_at] : alarms_)
        if (context_.now < ends_at) alarms.push_back(format_alarm(AlarmKind::old_member, detail));
}

std::string OldMembers::verified_detail(const std::string& source) {
    const std::optional<conf::HostPort> address = conf::parse_host_port(source);
    return "peer=" + (address ? address->host : source);
}

std::string OldMembers::unverified_detail(const std::string& source) {
    return verified_detail(source) + " verified=false";
}

/// Starts or extends the alarm with `detail`. Returns true if it has started.
bool OldMembers::raise(const std::string& detail) {
    std::erase_if(alarms_, [this](const auto& entry) { return entry.second <= context_.now; });

    // A full table hides only a further address, because the alarm is already raised.
    const bool is_new = !alarms_.contains(detail);
    if (is_new && alarms_.size() == kOldMembersMax) return false;
    alarms_[detail] = context_.now + kOldMemberAlarmTime;
    return is_new;
}

}  // namespace raftd::daemon
