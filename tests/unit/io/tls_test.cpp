// Tests TLS connections. Both ends must reject invalid certificates and peers that do not use TLS, and data
// must arrive intact.
#include "io/asio/tls.h"

#include <openssl/ssl.h>

#include <fstream>

#include "io/asio/tls_keys.h"
#include "tests/unit/io/certificates.h"
#include "tests/unit/io/test_world.h"

namespace raftd::io::asio {
namespace {

const ClusterId kCluster{1, 2}, kOtherCluster{1, 3};
const std::string kMember1Uri = uri_of({kCluster, NodeId{1}}), kMember2Uri = uri_of({kCluster, NodeId{2}});
const std::string kClientUri = uri_of({kCluster, NodeId{}, {.read = true}, "reader"});

struct Tls : ::testing::Test {
    TempDir dir;
    TestCertificate members_ca{{.uri = {}, .is_ca = true}}, clients_ca{{.uri = {}, .is_ca = true}};

    Tls() {
        members_ca.write(dir / "members-ca.pem");
        clients_ca.write(dir / "clients-ca.pem");
    }
    std::shared_ptr<const TlsKeys> make_keys(const CertificateSpec& spec, const TestCertificate& issuer) {
        return make_keys(TestCertificate(spec, &issuer));
    }
    std::shared_ptr<const TlsKeys> make_keys(const TestCertificate& certificate) {
        certificate.write(dir / "own.pem", dir / "own.key");
        auto loaded = TlsKeys::load({dir / "own.pem", dir / "own.key", dir / "members-ca.pem", dir / "clients-ca.pem"});
        EXPECT_TRUE(loaded) << loaded.error().message;
        return *loaded;
    }
    std::shared_ptr<const TlsKeys> member_keys(const std::string& uri) { return make_keys({.uri = uri}, members_ca); }
    std::shared_ptr<const TlsKeys> client_keys() {
        return make_keys({.uri = kClientUri, .usage = "clientAuth"}, clients_ca);
    }
};

LoopOptions options_with_tls(std::shared_ptr<const TlsKeys> keys, ReplacedKeys replaced = {}) {
    LoopOptions options = patient_options();
    options.replaced_tls = std::move(replaced);
    options.tls = std::move(keys);
    options.tls_mismatch_frame = Slice::copy_of(as_bytes(std::string_view("not TLS")));
    return options;
}

struct TlsPair {
    TlsPair(std::shared_ptr<const TlsKeys> server_keys, std::shared_ptr<const TlsKeys> dialer_keys, ConnClass kind,
            ReplacedKeys replaced = {})
        : server(options_with_tls(std::move(server_keys), std::move(replaced))),
          client(options_with_tls(std::move(dialer_keys))) {
        EXPECT_EQ(server.world.network.listen(kind, "127.0.0.1:0"), 0);
        to_server = client.world.network.connect(kind, server.loop.listen_addresses().at(0));
        send_frame(client, to_server, 1, "hello");  // sending before the connection is open is allowed
    }
    bool run(const std::function<bool()>& done) { return run_until({&server, &client}, done); }
    TestWorld server, client;
    ConnId to_server{};
};

TEST_F(Tls, BothEndsReportPeerPrincipal) {
    TlsPair peers(member_keys(kMember1Uri), member_keys(kMember2Uri), ConnClass::peer_control);
    ASSERT_TRUE(peers.run([&] { return !peers.server.frames.empty(); }));
    EXPECT_EQ(peers.server.opened.at(0).principal, (Principal{kCluster, NodeId{2}}));
    EXPECT_EQ(peers.client.opened.at(0).principal, (Principal{kCluster, NodeId{1}}));
    TlsPair reader(member_keys(kMember1Uri), client_keys(), ConnClass::client);
    ASSERT_TRUE(reader.run([&] { return !reader.server.frames.empty(); }));
    EXPECT_EQ(reader.server.opened.at(0).principal, parse_principal(kClientUri));
}

/// Member 1 of kCluster has replaced member 1 of kOtherCluster, whose CA may have been stolen.
struct ReplacedTls : Tls {
    TestCertificate old_ca{{.uri = {}, .is_ca = true}};
    std::shared_ptr<const TlsKeys> current = member_keys(kMember1Uri);
    ReplacedKeys replaced{old_keys({kOtherCluster, NodeId{1}})};

    std::shared_ptr<const TlsKeys> old_keys(const Principal& principal) {
        TestCertificate({.uri = uri_of(principal)}, &old_ca).write(dir / "old.pem", dir / "old.key");
        old_ca.write(dir / "old-ca.pem");
        return *TlsKeys::load({dir / "old.pem", dir / "old.key", dir / "old-ca.pem", {}});
    }

