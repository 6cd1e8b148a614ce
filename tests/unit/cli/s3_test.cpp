// Tests the S3 client against published signatures and a scripted HTTP server. A mistake could report a failed upload
// as stored, a failure as a missing object or an empty listing, hang on a frozen server, or print a secret.
#include <arpa/inet.h>
#include <gtest/gtest.h>
#include <sys/socket.h>
#include <sys/wait.h>
#include <unistd.h>

#include <atomic>
#include <csignal>
#include <filesystem>
#include <fstream>
#include <mutex>
#include <thread>

#include "backup/s3_credentials.h"
#include "base/check.h"
#include "base/format.h"
#include "base/random.h"
#include "cli/backup/open_bucket.h"
#include "cli/files/shell.h"
#include "cli/framework/command.h"
#include "cli/framework/deadline.h"
#include "cli/local/processes.h"

namespace raftd::cli {
namespace {

using namespace backup;

bool has(std::string_view text, std::string_view part) { return text.find(part) != text.npos; }

/// Serves each connection on its own thread. The script returns the bytes of the response. If they lack a
/// Content-Length of their own size, the server then closes the connection. If there are none, the server stays silent.
class ScriptedServer {
public:
    using Script = std::function<std::string(const std::string& request, size_t index)>;

    explicit ScriptedServer(Script script) : script_(std::move(script)) {
        sockaddr_in address{AF_INET, 0, {htonl(INADDR_LOOPBACK)}, {}};
        socklen_t size = sizeof address;
        CHECK_EQ(::bind(listener_, reinterpret_cast<sockaddr*>(&address), size), 0);
        CHECK_EQ(::listen(listener_, 64), 0);
        CHECK_EQ(::getsockname(listener_, reinterpret_cast<sockaddr*>(&address), &size), 0);
        ::setenv("AWS_ENDPOINT_URL", fmt::format("http://127.0.0.1:{}", ntohs(address.sin_port)).c_str(), 1);
        acceptor_ = std::jthread([this] {
            std::vector<std::jthread> threads;
            while (true) {
                const int fd = ::accept(listener_, nullptr, nullptr);
                if (fd < 0) break;
                ++connections;
                threads.emplace_back([this, fd] { serve(fd); });
            }
        });
    }
    /// Sends the responses in order, and repeats the last one.
    explicit ScriptedServer(std::vector<std::string> responses)
        : ScriptedServer(
              [responses](const std::string&, size_t i) { return responses[std::min(i, responses.size() - 1)]; }) {}
    /// Requires: the clients have closed their connections.
    ~ScriptedServer() {
        ::shutdown(listener_, SHUT_RDWR);
        acceptor_.join();
        ::close(listener_);
    }
    std::vector<std::string> requests() {
        const std::lock_guard lock(mutex_);
        return requests_;
    }

    std::atomic<size_t> connections = 0;

private:
    static bool is_complete(const std::string& message) {
        const size_t end = message.find("\r\n\r\n"), length = message.find("Content-Length: ");
        return end != message.npos &&
               message.size() == end + 4 + (length < end ? std::stoul(message.substr(length + 16)) : 0);
    }
    void serve(int fd) {
        std::string request;
        char buffer[4096];
        while (true) {
            const ssize_t bytes = ::read(fd, buffer, sizeof buffer);
            if (bytes <= 0) break;
            if (!is_complete(request.append(buffer, bytes))) continue;
            std::unique_lock lock(mutex_);
            requests_.push_back(std::exchange(request, {}));
            const std::string response = script_(requests_.back(), requests_.size() - 1);
            lock.unlock();
            ::send(fd, response.data(), response.size(), MSG_NOSIGNAL);
            if (!response.empty() && !is_complete(response)) break;
        }
        ::close(fd);
    }

    Script script_;
    const int listener_ = ::socket(AF_INET, SOCK_STREAM, 0);
    std::mutex mutex_;
    std::vector<std::string> requests_;
    std::jthread acceptor_;
};

std::string response(int status, const std::string& body = "", const std::string& headers = "") {
    return fmt::format("HTTP/1.1 {} X\r\n{}Content-Length: {}\r\n\r\n{}", status, headers, body.size(), body);
}
std::string refusal(int status, const std::string& code, const std::string& more = "") {
    return response(status, fmt::format("<Error><Code>{}</Code>{}</Error>", code, more));
}
std::string page_of(const std::vector<std::string>& keys, const std::string& token = "", const std::string& more = "") {
    std::string xml =
        fmt::format("<ListBucketResult xmlns=\"x\"><IsTruncated>{}</IsTruncated>{}", !token.empty(), more);
    if (!token.empty()) xml += "<NextContinuationToken>" + token + "</NextContinuationToken>";
    for (const std::string& key : keys) xml += "<Contents><Key>" + key + "</Key><Size>7</Size></Contents>";
    return xml + "</ListBucketResult>";
}

/// None of these time limits is reached, however slow the machine is.
constexpr S3Timeouts kPatient{seconds(900), seconds(900), seconds(900)};

Result<std::unique_ptr<Bucket>> open_at(std::string_view location, S3Storage storage = {},
                                        S3Timeouts timeouts = kPatient) {
    return open_s3_bucket(this_s3_process(), location, std::move(storage), timeouts);
}

class S3 : public testing::Test {
protected:
    S3() {
        ::clearenv();
        std::filesystem::create_directories(home_ + "/.aws");
        set("HOME", home_);
        write("credentials", "[default]\naws_access_key_id = FILEKEY\naws_secret_access_key = hunter2\n");
    }
    ~S3() override { std::filesystem::remove_all(home_); }

