// Reloads the gateway's certificates and signing secret when their files change. Only raftgate uses these classes; the
// simulator has no such files.
#pragma once

#include <functional>

#include "base/format.h"
#include "conf/gateway.h"
#include "conf/load.h"
#include "gateway/gateway.h"
#include "gateway/member_files.h"
#include "io/asio/file_watcher.h"
#include "io/asio/http_server.h"
#include "io/asio/log_file.h"
#include "io/asio/loop.h"
#include "io/asio/tls.h"

namespace raftd::gateway {

inline void log_reload_failure(LogSink& log, const Error& failure) {
    LogLine(log, LogLevel::error, "reload_failed")("message", failure.message)("hint", failure.hint);
}

/// The source of the gateway's keys.
struct KeySource {
    io::asio::TlsFiles files;  // empty without TLS
    io::asio::FileReloader reloader;
    std::function<Result<std::shared_ptr<const io::asio::TlsKeys>>()> load;
};

/// Presents the certificate that gateway.toml names, and reloads the certificate when its files change.
class CertificateReloader {
public:
    CertificateReloader(io::asio::HttpServer& http, const conf::GatewaySettings& settings, LogSink& log)
        : http_(http), log_(log), chain_(settings.certificate), key_(settings.key), files_({chain_, key_}) {}

    /// Loads the configured certificate. Succeeds without effect if none is configured. Otherwise fails if
    /// the files are invalid or if `has_authentication` is false.
    Result<void> start(bool has_authentication) {
        if (chain_.empty()) return {};
        if (has_authentication) return load();
        return error(
            Errc::bad_input,
            fmt::format("cannot use the certificate {}: HTTPS requires a cluster with TLS to authenticate callers",
                        chain_),
            "raftctl tls init");
    }

    /// Reloads the certificate if its files have changed, and keeps the previous certificate if the new files
    /// are invalid.
    void poll(Instant now) {
        const auto reload = [this]() -> Result<void> {
            TRY_VOID(load());
            LogLine(log_, LogLevel::info, "reloaded")("applied", chain_);
            return {};
        };
        if (const auto failure = files_.poll(now, reload)) log_reload_failure(log_, *failure);
    }

private:
    Result<void> load() {
        TRY(certificate, io::asio::ServerCertificate::load(chain_, key_));
        http_.streams().set_certificate(std::move(certificate));
        return {};
    }

    io::asio::HttpServer& http_;
    LogSink& log_;
    const std::string chain_, key_;
    io::asio::FileReloader files_;
};

/// Wraps a Gateway as an event handler, and reloads the gateway's TLS certificate and signing secret before a turn if
/// their files have changed.
class CredentialReloader final : public io::Handler {
public:
    /// `reissue_command` is the hint if the key file has no signing secret.
    CredentialReloader(io::asio::Loop& loop, io::asio::HttpServer& http, Gateway& gateway, io::asio::LogFile& log,
                       KeySource keys, std::string reissue_command)
        : loop_(loop),
          http_(http),
          gateway_(gateway),
          log_(log),
          keys_(std::move(keys)),
          reissue_command_(std::move(reissue_command)),
          secret_file_(gateway.settings().signing_secret_file),
          secret_watcher_({secret_file_}) {}

    /// Gives the gateway its signing secret. Fails without effect if callers must authenticate and there is no valid
    /// secret. The gateway must not serve requests before this has succeeded once.
    Result<void> load_secret() {
        if (secret_file_.empty() && keys_.files.key.empty()) return {};
        TRY(secret, secret_file_.empty() ? load_signing_secret(keys_.files.key, reissue_command_)
                                         : conf::read_signing_secret(secret_file_));
        gateway_.set_signing_secret(std::move(secret));
        return {};
    }

    void handle(io::Event& event) override { gateway_.handle(event); }
    void end_turn(Instant now) override {
        poll(now);
        gateway_.end_turn(now);
    }
    /// Reloads the files that have changed. Call this even when the gateway is idle.
    void poll(Instant now) {
        if (const auto failure = keys_.reloader.poll(now, [this] { return reload_certificate(); }))
            log_reload_failure(log_, *failure);

        if (now >= poll_at_) {
            poll_at_ = now + io::asio::kFilePollInterval;
            if (secret_watcher_.poll_changed()) reload_secret();
        }
    }

private:
    /// Keeps the previous certificate if the new files are invalid.
    Result<void> reload_certificate() {
        TRY(keys, keys_.load());
        gateway_.set_principal(keys->principal());
        reload_secret();
        http_.streams().set_tls_keys(keys);
        loop_.set_tls_keys(std::move(keys));
        LogLine(log_, LogLevel::info, "reloaded")("applied", "certificate");
        return {};
    }

    /// Keeps the previous secret if the new one is missing or invalid.
    void reload_secret() {
        if (const Result<void> loaded = load_secret(); !loaded) log_reload_failure(log_, loaded.error());
    }

    io::asio::Loop& loop_;
    io::asio::HttpServer& http_;
    Gateway& gateway_;
    io::asio::LogFile& log_;
    KeySource keys_;
    const std::string reissue_command_, secret_file_;
    io::asio::FileWatcher secret_watcher_;
    Instant poll_at_{};
};

}  // namespace raftd::gateway
