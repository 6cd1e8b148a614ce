// Checks the contents of issued certificates and verifies them with OpenSSL. An error here would keep members
// from connecting or give a client extra permissions.
#include "cli/tls/authority.h"

#include <gtest/gtest.h>
#include <openssl/pem.h>
#include <openssl/x509v3.h>
#include <sys/stat.h>

#include <fstream>

#include "cli/tls/tls_files.h"
#include "conf/load.h"

namespace raftd::cli {
namespace {
namespace fs = std::filesystem;

const ClusterId kOurClusterId{0x6f1c, 1}, kOtherClusterId{0x6f1c, 2};
const Principal kFirstMember{kOurClusterId, NodeId{1}};
const Principal kIngestClient{kOurClusterId, {}, {.read = true, .append = true}, "ingest-2"};

const KeyPair& test_members_ca() {
    static const KeyPair pair = *create_ca(make_subject("demo", "members", "authority"));
    return pair;
}
const KeyPair& test_clients_ca() {
    static const KeyPair pair = *create_ca(make_subject("demo", "clients", "authority"));
    return pair;
}

using X509Pointer = std::unique_ptr<X509, decltype(&X509_free)>;
X509Pointer parse_pem(const std::string& pem) {
    std::unique_ptr<BIO, decltype(&BIO_free)> text(BIO_new_mem_buf(pem.data(), static_cast<int>(pem.size())), BIO_free);
    return {PEM_read_bio_X509(text.get(), nullptr, nullptr, nullptr), X509_free};
}

/// Verifies `certificate` for `purpose`, trusting only `ca_pem`. Returns "ok" or OpenSSL's error message.
std::string openssl_verify(const std::string& certificate, const std::string& ca_pem, int purpose) {
    const auto leaf = parse_pem(certificate), issuer = parse_pem(ca_pem);
    std::unique_ptr<X509_STORE, decltype(&X509_STORE_free)> store(X509_STORE_new(), X509_STORE_free);
    X509_STORE_add_cert(store.get(), issuer.get());
    X509_STORE_set_flags(store.get(), X509_V_FLAG_X509_STRICT);
    std::unique_ptr<X509_STORE_CTX, decltype(&X509_STORE_CTX_free)> chain(X509_STORE_CTX_new(), X509_STORE_CTX_free);
    X509_STORE_CTX_init(chain.get(), store.get(), leaf.get(), nullptr);
    X509_STORE_CTX_set_purpose(chain.get(), purpose);
    X509_verify_cert(chain.get());
    return X509_verify_cert_error_string(X509_STORE_CTX_get_error(chain.get()));
}

/// Returns the subject alternative names as OpenSSL prints them, or "none".
std::string subject_alt_names(const std::string& certificate) {
    const auto leaf = parse_pem(certificate);
    std::unique_ptr<BIO, decltype(&BIO_free)> text(BIO_new(BIO_s_mem()), BIO_free);
    const int at = X509_get_ext_by_NID(leaf.get(), NID_subject_alt_name, -1);
    if (at < 0) return "none";
    X509V3_EXT_print(text.get(), X509_get_ext(leaf.get(), at), 0, 0);
    char* bytes = nullptr;
    const long length = BIO_get_mem_data(text.get(), &bytes);
    return {bytes, static_cast<size_t>(length)};
}

TEST(CertificateAuthority, CertificatesAreValidOnlyForTheirPurpose) {
    const KeyPair member = *issue_certificate(test_members_ca(), kFirstMember, "demo member n1", 365);
    const KeyPair client = *issue_certificate(test_clients_ca(), kIngestClient, "demo client ingest-2", 365);
    EXPECT_EQ(openssl_verify(member.certificate, test_members_ca().certificate, X509_PURPOSE_SSL_SERVER), "ok");
    EXPECT_EQ(openssl_verify(member.certificate, test_members_ca().certificate, X509_PURPOSE_SSL_CLIENT), "ok");
    EXPECT_EQ(openssl_verify(client.certificate, test_clients_ca().certificate, X509_PURPOSE_SSL_CLIENT), "ok");
    EXPECT_NE(openssl_verify(client.certificate, test_clients_ca().certificate, X509_PURPOSE_SSL_SERVER), "ok");
    EXPECT_NE(openssl_verify(member.certificate, test_clients_ca().certificate, X509_PURPOSE_SSL_SERVER), "ok");
    EXPECT_NE(openssl_verify(client.certificate, test_members_ca().certificate, X509_PURPOSE_SSL_CLIENT), "ok");
}

TEST(CertificateAuthority, WritesExactlyOneSubjectAltName) {
    const KeyPair member = *issue_certificate(test_members_ca(), kFirstMember, "demo member n1", 365);
    const KeyPair client = *issue_certificate(test_clients_ca(), kIngestClient, "demo client ingest-2", 365);
    const std::string cluster = "URI:raftd://0000000000006f1c0000000000000001/";
    EXPECT_EQ(subject_alt_names(member.certificate), cluster + "member/1");
    EXPECT_EQ(subject_alt_names(client.certificate), cluster + "client/append+read/ingest-2");
    EXPECT_EQ(subject_alt_names(test_members_ca().certificate), "none");
    EXPECT_EQ(parse_certificate_info(member.certificate)->uri, uri_of(kFirstMember));
    EXPECT_EQ(parse_certificate_info(member.certificate)->subject, "demo member n1");
    EXPECT_EQ(parse_certificate_info(test_clients_ca().certificate)->subject, "demo clients authority");
}

// A comma would inject a second name, which could identify a member or grant more permissions.
TEST(CertificateAuthority, RejectsInvalidClientNames) {
    for (const char* name : {"", "a/b", "a,URI:raftd://x", "a b", "\xc3\xa4"}) {
        Principal principal = kIngestClient;
        principal.name = name;
        EXPECT_EQ(issue_certificate(test_clients_ca(), principal, "x", 365).error().code, Errc::bad_input) << name;
    }
    Principal no_permissions = kIngestClient;
    no_permissions.permissions = {};
    EXPECT_FALSE(issue_certificate(test_clients_ca(), no_permissions, "x", 365));
}

TEST(CertificateAuthority, IssuedCertificateCannotSign) {
    const KeyPair member = *issue_certificate(test_members_ca(), kFirstMember, "demo member n1", 365);
    const KeyPair issued_by_member = *issue_certificate(member, {kOurClusterId, NodeId{2}}, "demo member n2", 365);
    EXPECT_NE(openssl_verify(issued_by_member.certificate, member.certificate, X509_PURPOSE_SSL_SERVER), "ok");
}

TEST(CertificateAuthority, VerificationReportsTheCause) {
    const std::string& ca = test_members_ca().certificate;
    const KeyPair good = *issue_certificate(test_members_ca(), kFirstMember, "demo member n1", 365);
    EXPECT_TRUE(verify_certificate(good, ca, kFirstMember));
    auto check_result = [&](const KeyPair& pair, const std::string& ca_pem, const Principal& principal) {
        auto checked = verify_certificate(pair, ca_pem, principal);
        return checked ? std::string("good") : checked.error().message;
    };
    EXPECT_NE(check_result(good, test_clients_ca().certificate, kFirstMember), "good");
    EXPECT_NE(check_result(good, ca, {kOtherClusterId, NodeId{1}}).find("was issued to raftd://"), std::string::npos);
    EXPECT_NE(check_result({good.certificate, test_members_ca().key}, ca, kFirstMember).find("key"), std::string::npos);
    EXPECT_NE(check_result({}, ca, kFirstMember), "good");
    const KeyPair expired = *issue_certificate(test_members_ca(), kFirstMember, "demo member n1", -1);
    EXPECT_EQ(check_result(expired, ca, kFirstMember), "certificate has expired");
    EXPECT_LT(parse_certificate_info(expired.certificate)->remaining_s, 0);
}

TEST(CertificateAuthority, CertificateExpiresNoLaterThanCa) {
    const KeyPair short_lived_ca = *create_ca("brief", 10);
    const KeyPair member = *issue_certificate(short_lived_ca, kFirstMember, "demo member n1", 365);
    EXPECT_EQ(parse_certificate_info(member.certificate)->expires_at_s,
              parse_certificate_info(short_lived_ca.certificate)->expires_at_s);
    EXPECT_EQ(parse_certificate_info(member.certificate)->warning_period_s / 3600, 11 * 24 / 4);  // from yesterday on
    EXPECT_FALSE(parse_certificate_info(test_members_ca().certificate)->expires_soon());
}

TEST(CertificateAuthority, TruncatesLongSubjectAndKeepsRole) {
    const std::string subject = make_subject(std::string(63, 'c'), "member", std::string(63, 'm'));
    ASSERT_TRUE(issue_certificate(test_members_ca(), kFirstMember, subject, 365));
    EXPECT_LE(subject.size(), 64u);
    EXPECT_NE(subject.find(" member "), std::string::npos);
}

class TlsFiles : public testing::Test {
protected:
    TlsFiles() {
        dir_ = fs::path(testing::TempDir()) / ("raftd-tls-" + std::to_string(random_number()));
        spec_.name = "demo";
        spec_.id = kOurClusterId;
        for (uint64_t id : {1, 2, 3}) {
            conf::MemberSpec member;
            member.id = NodeId{id};
            member.name = "n" + std::to_string(id);
            if (id != 3) member.data = member.name;  // n3 runs on another machine
            spec_.members.push_back(member);
            conf::NodeSettings settings;
            settings.cluster = "../cluster.toml", settings.name = member.name, settings.data_dir = "data";
            if (id == 3) continue;
            fs::create_directories(dir_ / member.name);
            std::ofstream(dir_ / member.name / "raftd.toml") << conf::render_node_toml(settings);
        }
    }
    ~TlsFiles() override { fs::remove_all(dir_); }