    static void set(const char* name, const std::string& value) { ::setenv(name, value.c_str(), 1); }
    void write(const std::string& file, const std::string& text) const {
        std::ofstream(home_ + "/.aws/" + file) << text;
    }
    static std::string url_of(std::string_view location) {
        const S3Config config = load_s3_config(location).value();
        return config.scheme + "://" + config.host + config.path;
    }
    static Result<S3Credentials> fetch_offline() {
        return fetch_s3_credentials(this_s3_process(), "r", nullptr, seconds(900));
    }
    static std::unique_ptr<Bucket> open(S3Timeouts timeouts = kPatient) {
        return open_at("s3://bucket/a b", {}, timeouts).value();
    }
    static std::unique_ptr<Bucket> open_with_one_retry() { return open({seconds(900), {}, seconds(900)}); }
    static Result<void> put_one(Bucket& bucket) { return bucket.put(std::vector<Bucket::Upload>{{"x+y", "abc"}}); }
    static Result<std::optional<std::string>> get_one(Bucket& bucket, uint64_t bytes = 5) {
        TRY(contents, bucket.get(std::vector<ObjectInfo>{{"x", bytes}}));
        return contents.at(0);
    }
    static Result<std::vector<std::string>> list_names(Bucket& bucket, std::string_view after = "") {
        std::vector<std::string> names;
        TRY_VOID(
            bucket.list("d/", after, [&](ObjectInfo object) { return names.emplace_back(object.name) != "d/stop"; }));
        return names;
    }

