#include "cli/cluster/ask.h"

#include <algorithm>
#include <map>

#include "cli/cluster/credentials.h"
#include "cli/cluster/member_call.h"
#include "cli/text/command.h"
#include "cli/text/deadline.h"
#include "client/asio_runner.h"
#include "io/asio/resolver.h"
#include "io/network.h"
#include "proto/errors.h"
#include "view/diagnosis.h"

namespace raftd::cli {
namespace {

constexpr Duration kUnansweredTime = milliseconds(500), kHungTimeout = milliseconds(250);
constexpr Duration kFirstTry = seconds(1), kHungFor = seconds(10);

std::optional<Error> denial;  // the last one
/// A member that let a whole time-out pass, and what was said of it. A command with many questions waits that
/// long once. One that goes on looking tries again: a member far away may need more than kHungTimeout.
struct Hung {
    explicit Hung(Error why) : failure(std::move(why)) {}
    Error failure;
    Deadline forgotten{kHungFor};
};
std::map<std::string, Hung> hung;  // by endpoint

client::Client client_of(const std::vector<std::string>& endpoints, std::optional<ClusterId> cluster,
                         Duration timeout) {
    auto runner = client::make_asio_runner(credentials(), timeout * 2);  // the client's own time-out counts
    client::SessionOptions options;
    options.endpoints = endpoints;
    options.cluster = cluster;
    options.timeout = timeout;
    options.seed = static_cast<uint64_t>(runner->clock().now().ns);
    return {std::move(runner), std::move(options)};
}

void remember_denial(const pb::Answer& answer) {
    const pb::Error& why = answer.error();
    if (static_cast<Errc>(why.code()) == Errc::denied) denial = raftd::error_of(why);
}

/// Describes a request that timed out. Names the lookup as the cause if the endpoint was never resolved.
Error timeout_error(const std::string& endpoint, const std::string& failure, Duration timeout) {
    if (io::asio::Address address; io::asio::parse_address(endpoint, address) && !address.local)
        if (const auto found = io::asio::last_resolution(address);
            found.addresses.empty() && !found.error.empty())
            return error(Errc::unavailable, Reason::name_unresolved,
                         std::string(io::text_of(io::CloseReason::unresolved)) + ": " + found.error);
    return error(Errc::unavailable, Reason::response_timeout,
                 failure + " within " + text_of_duration(timeout));
}

MemberAnswer told_by(const std::string& endpoint, client::Reply reply, Duration timeout) {
    MemberAnswer told;
    told.endpoint = endpoint;
    told.answer = std::move(reply.answer);
    told.failure = std::move(reply.failure);
    told.cluster_name = std::move(reply.cluster_name);
    told.node_id = raw(reply.member);
    told.rtt_ms = static_cast<double>(reply.rtt.ns) / 1e6;
    told.other_cluster = reply.code == Errc::conflict;
    told.denied = reply.code == Errc::denied;
    if (!reply.late) {
        hung.erase(endpoint);
        told.reason = reply.reason;
    } else if (interrupted()) {
        told.failure = "interrupted";
    } else {
        const Error& first =
            hung.try_emplace(endpoint, timeout_error(endpoint, told.failure, timeout)).first->second.failure;
        told.failure = first.what;
        told.reason = first.reason;
    }
    record_endpoint_result(endpoint, told.answer ? "ok" : told.failure);
    if (told.answer) remember_denial(*told.answer);
    if (reply.code == Errc::denied)
        denial = error(Errc::denied, told.reason, endpoint + " " + told.failure, way_in(told.reason));
    return told;
}

}  // namespace

Error or_denial(Error otherwise) { return denial ? *denial : std::move(otherwise); }

std::vector<MemberAnswer> ask_each(const std::vector<std::string>& endpoints, const pb::Request& request,
                                   Duration timeout, std::optional<ClusterId> cluster) {
    std::vector<MemberAnswer> answers(endpoints.size());
    std::erase_if(hung, [](const auto& one) { return one.second.forgotten.over(); });
    std::vector<size_t> order[2];  // places of the others, and of those that hung
    for (size_t i = 0; i < endpoints.size(); ++i) order[hung.contains(endpoints[i])].push_back(i);
    for (const std::vector<size_t>& places : order) {
        if (places.empty()) continue;
        const Duration patience = &places == order ? timeout : std::min(timeout, kHungTimeout);
        std::vector<std::string> some;
        for (const size_t place : places) some.push_back(endpoints[place]);
        std::vector<client::Reply> replies =
            client_of(some, cluster, patience).ask_each(request, interrupted);
        for (size_t i = 0; i < places.size(); ++i)
            answers[places[i]] = told_by(some[i], std::move(replies[i]), patience);
    }
    return answers;
}

Result<pb::Answer> ask_the_leader(const std::vector<std::string>& endpoints, const pb::Request& request,
                                  Duration timeout, std::optional<ClusterId> cluster,
                                  const std::function<bool()>& vain) {
    const Deadline patience(kUnansweredTime);
    std::optional<bool> in_vain;
    auto answer = client_of(endpoints, cluster, timeout).ask(request, [&] {
        if (!in_vain && patience.over()) in_vain = vain();
        return interrupted() || in_vain.value_or(false);
    });
    if (answer) remember_denial(*answer);
    return answer;
}

Result<MemberCall> MemberCall::open(const std::string& endpoint, std::optional<ClusterId> cluster,
                                    Duration timeout) {
    MemberCall call(client_of({endpoint}, cluster, timeout), endpoint, timeout);
    pb::Request request;
    request.mutable_status();
    auto there = call.ask(request);
    if (there) return call;
    if (there.error().code != Errc::unavailable) return there.error();
    return wrap_error(there.error(), Errc::unreachable, there.error().what, "raftctl status");
}

Result<pb::Answer> MemberCall::receive() {
    client::Reply reply = client_.wait(*call_, interrupted);
    const Errc code = reply.late && interrupted() ? Errc::failed : reply.code;
    MemberAnswer told = told_by(endpoint_, std::move(reply), timeout_);
    if (told.answer) return std::move(*told.answer);
    if (code == Errc::denied) return *denial;
    return error(code, told.reason,
                 endpoint_ + (told.other_cluster ? " is of another cluster: " : ": ") + told.failure);
}

Result<std::string> first_to_answer(const std::vector<std::string>& endpoints,
                                    std::optional<ClusterId> cluster, Duration timeout) {
    std::optional<Error> first;
    for (const Duration patience : {std::min(timeout, kFirstTry), timeout})
        for (const std::string& endpoint : endpoints) {
            auto there = MemberCall::open(endpoint, cluster, patience);
            if (there) return endpoint;
            if (!first) first = there.error();
            if (interrupted()) return *first;
        }
    return *first;
}

}  // namespace raftd::cli
