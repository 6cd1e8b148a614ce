// Sends the requests of an S3 bucket with libcurl's multi interface, which runs them in parallel on the calling thread
// and keeps the connections open between calls.
//
// libcurl is loaded on first use. It depends on about 30 libraries, so linking it would add 7 ms of CPU time to every
// raftctl command.
#include "backup/s3_bucket.h"

#include <curl/curl.h>
#include <dlfcn.h>

#include <algorithm>
#include <ctime>
#include <list>
#include <set>

#include "backup/s3_credentials.h"
#include "base/backoff.h"
#include "base/check.h"
#include "base/format.h"
#include "base/text.h"

namespace raftd::backup {
namespace {

constexpr size_t kS3TransfersMax = 16;
constexpr size_t kS3ErrorBytesMax = 64 << 10;
constexpr size_t kS3PageBytesMax = 8 << 20;  // A page has 1,000 keys of at most 3 KiB each when encoded.
constexpr int kS3EmptyPagesMax = 1000;       // Pages can be empty if a bucket has many delete markers.
constexpr const char* kS3EncryptionHeader = "x-amz-server-side-encryption";
constexpr const char* kS3EncryptionTestName = "encryption-test";

/// The functions of libcurl.
struct Libcurl {
    void* library = ::dlopen("libcurl.so.4", RTLD_NOW);
    bool is_complete = library != nullptr;
    void* find(const char* name) {
        void* function = is_complete ? ::dlsym(library, name) : nullptr;
        is_complete = function != nullptr;
        return function;
    }
#define CURL_FUNCTION(name) decltype(&curl_##name) name = reinterpret_cast<decltype(&curl_##name)>(find("curl_" #name))
    CURL_FUNCTION(easy_init);
    CURL_FUNCTION(easy_setopt);
    CURL_FUNCTION(easy_perform);
    CURL_FUNCTION(easy_getinfo);
    CURL_FUNCTION(easy_header);
    CURL_FUNCTION(easy_strerror);
    CURL_FUNCTION(easy_cleanup);
    CURL_FUNCTION(slist_append);
    CURL_FUNCTION(slist_free_all);
    CURL_FUNCTION(multi_init);
    CURL_FUNCTION(multi_setopt);
    CURL_FUNCTION(multi_add_handle);
    CURL_FUNCTION(multi_perform);
    CURL_FUNCTION(multi_poll);
    CURL_FUNCTION(multi_info_read);
    CURL_FUNCTION(multi_remove_handle);
    CURL_FUNCTION(multi_cleanup);
#undef CURL_FUNCTION
};

const Libcurl& libcurl() {
    static const Libcurl functions;
    return functions;
}

void set_common_options(CURL* easy, const S3Config& config) {
    const auto set = [&](CURLoption option, auto value) { libcurl().easy_setopt(easy, option, value); };
    set(CURLOPT_NOSIGNAL, 1L);
    set(CURLOPT_QUICK_EXIT, 1L);  // Otherwise, aborting the attempt would wait for a DNS lookup.
    if (config.ca_bundle.empty()) return;
    set(CURLOPT_CAINFO, config.ca_bundle.c_str());
    set(CURLOPT_CAPATH, static_cast<const char*>(nullptr));
}

/// Returns a hint that names the variable from which libcurl takes the proxy for `url`, or "" if there is none. The
/// variable's value may have a password.
std::string find_proxy_hint(std::string_view url) {
    // libcurl ignores HTTP_PROXY, which a request can set for a CGI program.
    const bool is_secure = url.starts_with("https");
    for (const char* name :
         {is_secure ? "https_proxy" : "http_proxy", is_secure ? "HTTPS_PROXY" : "all_proxy", "all_proxy", "ALL_PROXY"})
        if (!variable_or(name).empty())
            return fmt::format("check the proxy in {}, or add the server to no_proxy", name);
    return {};
}

/// Returns the status with which a proxy has refused to connect `easy` to the server, or 0.
long find_tunnel_refusal(CURL* easy) {
    long status = 0;
    libcurl().easy_getinfo(easy, CURLINFO_HTTP_CONNECTCODE, &status);
    return status >= 300 ? status : 0;
}

/// Sends `request` to a provider of credentials, waits for the response, and returns its body. Errors: unavailable.
Result<std::string> send_credential_request(S3Process& process, const S3Config& config, Duration timeout,
                                            const CredentialRequest& request) {
    std::string response;
    long status = 0;
    const curl_write_callback receive = [](char* data, size_t, size_t bytes, void* body) -> size_t {
        return static_cast<std::string*>(body)->append(data, bytes).size() <= kS3ErrorBytesMax ? bytes : 0;
    };
    const curl_xferinfo_callback must_abort = [](void* owner, auto...) -> int {
        static_cast<S3Process*>(owner)->notify_watchdog();
        return static_cast<S3Process*>(owner)->is_interrupted();
    };

    CURL* easy = libcurl().easy_init();
    CHECK(easy != nullptr);
    // libcurl omits a header without a value.
    curl_slist* headers = libcurl().slist_append(nullptr, ("Authorization: " + request.authorization).c_str());

    const auto set = [&](CURLoption option, auto value) { libcurl().easy_setopt(easy, option, value); };
    set_common_options(easy, config);
    set(CURLOPT_URL, request.url.c_str());
    set(CURLOPT_HTTPHEADER, headers);
    if (!request.form.empty()) set(CURLOPT_POSTFIELDS, request.form.c_str());
    if (!request.can_use_proxy) set(CURLOPT_PROXY, "");
    set(CURLOPT_WRITEFUNCTION, receive);
    set(CURLOPT_WRITEDATA, &response);
    set(CURLOPT_XFERINFOFUNCTION, must_abort);
    set(CURLOPT_XFERINFODATA, &process);
    set(CURLOPT_NOPROGRESS, 0L);
    set(CURLOPT_TIMEOUT_MS, long{timeout.ns / milliseconds(1).ns});

    const CURLcode outcome = libcurl().easy_perform(easy);
    libcurl().easy_getinfo(easy, CURLINFO_RESPONSE_CODE, &status);
    const long refusal = find_tunnel_refusal(easy);
    libcurl().easy_cleanup(easy);
    libcurl().slist_free_all(headers);

    // A failure without an error code of STS may come from the proxy.
    const std::string hint = request.can_use_proxy ? find_proxy_hint(request.url) : "";
    if (refusal != 0) return error(Errc::unavailable, fmt::format("the proxy returned status {}", refusal), hint);
    if (outcome != CURLE_OK) return error(Errc::unavailable, libcurl().easy_strerror(outcome), hint);
    if (status == 200) return response;
    // The response may quote the token, so only the well-known codes of STS are printed.
    for (const char* code : {"AccessDenied", "ExpiredTokenException", "InvalidIdentityToken", "ValidationError"})
        if (xml_text(response, "Code") == code)
            return error(Errc::unavailable, fmt::format("status {} {}", status, code));
    return error(Errc::unavailable, fmt::format("status {}", status), xml_text(response, "Code").empty() ? hint : "");
}

/// A request and, once it has succeeded, its result.
struct S3Request {
    S3RequestHead head;
    std::string key;                               // For a listing, this is the prefix of the keys.
    std::string_view body;                         // The caller owns these bytes.
    size_t response_bytes_max = kS3ErrorBytesMax;  // The rest of a successful response is discarded.
    bool is_done = false;
    bool is_refused = false;             // The server has responded with an error that no retry can cure.
    std::optional<std::string> content;  // This is the object's content, if the object exists.
    S3Page page;

