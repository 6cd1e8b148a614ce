#include "cli/backup/open_bucket.h"

#include "cli/files/shell.h"
#include "cli/framework/command.h"
#include "cli/framework/deadline.h"

namespace raftd::cli {
namespace {

class RaftctlProcess final : public backup::S3Process {
public:
    bool is_interrupted() override { return cli::is_interrupted(); }
    Instant now() override { return Instant{} + lifetime_.elapsed(); }
    void pause(Duration duration) override { sleep_interruptibly(duration); }
    void notify_watchdog() override { cli::notify_watchdog(); }
    Result<std::string> read_shell_output(const std::string& command, Duration timeout) override {
        return cli::read_shell_output(command, timeout);
    }

private:
    const Deadline lifetime_{seconds(int64_t{100} * 365 * 24 * 3600)};  // serves as a stopwatch, and never expires
};

}  // namespace

backup::S3Process& this_s3_process() {
    static RaftctlProcess process;
    return process;
}

Result<std::unique_ptr<backup::Bucket>> open_bucket(std::string_view location, Duration timeout,
                                                    backup::S3Storage storage) {
    return backup::open_s3_bucket(this_s3_process(), location, std::move(storage),
                                  backup::S3Timeouts::from_timeout(timeout));
}

}  // namespace raftd::cli