    TlsSetup secure() {
        DirectoryBuilder builder;
        auto result = set_up_cluster_tls(builder, dir_, spec_, {});
        EXPECT_TRUE(result) << result.error().message;
        EXPECT_TRUE(write_tls_settings(builder, *result));
        builder.commit();
        return *result;
    }
    std::string file_text(const std::string& file) const { return *conf::read_text_file((dir_ / file).string()); }
    unsigned file_mode(const std::string& file) const {
        struct stat info {};
        EXPECT_EQ(::stat((dir_ / file).c_str(), &info), 0) << file;
        return info.st_mode & 0777;
    }

    fs::path dir_;
    conf::ClusterSpec spec_;
};

TEST_F(TlsFiles, CreatesAllFilesOfCluster) {
    EXPECT_EQ(locate_ca(dir_, spec_), CaLocation::none);
    EXPECT_EQ(secure().settings.size(), 2u);
    EXPECT_EQ(locate_ca(dir_, spec_), CaLocation::local);
    const std::string members = file_text("tls/authority/members-ca.pem"),
                      clients = file_text("tls/authority/clients-ca.pem");
    EXPECT_TRUE(verify_certificate({file_text("n2/tls/member.pem"), file_text("n2/tls/member.key")}, members,
                                   {kOurClusterId, NodeId{2}}));
    EXPECT_TRUE(verify_certificate({file_text("tls/client.pem"), file_text("tls/client.key")}, clients,
                                   {kOurClusterId, {}, Permissions::all(), "admin"}));
    for (const char* copy : {"tls/members-ca.pem", "n1/tls/members-ca.pem"}) EXPECT_EQ(file_text(copy), members);
    EXPECT_EQ(file_text("n1/tls/clients-ca.pem"), clients);
    EXPECT_EQ(conf::load_node_settings((dir_ / "n1/raftd.toml").string())->tls.dir,
              (dir_ / "n1/tls").lexically_normal().string());
    for (const char* key : {"tls/client.key", "tls/authority/members-ca.key", "n1/tls/member.key"})
        EXPECT_EQ(file_mode(key), 0600u) << key;
    for (const char* dir : {"tls", "tls/authority", "n1/tls"}) EXPECT_EQ(file_mode(dir), 0700u) << dir;
}

TEST_F(TlsFiles, SecondCallCreatesOnlyMissingFiles) {
    secure();
    const std::string before = file_text("n1/tls/member.pem");
    TlsSetup again = secure();
    EXPECT_TRUE(again.written.empty() && again.settings.empty());
    fs::remove(dir_ / "n2/tls/member.key");
    again = secure();
    EXPECT_EQ(again.written.size(), 2u) << "a key and its certificate";
    EXPECT_EQ(file_text("n1/tls/member.pem"), before);
}

// Otherwise, a daemon that reads the file through its group could not restart.
TEST_F(TlsFiles, ReplacedFileKeepsGroupAccess) {
    fs::permissions(dir_ / "n1/raftd.toml", fs::perms(0644));
    secure();
    EXPECT_EQ(file_mode("n1/raftd.toml"), 0644u);
    fs::permissions(dir_ / "n1/tls/member.key", fs::perms(0644));
    DirectoryBuilder builder;
    WrittenPaths written;
    const ClusterCas authorities = *load_cas(dir_, "demo");
    EXPECT_TRUE(ensure_certificate(builder, authorities, member_holder(dir_ / "n1", spec_, spec_.members[0]),
                                   {30, true}, written));
    EXPECT_EQ(file_mode("n1/tls/member.key"), 0640u);
}

// After a client key is stolen, the operator replaces the clients' CA to revoke the old client certificates.
TEST_F(TlsFiles, NewClientCaKeepsMemberCertificates) {
    secure();
    const KeyPair stolen{file_text("tls/client.pem"), file_text("tls/client.key")};
    const std::string member = file_text("n1/tls/member.pem");
    fs::create_directories(dir_ / "ingest-tls");
    for (const char* file : {"client.pem", "client.key"}) fs::copy(dir_ / "tls" / file, dir_ / "ingest-tls" / file);
    for (const char* file : {"tls/authority/clients-ca.pem", "tls/authority/clients-ca.key"}) fs::remove(dir_ / file);
    secure();
    const Principal admin{kOurClusterId, {}, Permissions::all(), "admin"};
    EXPECT_EQ(file_text("n1/tls/clients-ca.pem"), file_text("tls/authority/clients-ca.pem"));
    EXPECT_FALSE(verify_certificate(stolen, file_text("n1/tls/clients-ca.pem"), admin));
    EXPECT_TRUE(verify_certificate({file_text("tls/client.pem"), file_text("tls/client.key")},
                                   file_text("n1/tls/clients-ca.pem"), admin));
    EXPECT_EQ(file_text("n1/tls/member.pem"), member);
    std::string untrusted;
    for (const CertificateFile& entry : list_certificates(all_tls_dirs(dir_, spec_)))
        if (!entry.info || !entry.problem.empty()) untrusted += fs::relative(entry.file, dir_).string();
    EXPECT_EQ(untrusted, "ingest-tls/client.pem");
}

/// A CA that has issued raftctl's certificate twice.
struct IssuedKeyList : TlsFiles {
    void SetUp() override {
        secure();
        issue();
    }
    void issue() {
        fs::remove(dir_ / "tls/client.pem");
        DirectoryBuilder builder;
        WrittenPaths written;
        CertificateHolder holder = admin_holder(dir_, spec_);
        ASSERT_TRUE(ensure_certificate(builder, *load_cas(dir_, "demo"), holder, {}, written));
        builder.commit();
    }
    void run(const std::string& command) {
        ASSERT_EQ(std::system(("cd '" + dir_.string() + "' && " + command).c_str()), 0) << command;
    }
    void remove_stamp() { run("sed -i /original=/d tls/authority/issued-keys"); }
    /// Returns the number of known keys, and whether they are all.
    std::pair<size_t, bool> find() {
        const IssuedKeys keys = find_issued_keys(dir_, "admin").value();
        return {keys.ids.size(), keys.is_complete};
    }
};

TEST_F(IssuedKeyList, OriginalIsCompleteAfterARenameOrAChangeOfPermissions) {
    for (const bool has_stamp : {true, false}) {
        if (!has_stamp) remove_stamp();
        run("mv tls moved && chown -R $(id -u) moved && chmod -R go= moved && mv moved tls");
        EXPECT_TRUE(find().second);
        issue();
        EXPECT_TRUE(find().second);
    }
}

TEST_F(IssuedKeyList, CopyStaysIncompleteUntilItIsDeclaredCurrent) {
    // The explicit times stand for the time that passes before a restore. The first value is false for version 0.4.0.
    const std::string tar = "tar -cf backup.tar --mtime=@1 ";
    const std::vector<std::pair<bool, std::string>> copies{
        {true, tar + "tls && tar -xf backup.tar"},
        {true, tar + "tls/authority && tar -xf backup.tar"},
        {true, tar + "tls/authority/issued-keys && tar -xf backup.tar"},
        {true, "mv tls old && cp -a old tls && rm -r old"},
        {true, "mv tls old && cp -r old tls && rm -r old"},
        {true, "cp -r tls old && cp -r old/. tls && rm -r old && touch -d tomorrow tls/authority/*"},
        {false, tar + "tls/authority && tar -xf backup.tar"},
        {false, tar + "tls/authority && tar -xf backup.tar && touch tls/authority/issued-keys"}};
    for (const auto& [has_stamp, command] : copies) {
        SCOPED_TRACE(command);
        if (!has_stamp) remove_stamp();
        run(command);
        EXPECT_FALSE(find().second);
        issue();
        secure();
        EXPECT_FALSE(find().second);

        run("echo " + find_issued_keys(dir_, "admin").value().stamp + " >> tls/authority/issued-keys");
        EXPECT_TRUE(find().second);
        run("rm tls/authority/clients-ca.*");
        secure();
        issue();
        EXPECT_TRUE(find().second);
    }
}

TEST_F(IssuedKeyList, WithoutAStampIsACopyIfItLacksTheOwnKey) {
    remove_stamp();
    run("sed -i '$d' tls/authority/issued-keys");
    EXPECT_EQ(find(), std::pair(size_t{1}, false));
}

TEST_F(IssuedKeyList, CopyIsCompleteAfterTheClientCaIsReplaced) {
    run("mv tls old && cp -a old tls");
    EXPECT_EQ(find(), std::pair(size_t{2}, false));
    run("rm tls/authority/clients-ca.*");
    secure();
    EXPECT_TRUE(find().second);
}

TEST_F(TlsFiles, MissingCaKeyDoesNotCreateNewCa) {
    secure();
    fs::remove(dir_ / "tls/authority/members-ca.key");
    DirectoryBuilder builder;
    EXPECT_EQ(set_up_cluster_tls(builder, dir_, spec_, {}).error().code, Errc::not_found);
    fs::remove_all(dir_ / "tls/authority");
    EXPECT_EQ(locate_ca(dir_, spec_), CaLocation::remote);
    fs::remove_all(dir_ / "tls");  // a machine that only runs members
    EXPECT_EQ(locate_ca(dir_, spec_), CaLocation::remote);
}

TEST_F(TlsFiles, DetectsExposedKeysAndRemovesOnlyTlsFiles) {
    secure();
    const auto dirs = all_tls_dirs(dir_, spec_);
    EXPECT_EQ(list_certificates(dirs).size(), 5u);
    fs::permissions(dir_ / "n1/tls/member.key", fs::perms(0644));
    for (const CertificateFile& entry : list_certificates(dirs))
        EXPECT_EQ(entry.is_key_exposed, entry.file.ends_with("n1/tls/member.pem")) << entry.file;
    std::ofstream(dir_ / "tls" / "notes.txt") << "mine";
    for (const fs::path& dir : dirs) EXPECT_TRUE(remove_certificates(dir));
    EXPECT_FALSE(fs::exists(dir_ / "n1/tls") || fs::exists(dir_ / "tls/authority"));
    EXPECT_EQ(std::distance(fs::directory_iterator(dir_ / "tls"), {}), 1);
}

}  // namespace
}  // namespace raftd::cli
