#include "tests/unit/io/certificates.h"

#include <openssl/ec.h>
#include <openssl/pem.h>
#include <openssl/x509v3.h>

#include <atomic>
#include <cstdio>

#include "base/check.h"

namespace raftd {
namespace {

void add_extension(X509* certificate, X509* issuer, int nid, const std::string& value) {
    X509V3_CTX context;
    X509V3_set_ctx(&context, issuer, certificate, nullptr, nullptr, 0);
    X509_EXTENSION* extension = X509V3_EXT_conf_nid(nullptr, &context, nid, value.c_str());
    CHECK(extension != nullptr);
    X509_add_ext(certificate, extension, -1);
    X509_EXTENSION_free(extension);
}

}  // namespace

TestCertificate::TestCertificate(const CertificateSpec& spec, const TestCertificate* issuer)
    : key_(EVP_EC_gen("P-256"), EVP_PKEY_free), certificate_(X509_new(), X509_free) {
    static std::atomic<long> serial{1};
    if (spec.has_explicit_curve) EVP_PKEY_set_utf8_string_param(key_.get(), "encoding", "explicit");
    X509* cert = certificate_.get();
    X509_set_version(cert, 2);
    ASN1_INTEGER_set(X509_get_serialNumber(cert), serial++);
    X509_gmtime_adj(X509_getm_notBefore(cert), spec.not_before_s);
    X509_gmtime_adj(X509_getm_notAfter(cert), spec.not_after_s);
    const std::string name = spec.is_ca ? "authority " + std::to_string(serial) : "end";
    X509_NAME_add_entry_by_txt(X509_get_subject_name(cert), "CN", MBSTRING_UTF8,
                               reinterpret_cast<const unsigned char*>(name.c_str()), -1, -1, 0);
    X509* signer = issuer == nullptr ? cert : issuer->certificate_.get();
    X509_set_issuer_name(cert, X509_get_subject_name(signer));
    X509_set_pubkey(cert, key_.get());
    add_extension(cert, signer, NID_basic_constraints, spec.is_ca ? "critical,CA:TRUE" : "critical,CA:FALSE");
    if (!spec.is_ca && !spec.usage.empty()) add_extension(cert, signer, NID_ext_key_usage, spec.usage);
    std::string names = spec.uri.empty() ? "" : "URI:" + spec.uri;
    if (!spec.second_uri.empty()) names += ",URI:" + spec.second_uri;
    if (!spec.host.empty()) names += (names.empty() ? "DNS:" : ",DNS:") + spec.host;
    if (!names.empty()) add_extension(cert, signer, NID_subject_alt_name, names);
    CHECK(X509_sign(cert, issuer == nullptr ? key_.get() : issuer->key_.get(), EVP_sha256()) > 0);
}

void TestCertificate::write(const std::string& certificate_file, const std::string& key_file) const {
    FILE* file = std::fopen(certificate_file.c_str(), "we");
    CHECK(file != nullptr);
    PEM_write_X509(file, certificate_.get());
    std::fclose(file);
    if (key_file.empty()) return;
    file = std::fopen(key_file.c_str(), "we");
    CHECK(file != nullptr);
    PEM_write_PrivateKey(file, key_.get(), nullptr, nullptr, 0, nullptr, nullptr);
    std::fclose(file);
}

}  // namespace raftd