    const std::string home_ = fmt::format("/tmp/raftd-s3-test-{}", ::getpid());
};

// The examples in "Signature Calculations for the Authorization Header" of the Amazon S3 API Reference.
TEST_F(S3, SignaturesMatchThePublishedExamples) {
    set("AWS_ACCESS_KEY_ID", "AKIAIOSFODNN7EXAMPLE");
    set("AWS_SECRET_ACCESS_KEY", "wJalrXUtnFEMI/K7MDENG/bPxRfiCYEXAMPLEKEY");
    const auto sign = [](S3RequestHead head, std::string_view body = "") {
        add_body_hashes(head, body);
        head.headers.erase("content-md5");
        return sign_s3_request(head, load_s3_config("s3://examplebucket").value(), fetch_offline().value(), 1369353600)
            .at("authorization");
    };
    set("AWS_ENDPOINT_URL", "https://examplebucket.s3.amazonaws.com");
    EXPECT_EQ(sign({"GET", "/test.txt", "", {{"range", "bytes=0-9"}}}),
              "AWS4-HMAC-SHA256 Credential=AKIAIOSFODNN7EXAMPLE/20130524/us-east-1/s3/aws4_request,"
              "SignedHeaders=host;range;x-amz-content-sha256;x-amz-date,"
              "Signature=f0e8bdb87c964420e857bd35b5d6ed310bd44f0170aba48dd91039c6036bdb41");
    S3RequestHead put{"PUT", encode_uri("/test$file.text", "/"), "", {{"date", "Fri, 24 May 2013 00:00:00 GMT"}}};
    put.headers["x-amz-storage-class"] = "REDUCED_REDUNDANCY";
    EXPECT_PRED2(has, sign(put, "Welcome to Amazon S3."),
                 "=98ad721746da40c64f1a55b78f14c238d841ea1380cd77a1b5971af0ece108bd");
    EXPECT_PRED2(has, sign({"GET", "/", "max-keys=2&prefix=J", {}}),
                 "=34b48302e7b5fa45bde8084f4b7868a86f0a534bc59db6670ed5711ef69dc6f7");
}

TEST_F(S3, VariablesOverrideTheProfile) {
    write(
        "config",
        "[default]\nregion = wrong\n[profile p]\r\n# region = no\nregion=eu-west-1\r\ns3 =\n  addressing_style = path\n"
        "  region = nested\nca_bundle = /ca\naws_access_key_id = OLD\n[p]\nregion = wrong\n");
    write("credentials", "[p]\naws_access_key_id=ID\naws_secret_access_key = a=b\naws_session_token = T\n");
    set("AWS_PROFILE", "p");
    EXPECT_EQ(fetch_offline().value(), (S3Credentials{"ID", "a=b", "T"}));
    EXPECT_EQ(load_s3_config("s3://b")->ca_bundle, "/ca");
    EXPECT_EQ(url_of("s3://b"), "https://s3.eu-west-1.amazonaws.com/b");
    set("AWS_DEFAULT_REGION", "cn-north-1");
    EXPECT_EQ(url_of("s3://b"), "https://s3.cn-north-1.amazonaws.com.cn/b");
    set("AWS_REGION", "r");
    set("AWS_CA_BUNDLE", "/other");
    set("AWS_ACCESS_KEY_ID", "K");
    EXPECT_FALSE(fetch_offline());
    set("AWS_SECRET_ACCESS_KEY", "S\n");
    const S3Config config = load_s3_config("s3://b/p/q/").value();
    EXPECT_EQ(fetch_offline().value(), (S3Credentials{"K", "S", ""}));
    EXPECT_EQ(config.region + " " + config.ca_bundle + " " + config.prefix + " " + config.location,
              "r /other p/q/ s3://b/p/q");
    set("AWS_PROFILE", "missing");
    EXPECT_FALSE(load_s3_config("s3://b"));
}

// The results are those of botocore 1.43, except that botocore fails for a byte order mark. Where the result is an
// error, botocore fails too, or ignores a part of what the user wrote.
TEST_F(S3, ProfileIsThatOfBotocoreOrAnError) {
    const std::string key = "aws_access_key_id=C\naws_secret_access_key=hunter2\n",
                      two = "[default]\nregion=d\n[profile p]\nregion=p\n" + key;
    const std::tuple<std::string, std::map<std::string, std::string>, std::string> cases[] = {
        {two, {{"AWS_DEFAULT_PROFILE", "p"}}, "p C"},
        {two, {{"AWS_DEFAULT_PROFILE", "p"}, {"AWS_PROFILE", "default"}}, "different profiles"},
        {two, {{"AWS_CONFIG_FILE", "~/$D/${F}"}, {"D", ".aws"}, {"F", "config"}}, "d FILEKEY"},
        {two, {{"AWS_CONFIG_FILE", "~/none"}}, "is missing"},
        {two, {{"AWS_CONFIG_FILE", "~/.aws/config"}, {"AWS_PROFILE", "q"}}, "profile q does not exist"},
        {two, {{"AWS_SHARED_CREDENTIALS_FILE", "~/none"}}, "is missing"},
        {two, {{"AWS_CONFIG_FILE", "/dev/null"}}, "us-east-1 FILEKEY"},
        {"\xef\xbb\xbf[default] # x\r  REGION: r\r; y\r", {}, "r FILEKEY"},
        {"[profile  \"my 'prod\"]\n" + key + "[DEFAULT]\nregion=r", {{"AWS_PROFILE", "my 'prod"}}, "r C"},
        {"[profile default]\nregion=r\n[default]\noutput=json", {}, "us-east-1 FILEKEY"},
        {"[default]\naws_session_token=T\nregion=aws-global", {}, "us-east-1 FILEKEY"},
        {"[ default ]\nregion=r", {}, "spaces around"},
        {"[default]\noutput=json\n region=r", {}, "indented line"},
        {"[default]\nregion=a\nRegion=b", {}, "line 3 repeats"},
        {"[default]\n[default]", {}, "line 2 repeats"},
        {"region=r", {}, "line 1 precedes"},
        {"[default]\nhunter2", {}, "line 2 is neither"},
        {"[default]\nservices=s", {}, "does not exist"},
        {"[default]\ns3=\n endpoint_url=http://a.test", {}, "ignore an endpoint_url"},
        {"[default]\nrole_arn=r\nsource_profile=p", {{"AWS_WEB_IDENTITY_TOKEN_FILE", "t"}}, "source_profile"},
        {"[profile p]\ncredential_process=exit 3\n" + key, {{"AWS_PROFILE", "p"}}, "credential_process"},
        {"[profile p]\n" + key + "aws_security_token=T", {{"AWS_PROFILE", "p"}}, "us-east-1 CT"},
        {"[Credentials]\n" + key,
         {{"BOTO_CONFIG", "~/.aws/config"}, {"AWS_SHARED_CREDENTIALS_FILE", "/dev/null"}},
         "not supported"}};
    const auto describe = [&]() -> Result<std::string> {
        TRY(config, load_s3_config("s3://b"));
        TRY(found, fetch_offline());
        return config.region + " " + found.id + found.token;
    };
    for (const auto& [config, variables, expected] : cases) {
        write("config", config);
        for (const auto& [name, value] : variables) set(name.c_str(), value);
        const Result<std::string> result = describe();
        const std::string message = result ? "" : result.error().message;
        EXPECT_TRUE(result ? *result == expected : has(message, expected) && !has(message, "hunter2"))
            << config << "\n"
            << (result ? *result : message);
        for (const auto& [name, value] : variables) ::unsetenv(name.c_str());
    }
}

TEST_F(S3, SettingsSurviveAnySpelling) {
    Random random(1);
    const auto pick = [&](std::vector<std::string> texts) { return texts[random.below(texts.size())]; };
    for (int run = 0; run < 300; ++run) {
        const auto end = [&] {
            return pick({"", " \t"}) + pick({"\n", "\r\n", "\r"}) + pick({"", "\n", " # a=b\n", ";[c]\n"});
        };
        const std::string indent = pick({"", "  "}), value = pick({"", "a=b", "http://h # i", "[j]"});
        const std::string text = pick({"", "#\n"}) + "[s]" + end() + indent + pick({"key", "KEY "}) +
                                 pick({"=", ": "}) + value + end() + indent + "s3 =" + end() + indent + "\tk = v" +
                                 end();
        EXPECT_EQ(parse_aws_ini(text).value(), (std::vector<AwsSection>{{"s", {{"key", value}, {"s3", "\nk = v"}}}}))
            << text;
    }
}

TEST_F(S3, AddressingStyleDependsOnTheEndpointAndTheBucket) {
    EXPECT_EQ(url_of("s3://b/p"), "https://b.s3.us-east-1.amazonaws.com");
    EXPECT_EQ(url_of("s3://b.c/p"), "https://s3.us-east-1.amazonaws.com/b.c");
    set("AWS_CONFIG_FILE", home_ + "/.aws/other");
    write("other",
          "[default]\nendpoint_url = http://all\nservices = s\n[services s]\ns3 =\n endpoint_url = http://s3\n");
    EXPECT_EQ(url_of("s3://b"), "http://s3/b");
    write("other", "[default]\nendpoint_url = http://all\ns3 =\n addressing_style = virtual\n");
    EXPECT_EQ(url_of("s3://b"), "http://b.all");
    write("other", "[default]\nendpoint_url = http://all\n");
    set("AWS_ENDPOINT_URL", "http://[::1]:9000/base/");
    EXPECT_EQ(url_of("s3://b"), "http://[::1]:9000/base/b");
    set("AWS_ENDPOINT_URL_S3", "https://s");
    EXPECT_EQ(url_of("s3://b"), "https://s/b");
    set("AWS_IGNORE_CONFIGURED_ENDPOINT_URLS", "True");
    set("AWS_REGION", "eusc-de-east-1");
    EXPECT_EQ(url_of("s3://b"), "https://b.s3.eusc-de-east-1.amazonaws.eu");
    EXPECT_EQ(aws_endpoint("sts", "us-isob-east-1"), "https://sts.us-isob-east-1.sc2s.sgov.gov");
}

TEST_F(S3, InvalidConfigurationIsRefusedWithoutPrintingSecrets) {
    const auto expect_refused = [](const char* location) {
        const auto bucket = open_at(location);
        ASSERT_FALSE(bucket) << location;
        EXPECT_EQ(bucket.error().code, Errc::bad_input);
        EXPECT_FALSE(has(bucket.error().message + bucket.error().hint, "hunter2")) << bucket.error().message;
    };
    for (const char* location :
         {"s3://", "s3:///p", "s3://k:hunter2@b/p", "s3://k:hunter2/x@b", "s3://b//p", "s3://b/..", "s3://b/\n"})
        expect_refused(location);
    for (const char* endpoint : {"https://k:hunter2@host", "host:9000", "file:///x", "http://", "http://h?hunter2"}) {
        set("AWS_ENDPOINT_URL", endpoint);
        expect_refused("s3://b");
    }
    set("AWS_ENDPOINT_URL", "");
    set("AWS_SHARED_CREDENTIALS_FILE", "/dev/null");
    EXPECT_PRED2(has, open_at("s3://b").error().hint, "instance roles");
    set("AWS_ACCESS_KEY_ID", "hunter2\r\nheader: x");
    set("AWS_SECRET_ACCESS_KEY", "hunter2");
    expect_refused("s3://b");
}

TEST_F(S3, ListedKeysAreDecodedAndSorted) {
    const S3Page plain = parse_s3_page(page_of({"z+%41", "a&amp;lt;&#34;&#x9;&bad;&"}, "t&lt;"), "").value();
    EXPECT_EQ(plain.objects.at(0).name, "a&lt;\"\t&bad;&");
    EXPECT_EQ(plain.objects.at(1).name, "z+%41");
    EXPECT_EQ(plain.objects.at(1).bytes, 7u);
    EXPECT_EQ(plain.next_token, "t<");
    const std::string encoded = page_of({"%4+%2B%C3%a9%zz%01"}, "", "<EncodingType>url</EncodingType>");
    EXPECT_EQ(parse_s3_page(encoded, "").value().objects.at(0).name, "%4 +\xc3\xa9%zz\x01");
}

TEST_F(S3, IncompleteListingIsNeverAccepted) {
    const std::string xml = page_of({"p/a", "p/b"});
    ASSERT_TRUE(parse_s3_page(xml, "p/"));
    for (size_t size = 0; size < xml.size(); ++size) EXPECT_FALSE(parse_s3_page(xml.substr(0, size), "p/")) << size;
    EXPECT_FALSE(parse_s3_page(xml, "q/"));
    for (const char* entry : {"<Contents><Key>a</Key><Size>-1</Size></Contents>", "<Contents><Size>1</Size></Contents>",
                              "<Contents><Key>a</Key><Size>99999999999999999999</Size></Contents>", "<Contents>"})
        EXPECT_FALSE(parse_s3_page(page_of({}, "", entry), "")) << entry;
    EXPECT_FALSE(parse_s3_page("<ListBucketResult><IsTruncated>true</IsTruncated></ListBucketResult>", ""));
    for (const std::string& answer : {response(200), response(200, "<html>"), response(200, page_of({}, "again")),
                                      response(200, page_of({"a b/d/1"}, "again"))}) {
        ScriptedServer server({answer});
        EXPECT_EQ(list_names(*open_with_one_retry()).error().code, Errc::unavailable);
    }
}

TEST_F(S3, UnsortedPagesLoseNoObject) {
    ScriptedServer server({response(200, page_of({"a b/d/3"}, "t1")), response(200, page_of({"a b/d/2", "a b/d/1"}))});
    EXPECT_EQ(list_names(*open()).value(), (std::vector<std::string>{"d/3", "d/1", "d/2"}));
}

TEST_F(S3, ListingFollowsTokensUntilTheVisitorStops) {
    ScriptedServer server({response(200, page_of({"a b/d/0", "a b/d/2"}, "t/1=")), response(200, page_of({}, "t2")),
                           response(200, page_of({"a b/d/2", "a b/d/stop", "a b/d/z"}, "t3"))});
    EXPECT_EQ(list_names(*open(), "1").value(), (std::vector<std::string>{"d/2", "d/2", "d/stop"}));
    ASSERT_EQ(server.requests().size(), 3u);
    EXPECT_PRED2(has, server.requests()[0],
                 "/bucket?encoding-type=url&list-type=2&prefix=a%20b%2Fd%2F&start-after=a%20b%2Fd%2F1 ");
    EXPECT_PRED2(has, server.requests()[1], "/bucket?continuation-token=t%2F1%3D&encoding-type=url&");
    EXPECT_EQ(server.connections, 1u);
}

TEST_F(S3, ObjectIsColdUnlessItsClassOrATemporaryCopyIsReadable) {
    const auto page_with = [](const std::string& storage_class, const std::string& is_in_progress) {
        std::string entry = "<Key>a b/d/1</Key><Size>1</Size><StorageClass>" + storage_class + "</StorageClass>";
        if (!is_in_progress.empty())
            entry += "<RestoreStatus><IsRestoreInProgress>" + is_in_progress + "</IsRestoreInProgress></RestoreStatus>";
        return response(200, page_of({}, "", "<Contents>" + entry + "</Contents>"));
    };
    for (const std::string name : {"STANDARD", "STANDARD_IA", "GLACIER_IR", "GLACIER", "DEEP_ARCHIVE"})
        for (const std::string is_in_progress : {"", "true", "false"}) {
            SCOPED_TRACE(name + " " + is_in_progress);
            ScriptedServer server({page_with(name, ""), page_with(name, is_in_progress)});
            std::vector<std::string> classes;
            ASSERT_TRUE(open()->list("d/", "", [&](ObjectInfo object) {
                classes.emplace_back(object.cold_class);
                return true;
            }));
            const bool is_cold_class = name == "GLACIER" || name == "DEEP_ARCHIVE";
            EXPECT_EQ(classes, std::vector{is_cold_class && is_in_progress != "false" ? name : ""});
            EXPECT_FALSE(has(server.requests().front(), "RestoreStatus"));
            EXPECT_EQ(has(server.requests().back(), "RestoreStatus"), is_cold_class);
        }
}

TEST_F(S3, UploadIsRetriedUntilItSucceeds) {
    write("credentials", "[default]\naws_access_key_id=K\naws_secret_access_key=S\naws_session_token=T\n");
    for (const std::string& failure :
         {response(500), response(429), refusal(400, "RequestTimeout"), refusal(400, "BadDigest"),
          refusal(400, "ThrottlingException"), refusal(200, "InternalError"), std::string("HTTP/1.1 2")}) {
        ScriptedServer server({failure, response(200)});
        EXPECT_TRUE(put_one(*open()));
        ASSERT_EQ(server.requests().size(), 2u) << failure;
        for (const char* part : {"PUT /bucket/a%20b/x%2By ", "content-md5: kAFQmDzST7DWlj99KOF/cg==\r\n", "\r\n\r\nabc",
                                 "x-amz-security-token: T\r\n", ";x-amz-security-token,Signature="})
            EXPECT_PRED2(has, server.requests()[1], part);
    }
    ScriptedServer server({refusal(503, "SlowDown")});
    EXPECT_EQ(put_one(*open_with_one_retry()).error().code, Errc::unavailable);
}

TEST_F(S3, ParallelDownloadsKeepTheirOrderAndReuseConnections) {
    ScriptedServer server([](const std::string& request, size_t index) {
        return index == 20 ? response(503) : response(206, request.substr(std::strlen("GET /bucket/a%20b/"), 3));
    });
    std::vector<ObjectInfo> objects;
    for (int i = 100; i < 200; ++i) objects.push_back({std::to_string(i), 3});
    const auto contents = open()->get(objects).value();
    for (size_t i = 0; i < objects.size(); ++i) EXPECT_EQ(contents.at(i), objects[i].name);
    EXPECT_EQ(server.requests().size(), 101u);
    EXPECT_LE(server.connections, 16u);
}

TEST_F(S3, DownloadReturnsAtMostTheRange) {
    ScriptedServer server({response(200, "0123456789"), response(206, "0"), refusal(416, "InvalidRange"),
                           "HTTP/1.1 206 X\r\nContent-Length: 5\r\n\r\n01", response(206, "012")});
    const auto bucket = open();
    EXPECT_EQ(get_one(*bucket).value(), "01234");
    EXPECT_PRED2(has, server.requests()[0], "range: bytes=0-4\r\n");
    EXPECT_EQ(get_one(*bucket, 0).value(), "");
    EXPECT_EQ(get_one(*bucket).value(), "");
    EXPECT_EQ(get_one(*bucket).value(), "012");
}

TEST_F(S3, OnlyNoSuchKeyIsAMissingObject) {
    for (const std::string code : {"NoSuchKey", "NoSuchBucket", ""}) {
        ScriptedServer server({refusal(404, code)});
        const auto bucket = open();
        const auto content = get_one(*bucket);
        EXPECT_EQ(content && !*content, code == "NoSuchKey");
        EXPECT_EQ(bucket->remove(std::vector<std::string>{"x"}).has_value(), code == "NoSuchKey");
        EXPECT_EQ(put_one(*bucket).error().code, Errc::bad_input);
        EXPECT_EQ(list_names(*bucket).error().code, Errc::bad_input);
    }
}

TEST_F(S3, RefusalIsNotRetriedAndHasAHint) {
    const std::string redirect = "Location: /elsewhere\r\nx-amz-bucket-region: eu-west-2\r\n";
    for (const auto& [answer, code, part] : std::vector<std::tuple<std::string, Errc, std::string>>{
             {refusal(403, "AccessDenied", "<Message>FILEKEY hunter2\n</Message>"), Errc::denied,
              "403 AccessDenied: ******* *******\\x0a"},
             {refusal(501, "NotImplemented"), Errc::bad_input, "supports this request"},
             {response(403, "<html>"), Errc::denied, "any proxy"},
             {refusal(403, "RequestTimeTooSkewed"), Errc::denied, "clock"},
             {refusal(403, "InvalidObjectState"), Errc::denied, "lifecycle rules"},
             {refusal(400, "ExpiredToken"), Errc::denied, "AWS_SESSION_TOKEN"},
             {refusal(400, "AuthorizationHeaderMalformed", "<Region>g</Region>"), Errc::bad_input, "AWS_REGION=g"},
             {response(301, "", redirect), Errc::bad_input, "AWS_REGION=eu-west-2"}}) {
        ScriptedServer server({answer, response(200)});
        const Result<void> stored = put_one(*open());
        ASSERT_FALSE(stored) << answer;
        EXPECT_EQ(stored.error().code, code);
        EXPECT_PRED2(has, stored.error().message + stored.error().hint, part);
    }
}

TEST_F(S3, RotatedCredentialsAreUsedAfterARefusal) {
    ScriptedServer server([](const std::string& request, size_t) {
        return has(request, "Credential=NEW/") ? response(200) : refusal(400, "ExpiredToken");
    });
    const auto bucket = open();
    write("credentials", "[default]\naws_access_key_id = NEW\naws_secret_access_key = S\n");
    EXPECT_TRUE(put_one(*bucket));
}

TEST_F(S3, StorageOptionsAreSignedForUploads) {
    ScriptedServer server({response(200, "", "X-Amz-Server-Side-Encryption: aws:kms\r\n")});
    const auto bucket = open_at("s3://b", {"aws:kms", "alias/k", "GLACIER_IR"}).value();
    EXPECT_TRUE(put_one(*bucket));
    for (const char* part : {"-encryption: aws:kms\r\n", "-kms-key-id: alias/k\r\n", "-class: GLACIER_IR\r\n",
                             "-encryption;x-amz-server-side-encryption-aws-kms-key-id;x-amz-storage-class,Signature="})
        EXPECT_PRED2(has, server.requests().back(), part);
    EXPECT_TRUE(get_one(*bucket));
    EXPECT_FALSE(has(server.requests().back(), "x-amz-s"));
    EXPECT_TRUE(put_one(*open()));
    EXPECT_FALSE(has(server.requests().back(), "x-amz-s"));
}

TEST_F(S3, DataIsUploadedAndUsedOnlyWithConfirmedEncryption) {
    const std::string confirmed = response(200, "abc", "X-Amz-Server-Side-Encryption: aws:kms\r\n");
    const std::string other = response(200, "", "X-Amz-Server-Side-Encryption: AES256\r\n"),
                      plain = response(200, "abc");
    ScriptedServer server({plain, other, confirmed, plain, plain, plain, confirmed});
    const auto bucket = open_at("s3://b", {"aws:kms"}).value();
    const std::vector<Bucket::Upload> objects{{"x", "abc"}};
    for (const char* name : {"encryption-test", "encryption-test", "x", "encryption-test"}) {
        EXPECT_PRED2(has, bucket->put(objects).error().message, "without confirming its encryption");
        EXPECT_PRED2(has, server.requests().back(), fmt::format("PUT /b/{} ", name));
    }
    EXPECT_EQ(get_one(*bucket).value(), "");
    EXPECT_TRUE(bucket->put(objects));
    EXPECT_EQ(get_one(*bucket).value(), "abc");
    EXPECT_TRUE(bucket->put(objects));
    EXPECT_EQ(server.requests().size(), 10u);  // The last upload needs no test.
}

TEST_F(S3, InvalidProxyIsNotQuoted) {
    set("AWS_ENDPOINT_URL", "http://127.0.0.1:1");
    for (const char* proxy : {"htp://user:hunter2@127.0.0.1:1", "user:hunter2/x@127.0.0.1:1"}) {
        set("http_proxy", proxy);
        const Error failure = put_one(*open_with_one_retry()).error();
        EXPECT_FALSE(has(failure.message, "hunter2")) << failure.message;
        EXPECT_PRED2(has, failure.hint, "http_proxy");
    }
}

TEST_F(S3, RefusalByAProxyNamesItsVariable) {
    for (const std::string scheme : {"http", "https"}) {
        const ScriptedServer proxy({response(403, "<html>")});
        set((scheme + "_proxy").c_str(), std::getenv("AWS_ENDPOINT_URL"));
        set("AWS_ENDPOINT_URL", scheme + "://127.0.0.1:1");
        const Error failure = put_one(*open_with_one_retry()).error();
        EXPECT_EQ(failure.code, Errc::denied) << failure.message;
        EXPECT_PRED2(has, failure.hint, "the proxy in " + scheme + "_proxy");
    }
}

TEST_F(S3, FrozenServerIsUnavailable) {
    ScriptedServer server(std::vector<std::string>{""});
    EXPECT_EQ(put_one(*open({seconds(1), {}})).error().code, Errc::unavailable);
}

TEST_F(S3, SignalAbortsAllCallsUntilItIsCleared) {
    const auto run = [] {
        init_process();
        ScriptedServer server([main_thread = ::pthread_self()](const std::string&, size_t index) {
            if (index == 0) ::pthread_kill(main_thread, SIGTERM);
            return std::vector<std::string>{"", response(503), response(200)}.at(index);
        });
        const auto bucket = open();
        CHECK(put_one(*bucket).error().code == Errc::failed);
        CHECK(put_one(*bucket).error().code == Errc::failed);
        clear_interrupt();
        CHECK(put_one(*bucket).has_value());
    };
    EXPECT_EXIT((run(), ::_exit(0)), testing::ExitedWithCode(0), "");  // init_process() cannot be undone.
}

constexpr const char* kContainerAnswer =
    R"({"AccessKeyId": "CONTAINER", "SecretAccessKey": "S", "Token": "T", "Expiration": "2200-01-01T00:00:00Z"})";
constexpr const char* kStsAnswer =
    "<Credentials><SessionToken>T</SessionToken><SecretAccessKey>S</SecretAccessKey><AccessKeyId>STS</AccessKeyId>"
    "<Expiration>2200-01-01T00:00:00.000Z</Expiration></Credentials>";
constexpr const char* kPrintKey = R"(echo '{"Version": 1, "AccessKeyId": "PROCESS", "SecretAccessKey": "S"}')";
constexpr int64_t kYear2200 = 7'258'118'400;

/// Starts without any source of credentials.
class S3Sources : public S3 {
protected:
    S3Sources() {
        set("PATH", "/usr/bin:/bin");
        write("credentials", "");
        write("token", "hunter2\n");
    }
    /// Answers like STS or the container endpoint, without using the network.
    Result<S3Credentials> fetch(Duration timeout = seconds(900)) {
        const auto send = [&](const CredentialRequest& request) -> Result<std::string> {
            sent_ = request;
            return std::string(request.form.empty() ? kContainerAnswer : kStsAnswer);
        };
        return fetch_s3_credentials(this_s3_process(), "eu-west-1", send, timeout);
    }
    void set_process(const std::string& command) const {
        write("config", "[default]\ncredential_process = " + command);
    }
    void set_web_identity() const {
        set("AWS_WEB_IDENTITY_TOKEN_FILE", token_file_);
        set("AWS_ROLE_ARN", "arn:role/a");
    }
    template <class T>
    static void expect_error(const Result<T>& result, Errc code, std::string_view part) {
        ASSERT_FALSE(result) << part;
        const std::string text = result.error().message + "\n" + result.error().hint;
        EXPECT_EQ(result.error().code, code) << text;
        EXPECT_PRED2(has, text, part);
        EXPECT_FALSE(has(text, "hunter2")) << text;
    }

