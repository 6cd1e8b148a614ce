#include "client/session/topic_resolver.h"

#include <algorithm>

#include "base/bare_name.h"
#include "proto/control.pb.h"
#include "proto/requests.h"

namespace raftd::client {
namespace {

/// Members accept a request of 4 KiB from any client and with any settings.
constexpr size_t kLookupNameBytesMax = 4000, kEncodedNameOverheadBytes = 3;
constexpr uint64_t kCacheEntryBytes = 100;  // estimated, without the name
constexpr Duration kUnpartitionedTime = seconds(1);

bool is_abandoned(const std::shared_ptr<TopicLookup>& lookup) { return lookup.use_count() == 1; }

bool can_share_request(const TopicLookup& a, const TopicLookup& b) {
    if (a.needs_own_request || b.needs_own_request) return false;
    return a.may_create == b.may_create && a.caller == b.caller;
}

}  // namespace

Error wrong_topic_id_error(std::string_view name, TopicId expected) {
    return error(Errc::not_found, Reason::no_topic,
                 "topic " + std::string(name) + " does not have the ID " + std::to_string(raw(expected)) +
                     ": the topic with that ID was deleted, or the ID belongs to another topic",
                 "raftctl topic list -o json");
}

TopicId TopicResolver::find_cached(const Scope& topic, Instant now) const {
    const auto found = ids_.find(topic.name());
    if (found == ids_.end()) return kNoTopic;
    return !is_bare_name(topic) || now < found->second.unpartitioned_until ? found->second.id : kNoTopic;
}

std::shared_ptr<const TopicLookup> TopicResolver::look_up(const std::string& charged_to, Scope topic, bool may_create,
                                                          std::optional<Principal> caller) {
    auto lookup = std::make_shared<TopicLookup>(
        TopicLookup{charged_to, std::move(topic), may_create, kNoTopic, nullptr, std::move(caller)});
    if (const Result<void> valid = check_topic_name(lookup->topic.name()); !valid) {
        lookup->error = std::make_shared<const Error>(valid.error());
        return lookup;
    }

    waiting_[charged_to].push_back(lookup);
    --lookups_until_pruning_;
    if (lookups_until_pruning_ == 0) prune();
    return lookup;
}

/// Removes the abandoned lookups of all callers, which would otherwise pile up while the leader is unavailable. The
/// next pruning is due when as many lookups have been added as remain, so the cost per lookup is constant.
void TopicResolver::prune() {
    lookups_until_pruning_ = 1;
    for (auto& [caller, line] : waiting_) {
        std::erase_if(line, is_abandoned);
        lookups_until_pruning_ += line.size();
    }
    std::erase_if(waiting_, [](const auto& entry) { return entry.second.empty(); });
}

void TopicResolver::remember(const std::string& name, TopicId id) {
    if (cached_bytes_ >= options_.topic_cache_bytes) {
        ids_.clear();
        cached_bytes_ = 0;
    }
    const auto [entry, is_new] = ids_.try_emplace(name);
    if (is_new) cached_bytes_ += kCacheEntryBytes + name.size();
    if (entry->second.id != id) entry->second = {id};

    // A partition shows at once that its topic has several.
    if (!name.ends_with(":1")) return;
    if (const auto base = ids_.find(std::string(base_name_of(name))); base != ids_.end())
        base->second.unpartitioned_until = kDistantPast;
}

void TopicResolver::forget(const Scope& topic, TopicId id) {
    const auto found = ids_.find(topic.name());
    if (found == ids_.end() || found->second.id != id) return;
    ids_.erase(found);
    cached_bytes_ -= kCacheEntryBytes + topic.name().size();
}

void TopicResolver::run(Instant now) {
    if (!sent_.empty() && std::ranges::all_of(sent_, is_abandoned)) {
        sent_.clear();
        call_.cancel();
    }

    if (must_yield(now)) {
        // A lookup that may create an existing topic succeeds unless it shares a request with a new topic.
        for (const auto& lookup : sent_) lookup->needs_own_request = true;
        put_back(std::exchange(sent_, {}));
        call_.cancel();
    }

    if (sent_.empty() && !waiting_.empty()) start_request();
    call_.run(now);
}

/// Returns true if a creation that a disk has refused is due for another attempt while another caller waits. The
/// refusals can last for hours, during which existing topics can still be looked up.
bool TopicResolver::must_yield(Instant now) const {
    const std::shared_ptr<const Error> cause = last_error();
    if (!cause || call_.is_in_flight() || now < call_.deadline()) return false;
    if (cause->reason != Reason::disk_full && cause->reason != Reason::disk_failed) return false;
    const auto is_other_line = [this](const auto& line) { return line.first != last_served_; };
    const auto is_other_lookup = [this](const auto& lookup) { return lookup->charged_to != last_served_; };
    return std::ranges::any_of(waiting_, is_other_line) || std::ranges::any_of(sent_, is_other_lookup);
}

/// Returns `lookups` to the fronts of their callers' lines.
void TopicResolver::put_back(const Lookups& lookups) {
    for (auto lookup = lookups.rbegin(); lookup != lookups.rend(); ++lookup)
        waiting_[(*lookup)->charged_to].push_front(*lookup);
}

/// Moves lookups from the front of `line` to `sent_`, as long as they fit into the same request. The order matters,
/// because an earlier lookup may create the topic that a later one expects.
void TopicResolver::take_lookups(Lookups& line, RequestNames& request) {
    for (; !line.empty(); line.pop_front()) {
        const std::shared_ptr<TopicLookup>& lookup = line.front();
        if (is_abandoned(lookup)) continue;
        if (!sent_.empty() && !can_share_request(*sent_.front(), *lookup)) return;

        const size_t bytes =
            request.names.contains(lookup->topic.name()) ? 0 : lookup->topic.name().size() + kEncodedNameOverheadBytes;
        if (request.bytes + bytes > kLookupNameBytesMax) return;

        request.bytes += bytes;
        request.names.insert(lookup->topic.name());
        sent_.push_back(lookup);
    }
}

/// Sends the oldest lookups of the next caller, together with those of other callers that fit into the same request.
void TopicResolver::start_request() {
    RequestNames selected;
    // The callers take turns, so begin after the one that came first in the last request.
    auto line = waiting_.upper_bound(last_served_);
    for (size_t lines_left = waiting_.size(); lines_left != 0; --lines_left) {
        if (line == waiting_.end()) line = waiting_.begin();
        take_lookups(line->second, selected);
        line = line->second.empty() ? waiting_.erase(line) : std::next(line);
    }
    if (sent_.empty()) return;

    last_served_ = sent_.front()->charged_to;
    pb::Request request;
    auto& requested = sent_.front()->may_create ? *request.mutable_create_topics()->mutable_names()
                                                : *request.mutable_get_topics()->mutable_names();
    for (std::string_view name : selected.names) requested.Add(std::string(name));
    if (sent_.front()->caller) proto::set_caller(request, *sent_.front()->caller);
    call_.start(request.SerializeAsString());
}

bool TopicResolver::on_frame(const io::Frame& frame, Instant now) {
    if (!call_.on_frame(frame, now)) return false;
    if (const auto response = call_.take_response()) on_response(*response, now);
    return true;
}

/// Completes `lookup` with the topic that the leader has found, unless its name is ambiguous.
void TopicResolver::complete(TopicLookup& lookup, const pb::TopicInfo& info, Instant now) {
    remember(info.name(), TopicId{info.id()});
    ids_.at(info.name()).unpartitioned_until = info.has_partitions() ? kDistantPast : now + kUnpartitionedTime;

    if (const Result<void> allowed = check_bare_name(lookup.topic, info.has_partitions()); !allowed) {
        lookup.error = std::make_shared<const Error>(allowed.error());
        return;
    }
    lookup.id = TopicId{info.id()};
    lookup.info = std::make_shared<const pb::TopicInfo>(info);
}

/// Completes each lookup of the request with its topic or an error, or queues the lookups again if the response does
/// not settle them.
void TopicResolver::on_response(const LeaderResponse& response, Instant now) {
    const auto sent = std::exchange(sent_, {});

    // The appends need a definite answer, which another request gets.
    if (response.error && response.error->code == Errc::unknown) return put_back(sent);

    const bool may_concern_one_topic =
        response.error && (response.error->reason == Reason::topic_limit || response.error->code == Errc::bad_input ||
                           response.error->code == Errc::denied);
    if (may_concern_one_topic && sent.size() > 1) {
        // Creation is atomic, but some of these topics may exist, or may fit, be permitted and have acceptable names.
        for (const auto& lookup : sent) lookup->needs_own_request = true;
        return put_back(sent);
    }

    const pb::Topics& found = response.message->topics();
    std::map<std::string_view, const pb::TopicInfo*> infos;
    for (const pb::TopicInfo& topic : found.topics()) infos[topic.name()] = &topic;

    std::string_view first_missing;  // in request order, which is the name that `closest` refers to
    for (const auto& lookup : sent)
        if (!infos.contains(lookup->topic.name()) && (first_missing.empty() || lookup->topic.name() < first_missing))
            first_missing = lookup->topic.name();

    for (const auto& lookup : sent) {
        if (const auto info = infos.find(lookup->topic.name()); info != infos.end() && info->second->id() != 0) {
            complete(*lookup, *info->second, now);
            continue;
        }

        const std::string_view closest = lookup->topic.name() == first_missing ? std::string_view(found.closest()) : "";
        lookup->error =
            std::make_shared<const Error>(response.error.value_or(no_topic_error(lookup->topic.name(), closest)));
        if (!response.error) forget(lookup->topic, find_cached(lookup->topic.as_partition()));
    }
}

}  // namespace raftd::client
