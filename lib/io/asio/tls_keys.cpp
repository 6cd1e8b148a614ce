#include "io/asio/tls_keys.h"

#include <arpa/inet.h>
#include <openssl/err.h>
#include <openssl/pem.h>
#include <openssl/sha.h>
#include <openssl/x509v3.h>
#include <sys/stat.h>

#include <algorithm>
#include <cerrno>
#include <cstdio>
#include <cstring>
#include <filesystem>
#include <fstream>
#include <span>
#include <utility>

#include "base/byte_order_mark.h"
#include "base/check.h"
#include "base/uuid.h"

namespace raftd::io::asio {
namespace {

// Limits the size of the certificate chain that an unauthenticated peer may send.
constexpr long kCertificateBytesMax = 16 << 10;
constexpr size_t kCertificatesMax = 10;  // parsing takes about 0.4 ms for each, however small it is
// SSL_OP_NO_RX_CERTIFICATE_COMPRESSION, which the library can have (from 3.2 on) although the headers do not.
constexpr uint64_t kNoCompressedCertificates = uint64_t{1} << 33;
constexpr const char* kNotPem = "not a PEM file of the expected type";
constexpr const char* kTlsInitHint = "raftctl tls init creates the missing files";
constexpr const char* kExternalFilesHint =
    "provide the certificate and its intermediates in tls.crt, its unencrypted key in tls.key, and the CAs in ca.crt";

/// Returns the most specific error in OpenSSL's queue. Those after a failed system call only say "system lib".
unsigned long peek_ssl_error() {
    const unsigned long first = ERR_peek_error();
    return ERR_SYSTEM_ERROR(first) ? first : ERR_peek_last_error();
}

std::string last_ssl_error() {
    const unsigned long last = peek_ssl_error();
    if (ERR_SYSTEM_ERROR(last)) return std::strerror(ERR_GET_REASON(last));
    const char* text = ERR_reason_error_string(last);
    return text == nullptr ? kNotPem : text;
}

/// Returns why OpenSSL has just failed to load the file `path`. Its own messages for UTF-16, for old Mac line ends
/// and for a file without a key do not name the cause.
std::string load_problem(const std::string& path) {
    constexpr std::streamsize kStartBytes = 128;  // more than a line of PEM
    std::string start(kStartBytes, '\0');
    if (std::error_code ignored; std::filesystem::is_regular_file(path, ignored))
        std::ifstream(path).read(start.data(), kStartBytes);

    if (is_utf16(start)) return std::string("the file ") + kUtf16Problem;
    if (start.find("-----\r") != start.npos && start.find('\n') == start.npos)
        return "the lines of the file end with a carriage return, but need a newline";
    return ERR_GET_REASON(peek_ssl_error()) == ERR_R_PEM_LIB ? kNotPem : last_ssl_error();
}

Error bad_file_error(const std::string& path, const std::string& problem) {
    return error(Errc::bad_input, path + ": " + problem, kTlsInitHint);
}

/// Returns the error for a file that OpenSSL has just failed to load.
Error load_error(const std::string& path) {
    const unsigned long last = peek_ssl_error();
    Error result = bad_file_error(path, load_problem(path));
    if (ERR_SYSTEM_ERROR(last)) result.reason = reason_of_errno(ERR_GET_REASON(last));
    return result;
}

/// Returns the certificates in a PEM file, of which there is at least one.
Result<std::vector<Certificate>> read_certificates(const std::string& path) {
    std::unique_ptr<FILE, int (*)(FILE*)> file(std::fopen(path.c_str(), "re"), std::fclose);
    if (file == nullptr) return os_error(errno == ENOENT ? Errc::not_found : Errc::denied, path, errno, kTlsInitHint);

    ERR_clear_error();
    std::vector<Certificate> certificates;
    while (X509* next = PEM_read_X509(file.get(), nullptr, nullptr, nullptr)) certificates.emplace_back(next);
    if (certificates.empty()) return bad_file_error(path, "no certificate: " + load_problem(path));
    // Reading ends with this error at the end of the file. Any other error means that a certificate is invalid.
    if (ERR_GET_REASON(ERR_peek_last_error()) != PEM_R_NO_START_LINE) return load_error(path);
    return certificates;
}

int64_t to_unix_seconds(const ASN1_TIME* time) {
    int days = 0, seconds = 0;
    std::unique_ptr<ASN1_TIME, void (*)(ASN1_TIME*)> epoch(ASN1_TIME_set(nullptr, 0), ASN1_TIME_free);
    ASN1_TIME_diff(&days, &seconds, epoch.get(), time);
    return int64_t{days} * 86'400 + seconds;
}

Validity validity_of(const X509* certificate) {
    return Validity::of(to_unix_seconds(X509_get0_notBefore(certificate)),
                        to_unix_seconds(X509_get0_notAfter(certificate)));
}

/// The subject alternative names of a certificate. The common name is never used.
struct AltNames {
    std::vector<Principal> principals;  // from raftd:// URIs
    std::vector<std::string> hosts;     // well-formed DNS names in lower case, and IP addresses
    bool has_host = false;              // there is a DNS name or an IP address, even if it is malformed
};

/// Returns the principals and the hosts among the certificate's subject alternative names. Host names are in lowercase.
AltNames read_names(X509* certificate) {
    AltNames result;
    std::unique_ptr<GENERAL_NAMES, void (*)(GENERAL_NAMES*)> names(
        static_cast<GENERAL_NAMES*>(X509_get_ext_d2i(certificate, NID_subject_alt_name, nullptr, nullptr)),
        GENERAL_NAMES_free);

    for (int i = 0; i < sk_GENERAL_NAME_num(names.get()); ++i) {
        int type = 0;
        const void* value = GENERAL_NAME_get0_value(sk_GENERAL_NAME_value(names.get(), i), &type);
        if (type != GEN_URI && type != GEN_DNS && type != GEN_IPADD) continue;

        const auto* bytes = static_cast<const ASN1_STRING*>(value);
        std::string text(reinterpret_cast<const char*>(ASN1_STRING_get0_data(bytes)),
                         static_cast<size_t>(ASN1_STRING_length(bytes)));
        result.has_host |= type != GEN_URI;
        if (type == GEN_URI) {
            if (const auto principal = parse_principal(text)) result.principals.push_back(*principal);
        } else if (type == GEN_DNS && is_dns_pattern(text)) {
            for (char& c : text) c = c >= 'A' && c <= 'Z' ? static_cast<char>(c - 'A' + 'a') : c;
            result.hosts.push_back(std::move(text));
        } else if (type == GEN_IPADD && (text.size() == sizeof(in_addr) || text.size() == sizeof(in6_addr))) {
            char address[INET6_ADDRSTRLEN];
            const int family = text.size() == sizeof(in_addr) ? AF_INET : AF_INET6;
            result.hosts.emplace_back(::inet_ntop(family, text.data(), address, sizeof address));
        }
    }
    return result;
}

/// Returns the identity in the certificate's URI, or std::nullopt unless there is exactly one such URI.
std::optional<Principal> principal_of(const AltNames& names) {
    return names.principals.size() == 1 ? std::optional(names.principals.front()) : std::nullopt;
}

std::string describe_hosts(const std::vector<std::string>& hosts) {
    constexpr size_t kShownMax = 4;
    std::string text = hosts.empty() ? "no host name" : hosts.front();
    for (size_t i = 1; i < std::min(hosts.size(), kShownMax); ++i) text += ", " + hosts[i];
    return hosts.size() > kShownMax ? text + " and others" : text;
}

/// Returns `host` as a client's name. The end of a name that exceeds the limit of 64 bytes is replaced by a hash.
std::string to_client_name(const std::string& host) {
    constexpr size_t kNameBytesMax = 64;
    if (host.size() <= kNameBytesMax) return host;

    unsigned char digest[SHA256_DIGEST_LENGTH];
    SHA256(reinterpret_cast<const unsigned char*>(host.data()), host.size(), digest);
    Uuid prefix;
    for (size_t i = 0; i < 8; ++i) prefix = {prefix.high << 8 | digest[i], prefix.low << 8 | digest[i + 8]};

    const std::string hash = "-" + to_hex(prefix);
    return host.substr(0, kNameBytesMax - hash.size()) + hash;
}

/// Like identify_peer(), for a certificate from another CA.
std::string identify_by_hosts(const std::vector<std::string>& hosts, TlsPeer& peer) {
    peer.principal = {.cluster = {}, .hosts = hosts};
    if (peer.host && !is_issued_for(peer.principal, *peer.host))
        return "its certificate is for " + describe_hosts(hosts) + ", not for " + *peer.host;
    if (peer.host && !peer.access->has_members()) return {};  // a client knows a member only by its address

    const std::optional<Principal> listed = peer.access->identify(hosts, peer.is_member);
    if (!listed)
        return "its certificate is for " + describe_hosts(hosts) + ", which is not listed in " +
               (peer.is_member ? "`members`" : "`members`, `gateways` or `clients`");

    peer.principal = *listed;
    peer.principal.name = to_client_name(listed->name);
    return {};
}

std::string check_peer_identity(const TlsPeer& expected, const std::optional<Principal>& actual) {
    if (!actual) return "its certificate does not identify a member or client";
    if (actual->cluster != expected.cluster) return "its certificate belongs to another cluster: " + uri_of(*actual);
    if ((actual->member != NodeId{}) != expected.is_member)
        return "its certificate belongs to a " + std::string(expected.is_member ? "client" : "member") + ": " +
               uri_of(*actual);
    return {};
}

int verify_callback(int preverify_ok, X509_STORE_CTX* chain) {
    auto* ssl = static_cast<SSL*>(X509_STORE_CTX_get_ex_data(chain, SSL_get_ex_data_X509_STORE_CTX_idx()));
    auto& peer = *static_cast<TlsPeer*>(SSL_get_app_data(ssl));

    if (preverify_ok == 0) {
        peer.rejection = std::string("its certificate is not trusted: ") +
                         X509_verify_cert_error_string(X509_STORE_CTX_get_error(chain));
        peer.is_expired = X509_STORE_CTX_get_error(chain) == X509_V_ERR_CERT_HAS_EXPIRED;
        return 0;
    }

    // OpenSSL calls this function for each certificate of the chain. Only the peer's own, at depth 0, has an identity.
    X509* certificate = X509_STORE_CTX_get_current_cert(chain);
    peer.validity.merge(validity_of(certificate));
    if (X509_STORE_CTX_get_error_depth(chain) != 0) return 1;
    peer.rejection = identify_peer(certificate, peer);
    if (!peer.rejection.empty()) {
        X509_STORE_CTX_set_error(chain, X509_V_ERR_CERT_REJECTED);  // the alert tells the peer that it was denied
        return 0;
    }

    // With another CA, a gateway may present the certificate of its member.
    const bool may_be_member = peer.is_member || (peer.principal.is_gateway && peer.access != nullptr);
    if (!may_be_member) peer.principal.key_id = key_id_of(certificate);
    if (!peer.is_revoked || !peer.is_revoked(peer.principal.key_id)) return 1;
    peer.rejection = "its certificate was revoked";
    X509_STORE_CTX_set_error(chain, X509_V_ERR_CERT_REVOKED);
    return 0;
}

/// Allows OpenSSL's default key exchanges except for finite-field Diffie-Hellman, with which one hello from a stranger
/// takes up to 200 ms. Returns false if none of them is available.
bool set_key_exchanges(SSL_CTX* context) {
    // OpenSSL 3.5 has added the hybrid exchange, and a syntax that skips unavailable exchanges.
    if (OpenSSL_version_num() >= 0x3050'0000)
        return SSL_CTX_set1_groups_list(context, "?*X25519MLKEM768 / ?*X25519:?P-256 / ?X448:?P-384:?P-521") == 1;
    return SSL_CTX_set1_groups_list(context, "X25519:P-256:X448:P-521:P-384") == 1 ||
           SSL_CTX_set1_groups_list(context, "P-256:P-521:P-384") == 1;  // in FIPS mode
}

/// Returns true if a ClientHello with the extension key_share in `shares` leads to a fast key exchange, whichever share
/// OpenSSL chooses. The hellos of raftd's own programs do.
bool has_only_fast_shares(std::span<const unsigned char> shares) {
    constexpr size_t kP256 = 0x17, kP384 = 0x18, kP521 = 0x19, kX25519 = 0x1d, kX448 = 0x1e;
    const auto number_at = [&](size_t at) { return size_t{shares[at]} << 8 | shares[at + 1]; };

    // After the total length, each share has a group, a length and a key (RFC 8446, section 4.2.8).
    bool has_fast_share = false;
    for (size_t at = 2; at + 4 <= shares.size(); at += 4 + number_at(at + 2)) {
        const size_t group = number_at(at);
        if (group == kP384 || group == kP521 || group == kX448) return false;
        has_fast_share |= group == kP256 || group == kX25519;
    }
    return has_fast_share;
}

/// Returns the cluster that name_cluster() has put into the ClientHello that `ssl` is processing.
std::optional<ClusterId> read_cluster_name(SSL* ssl) {
    constexpr size_t kHeaderBytes = 5;  // the length of the list, and the type and the length of its only name
    const unsigned char* extension = nullptr;
    size_t bytes = 0;
    SSL_client_hello_get0_ext(ssl, TLSEXT_TYPE_server_name, &extension, &bytes);
    if (bytes < kHeaderBytes) return std::nullopt;
    return parse_uuid({reinterpret_cast<const char*>(extension) + kHeaderBytes, bytes - kHeaderBytes});
}

/// Implements TlsSession::offer_replaced_keys().
void choose_keys(SSL* ssl, TlsPeer& peer) {
    // A caller that is asked for a second hello could name another cluster in it.
    const ReplacedKeys* offered = std::exchange(peer.replaced_keys, nullptr);
    if (offered == nullptr) return;

    peer.requested_cluster = read_cluster_name(ssl);
    for (const auto& keys : *offered) {
        if (keys->principal().cluster != peer.requested_cluster) continue;

        // The key of the old CA may be on a stolen machine, and can sign for any cluster. The CA and the expected
        // cluster must therefore change together.
        CHECK(SSL_set_SSL_CTX(ssl, keys->impl().members.get()) != nullptr);
        peer.cluster = keys->principal().cluster;
        peer.access = nullptr;
        peer.uses_replaced_keys = true;
    }
}

/// Chooses the keys, and implements TlsSession::pause_at_costly_hello().
int client_hello_callback(SSL* ssl, int* /*alert*/, void* /*argument*/) {
    auto& peer = *static_cast<TlsPeer*>(SSL_get_app_data(ssl));
    choose_keys(ssl, peer);
    if (!peer.pauses_at_costly_hello) return SSL_CLIENT_HELLO_SUCCESS;
    peer.pauses_at_costly_hello = false;

    const unsigned char* shares = nullptr;
    size_t bytes = 0;
    SSL_client_hello_get0_ext(ssl, TLSEXT_TYPE_key_share, &shares, &bytes);
    return has_only_fast_shares({shares, bytes}) ? SSL_CLIENT_HELLO_SUCCESS : SSL_CLIENT_HELLO_RETRY;
}

/// Returns why the Certificate message `chain` would take too long to parse, or an empty string if it would not.
std::string check_parsing_cost(std::string_view chain) {
    // A key can define its own curve, on which decompressing a point takes 50 ms. RFC 5480 forbids such keys. Each of
    // them contains the object identifier of a prime field or a binary field.
    for (const char* field_type : {"\x2a\x86\x48\xce\x3d\x01\x01", "\x2a\x86\x48\xce\x3d\x01\x02"})
        if (chain.find(field_type) != std::string_view::npos)
            return "its certificate chain has a key with explicit curve parameters";

    // After 8 bytes of headers, each entry has a certificate with a length of 3 bytes, and extensions with a length of
    // 2 bytes (RFC 8446, section 4.4.2).
    size_t at = 8;
    const auto skip_field = [&](size_t length_bytes) {
        size_t length = 0;
        for (const char byte : chain.substr(at, length_bytes)) length = length << 8 | static_cast<uint8_t>(byte);
        at = std::min(at + length_bytes + length, chain.size());
    };
    for (size_t count = 0; at < chain.size(); ++count) {
        if (count == kCertificatesMax) return "its certificate chain is too long";
        skip_field(3);
        skip_field(2);
    }
    return {};
}

/// Fails the handshake before OpenSSL parses a costly chain, which it would do in one step and before any verification.
void message_callback(int is_sent, int /*version*/, int type, const void* data, size_t bytes, SSL* ssl, void*) {
    if (is_sent != 0 || type != SSL3_RT_HANDSHAKE || bytes <= SSL3_HM_HEADER_LENGTH) return;
    const std::string_view message(static_cast<const char*>(data), bytes);
    if (message[0] != SSL3_MT_CERTIFICATE) return;

    std::string rejection = check_parsing_cost(message);
    if (rejection.empty()) return;
    static_cast<TlsPeer*>(SSL_get_app_data(ssl))->rejection = std::move(rejection);

    // No other callback runs between decrypting and parsing, and this one cannot return an error. `data` is the buffer
    // that OpenSSL parses next, so erasing the body makes the message malformed.
    std::memset(const_cast<char*>(message.data()) + SSL3_HM_HEADER_LENGTH, 0, bytes - SSL3_HM_HEADER_LENGTH);
}

/// Creates a context for both incoming and outgoing connections. Session resumption is disabled so that every
/// connection presents its current certificates.
Result<SslContext> make_ssl_context(const TlsFiles& files, const std::vector<Certificate>& authorities) {
    SslContext context(SSL_CTX_new(TLS_method()));
    SSL_CTX* raw = context.get();
    if (raw == nullptr || !set_key_exchanges(raw)) return error(Errc::failed, "TLS: " + last_ssl_error());

    SSL_CTX_set_min_proto_version(raw, TLS1_3_VERSION);
    SSL_CTX_set_options(raw, SSL_OP_NO_TICKET);
    SSL_CTX_set_options(raw, kNoCompressedCertificates);  // they would bypass message_callback()
    SSL_CTX_set_num_tickets(raw, 0);
    SSL_CTX_set_session_cache_mode(raw, SSL_SESS_CACHE_OFF);
    SSL_CTX_set_mode(raw, SSL_MODE_RELEASE_BUFFERS);
    SSL_CTX_clear_mode(raw, SSL_MODE_AUTO_RETRY);  // read() counts records without data
    SSL_CTX_set_max_cert_list(raw, kCertificateBytesMax);
    SSL_CTX_set_verify(raw, SSL_VERIFY_PEER | SSL_VERIFY_FAIL_IF_NO_PEER_CERT, verify_callback);
    SSL_CTX_set_msg_callback(raw, message_callback);
    SSL_CTX_set_client_hello_cb(raw, client_hello_callback, nullptr);
    SSL_CTX_set_default_passwd_cb(raw, [](char*, int, int, void*) { return 0; });  // never prompt

    ERR_clear_error();
    if (SSL_CTX_use_certificate_chain_file(raw, files.certificate.c_str()) != 1) return load_error(files.certificate);
    if (SSL_CTX_use_PrivateKey_file(raw, files.key.c_str(), SSL_FILETYPE_PEM) != 1) return load_error(files.key);
    if (SSL_CTX_check_private_key(raw) != 1) return bad_file_error(files.key, "the key does not match the certificate");

    // Some issuers put only their intermediate CA into ca.crt.
    X509_STORE_set_flags(SSL_CTX_get_cert_store(raw), X509_V_FLAG_PARTIAL_CHAIN);
    for (const Certificate& authority : authorities) X509_STORE_add_cert(SSL_CTX_get_cert_store(raw), authority.get());
    return context;
}

ChainCheck check_own_chain(SSL_CTX* context) {
    STACK_OF(X509)* intermediates = nullptr;
    SSL_CTX_get0_chain_certs(context, &intermediates);
    return make_chain_check(context, SSL_CTX_get0_certificate(context), intermediates);
}

/// Returns true if the context's own certificate has started and has not expired.
bool is_current(SSL_CTX* context) {
    const X509* certificate = SSL_CTX_get0_certificate(context);
    return X509_cmp_current_time(X509_get0_notBefore(certificate)) < 0 &&
           X509_cmp_current_time(X509_get0_notAfter(certificate)) > 0;
}

/// Returns true if a peer with the CAs of `verifier` would accept the certificate of `client`.
bool accepts_client(SSL_CTX* verifier, SSL_CTX* client) {
    STACK_OF(X509)* intermediates = nullptr;
    SSL_CTX_get0_chain_certs(client, &intermediates);
    const ChainCheck chain = make_chain_check(verifier, SSL_CTX_get0_certificate(client), intermediates);
    X509_STORE_CTX_set_default(chain.get(), "ssl_client");
    return X509_verify_cert(chain.get()) == 1;
}

/// Loads a context that trusts the CAs in `ca_path`. Adds the CAs to `digests`, and those in use to `validity`.
Result<SslContext> load_context(const TlsFiles& files, const std::string& ca_path, std::string& digests,
                                Validity& validity) {
    constexpr size_t kAdvertisedMax = 16;  // a longer list could exceed the peer's kCertificateBytesMax
    TRY(authorities, read_certificates(ca_path));
    TRY(context, make_ssl_context(files, authorities));

    Validity longest{0, 0};  // during a rotation, a bundle also has a CA that is about to expire
    for (const Certificate& authority : authorities) {
        if (const Validity next = validity_of(authority.get()); next.expiry_s > longest.expiry_s) longest = next;
        unsigned char digest[SHA256_DIGEST_LENGTH];
        CHECK_EQ(X509_digest(authority.get(), EVP_sha256(), digest, nullptr), 1);
        digests.append(std::begin(digest), std::end(digest));
        // Advertise the CAs so that a browser offers only matching client certificates.
        if (authorities.size() <= kAdvertisedMax) SSL_CTX_add_client_CA(context.get(), authority.get());
    }
    digests += '/';
    validity.merge(longest);

    const ChainCheck own = check_own_chain(context.get());
    X509_verify_cert(own.get());  // builds as much of the chain as possible, even if it is invalid
    STACK_OF(X509)* chain = X509_STORE_CTX_get0_chain(own.get());
    for (int i = 0; i < sk_X509_num(chain); ++i) validity.merge(validity_of(sk_X509_value(chain, i)));
    return context;
}

/// Returns the identity of the program whose own certificate is `certificate`.
Result<Principal> identify_self(const TlsFiles& files, X509* certificate) {
    const AltNames names = read_names(certificate);
    if (!files.access) {
        if (const auto principal = principal_of(names)) return *principal;
        return bad_file_error(files.certificate, "the certificate does not identify a member or client");
    }

    if (names.hosts.empty())
        return error(Errc::bad_input, files.certificate + ": the certificate has no host name",
                     "request a certificate with a DNS name among its subject alternative names");

    if (!files.access->has_members())
        return Principal{{}, NodeId{}, Permissions::all(), names.hosts.front(), false, names.hosts};
    if (const auto member = files.access->identify(names.hosts, true)) return *member;
    return error(Errc::bad_input,
                 files.certificate + ": the certificate is for " + describe_hosts(names.hosts) +
                     ", which is not listed in `members`",
                 "add the name to `members` under [tls] in the raftd.toml of every member");
}

bool has_file(const std::string& path) {
    struct stat status {};
    return ::stat(path.c_str(), &status) == 0;
}

/// Fails if the directory of tls.crt also has a certificate from raftctl, because either one could be meant.
Result<void> check_unambiguous(const TlsFiles& files) {
    const std::string dir = files.certificate.substr(0, files.certificate.rfind('/'));
    for (const char* name : {"member.pem", "gate.pem", "client.pem"})
        if (has_file(dir + "/" + name))
            return error(Errc::bad_input,
                         dir + " has both " + name + " from raftctl and tls.crt, tls.key or ca.crt from another CA",
                         "move the files that should not be used to another directory");
    return {};
}

TlsFiles external_tls_files(const std::string& dir, bool accepts_clients) {
    return {dir + "/tls.crt", dir + "/tls.key", dir + "/ca.crt", accepts_clients ? dir + "/ca.crt" : "", AccessList()};
}

/// Returns the bytes of the certificate's public key. An EC point has several encodings, and is returned uncompressed.
std::vector<unsigned char> canonical_key_of(const X509* certificate) {
    EVP_PKEY* key = X509_get0_pubkey(certificate);
    unsigned char* point = nullptr;
    const bool is_ec = key != nullptr && EVP_PKEY_is_a(key, "EC") == 1;
    if (const size_t size = is_ec ? EVP_PKEY_get1_encoded_public_key(key, &point) : 0; size != 0) {
        std::vector<unsigned char> bytes(point, point + size);
        OPENSSL_free(point);
        return bytes;
    }

    const ASN1_BIT_STRING* bits = X509_get0_pubkey_bitstr(certificate);
    const unsigned char* data = ASN1_STRING_get0_data(bits);
    return {data, data + ASN1_STRING_length(bits)};
}

}  // namespace

uint64_t key_id_of(const X509* certificate) {
    const std::vector<unsigned char> key = canonical_key_of(certificate);
    unsigned char digest[SHA256_DIGEST_LENGTH];
    CHECK(SHA256(key.data(), key.size(), digest) != nullptr);
    uint64_t id = 0;
    for (size_t i = 0; i < sizeof id; ++i) id = id << 8 | digest[i];
    return id | kKeyIdFlag;
}

void name_cluster(SSL* ssl, ClusterId cluster) {
    std::string name = to_hex(cluster);
    CHECK_EQ(SSL_ctrl(ssl, SSL_CTRL_SET_TLSEXT_HOSTNAME, TLSEXT_NAMETYPE_host_name, name.data()), 1);
}

std::string identify_peer(X509* certificate, TlsPeer& peer) {
    const AltNames names = read_names(certificate);
    if (peer.access != nullptr) return identify_by_hosts(names.hosts, peer);

    const auto principal = principal_of(names);
    if (std::string rejection = check_peer_identity(peer, principal); !rejection.empty()) return rejection;
    peer.principal = *principal;
    // Among the certificates of clients, only a gateway's has a host name and no limit on its permissions.
    peer.principal.is_gateway = principal->member == NodeId{} && names.has_host && !principal->permissions.is_limited();
    return {};
}

ChainCheck make_chain_check(SSL_CTX* context, X509* certificate, STACK_OF(X509) * intermediates) {
    ChainCheck chain(X509_STORE_CTX_new(), X509_STORE_CTX_free);
    CHECK(chain != nullptr);
    CHECK_EQ(X509_STORE_CTX_init(chain.get(), SSL_CTX_get_cert_store(context), certificate, intermediates), 1);
    return chain;
}

Validity Validity::of(int64_t start_s, int64_t expiry_s) {
    return {expiry_s, expiry_s - std::clamp<int64_t>((expiry_s - start_s) / 4, 0, 30 * 86'400)};
}

void Validity::merge(const Validity& other) {
    *this = {std::min(expiry_s, other.expiry_s), std::min(warning_s, other.warning_s)};
}

bool has_external_certificate(const std::string& dir) {
    return !dir.empty() && std::ranges::any_of(external_tls_files(dir, true).paths(), has_file);
}
TlsFiles member_tls_files(const std::string& dir) {
    if (has_external_certificate(dir)) return external_tls_files(dir, true);
    return {dir + "/member.pem", dir + "/member.key", dir + "/members-ca.pem", dir + "/clients-ca.pem"};
}
TlsFiles client_tls_files(const std::string& dir) {
    if (has_external_certificate(dir)) return external_tls_files(dir, false);
    return {dir + "/client.pem", dir + "/client.key", dir + "/members-ca.pem", {}};
}
TlsFiles gateway_tls_files(const std::string& dir) {
    if (has_external_certificate(dir)) return external_tls_files(dir, true);
    return {dir + "/gate.pem", dir + "/gate.key", dir + "/members-ca.pem", dir + "/clients-ca.pem"};
}

ServerCertificate::ServerCertificate() : impl_(std::make_unique<Impl>()) {}
ServerCertificate::~ServerCertificate() = default;

Result<std::shared_ptr<const ServerCertificate>> ServerCertificate::load(const std::string& chain,
                                                                         const std::string& key) {
    std::shared_ptr<ServerCertificate> loaded(new ServerCertificate());
    loaded->impl_->context.reset(SSL_CTX_new(TLS_method()));
    SSL_CTX* context = loaded->impl_->context.get();
    if (context == nullptr) return error(Errc::failed, "TLS: " + last_ssl_error());

    SSL_CTX_set_default_passwd_cb(context, [](char*, int, int, void*) { return 0; });  // never prompt
    ERR_clear_error();
    if (SSL_CTX_use_certificate_chain_file(context, chain.c_str()) != 1)
        return error(Errc::bad_input, "cannot load the certificate " + chain + ": " + load_problem(chain),
                     "provide a readable PEM file with the server's certificate, followed by intermediate "
                     "certificates");

    if (SSL_CTX_use_PrivateKey_file(context, key.c_str(), SSL_FILETYPE_PEM) != 1 ||
        SSL_CTX_check_private_key(context) != 1)
        return error(Errc::bad_input, "cannot load the private key " + key + ": " + load_problem(key),
                     "provide a readable, unencrypted PEM key that matches " + chain);

    return std::shared_ptr<const ServerCertificate>(std::move(loaded));
}

TlsKeys::TlsKeys(std::unique_ptr<Impl> impl) : impl_(std::move(impl)) {}
TlsKeys::~TlsKeys() = default;
const Principal& TlsKeys::principal() const { return impl_->principal; }
const Validity& TlsKeys::validity() const { return impl_->validity; }

bool TlsKeys::has_same_certificate(const TlsKeys& other) const {
    return X509_cmp(SSL_CTX_get0_certificate(impl_->members.get()),
                    SSL_CTX_get0_certificate(other.impl_->members.get())) == 0;
}

bool TlsKeys::has_same_trust(const TlsKeys& other) const {
    return this == &other || (impl_->ca_digests == other.impl_->ca_digests && impl_->access == other.impl_->access);
}

Result<void> TlsKeys::check_trusted(bool checks_expiry) const {
    // A member both accepts connections and opens them, so its certificate must be valid for both purposes.
    for (const char* purpose : {"ssl_server", "ssl_client"}) {
        const ChainCheck chain = check_own_chain(impl_->members.get());
        X509_STORE_CTX_set_default(chain.get(), purpose);
        if (!checks_expiry) X509_STORE_CTX_set_flags(chain.get(), X509_V_FLAG_NO_CHECK_TIME);
        if (X509_verify_cert(chain.get()) == 1) continue;

        const int verify_error = X509_STORE_CTX_get_error(chain.get());
        return error(
            Errc::bad_input,
            impl_->path + ": peers would not trust this certificate: " + X509_verify_cert_error_string(verify_error),
            impl_->access ? "request a current certificate with the usages `server auth` and `client auth`; tls.crt "
                            "must include the intermediates that lead to a CA in ca.crt"
                          : "raftctl tls renew issues new certificates");
    }
    return {};
}

Result<std::shared_ptr<const TlsKeys>> TlsKeys::load(const TlsFiles& files) {
    if (files.access) TRY_VOID(check_unambiguous(files));

    auto impl = std::make_unique<Impl>();
    const auto load_contexts = [&]() -> Result<void> {
        TRY_VOID(read_certificates(files.certificate));  // distinguishes a missing file from an invalid one
        TRY(members, load_context(files, files.members_ca, impl->ca_digests, impl->validity));
        impl->members = std::move(members);
        if (files.clients_ca.empty()) return {};
        TRY(clients, load_context(files, files.clients_ca, impl->ca_digests, impl->validity));
        impl->clients = std::move(clients);
        return {};
    };

    if (const Result<void> loaded = load_contexts(); !loaded) {
        Error failure = loaded.error();
        if (files.access) failure.hint = kExternalFilesHint;
        return failure;
    }

    TRY(principal, identify_self(files, SSL_CTX_get0_certificate(impl->members.get())));
    impl->principal = std::move(principal);
    impl->path = files.certificate;
    impl->access = files.access;
    return std::shared_ptr<const TlsKeys>(new TlsKeys(std::move(impl)));
}

// A client need not have the CA of its own certificate, so a check counts only if the previous certificate passes it.
Result<std::shared_ptr<const TlsKeys>> TlsKeys::reload_client(const TlsFiles& files, const TlsKeys& previous) {
    TRY(keys, load(files));

    SSL_CTX* const before = previous.impl_->members.get();
    SSL_CTX* const after = keys->impl_->members.get();
    const bool loses_validity = is_current(before) && !is_current(after);
    const auto loses_trust = [&] {
        return accepts_client(before, before) && !accepts_client(after, after) && !accepts_client(before, after);
    };

    if (loses_validity || loses_trust())
        return error(Errc::bad_input, files.certificate + ": the members would not trust this certificate");
    return keys;
}

Result<std::shared_ptr<const TlsKeys>> TlsKeys::load_member(const std::string& dir, const AccessList& access,
                                                            bool checks_expiry) {
    TlsFiles files = member_tls_files(dir);
    if (!files.access && access != AccessList())
        return error(Errc::bad_input,
                     dir + " has no tls.crt, but [tls] has lists that apply only to certificates from another CA",
                     std::string(kExternalFilesHint) + "; or remove `members`, `gateways` and `clients`");

    if (files.access) {
        TRY_VOID(check_unambiguous(files));
        if (!access.has_members())
            return error(Errc::bad_input, dir + " has a certificate from another CA, but [tls] has no `members`",
                         "list the members' host names in raftd.toml, as in members = \"*.raftd.example.org\"");
        files.access = access;
    }

    TRY(keys, load(files));
    TRY_VOID(keys->check_trusted(checks_expiry));
    return keys;
}

Result<std::shared_ptr<const TlsKeys>> TlsKeys::load_replaced(const std::string& dir, ClusterId cluster) {
    TlsFiles files = member_tls_files(dir);
    files.clients_ca.clear();
    TRY(keys, load(files));
    if (keys->principal().cluster == cluster && keys->principal().member != NodeId{}) return keys;
    return error(Errc::bad_input, files.certificate + " is not the certificate of a member of " + to_hex(cluster));
}

}  // namespace raftd::io::asio
