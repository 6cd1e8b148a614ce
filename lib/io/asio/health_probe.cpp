#include "io/asio/health_probe.h"

#include <openssl/err.h>
#include <openssl/ssl.h>
#include <unistd.h>

#include <cctype>
#include <cerrno>
#include <system_error>

#include "base/transfer.h"
#include "io/asio/resolver.h"

namespace raftd::io::asio {

struct HealthProbe::Request {
    static constexpr int kResponseBytesMax = 4096;

    ~Request() { disconnect(); }

    void disconnect() {
        if (socket >= 0) ::close(socket);
        socket = -1;
        SSL_free(tls);
        tls = nullptr;
        unsent.clear();
        response.clear();
    }

    /// Connects to the next address of the host. Returns 0 or an errno value.
    int connect(const SocketAddress& target) {
        int failure = 0;
        socket = begin_connect(target, failure);
        if (socket < 0) return failure;

        is_request_written = false;
        if (!uses_tls) {
            unsent = text;
            return 0;
        }

        static SSL_CTX* const context = SSL_CTX_new(TLS_client_method());
        tls = SSL_new(context);
        if (tls == nullptr) return ENOMEM;
        SSL_set_bio(tls, BIO_new(BIO_s_mem()), BIO_new(BIO_s_mem()));
        SSL_set_connect_state(tls);
        return 0;
    }

    /// Decrypts received data into `response` and queues outgoing data. Returns false on a TLS error.
    bool run_tls() {
        char buffer[kResponseBytesMax];
        ERR_clear_error();
        int result = is_request_written ? 1 : SSL_write(tls, text.data(), static_cast<int>(text.size()));
        is_request_written = result > 0;
        while (result > 0 && response.size() < sizeof buffer) {
            result = SSL_read(tls, buffer, sizeof buffer);
            if (result > 0) response.append(buffer, static_cast<size_t>(result));
        }

        const bool has_failed = SSL_get_error(tls, result) == SSL_ERROR_SSL;
        ERR_clear_error();

        while (true) {
            const int bytes = BIO_read(SSL_get_wbio(tls), buffer, sizeof buffer);
            if (bytes <= 0) break;
            unsent.append(buffer, static_cast<size_t>(bytes));
        }
        return !has_failed;
    }

    /// Exchanges data. Returns EAGAIN while the response is incomplete, 0 at its end, or an errno value.
    int transfer() {
        char buffer[kResponseBytesMax];
        const ssize_t received = ::recv(socket, buffer, sizeof buffer, MSG_DONTWAIT);
        if (received < 0 && errno != EAGAIN) return errno;

        if (received > 0 && tls != nullptr) BIO_write(SSL_get_rbio(tls), buffer, static_cast<int>(received));
        if (received > 0 && tls == nullptr) response.append(buffer, static_cast<size_t>(received));
        if (tls != nullptr && !run_tls()) return EPROTO;
        if (received == 0 || response.size() >= sizeof buffer || response.ends_with("\r\n\r\nok\n")) return 0;

        if (unsent.empty()) return EAGAIN;
        const ssize_t sent = ::send(socket, unsent.data(), unsent.size(), MSG_DONTWAIT | MSG_NOSIGNAL);
        if (sent < 0) return errno;
        unsent.erase(0, static_cast<size_t>(sent));
        return EAGAIN;
    }

    Address address;
    std::string text;  // the encoded request
    bool uses_tls = false, is_request_written = false;
    uint64_t earlier_lookups = 0;
    size_t attempt = 0;  // an index into the addresses of the host
    int socket = -1;
    SSL* tls = nullptr;
    std::string unsent, response;
};

HealthProbe::HealthProbe(const std::string& address, bool uses_tls) : request_(std::make_unique<Request>()) {
    parse_address(address, request_->address);
    request_->text = "GET /healthz HTTP/1.1\r\nHost: " + address + "\r\nConnection: close\r\n\r\n";
    request_->uses_tls = uses_tls;
    request_->earlier_lookups = start_lookup(request_->address).completed_lookups;
}

HealthProbe::~HealthProbe() = default;

Duration HealthProbe::patience(Duration timeout) const {
    return allow_for_distance(timeout, request_->socket < 0 ? std::nullopt : socket_round_trip(request_->socket));
}

// The sender is not authenticated, so a value ends at the first character that is not printable ASCII.
std::vector<std::string> HealthProbe::headers(const std::string& name) const {
    const std::string prefix = "\r\n" + name + ": ";
    std::vector<std::string> values;
    for (size_t at = response_.find(prefix); at != std::string::npos; at = response_.find(prefix, at)) {
        std::string& value = values.emplace_back();
        for (at += prefix.size(); response_[at] >= ' ' && response_[at] <= '~'; ++at) value += response_[at];
    }
    return values;
}

std::optional<std::string> HealthProbe::poll() {
    Request& request = *request_;
    int failure = 0;

    if (request.socket < 0) {
        const Resolution resolution = last_resolution(request.address);
        if (resolution.addresses.empty() && resolution.completed_lookups == request.earlier_lookups)
            return std::nullopt;
        if (resolution.addresses.empty()) return "cannot resolve " + request.address.host + ": " + resolution.error;
        failure = request.connect(resolution.addresses[request.attempt % resolution.addresses.size()]);
    }

    if (failure == 0) failure = request.transfer();
    if (failure == EAGAIN) return std::nullopt;

    const std::string response = std::move(request.response);
    request.disconnect();
    if (response.starts_with("HTTP/1.1 200 ") && response.ends_with("\r\n\r\nok\n")) {
        response_ = response;
        return std::string();
    }

    // The request is valid, so a gateway rejects it as bad input only if the port requires TLS.
    const bool needs_tls =
        response.starts_with("HTTP/1.1 400 ") && response.find(R"("code":"bad_input")") != std::string::npos;
    if (needs_tls && !request.uses_tls) {
        request.uses_tls = true;
        return std::nullopt;
    }
    if (!response.empty()) return "unexpected response to GET /healthz";

    // The host may have another address at which the gateway responds.
    ++request.attempt;
    if (request.attempt < last_resolution(request.address).addresses.size()) return std::nullopt;

    if (failure == 0) return "connection closed without a response";
    if (failure == EPROTO) return "TLS handshake failed";
    std::string reason = std::generic_category().message(failure);
    reason.front() = static_cast<char>(std::tolower(reason.front()));
    return reason;
}

}  // namespace raftd::io::asio
