// The simulated HTTP clients, which follow docs/reference/http.md. Each has one request in flight, and moves to the
// next gateway after an error.
#include "sim/actors/key_requests.h"
#include "sim/gateways/client.h"

namespace raftd::sim {
namespace {

/// Returns the query parameters for the producer that `opened` describes.
std::string producer_query(const fakes::FakeResponse& opened) {
    return fmt::format("producer={}&key={}&epoch={}", opened.value("id"), opened.value("key"), opened.value("epoch"));
}

class HttpClient : public GatewayClient {
public:
    using GatewayClient::GatewayClient;

protected:
    /// Calls send(), or does nothing if the client has no work.
    virtual void send_next() = 0;
    /// Handles the data of a response that is still arriving.
    virtual void on_data(GatewayConnection&) {}
    /// Handles the end of a request, whose status is 0 if there is no complete response. Returns false after an error.
    virtual bool on_response(const fakes::FakeResponse& response) = 0;

    void reset() override {
        if (connection_) context_.fleet.close(*std::exchange(connection_, nullptr));
    }
    void send(std::string method, std::string target, std::string body = {}, io::HttpHeaders headers = {}) {
        if (gateway_.empty()) gateway_ = bootstrap_gateway();
        if (trace_.enabled) trace(fmt::format("sends {} {} {:.20} to {}", method, target, body, gateway_));
        connection_ = connect(gateway_);

        io::HttpRequest& request = connection_->request.emplace();
        request.method = std::move(method);
        request.target = std::move(target);
        request.headers = {{"host", "localhost:7301"}, {"content-length", std::to_string(body.size())}};
        request.headers.insert(request.headers.end(), headers.begin(), headers.end());
        secret_ = token();
        if (!secret_.empty()) request.headers.emplace_back("authorization", "Bearer " + secret_);
        request.body_bytes = body.size();

        context_.fleet.send(*connection_, std::move(body));
        sent_at_ = now();
        deadline_ = now() + request_timeout_;
    }

    std::string secret_;  // of the latest request
    Instant deadline_{};

private:
    void run() final {
        if (!connection_) {
            if (now() >= send_at_) send_next();
            return;
        }

        on_data(*connection_);
        if (!connection_->is_closed_by_gateway && now() < deadline_) return;

        fakes::FakeResponse response;
        if (connection_->is_closed_by_gateway && connection_->response.ended) {
            response = connection_->response;
            response.body = connection_->received;
        }

        if (response.status == 200) checker_.on_token_used(secret_, connection_->gateway, sent_at_, true);
        if (response.status == 401) on_token_refused(secret_, connection_->gateway, sent_at_);

        HttpClient::reset();
        send_at_ = now() + random_time({}, milliseconds(800));
        if (on_response(response)) return;
        on_error(fmt::format("status {} from {} {}", response.status, gateway_, response.value("message")));
        gateway_.clear();
    }

    std::string gateway_;
    std::shared_ptr<GatewayConnection> connection_;
    Instant sent_at_{}, send_at_{};
};

class HttpAppender final : public HttpClient {
public:
    HttpAppender(ClientContext& context, uint32_t number, std::string topic, bool is_sequenced)
        : HttpClient(context, number, "appender"), topic_(std::move(topic)), is_sequenced_(is_sequenced) {
        on_progress("append", {});
    }

private:
    void reset() override {
        HttpClient::reset();
        producer_.clear();
        value_.clear();
    }

    void send_next() override {
        if (is_sequenced_ && producer_.empty()) return send("POST", "/v1/producers");
        if (value_.empty()) value_ = create_record(true);
        std::string target = "/v1/records?topic=" + topic_;
        if (is_sequenced_) target += fmt::format("&{}&sequence={}", producer_, sequence_);
        send("POST", target, value_);
    }

    bool on_response(const fakes::FakeResponse& response) override {
        const int status = response.status;
        if (value_.empty()) {
            if (status != 200) return false;
            producer_ = producer_query(response);
            sequence_ = 1;
            return true;
        }

        if (status == 200) {
            const std::string position = response.value("first_position");  // a repeated batch may lack its position
            checker_.on_acked(topic_, std::atoll(position.c_str()) - 1, {value_});
            on_progress("append", checker_.created_at(value_));
            coverage_.hit(CoveragePoint::http_append_repeated, response.value("repeated") == "true");
            ++sequence_;
            value_.clear();
        } else if (!is_sequenced_) {
            // A batch without a sequence number cannot be retried safely. Any error other than a missing response or
            // status 424, which both leave the outcome unknown, promises that the record is not stored.
            if (status != 0 && status != 424) checker_.on_refused(value_);
            value_.clear();
        } else if (status == 404 || status == 409 || status == 410) {  // the topic or the producer is gone
            reset();
        }
        return status == 200;
    }

