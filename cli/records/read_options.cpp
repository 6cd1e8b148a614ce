#include "cli/records/read_options.h"

namespace raftd::cli {

Result<void> check_data_flag(const Context& context, DataEncoding data, const std::string& command) {
    if (context.output != Output::text || data == DataEncoding::automatic) return {};
    return error(Errc::bad_input, "--data is about JSON", command + " -o jsonl --data base64");
}

Result<uint32_t> parse_max_lag_ms(Duration max_lag, bool local, bool follow) {
    if (max_lag == Duration{}) return 0;
    if (follow)
        return error(Errc::bad_input, "--max-lag can't be used with --follow",
                     "raftctl tail --local --max-lag 500ms");
    if (!local)
        return error(Errc::bad_input, "--max-lag is for --local reads; others are always up to date",
                     "raftctl tail --local --max-lag 500ms");
    int64_t ms = max_lag.ns / 1'000'000;
    if (ms < 1 || ms > UINT32_MAX) return error(Errc::bad_input, "--max-lag is 1ms to 1000h");
    return static_cast<uint32_t>(ms);
}

}  // namespace raftd::cli