    const std::string token_file_ = home_ + "/.aws/token";
    CredentialRequest sent_;
};

TEST_F(S3Sources, FirstSourceInTheOrderOfTheSdksIsUsed) {
    expect_error(fetch(), Errc::bad_input, "no credentials");
    set("AWS_CONTAINER_CREDENTIALS_FULL_URI", "http://localhost/full");
    EXPECT_EQ(fetch().value(), (S3Credentials{"CONTAINER", "S", "T", kYear2200}));
    set("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI", "/v2/x");
    EXPECT_TRUE(fetch());
    EXPECT_EQ(sent_.url, "http://169.254.170.2/v2/x");
    set_process("false");
    expect_error(fetch(), Errc::unavailable, "credential_process");
    set_process(kPrintKey);
    EXPECT_EQ(fetch().value(), (S3Credentials{"PROCESS", "S", ""}));
    write("credentials", "[default]\naws_access_key_id = FILE\naws_secret_access_key = S\n");
    EXPECT_EQ(fetch().value().id, "FILE");
    write("config", "[default]\nrole_arn = r\nrole_session_name = n\nweb_identity_token_file = " + token_file_);
    EXPECT_EQ(fetch().value(), (S3Credentials{"STS", "S", "T", kYear2200}));
    EXPECT_PRED2(has, sent_.form, "&RoleArn=r&RoleSessionName=n&");
    write("config", "[default]\nsso_session = s\n");
    set_web_identity();
    EXPECT_EQ(fetch().value().id, "STS");
    set("AWS_ACCESS_KEY_ID", "VARIABLE");
    expect_error(fetch(), Errc::bad_input, "incomplete");
    set("AWS_SECRET_ACCESS_KEY", "S");
    EXPECT_EQ(fetch().value().id, "VARIABLE");
}

TEST_F(S3Sources, UnsupportedSettingIsRefusedInsteadOfUsingAnotherIdentity) {
    write("credentials", "[default]\naws_access_key_id = FILE\naws_secret_access_key = hunter2\n");
    for (const char* name : {"source_profile", "credential_source", "sso_session", "sso_start_url", "mfa_serial"}) {
        write("config", fmt::format("[default]\n{} = hunter2\n", name));
        expect_error(open_at("s3://b"), Errc::bad_input, "export-credentials --profile default");
    }
    for (const char* name : {"role_arn", "web_identity_token_file"}) {
        write("config", fmt::format("[default]\n{} = x\n", name));
        expect_error(open_at("s3://b"), Errc::bad_input, "both a role and a token file");
    }
    write("config", "[default]\nuse_fips_endpoint = True\n");
    expect_error(open_at("s3://b"), Errc::bad_input, "set AWS_ENDPOINT_URL_S3");
    set("AWS_ENDPOINT_URL_S3", "https://fips.test");
    EXPECT_TRUE(open_at("s3://b"));
}

TEST_F(S3Sources, ContainerTokenIsSentOnlyToTrustedHosts) {
    for (const char* url : {"https://any.test/x", "http://127.8.9.1:80/x@y", "http://localhost", "http://[::1]:80/",
                            "http://169.254.170.2/", "http://169.254.170.23/v1", "http://[fd00:ec2::23]/v1"}) {
        set("AWS_CONTAINER_CREDENTIALS_FULL_URI", url);
        EXPECT_TRUE(fetch()) << url;
    }
    for (const char* url : {"http://hunter2.test/", "http://127.0.0.1.a.test/", "http://127.0.0.1:80@a.test/",
                            "http://169.254.169.254/", "http://[::2]/", "file:///etc/passwd", "localhost", "http://"}) {
        set("AWS_CONTAINER_CREDENTIALS_FULL_URI", url);
        expect_error(fetch(), Errc::bad_input, "loopback");
    }
    for (const char* path : {"@a.test/", ".a.test/", "54/"}) {
        set("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI", path);
        expect_error(fetch(), Errc::bad_input, "loopback");
    }
}

TEST_F(S3Sources, TokenFilesAreReadForEachRequest) {
    set("AWS_CONTAINER_CREDENTIALS_FULL_URI", "http://localhost/");
    set("AWS_CONTAINER_AUTHORIZATION_TOKEN", "fixed");
    EXPECT_TRUE(fetch());
    EXPECT_EQ(sent_.authorization, "fixed");
    set("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", token_file_);
    EXPECT_TRUE(fetch());
    EXPECT_EQ(sent_.authorization, "hunter2");
    write("token", "hunter2\r\nheader: x");
    expect_error(fetch(), Errc::unavailable, "unprintable");

    set_web_identity();
    write("token", "a+b\n");
    EXPECT_TRUE(fetch());
    EXPECT_EQ(sent_.url, "https://sts.eu-west-1.amazonaws.com");
    EXPECT_EQ(sent_.form,
              "Action=AssumeRoleWithWebIdentity&Version=2011-06-15&RoleArn=arn%3Arole%2Fa&RoleSessionName=raftctl"
              "&WebIdentityToken=a%2Bb");
    std::filesystem::remove(token_file_);
    expect_error(fetch(), Errc::unavailable, "token file");
}

TEST_F(S3Sources, FailureOfAProcessIsRetryableAndQuotesNothing) {
    for (const auto& [command, part] : std::vector<std::pair<std::string, std::string>>{
             {"echo hunter2; exit 3", "exit code 3"},
             {"kill -9 $$", "signal 9"},
             {"yes hunter2", "more than 64 KiB"},
             {"echo hunter2", "not JSON"},
             {"echo '[1]'", "not JSON"},
             {R"(echo '{"Version": 2, "AccessKeyId": "K", "SecretAccessKey": "hunter2"}')", "Version 1"},
             {R"(echo '{"Version": 1, "AccessKeyId": {}, "SecretAccessKey": "hunter2"}')", "incomplete"},
             {R"(echo '{"Version": 1, "AccessKeyId": "K", "SecretAccessKey": "S", "Expiration": "hunter2"}')",
              "Expiration"}}) {
        set_process(command);
        expect_error(fetch(), Errc::unavailable, part);
    }
    set_process("sleep 900");
    expect_error(fetch(milliseconds(20)), Errc::unavailable, "did not finish");
}

TEST_F(S3Sources, ProcessMayPrintATokenAndAnyFormOfExpiration) {
    for (const char* time : {"2200-01-01T00:00:00+00:00", "2199-12-31T16:00:00.123456789-08:00"}) {
        set_process(fmt::format(R"(echo '{{"Version": 1, "AccessKeyId": "K", "SecretAccessKey": "S", )"
                                R"("SessionToken": "T", "Expiration": "{}"}}')",
                                time));
        EXPECT_EQ(fetch().value(), (S3Credentials{"K", "S", "T", kYear2200})) << time;
    }
}

TEST_F(S3Sources, ProcessMayReadItsInputAndWriteAnyAmountOfErrors) {
    set_process(std::string("cat; head -c 1000000 /dev/zero >&2; ") + kPrintKey);
    EXPECT_EQ(fetch().value().id, "PROCESS");
}

TEST_F(S3Sources, FailedProcessLeavesNoChildren) {
    set_process("sleep 900 & echo $! >~/pid; exit 1");
    expect_error(fetch(), Errc::unavailable, "exit code 1");
    pid_t child = 0;
    ASSERT_TRUE(std::ifstream(home_ + "/pid") >> child);
    const Deadline deadline(seconds(60));
    while (!has_exited(child)) ASSERT_TRUE(deadline.wait_to_poll(milliseconds(1)));
}

TEST_F(S3Sources, SignalEndsTheWaitForAProcess) {
    set_process("kill -TERM $PPID; sleep 900");
    const auto run = [] {
        init_process();
        CHECK(put_one(*open()).error().message.starts_with("interrupted"));
        CHECK(::waitpid(-1, nullptr, WNOHANG) < 0);  // No child is left, not even a zombie.
        ::_exit(0);
    };
    EXPECT_EXIT(run(), testing::ExitedWithCode(0), "");  // init_process() cannot be undone.
}

TEST_F(S3Sources, OutageOfTheContainerEndpointIsRetried) {
    ScriptedServer server({response(500), response(403, "hunter2"), response(200, std::string(1 << 20, ' ')),
                           response(200, kContainerAnswer), response(200)});
    set("AWS_CONTAINER_CREDENTIALS_FULL_URI", std::string(std::getenv("AWS_ENDPOINT_URL")) + "/role");
    set("AWS_CONTAINER_AUTHORIZATION_TOKEN", "hunter2");
    const auto bucket = open_with_one_retry();
    expect_error(put_one(*bucket), Errc::unavailable, "container endpoint");
    EXPECT_TRUE(put_one(*bucket));
    ASSERT_EQ(server.requests().size(), 5u);
    EXPECT_PRED2(has, server.requests()[3], "GET /role ");
    EXPECT_PRED2(has, server.requests()[3], "Authorization: hunter2\r\n");
    EXPECT_PRED2(has, server.requests()[4], "Credential=CONTAINER/");
}

TEST_F(S3Sources, RefusalByStsIsRetryableAndQuotesNoToken) {
    set_web_identity();
    ScriptedServer server({refusal(403, "AccessDenied", "<Message>hunter2</Message>")});
    expect_error(put_one(*open_with_one_retry()), Errc::unavailable, "STS: status 403 AccessDenied");
    EXPECT_PRED2(has, server.requests().at(0), "POST / ");
    EXPECT_FALSE(has(server.requests().at(0), "Authorization"));
}

TEST_F(S3Sources, RefusalByTheBucketCausesOneRefresh) {
    set_web_identity();
    ScriptedServer server([](const std::string& request, size_t index) {
        if (!request.starts_with("POST") || index > 10) return refusal(403, "AccessDenied");
        return response(200, fmt::format("<AccessKeyId>KEY{}</AccessKeyId>{}", index, kStsAnswer));
    });
    EXPECT_EQ(put_one(*open_with_one_retry()).error().code, Errc::denied);
    ASSERT_EQ(server.requests().size(), 7u);  // The last three look for an object that is already stored.
    EXPECT_PRED2(has, server.requests()[3], "Credential=KEY2/");
}

TEST_F(S3Sources, ExpiredTokenIsRetryableWhileTheSourceIsDown) {
    set_process(kPrintKey);
    ScriptedServer server({refusal(400, "ExpiredToken")});
    const auto bucket = open_with_one_retry();
    set_process("false");
    expect_error(put_one(*bucket), Errc::unavailable, "credential_process");
}

class S3Refresh : public testing::Test {
protected:
    /// Returns the ID of the key with which a request at `time_s` is signed, or an empty string if the request fails.
    std::string key_at(int64_t time_s) {
        now_s_ = time_s;
        const Result<void> refreshed = cache_.refresh_if_due();
        if (refreshed) return cache_.current().id;
        EXPECT_EQ(refreshed.error().code, Errc::unavailable);
        return "";
    }
    Result<S3Credentials> fetch() {
        ++fetches_;
        now_s_ += fetch_duration_s_;
        return offered_;
    }