    bool is_listing() const { return !head.query.empty(); }
};

/// One attempt to send a request. The destructor aborts the attempt.
struct S3Transfer {
    CURLM* multi;
    S3Request& request;
    CURL* easy = libcurl().easy_init();
    curl_slist* headers = nullptr;
    std::string response;
    bool is_cut = false;  // The response exceeded its limit.
    char failure[CURL_ERROR_SIZE] = "";

    /// Signs the request `sent` and adds it to the transfers of `owner`. The transfer fails if it cannot connect, or
    /// makes almost no progress, for the time `stall`.
    S3Transfer(CURLM* owner, S3Request& sent, const S3Config& config, const S3Credentials& key, Duration stall)
        : multi(owner), request(sent) {
        CHECK(easy != nullptr);

        S3RequestHead& head = request.head;
        if (!head.headers.contains("x-amz-content-sha256")) add_body_hashes(head, request.body);
        for (const auto& [name, value] : sign_s3_request(head, config, key, ::time(nullptr)))
            headers = libcurl().slist_append(headers, (name + ": " + value).c_str());

        const auto set = [&](CURLoption option, auto value) { libcurl().easy_setopt(easy, option, value); };
        const std::string url = config.scheme + "://" + config.host + head.path;
        set(CURLOPT_URL, (head.query.empty() ? url : url + "?" + head.query).c_str());
        set(CURLOPT_PATH_AS_IS, 1L);
        set(CURLOPT_CUSTOMREQUEST, head.method.c_str());
        set(CURLOPT_HTTPHEADER, headers);
        set(CURLOPT_HTTP_VERSION, long{CURL_HTTP_VERSION_1_1});  // HTTP/2 would share one TCP connection.
        if (head.method == "PUT") {
            set(CURLOPT_POSTFIELDSIZE_LARGE, static_cast<curl_off_t>(request.body.size()));
            set(CURLOPT_POSTFIELDS, request.body.data());
        }
        set_common_options(easy, config);

        set(CURLOPT_WRITEFUNCTION, &S3Transfer::receive);
        set(CURLOPT_WRITEDATA, this);
        set(CURLOPT_ERRORBUFFER, failure);
        set(CURLOPT_BUFFERSIZE, 256L << 10);  // Larger buffers need fewer system calls.
        set(CURLOPT_UPLOAD_BUFFERSIZE, 256L << 10);

        const long stall_seconds = std::max<long>(stall.ns / seconds(1).ns, 1);  // 0 would disable the limit
        set(CURLOPT_CONNECTTIMEOUT, stall_seconds);
        set(CURLOPT_LOW_SPEED_TIME, stall_seconds);
        set(CURLOPT_LOW_SPEED_LIMIT, 1024L);  // The unit is bytes per second.

        CHECK(libcurl().multi_add_handle(multi, easy) == CURLM_OK);
    }
    S3Transfer(const S3Transfer&) = delete;
    ~S3Transfer() {
        libcurl().multi_remove_handle(multi, easy);
        libcurl().easy_cleanup(easy);
        libcurl().slist_free_all(headers);
    }

