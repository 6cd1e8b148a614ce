// Monitors certificate expiry. Other members reject a member with an expired certificate. Loop thread only.
#pragma once

#include "daemon/context.h"

namespace raftd::daemon {

/// Raises an alarm if one of this member's certificates has expired or expires soon.
class CertificateMonitor final : public Component {
public:
    explicit CertificateMonitor(Context& context) : Component(context) {}
    void add_alarms(std::vector<std::string>& alarms) const override {
        const int64_t expiry_s = context_.options.certificates_expiry_s;
        const int64_t now_s = unix_ms(context_.world.clock.wall()) / 1000;
        if (expiry_s != 0 && now_s >= context_.options.certificates_warning_s)
            alarms.emplace_back(
                format_alarm(now_s < expiry_s ? AlarmKind::certificate_expiring : AlarmKind::certificate_expired));
    }
};

}  // namespace raftd::daemon