    const std::string topic_;
    const bool is_sequenced_;
    std::string producer_;  // the query parameters of the open producer
    uint64_t sequence_ = 0;
    std::string value_;  // the record that is being appended
};

/// Sends one append for each of its lanes in a POST /v1/appends, and repeats those that have no final result.
class HttpListAppender final : public HttpClient {
public:
    HttpListAppender(ClientContext& context, uint32_t number, std::string kept_topic, std::string recreated_topic)
        : HttpClient(context, number, "lister"),
          lanes_{{.topic = kept_topic},
                 {.topic = std::move(recreated_topic)},
                 {.topic = "ledger", .next_position = 1},
                 {.topic = std::move(kept_topic), .is_sequenced = false}} {
        for (const Lane& lane : lanes_) on_progress(lane.activity(), {});
    }

private:
    struct Lane {
        std::string topic;
        bool is_sequenced = true;
        int64_t next_position = 0;  // as far as the client knows; 0 if the lane's appends have no condition
        std::string producer = {};  // the query parameters of the open producer
        uint64_t sequence = 0;
        std::string value = {}, condition = {};  // of the append in progress
        bool is_invalid = false;                 // That append must fail.
        bool is_lost = false;                    // An attempt may have stored that append without reporting it.

        std::string activity() const {
            return fmt::format("append {} to {}", is_sequenced ? "once" : "plainly", topic);
        }
        bool needs_producer() const { return is_sequenced && producer.empty(); }
    };

    void reset() override {
        HttpClient::reset();
        for (Lane& lane : lanes_) lane.producer = lane.value = "";
    }

    void send_next() override {
        if (std::ranges::any_of(lanes_, &Lane::needs_producer)) return send("POST", "/v1/producers");

        // The lanes change places, so that an outcome that is reported for the wrong item is detected.
        std::swap(lanes_.front(), lanes_[random_.below(lanes_.size())]);
        std::string body;
        for (Lane& lane : lanes_) {
            if (lane.value.empty()) start_append(lane);
            body += fmt::format("{} topic={}{}", lane.value.size(), lane.topic, lane.condition);
            if (lane.is_sequenced) body += fmt::format("&{}&sequence={}", lane.producer, lane.sequence);
            body.append("\n").append(lane.value);
        }
        send("POST", "/v1/appends", std::move(body));
    }

    void start_append(Lane& lane) {
        lane.value = create_record(lane.is_sequenced);
        lane.is_lost = false;
        lane.is_invalid = random_.chance(0.1);
        lane.condition = lane.is_invalid ? "&misspelled" : "";
        if (lane.next_position != 0)
            lane.condition = fmt::format("&expect_position={}", lane.is_invalid ? 1'000'000 : lane.next_position);
        if (lane.is_invalid) checker_.on_refused(lane.value);
    }

    bool on_response(const fakes::FakeResponse& response) override {
        if (const auto lane = std::ranges::find_if(lanes_, &Lane::needs_producer); lane != lanes_.end()) {
            if (response.status != 200) return false;
            lane->producer = producer_query(response);
            lane->sequence = 1;
            return true;
        }

        bool is_gateway_working = true;
        for (size_t index = 0; index < lanes_.size(); ++index) {
            const fakes::FakeResponse result = response.status == 200 ? find_result(response, index + 1) : response;
            on_result(lanes_[index], result);
            is_gateway_working &= result.status != 0 && result.status != 401 && result.status < 424;
        }
        return is_gateway_working;
    }

    fakes::FakeResponse find_result(const fakes::FakeResponse& response, size_t number) const {
        fakes::FakeResponse result;
        const size_t start = response.body.find(fmt::format("{{\"item\":{},", number));
        if (start == std::string::npos) {
            checker_.fail(GatewayCheck::protocol, "{} got no result for item {}", name_, number);
            return result;
        }

        result.body = response.body.substr(start, response.body.find("{\"item\":", start + 1) - start);
        result.status = std::stoi(result.value("status"));
        return result;
    }