    /// Returns the HTTP status, or 0 if none has arrived.
    long status() const {
        long code = 0;
        libcurl().easy_getinfo(easy, CURLINFO_RESPONSE_CODE, &code);
        return code;
    }

    /// Returns the value of a header of the response, or an empty string.
    std::string header(const char* name) const {
        curl_header* found = nullptr;
        return libcurl().easy_header(easy, name, 0, CURLH_HEADER, -1, &found) == CURLHE_OK ? found->value : "";
    }

    static size_t receive(char* data, size_t, size_t bytes, void* self) {
        S3Transfer& transfer = *static_cast<S3Transfer*>(self);
        const size_t limit = transfer.status() < 300 ? transfer.request.response_bytes_max : kS3ErrorBytesMax;
        curl_off_t announced = 0;
        libcurl().easy_getinfo(transfer.easy, CURLINFO_CONTENT_LENGTH_DOWNLOAD_T, &announced);
        transfer.response.reserve(std::min<size_t>(limit, std::clamp<curl_off_t>(announced, 0, 64 << 20)));

        const size_t accepted = std::min(bytes, limit - transfer.response.size());
        transfer.response.append(data, accepted);
        transfer.is_cut = accepted < bytes;
        return accepted;  // A short count ends the transfer.
    }
};

class S3Bucket final : public Bucket {
public:
    S3Bucket(S3Process& process, S3Config config, S3Storage storage, S3Timeouts timeouts,
             const CredentialCache& credentials)
        : process_(process),
          config_(std::move(config)),
          storage_(std::move(storage)),
          timeouts_(timeouts),
          credentials_(credentials) {
        CHECK(multi_ != nullptr);
        libcurl().multi_setopt(multi_, CURLMOPT_MAXCONNECTS, long{kS3TransfersMax});
    }
    S3Bucket(const S3Bucket&) = delete;
    ~S3Bucket() override { libcurl().multi_cleanup(multi_); }

    const std::string& location() const override { return config_.location; }
    std::string full_location() const override { return config_.location + " at " + config_.host; }

    // A server reveals only after an upload whether it encrypts, so an object without any data goes first.
    Result<void> put(std::span<const Upload> objects) override {
        if (is_encryption_in_doubt_) TRY_VOID(test_encryption());
        is_encryption_in_doubt_ = false;

        const Result<void> result = upload(objects);
        for (const Upload& object : objects) {
            if (result) unencrypted_.erase(object.name);
            if (is_encryption_in_doubt_) unencrypted_.insert(object.name);
        }
        return result;
    }