    Result<S3Credentials> offered_ = S3Credentials{"A", "S", "T", 3600};
    int64_t now_s_ = 0, fetch_duration_s_ = 0;
    int fetches_ = 0;
    CredentialCache cache_{[this] { return fetch(); }, [this] { return now_s_; }};
};

TEST_F(S3Refresh, StartsTenMinutesBeforeExpiry) {
    EXPECT_EQ(key_at(1), "A");
    offered_ = S3Credentials{"B", "S", ""};
    EXPECT_EQ(key_at(2999), "A");
    EXPECT_EQ(key_at(3000), "B");
    EXPECT_EQ(key_at(kYear2200), "B");
    EXPECT_EQ(fetches_, 2);
}

TEST_F(S3Refresh, FailureIsHiddenUntilExpiry) {
    EXPECT_EQ(key_at(1), "A");
    offered_ = error(Errc::bad_input, "the file is empty");
    for (int64_t time_s = 3000; time_s < 3300; ++time_s) EXPECT_EQ(key_at(time_s), "A");
    EXPECT_EQ(fetches_, 11);
    EXPECT_EQ(key_at(3599), "A");
    EXPECT_EQ(key_at(3600), "");
    offered_ = S3Credentials{"B", "S", "T", 7200};
    EXPECT_EQ(key_at(3600), "B");
}

TEST_F(S3Refresh, ExpiredCredentialsAreNeverUsed) {
    EXPECT_EQ(key_at(1), "A");
    offered_ = S3Credentials{"OLD", "S", "T", 3000};
    EXPECT_EQ(key_at(3000), "A");
    fetch_duration_s_ = 20;
    EXPECT_EQ(key_at(3590), "");
}

}  // namespace
}  // namespace raftd::cli