    void on_result(Lane& lane, const fakes::FakeResponse& result) {
        const int status = result.status;
        if (status == 200) return on_committed(lane, result);
        // A member rejects an append whose frame the network has corrupted.
        if (status == 400 && !lane.is_invalid && network_.stats.corrupted == 0)
            checker_.fail(GatewayCheck::protocol, "the valid append {} failed: {}", lane.value, result.body);

        // An append with a sequence number is repeated until its result is final.
        const bool is_stale = status == 404 || status == 409;  // The topic or the producer is gone.
        const bool is_final = is_stale || status == 400 || status == 412 || !lane.is_sequenced;
        lane.is_lost |= status == 0 || status == 424 || status == 502 || status == 504;
        if (!is_final) return;

        // A refusal says nothing about a lost attempt, which may still use the sequence number.
        if (!lane.is_lost) checker_.on_refused(lane.value);
        if (lane.is_lost || is_stale) lane.producer.clear();
        if (status == 412) lane.next_position = std::stoll(result.value("next_position"));
        lane.value.clear();
    }

    void on_committed(Lane& lane, const fakes::FakeResponse& result) {
        // A repeated batch may lack its position.
        checker_.on_acked(lane.topic, std::atoll(result.value("first_position").c_str()) - 1, {lane.value});
        if (lane.next_position != 0) {
            checker_.on_acked(lane.topic, lane.next_position - 1, {lane.value});
            ++lane.next_position;
        }

        on_progress(lane.activity(), checker_.created_at(lane.value));
        coverage_.hit(CoveragePoint::http_append_repeated, result.value("repeated") == "true");
        ++lane.sequence;
        lane.value.clear();
    }

    std::vector<Lane> lanes_;
};

/// Uploads lines for several topics, and checks the number of committed records that the gateway reports.
class HttpUploader final : public HttpClient {
public:
    HttpUploader(ClientContext& context, uint32_t number, std::vector<std::string> topics)
        : HttpClient(context, number, "uploader"), topics_(std::move(topics)) {
        on_progress("upload", {});
    }

private:
    struct Line {
        std::string topic, value;
    };

    void reset() override {
        HttpClient::reset();
        resolve_target_.clear();
    }

    void send_next() override {
        if (!resolve_target_.empty()) return send("GET", resolve_target_);

        // Consecutive lines for one topic share a batch, so only the long uploads need several joined appends.
        lines_.clear();
        std::string body;
        for (uint64_t count = random_.between(2, random_.chance(0.1) ? 250 : 6); count > 0; --count) {
            const Line line{topics_[random_.below(topics_.size())], checker_.create_record(number_, true, 0)};
            if (!lines_.empty()) checker_.on_follows(line.value, lines_.back().value);
            body += fmt::format("{{\"topic\":\"{}\",\"data\":\"{}\"}}\n", line.topic, line.value);
            lines_.push_back(line);
        }
        send("POST", "/v1/records?format=jsonl", std::move(body));
    }

    bool on_response(const fakes::FakeResponse& response) override {
        const auto number = [&](const char* name) { return std::strtoull(response.value(name).c_str(), nullptr, 10); };
        const int status = response.status;
        if (!resolve_target_.empty()) {
            resolve_target_.clear();
            if (status == 200 && response.value("outcome") != "forgotten") check_prefix(number("committed"), 0);
        } else if (status == 200) {
            check_prefix(lines_.size(), 0);
            on_progress("upload", checker_.created_at(lines_.front().value));
        } else if (status != 0) {
            check_prefix(number("committed"), number("unknown"));
            if (status == 424) resolve_target_ = response.value("resolve").substr(sizeof "GET");
        }
        return status == 200;
    }

    void check_prefix(uint64_t committed, uint64_t unknown) {
        for (size_t i = 0; i < lines_.size(); ++i) {
            if (i < committed) checker_.on_acked(lines_[i].topic, -1, {lines_[i].value});
            if (i >= committed + unknown) checker_.on_refused(lines_[i].value);
        }
    }

    const std::vector<std::string> topics_;
    std::vector<Line> lines_;     // of the latest upload
    std::string resolve_target_;  // set after status 424
};

class HttpReader final : public HttpClient {
public:
    HttpReader(ClientContext& context, uint32_t number, std::string topic)
        : HttpClient(context, number, "reader"), name_of_topic_(std::move(topic)) {
        on_progress("read", {});
    }

private:
    void send_next() override {
        if (!has_topic_id_) topic_ = kNoTopic;
        const std::string start = has_topic_id_ ? fmt::format("{}&topic_id={}", next_offset_ + 1, topic_) : "first";
        send("GET", fmt::format("/v1/records?topic={}&follow=true&from={}", name_of_topic_, start));
    }

    void on_data(GatewayConnection& connection) override {
        if (connection.response.status != 200) return;
        while (true) {
            const size_t end = connection.received.find('\n');
            if (end == std::string::npos) break;
            fakes::FakeResponse line;
            line.body = connection.received.substr(0, end);
            connection.received.erase(0, end + 1);

            if (line.value("position").empty()) continue;
            on_record(std::stoll(line.value("position")) - 1, line.value("data"));
            checker_.on_token_used(secret_, connection.gateway, checker_.created_at(line.value("data")), true);
            has_topic_id_ = connection.response.header("Raftd-Topic-Id") == std::to_string(raw(topic_));
            deadline_ = now() + request_timeout_;
        }
    }