    Result<std::vector<std::optional<std::string>>> get(std::span<const ObjectInfo> objects) override {
        std::vector<S3Request> requests;
        for (const ObjectInfo& object : objects) {
            S3Request& request = requests.emplace_back(make_request("GET", object.name));
            request.head.headers["range"] = fmt::format("bytes=0-{}", std::max<uint64_t>(object.bytes, 1) - 1);
            request.response_bytes_max = object.bytes;
        }
        TRY_VOID(send(requests));

        std::vector<std::optional<std::string>> contents;
        for (size_t i = 0; i < objects.size(); ++i)
            contents.push_back(unencrypted_.contains(objects[i].name) ? "" : std::move(requests[i].content));
        return contents;
    }

    Result<void> list(std::string_view directory, std::string_view after,
                      const std::function<bool(ObjectInfo)>& visit) override {
        const std::string prefix = config_.prefix + std::string(directory), start = prefix + std::string(after);
        std::string token;
        std::set<std::string> first_keys;  // A page that is repeated counts as empty.
        for (int empty_pages = 0; empty_pages < kS3EmptyPagesMax; ++empty_pages) {
            // The keys are encoded because XML cannot represent all characters.
            const std::string query = (token.empty() ? "" : "continuation-token=" + encode_uri(token) + "&") +
                                      "encoding-type=url&list-type=2&prefix=" + encode_uri(prefix) +
                                      (token.empty() && !after.empty() ? "&start-after=" + encode_uri(start) : "");

            TRY(page, fetch_page(directory, query));
            if (!page.objects.empty() && first_keys.insert(page.objects.front().name).second) empty_pages = 0;

            for (const ObjectInfo& object : page.objects) {
                if (object.name <= start) continue;
                if (!visit({object.name.substr(config_.prefix.size()), object.bytes, object.cold_class})) return {};
            }

            token = page.next_token;
            if (token.empty()) return {};
        }
        return error(Errc::unavailable, "cannot list " + location() + ": the server's listing does not end");
    }

    Result<void> remove(std::span<const std::string> names) override {
        std::vector<S3Request> requests;
        for (const std::string& name : names) requests.push_back(make_request("DELETE", name));
        return send(requests);
    }

private:
    /// Only an optional header makes a listing show which cold objects have a readable copy. Servers may reject headers
    /// that they do not know, so the header is sent only to a server that has listed a cold object.
    Result<S3Page> fetch_page(std::string_view directory, const std::string& query) {
        S3Request request = make_request("GET", directory);
        request.response_bytes_max = kS3PageBytesMax;
        request.head.path = config_.path.empty() ? "/" : config_.path;
        request.head.query = query;
        if (has_cold_objects_) request.head.headers["x-amz-optional-object-attributes"] = "RestoreStatus";
        TRY_VOID(send({&request, 1}));

        const auto is_cold = [](const ObjectInfo& object) { return !object.cold_class.empty(); };
        if (has_cold_objects_ || std::ranges::none_of(request.page.objects, is_cold)) return std::move(request.page);
        has_cold_objects_ = true;
        return fetch_page(directory, query);
    }

    /// Uploads an object without any data, and fails unless the server confirms its encryption.
    Result<void> test_encryption() {
        Upload test{kS3EncryptionTestName, "This object tests the option --sse.\n"};
        S3Request request = make_upload(test);
        const Result<void> result = send({&request, 1});
        if (result || !request.is_refused) return result;

        // The bucket may forbid overwriting the previous test, which proves nothing about new objects.
        test.name += fmt::format("-{}-{}", ::time(nullptr), process_.now().ns);
        request = make_upload(test);
        return send({&request, 1});
    }

    Result<void> upload(std::span<const Upload> objects) {
        std::vector<S3Request> requests;
        for (const Upload& object : objects) requests.push_back(make_upload(object));

        // A bucket that forbids overwriting refuses an object that an earlier attempt or another saver has stored.
        for (;;) {
            const Result<void> result = send(requests);
            if (result || result.error().code == Errc::unavailable || is_encryption_in_doubt_) return result;
            const auto refused =
                std::ranges::find_if(requests, [](const S3Request& each) { return each.is_refused && !each.is_done; });
            if (refused == requests.end()) return result;

            const Upload& object = objects[static_cast<size_t>(refused - requests.begin())];
            const auto stored = get(std::array{ObjectInfo{object.name, object.content.size() + 1}});
            if (!stored || stored->front() != object.content) return result;
            refused->is_done = true;
        }
    }

