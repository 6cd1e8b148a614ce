// Obtains the credentials for S3 as the AWS SDKs do, and refreshes them before they expire. No error quotes a token, a
// command or a source's output, because each may be secret. All calls block. Not thread-safe.
#pragma once

#include "backup/s3_process.h"
#include "backup/s3_protocol.h"
#include "raftd/instant.h"

namespace raftd::backup {

/// An HTTP request to a source of credentials. It is a GET if `form` is empty, and otherwise a POST.
struct CredentialRequest {
    std::string url, authorization{}, form{};
    bool can_use_proxy = false;
};
/// Sends a request, and returns the body of the response. Fails unless the status is 200.
using CredentialSender = std::function<Result<std::string>(const CredentialRequest&)>;

/// Asks the first source that is configured for credentials, and never a later one. Reads all files anew, and kills
/// a credential_process after `timeout`. Errors: bad_input if a setting is wrong in itself; otherwise unavailable.
Result<S3Credentials> fetch_s3_credentials(S3Process& process, const std::string& region, const CredentialSender& send,
                                           Duration timeout);

/// The newest credentials that `fetch` has returned. `clock` returns seconds since the Unix epoch.
class CredentialCache {
public:
    CredentialCache(std::function<Result<S3Credentials>()> fetch, std::function<int64_t()> clock)
        : fetch_(std::move(fetch)), clock_(std::move(clock)) {}

    const S3Credentials& current() const { return current_; }
    /// Replaces current(), unless it fails. Errors: unavailable; bad_input, but not after any call has succeeded.
    Result<void> refresh();
    /// Calls refresh() if current() expires soon. Ignores its failure while current() is still valid.
    Result<void> refresh_if_due();

private:
    const std::function<Result<S3Credentials>()> fetch_;
    const std::function<int64_t()> clock_;
    S3Credentials current_{.expires_at_s = 0};
    int64_t refresh_at_s_ = 0;
};

}  // namespace raftd::backup
