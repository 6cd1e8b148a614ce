// Monitors certificate expiry. Other members reject a member with an expired certificate. Loop thread only.
#pragma once

#include "daemon/context.h"

namespace raftd::daemon {

/// How long before expiry the alarm is raised. `raftctl tls show` and `raftctl doctor` use the same period.
inline constexpr int64_t kExpiryWarningSeconds = 30 * 86'400;

/// Raises an alarm if one of this member's certificates has expired or expires within 30 days.
class CertificateMonitor final : public Component {
public:
    explicit CertificateMonitor(Context& context) : Component(context) {}
    void add_alarms(std::vector<std::string>& alarms) const override {
        const int64_t expiry_s = context_.options.certificates_expiry_s;
        const int64_t remaining_s = expiry_s - context_.world.clock.wall_ms() / 1000;
        if (expiry_s != 0 && remaining_s < kExpiryWarningSeconds)
            alarms.emplace_back(
                format_alarm(remaining_s > 0 ? AlarmKind::certificate_expiring : AlarmKind::certificate_expired));
    }
};

}  // namespace raftd::daemon