    /// Returns a request that refers to the content of `object`.
    S3Request make_upload(const Upload& object) const {
        S3Request request = make_request("PUT", object.name);
        request.head.headers = {{"content-type", "application/octet-stream"},
                                {kS3EncryptionHeader, storage_.encryption},
                                {"x-amz-server-side-encryption-aws-kms-key-id", storage_.kms_key},
                                {"x-amz-storage-class", storage_.storage_class}};
        std::erase_if(request.head.headers, [](const auto& header) { return header.second.empty(); });
        request.body = object.content;
        return request;
    }

    S3Request make_request(const char* method, std::string_view name) const {
        S3Request request;
        request.key = config_.prefix + std::string(name);
        request.head.method = method;
        request.head.path = config_.path + "/" + encode_uri(request.key, "/");
        return request;
    }

    /// Sends `requests` until all have succeeded, one has failed permanently, or the time for retries has passed.
    Result<void> send(std::span<S3Request> requests) {
        Instant progress_at = process_.now();
        Backoff backoff;
        bool has_refreshed = false;  // STS returns different credentials each time, so one refresh must suffice.
        for (int64_t done = 0;;) {
            const Result<void> sent = send_once(requests);
            if (sent) return {};

            Error failure = sent.error();
            // Rejected credentials may merely be outdated. If a refresh yields other ones, retry at once.
            if (failure.code == Errc::denied && !has_refreshed) {
                const S3Credentials rejected = credentials_.current();
                const Result<void> refreshed = credentials_.refresh();
                has_refreshed = refreshed.has_value();
                if (!refreshed) failure = refreshed.error();
                if (credentials_.current() != rejected) continue;
            }
            if (failure.code != Errc::unavailable) return failure;

            // The time for retries starts again whenever a request has succeeded.
            const int64_t done_before = std::exchange(done, std::ranges::count(requests, true, &S3Request::is_done));
            if (done > done_before) {
                progress_at = process_.now();
                backoff.reset();
            }

            // One retry is allowed, however long the first attempt took.
            if (backoff.failures() > 0 && process_.now() >= progress_at + timeouts_.retry) return failure;
            process_.pause(backoff.fail({milliseconds(100), seconds(2)}));
        }
    }

    /// Makes at most one attempt for each request that is not done. Starts no further attempt after one has failed.
    Result<void> send_once(std::span<S3Request> requests) {
        if (!process_.is_interrupted()) TRY_VOID(credentials_.refresh_if_due());
        std::list<S3Transfer> transfers;
        Result<void> result;
        for (auto next = requests.begin();;) {
            next = std::find_if(next, requests.end(), [](const S3Request& request) { return !request.is_done; });
            const bool can_start = result && next != requests.end() && transfers.size() < kS3TransfersMax;
            if (!can_start && transfers.empty()) return result;

            if (process_.is_interrupted()) return error(Errc::failed, "interrupted while waiting for " + location());
            process_.notify_watchdog();

            // Starting one transfer per iteration lets the others send while the next body is hashed.
            int count = 0;
            if (can_start)
                transfers.emplace_back(multi_, *next++, config_, credentials_.current(), timeouts_.stall);
            else
                libcurl().multi_poll(multi_, nullptr, 0, 100, nullptr);
            if (libcurl().multi_perform(multi_, &count) != CURLM_OK)
                return error(Errc::unavailable, "libcurl cannot run the requests for " + location());

            // A permanent failure aborts the other transfers. After a temporary one, they may finish, and need no
            // retry.
            while (const CURLMsg* message = libcurl().multi_info_read(multi_, &count)) {
                const auto transfer = std::ranges::find(transfers, message->easy_handle, &S3Transfer::easy);
                if (const Result<void> finished = finish(*transfer, message->data.result); !finished) result = finished;
                if (!result && result.error().code != Errc::unavailable) return result;
                transfers.erase(transfer);
            }
        }
    }

