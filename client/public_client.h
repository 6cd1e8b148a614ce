// The implementation of the public Client (include/raftd/client.h), which validates arguments and converts between the
// public types and those of the internal client.
#pragma once

#include <algorithm>
#include <chrono>

#include "client/client.h"
#include "raftd/client.h"

namespace raftd {

/// The state that a public Client shares with its tails.
struct Client::Impl {
    Impl(client::Client the_internal, Duration the_timeout) : internal(std::move(the_internal)), timeout(the_timeout) {}

    /// Looks up the topic `name`. If `name` is not set, returns a topic with the ID 0, which stands for the entire log.
    Result<TopicInfo> find_topic(std::optional<std::string_view> name) {
        return name ? internal.topic(*name) : TopicInfo{};
    }

    client::Client internal;
    Duration timeout;
};

/// Converts `time`, limiting it to the range from 0 to ten years so that deadlines cannot overflow.
inline Duration to_bounded_duration(std::chrono::milliseconds time) {
    constexpr std::chrono::milliseconds kTimeMax = std::chrono::years(10);
    return milliseconds(std::clamp(time, std::chrono::milliseconds(0), kTimeMax).count());
}

/// Converts public options to internal ones. Fails with `bad_input` if the timeout is not positive or an optional
/// string is set but empty. client::Client::open() checks the rest.
Result<client::SessionOptions> to_internal_options(const ClientOptions& options);

}  // namespace raftd