    void on_record(int64_t offset, const std::string& value) {
        const TopicId previous = std::exchange(topic_, checker_.on_read(name_of_topic_, offset, value, topic_));
        if (previous != kNoTopic && previous != topic_)
            checker_.fail(GatewayCheck::recreated_topic, "{} continued in a newer topic {}", name_, name_of_topic_);
        // Offsets must be consecutive. A read from the first record may start after the trimmed ones.
        if (previous != kNoTopic ? offset != next_offset_ : !checker_.is_trimmed(topic_, offset - 1))
            checker_.fail(GatewayCheck::skipped_record, "{} skipped to offset {} of {}", name_, offset, name_of_topic_);

        next_offset_ = offset + 1;
        on_progress("read", checker_.created_at(value));
    }

    bool on_response(const fakes::FakeResponse& response) override {
        if (response.status == 404 || response.status == 409 || response.status == 410) has_topic_id_ = false;
        return false;
    }

    const std::string name_of_topic_;
    TopicId topic_ = kNoTopic;  // of the last record
    bool has_topic_id_ = false;
    int64_t next_offset_ = 0;
};

/// Appends with key conditions and IDs, and reads by key. Repeats an append with an ID until its outcome is known.
class HttpKeyClient final : public HttpClient {
public:
    HttpKeyClient(ClientContext& context, uint32_t number, KeyRequests& requests, bool is_limited)
        : HttpClient(context, number, "keys"), requests_(requests), is_limited_(is_limited) {
        on_progress("use keys", {});
    }

private:
    void reset() override {
        HttpClient::reset();
        attempt_ = nullptr;
    }

    void send_next() override {
        began_at_ = now();
        if (attempt_ == nullptr && random_.chance(0.25)) return send_read();

        const KeyedAppend& append = attempt_ != nullptr ? attempt_->append : requests_.next_append(random_);
        read_.reset();
        attempt_ = &requests_.checker().on_sent(append, is_limited_ ? find_limited_access(append) : KeyedAccess{});
        io::HttpHeaders headers;
        if (!append.id.empty())
            headers.emplace_back("idempotency-key", random_.chance(0.5) ? append.id : '"' + append.id + '"');

        // Both forms must give an append the same stored ID as the native clients do.
        if (const std::optional<std::string> query = find_query(append); query && random_.chance(0.7))
            return send("POST", "/v1/records?" + *query, append.records[0].is_tombstone ? "" : append.value(), headers);
        send("POST", "/v1/records?format=jsonl&atomic", to_lines(append), headers);
    }

    /// Returns the parameters that describe `append`, if it has one record and no condition on another key.
    static std::optional<std::string> find_query(const KeyedAppend& append) {
        if (append.records.size() > 1) return std::nullopt;
        const KeyedAppend::Record& record = append.records[0];
        std::string query = fmt::format("record_key={}&header={}={}", record.key, kSerialHeader, append.serial);
        if (!record.topic.empty()) query += "&topic=" + record.topic;
        if (record.is_tombstone) query += "&tombstone";

        for (const KeyedAppend::Condition& condition : append.conditions) {
            if (condition.topic != record.topic || condition.key != record.key) return std::nullopt;
            query += fmt::format("&expect_key_lsn={}", condition.version);
        }
        return query;
    }

    static std::string to_lines(const KeyedAppend& append) {
        std::string body;
        for (const KeyedAppend::Condition& condition : append.conditions)
            body += fmt::format("{{\"topic\":\"{}\",\"key\":\"{}\",\"expect_key_lsn\":{}}}\n", condition.topic,
                                condition.key, condition.version);

        for (const KeyedAppend::Record& record : append.records) {
            body += fmt::format(R"({{"key":"{}",)", record.key);
            if (!record.topic.empty()) body += fmt::format(R"("topic":"{}",)", record.topic);
            if (&record == append.records.data())
                body += fmt::format(R"("headers":[{{"name":"{}","value":"{}"}}],)", kSerialHeader, append.serial);
            body += record.is_tombstone ? "\"tombstone\":true}\n" : fmt::format("\"data\":\"{}\"}}\n", append.value());
        }
        return body;
    }

