#include "cli/tls/authority.h"

#include <arpa/inet.h>
#include <openssl/bn.h>
#include <openssl/ec.h>
#include <openssl/err.h>
#include <openssl/evp.h>
#include <openssl/pem.h>
#include <openssl/x509v3.h>

#include <algorithm>
#include <ctime>
#include <memory>

#include "base/format.h"
#include "base/host_name.h"
#include "io/asio/tls.h"

namespace raftd::cli {
namespace {

struct OpensslDeleter {
    void operator()(ASN1_TIME* time) const { ASN1_TIME_free(time); }
    void operator()(BIGNUM* number) const { BN_free(number); }
    void operator()(BIO* text) const { BIO_free(text); }
    void operator()(EVP_PKEY* key) const { EVP_PKEY_free(key); }
    void operator()(GENERAL_NAMES* names) const { GENERAL_NAMES_free(names); }
    void operator()(X509* certificate) const { X509_free(certificate); }
    void operator()(X509_EXTENSION* extension) const { X509_EXTENSION_free(extension); }
    void operator()(X509_STORE* store) const { X509_STORE_free(store); }
    void operator()(X509_STORE_CTX* chain) const { X509_STORE_CTX_free(chain); }
};
template <class T>
using OpensslPtr = std::unique_ptr<T, OpensslDeleter>;

constexpr int kSerialBits = 128;
/// New certificates are backdated by this much, so that a machine with a slow clock accepts them immediately.
constexpr long kClockSkewSeconds = 24 * 3600;

std::string openssl_reason() {
    const char* text = ERR_reason_error_string(ERR_peek_last_error());
    return text == nullptr ? "unknown error" : text;
}
Error openssl_error(const char* action) {
    return error(Errc::failed, fmt::format("cannot {}: OpenSSL: {}", action, openssl_reason()));
}

/// Returns the contents of a memory BIO.
std::string openssl_to_string(BIO* bio) {
    char* text = nullptr;
    const long bytes = BIO_get_mem_data(bio, &text);
    return {text, static_cast<size_t>(bytes)};
}

Result<KeyPair> encode_pem(X509* certificate, EVP_PKEY* key) {
    OpensslPtr<BIO> certificate_bio(BIO_new(BIO_s_mem())), key_bio(BIO_new(BIO_s_mem()));
    if (PEM_write_bio_X509(certificate_bio.get(), certificate) != 1 ||
        PEM_write_bio_PrivateKey(key_bio.get(), key, nullptr, nullptr, 0, nullptr, nullptr) != 1)
        return openssl_error("write a certificate");
    return KeyPair{openssl_to_string(certificate_bio.get()), openssl_to_string(key_bio.get())};
}

OpensslPtr<X509> parse_pem_certificate(const std::string& pem) {
    ERR_clear_error();
    OpensslPtr<BIO> text(BIO_new_mem_buf(pem.data(), static_cast<int>(pem.size())));
    return OpensslPtr<X509>(PEM_read_bio_X509(text.get(), nullptr, nullptr, nullptr));
}
OpensslPtr<EVP_PKEY> parse_pem_key(const std::string& pem) {
    // Never prompt for the password of an encrypted key, because there may be no terminal.
    auto no_password = [](char*, int, int, void*) { return -1; };
    OpensslPtr<BIO> text(BIO_new_mem_buf(pem.data(), static_cast<int>(pem.size())));
    return OpensslPtr<EVP_PKEY>(PEM_read_bio_PrivateKey(text.get(), nullptr, no_password, nullptr));
}

bool set_serial(X509* certificate) {
    OpensslPtr<BIGNUM> serial(BN_new());
    return BN_rand(serial.get(), kSerialBits, BN_RAND_TOP_ANY, BN_RAND_BOTTOM_ANY) == 1 &&
           BN_to_ASN1_INTEGER(serial.get(), X509_get_serialNumber(certificate)) != nullptr;
}

bool set_subject(X509* certificate, const std::string& subject) {
    return X509_NAME_add_entry_by_NID(X509_get_subject_name(certificate), NID_commonName, MBSTRING_UTF8,
                                      reinterpret_cast<const unsigned char*>(subject.data()),
                                      static_cast<int>(subject.size()), -1, 0) == 1;
}

/// Sets the version, serial number, subject, validity period and public key.
bool set_common_fields(X509* certificate, EVP_PKEY* key, const std::string& subject, int days) {
    return X509_set_version(certificate, X509_VERSION_3) == 1 && set_serial(certificate) &&
           set_subject(certificate, subject) &&
           X509_gmtime_adj(X509_getm_notBefore(certificate), -kClockSkewSeconds) != nullptr &&
           X509_time_adj_ex(X509_getm_notAfter(certificate), days, 0, nullptr) != nullptr &&
           X509_set_pubkey(certificate, key) == 1;
}

/// Adds extensions whose values use the syntax of OpenSSL's configuration files. The subject key identifier
/// must precede the authority key identifier, because a self-signed certificate copies the latter from the
/// former.
bool add_extensions(X509* certificate, X509* issuer, std::initializer_list<std::pair<int, std::string>> extensions) {
    X509V3_CTX context{};
    X509V3_set_ctx(&context, issuer, certificate, nullptr, nullptr, 0);
    for (const auto& [nid, value] : extensions) {
        OpensslPtr<X509_EXTENSION> extension(X509V3_EXT_conf_nid(nullptr, &context, nid, value.c_str()));
        if (extension == nullptr || X509_add_ext(certificate, extension.get(), -1) != 1) return false;
    }
    return true;
}

bool limit_expiry_to_issuer(X509* certificate, const X509* issuer) {
    const ASN1_TIME* end = X509_get0_notAfter(issuer);
    return ASN1_TIME_compare(X509_get0_notAfter(certificate), end) <= 0 || X509_set1_notAfter(certificate, end) == 1;
}

bool is_ip_address(const std::string& host) {
    in6_addr bytes{};
    return ::inet_pton(AF_INET, host.c_str(), &bytes) == 1 || ::inet_pton(AF_INET6, host.c_str(), &bytes) == 1;
}

std::string openssl_to_string(const ASN1_STRING* text) {
    return {reinterpret_cast<const char*>(ASN1_STRING_get0_data(text)), static_cast<size_t>(ASN1_STRING_length(text))};
}

/// Reads the subject alternative names into `info`. Leaves the URI empty unless there is exactly one.
void read_alt_names(const X509* certificate, CertificateInfo& info) {
    OpensslPtr<GENERAL_NAMES> names(
        static_cast<GENERAL_NAMES*>(X509_get_ext_d2i(certificate, NID_subject_alt_name, nullptr, nullptr)));
    int uris = 0;
    for (int i = 0; i < sk_GENERAL_NAME_num(names.get()); ++i) {
        const GENERAL_NAME* name = sk_GENERAL_NAME_value(names.get(), i);
        if (name->type == GEN_URI) {
            ++uris;
            info.uri = uris == 1 ? openssl_to_string(name->d.uniformResourceIdentifier) : "";
        } else if (name->type == GEN_DNS) {
            info.hosts.push_back(openssl_to_string(name->d.dNSName));
        } else if (name->type == GEN_IPADD) {
            char text[INET6_ADDRSTRLEN] = {};
            const ASN1_STRING* bytes = name->d.iPAddress;
            ::inet_ntop(ASN1_STRING_length(bytes) == 4 ? AF_INET : AF_INET6, ASN1_STRING_get0_data(bytes), text,
                        sizeof text);
            info.hosts.emplace_back(text);
        }
    }
}

int64_t seconds_between(const ASN1_TIME* from, const ASN1_TIME* to) {
    int days = 0, rest = 0;
    ASN1_TIME_diff(&days, &rest, from, to);  // a null argument means the current time
    return int64_t{days} * 86'400 + rest;
}

}  // namespace

std::string make_subject(const std::string& cluster, const std::string& role, const std::string& name) {
    constexpr size_t kClusterMax = 24, kNameMax = 30;  // X.509 limits the common name to 64 characters
    return cluster.substr(0, kClusterMax) + " " + role + " " + name.substr(0, kNameMax);
}

Result<std::string> make_principal_uri(const Principal& principal) {
    std::string uri = uri_of(principal);
    if (parse_principal(uri) == principal) return uri;
    return error(Errc::bad_input, fmt::format("`{}` is not a valid client name", principal.name),
                 "use 1 to 64 letters, digits, hyphens, underscores or periods");
}

Result<KeyPair> create_ca(const std::string& subject, int days) {
    OpensslPtr<X509> certificate(X509_new());
    OpensslPtr<EVP_PKEY> key(EVP_EC_gen("P-256"));
    const bool ok = key != nullptr && set_common_fields(certificate.get(), key.get(), subject, days) &&
                    X509_set_issuer_name(certificate.get(), X509_get_subject_name(certificate.get())) == 1 &&
                    add_extensions(certificate.get(), certificate.get(),
                                   {{NID_basic_constraints, "critical,CA:TRUE,pathlen:0"},
                                    {NID_key_usage, "critical,keyCertSign,cRLSign"},
                                    {NID_subject_key_identifier, "hash"},
                                    {NID_authority_key_identifier, "keyid:always"}}) &&
                    X509_sign(certificate.get(), key.get(), EVP_sha256()) != 0;
    if (!ok) return openssl_error("create a certificate authority");
    return encode_pem(certificate.get(), key.get());
}

Result<void> check_hosts(const std::vector<std::string>& hosts) {
    constexpr std::string_view kAllowed = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-.";
    const auto is_host_name = [&](const std::string& host) {
        if (host.empty() || host.size() > 253) return false;
        return host.front() != '.' && !host.ends_with("..") && host.find_first_not_of(kAllowed) == std::string::npos;
    };

    for (const std::string& host : hosts)
        if (!is_ip_address(host) && !is_host_name(host))
            return error(Errc::bad_input, fmt::format("`{}` is not a valid host name or IP address", host),
                         "omit the port, as in --host log.example.org --host 10.0.0.1");
    return {};
}

Result<KeyPair> issue_certificate(const KeyPair& ca, const Principal& principal, const std::string& subject, int days,
                                  const std::vector<std::string>& hosts, const std::string& old_key) {
    TRY(uri, make_principal_uri(principal));
    TRY_VOID(check_hosts(hosts));

    std::string names = "URI:" + uri;
    for (const std::string& written : hosts) {
        const std::string host = canonical_host(written);
        const std::string name = (is_ip_address(host) ? ",IP:" : ",DNS:") + host;
        if ((names + ",").find(name + ",") == std::string::npos) names += name;
    }

    const OpensslPtr<X509> issuer = parse_pem_certificate(ca.certificate);
    const OpensslPtr<EVP_PKEY> signing_key = parse_pem_key(ca.key);
    if (issuer == nullptr || signing_key == nullptr || X509_check_private_key(issuer.get(), signing_key.get()) != 1)
        return error(Errc::bad_input, "the CA certificate and key are unreadable or do not match");

    OpensslPtr<X509> certificate(X509_new());
    OpensslPtr<EVP_PKEY> key(old_key.empty() ? OpensslPtr<EVP_PKEY>(EVP_EC_gen("P-256")) : parse_pem_key(old_key));
    // Members and gateways accept connections, and also connect to members.
    const bool is_server = principal.member != NodeId{} || !hosts.empty();
    const bool ok = key != nullptr && set_common_fields(certificate.get(), key.get(), subject, days) &&
                    limit_expiry_to_issuer(certificate.get(), issuer.get()) &&
                    X509_set_issuer_name(certificate.get(), X509_get_subject_name(issuer.get())) == 1 &&
                    add_extensions(certificate.get(), issuer.get(),
                                   {{NID_basic_constraints, "critical,CA:FALSE"},
                                    {NID_key_usage, "critical,digitalSignature"},
                                    {NID_ext_key_usage, is_server ? "serverAuth,clientAuth" : "clientAuth"},
                                    {NID_subject_key_identifier, "hash"},
                                    {NID_authority_key_identifier, "keyid:always"},
                                    {NID_subject_alt_name, names}}) &&
                    X509_sign(certificate.get(), signing_key.get(), EVP_sha256()) != 0;

    if (!ok) return openssl_error("create a certificate");
    return encode_pem(certificate.get(), key.get());
}

Result<void> check_key_pair(const KeyPair& pair) {
    const OpensslPtr<X509> certificate = parse_pem_certificate(pair.certificate);
    const OpensslPtr<EVP_PKEY> key = parse_pem_key(pair.key);
    if (certificate == nullptr || key == nullptr)
        return error(Errc::bad_input, "cannot read the certificate or its key");
    if (X509_check_private_key(certificate.get(), key.get()) != 1)
        return error(Errc::bad_input, "the key does not match the certificate");
    return {};
}

Result<void> verify_certificate(const KeyPair& pair, const std::string& ca, const Principal& principal) {
    TRY_VOID(check_key_pair(pair));
    const OpensslPtr<X509> certificate = parse_pem_certificate(pair.certificate), issuer = parse_pem_certificate(ca);
    if (issuer == nullptr) return error(Errc::bad_input, "cannot read the CA certificate");

    CertificateInfo info;
    read_alt_names(certificate.get(), info);
    if (info.uri != uri_of(principal))
        return error(Errc::bad_input,
                     fmt::format("the certificate was issued to {}, not {}",
                                 info.uri.empty() ? "an unknown principal" : info.uri, uri_of(principal)));

    const OpensslPtr<X509_STORE> trusted(X509_STORE_new());
    const OpensslPtr<X509_STORE_CTX> chain(X509_STORE_CTX_new());
    if (X509_STORE_add_cert(trusted.get(), issuer.get()) != 1 ||
        X509_STORE_CTX_init(chain.get(), trusted.get(), certificate.get(), nullptr) != 1)
        return openssl_error("verify a certificate");

    X509_STORE_CTX_set_purpose(chain.get(),
                               principal.member != NodeId{} ? X509_PURPOSE_SSL_SERVER : X509_PURPOSE_SSL_CLIENT);
    if (X509_verify_cert(chain.get()) != 1)
        return error(Errc::bad_input, X509_verify_cert_error_string(X509_STORE_CTX_get_error(chain.get())));
    return {};
}

Result<CertificateInfo> parse_certificate_info(const std::string& certificate) {
    const OpensslPtr<X509> x509 = parse_pem_certificate(certificate);
    if (x509 == nullptr) return error(Errc::bad_input, "not a valid certificate: " + openssl_reason());

    CertificateInfo info;
    std::string subject(256, '\0');
    const int length = X509_NAME_get_text_by_NID(X509_get_subject_name(x509.get()), NID_commonName, subject.data(),
                                                 static_cast<int>(subject.size()));
    info.subject = subject.substr(0, static_cast<size_t>(std::max(length, 0)));
    read_alt_names(x509.get(), info);
    info.key_id = io::asio::key_id_of(x509.get());

    const OpensslPtr<ASN1_TIME> epoch(ASN1_TIME_set(nullptr, 0));
    info.expires_at_s = seconds_between(epoch.get(), X509_get0_notAfter(x509.get()));
    info.remaining_s = seconds_between(nullptr, X509_get0_notAfter(x509.get()));
    const int64_t start_s = seconds_between(epoch.get(), X509_get0_notBefore(x509.get()));
    info.warning_period_s = info.expires_at_s - io::asio::Validity::of(start_s, info.expires_at_s).warning_s;
    info.has_started = seconds_between(nullptr, X509_get0_notBefore(x509.get())) <= 0;
    return info;
}

size_t count_leaf_certificates(const std::string& pem) {
    const OpensslPtr<BIO> text(BIO_new_mem_buf(pem.data(), static_cast<int>(pem.size())));
    size_t count = 0;
    while (const OpensslPtr<X509> certificate{PEM_read_bio_X509(text.get(), nullptr, nullptr, nullptr)})
        if (X509_check_ca(certificate.get()) == 0) ++count;
    ERR_clear_error();  // OpenSSL reports the end of the text as an error
    return count;
}

std::string format_expiry(const CertificateInfo& info) {
    const std::time_t time = info.expires_at_s;
    std::tm parts{};
    ::gmtime_r(&time, &parts);
    char text[40];
    return {text, std::strftime(text, sizeof text, "%Y-%m-%dT%H:%M:%SZ", &parts)};
}

}  // namespace raftd::cli
