#include "client/asio_runner.h"

#include "client/client_impl.h"
#include "io/asio/file_watcher.h"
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
    bool turn(io::Handler& handler, Instant deadline) override {
        // Invalid files leave the previous keys in use. The members raise an alarm before those expire.
        if (reloader_) reloader_->poll(clock().now(), [this] { return load_keys(); });
        return loop_.turn(handler, deadline);
    }
    int wait_fd() override { return loop_.wait_descriptor(); }
    /// Loads the certificate in `dir`, and loads it again whenever its files change.
    Result<void> use_credentials(const std::string& dir) {
        files_ = io::asio::client_tls_files(dir);
        reloader_.emplace(files_.paths());
        return load_keys();
    }

private:
    Result<void> load_keys() {
        TRY(keys, keys_ ? io::asio::TlsKeys::reload_client(files_, *keys_) : io::asio::TlsKeys::load(files_));
        keys_ = std::move(keys);
        loop_.set_tls_keys(keys_);
        return {};
    }

    io::asio::TlsFiles files_;
    std::shared_ptr<const io::asio::TlsKeys> keys_;
    std::optional<io::asio::FileReloader> reloader_;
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

    auto runner = std::make_unique<AsioRunner>(io::asio::LoopOptions());
    if (!options.tls_dir.empty()) TRY_VOID(runner->use_credentials(options.tls_dir));

    // Clients that have the same options must still differ in their first endpoint and their backoff jitter.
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