    void send_read() {
        KeyReadRequest request = requests_.next_read(random_);
        request.is_linearizable = true;
        request.to = KeyReadRequest{}.to;
        if (request.from.number()) request.from = Location::first();

        const std::optional<uint64_t> count = request.from.count();
        send("GET", fmt::format("/v1/records?topic={}&record_key={}&{}", request.scope, *request.key,
                                count ? fmt::format("last={}", *count) : "from=first"));
        read_.emplace(requests_.checker().history(), coverage_, std::move(request), host());
    }

    bool on_response(const fakes::FakeResponse& response) override {
        if (!read_) return on_append_response(response);
        if (response.status == 400) checker_.fail(GatewayCheck::protocol, "a valid read failed: {}", response.body);
        if (response.status != 200) return false;
        if (is_limited_ && !may_limited_read(read_->request().scope))
            fail_run("K6: {} has read a key in the hidden `{}`", name_, read_->request().scope);

        // The response does not say which losses the gateway has accepted.
        constexpr std::string_view kField = "\"lsn\":";
        const std::string& body = response.body;
        for (size_t at = body.find(kField); at != body.npos; at = body.find(kField, at + 1))
            read_->on_record(Lsn{std::strtoull(&body[at + kField.size()], nullptr, 10)}, false, Lsn{UINT64_MAX});
        read_->on_complete(Lsn{UINT64_MAX});
        return true;
    }

    bool on_append_response(const fakes::FakeResponse& response) {
        const KeyedAnswer answer = to_answer(response);
        const KeyedAppend& append = attempt_->append;
        requests_.checker().on_answer(*attempt_, answer);
        if (response.status == 424 && !append.id.empty())
            checker_.fail(GatewayCheck::protocol, "an append with an ID is not safe to repeat: {}", response.body);
        coverage_.hit(CoveragePoint::key_through_gateway, response.status == 200 && append.is_checked());

        // A refusal that only the leader can have decided also shows that the gateway works.
        const bool is_decided = response.status == 200 || answer.error.reason != Reason::none;
        if (is_decided) on_progress("use keys", began_at_);
        if (answer.outcome != Outcome::unknown || append.id.empty()) attempt_ = nullptr;
        return is_decided;
    }

    static KeyedAnswer to_answer(const fakes::FakeResponse& response) {
        const auto number = [&](const char* name) { return std::strtoull(response.value(name).c_str(), nullptr, 10); };
        const int status = response.status;
        const bool is_unknown = status == 0 || status == 424 || status == 502 || status == 504;
        if (is_unknown) return {};
        if (status == 200)
            return {Outcome::committed,       response.value("repeated") == "true",
                    Lsn{number("first_lsn")}, Position{number("first_position")},
                    Term{number("term")},     number("timestamp_ms")};

        KeyedAnswer answer{.outcome = Outcome::refused, .version = Lsn{number("key_lsn")}};
        answer.error.message = response.body;
        const std::string code = response.value("code");
        if (status == 400) answer.error.code = Errc::bad_input;
        if (status == 412) answer.error.reason = Reason::key_changed;
        if (code == "id_reused") answer.error.reason = Reason::id_reused;
        if (code == "indexing") answer.error.reason = Reason::indexing;
        if (code == "topic_compacted") answer.error.reason = Reason::topic_compacted;
        return answer;
    }

    KeyRequests& requests_;
    const bool is_limited_;
    KeyChecker::Attempt* attempt_ = nullptr;  // the one in flight, or the one to repeat
    std::optional<KeyRead> read_;
    Instant began_at_{};
};

}  // namespace

std::unique_ptr<GatewayClient> make_http_key_client(ClientContext& context, uint32_t number, KeyRequests& requests,
                                                    bool is_limited) {
    return std::make_unique<HttpKeyClient>(context, number, requests, is_limited);
}

std::unique_ptr<GatewayClient> make_http_appender(ClientContext& context, uint32_t number, std::string topic,
                                                  bool is_sequenced) {
    return std::make_unique<HttpAppender>(context, number, std::move(topic), is_sequenced);
}

std::unique_ptr<GatewayClient> make_http_list_appender(ClientContext& context, uint32_t number, std::string kept_topic,
                                                       std::string recreated_topic) {
    return std::make_unique<HttpListAppender>(context, number, std::move(kept_topic), std::move(recreated_topic));
}

std::unique_ptr<GatewayClient> make_http_uploader(ClientContext& context, uint32_t number,
                                                  std::vector<std::string> topics) {
    return std::make_unique<HttpUploader>(context, number, std::move(topics));
}

std::unique_ptr<GatewayClient> make_http_reader(ClientContext& context, uint32_t number, std::string topic) {
    return std::make_unique<HttpReader>(context, number, std::move(topic));
}

}  // namespace raftd::sim
