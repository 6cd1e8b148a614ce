// Client: control requests to the leader, to one member, or to all of them at once.
#include <algorithm>

#include "client/client_parts.h"
#include "proto/control.pb.h"

namespace raftd::client {
namespace {
constexpr size_t kMembersAtOnce = 64;  // connections
constexpr Duration kGiveUpAsked = milliseconds(50);
}  // namespace

Result<LeaderAnswer> Client::Parts::ask(std::string request, const std::function<bool()>& give_up, bool any) {
    const auto scope = use.enter();
    LeaderCall& call = session.question();
    call.take_lost();
    call.ask(std::move(request), any);
    std::optional<LeaderAnswer> answer;
    const std::function<bool()>& always = session.options().give_up;
    auto ends = [&] { return (give_up && give_up()) || (always && always()); };
    Instant until = now() + session.options().timeout;
    while (!answer && !session.links().hopeless() && now() < until && !ends())
        pump_until(kGiveUpAsked, [&] { return (answer = call.take()).has_value(); });
    if (answer && answer->error && !any) return *answer->error;
    if (answer) return std::move(*answer);
    std::shared_ptr<const Error> why = call.why();
    call.drop();
    if (call.is_in_doubt())
        return error(Errc::unknown, "the change may have taken effect: " +
                                        (why ? why->what : std::string("the leader did not respond")));
    if (auto hopeless = session.links().hopeless()) return *hopeless;
    if (!session.links().any_ready()) return session.links().failure(Errc::unreachable);
    return why ? *why : error(Errc::unavailable, "no leader answered");
}

Result<pb::Answer> Client::ask(const pb::Request& request, const std::function<bool()>& give_up) {
    TRY(answer, parts_->ask(request.SerializeAsString(), give_up, true));
    return *answer.whole;
}

MemberCall& Client::call(const std::string& endpoint) {
    const auto scope = parts_->use.enter();
    return parts_->session.call(endpoint);
}

Reply Client::wait(MemberCall& call, const std::function<bool()>& give_up) {
    const auto scope = parts_->use.enter();
    const Instant until = now() + parts_->session.options().timeout;
    while (!call.ready() && now() < until && !(give_up && give_up()))
        parts_->pump_until(std::min(kGiveUpAsked, until - now()), [&] { return call.ready(); });
    return call.take();
}

std::vector<Reply> Client::ask_each(const pb::Request& request, const std::function<bool()>& give_up) {
    const auto scope = parts_->use.enter();
    struct Asked {
        MemberCall* call;
        Reply* answer;
        Instant until;
    };
    Session& session = parts_->session;
    const SessionOptions& options = session.options();
    std::vector<Reply> answers(options.endpoints.size());
    std::vector<Asked> asked;
    for (size_t next = 0; next < answers.size() || !asked.empty();) {
        for (; next < answers.size() && asked.size() < kMembersAtOnce; ++next) {
            asked.push_back(
                {&session.call(options.endpoints[next]), &answers[next], now() + options.timeout});
            asked.back().call->send(request);
        }
        const bool ends = give_up && give_up();
        const Duration left = ends ? Duration{} : asked.front().until - now();
        parts_->pump_until(std::min(left, kGiveUpAsked), [&] {
            return std::any_of(asked.begin(), asked.end(),
                               [](const Asked& one) { return one.call->ready(); });
        });
        std::erase_if(asked, [&](const Asked& one) {
            if (!ends && !one.call->ready() && now() < one.until) return false;
            *one.answer = one.call->take();
            session.close(*one.call);
            return true;
        });
    }
    return answers;
}

}  // namespace raftd::client
