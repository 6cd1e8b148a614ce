#include "client/pipeline.h"

#include <algorithm>
#include <deque>
#include <map>

#include "client/client_impl.h"
#include "client/session/locator.h"
#include "proto/control.pb.h"
#include "proto/serialize.h"

namespace raftd::client {
namespace {

/// Limits the requests or reads in progress, well below the share of one client under the default `tails_max`.
constexpr size_t kPipelineDepth = 64;

Error pipeline_canceled_error() { return error(Errc::unavailable, "the request was canceled"); }

}  // namespace

Result<void> call_leader_for_each(Client& client, std::span<const pb::Request> requests,
                                  const std::function<void(size_t, const pb::Response&)>& on_response) {
    Client::Impl& impl = *Internals::of(client);
    const auto use = impl.use_check.enter();
    const auto close_call = [&](LeaderCall* call) { impl.session.close(*call); };
    using OwnedCall = std::unique_ptr<LeaderCall, decltype(close_call)>;
    std::map<size_t, OwnedCall> calls;  // by the index in `requests`
    const auto find_answered = [&] {
        return std::ranges::find_if(calls, [](const auto& entry) { return entry.second->has_response(); });
    };

    for (size_t next = 0; next < requests.size() || !calls.empty();) {
        for (; next < requests.size() && calls.size() < kPipelineDepth; ++next) {
            OwnedCall call(&impl.session.open_leader_call(), close_call);
            call->start(proto::serialize(requests[next]));
            calls.emplace(next, std::move(call));
        }

        impl.wait_for_leader([&] { return find_answered() != calls.end(); });
        const auto answered = find_answered();
        if (answered == calls.end()) return calls.begin()->second->give_up();

        const LeaderResponse response = answered->second->take_response().value();
        if (response.error) return *response.error;
        on_response(answered->first, *response.message);
        calls.erase(answered);
    }
    return {};
}

Result<std::vector<std::optional<Position>>> locate_in_each(Client& client, const Location& location,
                                                            std::span<const TopicPosition> ends, bool skips_denied) {
    Client::Impl& impl = *Internals::of(client);
    const auto use = impl.use_check.enter();
    std::vector<std::optional<Position>> positions(ends.size());
    std::map<size_t, Locator> locators;  // by the index in `ends`
    // A locator occupies one of the member's readers until it is destroyed, so none waits for an earlier one.
    const auto find_finished = [&] {
        return std::ranges::find_if(locators, [](auto& entry) { return entry.second.poll().has_value(); });
    };
    const auto has_finished = [&] { return find_finished() != locators.end(); };

    for (size_t next = 0; next < ends.size() || !locators.empty();) {
        for (; next < ends.size() && locators.size() < kPipelineDepth; ++next)
            locators.try_emplace(next, impl.session, ends[next].topic, location,
                                 Locator::Extent{.end = ends[next].position}, std::string());

        while (!has_finished() && !impl.is_canceled()) impl.pump_until(kCancelPollInterval, has_finished);
        const auto finished = find_finished();
        if (finished == locators.end()) return pipeline_canceled_error();

        const Result<Position>& position = finished->second.poll().value();
        if (position)
            positions[finished->first] = *position;
        else if (!skips_denied || position.error().code != Errc::denied)
            return position.error();
        locators.erase(finished);
    }
    return positions;
}

Result<std::vector<std::optional<FoundRecord>>> find_each_record(Client& client,
                                                                 std::span<const TopicPosition> positions) {
    std::vector<std::optional<FoundRecord>> found;
    std::deque<Tail> tails;  // for the positions that follow those in `found`
    for (const TopicPosition& wanted : positions) {
        while (found.size() + tails.size() < positions.size() && tails.size() < kPipelineDepth) {
            const TopicPosition& later = positions[found.size() + tails.size()];
            const Location location = later.position;
            tails.push_back(client.tail(location, {.to = location, .topic = later.topic, .allow_gaps = true}));
        }

        if (Internals::of(client)->is_canceled()) return pipeline_canceled_error();
        const auto record = tails.front().next();
        if (!record && record.error().code != Errc::not_found) return record.error();

        // A position without a record is rare, and find_record() determines why it has none.
        const Result<FoundRecord> result = record && *record ? FoundRecord{wanted.position, (*record)->lsn}
                                                             : find_record(client, wanted.topic, wanted.position);
        if (!result && result.error().reason != Reason::no_topic) return result.error();
        found.push_back(result ? std::optional(*result) : std::nullopt);
        tails.pop_front();
    }
    return found;
}

}  // namespace raftd::client
