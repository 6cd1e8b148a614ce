// The simulated HTTP clients, which follow docs/reference/http.md. Each has one request in flight, and moves to the
// next gateway after an error.
#include "sim/gateways/client.h"

namespace raftd::sim {
namespace {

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
    void send(std::string method, std::string target, std::string body = {}) {
        if (gateway_.empty()) gateway_ = bootstrap_gateway();
        if (trace_.enabled) trace(fmt::format("sends {} {} {:.20} to {}", method, target, body, gateway_));
        connection_ = connect(gateway_);

        io::HttpRequest& request = connection_->request.emplace();
        request.method = std::move(method);
        request.target = std::move(target);
        request.headers = {{"host", "localhost:7301"}, {"content-length", std::to_string(body.size())}};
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
            producer_ = fmt::format("producer={}&key={}&epoch={}", response.value("id"), response.value("key"),
                                    response.value("epoch"));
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

}  // namespace

std::unique_ptr<GatewayClient> make_http_appender(ClientContext& context, uint32_t number, std::string topic,
                                                  bool is_sequenced) {
    return std::make_unique<HttpAppender>(context, number, std::move(topic), is_sequenced);
}

std::unique_ptr<GatewayClient> make_http_reader(ClientContext& context, uint32_t number, std::string topic) {
    return std::make_unique<HttpReader>(context, number, std::move(topic));
}

}  // namespace raftd::sim
