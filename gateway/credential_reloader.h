// Reloads the gateway's certificates and tokens when their files change. Only raftgate uses these classes;
// the simulator has no such files.
#pragma once

#include <sys/stat.h>

#include "base/format.h"
#include "conf/gateway.h"
#include "conf/load.h"
#include "gateway/gateway.h"
#include "gateway/member_files.h"
#include "io/asio/http_server.h"
#include "io/asio/log_file.h"
#include "io/asio/loop.h"
#include "io/asio/tls.h"

namespace raftd::gateway {

inline constexpr Duration kFilePollInterval = seconds(2);

/// Detects changes to a set of files by polling their inode, size and change time.
class FileWatcher {
public:
    explicit FileWatcher(std::vector<std::string> paths) : paths_(std::move(paths)) { poll_changed(); }
    /// Returns true if a file was created, modified, replaced or removed since the previous call.
    bool poll_changed() {
        std::vector<int64_t> fingerprint;
        for (const std::string& path : paths_) {
            struct stat status {};
            if (::stat(path.c_str(), &status) != 0) status = {};
            for (const int64_t value :
                 {static_cast<int64_t>(status.st_ino), static_cast<int64_t>(status.st_size),
                  static_cast<int64_t>(status.st_ctim.tv_sec), static_cast<int64_t>(status.st_ctim.tv_nsec)})
                fingerprint.push_back(value);
        }
        return std::exchange(fingerprint_, fingerprint) != fingerprint;
    }

private:
    std::vector<std::string> paths_;
    std::vector<int64_t> fingerprint_;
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
    /// are invalid. Logs only the second failure in a row, because the two files do not match for a moment
    /// while they are replaced.
    void poll(Instant now) {
        if (chain_.empty() || now < poll_at_) return;
        poll_at_ = now + kFilePollInterval;
        if (files_.poll_changed())
            failures_ = 0;
        else if (failures_ == 0)
            return;
        const auto loaded = load();
        failures_ = loaded ? 0 : failures_ + 1;
        if (loaded) LogLine(log_, LogLevel::info, "reloaded")("applied", chain_);
        if (failures_ == 2)
            LogLine(log_, LogLevel::error, "reload_failed")("message", loaded.error().message)("hint",
                                                                                               loaded.error().hint);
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
    FileWatcher files_;
    uint32_t failures_ = 0;
    Instant poll_at_{};
};

/// Wraps a Gateway as an event handler, and reloads the gateway's TLS certificate and tokens before a turn if
/// their files have changed.
class CredentialReloader final : public io::Handler {
public:
    /// An empty `tls_dir` means that the gateway runs without TLS. `reissue_command` is the hint that is
    /// logged if the key file has no signing secret.
    CredentialReloader(io::asio::Loop& loop, io::asio::HttpServer& http, Gateway& gateway, io::asio::LogFile& log,
                       const std::string& tls_dir, std::string tokens_file, std::string reissue_command)
        : loop_(loop),
          http_(http),
          gateway_(gateway),
          log_(log),
          files_(io::asio::gateway_tls_files(tls_dir)),
          tokens_file_(std::move(tokens_file)),
          reissue_command_(std::move(reissue_command)),
          secret_file_(gateway.settings().signing_secret_file),
          certificate_watcher_(tls_dir.empty()
                                   ? std::vector<std::string>()
                                   : std::vector{files_.certificate, files_.key, files_.members_ca, files_.clients_ca}),
          tokens_watcher_({tokens_file_}),
          secret_watcher_({secret_file_}),
          requires_auth_(!tls_dir.empty()) {
        reload_secret();
        if (requires_auth_) reload_tokens();
    }
    void handle(io::Event& event) override { gateway_.handle(event); }
    void end_turn(Instant now) override {
        poll(now);
        gateway_.end_turn(now);
    }
    /// Reloads the files that have changed. Call this even when the gateway is idle, so that revoking a token
    /// closes its streams.
    void poll(Instant now) {
        if (now >= poll_at_) {
            poll_at_ = now + kFilePollInterval;
            const bool has_changed = certificate_watcher_.poll_changed();
            if (has_changed) failures_ = 0;
            if (has_changed || failures_ > 0) reload_certificate();
            if (secret_watcher_.poll_changed()) reload_secret();
            if (tokens_unreadable_) reload_tokens();
        }
        if (requires_auth_ && tokens_watcher_.poll_changed()) {
            tokens_unreadable_ = false;
            reload_tokens();
        }
    }

private:
    /// Keeps the previous certificate if the new files are invalid; poll() then retries. Logs only the second
    /// failure in a row, because the files do not match while they are replaced one by one.
    void reload_certificate() {
        auto keys = io::asio::TlsKeys::load(files_);
        if (!keys) {
            if (++failures_ == 2)
                LogLine(log_, LogLevel::error, "reload_failed")("message", keys.error().message)("hint",
                                                                                                 keys.error().hint);
            return;
        }
        failures_ = 0;
        gateway_.set_principal((*keys)->principal());
        reload_secret();
        http_.streams().set_tls_keys(*keys);
        loop_.set_tls_keys(std::move(*keys));
        LogLine(log_, LogLevel::info, "reloaded")("applied", "certificate");
    }

    /// Keeps the previous secret if the file that gateway.toml names is invalid.
    void reload_secret() {
        if (secret_file_.empty()) {
            if (requires_auth_) gateway_.set_signing_secret(load_signing_secret(files_.key, reissue_command_, log_));
        } else if (auto secret = conf::read_signing_secret(secret_file_)) {
            gateway_.set_signing_secret(std::move(*secret));
        } else {
            LogLine(log_, LogLevel::error, "reload_failed")("message", secret.error().message)("hint",
                                                                                               secret.error().hint);
        }
    }

    void reload_tokens() {
        auto text = conf::read_text_file(tokens_file_);
        Result<conf::Tokens> tokens = conf::Tokens();  // a missing file has no tokens
        if (text)
            tokens = conf::parse_tokens(*text);
        else if (text.error().code != Errc::not_found)
            tokens = text.error();
        if (!std::exchange(tokens_unreadable_, !tokens) && !tokens)
            LogLine(log_, LogLevel::error, "reload_failed")("message",
                                                            (text ? tokens_file_ + ": " : "") + tokens.error().message)(
                "hint", "unless the tokens are replicated, new requests with a token fail until the file is fixed");
        gateway_.set_tokens(std::move(tokens));
    }

    io::asio::Loop& loop_;
    io::asio::HttpServer& http_;
    Gateway& gateway_;
    io::asio::LogFile& log_;
    const io::asio::TlsFiles files_;
    const std::string tokens_file_, reissue_command_, secret_file_;
    FileWatcher certificate_watcher_, tokens_watcher_, secret_watcher_;
    const bool requires_auth_;        // callers must authenticate
    uint32_t failures_ = 0;           // consecutive failures to load the certificate
    bool tokens_unreadable_ = false;  // the last attempt to load the tokens failed
    Instant poll_at_{};
};

}  // namespace raftd::gateway