    /// Stores the result of a transfer in its request, or returns the reason why the transfer failed.
    Result<void> finish(S3Transfer& transfer, CURLcode outcome) {
        S3Request& request = transfer.request;
        const long status = transfer.status();
        // An error can come with status 200, except in place of an object's content.
        const bool is_download = request.head.method == "GET" && !request.is_listing();
        const bool is_error = status >= 300 || (!is_download && transfer.response.find("<Error") != std::string::npos);
        const std::string code = is_error ? xml_text(transfer.response, "Code") : "";
        // A server that rejects an upload may close the connection, so its response takes precedence.
        if (outcome != CURLE_OK && !transfer.is_cut && code.empty()) return connection_error(transfer, outcome);

        const bool is_missing = status == 404 && code == "NoSuchKey";
        const bool is_accepted = !is_error && (status == 200 || status == 201 || status == 204);
        if (request.is_listing() && status == 200 && code.empty()) {
            std::optional<S3Page> page = parse_s3_page(transfer.response, request.key);
            if (!page || transfer.is_cut)
                return request_error(request, Errc::unavailable, "returned an invalid listing");
            request.page = std::move(*page);
        } else if (is_download && (status == 200 || status == 206)) {
            request.content = std::move(transfer.response);
        } else if (is_download && status == 416) {  // No range of an empty object is valid.
            request.content.emplace();
        } else if (is_missing && (is_download || request.head.method == "DELETE")) {
            request.content.reset();
        } else if (request.head.method == "GET" || !is_accepted) {
            const Error failure = response_error(transfer, code);
            request.is_refused = failure.code != Errc::unavailable;
            return failure;
        } else if (request.head.headers.contains(kS3EncryptionHeader) &&
                   transfer.header(kS3EncryptionHeader) != storage_.encryption) {
            // The upload has succeeded, but only the response shows whether the server has encrypted the object.
            is_encryption_in_doubt_ = true;
            return request_error(request, Errc::bad_input, "stored the object without confirming its encryption",
                                 "enable encryption in the server and delete the object, or omit --sse");
        }

        request.is_done = true;
        return {};
    }

    Error connection_error(const S3Transfer& transfer, CURLcode outcome) const {
        const std::string_view details = transfer.failure;
        const std::string what =
            fmt::format("failed: {}", details.empty() ? libcurl().easy_strerror(outcome) : details);

        const std::string proxy_hint = find_proxy_hint(config_.scheme);
        if (const long status = find_tunnel_refusal(transfer.easy); status != 0)
            return request_error(transfer.request, is_temporary_s3_error(status, "") ? Errc::unavailable : Errc::denied,
                                 fmt::format("failed: the proxy returned status {}", status), proxy_hint);
        if (outcome == CURLE_PEER_FAILED_VERIFICATION || outcome == CURLE_SSL_CACERT_BADFILE)
            return request_error(
                transfer.request, Errc::bad_input, what,
                "set AWS_CA_BUNDLE to a file with the certificate of the server's certificate authority");

        // libcurl quotes the URL of a proxy, including its password, if the syntax or the scheme is invalid.
        const bool may_quote_proxy = outcome == CURLE_COULDNT_RESOLVE_PROXY || details.find("://") != details.npos;
        if (may_quote_proxy)
            return request_error(transfer.request, Errc::unavailable, "failed: the proxy is invalid or unknown",
                                 "check http_proxy, https_proxy and all_proxy");

        std::string hint = "check the network, the server, AWS_ENDPOINT_URL and AWS_REGION";
        if (!proxy_hint.empty()) hint = proxy_hint + "; " + hint;
        if (outcome == CURLE_OPERATION_TIMEDOUT) hint += "; for a slow server, raise --timeout";
        return request_error(transfer.request, outcome == CURLE_URL_MALFORMAT ? Errc::bad_input : Errc::unavailable,
                             what, hint);
    }

