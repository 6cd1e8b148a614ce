#include "client/asio_runner.h"

#include "client/client_impl.h"
#include "io/asio/loop.h"
#include "io/asio/sockets.h"

namespace raftd::client {
namespace {

struct NullLogSink : LogSink {
    bool is_enabled(LogLevel) const override { return false; }
    void write(LogLevel, std::string_view) override {}
};

class AsioRunner : public Runner {
public:
    explicit AsioRunner(const io::asio::LoopOptions& options) : loop_(options, log_) {}
    io::Network& network() override { return loop_.world().network; }
    io::Clock& clock() override { return loop_.world().clock; }
    bool turn(io::Handler& handler, Instant deadline) override { return loop_.turn(handler, deadline); }
    int wait_fd() override { return loop_.wait_descriptor(); }

private:
    NullLogSink log_;
    io::asio::Loop loop_;
};

}  // namespace

std::unique_ptr<Runner> make_asio_runner(std::shared_ptr<const io::asio::TlsKeys> tls, Duration connect_timeout) {
    io::asio::LoopOptions options;
    options.connect_timeout = connect_timeout;
    options.tls = std::move(tls);
    return std::make_unique<AsioRunner>(options);
}

Result<Client> open_client(SessionOptions options) {
    if (options.endpoints.empty()) return error(Errc::bad_input, "no endpoint given");
    for (const std::string& endpoint : options.endpoints)
        if (io::asio::Address to; !io::asio::parse_address(endpoint, to) || to.service == "0")
            return error(Errc::bad_input, "invalid endpoint `" + endpoint + "`: expected HOST:PORT or unix:PATH");
    if (options.window_batches == 0 || options.window_bytes == 0)
        return error(Errc::bad_input, "window_batches and window_bytes must be greater than 0");
    std::shared_ptr<const io::asio::TlsKeys> tls;
    if (!options.tls_dir.empty()) {
        TRY(loaded, io::asio::TlsKeys::load(io::asio::client_tls_files(options.tls_dir)));
        tls = std::move(loaded);
    }
    auto runner = make_asio_runner(std::move(tls));
    options.seed ^= static_cast<uint64_t>(runner->clock().now().ns);
    return make_client(std::move(runner), std::move(options));
}

}  // namespace raftd::client

namespace raftd {

Result<Client> Client::open(const ClientOptions& options) {
    TRY(session, client::make_session_options(options));
    return client::open_client(std::move(session));
}

}  // namespace raftd
