// Generates valid and invalid certificates for TLS tests.
#pragma once

#include <openssl/evp.h>
#include <openssl/x509.h>

#include <memory>
#include <string>

namespace raftd {

struct CertificateSpec {
    std::string uri;  // subject alternative name; omitted if empty
    std::string usage = "serverAuth,clientAuth";
    long not_before_s = -3600, not_after_s = 3600;  // relative to the current time
    bool is_ca = false;                             // can sign other certificates
    std::string second_uri{};
    std::string host{};               // a DNS name; omitted if empty
    bool has_explicit_curve = false;  // the key has the parameters of its curve instead of the name
};

class TestCertificate {
public:
    /// Creates a certificate that is signed by `issuer`, or self-signed if `issuer` is null.
    explicit TestCertificate(const CertificateSpec& spec, const TestCertificate* issuer = nullptr);
    void write(const std::string& certificate_file, const std::string& key_file = {}) const;

private:
    std::shared_ptr<EVP_PKEY> key_;
    std::shared_ptr<X509> certificate_;
};

}  // namespace raftd