    /// Converts a failed response with the S3 error `code` to an error: unavailable if a retry may succeed, and
    /// otherwise denied or bad_input with a hint.
    Error response_error(const S3Transfer& transfer, const std::string& code) const {
        const long status = transfer.status();
        std::string what = strip_credentials(fmt::format("returned status {} {}", status, code));
        if (const std::string text = xml_text(transfer.response, "Message"); !text.empty())
            what += ": " + strip_credentials(text);
        const auto fail_with = [&](Errc errc, std::string hint) {
            return request_error(transfer.request, errc, what, hint);
        };

        const std::string proxy_hint = code.empty() ? find_proxy_hint(config_.scheme) : "";
        if (is_temporary_s3_error(status, code)) return fail_with(Errc::unavailable, proxy_hint);

        if (code == "RequestTimeTooSkewed") return fail_with(Errc::denied, "correct the clock of this machine");
        if (code == "InvalidObjectState") {
            what += "; the object's storage class or tier cannot be read directly";
            return fail_with(Errc::denied, kColdObjectHint);
        }
        if (code == "ExpiredToken" || code == "InvalidToken" || code == "TokenRefreshRequired")
            return fail_with(Errc::denied, "renew the temporary credentials, including AWS_SESSION_TOKEN");

        // Any other failure is probably a mistake in the settings, so the hint names the most likely one.
        const Errc errc = status == 401 || status == 403 ? Errc::denied : Errc::bad_input;
        std::string region = transfer.header("x-amz-bucket-region");
        if (region.empty()) region = xml_text(transfer.response, "Region");
        if (!region.empty() && region != config_.region)
            return fail_with(errc, "set AWS_REGION=" + strip_credentials(region));
        if (code.empty()) {
            what += " without an S3 error code, so a proxy or another server may have responded";
            return fail_with(
                errc, proxy_hint.empty() ? "check AWS_ENDPOINT_URL, and any proxy in front of the server" : proxy_hint);
        }
        if (transfer.request.head.method == "PUT" && storage_ != S3Storage{})
            return fail_with(errc, "check --sse, --storage-class, and the permissions for the bucket and the KMS key");
        if (status == 501) return fail_with(errc, "use a server that supports this request of the S3 API");
        if (errc == Errc::denied)
            return fail_with(
                errc, "check the access key, AWS_REGION, and that the key may list, get, put and delete objects");
        return fail_with(errc, code == "NoSuchBucket" ? "check the bucket's name, or create the bucket"
                                                      : "check AWS_ENDPOINT_URL and AWS_REGION");
    }

    /// Makes a server's text safe to print. Some servers quote the request's credentials.
    std::string strip_credentials(std::string text) const {
        const S3Credentials& key = credentials_.current();
        for (const std::string& secret : {key.token, key.secret, key.id})
            for (size_t at = text.find(secret); !secret.empty() && at != text.npos;
                 at = text.find(secret, at + secret.size()))
                text.replace(at, secret.size(), secret.size(), '*');
        return escape_unprintable(text.substr(0, std::min<size_t>(text.find_last_not_of(' ') + 1, 300)));
    }

    Error request_error(const S3Request& request, Errc code, const std::string& what, std::string hint = {}) const {
        return error(
            code,
            fmt::format("cannot access {}/{}: {} at {}://{} {}", location(),
                        escape_unprintable(request.key.substr(config_.prefix.size())),
                        request.is_listing() ? "LIST" : request.head.method, config_.scheme, config_.host, what),
            std::move(hint));
    }

    S3Process& process_;
    const S3Config config_;
    const S3Storage storage_;
    const S3Timeouts timeouts_;
    CredentialCache credentials_;
    bool is_encryption_in_doubt_ = !storage_.encryption.empty();  // The server has yet to confirm it, or has failed to.
    std::set<std::string> unencrypted_;  // These objects may have been stored without the requested encryption.
    bool has_cold_objects_ = false;      // A listing has shown such an object.
    CURLM* const multi_ = libcurl().multi_init();
};

}  // namespace

Result<std::unique_ptr<Bucket>> open_s3_bucket(S3Process& process, std::string_view location, S3Storage storage,
                                               S3Timeouts timeouts) {
    TRY(config, load_s3_config(location));
    if (!libcurl().is_complete)
        return error(Errc::bad_input, "cannot load libcurl.so.4, which is needed for S3",
                     "install libcurl 7.87 or newer; on Debian, run: apt-get install libcurl4");

    const CredentialSender sender =
        std::bind_front(send_credential_request, std::ref(process), config, timeouts.credentials);
    CredentialCache credentials(
        [=, &process] { return fetch_s3_credentials(process, config.region, sender, timeouts.credentials); },
        [] { return ::time(nullptr); });
    // Only a wrong setting is fatal here. Any other failure may pass, and the first request tries again.
    if (const Result<void> first = credentials.refresh(); !first && first.error().code == Errc::bad_input)
        return first.error();
    return std::unique_ptr<Bucket>(
        std::make_unique<S3Bucket>(process, config, std::move(storage), timeouts, credentials));
}

}  // namespace raftd::backup
