// An alarm while a certificate of this member is about to expire: after that no other member would talk to
// it. Loop thread.
#pragma once

#include "daemon/context.h"

namespace raftd::daemon {

inline constexpr int64_t kWarnedFor = 30 * 86'400;  // seconds; as raftctl's tls show and doctor

class CertificateWatch final : public Part {
public:
    explicit CertificateWatch(Context& context) : Part(context), context_(context) {}
    void add_alarms(std::vector<std::string>& alarms) const override {
        const int64_t end = context_.options.certificates_end_s;
        const int64_t left = end - context_.world.clock.wall_ms() / 1000;
        if (end != 0 && left < kWarnedFor)
            alarms.emplace_back(
                format_alarm(left > 0 ? AlarmKind::certificate_ends_soon : AlarmKind::certificate_ended));
    }

private:
    const Context& context_;
};

}  // namespace raftd::daemon
