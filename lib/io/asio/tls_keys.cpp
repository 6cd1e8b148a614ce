#include "io/asio/tls_keys.h"

#include <openssl/err.h>
#include <openssl/pem.h>
#include <openssl/x509v3.h>

#include <algorithm>
#include <cerrno>
#include <cstdio>
#include <cstring>

namespace raftd::io::asio {
namespace {

// Limits the size of the certificate chain that an unauthenticated peer may send.
constexpr long kCertificateBytesMax = 16 << 10;
constexpr const char* kTlsInitHint = "raftctl tls init creates the missing files";

std::string last_ssl_error() {
    const unsigned long last = ERR_peek_last_error();
    if (ERR_SYSTEM_ERROR(last)) return std::strerror(ERR_GET_REASON(last));
    const char* text = ERR_reason_error_string(last);
    return text == nullptr ? "not a PEM file of the expected type" : text;
}

Error bad_file_error(const std::string& path, const std::string& problem) {
    return error(Errc::bad_input, path + ": " + problem, kTlsInitHint);
}

/// Returns the error for a file that OpenSSL has just failed to load.
Error load_error(const std::string& path) {
    const unsigned long last = ERR_peek_last_error();
    Error result = bad_file_error(path, last_ssl_error());
    if (ERR_SYSTEM_ERROR(last)) result.reason = reason_of_errno(ERR_GET_REASON(last));
    return result;
}

Result<Certificate> read_certificate(const std::string& path) {
    std::unique_ptr<FILE, int (*)(FILE*)> file(std::fopen(path.c_str(), "re"), std::fclose);
    if (file == nullptr) return os_error(errno == ENOENT ? Errc::not_found : Errc::denied, path, errno, kTlsInitHint);
    ERR_clear_error();
    Certificate certificate(PEM_read_X509(file.get(), nullptr, nullptr, nullptr));
    if (certificate == nullptr) return bad_file_error(path, "no certificate: " + last_ssl_error());
    return certificate;
}

int64_t expiry_of(const X509* certificate) {
    int days = 0, seconds = 0;
    std::unique_ptr<ASN1_TIME, void (*)(ASN1_TIME*)> epoch(ASN1_TIME_set(nullptr, 0), ASN1_TIME_free);
    ASN1_TIME_diff(&days, &seconds, epoch.get(), X509_get0_notAfter(certificate));
    return int64_t{days} * 86'400 + seconds;
}

/// Returns the identity in the certificate's URI, or std::nullopt unless there is exactly one such URI.
std::optional<Principal> principal_of(X509* certificate) {
    std::optional<Principal> principal;
    std::unique_ptr<GENERAL_NAMES, void (*)(GENERAL_NAMES*)> names(
        static_cast<GENERAL_NAMES*>(X509_get_ext_d2i(certificate, NID_subject_alt_name, nullptr, nullptr)),
        GENERAL_NAMES_free);
    for (int i = 0; i < sk_GENERAL_NAME_num(names.get()); ++i) {
        const GENERAL_NAME* name = sk_GENERAL_NAME_value(names.get(), i);
        if (name->type != GEN_URI) continue;
        const ASN1_IA5STRING* uri = name->d.uniformResourceIdentifier;
        const std::string_view text(reinterpret_cast<const char*>(ASN1_STRING_get0_data(uri)),
                                    static_cast<size_t>(ASN1_STRING_length(uri)));
        const auto parsed = parse_principal(text);
        if (!parsed) continue;
        if (principal) return std::nullopt;  // ambiguous
        principal = parsed;
    }
    return principal;
}

bool has_host_name(X509* certificate) {
    std::unique_ptr<GENERAL_NAMES, void (*)(GENERAL_NAMES*)> names(
        static_cast<GENERAL_NAMES*>(X509_get_ext_d2i(certificate, NID_subject_alt_name, nullptr, nullptr)),
        GENERAL_NAMES_free);
    for (int i = 0; i < sk_GENERAL_NAME_num(names.get()); ++i) {
        const int type = sk_GENERAL_NAME_value(names.get(), i)->type;
        if (type == GEN_DNS || type == GEN_IPADD) return true;
    }
    return false;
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
    X509* certificate = X509_STORE_CTX_get_current_cert(chain);
    peer.expiry_s = std::min(peer.expiry_s, expiry_of(certificate));
    if (X509_STORE_CTX_get_error_depth(chain) != 0) return 1;
    const auto principal = principal_of(certificate);
    peer.rejection = check_peer_identity(peer, principal);
    if (!peer.rejection.empty()) {
        X509_STORE_CTX_set_error(chain, X509_V_ERR_APPLICATION_VERIFICATION);
        return 0;
    }
    peer.principal = *principal;
    peer.principal.is_gateway = principal->member == NodeId{} && has_host_name(certificate);
    return 1;
}

/// Creates a context for both incoming and outgoing connections. Session resumption is disabled so that every
/// connection presents its current certificates.
Result<SslContext> make_ssl_context(const TlsFiles& files, const std::string& ca_path) {
    SslContext context(SSL_CTX_new(TLS_method()));
    SSL_CTX* raw = context.get();
    if (raw == nullptr) return error(Errc::failed, "TLS: " + last_ssl_error());
    SSL_CTX_set_min_proto_version(raw, TLS1_3_VERSION);
    SSL_CTX_set_options(raw, SSL_OP_NO_TICKET);
    SSL_CTX_set_num_tickets(raw, 0);
    SSL_CTX_set_session_cache_mode(raw, SSL_SESS_CACHE_OFF);
    SSL_CTX_set_mode(raw, SSL_MODE_RELEASE_BUFFERS);
    SSL_CTX_clear_mode(raw, SSL_MODE_AUTO_RETRY);  // read() counts records without data
    SSL_CTX_set_max_cert_list(raw, kCertificateBytesMax);
    SSL_CTX_set_verify(raw, SSL_VERIFY_PEER | SSL_VERIFY_FAIL_IF_NO_PEER_CERT, verify_callback);
    ERR_clear_error();
    if (SSL_CTX_use_certificate_file(raw, files.certificate.c_str(), SSL_FILETYPE_PEM) != 1)
        return load_error(files.certificate);
    if (SSL_CTX_use_PrivateKey_file(raw, files.key.c_str(), SSL_FILETYPE_PEM) != 1) return load_error(files.key);
    if (SSL_CTX_load_verify_file(raw, ca_path.c_str()) != 1) return load_error(ca_path);
    return context;
}

}  // namespace

TlsFiles member_tls_files(const std::string& dir) {
    return {dir + "/member.pem", dir + "/member.key", dir + "/members-ca.pem", dir + "/clients-ca.pem"};
}
TlsFiles client_tls_files(const std::string& dir) {
    return {dir + "/client.pem", dir + "/client.key", dir + "/members-ca.pem", {}};
}
TlsFiles gateway_tls_files(const std::string& dir) {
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
        return error(Errc::bad_input, "cannot load the certificate " + chain + ": " + last_ssl_error(),
                     "provide a readable PEM file with the server's certificate, followed by intermediate "
                     "certificates");
    if (SSL_CTX_use_PrivateKey_file(context, key.c_str(), SSL_FILETYPE_PEM) != 1 ||
        SSL_CTX_check_private_key(context) != 1)
        return error(Errc::bad_input, "cannot load the private key " + key + ": " + last_ssl_error(),
                     "provide a readable, unencrypted PEM key that matches " + chain);
    return std::shared_ptr<const ServerCertificate>(std::move(loaded));
}

TlsKeys::TlsKeys(std::unique_ptr<Impl> impl) : impl_(std::move(impl)) {}
TlsKeys::~TlsKeys() = default;
const Principal& TlsKeys::principal() const { return impl_->principal; }
int64_t TlsKeys::expiry_s() const { return impl_->expiry_s; }

Result<void> TlsKeys::check_trusted(bool checks_expiry) const {
    SSL_CTX* context = impl_->members.get();
    std::unique_ptr<X509_STORE_CTX, void (*)(X509_STORE_CTX*)> chain(X509_STORE_CTX_new(), X509_STORE_CTX_free);
    if (chain == nullptr || X509_STORE_CTX_init(chain.get(), SSL_CTX_get_cert_store(context),
                                                SSL_CTX_get0_certificate(context), nullptr) != 1)
        return error(Errc::failed, "TLS: " + last_ssl_error());
    X509_STORE_CTX_set_default(chain.get(), "ssl_server");
    if (!checks_expiry) X509_STORE_CTX_set_flags(chain.get(), X509_V_FLAG_NO_CHECK_TIME);
    if (X509_verify_cert(chain.get()) == 1) return {};
    const int verify_error = X509_STORE_CTX_get_error(chain.get());
    return error(
        Errc::bad_input,
        impl_->path + ": peers would not trust this certificate: " + X509_verify_cert_error_string(verify_error),
        "raftctl tls renew issues new certificates");
}

Result<std::shared_ptr<const TlsKeys>> TlsKeys::load(const TlsFiles& files) {
    auto impl = std::make_unique<Impl>();
    TRY(own, read_certificate(files.certificate));
    const auto principal = principal_of(own.get());
    if (!principal) return bad_file_error(files.certificate, "the certificate does not identify a member or client");
    impl->principal = *principal;
    impl->path = files.certificate;
    impl->expiry_s = expiry_of(own.get());
    for (const std::string& path : {files.members_ca, files.clients_ca}) {
        if (path.empty()) continue;
        TRY(authority, read_certificate(path));
        impl->expiry_s = std::min(impl->expiry_s, expiry_of(authority.get()));
    }
    TRY(members, make_ssl_context(files, files.members_ca));
    impl->members = std::move(members);
    if (!files.clients_ca.empty()) {
        TRY(clients, make_ssl_context(files, files.clients_ca));
        // Advertise the CA so that a browser offers only matching client certificates.
        SSL_CTX_set_client_CA_list(clients.get(), SSL_load_client_CA_file(files.clients_ca.c_str()));
        impl->clients = std::move(clients);
    }
    return std::shared_ptr<const TlsKeys>(new TlsKeys(std::move(impl)));
}

}  // namespace raftd::io::asio