    /// Dials member 1 with the certificate of `principal` from `issuer`, asks for `cluster`, and verifies nothing.
    /// Returns the identity that member 1 accepts.
    std::optional<Principal> dial(const Principal& principal, const TestCertificate& issuer,
                                  std::optional<ClusterId> cluster) {
        TestCertificate({.uri = uri_of(principal)}, &issuer).write(dir / "caller.pem", dir / "caller.key");
        const SslContext context(SSL_CTX_new(TLS_client_method()));
        SSL_CTX_use_certificate_chain_file(context.get(), (dir / "caller.pem").c_str());
        SSL_CTX_use_PrivateKey_file(context.get(), (dir / "caller.key").c_str(), SSL_FILETYPE_PEM);
        const SslPointer caller(SSL_new(context.get()));
        SSL_set_bio(caller.get(), BIO_new(BIO_s_mem()), BIO_new(BIO_s_mem()));
        if (cluster) name_cluster(caller.get(), *cluster);

        TlsSession member(current, TlsSession::Role::accepts_members);
        member.offer_replaced_keys(replaced);
        for (int flight = 0; flight < 2; ++flight) {
            SSL_connect(caller.get());
            std::array<std::byte, 8192> sent;
            const int bytes = BIO_read(SSL_get_wbio(caller.get()), sent.data(), sent.size());
            member.feed(ByteView(sent).first(static_cast<size_t>(std::max(bytes, 0))));
            const ByteView response = member.pending_output();
            BIO_write(SSL_get_rbio(caller.get()), response.data(), static_cast<int>(response.size()));
            member.consume_output(response.size());
        }
        return member.is_established() ? std::optional(member.peer()) : std::nullopt;
    }
};

TEST_F(ReplacedTls, AnOldMemberReachesTheOldKeyOnlyOnThePeerPort) {
    const Principal old_member{kOtherCluster, NodeId{2}};
    TlsPair peers(current, old_keys(old_member), ConnClass::peer_control, replaced);
    ASSERT_TRUE(peers.run([&] { return !peers.server.opened.empty(); }));
    EXPECT_EQ(peers.server.opened.at(0).principal, old_member);
    EXPECT_EQ(peers.client.opened.at(0).principal, (Principal{kOtherCluster, NodeId{1}}));

    TlsPair client(current, old_keys(old_member), ConnClass::client, replaced);
    ASSERT_TRUE(client.run([&] { return !client.client.closed.empty(); }));
    EXPECT_TRUE(client.server.opened.empty());
}

TEST_F(ReplacedTls, EachCaVouchesOnlyForItsOwnCluster) {
    const Principal new_member{kCluster, NodeId{2}}, old_member{kOtherCluster, NodeId{2}};
    for (const std::optional<ClusterId> cluster : {std::optional(kCluster), std::optional(kOtherCluster), {}}) {
        const bool asks_for_old = cluster == kOtherCluster;
        EXPECT_EQ(dial(new_member, members_ca, cluster).has_value(), !asks_for_old);
        EXPECT_EQ(dial(old_member, old_ca, cluster).has_value(), asks_for_old);
        EXPECT_FALSE(dial(new_member, old_ca, cluster));
        EXPECT_FALSE(dial(old_member, members_ca, cluster));
    }
}

TEST_F(Tls, CarriesFramesBothWaysInOrder) {
    TlsPair link(member_keys(kMember1Uri), member_keys(kMember2Uri), ConnClass::peer_control);
    ASSERT_TRUE(link.run([&] { return !link.server.frames.empty(); }));
    const ConnId to_client = link.server.opened.at(0).conn;
    std::vector<std::string> bodies;
    for (size_t size : {0ul, 10ul, 5000ul, 16'368ul, 70'000ul, 1ul << 20, 12ul << 20, 1ul})
        bodies.push_back(random_body(size, size));
    for (size_t i = 0; i < bodies.size(); ++i) {
        send_frame(link.client, link.to_server, static_cast<uint32_t>(i), bodies[i]);
        send_frame(link.server, to_client, static_cast<uint32_t>(i), bodies[bodies.size() - 1 - i]);
    }
    ASSERT_TRUE(link.run(
        [&] { return link.server.frames.size() == bodies.size() + 1 && link.client.frames.size() == bodies.size(); }));
    for (size_t i = 0; i < bodies.size(); ++i) {
        EXPECT_TRUE(body_of(link.server.frames[i + 1].bytes) == bodies[i]) << i;
        EXPECT_TRUE(body_of(link.client.frames[i].bytes) == bodies[bodies.size() - 1 - i]) << i;
    }
    // A frame that is sent just before close() arrives, and the close is reported in the same way as without
    // TLS.
    send_frame(link.client, link.to_server, 99, "bye");
    link.client.world.network.close(link.to_server);
    ASSERT_TRUE(link.run([&] { return !link.server.closed.empty(); }));
    EXPECT_EQ(link.server.frames.back().stream, 99u);
    EXPECT_EQ(link.server.closed[0].close_reason, CloseReason::remote);
}

// The end with the invalid certificate sees the connection close, and the other end never gets an Opened
// event.
TEST_F(Tls, BothEndsRejectInvalidCertificates) {
    const TestCertificate unknown_ca({.uri = {}, .is_ca = true});
    const struct {
        const char* description;
        CertificateSpec spec;
        const TestCertificate* issuer;
    } cases[] = {
        {"self-signed", {.uri = kMember2Uri}, nullptr},
        {"signed by an unknown CA", {.uri = kMember2Uri}, &unknown_ca},
        {"signed by the client CA", {.uri = kMember2Uri}, &clients_ca},
        {"expired", {.uri = kMember2Uri, .not_before_s = -7200, .not_after_s = -60}, &members_ca},
        {"not yet valid", {.uri = kMember2Uri, .not_before_s = 3000}, &members_ca},
        {"wrong cluster", {.uri = uri_of({kOtherCluster, NodeId{2}})}, &members_ca},
        {"client identity", {.uri = kClientUri}, &members_ca},
        {"wrong key usage", {.uri = kMember2Uri, .usage = "codeSigning"}, &members_ca},
        {"two member identities", {.uri = kMember2Uri, .second_uri = kMember1Uri}, &members_ca},
        {"no identity", {.uri = "https://example.org"}, &members_ca},
    };
    for (const auto& test_case : cases) {
        TestCertificate(test_case.spec, test_case.issuer).write(dir / "wrong.pem", dir / "wrong.key");
        const TlsFiles files{dir / "wrong.pem", dir / "wrong.key", dir / "members-ca.pem", dir / "clients-ca.pem"};
        auto loaded = TlsKeys::load(files);
        if (!loaded) {  // the owner rejects the certificate before any peer sees it
            EXPECT_NE(loaded.error().message.find("does not identify a member or client"), std::string::npos)
                << test_case.description;
            continue;
        }
        TlsPair bad_client(member_keys(kMember1Uri), *loaded, ConnClass::peer_control);
        ASSERT_TRUE(bad_client.run([&] { return !bad_client.client.closed.empty(); })) << test_case.description;
        EXPECT_TRUE(bad_client.server.opened.empty()) << test_case.description;
        TlsPair bad_server(*loaded, member_keys(kMember1Uri), ConnClass::peer_control);
        ASSERT_TRUE(bad_server.run([&] { return !bad_server.client.closed.empty(); })) << test_case.description;
        EXPECT_TRUE(bad_server.client.opened.empty()) << test_case.description;
        EXPECT_TRUE(bad_server.server.opened.empty()) << test_case.description;
        EXPECT_EQ(bad_server.client.closed[0].close_reason, CloseReason::peer_untrusted) << test_case.description;
    }
}

TEST_F(Tls, ListenersRejectCertificatesOfWrongRole) {
    TlsPair client_at_peers(member_keys(kMember1Uri), client_keys(), ConnClass::peer_control);
    ASSERT_TRUE(client_at_peers.run([&] { return !client_at_peers.client.closed.empty(); }));
    EXPECT_EQ(client_at_peers.client.closed[0].close_reason, CloseReason::certificate_rejected);
    TlsPair member_at_clients(member_keys(kMember1Uri), member_keys(kMember2Uri), ConnClass::client);
    ASSERT_TRUE(member_at_clients.run([&] { return !member_at_clients.client.closed.empty(); }));
    EXPECT_TRUE(member_at_clients.server.opened.empty());
}

TEST_F(Tls, RejectsPlaintextPeers) {
    TlsPair plain_client(member_keys(kMember1Uri), nullptr, ConnClass::client);
    ASSERT_TRUE(plain_client.run([&] { return !plain_client.client.closed.empty(); }));
    EXPECT_TRUE(plain_client.server.opened.empty());
    TlsPair plain_server(nullptr, client_keys(), ConnClass::client);
    ASSERT_TRUE(plain_server.run([&] { return !plain_server.client.closed.empty(); }));
    EXPECT_TRUE(plain_server.client.opened.empty());
    EXPECT_EQ(plain_server.client.closed[0].close_reason, CloseReason::no_tls);
}

TEST_F(Tls, UnixSocketDoesNotRequireTls) {
    TestWorld server(options_with_tls(member_keys(kMember1Uri))), client;
    const std::string address = "unix:" + dir / "admin.sock";
    ASSERT_EQ(server.world.network.listen(ConnClass::admin, address), 0);
    client.world.network.connect(ConnClass::admin, address);
    ASSERT_TRUE(run_until({&server, &client}, [&] { return !server.opened.empty(); }));
    EXPECT_FALSE(server.opened[0].principal);
}

TEST_F(Tls, NewKeysApplyToNewConnections) {
    TlsPair link(member_keys(kMember1Uri), member_keys(kMember2Uri), ConnClass::peer_control);
    ASSERT_TRUE(link.run([&] { return !link.server.frames.empty(); }));
    link.server.loop.set_tls_keys(member_keys(uri_of({kCluster, NodeId{7}})));
    link.client.world.network.connect(ConnClass::peer_control, link.server.loop.listen_addresses().at(0));
    ASSERT_TRUE(link.run([&] { return link.client.opened.size() == 2; }));
    EXPECT_EQ(link.client.opened[1].principal->member, NodeId{7});
    send_frame(link.client, link.to_server, 2, "still here");
    EXPECT_TRUE(link.run([&] { return link.server.frames.size() == 2; }));
}

// Replacing the CA revokes a stolen certificate, both on open connections and during a handshake. Reloading
// the same CA keeps clients connected.
TEST_F(Tls, ReplacingCaDisconnectsItsClients) {
    TlsPair link(member_keys(kMember1Uri), client_keys(), ConnClass::client);
    ASSERT_TRUE(link.run([&] { return !link.server.frames.empty(); }));
    link.server.loop.set_tls_keys(member_keys(kMember1Uri));
    send_frame(link.client, link.to_server, 2, "still here");
    ASSERT_TRUE(link.run([&] { return link.server.frames.size() == 2; }));
    TlsPair late(member_keys(kMember1Uri), client_keys(), ConnClass::client);
    ASSERT_TRUE(late.run([&] { return late.server.loop.counters().send_calls != 0; }));
    ASSERT_TRUE(late.server.opened.empty()) << "the handshake finished too early";
    members_ca.write(dir / "clients-ca.pem");  // replace the client CA
    for (TlsPair* pair : {&link, &late}) {
        pair->server.loop.set_tls_keys(member_keys(kMember1Uri));
        EXPECT_TRUE(pair->run([&] { return !pair->client.closed.empty(); }));
    }
    EXPECT_TRUE(late.server.opened.empty());
}

// Many clients stay connected indefinitely, so their permissions must end when their certificates expire. A
// cluster whose member certificates were not renewed must keep working.
TEST_F(Tls, CertificateExpiryDisconnectsClientsButNotMembers) {
    for (long lifetime_s = 2;; lifetime_s *= 2) {
        TlsPair peers(member_keys(kMember1Uri), make_keys({.uri = kMember2Uri, .not_after_s = lifetime_s}, members_ca),
                      ConnClass::peer_control);
        TlsPair reader(member_keys(kMember1Uri),
                       make_keys({.uri = kClientUri, .usage = "clientAuth", .not_after_s = lifetime_s}, clients_ca),
                       ConnClass::client);
        for (TlsPair* pair : {&peers, &reader})
            ASSERT_TRUE(pair->run([&] { return !pair->server.frames.empty() || !pair->client.closed.empty(); }));
        if (peers.server.frames.empty() || reader.server.frames.empty()) continue;  // expired too early
        ASSERT_TRUE(reader.run([&] { return !reader.server.closed.empty(); }));
        send_frame(peers.client, peers.to_server, 2, "still here");
        EXPECT_TRUE(peers.run([&] { return peers.server.frames.size() == 2; }));
        return;
    }
}

TEST_F(Tls, SilentConnectionsDoNotLockOutMembers) {
    LoopOptions options = options_with_tls(member_keys(kMember1Uri));
    options.peer_connections_max = 2;
    TestWorld server(options), idle_clients, member_world(options_with_tls(member_keys(kMember2Uri)));
    ASSERT_EQ(server.world.network.listen(ConnClass::peer_control, "127.0.0.1:0"), 0);
    const std::string address = server.loop.listen_addresses().at(0);
    for (int i = 0; i < 5; ++i) idle_clients.world.network.connect(ConnClass::peer_control, address);
    ASSERT_TRUE(run_until({&server, &idle_clients}, [&] { return idle_clients.opened.size() == 5; }));
    member_world.world.network.connect(ConnClass::peer_control, address);
    ASSERT_TRUE(run_until({&server, &member_world},
                          [&] { return !member_world.opened.empty() || !member_world.closed.empty(); }));
    EXPECT_EQ(member_world.opened.size(), 1u);
}

/// Returns a ClientHello that offers only the key exchange `group`.
std::string make_hello(const char* group) {
    const std::unique_ptr<SSL_CTX, void (*)(SSL_CTX*)> context(SSL_CTX_new(TLS_client_method()), SSL_CTX_free);
    const std::unique_ptr<SSL, void (*)(SSL*)> ssl(SSL_new(context.get()), SSL_free);
    EXPECT_EQ(SSL_set1_groups_list(ssl.get(), group), 1);
    SSL_set_bio(ssl.get(), BIO_new(BIO_s_mem()), BIO_new(BIO_s_mem()));
    SSL_connect(ssl.get());
    std::string hello(BIO_ctrl_pending(SSL_get_wbio(ssl.get())), 0);
    BIO_read(SSL_get_wbio(ssl.get()), hello.data(), static_cast<int>(hello.size()));
    return hello;
}

bool has_response(const RawSocket& socket) {
    char byte = 0;
    return ::recv(socket.descriptor, &byte, 1, MSG_DONTWAIT | MSG_PEEK) == 1;
}

TEST_F(Tls, AcceptsTheUsualKeyExchangesButNoExpensiveOne) {
    std::vector<std::string> groups{"X25519", "X448", "P-256", "P-384", "P-521", "ffdhe2048"};
    if (OpenSSL_version_num() >= 0x3050'0000) groups.push_back("X25519MLKEM768");
    const auto keys = member_keys(kMember1Uri);
    for (const std::string& group : groups) {
        TlsSession server(keys, TlsSession::Role::accepts_http_clients);
        server.feed(as_bytes(make_hello(group.c_str())));
        EXPECT_EQ(server.failure() == TlsSession::Failure::none, group != "ffdhe2048") << group;
    }
}

// Parsing one crafted chain can take seconds. Verification ignores the added certificates, so a refusal shows that the
// chain was not parsed.
TEST_F(Tls, CostlyChainsAreRefusedBeforeTheyAreParsed) {
    const auto server_keys = member_keys(kMember1Uri);
    const auto refusal_of = [&](const CertificateSpec& added, int copies) {
        TestCertificate({.uri = kMember2Uri}, &members_ca).write(dir / "chain.pem", dir / "chain.key");
        TestCertificate(added).write(dir / "added.pem");
        for (int i = 0; i < copies; ++i)
            std::ofstream(dir / "chain.pem", std::ios::app) << std::ifstream(dir / "added.pem").rdbuf();
        const auto keys = TlsKeys::load({dir / "chain.pem", dir / "chain.key", dir / "members-ca.pem", {}});

        TlsSession caller(*keys, TlsSession::Role::connects_as_member);
        TlsSession server(server_keys, TlsSession::Role::accepts_members);
        for (int flight = 0; flight < 2; ++flight) {
            server.feed(caller.pending_output());
            caller.consume_output(caller.pending_output().size());
            caller.feed(server.pending_output());
            server.consume_output(server.pending_output().size());
        }
        return server.is_established() ? "accepted" : server.failure_message();
    };

    EXPECT_EQ(refusal_of({.uri = {}}, 9), "accepted");
    EXPECT_EQ(refusal_of({.uri = {}}, 10), "its certificate chain is too long");
    EXPECT_EQ(refusal_of({.uri = {}, .has_explicit_curve = true}, 1),
              "its certificate chain has a key with explicit curve parameters");
}

TEST_F(Tls, CostlyHellosWaitForTheOthersEvenAtTheSameAddress) {
    TestWorld server(options_with_tls(member_keys(kMember1Uri)));
    ASSERT_EQ(server.world.network.listen(ConnClass::peer_control, "127.0.0.1:0"), 0);
    const std::string address = server.loop.listen_addresses().at(0), costly = make_hello("P-384");
    std::deque<RawSocket> strangers;
    for (int i = 0; i < 100; ++i) strangers.emplace_back(address).write(costly);
    const RawSocket ordinary(address);
    ordinary.write(make_hello("X25519"));

    ASSERT_TRUE(run_until({&server}, [&] { return has_response(ordinary); }));
    EXPECT_LT(std::ranges::count_if(strangers, has_response), 50);
    EXPECT_TRUE(run_until({&server}, [&] { return has_response(strangers.front()); }));
}

TEST_F(Tls, AFloodOfHandshakesDelaysOnlyItsOwnAddress) {
    LoopOptions options = options_with_tls(member_keys(kMember1Uri));
    options.peer_connections_max = 100;
    TestWorld server(options), member(options_with_tls(member_keys(kMember2Uri)));
    ASSERT_EQ(server.world.network.listen(ConnClass::peer_control, "127.0.0.1:0"), 0);
    const std::string address = server.loop.listen_addresses().at(0), hello = make_hello("P-384");

    // The member is in the middle of the flood, which is long enough to evict every older connection.
    std::deque<RawSocket> strangers;
    for (int i = 0; i < 400; ++i) {
        if (i == 100) member.world.network.connect(ConnClass::peer_control, address);
        strangers.emplace_back(address, 1).write(hello);
    }
    for (int turn = 0; turn < 14; ++turn) server.loop.turn(server, Instant{});
    ASSERT_TRUE(run_until({&server, &member}, [&] { return !server.opened.empty() || !member.closed.empty(); }));

    EXPECT_EQ(server.opened.size(), 1u);
    EXPECT_LT(std::ranges::count_if(strangers, has_response), 100);
}

/// Delivers the pending output of each session to the other session once.
void exchange_bytes(TlsSession& a, TlsSession& b) {
    for (auto [from, to] : {std::pair{&a, &b}, std::pair{&b, &a}}) {
        to->feed(from->pending_output());
        from->consume_output(from->pending_output().size());
    }
}

TEST_F(Tls, PersistentBacklogUsesBoundedMemory) {
    TlsSession sender(member_keys(kMember1Uri), TlsSession::Role::connects);
    TlsSession slow(member_keys(kMember2Uri), TlsSession::Role::accepts_members);
    for (int i = 0; i < 3; ++i) exchange_bytes(sender, slow);
    ASSERT_TRUE(sender.is_established());
    const std::vector<std::byte> part(64u << 10);
    for (int i = 0; i < 300; ++i) {
        sender.write(part);
        sender.consume_output(sender.pending_output().size() - 1000);  // the backlog never drains
    }
    EXPECT_LT(sender.buffer_bytes(), 1u << 20);
}

/// A raw OpenSSL client, for behavior that raftd's own client never shows.
struct OpenSslClient {
    /// If `certificate` is empty, the client presents no certificate.
    OpenSslClient(const std::string& certificate, const std::string& key, int version_max = TLS1_3_VERSION)
        : context(SSL_CTX_new(TLS_client_method()), SSL_CTX_free), ssl(nullptr, SSL_free) {
        SSL_CTX_set_max_proto_version(context.get(), version_max);
        if (!certificate.empty()) {
            SSL_CTX_use_certificate_file(context.get(), certificate.c_str(), SSL_FILETYPE_PEM);
            SSL_CTX_use_PrivateKey_file(context.get(), key.c_str(), SSL_FILETYPE_PEM);
        }
        ssl.reset(SSL_new(context.get()));
        SSL_set_bio(ssl.get(), in, out);
        SSL_set_connect_state(ssl.get());
    }
    void exchange_with(TlsSession& server) {
        SSL_do_handshake(ssl.get());
        char* data = nullptr;
        const long bytes = BIO_get_mem_data(out, &data);
        server.feed(as_bytes({data, static_cast<size_t>(bytes)}));
        (void)BIO_reset(out);
        BIO_write(in, server.pending_output().data(), static_cast<int>(server.pending_output().size()));
        server.consume_output(server.pending_output().size());
    }
    void request_key_update() {
        SSL_key_update(ssl.get(), SSL_KEY_UPDATE_NOT_REQUESTED);
        SSL_do_handshake(ssl.get());
    }
    BIO *in = BIO_new(BIO_s_mem()), *out = BIO_new(BIO_s_mem());
    std::unique_ptr<SSL_CTX, void (*)(SSL_CTX*)> context;
    std::unique_ptr<SSL, void (*)(SSL*)> ssl;
};

TEST_F(Tls, RejectsPeerWithoutCertificate) {
    for (auto role : {TlsSession::Role::accepts_clients, TlsSession::Role::accepts_members}) {
        TlsSession server(member_keys(kMember1Uri), role);
        OpenSslClient anonymous({}, {});
        for (int i = 0; i < 3; ++i) anonymous.exchange_with(server);
        EXPECT_FALSE(server.is_established());
        EXPECT_EQ(server.failure(), TlsSession::Failure::peer_untrusted);
        EXPECT_EQ(server.failure_message(), "presented no certificate");
    }
}

// The certificate is valid, but the rest of the code relies on the behavior of TLS 1.3.
TEST_F(Tls, OlderVersionsAreRefused) {
    client_keys();
    for (const auto& [version, is_accepted] : {std::pair{TLS1_2_VERSION, false}, {TLS1_3_VERSION, true}}) {
        TlsSession server(member_keys(kMember1Uri), TlsSession::Role::accepts_clients);
        client_keys();
        OpenSslClient old_client(dir / "own.pem", dir / "own.key", version);
        for (int i = 0; i < 3; ++i) old_client.exchange_with(server);
        EXPECT_EQ(server.is_established(), is_accepted) << server.failure_message();
        EXPECT_EQ(server.failure() == TlsSession::Failure::none, is_accepted) << server.failure_message();
    }
}

// A certificate that peers would reject must be detected before it is used.
TEST_F(Tls, VerifiesOwnCertificateAsPeersWould) {
    const TestCertificate unknown_ca({.uri = {}, .is_ca = true});
    EXPECT_TRUE(member_keys(kMember1Uri)->check_trusted(true));
    EXPECT_FALSE(make_keys({.uri = kMember1Uri}, unknown_ca)->check_trusted(false));
    EXPECT_FALSE(make_keys({.uri = kMember1Uri}, clients_ca)->check_trusted(false));
    for (const CertificateSpec& spec : {CertificateSpec{.uri = kMember1Uri, .not_before_s = -7200, .not_after_s = -60},
                                        CertificateSpec{.uri = kMember1Uri, .not_before_s = 3000}}) {
        const auto loaded = make_keys(spec, members_ca);
        EXPECT_TRUE(loaded->check_trusted(false)) << "the clock may be wrong";
        const auto checked = loaded->check_trusted(true);
        ASSERT_FALSE(checked);
        EXPECT_NE(checked.error().message.find("own.pem"), std::string::npos);
        EXPECT_NE(checked.error().hint, "");
    }
}

// Key updates are cheap to request and expensive to process, so a flood of them could monopolize a member.
TEST_F(Tls, KeyUpdateFloodClosesConnection) {
    TlsSession server(member_keys(kMember1Uri), TlsSession::Role::accepts_clients);
    client_keys();
    OpenSslClient hostile(dir / "own.pem", dir / "own.key");
    for (int i = 0; i < 3; ++i) hostile.exchange_with(server);
    ASSERT_TRUE(server.is_established()) << server.failure_message();
    std::array<std::byte, 1000> buffer;
    for (int i = 0; i < 10; ++i) hostile.request_key_update();
    SSL_write(hostile.ssl.get(), "data", 4);
    hostile.exchange_with(server);
    EXPECT_EQ(server.read(buffer), 4u) << "a few key updates must be allowed";
    for (int i = 0; i < 1000; ++i) {
        hostile.request_key_update();
        SSL_write(hostile.ssl.get(), "x", 1);
    }
    hostile.exchange_with(server);
    EXPECT_LT(server.read(buffer), 20u);
    EXPECT_EQ(server.failure(), TlsSession::Failure::protocol) << server.failure_message();
}

// Joins and the bootstrap rely on the TLS layer to admit only members to the peer port, in both directions.
TEST_F(Tls, OnlyListedMembersUseThePeerPort) {
    AccessList access;
    ASSERT_TRUE(access.add(AccessList::Role::member, "*.raftd"));
    ASSERT_TRUE(access.add(AccessList::Role::client, "app=admin"));
    const auto keys_for = [&](const std::string& host) {
        TestCertificate({.uri = kMember1Uri, .host = host}, &members_ca).write(dir / "own.pem", dir / "own.key");
        const std::string ca = dir / "members-ca.pem";
        return *TlsKeys::load({dir / "own.pem", dir / "own.key", ca, ca, host == "app" ? AccessList() : access});
    };
    const auto connect = [&](const std::string& from, const std::string& to, const std::string& dialed) {
        TlsSession dialer(keys_for(from), TlsSession::Role::connects, dialed);
        TlsSession listener(keys_for(to), TlsSession::Role::accepts_members);
        for (int round = 0; round < 3; ++round) exchange_bytes(dialer, listener);
        if (dialer.failure() == TlsSession::Failure::peer_untrusted) return "dialer: " + dialer.failure_message();
        return listener.is_established() ? listener.peer().hosts.at(0) : "listener: " + listener.failure_message();
    };
    EXPECT_EQ(connect("A.raftd", "b.raftd", "b.raftd"), "a.raftd");
    EXPECT_EQ(connect("*.raftd", "*.raftd", "b.raftd"), "*.raftd");
    EXPECT_EQ(connect("a.raftd", "b.raftd", "c.raftd"), "dialer: its certificate is for b.raftd, not for c.raftd");
    EXPECT_EQ(connect("a.raftd", "app", "app"), "dialer: its certificate is for app, which is not listed in `members`");
    EXPECT_EQ(connect("app", "b.raftd", "b.raftd"),
              "listener: its certificate is for app, which is not listed in `members`");
}

TEST_F(Tls, UriCertificatesCanHaveIntermediatesAndBundles) {
    const auto append_to = [&](const std::string& file, const TestCertificate& certificate) {
        certificate.write(dir / "part.pem");
        std::ofstream(dir / file, std::ios::app) << std::ifstream(dir / "part.pem").rdbuf();
    };
    TestCertificate({.uri = {}, .not_after_s = -60, .is_ca = true}).write(dir / "members-ca.pem");
    append_to("members-ca.pem", members_ca);
    const TestCertificate intermediate({.uri = {}, .is_ca = true}, &members_ca);
    TestCertificate({.uri = kMember1Uri}, &intermediate).write(dir / "member.pem", dir / "member.key");
    append_to("member.pem", intermediate);
    const auto keys = TlsKeys::load_member(dir.path, {}, true);
    ASSERT_TRUE(keys) << keys.error().message;
    EXPECT_GT((*keys)->validity().warning_s, ::time(nullptr));
    TlsPair link(*keys, *keys, ConnClass::peer_control);
    EXPECT_TRUE(link.run([&] { return !link.server.frames.empty(); }));
}

// A client reconnects with a new certificate, and gives up if the members reject it.
TEST_F(Tls, ClientKeepsItsCertificateUntilTheNextOneIsUsable) {
    const TlsFiles files{dir / "own.pem", dir / "own.key", dir / "members-ca.pem", {}};
    const TestCertificate unknown_ca({.uri = {}, .is_ca = true});
    const auto replaces = [&](const TestCertificate& next, const TestCertificate& previous) {
        previous.write(files.certificate, files.key);
        const auto keys = *TlsKeys::load(files);
        next.write(files.certificate, files.key);
        return static_cast<bool>(TlsKeys::reload_client(files, *keys));
    };
    const TestCertificate trusted({.uri = kMember1Uri}, &members_ca), unverified({.uri = kMember1Uri}, &unknown_ca);
    const TestCertificate early({.uri = kMember1Uri, .not_before_s = 600}, &unknown_ca);
    const TestCertificate expired({.uri = kMember1Uri, .not_after_s = -60}, &members_ca);
    EXPECT_TRUE(replaces(trusted, trusted));
    EXPECT_TRUE(replaces(unverified, unverified));
    EXPECT_TRUE(replaces(unverified, expired));
    EXPECT_FALSE(replaces(unverified, trusted));
    EXPECT_FALSE(replaces(early, unverified));
    EXPECT_FALSE(replaces(expired, unverified));
    // A client can stop trusting the CA of its own certificate.
    trusted.write(files.certificate, files.key);
    const auto keys = *TlsKeys::load(files);
    unknown_ca.write(files.members_ca);
    EXPECT_TRUE(TlsKeys::reload_client(files, *keys));
}

TEST_F(Tls, LoadErrorsNameTheFile) {
    const auto load_error = [&](const TlsFiles& files) { return TlsKeys::load(files).error(); };
    TestCertificate({.uri = kMember1Uri}, &members_ca).write(dir / "member.pem", dir / "member.key");
    EXPECT_TRUE(TlsKeys::load(member_tls_files(dir.path)));
    TlsFiles files = member_tls_files(dir.path);
    files.members_ca = dir / "nothing.pem";
    EXPECT_EQ(load_error(files).code, Errc::not_found);
    EXPECT_NE(load_error(files).message.find("nothing.pem"), std::string::npos);
    files = member_tls_files(dir.path);
    files.key = dir / "members-ca.pem";
    EXPECT_EQ(load_error(files).code, Errc::bad_input);
    TestCertificate({.uri = kMember1Uri}, &members_ca).write(dir / "another.pem", dir / "another.key");
    files.key = dir / "another.key";
    EXPECT_NE(load_error(files).message.find("another.key"), std::string::npos)
        << "the key belongs to another certificate";
}

}  // namespace
}  // namespace raftd::io::asio
