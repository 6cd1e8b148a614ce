#include "gateway/kafka/exchange.h"

#include "base/check.h"
#include "base/format.h"
#include "client/partitions.h"
#include "io/http.h"
#include "proto/requests.h"

namespace raftd::gateway::kafka {
namespace {

/// Members accept a request of 4 KiB from any client. Protobuf adds up to kLookupBytesPerName to each name.
constexpr size_t kLookupBytesMax = 4000, kLookupBytesPerName = 3;
/// A reader reserves memory for a fetch response, a tail's window, and one frame beyond that window.
constexpr uint64_t kReservedEntryBytesMin = 1u << 20;
/// With the small window, a batch of 4 MiB fits in the share that remains next to a greedy caller.
constexpr uint64_t kWindowBytes = 1u << 20, kSmallWindowBytes = 256u << 10;
constexpr size_t kCachedPoliciesMax = 32'768;  // about 2.5 MiB
/// The estimated memory of a ProducerState or a PartitionReader with its key and its share of a channel.
constexpr uint64_t kPartitionStateBytes = 512;
/// A TopicListing counts against the quota once it has more than kFreeListedPartitions.
constexpr uint64_t kListedPartitionBytes = 64, kFreeListedPartitions = 128;
/// A request up to this size may be received with an overdraft, which a larger one could occupy for too long.
constexpr uint64_t kOverdrawnRequestBytesMax = 2u << 20;

/// `found` is the response that contains `info`.
TopicListing::Partition to_partition(const pb::TopicInfo& info, const TopicConfig& config, const pb::Topics& found) {
    const bool is_empty = info.lsn_floor() >= info.end_lsn();
    return {.id = TopicId{info.id()},
            .end = Position{info.next_position()},
            .log_last = Lsn{found.last_lsn()},
            .position_floor = Position{is_empty ? info.next_position() : info.position_floor()},
            .lsn_floor = Lsn{info.lsn_floor()},
            .is_position_floor_exact = is_empty || info.is_position_floor_exact(),
            .bytes = info.bytes(),
            .config = config,
            .replication_factor = info.replication_factor(),
            .gapless_lsn = Lsn{found.gapless_lsn()},
            .policies_changed = found.policies_changed()};
}

}  // namespace

bool is_valid_topic_name(std::string_view name) { return name == kAllTopic || client::check_partitioned_name(name); }

std::optional<PartitionId> split_partition_name(std::string_view name) {
    const PartitionId partition = partition_of(name);
    return is_valid_topic_name(partition.first) ? std::optional(partition) : std::nullopt;
}

const TopicListing::Partition* TopicListing::find(const std::string& topic, int32_t index) const {
    const auto found = topics.find(topic);
    if (found == topics.end() || index < 0 || index >= std::ssize(found->second)) return nullptr;
    return &found->second[static_cast<size_t>(index)];
}

StoredConfig TopicListing::config_of(const std::string& topic) const {
    const auto found = configs.find(topic);
    StoredConfig config = found != configs.end() ? found->second : StoredConfig();
    if (const Partition* first = find(topic, 0)) config.replication_factor = first->replication_factor;
    return config;
}

std::optional<TopicConfig> TopicConfigCache::find(TopicId topic, const pb::GatewayLease& lease) {
    advance(lease.policies_changed());
    const auto found = configs_.find(topic);
    return found != configs_.end() ? std::optional(found->second) : std::nullopt;
}

void TopicConfigCache::remember(TopicId topic, const TopicConfig& config, uint64_t policies_changed) {
    advance(policies_changed);
    // A lookup that precedes the latest known change may have returned the old configuration.
    if (policies_changed < policies_changed_) return;
    if (configs_.size() >= kCachedPoliciesMax) clear();
    configs_[topic] = config;
}

void TopicConfigCache::advance(uint64_t policies_changed) {
    if (policies_changed > policies_changed_) clear();
    policies_changed_ = std::max(policies_changed_, policies_changed);
}

bool Client::reserve_download() {
    if (has_download) return true;
    window_bytes = usage.has_headroom(Resource::download_bytes) ? kWindowBytes : kSmallWindowBytes;
    const uint64_t entry_bytes = std::max({kReservedEntryBytesMin, limits.record_bytes_max, limits.batch_bytes_max});
    has_download = usage.acquire(Resource::download_bytes, kFetchBytesMax + window_bytes + entry_bytes);
    return has_download;
}

void Client::release_download() {
    search.reset();
    backlog.reset();
    usage.stop_waiting(Resource::download_bytes);
    if (!has_download) return;
    has_download = false;
    usage.set(Resource::download_bytes, 0);
}

bool Client::charge_state() {
    const uint64_t bytes =
        (producers.size() + readers.size()) * kPartitionStateBytes + read_topics.size() * 2 * kListedPartitionBytes;
    const uint64_t held = usage.held(Resource::kafka_state_bytes);
    if (bytes > held) return usage.try_add(Resource::kafka_state_bytes, bytes - held);
    usage.set(Resource::kafka_state_bytes, bytes);
    return true;
}

bool Exchange::may(Permission permission, Subject subject) const {
    if (subject.name() == kAllTopic) subject = {};
    return !backend.auth || (has_permission(client.permissions, permission, subject) &&
                             has_permission(backend.auth->self.permissions, permission));
}

int32_t Exchange::authorized(int32_t operations, Subject subject) const {
    const auto bits_if = [&](Permission permission, int32_t bits) { return may(permission, subject) ? bits : 0; };
    return operations & (bits_if(Permission::describe, kMayDescribe) |
                         bits_if(Permission::admin, kMayDelete | kMayAlter | kMayAlterConfigs) |
                         bits_if(Permission::read, kMayRead | kMayDescribeConfigs) |
                         bits_if(Permission::append, kMayWrite | kMayWriteIdempotently | kMayCreate));
}

pb::Request Exchange::on_behalf(pb::Request request) const {
    if (backend.auth) proto::set_caller(request, {.cluster = {}, .permissions = client.permissions, .name = caller()});
    return request;
}

void Exchange::set_request(std::string request) {
    CHECK(state_ == State::receiving);
    request_ = std::move(request);
    state_ = State::received;
}

bool Exchange::start() {
    CHECK(state_ == State::received);
    state_ = State::running;
    Codec codec = Codec::decoder(std::string_view(request_).substr(4));
    codec(header);
    if (codec.is_valid()) body_ = codec.remaining();
    return codec.is_valid();
}

void Exchange::await(Step step) {
    CHECK(state_ == State::running && !step_);
    step_ = std::move(step);
}

void Exchange::run(Instant now) {
    while (state_ == State::running && poll_step(now))
        if (!is_finished() && !has_time()) break;
    DCHECK(check_invariants());
}

/// Returns true if the step has completed.
bool Exchange::poll_step(Instant now) {
    wait_ = {};
    Step current = std::exchange(step_, nullptr);
    if (current(now)) return true;
    await(std::move(current));
    return false;
}

bool Exchange::check_invariants() const {
    CHECK_EQ(step_ != nullptr, state_ == State::running);
    CHECK_IMPLIES(!response_.empty(), is_finished());
    CHECK_IMPLIES(is_long_poll(), is_oldest_ && !is_pipelined_ && !outlives_client_);
    CHECK_IMPLIES(is_waiting_for_records(), state_ == State::running && std::ranges::is_sorted(wait_.topics));
    CHECK_IMPLIES(is_pipelined_, request_.empty() && request_charge_ == 0);
    CHECK_GE(usage_.held(Resource::upload_bytes), request_charge_ + decoded_charge_);
    return true;
}

void Exchange::mark_waiting_for(std::span<const TopicId> topics) {
    wait_.kind = Wait::Kind::records;
    wait_.topics = topics;
}

void Exchange::mark_pipelined() {
    CHECK(state_ == State::running);
    if (is_pipelined_) return;
    is_pipelined_ = true;
    release_request();
}

bool Exchange::has_time() {
    const Instant now = backend.clock.now();
    if (usage_.has_time(now)) return true;
    wake_at(now);
    return false;
}

void Exchange::query(const pb::Request& message, std::function<void(const QueryResult&)> then) {
    await([this, message, then = std::move(then), pending = std::shared_ptr<Query>()](Instant now) mutable {
        if (!pending) pending = std::make_shared<Query>(backend, caller(), message);
        if (usage_.held(Resource::lists) != 0) pending->skip_queue();  // other callers may be waiting to list

        const std::optional<QueryResult> result = pending->poll(now);
        wake_at(pending->deadline());
        if (result && message.has_change_settings()) services.configs.clear();  // the lease may lag by a second
        if (result) then(*result);
        return result.has_value();
    });
}

void Exchange::look_up(std::set<std::string> names, std::function<void(const Result<TopicListing>&)> then) {
    std::erase_if(names, [this](const std::string& name) {
        return !is_valid_topic_name(name) || (name != kAllTopic && !may(Permission::describe, name));
    });
    continue_look_up(std::move(names), {}, std::move(then));
}

/// Requests as many of `names` as fit in one request, and continues with the remaining names.
void Exchange::continue_look_up(std::set<std::string> names, TopicListing listing,
                                std::function<void(const Result<TopicListing>&)> then) {
    if (names.empty()) return then(std::move(listing));

    pb::Request message;
    pb::GetTopics& params = *message.mutable_get_topics();
    params.set_with_partitions(true);
    size_t bytes = 0;
    for (const std::string& name : names) {
        bytes += name.size() + kLookupBytesPerName;
        if (bytes > kLookupBytesMax) break;
        params.add_names(name);
    }

    std::string last = *params.names().rbegin();
    query(message, [this, names = std::move(names), listing = std::move(listing), then = std::move(then),
                    last = std::move(last)](const QueryResult& result) mutable {
        if (!result) return then(result.error());
        const pb::Topics& found = (*result)->topics();

        const Lsn log_last{found.last_lsn()};
        if (names.erase(std::string(kAllTopic)) != 0)
            listing.topics[std::string(kAllTopic)] = {{.end = as_position(log_last) + 1,
                                                       .log_last = log_last,
                                                       .position_floor = Position{found.first_lsn()},
                                                       .gapless_lsn = Lsn{found.gapless_lsn()},
                                                       .policies_changed = found.policies_changed()}};

        uint64_t listed_bytes = 0;
        for (const pb::TopicInfo& info : found.topics()) {
            const std::string topic = info.name().substr(0, info.name().find(':'));
            if (topic == info.name() && (info.has_settings() || info.has_policy()))
                listing.configs[topic] = StoredConfig::of(info);
            else if (info.has_settings() || listing.configs.contains(topic))
                listing.configs[topic].add_partition(info);

            std::vector<TopicListing::Partition>& partitions = listing.topics[topic];
            const TopicConfig config =
                partitions.empty() ? TopicConfig(info) : partitions[0].config.for_partition(info);
            partitions.push_back(to_partition(info, config, found));
            services.configs.remember(TopicId{info.id()}, config, found.policies_changed());

            listed_bytes += kListedPartitionBytes;
            for (const pb::TopicSettings::Text& text : info.settings().texts()) listed_bytes += text.SpaceUsedLong();
            backend.session.topics().remember(info.name(), TopicId{info.id()});
            if (found.more()) last = topic;
        }

        listing.partition_count += static_cast<uint64_t>(found.topics_size());
        if (listing.partition_count > kFreeListedPartitions && !charge_listing(listed_bytes))
            return then(error(Errc::unavailable,
                              "too many partitions are being looked up; raise memory_bytes_max in gateway.toml"));

        // The response covers the names up to `last`, whether or not their topics exist.
        names.erase(names.begin(), names.upper_bound(last));
        continue_look_up(std::move(names), std::move(listing), std::move(then));
    });
}

void Exchange::respond_with_results(size_t count, uint64_t bytes_max, std::function<void(size_t, Codec&)> encode) {
    await([=, this, bytes = std::string(), index = size_t{0}](Instant) mutable {
        Codec codec = Codec::encoder(bytes, header.body_version());
        if (bytes.empty()) {
            if (bytes_max > io::kSmallWriteBytes && !usage_.acquire(Resource::download_bytes, bytes_max)) return false;
            bytes.reserve(bytes_max);
            encode_header(bytes);
            codec.constant(0, kNoThrottling);
            codec.start_array(count);
        }

        while (index < count) {
            encode(index++, codec);
            if (!has_time()) return false;
        }

        codec.tagged_fields();
        patch_int32(bytes, 0, bytes.size() - 4);
        hold_response(0);  // the connection charges the response from now on
        finish();
        response_ = std::move(bytes);
        return true;
    });
}

void Exchange::finish() {
    CHECK(!is_finished());
    state_ = State::finished;
}

std::string Exchange::take_response() {
    CHECK(is_finished());
    return std::exchange(response_, {});
}

Codec Exchange::start_response(size_t bytes_expected) {
    CHECK(state_ == State::running);
    finish();
    response_.reserve(bytes_expected);
    encode_header(response_);
    return Codec::encoder(response_, header.body_version());
}

void Exchange::encode_header(std::string& response) const {
    Codec::encoder(response).constant(0, ResponseHeader{header.api_key, header.version, header.correlation_id});
}

void Exchange::log_rejection(std::string_view reason, const std::string& detail) {
    const std::string description =
        fmt::format("{} v{} from client `{:.100}`", api_name, header.version, header.client_id);
    backend.rejections.add(backend.clock.now(),
                           {reason, peer, backend.auth ? caller() : "", api_name.empty() ? "" : description, detail});
}

void Exchange::close_afterward(std::string_view reason, const std::string& detail) {
    log_rejection(reason, detail);
    close_afterward();
}

void Exchange::disconnect(std::string_view reason, const std::string& detail) {
    close_afterward(reason, detail);
    finish();
}

void Exchange::release_request() {
    body_ = {};
    request_ = std::string();
    request_.shrink_to_fit();
    usage_.set(Resource::upload_bytes, usage_.held(Resource::upload_bytes) - std::exchange(request_charge_, 0));
}

void Exchange::release_decoded() {
    release_request();
    decoded_charge_ = 0;
    set_buffer_bytes(0);
}

/// Returns true if the fixed cost of the connection covers buffers of `bytes`, so that a small batch does not wait
/// behind its caller's large uploads.
bool Exchange::is_buffer_covered(uint64_t bytes) const { return is_oldest_ && bytes <= io::kSmallReadBytes; }

bool Exchange::acquire_buffer(uint64_t bytes) {
    if (is_buffer_covered(buffer_bytes_ + bytes)) {
        usage_.stop_waiting(Resource::upload_bytes);
        return has_time();
    }

    if (!usage_.acquire(Resource::upload_bytes, bytes)) return false;
    if (has_time()) return true;
    usage_.set(Resource::upload_bytes, usage_.held(Resource::upload_bytes) - bytes);
    return false;
}

void Exchange::set_buffer_bytes(uint64_t bytes) {
    buffer_bytes_ = bytes;
    usage_.set(Resource::upload_bytes, request_charge_ + decoded_charge_ + (is_buffer_covered(bytes) ? 0 : bytes));
}

bool Exchange::charge_request(uint64_t bytes) {
    if (request_charge_ != 0) return true;
    // A caller's requests that are already complete need its overdraft more urgently.
    const bool may_overdraw = bytes <= kOverdrawnRequestBytesMax && usage_.held_by_caller(Resource::upload_bytes) == 0;
    if (!usage_.acquire(Resource::upload_bytes, bytes, may_overdraw)) return false;
    request_charge_ = bytes;
    return true;
}

bool Exchange::charge_decoded(uint64_t bytes) {
    if (!usage_.acquire(Resource::upload_bytes, bytes)) return false;
    decoded_charge_ = bytes;
    return true;
}

}  // namespace raftd::gateway::kafka
